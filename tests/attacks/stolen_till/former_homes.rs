//! Claims to a store by nodes whose labels give them no say in it: those of former homes, and those of a thief.

use wattle_contracts::id::Labels;
use wattle_contracts::record::{AppVersion, HomeClaims, HomeRole, StoreInstance};
use wattle_tests::command::Answer;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, TestNode};

use super::Chain;
use super::reports::push;

async fn join(mesh: &TestMesh, name: &str, labels: &str) -> TestNode {
    let invite = mesh.invite(["--labels", &format!("{labels},name={name}")]).await;
    mesh.node(name).invited(&invite.token).start().await
}

async fn as_admin(mesh: &TestMesh, node: &TestNode, line: &str) -> Answer {
    mesh.run(node, &format!("{line} --operator-key admin.key")).await
}

#[tokio::test]
async fn a_shop_waits_for_a_till_that_missed_the_hardening_and_joined_another_shop() {
    let mesh = TestMesh::new().await;
    let office = mesh.node("office").label("cell", "hq").start().await;
    let mut till = join(&mesh, "till", "cell=south").await;
    let manifest = "app = 'chain'\n[provider.shop]\ncontract = 'wasi:keyvalue'\nper = 'cell'";
    office.apply(&mesh.write("app.toml", manifest)).await.ok();
    mesh.admin(&office).await;
    eventually("the shop has data", PATIENCE, async || {
        let answer = as_admin(&mesh, &office, "kv put chain/shop tea 250 --site south").await;
        holds(answer.code == Some(0), answer)
    })
    .await;

    // The office still takes it for alive.
    till.kill();
    as_admin(&mesh, &office, "mesh harden --yes").await.ok();
    let till = join(&mesh, "till", "cell=west").await;
    eventually("it has joined again", PATIENCE, async || {
        let site = office.verb(["site", "show", "west", "--json"]).await;
        holds(site.stdout.contains(till.id()), site)
    })
    .await;

    let next = join(&mesh, "next", "cell=south").await;
    eventually("the shop waits", PATIENCE, async || {
        let answer = as_admin(&mesh, &next, "kv get chain/shop tea").await;
        holds(answer.stderr.contains("has its data, but now belongs to another site"), answer)
    })
    .await;
}

#[tokio::test]
async fn a_removed_store_that_only_its_home_remembers_does_not_start_empty() {
    let mesh = TestMesh::new().await;
    let mut office = mesh.node("office").label("cell", "hq").start().await;
    mesh.admin(&office).await;
    as_admin(&mesh, &office, "mesh harden --yes").await.ok();
    let south = join(&mesh, "south", "cell=south").await;
    let declare = |store: &str, site: &str| {
        let settings = format!("contract = 'wasi:keyvalue'\non = {{ cell = '{site}' }}");
        mesh.write("app.toml", format!("app = 'chain'\n[provider.{store}]\n{settings}"));
    };
    office.sees(&[&south], PATIENCE).await;
    for store in ["notes", "drafts"] {
        declare(store, "south");
        as_admin(&mesh, &office, "apply app.toml").await.ok();
        as_admin(&mesh, &office, &format!("kv put chain/{store} tea 250")).await.ok();
    }

    // Neither a kept version nor the office knows the stores, as after a replacement of that machine.
    for number in 0..=AppVersion::EARLIER {
        declare(&format!("other-{number}"), "hq");
        as_admin(&mesh, &office, "apply app.toml --wait 0").await.ok();
    }
    office.kill();
    std::fs::remove_file(office.data().join("homes")).unwrap();
    office.restart().await;
    office.sees(&[&south], PATIENCE).await;

    declare("notes", "hq");
    let why = as_admin(&mesh, &office, "apply app.toml").await.refused();
    assert!(why.contains("reports data of store `chain/notes`"), "{why}");

    declare("notes", "south");
    as_admin(&mesh, &office, "apply app.toml").await.ok();
    assert_eq!(as_admin(&mesh, &office, "kv get chain/notes tea").await.ok().trim(), "250");

    declare("drafts", "hq");
    as_admin(&mesh, &office, "apply app.toml --new-stores").await.refused();
    as_admin(&mesh, &office, "store rm chain/drafts --yes").await.ok();
    as_admin(&mesh, &office, "apply app.toml").await.ok();
    as_admin(&mesh, &office, "kv get chain/drafts tea").await.refused();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn false_claims_to_undeclared_stores_cost_no_data_and_expose_their_sender() {
    let chain = Chain::start().await;
    let Chain { mesh, office, liar, .. } = &chain;
    let store = "[provider.notes]\ncontract = 'wasi:keyvalue'\non = { cell = 'hq' }";
    mesh.write("app.toml", format!("app = 'chain'\n{store}"));
    mesh.write("other.toml", format!("app = 'chain'\n{}", store.replace("notes", "other")));
    for line in ["apply app.toml", "kv put chain/notes tea 250", "apply other.toml"] {
        as_admin(mesh, office, line).await.ok();
    }

    let north = Labels::from([("cell".into(), "north".into())]);
    let instance =
        |store: &str, per| StoreInstance::of(store.parse().unwrap(), per, &north).unwrap();
    let gave = HomeRole::Gave { to: office.id().parse().unwrap(), attempt: None };
    let roles = [
        (instance("chain/notes", None), HomeRole::Home),
        (instance("chain/notes", Some("cell")), HomeRole::Home),
        (instance("chain/drafts", None), gave),
        (instance("chain/other-0", None), HomeRole::Home),
    ];
    let claims = HomeClaims { roles: roles.into(), ..HomeClaims::default() };
    let (key, body) = claims.to_record(liar.mesh.node_id());
    push(&chain, key.clone(), body);
    eventually("the office has the claim", PATIENCE, async || {
        let history = office.api(&format!("/v1/history/{key}")).await;
        holds(history["current"]["writer"] == liar.id(), history)
    })
    .await;

    // The claim to an instance at north does not hide that `per` changes, even once no version has the store. The
    // claim to `other-0` is ignored, since the history is still complete then.
    mesh.write(
        "sites.toml",
        "app = 'chain'\n[provider.notes]\ncontract = 'wasi:keyvalue'\nper = 'cell'",
    );
    for number in 0..=AppVersion::EARLIER + 1 {
        let why = as_admin(mesh, office, "apply sites.toml").await.refused();
        assert!(why.contains("changing `per`"), "after {number} versions: {why}");

        let other = store.replace("notes", &format!("other-{number}"));
        mesh.write("other.toml", format!("app = 'chain'\n{other}"));
        let said = as_admin(mesh, office, "apply other.toml --wait 0").await.ok();
        assert_eq!(said.contains("reports data of it"), number == 0, "{said}");
    }

    let said = as_admin(mesh, office, "apply app.toml").await.ok();
    assert!(said.contains("continues with the data"), "{said}");
    assert_eq!(as_admin(mesh, office, "kv get chain/notes tea").await.ok().trim(), "250");

    mesh.write("app.toml", format!("app = 'chain'\n{}", store.replace("notes", "drafts")));
    let why = as_admin(mesh, office, "apply app.toml").await.refused();
    assert!(why.contains(&format!("wattle access revoke {}", liar.id())), "{why}");

    mesh.run(office, &format!("access revoke {} --yes --key admin.key", liar.id())).await.ok();
    as_admin(mesh, office, "apply app.toml").await.ok();
    as_admin(mesh, office, "kv put chain/drafts tea 300").await.ok();
}
