//! Declaring apps: listings, refusals, and completion.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, copy_bidirectional};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::Barrier;
use wattle_tests::command::wattle;
use wattle_tests::http::{get, served};
use wattle_tests::manifest::ManifestText;
use wattle_tests::node::meet;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, Up};

#[tokio::test]
async fn a_declared_app_is_listed_on_every_node_until_it_is_removed() {
    let mesh = TestMesh::new().await;
    let [a, b] = Up::start_all([mesh.node("a"), mesh.node("b")]).await;
    meet(&[&a, &b], PATIENCE).await;
    assert!(a.apps().await.apps.is_empty() && b.links().await.links.is_empty());
    let shop = ManifestText::of_example("shop")
        .on("component.basket", "a")
        .on("component.pricing", "b")
        .write(&mesh, "shop.toml")
        .await;
    a.apply(&shop).await.ok();
    for node in [&a, &b] {
        node.sees_running("shop/pricing", &[&b]).await;
        let apps = node.apps().await;
        let pricing = apps.component("shop/pricing").unwrap();
        assert_eq!(pricing.placed, [b.id()]);
        assert_eq!(pricing.publisher, mesh.publisher().public());
        let links = node.links().await.links;
        let [link] = links.as_slice() else { panic!("{links:?}") };
        assert_eq!((&*link.from, &*link.to), ("shop/basket", "shop/pricing"));
        assert_eq!(link.contract, "example:shop/pricing");
        assert_eq!(link.served_by, [b.id()]);
    }
    let state = |node: &wattle_tests::view::Apps, id: &str| {
        node.component(id).and_then(|found| found.here.clone()).map(|here| here.state)
    };
    assert_eq!(state(&b.apps().await, "shop/pricing").as_deref(), Some("running"));
    assert_eq!(state(&a.apps().await, "shop/pricing"), None);
    // The human-readable table shows it too.
    let table = b.verb(["apps"]).await.ok();
    assert!(table.contains("shop/basket") && table.contains("1/1"), "{table}");
    let why = a.verb(["why", "shop/pricing"]).await.ok();
    assert!(why.contains("runs on 1 of 1 node\n") && why.contains("  does not have "), "{why}");

    // A changed declaration changes the running components.
    let moved = ManifestText::of_example("shop")
        .on("component.basket", "a")
        .on("component.pricing", "a")
        .write(&mesh, "shop.toml")
        .await;
    b.apply(&moved).await.ok();
    for node in [&a, &b] {
        node.sees_running("shop/pricing", &[&a]).await;
    }
    a.call("shop/basket", "cheapest", r#"["tea"]"#).await.unwrap();

    // Remove it through another node than the one that declared it.
    b.verb(["rm", "shop"]).await.ok();
    for node in [&a, &b] {
        eventually("it is gone", PATIENCE, async || {
            let (apps, nodes) = (node.apps().await, node.nodes().await);
            let idle = nodes.nodes.iter().all(|node| node.runs.is_empty());
            holds(apps.apps.is_empty() && idle, (&apps, &nodes))
        })
        .await;
        assert!(node.links().await.links.is_empty());
        let error = node.call("shop/basket", "total", "[]").await.unwrap_err();
        assert_eq!(error.kind, "not-linked", "{error:?}");
    }
    let said = b.verb(["rm", "shop"]).await.refused_in_one_line();
    assert!(said.contains("`shop`"), "{said}");
}

#[tokio::test]
async fn a_node_reads_its_own_writes_immediately() {
    let mesh = TestMesh::new().await;
    let [a, b] = Up::start_all([mesh.node("a"), mesh.node("b")]).await;
    meet(&[&a, &b], PATIENCE).await;
    let shop = ManifestText::of_example("shop")
        .on("component.basket", "b")
        .on("component.pricing", "b")
        .write(&mesh, "shop.toml")
        .await;
    for _ in 0..10 {
        // It looks for the app right after it was declared.
        a.apply(&shop).await.ok();
        a.verb(["rm", "shop"]).await.ok();
        assert!(a.apps().await.apps.is_empty());
    }
}

#[tokio::test]
async fn apply_returns_when_the_new_version_runs_and_not_the_previous_one() {
    let mesh = TestMesh::new().await;
    let [a, b] = Up::start_all([mesh.node("a").http(), mesh.node("b")]).await;
    meet(&[&a, &b], PATIENCE).await;
    let http = a.http().await;
    for round in 0..10 {
        // The first five rounds change the declaration; the others follow a removal.
        if round >= 5 {
            a.verb(["rm", "counter"]).await.ok();
        }
        let counter = ManifestText::of_example("counter")
            .on("component.counter", "b")
            .on("provider.counts", "a")
            .with("bucket = \"visits\"", &format!("bucket = \"{round}\""));
        a.apply(&counter.write(&mesh, "counter.toml").await).await.ok();
        let answer = get(http, "a", "/").await;
        assert_eq!((answer.status, &*answer.text), (200, "1\n"), "in round {round}: {answer:?}");
    }
}

#[tokio::test]
async fn an_unlinked_import_gets_a_warning_with_the_available_targets() {
    let mesh = TestMesh::new().await;
    let a = mesh.node("a").start().await;
    for (example, from, contract, to, hint) in [
        ("shop", "basket", "example:shop/pricing", "pricing", "@0.1.0` (offered by component"),
        ("counter", "counter", "wasi:keyvalue", "counts", "` (offered by provider"),
    ] {
        let link = format!("[[link]]\nfrom = {from:?}\ncontract = {contract:?}\nto = {to:?}");
        let unlinked = ManifestText::of_example(example).with(&link, "");
        let applied = a.apply(&unlinked.write(&mesh, "app.toml").await).await;
        for part in
            [format!("`{from}` has imports without a link"), format!("{contract}{hint} `{to}`)")]
        {
            assert!(applied.stdout.contains(&part), "no {part} in\n{}", applied.stdout);
        }
        applied.ok();
    }
}

#[tokio::test]
async fn a_link_or_route_that_cannot_work_is_refused_with_the_available_targets() {
    let mesh = TestMesh::new().await;
    let a = mesh.node("a").start().await;
    let link = "[[link]]\nfrom = \"basket\"\ncontract = \"example:shop/pricing\"\nto = \"pricing\"";
    let wrong = link.replace("to = \"pricing\"", "to = \"basket\"");
    let shop = ManifestText::of_example("shop").with(link, &wrong).write(&mesh, "app.toml").await;
    let said = a.apply(&shop).await.refused();
    for part in [
        "app.toml:5:8: ",
        "linked to `basket`, which does not export it",
        "`example:shop/pricing@0.1.0`",
        "component `basket` with `example:shop/basket@0.1.0`",
        "component `pricing` with `example:shop/pricing@0.1.0`",
    ] {
        assert!(said.contains(part), "no `{part}` in\n{said}");
    }

    // An HTTP route to a component that can't serve HTTP.
    let route = "\n[[http]]\ncomponent = \"pricing\"\n[[link]]";
    let shop = ManifestText::of_example("shop").with("[[link]]", route);
    let shop = shop.write(&mesh, "app.toml").await;
    let said = a.apply(&shop).await.refused();
    assert!(said.contains("wasi:http/incoming-handler"), "{said}");

    assert!(a.apps().await.apps.is_empty());

    // A store for which no node can be the home waits for one, so the app does not run yet.
    let nowhere = ManifestText::of_example("counter").on("provider.counts", "mars");
    let said = a.apply(&nowhere.write(&mesh, "app.toml").await).await.refused();
    assert!(said.contains("is declared, but") && said.contains("name=mars"), "{said}");

    // A component that no node can run is accepted with a notice, since such a node may join later.
    let nowhere = ManifestText::of_example("shop").on("component.pricing", "mars");
    let said = a.apply(&nowhere.write(&mesh, "app.toml").await).await.refused_in_one_line();
    assert!(said.contains("shop/pricing") && said.contains("name=mars"), "{said}");
    let error = a.call("shop/basket", "cheapest", r#"["tea"]"#).await.unwrap_err();
    assert_eq!(error.kind, "unreachable", "{error:?}");
    assert!(error.error.contains("name=mars"), "{error:?}");
    let mars = mesh.node("mars").start().await;
    a.sees_running("shop/pricing", &[&mars]).await;
    a.call("shop/basket", "cheapest", r#"["tea"]"#).await.unwrap();
}

#[tokio::test]
async fn a_removed_app_finds_its_data_when_it_is_applied_again() {
    let mesh = TestMesh::new().await;
    let a = mesh.node("a").http().start().await;
    let manifest = |name: &str| {
        let text = ManifestText::of_example("counter").named(name);
        text.at_host(&format!("{name}.example"))
    };
    // Enough that some would get another home among three nodes.
    let names = ["one", "two", "three", "four"];
    let http = a.http().await;
    for name in names {
        a.apply(&manifest(name).write(&mesh, &format!("{name}.toml")).await).await.ok();
        assert_eq!(served(http, &format!("{name}.example"), "/").await.number(), 1);
    }
    let [b, c] = Up::start_all([mesh.node("b"), mesh.node("c")]).await;
    meet(&[&a, &b, &c], PATIENCE).await;
    for name in names {
        a.verb(["rm", name]).await.ok();
        a.apply(&mesh.folder().join(format!("{name}.toml"))).await.ok();
        assert_eq!(served(http, &format!("{name}.example"), "/").await.number(), 2, "{name}");
    }
}

#[tokio::test]
async fn an_app_is_planned_and_reverted_also_on_a_node_that_joined_later() {
    let mesh = TestMesh::new().await;
    let a = mesh.node("a").args(["--name", "a"]).http().start().await;
    let manifest = async |bucket: &str| {
        let text = ManifestText::of_example("counter").on("component.counter", "a");
        let text = text.with("bucket = \"visits\"", &format!("bucket = \"{bucket}\""));
        text.write(&mesh, &format!("{bucket}.toml")).await.display().to_string()
    };
    let (first, second, third) =
        (manifest("first").await, manifest("second").await, manifest("third").await);
    let says = |text: &str, parts: &[&str]| {
        let missing: Vec<_> = parts.iter().filter(|part| !text.contains(**part)).collect();
        assert!(missing.is_empty(), "no {missing:?} in\n{text}");
    };
    a.verb(["apply", &first, "--if", "0"]).await.ok();
    assert_eq!(a.verb(["plan", &first]).await.code, Some(0));
    let plan = a.verb(["plan", &second]).await;
    assert_eq!(plan.code, Some(1), "{plan:?}");
    let changes = "config.bucket: \"first\" -> \"second\"";
    says(&plan.stdout, &[changes, "counter/counter changes on a ", "wattle app apply --if 1 "]);
    assert_eq!(a.verb(["plan", "nowhere.toml"]).await.code, Some(255));
    a.verb(["apply", &second, "--if", "1"]).await.ok();
    let said = a.verb(["apply", &third, "--if", "1"]).await.refused_in_one_line();
    says(&said, &["`counter` is not at version 1", a.id(), "declared version 2 at "]);
    // Declared again as it is, it is the same version.
    a.verb(["apply", &second]).await.ok();

    let b = mesh.node("b").args(["--name", "b"]).start().await;
    meet(&[&a, &b], PATIENCE).await;
    eventually("the versions are there", PATIENCE, async || {
        let history = b.verb(["history", "counter"]).await;
        let has_both = history.stdout.contains("version 2, current: ")
            && history.stdout.contains("\nversion 1: ")
            && history.stdout.contains(changes);
        holds(has_both, history)
    })
    .await;
    // It has none of the files, and checks them.
    let reverted = b.verb(["revert", "counter"]).await.ok();
    says(&reverted, &["back to version 1", "\"second\" -> \"first\"", "applied counter"]);
    // Simulate reapplying the newer version in a copy of this mesh, which stays unchanged.
    let rehearsed = b.verb(["plan", &second, "--rehearse", "--seeds", "2"]).await;
    assert_eq!(rehearsed.code, Some(1), "{rehearsed:?}");
    says(&rehearsed.stdout, &[changes, "safe: 2 rehearsals, each with a partition and a crash;"]);
    let status = b.verb(["status", "counter"]).await.ok();
    says(&status, &["counter: version 3, declared ", "runs on 1 of 1 node", "runs since "]);
    let survive = b.verb(["survive"]).await.ok();
    says(&survive, &["Any one machine may fail, except a ", "counter's store counts is on it"]);

    // This also works after a removal, and with operator signatures: adding the first operator retains this
    // node's records.
    eventually("all versions are back", PATIENCE, async || {
        let history = a.verb(["history", "counter"]).await;
        holds(history.stdout.contains("\nversion 2: "), history)
    })
    .await;
    a.verb(["rm", "counter"]).await.ok();
    let admin = mesh.admin(&a).await.display().to_string();
    a.verb(["revert", "counter", "2", "--operator-key", &admin]).await.ok();
    a.verb(["apply", &third, "--if", "4", "--operator-key", &admin]).await.ok();
    let history = a.verb(["history", "counter", "--json"]).await.json::<serde_json::Value>();
    let numbers = history["versions"].as_array().unwrap().iter().map(|one| &one["number"]);
    assert_eq!(numbers.collect::<Vec<_>>(), [5, 4, 3, 2, 1], "{history}");
    says(&history["versions"][1]["by"].to_string(), &["ops"]);
}

/// Forwards API requests to the `node`'s socket, but no signed record until two commands have their drafts.
async fn forward_after_two_drafts(listener: UnixListener, node: PathBuf) {
    let (both, submitted) = (Arc::new(Barrier::new(2)), Arc::new(AtomicUsize::new(0)));
    // A command opens a connection for each request, and submits one record at a time.
    while let Ok((mut client, _)) = listener.accept().await {
        let (both, submitted, node) = (Arc::clone(&both), Arc::clone(&submitted), node.clone());
        tokio::spawn(async move {
            let mut start = [0_u8; 16];
            client.read_exact(&mut start).await?;
            if start == *b"POST /v1/records" && submitted.fetch_add(1, Ordering::SeqCst) < 2 {
                both.wait().await;
            }
            let mut node = UnixStream::connect(node).await?;
            node.write_all(&start).await?;
            copy_bidirectional(&mut client, &mut node).await
        });
    }
}

#[tokio::test]
async fn of_two_drafts_for_one_version_or_one_route_only_one_is_committed() {
    let mesh = TestMesh::new().await;
    let node = mesh.node("a").start().await;
    let admin = mesh.admin(&node).await.display().to_string();
    let races = [
        (["shop", "shop"], "shop.example", Some("0"), "`shop` is not at version 0"),
        (["shop", "shop"], "shop.example", Some("1"), "`shop` is not at version 1"),
        (["blog", "wiki"], "both.example", None, "belongs to app"),
    ];
    for (round, ([one, other], host, version, refusal)) in races.into_iter().enumerate() {
        let manifest = async |app: &str, by: &str| {
            let heading = "[component.streamer]";
            let text = ManifestText::streamer().named(app).at_host(host);
            let text =
                text.with(heading, &format!("{heading}\nconfig = {{ by = \"{by}-{round}\" }}"));
            text.write(&mesh, &format!("{by}.toml")).await
        };
        let (ann, bob) = (manifest(one, "ann").await, manifest(other, "bob").await);
        let proxy = mesh.folder().join(format!("proxy-{round}"));
        std::fs::create_dir(&proxy).unwrap();
        let listener = UnixListener::bind(proxy.join("api.sock")).unwrap();
        tokio::spawn(forward_after_two_drafts(listener, node.data().join("api.sock")));
        let apply = async |file: &Path| {
            let mut args = vec!["apply", file.to_str().unwrap(), "--wait", "0"];
            args.extend(["--data", proxy.to_str().unwrap(), "--operator-key", admin.as_str()]);
            if let Some(version) = version {
                args.extend(["--if", version]);
            }
            wattle(args).await
        };
        let (ann, bob) = tokio::join!(apply(ann.as_path()), apply(bob.as_path()));
        let (winner, loser) = if ann.code == Some(0) { (ann, bob) } else { (bob, ann) };
        winner.ok();
        let said = loser.refused();
        assert!(said.contains(refusal), "{said}");
    }
    // A refused record would count as a version, or as an app, if it had been written.
    let history = node.verb(["history", "shop", "--json"]).await.json::<serde_json::Value>();
    let numbers = history["versions"].as_array().unwrap().iter().map(|one| &one["number"]);
    assert_eq!(numbers.collect::<Vec<_>>(), [2, 1], "{history}");
    assert_eq!(node.apps().await.apps.len(), 2);
}
