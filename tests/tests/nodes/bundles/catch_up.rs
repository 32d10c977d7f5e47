//! Inboxes that are restored, and catch up by stick.

use wattle_tests::manifest::ManifestText;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, TestNode};

use super::messages::{BOOKED, MANIFEST, becomes, book, waits};
use super::{Gap, bundle, count, node_of};

const SORTED: &str = "SELECT group_concat(what, ' ') FROM (SELECT what FROM booked ORDER BY what)";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restored_books_get_what_they_lack_by_stick_and_book_it_once() {
    let gap = Gap::start(TestMesh::new().await, |up| up).await;
    gap.trip().await;
    let manifest = ManifestText::new(MANIFEST).write(&gap.mesh, "chain.toml").await;
    gap.office.run(&manifest, "chain/office", &gap.office).await;
    gap.trip().await;
    gap.ship.sees_running("chain/till", &[&gap.ship]).await;
    gap.office.verb(["sql", "chain/books", "CREATE TABLE booked (what text)"]).await.ok();

    let carry = async || {
        bundle(&gap.office, "pack", &gap.stick, &[]).await.ok();
        bundle(&gap.ship, "sync", &gap.stick, &[]).await.ok();
        bundle(&gap.office, "sync", &gap.stick, &[]).await.ok();
    };
    let sell = async |what: &str, booked: &str| {
        let script = format!("\"begin; publish sales {}; commit\"", book(what));
        gap.ship.call("chain/till", "run", &script).await.unwrap();
        waits(&gap.ship, "chain/books", 1, "hq").await;
        carry().await;
        becomes(&gap.office, "chain/books", BOOKED, booked).await;
        carry().await;
        becomes(&gap.ship, "chain/shop", "SELECT count(*) FROM wattle_outbox", "0").await;
    };
    sell("1", "1").await;
    let file = gap.mesh.folder().join("books.backup");
    let file = file.to_str().unwrap();
    gap.office.verb(["store", "backup", "chain/books", file]).await.ok();
    sell("2", "1 2").await;

    gap.office.verb(["store", "restore", file, "chain/books", "--replace"]).await.ok();
    becomes(&gap.office, "chain/books", BOOKED, "1").await;
    carry().await;
    becomes(&gap.office, "chain/books", BOOKED, "1 2").await;

    // Nothing is sent a third time.
    carry().await;
    becomes(&gap.ship, "chain/shop", "SELECT count(*) FROM wattle_outbox", "0").await;
    sell("3", "1 2 3").await;
}

/// A ship that runs the till of `manifest`, and an office with empty books.
async fn ship_and_office(manifest: ManifestText) -> Gap {
    let gap = Gap::start(TestMesh::new().await, |up| up).await;
    gap.trip().await;
    let manifest = manifest.write(&gap.mesh, "chain.toml").await;
    gap.office.run(&manifest, "chain/office", &gap.office).await;
    gap.trip().await;
    gap.ship.sees_running("chain/till", &[&gap.ship]).await;
    gap.office.verb(["sql", "chain/books", "CREATE TABLE booked (what text)"]).await.ok();
    gap
}

/// Makes trips until the books have `booked`, and one more for the confirmation.
async fn carry_until(gap: &Gap, booked: &str) {
    let carry = async || {
        bundle(&gap.office, "pack", &gap.stick, &[]).await.ok();
        bundle(&gap.ship, "sync", &gap.stick, &[]).await.ok();
        bundle(&gap.office, "sync", &gap.stick, &[]).await.ok();
    };
    eventually(&format!("the books have `{booked}`"), PATIENCE, async || {
        carry().await;
        let found = gap.office.verb(["sql", "chain/books", "--csv", SORTED]).await.ok();
        holds(found.lines().nth(1) == Some(booked), found.clone())
    })
    .await;
    carry().await;
}

