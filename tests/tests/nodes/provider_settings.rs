//! Behaviour that all backends share: health before the first request, rotated secrets, and settings that nothing reads.

use wattle_tests::command::Answer;
use wattle_tests::node::meet;
use wattle_tests::requirement::{is_there, left_out};
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, TestNode, Up, ports};

use crate::backends::Redis;
use crate::released::V0_2;

/// An app that has only the provider `data`.
fn manifest(app: &str, contract: &str, provider: &str) -> String {
    format!("app = \"{app}\"\n[provider.data]\ncontract = \"{contract}\"\n{provider}\n")
}

fn on_redis(app: &str, port: u16, settings: &str) -> String {
    let provider = format!(
        "backend = \"redis\"\nsettings = {{ url = \"redis://127.0.0.1:{port}\"{settings} }}"
    );
    manifest(app, "wasi:keyvalue", &provider)
}

async fn apply(node: &TestNode, mesh: &TestMesh, manifest: &str) -> Answer {
    node.apply(&mesh.write("app.toml", manifest)).await
}

async fn put(node: &TestNode, mesh: &TestMesh, [provider, name, value]: [&str; 3]) -> Answer {
    let file = mesh.write("value", value);
    node.verb(["secret", "put", provider, name, "--file", file.to_str().unwrap()]).await
}

#[tokio::test]
async fn health_follows_the_server_and_its_password_without_any_request() {
    if !is_there("redis-server") {
        let test = "health_follows_the_server_and_its_password_without_any_request";
        return left_out(test, "this machine has no redis-server");
    }
    let mesh = TestMesh::new().await;
    let [desk, uplink] = Up::start_all([mesh.node("desk"), mesh.node("uplink")]).await;
    meet(&[&desk, &uplink], PATIENCE).await;
    let shows = async |what: &str, is_expected: &dyn Fn(&str) -> bool| {
        eventually(what, PATIENCE, async || {
            let apps = desk.verb(["apps"]).await.ok();
            holds(is_expected(&apps), apps)
        })
        .await;
    };

    // The node that is asked does not serve the provider, and never connects.
    let port = ports::tcp().port();
    let app = on_redis("shop", port, "") + "on = { name = \"uplink\" }\n";
    put(&desk, &mesh, ["shop/data", "password", "outdated"]).await.ok();
    apply(&desk, &mesh, &app).await.ok();
    shows("the server is down", &|apps| apps.contains(&port.to_string())).await;
    let said = apply(&desk, &mesh, &app).await.ok();
    assert!(said.contains("provider `data` on ") && said.contains(&port.to_string()), "{said}");

    let _redis = Redis::start(&mesh, port).await;
    shows("the login is refused", &|apps| apps.to_lowercase().contains("password")).await;
    put(&desk, &mesh, ["shop/data", "password", "secret"]).await.ok();
    shows("the new password is in use", &|apps| !apps.contains("away since")).await;
}

#[tokio::test]
async fn a_secret_that_nothing_reads_is_refused_whenever_it_is_put() {
    let mesh = TestMesh::new().await;
    let node = mesh.node("a").start().await;
    let redis = on_redis("shop", ports::tcp().port(), "");
    let embedded = manifest("shop", "wasi:keyvalue", "");

    put(&node, &mesh, ["shop/data", "pasword", "word"]).await.ok();
    for (app, reason) in [(&redis, "`password`"), (&embedded, "an embedded provider")] {
        let said = apply(&node, &mesh, app).await.refused();
        assert!(said.contains(reason) && said.contains("secret rm shop/data pasword"), "{said}");
    }
    node.verb(["secret", "rm", "shop/data", "pasword"]).await.ok();
    put(&node, &mesh, ["shop/date", "password", "word"]).await.ok();
    let said = apply(&node, &mesh, &redis).await.ok();
    assert!(said.contains("nothing reads the secret `shop/date/password`"), "{said}");

    let said = put(&node, &mesh, ["shop/data", "pasword", "word"]).await.refused_in_one_line();
    assert!(said.contains("nothing reads") && said.contains("`password`"), "{said}");
    put(&node, &mesh, ["shop/data", "password", "word"]).await.ok();

    // The running backend needs its secret until the change is done.
    let said = apply(&node, &mesh, &embedded).await.ok();
    assert!(said.contains("once this version runs, nothing reads"), "{said}");
    let said = put(&node, &mesh, ["shop/data", "password", "word"]).await.refused_in_one_line();
    assert!(said.contains("an embedded provider"), "{said}");
}

