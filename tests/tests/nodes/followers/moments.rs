//! Every moment restores to the sales that were committed by then, whatever has happened to the nodes.

mod books;

use std::cell::Cell;
use std::ops::Range;
use std::path::Path;

use rand::rngs::SmallRng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use rand::{RngExt as _, SeedableRng as _};
use tokio::time::sleep;
use wattle_tests::node::meet;
use wattle_tests::seeds;

use self::books::Books;
use super::*;

const MOMENTS: usize = 100;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Fault {
    Crash,
    CrashOfBoth,
    NewLeader,
    TakeOver,
    LossyTakeOver,
    WrongDelete,
}

fn millis() -> i64 {
    jiff::Timestamp::now().as_millisecond()
}

fn moment(millis: i64) -> String {
    jiff::Timestamp::from_millisecond(millis).unwrap().to_string()
}

async fn both_have_it(node: &TestNode) {
    eventually("both tills have the store", PATIENCE, async || {
        let stores = node.api("/v1/stores?store=chain/shop").await;
        let members = stores[0]["replication"]["members"].as_array().cloned().unwrap_or_default();
        let is_current = |one: &&Value| one["voter"] == true && one["lag"] == 0;
        holds(members.iter().filter(is_current).count() == 2, stores)
    })
    .await;
}

/// Runs `fault` after `delay`, while the node with the folder `data` makes one sale after another.
async fn sell_during(books: &mut Books, data: &Path, delay: Duration, fault: impl Future) {
    let is_over = Cell::new(false);
    let selling = async {
        while !is_over.get() {
            books.try_sale(data).await;
        }
    };
    let failing = async {
        sleep(delay).await;
        fault.await;
        is_over.set(true);
    };
    tokio::join!(selling, failing);
}

async fn take_over(till: &TestNode) {
    until_ok(till, &["store", "take-over", SHOP, "--yes"]).await;
}

/// Has `hit` sell alone, and `other` take over without those sales. Returns the times that the history may lack.
async fn lose_sales(
    books: &mut Books,
    keeper: &TestNode,
    hit: &mut TestNode,
    other: &mut TestNode,
) -> Range<i64> {
    other.kill();
    take_over(hit).await;
    let alone = millis();
    books.sell_some(hit).await;
    let sold = millis();
    verified(keeper, SHOP, 1).await;

    hit.kill();
    other.restart().await;
    let dark = now().await;
    take_over(other).await;
    verified(keeper, SHOP, 1).await;
    let gap = sold + 1..millis();
    books.delete(alone, gap.clone());

    // The lost sales can still be read.
    books.check(sold, &sales_at(keeper, &moment(sold)).await.ok());
    assert!(sales_at(keeper, &dark).await.refused().contains("has a gap between"));
    hit.restart().await;
    gap
}

async fn run(seed: u64) {
    let mesh = TestMesh::new().await;
    let [mut keeper, first, second] =
        Up::start_all([office(&mesh, "office"), till(&mesh, "till-1"), till(&mesh, "till-2")])
            .await;
    meet(&[&keeper, &first, &second], PATIENCE).await;
    let mut tills = [first, second];
    declare(
        &mesh,
        &keeper,
        ManifestText::new(CHAIN).and("replicas = 2\nduring_partition = \"majority\"\n"),
    )
    .await;
    until_ok(&tills[0], &["sql", SHOP, CREATE]).await;
    verified(&keeper, SHOP, 1).await;
    both_have_it(&tills[0]).await;

    let mut random = SmallRng::seed_from_u64(seed);
    let mut books = Books::default();
    let mut gap = 0..0;
    let mut faults = [
        Fault::Crash,
        Fault::CrashOfBoth,
        Fault::NewLeader,
        Fault::TakeOver,
        Fault::LossyTakeOver,
        Fault::WrongDelete,
    ];
    faults.shuffle(&mut random);
    for fault in faults {
        tills.shuffle(&mut random);
        let [hit, other] = &mut tills;
        let is_office_away = random.random_bool(0.5) && fault != Fault::LossyTakeOver;
        println!("seed {seed}: {fault:?} of {}, office away: {is_office_away}", hit.name());
        if is_office_away {
            keeper.kill();
        }
        books.sell_some(other).await;

        let data = other.data().to_owned();
        let delay = Duration::from_millis(random.random_range(0..300));
        match fault {
            Fault::Crash => {
                let crash = async {
                    hit.kill();
                    hit.restart().await;
                };
                sell_during(&mut books, &data, delay, crash).await;
            }
            Fault::CrashOfBoth => {
                let crash = async {
                    hit.kill();
                    other.kill();
                    tokio::join!(hit.restart(), other.restart());
                };
                sell_during(&mut books, &data, delay, crash).await;
            }
            Fault::NewLeader => {
                let words = ["store", "mv", SHOP, "--to", hit.name()];
                sell_during(&mut books, &data, delay, until_ok(hit, &words)).await;
            }
            Fault::TakeOver => {
                let crash = async {
                    hit.kill();
                    take_over(other).await;
                    hit.restart().await;
                };
                sell_during(&mut books, &data, delay, crash).await;
            }
            Fault::LossyTakeOver => gap = lose_sales(&mut books, &keeper, hit, other).await,
            Fault::WrongDelete => {
                let begun = millis();
                until_ok(other, &["sql", SHOP, "DELETE FROM sales"]).await;
                books.delete(0, begun..millis());
            }
        }

        books.sell_some(other).await;
        books.settle(other).await;
        both_have_it(other).await;
        if is_office_away {
            keeper.restart().await;
        }
        verified(&keeper, SHOP, 1).await;
    }

    let events = books.events();
    let spans: Vec<_> = events.windows(2).filter(|span| !gap.contains(&span[0])).collect();
    for _ in 0..MOMENTS {
        let span = spans.choose(&mut random).unwrap();
        let time = random.random_range(span[0]..span[1]);
        books.check(time, &sales_at(&keeper, &moment(time)).await.ok());
    }

    let status = keeper.verb(["status", "chain"]).await.ok();
    assert!(
        status.contains("shop at north: restorable from")
            && status.contains("trial restore passed"),
        "{status}"
    );
    assert_eq!(
        verified(&keeper, SHOP, 1).await[0]["periods"].as_array().unwrap().len(),
        2,
        "{status}"
    );
}

#[test]
fn random_moments_restore_to_the_sales_committed_by_then_after_random_faults() {
    seeds::run_each(1..=1, 1, |seed| seeds::block_on(run(seed)));
}
