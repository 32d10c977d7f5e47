//! Every moment restores to the sales that were committed by then, whatever has happened to the nodes.

use rand::rngs::SmallRng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use rand::{Rng as _, SeedableRng as _};
use wattle_tests::node::meet;
use wattle_tests::seeds;

use super::*;

const MOMENTS: usize = 100;

#[derive(Debug, Clone, Copy)]
enum Fault {
    Crash,
    CrashOfBoth,
    NewLeader,
    TakeOver,
    WrongDelete,
}

/// The sales so far, and the spans of time in which no write was under way, each with its sales.
struct Books {
    random: SmallRng,
    sales: Vec<usize>,
    next: usize,
    since: i64,
    spans: Vec<(i64, i64, String)>,
}

fn millis() -> i64 {
    jiff::Timestamp::now().as_millisecond()
}

impl Books {
    async fn end_span(&mut self) {
        let ids: Vec<String> = self.sales.iter().map(ToString::to_string).collect();
        let ids = if ids.is_empty() { "none".into() } else { ids.join("_") };
        self.spans.push((self.since, millis(), format!("ids\n{ids}\n")));
        now().await;
    }

    async fn sell_some(&mut self, till: &TestNode) {
        for _ in 0..self.random.random_range(2..6) {
            self.end_span().await;
            self.next += 1;
            sell(till, self.next, self.random.random_range(1..20_000)).await;
            self.sales.push(self.next);
            self.since = millis();
        }
    }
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

    let random = SmallRng::seed_from_u64(seed);
    let mut books =
        Books { random, sales: Vec::new(), next: 0, since: millis(), spans: Vec::new() };
    let mut faults = [
        Fault::Crash,
        Fault::CrashOfBoth,
        Fault::NewLeader,
        Fault::TakeOver,
        Fault::TakeOver,
        Fault::WrongDelete,
    ];
    faults.shuffle(&mut books.random);
    for fault in faults {
        tills.shuffle(&mut books.random);
        let [hit, other] = &mut tills;
        let is_office_away = books.random.random_bool(0.5);
        println!("seed {seed}: {fault:?} of {}, office away: {is_office_away}", hit.name());
        if is_office_away {
            keeper.kill();
        }
        books.sell_some(other).await;

        match fault {
            Fault::Crash => {
                hit.kill();
                hit.restart().await;
            }
            Fault::CrashOfBoth => {
                hit.kill();
                other.kill();
                tokio::join!(hit.restart(), other.restart());
            }
            Fault::NewLeader => _ = until_ok(hit, &["store", "mv", SHOP, "--to", hit.name()]).await,
            Fault::TakeOver => {
                hit.kill();
                until_ok(other, &["store", "take-over", SHOP, "--yes"]).await;
                books.sell_some(other).await;
                hit.restart().await;
            }
            Fault::WrongDelete => {
                books.end_span().await;
                until_ok(other, &["sql", SHOP, "DELETE FROM sales"]).await;
                books.sales.clear();
                books.since = millis();
            }
        }

        books.sell_some(other).await;
        both_have_it(other).await;
        if is_office_away {
            keeper.restart().await;
        }
        verified(&keeper, SHOP, 1).await;
    }

    books.end_span().await;
    for _ in 0..MOMENTS {
        let (from, to, sales) = books.spans.choose(&mut books.random).unwrap();
        let moment =
            jiff::Timestamp::from_millisecond(books.random.random_range(*from..=*to)).unwrap();
        assert_eq!(
            sales_at(&keeper, &moment.to_string()).await.ok(),
            *sales,
            "seed {seed}, at {moment}"
        );
    }
    let status = keeper.verb(["status", "chain"]).await.ok();
    assert!(
        status.contains("shop at north: restorable from")
            && status.contains("trial restore passed"),
        "{status}"
    );
    assert!(!status.contains("GAP"), "{status}");
}

#[test]
fn random_moments_restore_to_the_sales_committed_by_then_after_random_faults() {
    seeds::run_each(1..=1, 1, |seed| seeds::block_on(run(seed)));
}
