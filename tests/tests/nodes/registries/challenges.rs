//! Registries that are open at `/v2/`, and ask for a login only on later requests.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::json;
use wattle_tests::command::{self, Answer};
use wattle_tests::paths;

use super::{LOGIN, as_user};

/// A registry in which each repository is named after its way of logging in.
struct Registry {
    address: SocketAddr,
    /// Another origin, to which the repository `elsewhere` uploads.
    storage: Option<SocketAddr>,
    /// The stored blobs and manifests, by the end of their path.
    files: BTreeMap<String, Vec<u8>>,
    /// Each token is valid for one request, as if it had expired afterwards.
    has_token: bool,
}

impl Registry {
    fn start(storage: Option<SocketAddr>) -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let mut registry = Self { address, storage, files: BTreeMap::new(), has_token: false };
        std::thread::spawn(move || {
            listener.incoming().flatten().for_each(|stream| drop(registry.serve(stream)));
        });
        address
    }

    fn serve(&mut self, mut stream: TcpStream) -> io::Result<()> {
        let mut reader = BufReader::new(&stream);
        let lines = reader.by_ref().lines().map_while(Result::ok);
        let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
        let header = |name: &str| head.iter().find_map(|line| line.strip_prefix(name));
        let mut body = vec![0; header("content-length: ").map_or(0, |text| text.parse().unwrap())];
        reader.read_exact(&mut body)?;
        let Some(request) = head.first() else { return Ok(()) };
        let (head, body) = self.respond(request, header("authorization: "), body);
        write!(stream, "HTTP/1.0 {head}\r\n\r\n")?;
        stream.write_all(&body)
    }

    /// Returns the status with any headers, and the body.
    fn respond(&mut self, request: &str, sent: Option<&str>, body: Vec<u8>) -> (String, Vec<u8>) {
        let (method, rest) = request.split_once(' ').unwrap();
        let url = rest.split(' ').next().unwrap().replace("%3A", ":");
        let (path, query) = url.split_once('?').unwrap_or((&url, ""));
        let has_login = sent == Some(&format!("Basic {}", BASE64_STANDARD.encode(LOGIN)));
        let challenge = |text: &str| format!("401 Unauthorized\r\nwww-authenticate: {text}");
        let address = self.address;
        let head = match (method, &path.split('/').skip(1).collect::<Vec<_>>()[..]) {
            (_, ["v2", ""]) => "200 OK".into(),
            (_, ["token", "outage"]) | (_, ["v2", "busy", ..]) => "503 Service Unavailable".into(),
            (_, ["token", "garbled"]) => return ("200 OK".into(), br#"{"token": "a\nb"}"#.into()),
            (_, ["token", _]) if has_login && query.contains("scope=repository:bearer:pull") => {
                self.has_token = true;
                return ("200 OK".into(), br#"{"access_token": "granted"}"#.into());
            }
            (_, ["token", _]) => "401 Unauthorized".into(),
            (_, ["detour"]) => "307 Temporary Redirect\r\nlocation: /storage".into(),
            (_, ["storage"]) if sent.is_some() => "400 The login has leaked".into(),
            (_, ["storage"]) => "201 Created".into(),
            (_, ["v2", "basic" | "elsewhere" | "redirected", ..]) if !has_login => {
                challenge("Basic realm=\"a\"")
            }
            (_, ["v2", name @ ("bearer" | "outage" | "garbled"), ..])
                if sent != Some("Bearer granted") || !std::mem::take(&mut self.has_token) =>
            {
                challenge(&format!("Bearer realm=\"http://{address}/token/{name}\",service=\"a\""))
            }
            ("POST", ["v2", "elsewhere", ..]) => {
                format!("202 Accepted\r\nlocation: http://{}/storage", self.storage.unwrap())
            }
            ("PUT", ["v2", "redirected", ..]) => {
                format!(
                    "307 Temporary Redirect\r\nlocation: http://{}/detour",
                    self.storage.unwrap()
                )
            }
            ("POST", _) => "202 Accepted\r\nlocation: 17".into(),
            ("PUT", [_, repository, .., name]) => {
                let name = query.strip_prefix("digest=").unwrap_or(name);
                self.files.insert(format!("{repository}/{name}"), body);
                "201 Created".into()
            }
            (_, [_, repository, .., name]) => match self.files.get(&format!("{repository}/{name}"))
            {
                Some(file) => return ("200 OK".into(), file.clone()),
                None => "404 Not Found".into(),
            },
            _ => "404 Not Found".into(),
        };
        (head, Vec::new())
    }
}

/// Runs a command with `login` saved. Returns its answer, and the file that it has pulled.
async fn with_login(login: &str, host: SocketAddr, line: &str) -> (Answer, Option<Vec<u8>>) {
    let home = tempfile::tempdir().unwrap();
    let logins =
        json!({ "auths": { host.to_string(): { "auth": BASE64_STANDARD.encode(login) } } });
    fs::write(home.path().join("config.json"), logins.to_string()).unwrap();
    fs::copy(paths::guest("echo"), home.path().join("echo.wasm")).unwrap();
    let mut command = as_user(home.path(), &line.replace("HOST", &host.to_string()));
    command.env("WATTLE_INSECURE_REGISTRIES", host.to_string()).env("DOCKER_CONFIG", home.path());
    (command::run(command).await, fs::read(home.path().join("pulled.wasm")).ok())
}

#[tokio::test]
async fn a_challenge_on_any_request_is_answered() {
    let host = Registry::start(None);
    for repository in ["basic", "bearer"] {
        let push = format!("push echo.wasm oci://HOST/{repository}:1");
        let pull = format!("pull oci://HOST/{repository}:1 --out pulled.wasm");
        with_login(LOGIN, host, &push).await.0.ok();
        let (answer, pulled) = with_login(LOGIN, host, &pull).await;
        answer.ok();
        assert!(pulled == fs::read(paths::guest("echo")).ok());
        for line in [push, pull] {
            let error = with_login("shop:wrong", host, &line).await.0.refused();
            assert!(error.contains("access is denied"), "{error}");
        }
    }
}

#[tokio::test]
async fn an_upload_to_another_server_does_not_get_the_login() {
    let host = Registry::start(Some(Registry::start(None)));
    for repository in ["elsewhere", "redirected"] {
        with_login(LOGIN, host, &format!("push echo.wasm oci://HOST/{repository}:1")).await.0.ok();
    }
}

#[tokio::test]
async fn an_outage_is_not_reported_as_a_wrong_login() {
    let host = Registry::start(None);
    for (repository, why) in [
        ("outage", &*format!("token service at http://{host} is unavailable (503")),
        ("busy", "the registry is unavailable (503"),
        ("garbled", "sent no valid token"),
    ] {
        for verb in ["push echo.wasm", "pull"] {
            let line = format!("{verb} oci://HOST/{repository}:1");
            let error = with_login(LOGIN, host, &line).await.0.refused();
            assert!(error.contains(why) && !error.contains("denied"), "{error}");
        }
    }
}
