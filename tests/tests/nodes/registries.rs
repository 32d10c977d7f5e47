//! Components from OCI registries and HTTPS URLs.

mod challenges;

use std::fs;
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::{Value, json};
use tokio::process::Command;
use wattle_contracts::id::Digest;
use wattle_tests::certificate::Certificate;
use wattle_tests::command::{self, Answer};
use wattle_tests::http::served;
use wattle_tests::servers::Server;
use wattle_tests::{TestMesh, paths, ports, requirement};

const LOGIN: &str = "shop:secret";
/// That login, hashed with bcrypt.
const HTPASSWD: &str = "shop:$2b$04$VlceNFNFcT4rbx57358fieBsB55wD8bwY7zEP3QP1MS.8or05SO36";

/// An empty core module.
const MODULE: &[u8] = b"\0asm\x01\0\0\0";

/// A command of the user whose home and working folder is `home`.
fn as_user(home: &Path, line: &str) -> Command {
    let mut command = Command::new(paths::wattle());
    command.args(line.split(' ')).current_dir(home).env_clear().env("HOME", home);
    command
}

/// Starts Docker's registry with TLS and a password.
async fn docker_registry(mesh: &TestMesh) -> (Server, SocketAddr, Certificate) {
    let (address, tls) = (ports::tcp(), Certificate::write(mesh.folder(), "127.0.0.1"));
    let config = json!({
        "version": "0.1",
        "storage": { "filesystem": { "rootdirectory": mesh.folder().join("registry") } },
        "http": { "addr": address, "tls": { "certificate": tls.file, "key": tls.key } },
        "auth": { "htpasswd": { "realm": "test", "path": mesh.write("htpasswd", HTPASSWD) } },
    });
    let mut command = std::process::Command::new("docker-registry");
    command.arg("serve").arg(mesh.write("registry.yml", config.to_string()));
    let server = Server::start("registry", command, mesh.folder(), &[address.port()]).await;
    (server, address, tls)
}

#[tokio::test]
async fn a_pushed_component_is_deployed_and_a_pinned_one_needs_no_registry() {
    if !requirement::programs("a_pushed_component_is_deployed", &["docker-registry"]) {
        return;
    }
    let mesh = TestMesh::new().await;
    let (mut registry, host, tls) = docker_registry(&mesh).await;
    let node = mesh.node("a").http().start().await;
    let home = mesh.folder();
    let wattle = async |line: &str| {
        let mut command = as_user(home, line);
        command.env("WATTLE_DATA", node.data());
        command::run(command).await
    };
    let fails = async |line: &str, why: &str| {
        let error = wattle(line).await.refused();
        assert!(error.contains(why), "{line}: {error}");
    };
    let declare = |wasm: &str| {
        let web = format!("[component.web]\nwasm = '{wasm}'\n[[http]]\ncomponent = 'web'");
        mesh.write("app.toml", format!("app = 'shop'\n{web}"));
    };
    let unsigned = fs::read(paths::guest("hello")).unwrap();
    mesh.publisher().sign(&mesh.write("unsigned.wasm", &unsigned), &home.join("web.wasm")).await;
    let tag = format!("oci://{host}/acme/web:1");
    let push = format!("push web.wasm {tag}");

    fails(&push, "certificate is not trusted").await;
    let authorities = home.join(format!(".docker/certs.d/{host}"));
    fs::create_dir_all(&authorities).unwrap();
    fs::copy(tls.file, authorities.join("ca.crt")).unwrap();
    fails(&push, &format!("docker login {host}")).await;
    let logins =
        json!({ "auths": { host.to_string(): { "auth": BASE64_STANDARD.encode(LOGIN) } } });
    mesh.write(".docker/config.json", logins.to_string());
    fails(&format!("pull {tag}"), "does not have it").await;
    let pinned = wattle(&push).await.ok().trim().to_owned();
    assert_eq!(wattle(&push).await.ok().trim(), pinned);

    let stored = |digest: &str| -> Value {
        let hex = digest.rsplit(':').next().unwrap();
        let file = format!("registry/docker/registry/v2/blobs/sha256/{}/{hex}/data", &hex[..2]);
        serde_json::from_slice(&fs::read(home.join(file)).unwrap()).unwrap()
    };
    let manifest = stored(&pinned);
    let (layer, config) = (&manifest["layers"][0], &manifest["config"]);
    assert_eq!(layer["mediaType"], "application/wasm");
    assert_eq!(config["mediaType"], "application/vnd.wasm.config.v0+json");
    let config = stored(config["digest"].as_str().unwrap());
    assert_eq!(config["layerDigests"][0], layer["digest"]);
    assert!(config["component"]["exports"].to_string().contains("wasi:http/"), "{config}");

    declare(&tag);
    wattle("apply app.toml").await.ok();
    assert_eq!(served(node.http().await, "any.example", "/").await.text, "hello\n");

    // The registry also serves as a web server.
    wattle(&format!("push unsigned.wasm {tag}")).await.ok();
    let digest = Digest::of(&unsigned);
    let url = format!("https://{LOGIN}@{host}/v2/acme/web/blobs/{digest}");
    fails(&format!("pull {url}#{}", Digest::of(b"")), &format!("{digest} instead of")).await;
    wattle(&format!("pull {url}#{digest} --out pulled.wasm")).await.ok();
    assert_eq!(fs::read(home.join("pulled.wasm")).unwrap(), unsigned);

    // The tag has moved, and a damaged download is fetched again.
    mesh.write(&format!(".cache/wattle/downloads/{}", digest.hex()), "damaged");
    fails("apply app.toml", "is not signed").await;
    wattle("deploy --key publisher.key").await.ok();

    registry.stop();
    fails("apply app.toml", "app.toml:3:8: component `web`: can't pull").await;
    declare(&format!("{url}#{digest}"));
    wattle("deploy --key publisher.key").await.ok();
    declare(&pinned);
    wattle("plan app.toml").await.ok();
    wattle("apply app.toml").await.ok();
    let scenario = "name = 's'\nrun = '3min'\n[[nodes]]\ngroup = 'n'\ncount = 1\n\
                    [[app]]\nmanifest = 'app.toml'\n[[request]]\npath = '/'\nevery = '10s'";
    mesh.write("scenario.toml", scenario);
    wattle("sim run --wasm scenario.toml").await.ok();
}

