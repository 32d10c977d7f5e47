//! Certificates, and the choice of the protocol's version.

use std::sync::atomic::{AtomicUsize, Ordering};

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::*;
use crate::backends::MQTT;

#[tokio::test]
async fn mqtt_works_with_a_private_authority_and_a_client_certificate() {
    let authority_key = KeyPair::generate().unwrap();
    let mut authority = CertificateParams::new([]).unwrap();
    authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    authority.distinguished_name.push(DnType::CommonName, "plant authority");
    let authority = CertifiedIssuer::self_signed(authority, authority_key).unwrap();
    let [of_server, (certificate, key)] = ["127.0.0.1", "node.example"].map(|name| {
        let (key, params) =
            (KeyPair::generate().unwrap(), CertificateParams::new([name.into()]).unwrap());
        (params.signed_by(&key, &authority).unwrap().pem(), key.serialize_pem())
    });
    let authority = authority.pem();
    let server = Mosquitto::start(|folder| {
        let files = [("cafile", &authority), ("certfile", &of_server.0), ("keyfile", &of_server.1)];
        let lines = files.map(|(option, pem)| {
            fs::write(folder.join(option), pem).unwrap();
            format!("{option} {}\n", folder.join(option).display())
        });
        lines.concat() + "require_certificate true\nuse_identity_as_username true"
    });
    let Some(server) = server.await else { return };
    let url = format!("mqtts://127.0.0.1:{}", server.server.port());
    let all =
        [("url", &*url), ("authority", &authority), ("certificate", &certificate), ("key", &key)];
    for version in VERSIONS {
        let ours = server.open(version, &all);
        let mut connected = Connected::new(&ours, "wattle_test", &["stock.a"]).await;
        ours.publish(durable("stock.a", &"x".repeat(100_000))).await.unwrap();
        assert_eq!(received(&mut connected, &*ours, &["stock.a"]).await.len(), 1);
        ours.publish(durable("other", "")).await.unwrap();
        let why = server.open(version, &all[..1]).check().await.unwrap_err().to_string();
        assert!(why.contains("UnknownIssuer"), "{why}");
        let why = server.open(version, &all[..2]).check().await.unwrap_err().to_string();
        assert!(why.to_lowercase().contains("certificate"), "{why}");
    }
}

/// Starts a proxy for `server` that responds to the first `refusals` logins of MQTT 5 with `response`, and then
/// closes.
async fn old_broker(
    server: &Mosquitto,
    response: &'static [u8],
    refusals: usize,
) -> (String, AbortOnDropHandle<()>) {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("mqtt://{}", listener.local_addr().unwrap());
    let port = server.server.port();
    let logins = Arc::new(AtomicUsize::new(0));
    let task = tokio::spawn(async move {
        loop {
            let (mut client, logins) = (listener.accept().await.unwrap().0, Arc::clone(&logins));
            tokio::spawn(async move {
                // The login is shorter than 128 bytes, and its ninth byte is the version.
                let mut login = vec![client.read_u8().await?, client.read_u8().await?];
                login.resize(2 + usize::from(login[1]), 0);
                client.read_exact(&mut login[2..]).await?;
                if login[8] == 5 && logins.fetch_add(1, Ordering::Relaxed) < refusals {
                    return client.write_all(response).await;
                }
                let mut server = TcpStream::connect(("127.0.0.1", port)).await?;
                server.write_all(&login).await?;
                tokio::io::copy_bidirectional(&mut client, &mut server).await.map(drop)
            });
        }
    });
    (url, AbortOnDropHandle::new(task))
}

#[tokio::test]
async fn without_the_setting_protocol_mqtt_3_1_1_is_used_only_if_the_broker_lacks_5() {
    let Some(server) = Mosquitto::anonymous("").await else { return };
    let observer = server.open("5", &[]);
    let mut observed = Connected::new(&observer, "wattle_observer", &["stock.a"]).await;
    // A broker that follows the standard, one that hangs up, and one that was still starting.
    for (response, refusals, error) in [
        (&[0x20, 2, 0, 1][..], usize::MAX, Some("does not speak MQTT 5")),
        (&[], usize::MAX, Some("check `protocol`")),
        (&[], 1, None),
    ] {
        let (url, _proxy) = old_broker(&server, response, refusals).await;
        let ours = broker(&MQTT, &[("url", &url)]);
        let _connected = Connected::new(&ours, "wattle_test", &[]).await;
        ours.publish(Outgoing { mark: Some("mesh".into()), ..durable("stock.a", "") })
            .await
            .unwrap();
        // Only version 5 carries the mark.
        assert_eq!(observed.next().await.2.is_some(), error.is_none());
        if let Some(error) = error {
            let why = server.open("5", &[("url", &url)]).check().await.unwrap_err().to_string();
            assert!(why.contains(error), "{why}");
        }
    }
}

#[tokio::test]
async fn an_mqtt_server_that_is_down_is_skipped() {
    let Some(server) = Mosquitto::anonymous("").await else { return };
    let down = crate::fault_proxy::FaultProxy::start(server.server.port());
    down.refuse().await;
    let urls =
        format!("mqtt://127.0.0.1:{}, mqtt://127.0.0.1:{}", down.port(), server.server.port());
    let ours = server.open("5", &[("url", &urls)]);
    for _ in 0..2 {
        ours.check().await.unwrap();
        Connected::new(&ours, "wattle_test", &[]).await.close().await;
    }
}
