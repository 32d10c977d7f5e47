//! Moving SQL databases and blob stores while they are in use.

use std::cell::Cell;

use serde_json::Value;
use wattle_tests::manifest::ManifestText;
use wattle_tests::node::meet;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, TestNode, Up};

use crate::blobs::{get, put};

const STORES: [&str; 2] = ["guestbook/guests", "album/photos"];

/// The time of the guestbook's version.
async fn declared_at(node: &TestNode) -> Value {
    node.api("/v1/history/app/guestbook").await["current"]["at_millis"].clone()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_database_and_blobs_move_there_and_back_under_transactions_and_uploads() {
    let mesh = TestMesh::new().await;
    let [a, mut b] = Up::start_all([mesh.node("a").http(), mesh.node("b")]).await;
    meet(&[&a, &b], PATIENCE).await;
    for name in ["guestbook", "album"] {
        let manifest = ManifestText::of_example(name).on(&format!("component.{name}"), "a");
        a.run(&manifest.write(&mesh, "app.toml").await, &format!("{name}/{name}"), &a).await;
    }
    let sign = async || a.call("guestbook/guestbook", "sign-all", "[\"ann\", \"ben\"]").await;
    assert_eq!(sign().await.unwrap(), "ok");
    assert_eq!(put(&a, "/large", 3_000_000).await, 201);
    let (before, is_moving) = (declared_at(&a).await, Cell::new(true));
    assert!(before.is_u64(), "{before}");

    let using = async {
        let mut rounds = 0;
        while is_moving.get() {
            rounds += 1;
            assert_eq!(sign().await.unwrap(), "ok");
            assert_eq!(put(&a, &format!("/{rounds}"), 1000 + rounds).await, 201);
        }
        rounds
    };
    let moving = async {
        for store in STORES {
            let home = a.apps().await.provider(store).unwrap().home.clone().unwrap();
            for to in [&b, &a, &b].into_iter().skip(usize::from(home == b.id())) {
                a.verb(["store", "mv", store, "--to", to.id()]).await.ok();
                eventually("only the new home has the store", PATIENCE, async || {
                    let rows: Vec<Value> = a.verb(["store", "ls", "--json"]).await.json();
                    let rows: Vec<&Value> =
                        rows.iter().filter(|row| row["store"] == store).collect();
                    holds(
                        matches!(&*rows, [row] if row["node"] == to.id() && row["state"] == "home"),
                        &rows,
                    )
                })
                .await;
            }
        }
        is_moving.set(false);
    };
    let (rounds, ()) = tokio::join!(using, moving);
    assert_eq!(declared_at(&a).await, before);

    b.restart().await;
    meet(&[&a, &b], PATIENCE).await;
    let (guests, times) = (a.call("guestbook/guestbook", "guests", "").await.unwrap(), rounds + 1);
    assert_eq!(guests, format!("ok([(\"ann\", {times}), (\"ben\", {times})])"));
    assert_eq!(get(&a, "/large").await, 3_000_000);
    for round in 1..=rounds {
        assert_eq!(get(&a, &format!("/{round}")).await, 1000 + round);
    }
    a.verb(["store", "check"]).await.ok();
}
