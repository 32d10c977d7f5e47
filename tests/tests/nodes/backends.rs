//! Providers with external backends, used by unchanged components.

use std::process::Command;

use serde_json::Value;
use wattle_tests::http::{get, served};
use wattle_tests::manifest::ManifestText;
use wattle_tests::node::meet;
use wattle_tests::requirement::{is_there, left_out};
use wattle_tests::servers::Server;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, TestNode, Up, ports, servers};

/// Redis, with a password.
pub(crate) struct Redis {
    server: Server,
}

impl Redis {
    pub(crate) async fn start(mesh: &TestMesh, port: u16) -> Self {
        let flags = ["--requirepass", "secret", "--appendonly", "yes", "--appendfsync", "always"];
        Self { server: servers::redis::start(mesh.folder(), port, &flags).await }
    }

    /// Restarts the server, and waits until it has loaded its data.
    async fn restart(&mut self) {
        self.server.restart().await;
        let ping = async || {
            let reply = self.ask(&["PING"]);
            holds(reply == "PONG", reply)
        };
        self.server.until("load its data", ping).await;
    }

    /// Sends a command as another client would, and returns the reply.
    pub(crate) fn ask(&self, args: &[&str]) -> String {
        let mut command = Command::new("redis-cli");
        command
            .args(["-p", &self.server.port().to_string(), "-a", "secret", "--no-auth-warning"])
            .args(args);
        String::from_utf8(command.output().unwrap().stdout).unwrap().trim().to_owned()
    }
}

/// Gives `provider` the server's password.
pub(crate) async fn put_password(node: &TestNode, mesh: &TestMesh, provider: &str) {
    let file = mesh.write("password", "secret\n");
    let file = file.to_str().unwrap();
    node.verb(["secret", "put", provider, "password", "--file", file]).await.ok();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn apply_refuses_redis_cluster_and_sentinel_and_no_copy_takes_a_part() {
    if !is_there("redis-server") {
        left_out(
            "apply_refuses_redis_cluster_and_sentinel_and_no_copy_takes_a_part",
            "this machine has no redis-server",
        );
        return;
    }
    let mesh = TestMesh::new().await;
    let [node] = Up::start_all([mesh.node("a")]).await;
    let port = ports::tcp().port();
    let apply = async |app: &str, url: &str| {
        let store = "contract = \"wasi:keyvalue\"";
        let text = format!(
            "app = \"{app}\"\n[provider.own]\n{store}\n[provider.cache]\n{store}\nbackend = \"redis\"\n\
             settings = {{ url = \"{url}\" }}\n"
        );
        node.apply(&mesh.write("app.toml", &text)).await
    };
    let why = apply("shop", "redis+sentinel://127.0.0.1:26379/main").await.refused();
    assert!(why.contains("Redis Sentinel is not supported"), "{why}");

    // A server that is down can't be checked.
    let url = format!("redis://127.0.0.1:{port}");
    apply("early", &url).await.ok();
    let bus = ports::tcp().port().to_string();
    let flags = ["--cluster-enabled", "yes", "--cluster-port", &bus];
    let _cluster = servers::redis::start(mesh.folder(), port, &flags).await;
    eventually("the cluster is shown as failing", PATIENCE, async || {
        let status = node.verb(["status", "early"]).await.ok();
        holds(status.contains("Redis Cluster is not supported"), status)
    })
    .await;
    for [from, to] in [["early/cache", "early/own"], ["early/own", "early/cache"]] {
        let copy = node.verb(["store", "copy", from, to]).await;
        let is_named = copy.stderr.contains("Redis Cluster is not supported");
        assert!(copy.code == Some(1) && is_named, "{copy:#?}");
    }

    let why = apply("shop", &url).await.refused();
    assert!(why.contains("app.toml:") && why.contains("Redis Cluster is not supported"), "{why}");
    assert!(!node.verb(["apps"]).await.ok().contains("shop"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_component_counts_in_redis_as_in_a_store_of_the_mesh() {
    if !is_there("redis-server") {
        left_out(
            "a_component_counts_in_redis_as_in_a_store_of_the_mesh",
            "this machine has no redis-server",
        );
        return;
    }
    let mesh = TestMesh::new().await;
    let nodes = Up::start_all([mesh.node("compute").http(), mesh.node("uplink")]).await;
    let [compute, uplink] = &nodes;
    meet(&[compute, uplink], PATIENCE).await;
    let port = ports::tcp().port();
    let mut redis = Redis::start(&mesh, port).await;

    // Only one node may reach the server, and the component is on the other one.
    let manifest = ManifestText::of_example("counter")
        .on("component.counter", "compute")
        .on("provider.counts", "uplink")
        .with(
            "contract = \"wasi:keyvalue\"",
            &format!("contract = \"wasi:keyvalue\"\nbackend = \"redis\"\nsettings = {{ url = \"redis://127.0.0.1:{port}\" }}"),
        );
    let manifest = manifest.write(&mesh, "counter.toml").await;
    uplink.apply(&manifest).await.ok();
    let http = compute.http().await;
    eventually("the component is told that it needs a password", PATIENCE, async || {
        let answer = get(http, "a", "/").await;
        holds(answer.status == 503 && answer.text.contains("Redis at 127.0.0.1"), answer)
    })
    .await;
    put_password(compute, &mesh, "counter/counts").await;
    assert_eq!(served(http, "a", "/").await.number(), 1);
    assert_eq!(get(http, "a", "/").await.number(), 2);

    // Other programs read and write the same.
    let key = "counter/counts/visits/count";
    assert_eq!(redis.ask(&["GET", key]), "2", "{}", redis.ask(&["KEYS", "*"]));
    assert_eq!(redis.ask(&["SET", key, "40"]), "OK");
    assert_eq!(get(http, "a", "/").await.number(), 41);

    // Every node reports that the backend is unreachable, since when, and which node observed it.
    redis.server.stop();
    let apps = async || compute.verb(["apps"]).await.ok();
    eventually("Redis is shown as away", PATIENCE, async || {
        let status = compute.verb(["status", "counter"]).await.ok();
        let is_told = status.contains("away since 2")
            && status.contains(&uplink.id()[uplink.id().len() - 8..]);
        holds(is_told && apps().await.contains("away"), status)
    })
    .await;
    redis.restart().await;
    assert_eq!(served(http, "a", "/peek").await.number(), 41);

    eventually("Redis is shown as back", PATIENCE, async || {
        let apps = apps().await;
        holds(!apps.contains("away"), apps)
    })
    .await;

    // The history lists it like any other app.
    let history: Value = uplink.verb(["history", "app/counter", "--json"]).await.json();
    let provider = &history["current"]["body"]["App"]["providers"]["counts"];
    assert_eq!(provider["kind"]["Backend"]["name"], "redis", "{history}");
}