/// Starts a registry with token authentication, in which each repository has the fault that it is named after.
fn faulty_registry() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            std::thread::spawn(move || respond(stream, address));
        }
    });
    address
}

fn respond(mut stream: TcpStream, address: SocketAddr) -> io::Result<()> {
    let lines = BufReader::new(&stream).lines().map_while(Result::ok);
    let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
    let Some(path) = head.first().and_then(|line| line.split(' ').nth(1)) else { return Ok(()) };
    if !path.starts_with("/token") && !head.iter().any(|line| line.ends_with("Bearer granted")) {
        let challenge = format!("www-authenticate: Bearer realm=\"http://{address}/token\"");
        return write!(stream, "HTTP/1.0 401 Unauthorized\r\n{challenge}\r\n\r\n");
    }
    let manifest = |kind: &str, size: usize| {
        let layer =
            json!({ "mediaType": kind, "digest": Digest::of(MODULE).to_string(), "size": size });
        json!({ "schemaVersion": 2, "config": layer, "layers": [layer] }).to_string()
    };
    let valid = manifest("application/vnd.module.wasm.content.layer.v1+wasm", MODULE.len());
    stream.write_all(b"HTTP/1.0 200 OK\r\n\r\n")?;
    let body = match path.split('/').skip(2).collect::<Vec<_>>()[..] {
        ["long-manifest", ..] | ["long-layer", "blobs", _] => {
            (0..8192).try_for_each(|_| stream.write_all(&[b' '; 64 << 10]))?;
            // A client that reads all 512 MiB waits in vain.
            return io::copy(&mut stream, &mut io::sink()).map(drop);
        }
        ["slow", ..] => return io::copy(&mut stream, &mut io::sink()).map(drop),
        ["web-page", ..] | ["other-layer", "blobs", _] => "<html>".into(),
        ["large", "manifests", _] => manifest("application/wasm", 1 << 30),
        ["container", ..] => manifest("application/vnd.oci.image.layer.v1.tar+gzip", 8),
        ["index", "manifests", "latest"] => json!({ "schemaVersion": 2, "manifests": [{
            "mediaType": "application/vnd.oci.image.manifest.v1+json",
            "digest": Digest::of(valid.as_bytes()).to_string(),
            "size": valid.len(),
            "platform": { "architecture": "wasm", "os": "wasip1" },
        }] })
        .to_string(),
        [_, "manifests", _] => valid,
        [_, "blobs", _] => return stream.write_all(MODULE),
        _ => json!({ "token": "granted" }).to_string(),
    };
    stream.write_all(body.as_bytes())
}

async fn on_faulty(verb: &str, host: SocketAddr, repository: &str) -> Answer {
    let home = tempfile::tempdir().unwrap();
    let mut command = as_user(home.path(), &format!("{verb} oci://{host}/{repository}"));
    command.env("WATTLE_INSECURE_REGISTRIES", host.to_string());
    command.envs((repository == "slow").then_some(("WATTLE_REGISTRY_TIMEOUT", "1s")));
    command::run(command).await
}

#[tokio::test]
async fn a_faulty_registry_gives_a_clear_error() {
    let host = faulty_registry();
    for (repository, why) in [
        ("slow", "did not finish within 1s"),
        ("long-manifest", "response is too large"),
        ("long-layer", "more than the 8 bytes"),
        ("large", "limit of 256 MiB"),
        ("other-layer", &format!("instead of {}", Digest::of(MODULE))),
        (&format!("valid@{}", Digest::of(b"")), &format!("instead of {}", Digest::of(b""))),
        ("web-page", "not an OCI manifest"),
        ("container", "not a single component"),
    ] {
        let error = on_faulty("pull", host, repository).await.refused();
        assert!(error.contains(why), "{repository}: {error}");
    }
    let error = on_faulty("pull", ports::tcp(), "down").await.refused();
    assert!(error.contains("Connection refused"), "{error}");
}

#[tokio::test]
async fn a_core_module_behind_an_index_and_a_token_becomes_a_component() {
    let inspected = on_faulty("inspect", faulty_registry(), "index").await.ok();
    assert!(inspected.contains("not signed"), "{inspected}");
}

#[tokio::test]
async fn an_incomplete_address_is_refused() {
    let (home, host) = (tempfile::tempdir().unwrap(), ports::tcp());
    let manifest = format!("app = 'a'\n[component.b]\nwasm = 'oci://{host}/b'\nsource = '.'");
    fs::write(home.path().join("app.toml"), manifest).unwrap();
    for (line, why) in [
        (format!("pull https://{host}/web.wasm"), "append #sha256:"),
        (format!("pull http://{host}/web.wasm#{}", Digest::of(b"")), "expected oci://"),
        ("pull oci://acme/web:1".into(), "names no registry"),
        ("build".into(), "remove `source`"),
    ] {
        let mut command = as_user(home.path(), &line);
        // Even a wrongly accepted address stays on this machine.
        command.env("HTTPS_PROXY", format!("http://{host}"));
        let error = command::run(command).await.refused();
        assert!(error.contains(why), "{line}: {error}");
    }
}
