//! Dials mock servers and proxies on loopback.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use rustls::pki_types::PrivateKeyDer;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;

use super::*;
use crate::dial_failure::OtherProtocol;

const TUNNEL: &str = "HTTP/1.1 200 OK\r\n\r\n";

/// The behaviour of a mock after its greeting.
#[derive(Clone, Copy)]
enum Then {
    Wait,
    Close,
    ServeTls,
}

fn dialler() -> Dialler {
    Dialler {
        handshaker: Handshaker::new(&Keypair::generate_ed25519(), Duration::from_secs(30)).unwrap(),
        proxy: None,
        login_rejected_at: Mutex::default(),
        joins: Vec::new(),
        failures: DialFailures::default(),
    }
}

fn web_server() -> tokio_rustls::TlsAcceptor {
    let key = rcgen::KeyPair::generate().unwrap();
    let mut names = rcgen::CertificateParams::default();
    names.distinguished_name.push(rcgen::DnType::CommonName, "Corp Inspection");
    let certificate = names.self_signed(&key).unwrap().der().clone();
    let provider = Arc::new(crate::ring_provider());
    let config = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![certificate], PrivateKeyDer::Pkcs8(key.serialize_der().into()));
    Arc::new(config.unwrap()).into()
}

/// Starts a server, which as a proxy first reads a request. Returns its address and its number of connections.
async fn mock(is_proxy: bool, greeting: &str, then: Then) -> (Target, Arc<AtomicUsize>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let (greeting, count) = (greeting.to_owned(), Arc::<AtomicUsize>::default());
    let counted = count.clone();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            counted.fetch_add(1, Ordering::Relaxed);
            let mut heard = Vec::new();
            while is_proxy && !heard.ends_with(b"\r\n\r\n") {
                heard.push(stream.read_u8().await.unwrap());
            }
            let _ = stream.write_all(greeting.as_bytes()).await;
            match then {
                Then::Wait => drop(stream.read_to_end(&mut heard).await),
                Then::Close => {}
                Then::ServeTls => drop(web_server().accept(stream).await),
            }
        }
    });
    (Target { host: Host::Ipv4([127, 0, 0, 1].into()), port }, count)
}

async fn directly(dialler: &Dialler, greeting: &str, then: Then) -> DialFailure {
    dialler.dial(&mock(false, greeting, then).await.0, |_| ()).await.err().unwrap()
}

async fn through(login: &str, response: &str, then: Then) -> DialFailure {
    let (address, _) = mock(true, response, then).await;
    let proxy = Proxy::new(&format!("http://{login}{address}"), "").unwrap();
    let failure = dialler().dial_through(&proxy, &address).await.err().unwrap();
    assert!(!format!("{failure} {failure:?}").contains("hunter2"));
    failure
}

#[tokio::test]
async fn a_port_that_speaks_something_else_is_recognised() {
    let mut dialler = dialler();
    for (greeting, protocol) in [
        ("HTTP/1.1 400 Bad Request\r\n\r\n", OtherProtocol::Http),
        ("SSH-2.0-OpenSSH_9.2\r\n", OtherProtocol::Ssh),
        ("220 mail.example ESMTP\r\n", OtherProtocol::Unknown),
    ] {
        let failure = directly(&dialler, greeting, Then::Wait).await;
        assert_eq!(failure, DialFailure::OtherProtocol(protocol));
    }
    assert_eq!(directly(&dialler, "", Then::Close).await, DialFailure::Closed);
    let failure = directly(&dialler, "", Then::ServeTls).await;
    assert!(matches!(failure, DialFailure::OtherTlsServer { .. }), "{failure}");
    assert!(failure.to_string().contains("issued by `CN=Corp Inspection`"), "{failure}");
    dialler.handshaker = Handshaker::new(&Keypair::generate_ed25519(), Duration::ZERO).unwrap();
    assert_eq!(directly(&dialler, "", Then::Wait).await, DialFailure::Silent);
}

#[tokio::test]
async fn each_failure_of_a_proxy_has_its_own_cause() {
    let status = |code: u16, header: &str| format!("HTTP/1.1 {code} No\r\n{header}\r\n");
    let login = "ann:hunter2@";
    let endless = status(200, &"Padding: x\r\n".repeat(2000));
    for (login, response, expected) in [
        ("", status(407, "Proxy-Authenticate: Basic realm=x\r\n"), ProxyFailure::NeedsLogin),
        (login, status(407, "Proxy-Authenticate: Basic realm=x\r\n"), ProxyFailure::WrongLogin),
        (login, status(407, "Proxy-Authenticate: NTLM\r\n"), ProxyFailure::LoginMethod),
        (login, status(403, ""), ProxyFailure::Refused { status: 403 }),
        (login, status(405, ""), ProxyFailure::NoTunnels { status: 405 }),
        (login, status(502, ""), ProxyFailure::NoRoute { status: 502 }),
        (login, "SSH-2.0-OpenSSH_9.2\r\n".into(), ProxyFailure::NotAProxy),
        (login, endless, ProxyFailure::NotAProxy),
        (login, String::new(), ProxyFailure::Closed),
    ] {
        let failure = through(login, &response, Then::Close).await;
        assert!(
            matches!(&failure, DialFailure::Proxy { why, .. } if *why == expected),
            "{failure}"
        );
    }
    let failure = through(login, TUNNEL, Then::ServeTls).await;
    assert!(matches!(failure, DialFailure::Intercepted { .. }), "{failure}");
    assert!(failure.to_string().contains("issued by `CN=Corp Inspection`"), "{failure}");
}

#[tokio::test]
async fn a_rejected_login_is_not_sent_again_at_once() {
    let (address, connections) = mock(true, "HTTP/1.1 407 No\r\n\r\n", Then::Close).await;
    let proxy = Proxy::new(&format!("http://ann:hunter2@{address}"), "").unwrap();
    let dialler = dialler();
    for _ in 0..3 {
        let failure = dialler.dial_through(&proxy, &address).await.err().unwrap();
        assert!(matches!(failure, DialFailure::Proxy { why: ProxyFailure::WrongLogin, .. }));
    }
    assert_eq!(connections.load(Ordering::Relaxed), 1);
}
