//! The stores and components that a till only claims to serve.

use wattle_contracts::record::{Declaration, RecordKey, StoreEpochs, StoreEventKind};
use wattle_contracts::wire;
use wattle_mesh_net::Runs;
use wattle_tests::TestNode;
use wattle_tests::manifest::ManifestText;
use wattle_tests::wait::{PATIENCE, eventually, holds};

use super::Chain;

const APP: &str = r#"app = "chain"

[component.book]
wasm = "guestbook.wasm"
on = { cell = "south" }
uses = ["books"]

[provider.books]
contract = "wattle:sql"
on = { cell = "south" }
replicas = 1

[provider.notes]
contract = "wattle:sql"
on = { cell = "south" }

[provider.shop]
contract = "wattle:sql"
on = { cell = "south" }
per = "cell"
replicas = 1
"#;

async fn apply(chain: &Chain, manifest: &str) {
    let file = ManifestText::new(manifest).write(&chain.mesh, "app.toml").await;
    works(chain, &chain.office, &["apply", file.to_str().unwrap(), "--wait", "0"]).await;
}

/// Repeats a command until it succeeds.
async fn works(chain: &Chain, node: &TestNode, args: &[&str]) {
    eventually(&args.join(" "), PATIENCE, async || {
        let answer = chain.as_admin(node, args).await;
        holds(answer.code == Some(0), answer)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_till_gets_no_call_for_what_it_falsely_announces() {
    let mut chain = Chain::start().await;
    let Chain { office, south, liar, .. } = &chain;

    // Asked for the home of any store, it names itself. Each message begins with the number of its variant.
    let home = wire::encode(&(2u8, Some(liar.mesh.node_id()))).unwrap();
    liar.decoy.replies.lock().unwrap().insert(vec![6], home);
    apply(&chain, APP).await;
    liar.knows(office, 1).await;

    let key = RecordKey::App("chain".parse().unwrap());
    let app = liar.mesh.records().get(&key).unwrap().version.at;
    let components = ["book", "books", "notes", "shop"]
        .map(|name| (format!("chain/{name}").parse().unwrap(), Declaration { app, config: 0 }));
    liar.mesh.say_runs(&Runs { components: components.into(), ..Runs::default() }).unwrap();
    eventually("the office has heard it", PATIENCE, async || {
        let nodes = office.nodes().await;
        holds(nodes.get(&liar.id()).is_some_and(|node| !node.runs.is_empty()), nodes)
    })
    .await;

    let commands: [&[&str]; 4] = [
        &["sql", "chain/notes", "SELECT 1"],
        &["sql", "chain/books", "SELECT 1"],
        &["sql", "chain/shop", "SELECT 1", "--site", "south"],
        &["call", "chain/book", "guests"],
    ];
    for args in commands {
        works(&chain, office, args).await;
    }

    // It is now the only live node that announces them.
    let id = south.id().to_owned();
    chain.south.stop(PATIENCE).await;
    eventually("the shop has left", PATIENCE, async || {
        let nodes = chain.office.nodes().await;
        holds(nodes.get(&id).is_none_or(|node| node.status != "alive"), nodes)
    })
    .await;
    for args in commands {
        chain.as_admin(&chain.office, args).await.refused();
    }

    let calls = chain.liar.decoy.calls.lock().unwrap();
    for route in calls.iter() {
        assert!(!["sql", "read-only-sql", "guests"].contains(&&*route.function), "{route:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_handover_of_a_shared_store_is_recorded_and_prevents_no_later_one() {
    let chain = Chain::start().await;
    let Chain { office, south, liar, .. } = &chain;
    let mut last = None;

    for (site, holder, statement) in [
        ("hq", office, "CREATE TABLE sums (cents)"),
        ("south", south, "INSERT INTO sums VALUES (200)"),
        ("hq", office, "SELECT * FROM sums"),
    ] {
        let store = "[provider.books]\ncontract = 'wattle:sql'\nreplicas = 1";
        apply(&chain, &format!("app = \"chain\"\n{store}\non = {{ cell = '{site}' }}\n")).await;

        let placed = || {
            let records = liar.mesh.records();
            let own = records.iter().filter(|it| it.version.writer.to_string() == holder.id());
            let mut events = own.filter_map(StoreEpochs::of).flat_map(|all| all.events);
            events.find_map(|event| match event.kind {
                StoreEventKind::Placed { declared } => Some(declared),
                _ => None,
            })
        };
        eventually("the new holder has recorded it", PATIENCE, async || {
            holds(placed() > last, site)
        })
        .await;
        last = placed();
        works(&chain, office, &["sql", "chain/books", statement]).await;
    }
}
