//! HTTPS at a gateway: changed or invalid certificates, and clients that disconnect.

use std::ffi::OsStr;
use std::net::SocketAddr;
use std::os::unix::fs::symlink;
use std::sync::Arc;

use rustls::pki_types::ServerName;
use rustls::pki_types::pem::PemObject as _;
use rustls::{ClientConfig, RootCertStore};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use wattle_tests::certificate::Certificate;
use wattle_tests::command::failing_up;
use wattle_tests::manifest::ManifestText;
use wattle_tests::wait::{PATIENCE, eventually, holds, within};
use wattle_tests::{TestMesh, TestNode, ports};

/// Connects to `address`, if the server presents `certificate`.
pub(crate) async fn connect(
    address: SocketAddr,
    certificate: &Certificate,
) -> Result<TlsStream<TcpStream>, String> {
    let mut roots = RootCertStore::empty();
    let trusted = rustls::pki_types::CertificateDer::from_pem_file(&certificate.file).unwrap();
    roots.add(trusted).unwrap();
    let provider = Arc::new(wattle_mesh_net::ring_provider());
    let config =
        ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let config = config.unwrap().with_root_certificates(roots).with_no_client_auth();
    let stream = TcpStream::connect(address).await.map_err(|error| error.to_string())?;
    let name = ServerName::try_from("shop.example").unwrap();
    let connected = TlsConnector::from(Arc::new(config)).connect(name, stream).await;
    connected.map_err(|error| error.to_string())
}

async fn gateway(mesh: &TestMesh, certificate: &Certificate) -> (TestNode, SocketAddr) {
    let https = ports::tcp();
    let node = mesh.node("edge").https(https, certificate).start().await;
    let manifest = ManifestText::streamer().write(mesh, "app.toml").await;
    node.run(&manifest, "streamer/streamer", &node).await;
    (node, https)
}

#[tokio::test]
async fn a_new_certificate_is_served_without_a_restart() {
    let mesh = TestMesh::new().await;
    // As in Kubernetes, the symlink to the current folder is replaced.
    let [old, new] =
        ["old", "new"].map(|name| Certificate::write(&mesh.folder().join(name), "shop.example"));
    let link = mesh.folder().join("current");
    symlink("old", &link).unwrap();
    let current = Certificate { file: link.join("cert.pem"), key: link.join("key.pem") };
    let (node, https) = gateway(&mesh, &current).await;
    // Silent clients don't block others.
    let silent = [(); 20].map(|()| TcpStream::connect(https));
    let _silent = futures::future::join_all(silent).await;
    connect(https, &old).await.unwrap();
    connect(https, &new).await.unwrap_err();

    symlink("new", mesh.folder().join("next")).unwrap();
    std::fs::rename(mesh.folder().join("next"), &link).unwrap();
    eventually("the new certificate is served", PATIENCE, async || {
        connect(https, &new).await.map(drop)
    })
    .await;
    std::fs::write(&new.key, "nonsense").unwrap();
    node.has_logged("there is no private key in").await;
    connect(https, &new).await.unwrap();
}

#[tokio::test]
async fn a_disconnect_cancels_the_request_and_a_connected_client_is_served_to_the_end() {
    let mesh = TestMesh::new().await;
    let certificate = Certificate::write(&mesh.folder().join("tls"), "shop.example");
    let (mut node, https) = gateway(&mesh, &certificate).await;
    let busy = async |node: &TestNode, count| {
        eventually("so many are served", PATIENCE, async || {
            let busy = node.nodes().await.get(node.id()).unwrap().busy;
            holds(busy == count, busy)
        })
        .await;
    };
    let head = "POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 10\r\nconnection: close\r\n\r\nhello";
    let mut client = connect(https, &certificate).await.unwrap();
    client.write_all(head.as_bytes()).await.unwrap();
    busy(&node, 1).await;
    drop(client);
    busy(&node, 0).await;

    let mut client = connect(https, &certificate).await.unwrap();
    client.write_all(head.as_bytes()).await.unwrap();
    busy(&node, 1).await;
    node.process().terminate();
    node.has_logged("draining calls in flight").await;
    client.write_all(b"again").await.unwrap();
    let mut answer = String::new();
    within("the answer", PATIENCE, client.read_to_string(&mut answer)).await.unwrap();
    assert!(answer.contains("200 OK") && answer.contains("again"), "{answer}");
    assert_eq!(node.end(PATIENCE).await.code(), Some(0));
}

#[tokio::test]
async fn a_certificate_that_cannot_be_served_is_refused_at_the_start() {
    let mesh = TestMesh::new().await;
    let [one, other] =
        ["one", "other"].map(|name| Certificate::write(&mesh.folder().join(name), "shop.example"));
    let missing = mesh.folder().join("missing.key");
    for (data, key, cause) in
        [("a", &other.key, "does not belong to"), ("b", &missing, "missing.key: No such file")]
    {
        let data = mesh.folder().join(data);
        let flags = ["--dev", "--https", "127.0.0.1:0", "--data"].map(OsStr::new);
        let files = ["--https-cert".as_ref(), one.file.as_os_str(), "--https-key".as_ref()];
        let flags = flags.into_iter().chain([data.as_os_str()]).chain(files);
        let said = failing_up(flags.chain([key.as_os_str()])).await.refused_in_one_line();
        assert!(said.contains(cause), "{said}");
    }
}
