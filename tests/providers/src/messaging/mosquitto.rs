//! MQTT, on Mosquitto, in both versions of the protocol.

mod device;
mod logins;
mod messages;
mod refusals;

use std::fs;

use super::subscriptions::{durable, received};
use super::*;
use crate::backends::MQTT;

/// The values of the setting `protocol`.
const VERSIONS: [&str; 2] = ["5", "3.1.1"];

struct Mosquitto {
    server: Server,
    _folder: tempfile::TempDir,
}

impl Mosquitto {
    /// Starts a server with the configuration that `config` returns for a folder of its own.
    async fn start(config: impl FnOnce(&Path) -> String) -> Option<Self> {
        if !servers::is_installed("messages over MQTT", "mosquitto") {
            return None;
        }
        let folder = tempfile::tempdir().unwrap();
        let config = config(folder.path());
        let server = servers::mosquitto::start(folder.path(), ports::tcp().port(), &config).await;
        Some(Self { server, _folder: folder })
    }

    async fn anonymous(config: &str) -> Option<Self> {
        Self::start(|_| format!("allow_anonymous true\n{config}")).await
    }

    fn open(&self, version: &str, settings: &[(&str, &str)]) -> Arc<dyn Broker> {
        let url = format!("mqtt://127.0.0.1:{}", self.server.port());
        broker(&MQTT, &[&[("url", &*url), ("protocol", version)], settings].concat())
    }
}

/// Waits for the end of a session, and returns its reason.
async fn ended(connected: Connected) -> String {
    timeout(PATIENCE, connected.served).await.unwrap().unwrap()
}

async fn conforms_in(version: &str) {
    let server = Mosquitto::start(|folder| {
        let passwords = servers::mosquitto::write_password(folder, "secret");
        // Like many other brokers, it then sends a copy for each matching filter in 3.1.1 too.
        format!(
            "allow_anonymous false\n{passwords}\nmax_packet_size 65536\nallow_duplicate_messages true"
        )
    });
    let Some(mut server) = server.await else { return };
    let [ours, other, stranger] = ["secret", "secret", "wrong"]
        .map(|password| server.open(version, &[("username", "shop"), ("password", password)]));
    answers(&*ours).await;
    let why = stranger.check().await.unwrap_err().to_string();
    assert!(
        why.contains("127.0.0.1") && why.contains("`password`") && !why.contains("wrong"),
        "{why}"
    );
    let name = format!("`mqtt`: Mosquitto, MQTT {version}");
    conforms_with(version == "5", &name, &mut server.server, ours, other).await;
}

#[tokio::test]
async fn an_mqtt_5_broker_passes_the_conformance_suite() {
    conforms_in("5").await;
}

#[tokio::test]
async fn an_mqtt_3_1_1_broker_passes_the_conformance_suite() {
    conforms_in("3.1.1").await;
}

#[tokio::test]
async fn the_latest_node_with_a_client_id_takes_over_its_session() {
    let Some(server) = Mosquitto::anonymous("clientid_prefixes line-").await else { return };
    for version in VERSIONS {
        let why = server.open(version, &[]).check().await.unwrap_err().to_string();
        assert!(why.contains("`client_id`"), "{why}");
        let [first, second] = [(); 2].map(|()| server.open(version, &[("client_id", "line-7")]));
        let mut before = Connected::new(&first, "wattle_first", &["stock.>"]).await;
        // Neither check ends the session.
        first.check().await.unwrap();
        second.check().await.unwrap();
        first.publish(durable("stock.a", "one")).await.unwrap();
        drop(timeout(PATIENCE, before.received.recv()).await.unwrap().unwrap());
        let mut after = Connected::new(&second, "wattle_second", &["stock.>"]).await;
        let why = ended(before).await;
        assert!(why.contains("another node"), "{why}");
        assert_eq!(received(&mut after, &*second, &["stock.a"]).await, ["one"]);
        after.close().await;
        Connected::after(&second, "wattle_second", &[&["stock.>"]], &[]).await.close().await;
    }
}
