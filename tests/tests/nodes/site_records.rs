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

/// A new machine of the office, which has joined through `shop`.
async fn new_office(mesh: &TestMesh, shop: &TestNode) -> TestNode {
    let address = shop.nodes().await.get(shop.id()).unwrap().addresses[0].clone();
    let new = mesh.node("new").label("cell", "hq").discovery(["--no-mdns", "--join", &address]);
    let new = new.start().await;
    eventually("it has joined", PATIENCE, async || {
        let nodes = new.nodes().await;
        holds(nodes.get(shop.id()).is_some_and(|node| node.connected), nodes)
    })
    .await;
    new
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
async fn a_new_office_waits_for_a_machine_that_was_off_when_it_was_moved_out() {
    let mesh = TestMesh::new().await;
    let at_office = |name| mesh.node(name).label("cell", "hq");
    let mut first = office(&mesh).await;
    let books = "app = \"books\"\n[provider.data]\ncontract = \"wasi:keyvalue\"\non = { cell = \"hq\" }\nreplicas = 3\n";
    first.apply(&mesh.write("books.toml", books)).await.ok();
    let shop = mesh.node("shop").label("cell", "north").label("role", "till");
    let [mut second, shop] = Up::start_all([at_office("second"), shop]).await;
    first.sees(&[&second, &shop], PATIENCE).await;
    let admin = mesh.admin(&first).await;
    let key = admin.to_str().unwrap();
    let sites = mesh.write("sites.csv", "site,tax\nhq,7\nnorth,19\n");
    first
        .verb(["site", "import", sites.to_str().unwrap(), "--yes", "--operator-key", key])
        .await
        .ok();
    shop.has_logged("this site connects only to the central sites").await;
    eventually("only the office's machines have its values and books", PATIENCE, async || {
        let stores = second.api("/v1/stores").await;
        let record = "other/site-values/mesh/history/hq";
        let has_values = holds_record(&second, record).await && !holds_record(&shop, record).await;
        holds(has_values && stores[0]["replication"]["members"][1]["lag"] == 0, stores)
    })
    .await;

    second.kill();
    eventually("the office has lost it", PATIENCE, async || {
        let nodes = first.nodes().await;
        holds(nodes.get(second.id()).is_some_and(|node| node.status == "unreachable"), nodes)
    })
    .await;
    first.verb(["site", "move", second.id(), "north", "--yes", "--key", key]).await.ok();
    let binding = format!("other/member-binding/admin/for-good/{}", second.id());
    eventually("the shop has the move", PATIENCE, async || {
        holds(holds_record(&shop, &binding).await, ())
    })
    .await;

    first.kill();
    let new = new_office(&mesh, &shop).await;
    // The lost machine has signed the apps, which must stay valid although they may not have arrived yet.
    new.verb(["revoke", first.id(), "--abandon-stores", "--key", key]).await.ok();
    let said = eventually("only the moved machine is awaited", PATIENCE, async || {
        let nodes = new.api("/v1/nodes").await;
        holds(nodes["awaited_members"] == json!([second.id()]), nodes)?;
        Ok(new.verb(["doctor"]).await.stdout)
    })
    .await;
    assert!(said.contains("connect a machine that may have them"), "{said}");
    let status = new.verb(["status", "books"]).await.stdout;
    assert!(status.contains("books/data") && !status.contains("data is gone"), "{status}");

    second.restart().await;
    eventually("the new office has its values", PATIENCE, async || {
        let nodes = new.api("/v1/nodes").await;
        holds(nodes["withheld_apps"].is_null(), nodes)
    })
    .await;
    assert_eq!(values(&new, "hq").await, json!({ "tax": "7" }));
    assert_eq!(values(&new, "north").await, json!({ "tax": "19" }));
}

#[tokio::test]
async fn a_new_machine_without_contact_revokes_no_unknown_signer() {
    let mesh = TestMesh::new().await;
    let mut hq = office(&mesh).await;
    let signer = hq.id().to_owned();
    hq.kill();

    let invite = mesh.invite(["--labels", "cell=hq"]).await;
    let new = mesh.node("new").invited(&invite.token).start().await;
    let revoke = ["revoke", &signer, "--key", mesh.key().to_str().unwrap()];
    let refused = new.verb(revoke).await.refused();
    assert!(refused.contains("connect it to an older member"), "{refused}");

    hq.restart().await;
    new.sees(&[&hq], PATIENCE).await;
    new.verb(revoke).await.ok();
    assert!(holds_record(&new, "app/vault").await);
}

#[tokio::test]
async fn a_new_office_names_the_values_that_were_lost_with_the_old_one() {
    let mesh = TestMesh::new().await;
    let everywhere = ManifestText::new(VAULT)
        .with("{ required = true }", "{ default = \"19\" }")
        .with("on = { role = \"till\" }\n", "")
        .and("[provider.books]\ncontract = \"wasi:keyvalue\"\non = { cell = \"hq\" }\n");
    let manifest = everywhere.write(&mesh, "vault.toml").await;
    let mut first = mesh.node("first").label("cell", "hq").start().await;
    let shop = mesh.node("shop").label("cell", "north").start().await;
    first.sees(&[&shop], PATIENCE).await;
    first.apply(&manifest).await.ok();
    shop.has_logged("this site connects only to the central sites").await;

    first.verb(["site", "set", "hq", "tax=7"]).await.ok();
    eventually("only the office has its value, and the shop its verdict", PATIENCE, async || {
        let verdict = format!("/v1/history/other/update-verdicts/member/latest/{}", first.id());
        let apps = first.api("/v1/apps").await;
        let ours = first.api(&verdict).await;
        let theirs = shop.api(&verdict).await;
        let is_in_force = apps["apps"][0]["update"]["state"] == "done";
        holds(
            is_in_force && ours["current"].is_object() && ours["current"] == theirs["current"],
            apps,
        )
    })
    .await;

    first.kill();
    let new = new_office(&mesh, &shop).await;
    let key = mesh.key().to_str().unwrap();
    new.verb(["revoke", first.id(), "--abandon-stores", "--key", key]).await.ok();
    eventually("the new office no longer waits", PATIENCE, async || {
        let nodes = new.api("/v1/nodes").await;
        holds(nodes["withheld_apps"].is_null(), nodes)
    })
    .await;

    let said = new.verb(["apply", manifest.to_str().unwrap(), "--new-stores"]).await.ok();
    let advice = "hq has lost its own `tax`, and takes the default: wattle site set hq tax=VALUE";
    assert!(said.contains(advice), "{said}");

    new.verb(["site", "set", "hq", "tax=7"]).await.ok();
    eventually("the warning has ended", PATIENCE, async || {
        let apps = new.api("/v1/apps").await;
        holds(apps["apps"][0]["update"]["state"] == "done", apps)
    })
    .await;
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
