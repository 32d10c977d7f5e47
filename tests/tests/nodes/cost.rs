//! The bytes that a working shop of the example `retail` puts on its line and on its disks.

use std::fs;
use std::time::Duration;

use futures::future::join_all;
use rustix::process::Signal;
use serde_json::Value;
use tempfile::TempDir;
use tokio::time::{Instant, interval, sleep};
use wattle_tests::clock::Clock;
use wattle_tests::network::{Network, Shape};
use wattle_tests::requirement::networks;
use wattle_tests::wait::{PATIENCE, eventually, holds};

use crate::machine::Machine;
use crate::retail::{Office, leads, succeeds};

/// A component that runs every second in each shop, and uses only a store of that shop. The office gets a key-value store.
const POLLER: &str = r#"
[component.poller]
wasm = "build/office.wasm"
on = { role = "till" }
per = "cell"
uses = ["notes"]

[provider.notes]
contract = "wattle:sql"
migrations = "office/sql"
on = { role = "till" }
per = "cell"

[[link]]
from = "poller"
contract = "wattle:sql"
name = "catalogue"
to = "catalogue"

[provider.marks]
contract = "wasi:keyvalue"
on = { cell = "hq" }

[[timer]]
component = "poller"
every = "1s"
"#;

/// An office, and a metered shop with two tills.
struct Chain {
    tills: [Machine; 2],
    office: Office,
    network: Network,
    _folder: TempDir,
}

impl Chain {
    /// Starts the example, with `more` in its manifest.
    async fn start(more: &str) -> Self {
        let folder = tempfile::Builder::new().prefix("wattle-").tempdir().unwrap();
        let mut network = Network::new();
        network.lay_link();
        let office = Office::start(folder.path(), network.place()).await;
        let mut till = async |name| {
            let till = Machine::new(folder.path(), name, "office", network.place_behind_link());
            office.invite(till, &["--labels", "cell=south,role=till"], &["--metered"]).await
        };
        let tills = [till("south-1").await, till("south-2").await];

        let manifest = folder.path().join("retail/app.toml");
        fs::write(&manifest, fs::read_to_string(&manifest).unwrap() + more).unwrap();
        office.deploy("19").await.ok();
        succeeds(&office.machine, "POST", "/office/price/tea/200").await;
        for till in &tills {
            succeeds(till, "POST", "/sell/tea").await;
        }
        leads(&tills[0], 3).await;
        Self { tills, office, network, _folder: folder }
    }

    /// The bytes so far: on the line, and on the disks of the tills and of the office.
    fn cost(&self) -> [u64; 4] {
        let [one, other] = self.tills.each_ref().map(Machine::written_bytes);
        [self.network.link_bytes(), one, other, self.office.machine.written_bytes()]
    }

    async fn has_equal_books(&self) {
        eventually("the books equal the receipts", PATIENCE, async || {
            let receipts = succeeds(&self.tills[0], "GET", "/").await;
            let books = succeeds(&self.office.machine, "GET", "/office").await;
            holds(books == receipts, format!("{books} against {receipts}"))
        })
        .await;
    }

    fn cost_since(&self, before: [u64; 4]) -> [u64; 4] {
        let now = self.cost();
        std::array::from_fn(|at| now[at] - before[at])
    }
}

/// The cost of `site` in `wattle site show`.
async fn shown_cost(machine: &Machine, site: &str) -> Value {
    let mut shown: Value = machine.wattle(&["site", "show", site, "--json"]).await.json();
    shown["cost"].take()
}

/// The bytes on the line and on the disks of those parts of `cost` that are `wanted`.
fn bytes_of(cost: &Value, wanted: impl Fn(&Value) -> bool) -> [u64; 2] {
    let parts = || cost["parts"].as_array().unwrap().iter().filter(|part| wanted(part));
    ["line_bytes", "disk_bytes"].map(|name| parts().map(|part| part[name].as_u64().unwrap()).sum())
}

/// Checks the growth of a shop's reported cost against the bytes that were `measured` from outside meanwhile.
fn check_reported(before: &Value, after: &Value, measured: [u64; 4]) -> Result<(), String> {
    let growth = |wanted: fn(&Value) -> bool| {
        let [earlier, later] = [before, after].map(|cost| bytes_of(cost, wanted));
        [later[0] - earlier[0], later[1] - earlier[1]]
    };
    let [line, disk] = growth(|_| true);
    let [store_line, store_disk] = growth(|part| part["store"] == "chain/shop");
    let [calls_line, _] = growth(|part| part["app"] == "chain" && part["store"].is_null());
    let [link, one, other, _] = measured;
    let figures = format!(
        "line: {line} of {link}, store {store_line}, messages {calls_line}; disks: {disk} of {}, store {store_disk}",
        one + other
    );
    println!("{figures}");

    // The link also carries Ethernet's headers and ARP.
    holds((80..=105).contains(&(100 * line / link)), &figures)?;
    holds((90..=105).contains(&(100 * disk / (one + other))), &figures)?;
    holds(store_disk > disk * 3 / 4, &figures)?;
    holds(store_line > line / 4 && store_line > calls_line && calls_line > 0, &figures)
}