#[tokio::test]
async fn apps_that_share_data_on_a_server_get_a_warning() {
    let mesh = TestMesh::new().await;
    let node = mesh.node("a").start().await;
    let [port, other_port] = [(); 2].map(|()| ports::tcp().port());
    let redis = |app, port, prefix| on_redis(app, port, &format!(", prefix = \"{prefix}\""));
    let s3 = |app, bucket| {
        let settings = format!("endpoint = \"http://127.0.0.1:{port}\", bucket = \"{bucket}\"");
        manifest(app, "wasi:blobstore", &format!("backend = \"s3\"\nsettings = {{ {settings} }}"))
    };
    for first in [redis("shop", port, "shop:"), s3("photos", "files")] {
        assert!(!apply(&node, &mesh, &first).await.ok().contains(" share "));
    }
    for (app, warning) in [
        (redis("shop", port, "shop:"), None),
        (redis("till", port, "{app}:"), None),
        (redis("till", other_port, "shop:"), None),
        (redis("till", port, "shop:"), Some("`till/data` and `shop/data` share their keys")),
        (s3("bills", "bills"), None),
        (s3("bills", "files"), Some("`bills/data` and `photos/data` share all containers")),
    ] {
        let file = mesh.write("app.toml", &app);
        let planned = node.verb(["plan", file.to_str().unwrap()]).await.stdout;
        for said in [planned, node.apply(&file).await.ok()] {
            assert_eq!(said.contains(warning.unwrap_or(" share ")), warning.is_some(), "{said}");
        }
    }
}

#[tokio::test]
async fn a_new_setting_waits_until_no_node_runs_version_0_2() {
    let folder = tempfile::tempdir().unwrap();
    let test = "a_new_setting_waits_until_no_node_runs_version_0_2";
    let Some(binary) = V0_2.binary(test, folder.path()) else { return };
    let mesh = TestMesh::new().await;
    let [new, mut old] = Up::start_all([mesh.node("new"), mesh.node("old").program(&binary)]).await;
    meet(&[&new, &old], PATIENCE).await;
    let plain = on_redis("shop", ports::tcp().port(), "");
    let with_key = plain.clone() + "secrets = { key = { from_node = \"redis-key\" } }\n";
    let names_the_node = |said: String| {
        let id = &old.id()[old.id().len() - 8..];
        assert!(said.contains("`key`") && said.contains("0.3") && said.contains(id), "{said}");
    };

    names_the_node(apply(&new, &mesh, &with_key).await.refused());
    put(&new, &mesh, ["shop/data", "key", "early"]).await.ok();
    names_the_node(apply(&new, &mesh, &plain).await.refused());
    new.verb(["secret", "rm", "shop/data", "key"]).await.ok();
    apply(&new, &mesh, &plain).await.ok();
    put(&new, &mesh, ["shop/data", "password", "word"]).await.ok();
    names_the_node(put(&new, &mesh, ["shop/data", "key", "late"]).await.refused());

    let bridge = |pattern: &str| {
        let provider = format!(
            "backend = \"mqtt\"\nsettings = {{ url = \"mqtt://127.0.0.1:{}\" }}\n\
             [[bridge]]\nfrom = \"data\"\nsubjects = [\"{pattern}\"]",
            ports::tcp().port()
        );
        manifest("plant", "wattle:messaging", &provider)
    };
    let said = apply(&new, &mesh, &bridge("x--spBv1_2E0.>")).await.refused();
    assert!(said.contains("escaped topic in `x--spBv1_2E0.>`") && said.contains("0.3"), "{said}");
    apply(&new, &mesh, &bridge("x--plain.>")).await.ok();

    old.stop(PATIENCE).await;
    old.program(&wattle_tests::paths::wattle());
    old.restart().await;
    eventually("the setting is accepted", PATIENCE, async || {
        let answer = put(&new, &mesh, ["shop/data", "key", "now"]).await;
        holds(answer.stdout.contains("put secret"), answer)
    })
    .await;
}

#[tokio::test]
async fn plan_names_a_setting_that_apply_would_refuse() {
    let mesh = TestMesh::new().await;
    let node = mesh.node("a").start().await;
    let file = mesh.write("app.toml", on_redis("shop", 6379, ", uri = \"x\""));
    let planned = node.verb(["plan", file.to_str().unwrap()]).await.stdout;
    for said in [planned, node.apply(&file).await.refused()] {
        assert!(said.contains("has no setting `uri`"), "{said}");
    }
}
