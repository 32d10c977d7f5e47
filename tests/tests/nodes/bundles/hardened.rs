//! A hardened chain with the connected shop `north` and the offline shop `ship`: what the thief of either till finds.

use std::fs;
use std::path::Path;

use serde_json::Value;
use wattle_contracts::bundle::{CargoKind, Index, Inventory, RecordBatch};
use wattle_contracts::key::SigningKey;
use wattle_contracts::record::{Hlc, MembershipRecord, Record, RecordBody, RecordKey};
use wattle_contracts::secret;
use wattle_contracts::trust::NodeCertificate;
use wattle_tests::bundle::{HandMade, index, records};
use wattle_tests::command::Answer;
use wattle_tests::manifest::ManifestText;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, TestNode};

use super::bundle;
use super::new_site::{setup, wrapper};
use crate::background::Machine;
use crate::followers::{CHAIN, CREATE, SHOP};
use crate::secrets::{files_with, fingerprint};

const TILL: &str = r#"
[site]
motto = { required = true }

[component.keeper]
wasm = "keeper.wasm"
on = { role = "till" }
per = "cell"
config = { motto = { from_site = "motto" } }
"#;

fn key_in(data: &Path, file: &str) -> Option<SigningKey> {
    Some(SigningKey::from_text(&fs::read_to_string(data.join(file)).ok()?).unwrap())
}

/// Repeats `command` until it succeeds and prints `text`.
async fn prints(text: &str, command: impl AsyncFn() -> Answer) {
    eventually(&format!("a command prints `{text}`"), PATIENCE, async || {
        let said = command().await;
        holds(said.code == Some(0) && said.stdout.contains(text), said)
    })
    .await;
}