#[tokio::test]
async fn a_sale_costs_at_most_3_kb_on_the_line_and_48_kib_on_each_till() {
    const SALES: u64 = 12;
    const STREAM: u64 = 45;
    let test = "a_sale_costs_at_most_3_kb_on_the_line_and_48_kib_on_each_till";
    if !networks(test) || !Clock::is_available(test) {
        return;
    }
    let mut chain = Chain::start("").await;

    // The first period still has the traffic of the shop's opening. Each is longer than the delay of a flush.
    eventually("the sales are cheap", 10 * PATIENCE, async || {
        let shown_before = shown_cost(&chain.tills[0], "south").await;
        let before = chain.cost();
        for till in chain.tills.iter().cycle().take(SALES as usize) {
            succeeds(till, "POST", "/sell/tea").await;
            sleep(Duration::from_millis(1500)).await;
        }
        let measured = chain.cost_since(before);
        let shown = shown_cost(&chain.tills[0], "south").await;

        let [line, one, other, _] = measured.map(|bytes| bytes / SALES);
        println!("a sale: {line} bytes on the line, {one} and {other} on the tills");
        holds(line <= 3000 && one.max(other) <= 48 << 10, [line, one, other])?;
        check_reported(&shown_before, &shown, measured)
    })
    .await;

    // The first period has the start of the stream, in which batches are still small. Each lasts for three of them.
    eventually("a stream of sales shares its batches", 10 * PATIENCE, async || {
        let before = chain.cost();
        let mut ticks = interval(Duration::from_millis(200));
        for _ in 0..STREAM {
            ticks.tick().await;
            succeeds(&chain.tills[0], "POST", "/sell/tea").await;
        }
        let line = chain.cost_since(before)[0] / STREAM;
        println!("a sale in a stream: {line} bytes on the line");
        holds(line <= 320, line)
    })
    .await;

    chain.has_equal_books().await;

    // The office pays for the tiebreaker and the history under the store's name.
    let office = &chain.office.machine;
    let metrics: Value = office.wattle(&["node", "metrics", "--json"]).await.json();
    for name in ["line_bytes", "disk_written_bytes"] {
        let name = format!("{name}{{app=\"chain\",store=\"chain/shop\"}}");
        assert!(metrics["counters"][&name].as_u64() > Some(4096), "{name} in {metrics}");
    }

    // The connections that have ended still count, and a till that is off is named.
    let [line, _] = bytes_of(&shown_cost(office, "hq").await, |_| true);
    chain.tills[1].stop(Signal::TERM).await;
    assert!(bytes_of(&shown_cost(office, "hq").await, |_| true)[0] > line);
    eventually("the office shows the cost of one till", PATIENCE, async || {
        let text = office.wattle(&["site", "show", "south"]).await.ok();
        println!("{text}");
        let parts = ["store shop", "1 of 2 nodes", "the cost of south-2 is missing"];
        holds(parts.iter().all(|part| text.contains(part)), text)
    })
    .await;
}

#[tokio::test]
async fn a_rush_on_a_thin_line_with_one_till_dead_is_slow_and_fails_no_sale() {
    let test = "a_rush_on_a_thin_line_with_one_till_dead_is_slow_and_fails_no_sale";
    if !networks(test) || !Clock::is_available(test) {
        return;
    }
    let mut chain = Chain::start("").await;
    chain.network.link().shape(Shape::new(64, 0, 0));
    chain.tills[1].stop(Signal::KILL).await;
    let till = &chain.tills[0];
    succeeds(till, "POST", "/sell/tea").await;

    // Their entries fill the line for several seconds, and so do their messages.
    let caller = async |_| {
        for _ in 0..2 {
            let (status, body) =
                till.request_within(PATIENCE, "POST", "/sell/tea", "host: localhost").await;
            assert_eq!(status, 200, "{body}");
        }
    };
    join_all((0..48).map(caller)).await;
    chain.has_equal_books().await;
}

#[tokio::test]
async fn a_timer_that_runs_every_second_in_a_shop_costs_its_line_under_5_mb_a_day() {
    let test = "a_timer_that_runs_every_second_in_a_shop_costs_its_line_under_5_mb_a_day";
    if !networks(test) || !Clock::is_available(test) {
        return;
    }
    let chain = Chain::start(POLLER).await;
    // The planned time of the last run, in milliseconds.
    let last_run = async |machine: &Machine| {
        let listed: Value = machine.wattle(&["app", "ls", "--json"]).await.json();
        let mut timers = listed["apps"][0]["timers"].as_array()?.iter();
        timers.find(|timer| timer["component"] == "chain/poller")?["last"]["planned"].as_u64()
    };
    let started = async || last_run(&chain.tills[0]).await.ok_or_else(|| "no run".to_owned());
    eventually("the timer runs", PATIENCE, started).await;

    // The history and the copies of a new shop ask for changes more often at first.
    eventually("the timer is cheap", 10 * PATIENCE, async || {
        let first = last_run(&chain.tills[0]).await.unwrap();
        let (before, begun) = (chain.cost(), Instant::now());
        sleep(Duration::from_secs(25)).await;
        let per_day = |bytes| bytes * 86_400 / begun.elapsed().as_secs() / 1_000_000;
        let [line, one, other, office] = chain.cost_since(before).map(per_day);
        println!(
            "MB a day: {line} on the line, {one} and {other} on the tills, {office} at the office"
        );
        for till in &chain.tills {
            holds(last_run(till).await > Some(first + 20_000), "the runs have paused")?;
        }
        holds(line < 5 && office < 50 && one.max(other) < 2500, [line, one, other, office])
    })
    .await;

    let office = &chain.office.machine;
    assert!(last_run(office).await.is_some());

    // Stores without replicas pay for their writes too.
    office.wattle(&["kv", "put", "chain/marks", "last", "1"]).await.ok();
    for (site, store) in [("south", "chain/notes"), ("hq", "chain/marks")] {
        eventually("the store is charged", PATIENCE, async || {
            let cost = shown_cost(office, site).await;
            holds(bytes_of(&cost, |part| part["store"] == store)[1] >= 4096, cost)
        })
        .await;
    }
}
