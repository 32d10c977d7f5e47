//! Moving stores between nodes, and copying them to other providers, with their data.

use serde_json::Value;
use wattle_tests::http::{get, served};
use wattle_tests::manifest::ManifestText;
use wattle_tests::node::meet;
use wattle_tests::requirement::programs;
use wattle_tests::steady::Steady;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::wire::Wires;
use wattle_tests::{TestMesh, TestNode, Up, ports};

use crate::backends::{Redis, put_password};

const STORE: &str = "counter/counts";

/// The locations and states of a store, as reported by `node`.
async fn places(node: &TestNode) -> Vec<(String, String)> {
    let rows: Vec<Value> = node.verb(["store", "ls", "--json"]).await.json();
    let text = |row: &Value, name: &str| row[name].as_str().unwrap().to_owned();
    let rows = rows.iter().filter(|row| row["store"] == STORE);
    rows.map(|row| (text(row, "node"), text(row, "state"))).collect()
}

/// An app that counts, with a second component that fills the same store.
fn manifest() -> ManifestText {
    ManifestText::of_example("counter")
        .with("[component.counter]", "[component.counter]\non = { name = \"gate\" }")
        .with("[provider.counts]", "[provider.counts]\non = { disk = \"yes\" }")
        .with(
            "[[link]]",
            "[component.ledger]\nwasm = \"ledger.wasm\"\non = { name = \"gate\" }\n\n[[subscribe]]\n\
             component = \"ledger\"\nsubjects = [\"fill\"]\n\n[[link]]\nfrom = \"ledger\"\ncontract = \"wasi:keyvalue\"\n\
             to = \"counts\"\n\n[[link]]",
        )
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_store_moves_under_steady_writes_and_a_killed_node_loses_none() {
    let mesh = TestMesh::new().await;
    let disk = |name| mesh.node(name).label("disk", "yes");
    let [gate, a, b] = Up::start_all([mesh.node("gate").http(), disk("a"), disk("b")]).await;
    meet(&[&gate, &a, &b], PATIENCE).await;
    gate.apply(&manifest().write(&mesh, "counter.toml").await).await.ok();
    gate.sees_running("counter/counter", &[&gate]).await;
    gate.sees_running("counter/ledger", &[&gate]).await;
    let home = gate.apps().await.provider(STORE).unwrap().home.clone().unwrap();
    let (old, mut new) = if home == a.id() { (a, b) } else { (b, a) };
    let large = format!("large {}", 900_000);
    for _ in 0..16 {
        gate.verb(["publish", "fill", &large]).await.ok();
    }
    // A store that is still small would have moved before the kill.
    eventually("the store is filled", 2 * PATIENCE, async || {
        let rows: Vec<Value> = gate.verb(["store", "ls", "--json"]).await.json();
        holds(rows.iter().any(|row| row["bytes"].as_u64() >= Some(16 * 900_000)), rows)
    })
    .await;

    let steady = Steady::start(&[&gate]).await;
    // The new home is killed after it has received part of the store, and restarts immediately.
    let ids = [old.id().to_owned(), new.id().to_owned()];
    let moving = gate.verb(["store", "mv", STORE, "--to", &ids[1]]);
    let kill = async {
        eventually("a part of the store has come", PATIENCE, async || {
            let places = places(&gate).await;
            holds(places.iter().any(|(_, state)| state == "arriving"), places)
        })
        .await;
        new.kill();
        new.restart().await;
    };
    let (said, ()) = tokio::join!(moving, kill);
    // This usually aborts the move. If no message was in flight, the move continues.
    let is_moved = said.code == Some(0);
    assert!(is_moved || said.stderr.contains("stays where it is"), "{said:?}");
    meet(&[&gate, &old, &new], PATIENCE).await;
    let [home, target] = if is_moved { [&ids[1], &ids[0]] } else { [&ids[0], &ids[1]] };
    eventually("what is left of the copy is deleted", PATIENCE, async || {
        let places = places(&gate).await;
        holds(places == [(home.clone(), "home".to_owned())], places)
    })
    .await;

    // By the last characters of its id, as they are shown.
    let short = &target[target.len() - 8..];
    let said = gate.verb(["store", "mv", STORE, "--to", short]).await.ok();
    let moved = said.lines().find(|line| line.starts_with(&format!("moved {STORE} to ")));
    assert!(moved.is_some_and(|line| line.ends_with(short)), "{said}");
    eventually("the old home has deleted what it had", PATIENCE, async || {
        let places = places(&gate).await;
        holds(places == [(target.clone(), "home".to_owned())], places)
    })
    .await;
    let seen = steady.stop().await;
    assert!(seen.failed.is_empty(), "{:#?}", seen.failed);
    assert_eq!(seen.numbers.last(), Some(&(seen.numbers.len() as u64)), "{:?}", seen.numbers);

    // Declared again from a node that came later, the app finds its store; undeclared, the store can be deleted.
    let refused = gate.verb(["store", "rm", STORE, "--yes"]).await.refused();
    assert!(refused.contains("an app declares"), "{refused}");
    gate.verb(["rm", "counter"]).await.ok();
    let late = mesh.node("late").start().await;
    meet(&[&gate, &old, &new, &late], PATIENCE).await;
    let again = manifest().write(&mesh, "again.toml").await;
    late.verb(["apply", "--wait", "0", again.to_str().unwrap()]).await.ok();
    assert_eq!(late.apps().await.provider(STORE).unwrap().home.as_ref(), Some(target));
    let all_know = async |is_declared: bool| {
        for node in [&gate, &old, &new, &late] {
            eventually("the change has reached the node", PATIENCE, async || {
                let apps = node.apps().await;
                holds(apps.provider(STORE).is_some() == is_declared, apps)
            })
            .await;
        }
    };
    all_know(true).await;
    gate.verb(["rm", "counter"]).await.ok();
    all_know(false).await;
    let refused = gate.verb(["store", "rm", STORE]).await.refused();
    assert!(refused.contains("--yes"), "{refused}");
    gate.verb(["store", "rm", STORE, "--yes"]).await.ok();
    assert_eq!(places(&gate).await, []);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_former_home_serves_no_old_values_when_a_change_from_elsewhere_names_it_again() {
    let (mesh, network) = (TestMesh::new().await, Wires::default());
    let wires = [network.string().await, network.string().await, network.string().await];
    let far_wire = network.string().await;
    let behind = |name, at: usize| mesh.node(name).behind(&wires[at]);
    let disk = |name, at| behind(name, at).label("disk", "yes");
    let far = mesh.node("far").behind(&far_wire);
    let [gate, a, b, far] =
        Up::start_all([behind("gate", 0).http(), disk("a", 1), disk("b", 2), far]).await;
    meet(&[&gate, &a, &b, &far], PATIENCE).await;
    let path = manifest().write(&mesh, "counter.toml").await;
    gate.apply(&path).await.ok();
    gate.sees_running("counter/counter", &[&gate]).await;
    let http = gate.http().await;
    assert_eq!(served(http, "any.example", "/").await.number(), 1);
    let home = gate.apps().await.provider(STORE).unwrap().home.clone().unwrap();
    let (old, new) = if home == a.id() { (a, b) } else { (b, a) };

    far.sees_running("counter/counter", &[&gate]).await;
    network.cut_off(&far_wire);
    gate.verb(["store", "mv", STORE, "--to", new.id()]).await.ok();
    assert_eq!(served(http, "any.example", "/").await.number(), 2);
    // The far side does not know of the move, and changes the app afterwards.
    far.verb(["apply", "--wait", "0", path.to_str().unwrap()]).await.ok();
    network.heal();
    meet(&[&gate, &old, &new, &far], PATIENCE).await;
    // Until the change has reached the gateway, the new home still counts.
    let mut count = 2;
    eventually("the former home says where the data is", PATIENCE, async || {
        let answer = get(http, "any.example", "/").await;
        if answer.status == 200 {
            count += 1;
            assert_eq!(answer.number(), count);
        }
        holds(answer.text.contains("its data was moved to"), answer)
    })
    .await;
    let places = places(&gate).await;
    assert!(places.contains(&(old.id().to_owned(), "disputed".to_owned())), "{places:?}");
    gate.verb(["store", "mv", STORE, "--to", new.id()]).await.ok();
    assert_eq!(served(http, "any.example", "/").await.number(), count + 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_counter_moves_to_redis_and_back_under_steady_requests() {
    let test = "a_counter_moves_to_redis_and_back_under_steady_requests";
    if !programs(test, &["redis-server", "redis-cli"]) {
        return;
    }
    let (mesh, port) = (TestMesh::new().await, ports::tcp().port());
    let redis = Redis::start(&mesh, port).await;
    let [gate, mut disk] = Up::start_all([mesh.node("gate").http(), mesh.node("disk")]).await;
    meet(&[&gate, &disk], PATIENCE).await;
    let others = format!(
        "[provider.cache]\ncontract = \"wasi:keyvalue\"\nbackend = \"redis\"\nsettings = {{ url = \
         \"redis://127.0.0.1:{port}\" }}\n\n[provider.spare]\ncontract = \"wasi:keyvalue\"\n\n[[link]]"
    );
    let manifest = ManifestText::of_example("counter")
        .with("[[link]]", &others)
        .on("component.counter", "gate")
        .on("provider.counts", "disk")
        .on("provider.spare", "gate");
    gate.apply(&manifest.write(&mesh, "counter.toml").await).await.ok();
    put_password(&gate, &mesh, "counter/cache").await;
    gate.sees_running("counter/counter", &[&gate]).await;

    let http = gate.http().await;
    assert_eq!(served(http, "any.example", "/").await.number(), 1);
    let steady = Steady::start(&[&gate]).await;
    // From one node to the other, while the store is in use.
    let copy = async |from: &str, to: &str, flag: &str| {
        let args = ["store", "copy", from, to, flag];
        gate.verb(args.into_iter().filter(|arg| !arg.is_empty())).await
    };
    let spare: Value = copy(STORE, "counter/spare", "--json").await.json();
    assert_eq!((&spare["state"], &spare["written"]), (&"copied".into(), &1.into()), "{spare}");

    let said = copy(STORE, "counter/cache", "--switch").await.ok();
    assert!(said.contains("put link counter/counter/wasi:keyvalue/default"), "{said}");
    assert!(said.contains("wattle app link rm counter/counter wasi:keyvalue"), "{said}");
    let key = "counter/cache/visits/count";
    let count = || redis.ask(&["GET", key]).parse::<u64>().unwrap_or(0);
    let grows = async |by: u64| {
        let before = count();
        eventually("it counts on in Redis", PATIENCE, async || {
            let now = count();
            holds(now > before + by, now)
        })
        .await;
    };
    grows(2).await;
    // Nobody needs the former home any more.
    disk.kill();
    grows(10).await;
    let seen = steady.stop().await;
    assert!(seen.failed.is_empty(), "{:#?}", seen.failed);
    let last = seen.numbers.len() as u64 + 1;
    assert_eq!(seen.numbers.last(), Some(&last), "{:?}", seen.numbers);
    assert_eq!(count(), last);

    disk.restart().await;
    meet(&[&gate, &disk], PATIENCE).await;
    let places = places(&gate).await;
    assert_eq!(places, [(disk.id().to_owned(), "switched".to_owned())]);
    let refused = copy("counter/cache", STORE, "--switch").await.refused();
    assert!(refused.contains("several nodes serve it"), "{refused}");
    copy("counter/cache", STORE, "").await.ok();
    gate.verb(["link", "rm", "counter/counter", "wasi:keyvalue"]).await.ok();
    assert_eq!(served(http, "any.example", "/").await.number(), last + 1);
    assert_eq!(count(), last, "Redis has the copy as it was");

    let file = mesh.write("keys.csv", "bucket,key,value\nvisits,count,7\n");
    let import = ["store", "import", "counter/cache", file.to_str().unwrap(), "--replace"];
    let refused = gate.verb(import).await.refused();
    assert!(refused.contains("add --allow-partial"), "{refused}");
    assert_eq!(count(), last);
    gate.verb(import.into_iter().chain(["--allow-partial"])).await.ok();
    assert_eq!(count(), 7);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_counter_leaves_redis_under_steady_requests_when_only_one_node_serves_redis() {
    let test = "a_counter_leaves_redis_under_steady_requests_when_only_one_node_serves_redis";
    if !programs(test, &["redis-server", "redis-cli"]) {
        return;
    }
    let (mesh, port) = (TestMesh::new().await, ports::tcp().port());
    let redis = Redis::start(&mesh, port).await;
    let [gate, uplink] = Up::start_all(["gate", "uplink"].map(|name| mesh.node(name).http())).await;
    meet(&[&gate, &uplink], PATIENCE).await;
    let stores = format!(
        "[provider.counts]\nbackend = \"redis\"\nsettings = {{ url = \"redis://127.0.0.1:{port}\" }}"
    );
    let manifest = ManifestText::of_example("counter")
        .with("replicas = 1", "replicas = 2")
        .with("[provider.counts]", &stores)
        .and("\n[provider.spare]\ncontract = \"wasi:keyvalue\"\n")
        .and("\n[provider.last]\ncontract = \"wasi:keyvalue\"\n")
        .on("provider.counts", "uplink")
        .on("provider.spare", "uplink")
        .on("provider.last", "uplink");
    // The spare store loses its `replicas`, and stays a group of one.
    let replicated = manifest.clone().with("[provider.spare]", "[provider.spare]\nreplicas = 3");
    let replicated = replicated.write(&mesh, "replicated.toml").await;
    let spare_is = async |state: &str| {
        eventually("the spare store has its state", PATIENCE, async || {
            let rows: Vec<Value> = gate.verb(["store", "ls", "--json"]).await.json();
            holds(
                rows.iter().any(|row| row["store"] == "counter/spare" && row["state"] == state),
                rows,
            )
        })
        .await;
    };
    uplink.apply(&replicated).await.ok();
    spare_is("replica").await;
    uplink.apply(&manifest.write(&mesh, "counter.toml").await).await.ok();
    put_password(&uplink, &mesh, STORE).await;
    spare_is("home").await;
    let http = gate.http().await;
    assert_eq!(served(http, "any.example", "/").await.number(), 1);

    let steady = Steady::start(&[&gate, &uplink, &gate, &uplink]).await;
    gate.verb(["store", "copy", STORE, "counter/spare", "--switch"]).await.ok();
    let left: u64 = redis.ask(&["GET", "counter/counts/visits/count"]).parse().unwrap();
    let counts_on = async || {
        let before = get(http, "any.example", "/peek").await.number();
        eventually("it counts on", PATIENCE, async || {
            let count = get(http, "any.example", "/peek").await.number();
            holds(count > before + 20, count)
        })
        .await;
    };
    counts_on().await;
    gate.verb(["store", "copy", "counter/spare", "counter/last", "--switch"]).await.ok();
    counts_on().await;
    let mut seen = steady.stop().await;
    assert!(seen.failed.is_empty(), "{:#?}", seen.failed);
    seen.numbers.sort_unstable();
    assert!(
        seen.numbers.iter().copied().eq(2..seen.numbers.len() as u64 + 2),
        "{:?}",
        seen.numbers
    );
    assert_eq!(redis.ask(&["GET", "counter/counts/visits/count"]), left.to_string());

    spare_is("switched").await;
    let refused = gate.apply(&replicated).await.refused();
    assert!(refused.contains("switched"), "{refused}");
    gate.verb(["store", "copy", "counter/last", "counter/spare"]).await.ok();
    spare_is("home").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_request_fails_while_a_link_is_put_from_one_store_to_another() {
    let mesh = TestMesh::new().await;
    let [one, other] = Up::start_all(["one", "other"].map(|name| mesh.node(name).http())).await;
    meet(&[&one, &other], PATIENCE).await;
    let manifest = ManifestText::of_example("counter")
        .with("replicas = 1", "replicas = 2")
        .and("\n[provider.spare]\ncontract = \"wasi:keyvalue\"\n")
        .on("provider.counts", "one")
        .on("provider.spare", "other");
    one.apply(&manifest.write(&mesh, "counter.toml").await).await.ok();
    let steady = Steady::start(&[&one, &other].repeat(4)).await;
    for (node, store) in [(&other, "counter/spare"), (&one, STORE)].repeat(5) {
        node.verb(["link", "put", "counter/counter", "wasi:keyvalue", store]).await.ok();
    }
    let seen = steady.stop().await;
    assert!(seen.failed.is_empty() && !seen.numbers.is_empty(), "{:#?}", seen.failed);
}
