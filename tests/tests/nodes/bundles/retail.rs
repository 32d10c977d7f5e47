//! The example `retail` with a shop that has no network, and a FAT stick.

use std::fs;
use std::path::Path;

use rustix::process::Signal;
use serde_json::Value;
use wattle_tests::clock::Clock;
use wattle_tests::network::Network;
use wattle_tests::requirement::networks;
use wattle_tests::stick::Stick;
use wattle_tests::wait::{PATIENCE, eventually, holds};

use super::count;
use super::new_site::wrapper;
use crate::machine::Machine;
use crate::retail::{Office, succeeds};

/// Runs `wattle bundle VERB STICK`, and returns its JSON.
async fn bundle(machine: &Machine, verb: &str, stick: &Stick) -> Value {
    machine.wattle(&["bundle", verb, stick.path(), "--json"]).await.json()
}

/// Sells one tea for `cents`, and adds its line in the books to `sold`.
async fn sell(ship: &Machine, cents: u32, sold: &mut Vec<String>) {
    let receipt = succeeds(ship, "POST", "/sell/tea").await;
    assert!(receipt.ends_with(&format!(" tea {cents}\n")), "{receipt}");
    sold.push(format!("{},{cents}", receipt.split(' ').next().unwrap()));
}

#[tokio::test]
async fn a_stick_opens_and_updates_a_shop_that_sends_no_packet_and_its_sales_are_booked_once() {
    let test =
        "a_stick_opens_and_updates_a_shop_that_sends_no_packet_and_its_sales_are_booked_once";
    if !networks(test) || !Clock::is_available(test) {
        return;
    }
    let temporary = tempfile::Builder::new().prefix("wattle-").tempdir().unwrap();
    let (folder, mut network) = (temporary.path(), Network::new());
    let [stick, lost] = ["stick", "lost"].map(|name| Stick::new(folder.join(name)));
    let hq = Office::start(folder, network.place()).await;
    let (office, project) = (&hq.machine, folder.join("retail"));
    // Without a pilot, a broken version reaches the ship.
    let manifest = fs::read_to_string(project.join("app.toml")).unwrap();
    fs::write(project.join("app.toml"), manifest.replace("\nfirst =", "\n# first =")).unwrap();
    hq.deploy("19").await.ok();
    succeeds(office, "POST", "/office/price/tea/200").await;

    // An empty machine becomes a shop.
    let program = folder.join("program");
    fs::write(&program, wrapper()).unwrap();
    let site = ["--new-site", "ship", "--labels", "role=till", "--json", "--program"];
    let pack = [&["bundle", "pack", stick.path()], &site[..], &[program.to_str().unwrap()]];
    let packed: Value = office.wattle(&pack.concat()).await.json();
    let mut ship = Machine::new(folder, "ship", "ship", network.isolated_place());
    let said = ship.set_up(stick.path(), packed["new_site"]["code"].as_str().unwrap()).await;
    assert!(said.contains("ship runs chain"), "{said}");
    let mut sold = Vec::new();
    sell(&ship, 238, &mut sold).await;
    bundle(office, "sync", &stick).await;
    eventually("the sale waits for a bundle", PATIENCE, async || {
        let queues: Value = ship.wattle(&["outbox", "--here", "--json"]).await.json();
        holds(queues["groups"][0]["waiting"] == 1, queues)
    })
    .await;

    // A new price arrives, but the answer with the first sale is lost.
    succeeds(office, "POST", "/office/price/tea/300").await;
    bundle(office, "pack", &lost).await;
    assert_eq!(count(&bundle(&ship, "sync", &lost).await["packed"][0], "messages"), 1);
    drop(lost);
    sell(&ship, 357, &mut sold).await;

    // An update with a migration, whose answer is taken twice.
    let migration = "sql/002_by_day.sql";
    fs::copy(project.join("rehearsal").join(migration), project.join("till").join(migration))
        .unwrap();
    hq.deploy("20").await.ok();
    bundle(office, "pack", &stick).await;
    let outcome = bundle(&ship, "sync", &stick).await["apps"][0].to_string();
    assert!(outcome.contains("chain runs version 2"), "{outcome}");
    sell(&ship, 360, &mut sold).await;
    assert!(count(&bundle(office, "sync", &stick).await["taken"][0], "messages") > 0);
    assert_eq!(bundle(office, "sync", &stick).await["taken"][0]["arrival"], "repeated");
    let has_index = "SELECT count(*) FROM sqlite_schema WHERE name = 'by_day'";
    assert_eq!(hq.query("ship", has_index).await, "1");

    // The ship rolls a broken version back, and the same trip reports that.
    hq.deploy("twenty").await.ok();
    bundle(office, "pack", &stick).await;
    let outcome = bundle(&ship, "sync", &stick).await["apps"][0].to_string();
    assert!(outcome.contains("runs version 2") && outcome.contains("rolled back"), "{outcome}");
    sell(&ship, 360, &mut sold).await;
    bundle(office, "sync", &stick).await;
    hq.shows("ship", "rolled back").await;

    // The ship keeps each sale's message until it knows that the office has booked it.
    eventually("all sales are confirmed", PATIENCE, async || {
        bundle(&ship, "sync", &stick).await;
        bundle(office, "sync", &stick).await;
        let waiting = hq.query("ship", "SELECT count(*) FROM wattle_outbox").await;
        holds(waiting == "0", waiting)
    })
    .await;
    let books = ["sql", "chain/books", "--csv", "SELECT receipt, cents FROM sales ORDER BY rowid"];
    assert_eq!(office.wattle(&books).await.ok().lines().skip(1).collect::<Vec<_>>(), sold);
    assert_eq!(hq.query("ship", "SELECT count(*) FROM receipts").await, sold.len().to_string());

    assert_eq!(ship.place.sent_packets(), 0);
    // The counter does count.
    let send = format!("echo > /dev/udp/{}/4747", office.place.address());
    assert!(ship.place.command(Path::new("bash")).args(["-c", &send]).status().unwrap().success());
    assert_ne!(ship.place.sent_packets(), 0);

    // After a fire, one stick brings a new machine the office's copy.
    ship.stop(Signal::KILL).await;
    let rebuild = ["site", "rebuild", "ship", "--yes", "--json", "--stick", stick.path()];
    let rebuild = [&rebuild[..], &["--program", program.to_str().unwrap()]].concat();
    let rebuilt: Value = office.wattle(&rebuild).await.json();
    let code = rebuilt["stick"]["new_site"]["code"].as_str().unwrap();

    let write = ["sql", "chain/shop", "--cell", "ship", "DELETE FROM receipts"];
    let why = office.wattle(&write).await.refused();
    assert!(why.contains("until the rebuild of its site is finished"), "{why}");

    // A repetition that fails at its last step leaves the stick usable with that code.
    let obstacle = Path::new(stick.path()).join("wattle/ship.invitation.tmp");
    fs::create_dir(&obstacle).unwrap();
    let failed = office.wattle(&rebuild).await;
    assert!(failed.code == Some(1) && failed.stderr.contains("pack the stick again"), "{failed:?}");

    let mut spare = Machine::new(folder, "spare", "spare", network.isolated_place());
    let said = spare.set_up(stick.path(), code).await;
    assert!(said.contains("restored chain/shop"), "{said}");

    let receipts = ["sql", "chain/shop", "--csv", "SELECT count(*) FROM receipts"];
    let kept = spare.wattle(&receipts).await.ok();
    assert_eq!(kept.lines().last(), Some(sold.len().to_string().as_str()));

    // The office knows no machine of the ship yet, but one may be selling.
    let close = ["site", "close", "ship", "--yes", "--json"];
    let refusal = office.wattle(&close).await.refused();
    assert!(refusal.contains("bring the stick back"), "{refusal}");

    // The report that nothing remains fits into a bundle that has no room for the last write.
    bundle(office, "sync", &stick).await;
    assert_eq!(office.wattle(&close).await.json::<Value>()["state"], "closing");
    let write = "CREATE TABLE scans AS SELECT randomblob(400000) AS scan";
    spare.wattle(&["sql", "chain/shop", write]).await.ok();
    eventually("only the copy is missing", PATIENCE, async || {
        bundle(office, "pack", &stick).await;
        spare.wattle(&["bundle", "sync", stick.path(), "--max-size", "200KiB"]).await.ok();
        bundle(office, "sync", &stick).await;
        let answer = office.wattle(&close).await;
        holds(answer.stderr.contains("may lack the last writes"), answer)
    })
    .await;

    bundle(&spare, "sync", &stick).await;
    bundle(office, "sync", &stick).await;
    assert_eq!(office.wattle(&close).await.json::<Value>()["state"], "closed");
    assert_eq!(hq.query("ship", "SELECT count(*) FROM scans").await, "1");
}
