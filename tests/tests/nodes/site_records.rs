//! The values and secrets of single sites: how they are set, and which nodes get them.

use std::path::Path;

use futures::future::join_all;
use serde_json::{Value, json};
use wattle_tests::command::Answer;
use wattle_tests::manifest::ManifestText;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, TestNode, Up};

use crate::secrets::{self, FIRST, SECOND, fingerprint, says};

const VAULT: &str = r#"app = "vault"

[site]
tax = { required = true }

[component.keeper]
wasm = "keeper.wasm"
on = { role = "till" }
per = "cell"
replicas = "all"
config = { tax = { from_site = "tax" } }
"#;

async fn import(node: &TestNode, file: &Path) -> Answer {
    node.verb(["site", "import", file.to_str().unwrap(), "--yes"]).await
}

async fn values(node: &TestNode, site: &str) -> Value {
    let shown: Value = node.verb(["site", "show", site, "--json"]).await.json();
    shown["values"].clone()
}

async fn holds_record(node: &TestNode, key: &str) -> bool {
    node.api(&format!("/v1/history/{key}")).await["current"].is_object()
}

/// An office that has declared the app, for which no site exists yet.
async fn office(mesh: &TestMesh) -> TestNode {
    let hq = mesh.node("hq").label("cell", "hq").start().await;
    hq.apply(&ManifestText::new(VAULT).write(mesh, "vault.toml").await).await.ok();
    hq
}

#[tokio::test]
async fn an_import_is_checked_whole_and_concurrent_changes_keep_each_other() {
    let mesh = TestMesh::new().await;
    let hq = office(&mesh).await;

    let bad = mesh.write("bad.csv", "site,tax,zone\na,1,UTC\nb,,UTC\n\nc,1,Europe/Bonn\n");
    let refused = import(&hq, &bad).await.refused();
    assert!(refused.contains("row 3: at the site `b`, the app `vault` requires"), "{refused}");
    assert!(refused.contains("row 5") && refused.contains("unknown time zone"), "{refused}");
    assert_eq!(hq.verb(["site", "export"]).await.ok(), "site,tax,zone\nhq,,\n");

    // A leaf can tell only by a recorded name that other sites may have values.
    assert!(!holds_record(&hq, "other/site/mesh/history/hq").await);
    hq.verb(["site", "set", "hq", "zone=UTC"]).await.ok();
    assert!(holds_record(&hq, "other/site/mesh/history/hq").await);
    hq.verb(["site", "unset", "hq", "zone"]).await.ok();

    let file = mesh.write("sites.csv", b"Shops;\r\nSite;Tax\r\n0042;19\r\n;\r\nM\xfcnchen;=7\r\n");
    let asked = hq.verb(["site", "import", file.to_str().unwrap()]).await;
    assert!(asked.code == Some(1) && asked.stderr.contains("add 0042: tax=19"), "{asked:?}");
    assert!(import(&hq, &file).await.ok().contains("2 added, 0 changed"));
    let export = hq.verb(["site", "export"]).await.ok();
    assert_eq!(export, "\u{feff}site,tax,zone\n0042,19,\nhq,,\nMünchen,'=7,\n");
    let edited = mesh.write("edited.csv", export.replace("0042,19", "42,20"));
    assert!(import(&hq, &edited).await.ok().contains("0 added, 1 changed, 2 unchanged"));

    let refused = hq.verb(["site", "unset", "0042", "tax"]).await.refused();
    assert!(refused.contains("requires the value `tax`"), "{refused}");
    let refused = hq.verb(["site", "set", "0042", "taks=1"]).await.refused();
    assert!(refused.contains("--allow-unknown"), "{refused}");

    // One key signs all of them, so their ancestry does not tell that they are concurrent.
    let key = mesh.admin(&hq).await;
    let key = key.to_str().unwrap();
    let set =
        |value| hq.verb(["site", "set", "0042", value, "--allow-unknown", "--operator-key", key]);
    for answer in join_all(["a=1", "b=2", "c=3", "d=4"].map(set)).await {
        answer.ok();
    }
    let all = json!({ "tax": "20", "a": "1", "b": "2", "c": "3", "d": "4" });
    assert_eq!(values(&hq, "0042").await, all);
}

#[tokio::test]
async fn the_values_and_secrets_of_a_site_reach_only_the_machines_that_are_bound_to_it() {
    let mesh = TestMesh::new().await;
    let mut hq = office(&mesh).await;
    import(&hq, &mesh.write("sites.csv", "site,tax\nnorth,19\nsouth,7\n")).await.ok();
    secrets::put(&hq, FIRST).await;
    let own = mesh.write("own", SECOND);
    let put = ["secret", "put", "vault/keeper", "token", "--site", "south", "--file"];
    hq.verb(put.into_iter().chain(own.to_str())).await.ok();

    let invite = mesh.invite(["--labels", "cell=south,role=till"]).await;
    let at = |cell: &'static str| ["--no-mdns", "--label", cell];
    let claiming = |name, cell| mesh.node(name).label("role", "till").discovery(at(cell));
    let south = mesh.node("south").invited(&invite.token);
    let [mut north, mut south] = Up::start_all([claiming("north", "cell=north"), south]).await;
    hq.sees_running("vault/keeper", &[&north, &south]).await;
    says(&north, &fingerprint(FIRST)).await;
    says(&south, &fingerprint(SECOND)).await;

    assert_eq!(values(&south, "south").await, json!({ "tax": "7" }));
    for key in ["other/site-values/mesh/history/south", "secret/vault/keeper/@site/south/token"] {
        assert!(holds_record(&south, key).await && !holds_record(&north, key).await, "{key}");
    }
    let refused = north.verb(["site", "set", "south", "tax=0"]).await.refused();
    assert!(refused.contains("such as the office"), "{refused}");

    // A node that is new at a site and has no contact does not start the app.
    hq.kill();
    south.kill();
    north.discover(at("cell=south"));
    north.restart().await;
    assert_eq!(north.api("/v1/apps").await["apps"], json!([]));
    let refused = north.verb(["status", "vault"]).await.refused();
    assert!(refused.contains("for the records of its site"), "{refused}");

    // A node that has had the site's records needs no office, and passes them on.
    south.restart().await;
    for till in [&south, &north] {
        let said = eventually("the app runs", PATIENCE, async || {
            let said = till.call("vault/keeper", "fingerprint", "\"token\"").await;
            said.map_err(|why| format!("{why:?}"))
        })
        .await;
        assert_ne!(said, fingerprint(FIRST));
    }
    says(&south, &fingerprint(SECOND)).await;

    // A node that only claims the label gets neither the site's secret nor the shared one instead.
    hq.restart().await;
    eventually("the secret is refused", PATIENCE, async || {
        let said = north.call("vault/keeper", "fingerprint", "\"token\"").await;
        holds(said.as_ref().is_ok_and(|said| said.contains("wattle site confirm")), said)
    })
    .await;

    hq.verb(["secret", "rm", "vault/keeper", "token", "--cell", "south"]).await.ok();
    says(&south, &fingerprint(FIRST)).await;
    hq.verb(put.into_iter().chain(own.to_str())).await.ok();
    hq.verb(["app", "rm", "vault", "--secrets"]).await.ok();
    assert_eq!(hq.verb(["secret", "ls"]).await.ok(), "no secrets\n");
}