#[tokio::test]
async fn a_tills_folder_has_nothing_of_another_shop_and_its_keys_open_nothing() {
    let mesh = TestMesh::new().await;
    let office = mesh.node("office").label("cell", "hq").start().await;
    let admin = mesh.admin(&office).await;
    let key = ["--operator-key", admin.to_str().unwrap()];
    let at_office = async |words: &[&str]| office.verb([words, &key].concat()).await;
    office.verb(["mesh", "harden", "--yes", "--key", key[1]]).await.ok();
    let [stick, guarded] = ["stick", "guarded"].map(|name| mesh.folder().join(name));
    for folder in [&stick, &guarded] {
        fs::create_dir(folder).unwrap();
    }
    let [on_stick, on_guarded] = [&stick, &guarded].map(|path| path.to_str().unwrap());

    // The office is the custodian also while it is the only node.
    let shared = mesh.write("shared.txt", "for all");
    let put = ["secret", "put", "chain/keeper", "token", "--file", shared.to_str().unwrap()];
    at_office(&put).await.ok();

    let manifest = ManifestText::new([CHAIN, TILL].concat()).write(&mesh, "app.toml").await;
    at_office(&["apply", "--wait", "0", manifest.to_str().unwrap()]).await.ok();
    let sites = mesh.write("sites.csv", "site,motto\nnorth,value-of-north\nship,value-of-ship\n");
    at_office(&["site", "import", sites.to_str().unwrap(), "--yes"]).await.ok();
    let invite = mesh.invite(["--labels", "cell=north,role=till,name=north"]).await;
    let north = mesh.node("north").args(["--name", "north"]).invited(&invite.token).start().await;
    office.sees(&[&north], PATIENCE).await;
    for site in ["north", "ship"] {
        let file = mesh.write("secret.txt", format!("secret-of-{site}"));
        let file = file.to_str().unwrap();
        let put = ["secret", "put", "chain/keeper", "token", "--site", site, "--file", file];
        // A till is on the roster a moment after it has connected.
        let id = if site == "north" { north.id() } else { office.id() };
        prints(id.split_at(id.len() - 8).1, async || at_office(&put).await).await;
    }

    let program = mesh.write("wrapper", wrapper());
    let site = ["--new-site", "ship", "--labels", "role=till", "--uses", "2", "--json"];
    let files = ["--key", mesh.key().to_str().unwrap(), "--program", program.to_str().unwrap()];
    let packed: Value =
        bundle(&office, "pack", &stick, &[&site[..], &files, &key].concat()).await.json();
    let first_for_ship = index(&stick, "hq", "ship");
    let ship = Machine::new(mesh.folder(), "ship");
    let code = packed["new_site"]["code"].as_str().unwrap();
    setup(&mesh, &ship, &stick, &["--code", code]).await.ok();

    // Both shops sell and read their secrets, and the office gets both sales.
    let at_shop = async |site: &str, words: &[&str]| {
        let words = [words, &key].concat();
        if site == "ship" { ship.wattle(&words).await } else { north.verb(words).await }
    };
    for site in ["north", "ship"] {
        let sale = format!("{CREATE}; INSERT OR IGNORE INTO sales VALUES (1, 'sale-of-{site}')");
        prints("", async || at_shop(site, &["sql", SHOP, &sale]).await).await;
        let read = ["call", "chain/keeper", "fingerprint", "\"token\""];
        prints(&fingerprint(&format!("secret-of-{site}")), async || at_shop(site, &read).await)
            .await;
    }
    for _ in 0..2 {
        ship.wattle(&["bundle", "sync", on_stick]).await.ok();
        bundle(&office, "sync", &stick, &[]).await.ok();
    }
    let all = ["sql", SHOP, "--all-sites", "SELECT receipt FROM sales"];
    for site in ["north", "ship"] {
        prints(&format!("sale-of-{site}"), async || at_office(&all).await).await;
        prints("whole", async || office.verb(["audit", "verify", "--cell", site]).await).await;
    }
    assert!(
        office
            .verb(["audit", "verify", "--cell", "north", "--of", "north"])
            .await
            .ok()
            .contains(north.id())
    );
    let logs = ["logs", "chain", "--site", "ship"];
    let said = office.verb(logs).await;
    assert!(said.code == Some(1) && said.stderr.contains("needs an operator's key"), "{said:#?}");
    assert!(said.stderr.lines().any(|line| line.starts_with("wattle: ")), "{said:#?}");
    at_office(&logs).await.ok();
    at_office(&["bundle", "online", "north"]).await.ok();
    prints("packed", async || bundle(&north, "pack", &stick, &[]).await).await;

    // Only an admin turns encryption off. The site follows its office, and the office does not follow the site.
    let clear = ["bundle", "pack", on_guarded, "--clear"];
    assert!(office.verb(clear).await.refused().contains("only an admin"));
    assert!(ship.wattle(&clear).await.refused().contains("only an admin"));
    let said = at_office(&[&clear[..], &["--for", "north", "--for", "ship"]].concat()).await.ok();
    assert!(said.contains("NOT ENCRYPTED"), "{said}");
    let sealed = ["north", "ship"].map(|site| records(&guarded, &index(&guarded, "hq", site)));
    assert!(ship.wattle(&["bundle", "sync", on_guarded]).await.ok().contains("NOT ENCRYPTED"));
    bundle(&office, "sync", &guarded, &[]).await.ok();
    assert!(!index(&guarded, "hq", "ship").is_clear);

    // Each search and each key must succeed for the till's own shop.
    for (own, data) in [("north", north.data().to_path_buf()), ("ship", ship.data())] {
        let keys: Vec<_> =
            ["node.key", "invitation.key"].iter().filter_map(|file| key_in(&data, file)).collect();
        let opens = |index: &Index| {
            let context = Index::key_context(index.mesh(), &index.from, &index.to);
            assert!(!index.keys.is_empty());
            keys.iter().any(|key| secret::open_bundle_key(&context, &index.keys, key).is_ok())
        };
        assert_eq!(opens(&first_for_ship), own == "ship");

        for (site, records) in ["north", "ship"].into_iter().zip(&sealed) {
            for text in ["sale-of-", "value-of-", "@site/"].map(|start| format!("{start}{site}")) {
                let found = files_with(&data, &text);
                assert_eq!(found.is_empty(), site != own, "`{text}` at {own}: {found:?}");
            }
            assert!(files_with(&data, &format!("secret-of-{site}")).is_empty());
            assert!(!opens(&index(&stick, site, "hq")));

            let opened = records.iter().find_map(|record| match (&record.key, &record.body) {
                (RecordKey::Secret(about), RecordBody::Secret(sealed))
                    if about.site().is_some() =>
                {
                    Some(keys.iter().any(|key| secret::open(about, sealed, key).is_ok()))
                }
                _ => None,
            });
            // The ship's own key came in a bundle, and is not in the record.
            assert_eq!(opened, Some(site == own && own == "north"), "{site} at {own}");
        }
        assert!(!data.join("bundles/audit").exists());
    }

    let stolen = index(&stick, "ship", "hq").certificate;
    let id = stolen.node().to_string();
    let sibling = Machine::new(mesh.folder(), "sibling");
    setup(&mesh, &sibling, &stick, &["--code", code, "--no-answer"]).await.ok();
    ship.wattle(&["node", "leave"]).await.ok();
    office.verb(["revoke", &id, "--abandon-stores", "--key", key[1]]).await.ok();
    refuses_a_new_id(&mesh, &office, stolen, &key_in(&ship.data(), "invitation.key").unwrap())
        .await;
    returns_with_a_new_invitation(&mesh, &office, &sibling).await;

    // The staff set up its replacement without a key, and then have no further right.
    let rebuild = ["site", "rebuild", "ship", "--yes", "--json", "--stick", on_stick];
    let rebuilt: Value = at_office(&[&rebuild[..], &files].concat()).await.json();
    let code = rebuilt["stick"]["new_site"]["code"].as_str().unwrap();
    let spare = Machine::new(mesh.folder(), "spare");
    let said = setup(&mesh, &spare, &stick, &["--code", code]).await.ok();
    assert!(said.contains("restored chain/shop"), "{said}");

    spare.wattle(&["store", "backup", SHOP, "shop.backup", key[0], key[1]]).await.ok();
    let refusal =
        spare.wattle(&["store", "restore", "shop.backup", SHOP, "--replace"]).await.refused();
    assert!(refusal.contains("needs an operator's key"), "{refusal}");
}

