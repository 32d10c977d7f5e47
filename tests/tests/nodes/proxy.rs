//! A site whose only way out is an HTTP proxy, which is a real one.

use std::fs;

use wattle_tests::command::{self, Answer};
use wattle_tests::network::Network;
use wattle_tests::requirement::{networks, programs};
use wattle_tests::servers::Tinyproxy;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, paths};

use crate::background::Machine;

const TEST: &str = "a_shop_joins_through_a_proxy_once_its_password_is_right_and_keeps_the_proxy";
const CAUSE: &str = "rejected the login";

#[tokio::test]
async fn a_shop_joins_through_a_proxy_once_its_password_is_right_and_keeps_the_proxy() {
    if !networks(TEST) || !programs(TEST, &["tinyproxy"]) {
        return;
    }
    let mesh = TestMesh::new().await;
    let mut network = Network::new();
    let [at_office, at_proxy, at_shop] = [(); 3].map(|()| network.place());
    let proxy = Tinyproxy::start(mesh.folder(), &at_proxy).await;
    at_shop.line().only_to(proxy.address());
    let office = mesh.node("office").at(&at_office).args(["--tcp-port", "443"]).start().await;
    let address = format!("{}:443", at_office.address());
    let token =
        mesh.invite(["--join", &format!("/ip4/{}/tcp/443", at_office.address())]).await.token;

    let shop = Machine::new(mesh.folder(), "shop");
    let up = async |flags: &[&str], proxy: Option<&str>| -> Answer {
        let mut command = at_shop.command(&paths::wattle());
        command.args(["up", "-d", "--data"]).arg(shop.data()).args(flags);
        command.env("HOME", shop.data().parent().unwrap()).env_remove("XDG_CONFIG_HOME");
        command.env("XDG_RUNTIME_DIR", mesh.folder().join("run-shop"));
        for name in ["HTTPS_PROXY", "https_proxy", "NO_PROXY", "no_proxy"] {
            command.env_remove(name);
        }
        command.envs(proxy.map(|url| ("HTTPS_PROXY", url)));
        command::run(command.into()).await
    };
    let log = || fs::read_to_string(shop.data().join("node.log")).unwrap();

    let wrong = format!("http://shop:hunter2@{}", proxy.address());
    let report = mesh.folder().join("report.txt");
    let examine = async {
        let nodes = eventually("nodes shows the cause", PATIENCE, async || {
            let nodes = shop.wattle(&["nodes"]).await.stdout;
            if nodes.contains(CAUSE) { Ok(nodes) } else { Err(nodes) }
        });
        (nodes.await, shop.wattle(&["doctor", "--report", report.to_str().unwrap()]).await)
    };
    let invite = ["--invite", &token];
    let (refused, (nodes, doctor)) = tokio::join!(up(&invite, Some(&wrong)), examine);
    assert_eq!((refused.code, doctor.code), (Some(1), Some(1)), "{refused:?} {doctor:?}");
    eventually("it is logged", PATIENCE, async || holds(log().contains(CAUSE), log())).await;
    assert_eq!(log().matches(CAUSE).count(), 1, "{}", log());
    let report = fs::read_to_string(report).unwrap();
    for text in [&refused.stdout, &nodes, &doctor.stdout, &report, &log()] {
        assert!(text.contains(CAUSE) && text.contains(&address), "{text}");
        assert!(!text.contains("hunter2"), "{text}");
    }
    let settings = shop.wattle(&["up", "--show-settings"]).await.ok();
    assert!(settings.contains(&format!("[redacted]@{}", proxy.address())), "{settings}");

    shop.wattle(&["leave"]).await.ok();
    let joined = up(&invite, Some(&proxy.url())).await.ok();
    assert!(joined.contains("connected to 1 node"), "{joined}");

    // A service does not have the variable.
    shop.wattle(&["leave"]).await.ok();
    up(&[], None).await.ok();
    eventually("it is connected again", PATIENCE, async || {
        let nodes = shop.wattle(&["nodes"]).await.ok();
        let is_connected = |line: &str| line.contains(office.id()) && line.contains("(over TCP)");
        holds(nodes.lines().any(is_connected) && !nodes.contains("can't connect"), nodes)
    })
    .await;
}