/// Commits a sale in `till`.
async fn sell_at(gap: &Gap, till: &str, what: &str) {
    let script = format!("\"begin; publish sales {}; commit\"", book(what));
    gap.ship.call(till, "run", &script).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restored_books_catch_up_with_each_log_of_a_ship() {
    const BAR: &str = r#"[component.bar]
wasm = "clerk.wasm"
on = { cell = "ship" }
uses = ["tabs", "drinks"]

[provider.tabs]
contract = "wattle:sql"
on = { cell = "ship" }

[provider.drinks]
contract = "wattle:messaging"
subjects = ["sales"]
outbox = "tabs"

[provider.shop]"#;
    let gap = ship_and_office(ManifestText::new(MANIFEST).with("[provider.shop]", BAR)).await;
    gap.ship.sees_running("chain/bar", &[&gap.ship]).await;
    let file = gap.mesh.folder().join("books.backup");
    let file = file.to_str().unwrap();
    gap.office.verb(["store", "backup", "chain/books", file]).await.ok();
    sell_at(&gap, "chain/till", "1").await;
    sell_at(&gap, "chain/bar", "2").await;
    carry_until(&gap, "1 2").await;

    gap.office.verb(["store", "restore", file, "chain/books", "--replace"]).await.ok();
    carry_until(&gap, "1 2").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_renamed_group_books_once_through_restores_and_a_replay_by_stick() {
    let gap = ship_and_office(ManifestText::new(MANIFEST)).await;
    sell_at(&gap, "chain/till", "1").await;
    carry_until(&gap, "1").await;
    let file = gap.mesh.folder().join("books.backup");
    let file = file.to_str().unwrap();
    gap.office.verb(["store", "backup", "chain/books", file]).await.ok();
    sell_at(&gap, "chain/till", "2").await;
    carry_until(&gap, "1 2").await;

    let renamed = ManifestText::new(MANIFEST).with("group = \"books\"", "group = \"ledger\"");
    gap.office.apply(&renamed.write(&gap.mesh, "chain.toml").await).await.ok();
    carry_until(&gap, "1 2").await;
    sell_at(&gap, "chain/till", "3").await;
    carry_until(&gap, "1 2 3").await;

    gap.ship.verb(["message", "outbox", "replay", "chain/ledger"]).await.ok();
    sell_at(&gap, "chain/till", "4").await;
    carry_until(&gap, "1 2 3 4").await;

    for _ in 0..2 {
        gap.office.verb(["store", "restore", file, "chain/books", "--replace"]).await.ok();
        carry_until(&gap, "1 2 3 4").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rename_by_stick_repeats_nothing_and_leaves_no_copy_of_a_parked_message() {
    // Without an inbox, the books would show any repeat.
    let named = |group: &str| {
        ManifestText::new(MANIFEST)
            .with("group = \"books\"", &format!("group = \"{group}\""))
            .with("inbox = \"books\"", "attempts = 1")
    };
    let parked_for = async |node: &TestNode, group: &str, count: usize| {
        eventually(&format!("{count} are parked for {group}"), PATIENCE, async || {
            let listed = node.verb(["message", "outbox", "parked", "--here"]).await.ok();
            holds(listed.lines().filter(|it| it.starts_with(group)).count() == count, listed)
        })
        .await;
    };
    let gap = ship_and_office(named("books")).await;
    let poison = "\"begin; publish sales INSERT INTO booked SELECT * FROM fixed; commit\"";
    gap.ship.call("chain/till", "run", poison).await.unwrap();
    sell_at(&gap, "chain/till", "1").await;
    waits(&gap.ship, "chain/books", 2, "hq").await;
    gap.trip().await;
    becomes(&gap.office, "chain/books", BOOKED, "1").await;
    parked_for(&gap.office, "chain/books", 1).await;

    // One bundle brings the ship both results, and the new name.
    gap.office.verb(["sql", "chain/books", "CREATE TABLE fixed AS SELECT '2'"]).await.ok();
    gap.office.apply(&named("ledger").write(&gap.mesh, "chain.toml").await).await.ok();
    let refused = gap.office.verb(["message", "outbox", "retry", "chain/books"]).await;
    assert!(refused.code == Some(1) && refused.stderr.contains("at their sender"), "{refused:?}");
    parked_for(&gap.office, "chain/books", 1).await;
    carry_until(&gap, "1").await;
    parked_for(&gap.ship, "chain/ledger", 1).await;
    sell_at(&gap, "chain/till", "3").await;
    carry_until(&gap, "1 3").await;
    parked_for(&gap.office, "chain/", 0).await;

    gap.ship.verb(["message", "outbox", "retry", "chain/ledger", "--here"]).await.ok();
    carry_until(&gap, "1 2 3").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_lost_messages_travel_again_also_after_a_restart_of_both_ends() {
    let mut gap = ship_and_office(ManifestText::new(MANIFEST)).await;
    let file = gap.mesh.folder().join("books.backup");
    let file = file.to_str().unwrap();
    sell_at(&gap, "chain/till", "1").await;
    carry_until(&gap, "1").await;
    gap.office.verb(["store", "backup", "chain/books", file]).await.ok();
    sell_at(&gap, "chain/till", "2").await;
    carry_until(&gap, "1 2").await;

    gap.ship.kill();
    gap.ship.restart().await;
    becomes(&gap.ship, "chain/shop", "SELECT count(*) FROM wattle_outbox", "0").await;
    gap.trip().await;
    gap.office.verb(["store", "restore", file, "chain/books", "--replace"]).await.ok();
    gap.office.kill();
    gap.office.restart().await;
    gap.office.sees_running("chain/office", &[&gap.office]).await;

    let resent = eventually("messages travel again", PATIENCE, async || {
        let (_, at_office) = gap.trip().await;
        let resent = count(&at_office["taken"][0], "messages");
        holds(resent > 0, &at_office).map(|()| resent)
    })
    .await;
    assert_eq!(resent, 1);
    becomes(&gap.office, "chain/books", BOOKED, "1 2").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_inbox_that_is_added_gets_no_message_that_was_handled_before() {
    let gap = ship_and_office(ManifestText::new(MANIFEST).with("inbox = \"books\"", "")).await;
    sell_at(&gap, "chain/till", "1").await;
    waits(&gap.ship, "chain/books", 1, "hq").await;
    gap.trip().await;
    becomes(&gap.office, "chain/books", BOOKED, "1").await;

    // The ship has no confirmation yet.
    gap.office.apply(&ManifestText::new(MANIFEST).write(&gap.mesh, "chain.toml").await).await.ok();
    carry_until(&gap, "1").await;
    let file = gap.mesh.folder().join("books.backup");
    let file = file.to_str().unwrap();
    gap.office.verb(["store", "backup", "chain/books", file]).await.ok();
    sell_at(&gap, "chain/till", "2").await;
    carry_until(&gap, "1 2").await;
    gap.office.verb(["store", "restore", file, "chain/books", "--replace"]).await.ok();
    carry_until(&gap, "1 2").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_ship_catches_up_with_a_connected_shop_and_with_another_ship() {
    let gap = Gap::new().await;
    let neighbours = gap.mesh.folder().join("nodes-of-hq");
    let discovery = ["--no-mdns".as_ref(), "--host-directory".as_ref(), neighbours.as_os_str()];
    let shop = node_of(&gap.mesh, "north", "north").discovery(discovery).start().await;
    let ferry = node_of(&gap.mesh, "ferry", "ferry").start().await;
    gap.office.verb(["bundle", "offline", "ferry"]).await.ok();
    let tour = async || {
        bundle(&gap.office, "pack", &gap.stick, &[]).await.ok();
        for node in [&ferry, &gap.ship, &gap.office] {
            bundle(node, "sync", &gap.stick, &[]).await.ok();
        }
    };
    tour().await;

    let manifest = ManifestText::new(format!("{MANIFEST}inbox = \"shop\"\n"));
    gap.office
        .run(&manifest.write(&gap.mesh, "chain.toml").await, "chain/office", &gap.office)
        .await;
    tour().await;
    gap.ship.sees_running("chain/till", &[&gap.ship]).await;
    shop.sees_running("chain/office", &[&gap.office]).await;
    gap.ship.verb(["sql", "chain/shop", "CREATE TABLE booked (what text)"]).await.ok();
    let file = gap.mesh.folder().join("shop.backup");
    let file = file.to_str().unwrap();
    gap.ship.verb(["store", "backup", "chain/shop", file]).await.ok();

    let tour_until_booked = async || {
        eventually("the ship has both prices", PATIENCE * 2, async || {
            tour().await;
            let found = gap.ship.verb(["sql", "chain/shop", "--csv", SORTED]).await.ok();
            holds(found.lines().nth(1) == Some("ferry north"), found.clone())
        })
        .await;
    };
    for node in [&shop, &ferry] {
        node.verb(["publish", "prices", &book(node.name()), "--durable"]).await.ok();
    }
    tour_until_booked().await;
    tour().await;
    tour().await;
    for node in [&shop, &ferry] {
        waits(node, "chain/tills", 0, "").await;
    }

    gap.ship.verb(["store", "restore", file, "chain/shop", "--replace"]).await.ok();
    tour_until_booked().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_first_answer_tells_the_office_of_a_gap_and_of_its_dismissal() {
    let brief = "outbox = \"shop\"\nretain = \"1s\"";
    let gap = ship_and_office(ManifestText::new(MANIFEST).with("outbox = \"shop\"", brief)).await;
    let file = gap.mesh.folder().join("books.backup");
    let file = file.to_str().unwrap();
    gap.office.verb(["store", "backup", "chain/books", file]).await.ok();
    sell_at(&gap, "chain/till", "1").await;
    carry_until(&gap, "1").await;
    for table in ["wattle_outbox", "wattle_outbox_retained"] {
        becomes(&gap.ship, "chain/shop", &format!("SELECT count(*) FROM {table}"), "0").await;
    }
    gap.office.verb(["store", "restore", file, "chain/books", "--replace"]).await.ok();
    becomes(&gap.office, "chain/books", "SELECT count(*) FROM booked", "0").await;

    let one_trip_shows = async |has_gap: bool| {
        gap.trip().await;
        eventually(&format!("the office shows a gap: {has_gap}"), PATIENCE, async || {
            let status = gap.office.verb(["status", "chain"]).await.ok();
            holds(status.contains("has lost messages") == has_gap, status.clone())
        })
        .await;
    };
    one_trip_shows(true).await;
    gap.ship.verb(["message", "outbox", "dismiss", "chain/books"]).await.ok();
    one_trip_shows(false).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_ship_drops_only_the_messages_without_a_subscriber_and_recalls_their_copies() {
    let both = MANIFEST.replace("[\"sales\"]", "[\"sales\", \"notes\"]");
    let gap = ship_and_office(ManifestText::new(both)).await;
    let note = format!("\"begin; publish notes {}; commit\"", book("note"));
    gap.ship.call("chain/till", "run", &note).await.unwrap();
    sell_at(&gap, "chain/till", "1").await;
    waits(&gap.ship, "chain/books", 2, "hq").await;

    // The provider still allows both subjects.
    let narrowed = MANIFEST.replacen("[\"sales\"]", "[\"sales\", \"notes\"]", 1);
    gap.office.apply(&ManifestText::new(narrowed).write(&gap.mesh, "chain.toml").await).await.ok();
    carry_until(&gap, "1").await;
    waits(&gap.office, "chain/books", 1, "").await;
    gap.trip().await;
    sell_at(&gap, "chain/till", "2").await;
    waits(&gap.ship, "chain/books", 2, "hq").await;

    let queue = "chain/books:subscription=none";
    let said = gap.ship.verb(["message", "outbox", "drop", queue, "--waiting"]).await.ok();
    assert!(said.starts_with("1 of"), "{said}");
    carry_until(&gap, "1 2").await;
    eventually("the copy is recalled", PATIENCE, async || {
        gap.trip().await;
        let listed = gap.office.verb(["outbox", "waiting", "chain/books", "--here"]).await.ok();
        holds(!listed.contains("notes"), listed)
    })
    .await;
    waits(&gap.office, "chain/books", 0, "").await;
    gap.trip().await;
    becomes(&gap.ship, "chain/shop", "SELECT count(*) FROM wattle_outbox", "0").await;
}