/// Checks the recovery of a `sibling` of the stolen till, which has joined before the office could hear of it.
async fn returns_with_a_new_invitation(mesh: &TestMesh, office: &TestNode, sibling: &Machine) {
    let stick = mesh.folder().join("of-sibling");
    fs::create_dir(&stick).unwrap();
    sibling.wattle(&["bundle", "pack", stick.to_str().unwrap()]).await.ok();
    let id = index(&stick, "ship", "hq").signer().to_string();
    assert!(bundle(office, "sync", &stick, &[]).await.refused().contains("joined was revoked"));

    sibling.wattle(&["node", "leave"]).await.ok();
    let invite = mesh.invite(["--labels", "cell=ship,role=till"]).await;
    let again = mesh.node("sibling").data(sibling.data()).invited(&invite.token).start().await;
    prints("packed", async || bundle(&again, "pack", &stick, &[]).await).await;
    bundle(office, "sync", &stick, &[]).await.ok();
    prints(&id, async || office.verb(["site", "show", "ship", "--json"]).await).await;
    bundle(&again, "sync", &stick, &[]).await.ok();
}

/// Checks that the invitation of a `stolen` and revoked till admits no other key, although it has a use left.
async fn refuses_a_new_id(
    mesh: &TestMesh,
    office: &TestNode,
    stolen: NodeCertificate,
    invitation_key: &SigningKey,
) {
    let key = SigningKey::generate().unwrap();
    let issued = stolen.body.issued;
    let invitation = *stolen.invitation.unwrap();
    let certificate =
        NodeCertificate::by_invitation(invitation, invitation_key, &key, issued).unwrap();
    let node = certificate.node();

    let body = RecordBody::Membership(Box::new(MembershipRecord {
        first_certificate: certificate.clone(),
    }));
    let at = Hlc { millis: issued.0, counter: 0 };
    let current = vec![Record::sign(&key, RecordKey::Membership(node), at, body).unwrap()];
    let stick = HandMade::new(mesh.folder(), ["ship", "hq"], 1, certificate, &Inventory::default())
        .with(CargoKind::RECORDS, node, &RecordBatch { current, lost: Vec::new() })
        .sign(&key);

    let refusal = office.verb(["bundle", "sync", &stick]).await.refused();
    assert!(refusal.contains("the invitation with which the node joined was revoked"), "{refusal}");
}
