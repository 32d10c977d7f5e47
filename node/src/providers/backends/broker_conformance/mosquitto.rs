//! MQTT, on Mosquitto.

use std::fs;

use super::*;
use crate::providers::backends::mqtt::KIND;

#[tokio::test]
async fn an_mqtt_broker_serves_as_every_broker_does() {
    let folder = tempfile::tempdir().unwrap();
    let passwords = folder.path().join("passwords");
    let server = Server::start("mosquitto", |port| {
        let mut passwd = Command::new("mosquitto_passwd");
        passwd.args(["-b", "-c"]).arg(&passwords).args(["shop", "secret"]);
        assert!(passwd.status().unwrap().success());
        let config = folder.path().join("mosquitto.conf");
        // Started by root, it would else become a user who can't read these files.
        let text = format!(
            "listener {port} 127.0.0.1\nuser root\nallow_anonymous false\npassword_file {}\n\
             max_packet_size 65536\n",
            passwords.display()
        );
        fs::write(&config, text).unwrap();
        vec!["-c".into(), config.display().to_string()]
    });
    let Some(mut server) = server else { return };
    let url = format!("mqtt://127.0.0.1:{}", server.port);
    let open = |password: &str| {
        broker(&KIND, &[("url", &url), ("username", "shop"), ("password", password)])
    };
    let ours = open("secret");
    answers(&*ours).await;
    let why = open("wrong").check().await.unwrap_err();
    assert!(why.contains("127.0.0.1") && !why.contains("wrong"), "{why}");
    conforms("`mqtt`: Mosquitto", &mut server, ours, open("secret")).await;
}

#[tokio::test]
async fn a_provider_has_one_connection_which_the_latest_node_has() {
    let folder = tempfile::tempdir().unwrap();
    let server = Server::start("mosquitto", |port| {
        let config = folder.path().join("mosquitto.conf");
        let text = format!("listener {port} 127.0.0.1\nuser root\nallow_anonymous true\n");
        fs::write(&config, text).unwrap();
        vec!["-c".into(), config.display().to_string()]
    });
    let Some(server) = server else { return };
    let url = format!("mqtt://127.0.0.1:{}", server.port);
    let [first, second] = [(); 2].map(|()| broker(&KIND, &[("url", &url)]));
    answers(&*first).await;
    let before = Connected::new(&first, "wattle_test", &["stock.>"]).await;
    let mut after = Connected::new(&second, "wattle_test", &["stock.>"]).await;
    let why = timeout(PATIENCE, before.served).await.unwrap().unwrap();
    assert!(why.contains("another node"), "{why}");
    second.publish(message("stock.a", b"one", Some(1))).await.unwrap();
    assert_eq!(after.next().await.1, "one");
}
