//! The log of a database's outbox: catching up, gaps, and an operator's commands.

mod on_node;

use std::ffi::OsStr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;
use wattle_tests::command::Answer;
use wattle_tests::http::get;
use wattle_tests::manifest::ManifestText;
use wattle_tests::node::meet;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{Operator, TestMesh, TestNode, Up, ports};

const MANIFEST: &str = r#"app = "chain"

[component.till]
wasm = "clerk.wasm"
uses = ["shop", "sales"]

[component.office]
wasm = "clerk.wasm"
uses = ["books", "replies"]

[provider.replies]
contract = "wattle:messaging"
subjects = ["replies"]

[provider.shop]
contract = "wattle:sql"

[provider.books]
contract = "wattle:sql"

[provider.sales]
contract = "wattle:messaging"
subjects = ["sales.>"]
outbox = "shop"

[[subscribe]]
component = "office"
group = "books"
subjects = ["sales.>"]
inbox = "books"
"#;

/// A second app, whose component books into a database of its own.
const REPORTS: &str = r#"app = "reports"

[component.reader]
wasm = "clerk.wasm"
uses = ["books", "replies"]

[provider.replies]
contract = "wattle:messaging"
subjects = ["replies"]

[provider.books]
contract = "wattle:sql"

[[subscribe]]
component = "reader"
subjects = ["sales.a", "sales.b"]
inbox = "books"
"#;

const BOOKS: &str = "chain/books";
const SUBSCRIPTION: &str = "subjects = [\"sales.>\"]\ninbox = \"books\"";
const CREATE: &str = "CREATE TABLE booked (what text)";
const BOOKED: &str = "SELECT group_concat(what, ' ') FROM booked";

/// The body of a message that books `what`.
fn book(what: &str) -> String {
    format!("INSERT INTO booked VALUES ('{what}')")
}

/// The manifest with a second `group` whose inbox is the books. Its subscription has the `extra` line.
fn with_auditor(group: &str, subject: &str, extra: &str) -> ManifestText {
    let auditor = format!(
        "[component.auditor]\nwasm = \"clerk.wasm\"\nuses = [\"books\", \"replies\"]\n\n\
         [[subscribe]]\ncomponent = \"auditor\"\ngroup = \"{group}\"\nsubjects = [\"{subject}\"]\n\
         inbox = \"books\"\n{extra}\n\n[provider.replies]"
    );
    ManifestText::new(MANIFEST).with("[provider.replies]", &auditor)
}

/// Commits a message in the till.
async fn publish(shop: &TestNode, subject: &str, body: &str) {
    let script = format!("\"begin; publish {subject} {body}; commit\"");
    let result = shop.call("chain/till", "run", &script).await.unwrap();
    assert!(result.starts_with("ok("), "{result}");
}

async fn sell(shop: &TestNode, sales: &[&str]) {
    for what in sales {
        publish(shop, "sales.a", &book(what)).await;
    }
}

async fn sql(node: &TestNode, store: &str, statement: &str) -> Answer {
    node.verb(["sql", store, "--csv", statement]).await
}

async fn becomes(node: &TestNode, store: &str, query: &str, expected: &str) {
    eventually(&format!("`{query}` gives `{expected}`"), PATIENCE, async || {
        let found = sql(node, store, query).await;
        holds(found.stdout.lines().nth(1) == Some(expected), found)
    })
    .await;
}

/// Waits until the shop's log has recorded that no message is unhandled.
async fn all_handled(shop: &TestNode) {
    becomes(shop, "chain/shop", "SELECT count(*) FROM wattle_outbox", "0").await;
}

async fn outbox(node: &TestNode, args: &[&str]) -> Answer {
    node.verb(["message", "outbox"].iter().chain(args)).await
}

/// Waits until the output of a command has `part`, or lacks it. Returns that output.
async fn prints(node: &TestNode, args: &[&str], part: &str, is_wanted: bool) -> String {
    eventually(&format!("{args:?} prints `{part}`: {is_wanted}"), PATIENCE, async || {
        let answer = node.verb(args).await;
        let is_met = !answer.stdout.is_empty() && answer.stdout.contains(part) == is_wanted;
        if is_met { Ok(answer.stdout) } else { Err(format!("{answer:?}")) }
    })
    .await
}

/// Waits until `is_met` accepts the messages that wait for the books, and returns them.
async fn waiting(node: &TestNode, is_met: impl Fn(&[Value]) -> bool) -> Vec<Value> {
    eventually("the expected messages wait", PATIENCE, async || {
        let listed: Value = outbox(node, &["waiting", BOOKS, "--json"]).await.json();
        let nodes = listed["nodes"].as_array().unwrap().iter();
        let all: Vec<Value> =
            nodes.flat_map(|it| it["messages"].as_array().unwrap().clone()).collect();
        if is_met(&all) { Ok(all) } else { Err(listed.to_string()) }
    })
    .await
}

/// The message of a command that exits with status 1, whatever it has printed before.
#[track_caller]
fn failure(answer: Answer) -> String {
    assert_eq!(answer.code, Some(1), "{answer:?}");
    answer.stderr
}

#[track_caller]
fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "`{part}` is not in:\n{text}");
}

/// A shop and an office that run `manifest`.
async fn shop_and_office(mesh: &TestMesh, shop: Up, manifest: ManifestText) -> [TestNode; 2] {
    let office = mesh.node("office").args(["--name", "office"]);
    let [shop, office] = Up::start_all([shop.args(["--name", "shop"]), office]).await;
    meet(&[&shop, &office], PATIENCE).await;
    let manifest = manifest
        .on("component.till", "shop")
        .on("provider.shop", "shop")
        .on("component.office", "office")
        .on("provider.books", "office");
    shop.run(&manifest.write(mesh, "chain.toml").await, "chain/till", &shop).await;
    sql(&office, BOOKS, CREATE).await.ok();
    [shop, office]
}

/// Starts a node that runs all of `manifest`.
async fn alone(mesh: &TestMesh, node: Up, manifest: ManifestText) -> TestNode {
    let node = node.args(["--name", "shop"]).start().await;
    node.run(&manifest.write(mesh, "chain.toml").await, "chain/till", &node).await;
    sql(&node, BOOKS, CREATE).await.ok();
    node
}

async fn add_reports(mesh: &TestMesh, node: &TestNode) {
    let manifest = ManifestText::new(REPORTS).write(mesh, "reports.toml").await;
    node.run(&manifest, "reports/reader", node).await;
    sql(node, "reports/books", CREATE).await.ok();
}

/// Books `a`, backs up the books, books the `later` sales, and returns the path of the backup.
async fn sell_around_a_backup(
    mesh: &TestMesh,
    [shop, office]: [&TestNode; 2],
    later: &[&str],
) -> String {
    let backup = mesh.folder().join("books.backup").to_str().unwrap().to_owned();
    sell(shop, &["a"]).await;
    becomes(office, BOOKS, BOOKED, "a").await;
    office.verb(["store", "backup", BOOKS, &backup]).await.ok();
    sell(shop, later).await;
    becomes(office, BOOKS, BOOKED, &format!("a {}", later.join(" "))).await;
    all_handled(shop).await;
    backup
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restored_books_catch_up_without_a_sale_or_a_command() {
    let mesh = TestMesh::new().await;
    let [shop, office] =
        shop_and_office(&mesh, mesh.node("shop"), ManifestText::new(MANIFEST)).await;
    let backup = sell_around_a_backup(&mesh, [&shop, &office], &["b", "c", "d"]).await;
    sql(&office, BOOKS, &book("undone")).await.ok();

    let restored = office.verb(["store", "restore", &backup, BOOKS, "--replace"]).await;
    assert!(restored.stderr.contains("is an inbox"), "{restored:?}");
    restored.ok();
    becomes(&office, BOOKS, BOOKED, "a b c d").await;
    sell(&shop, &["e"]).await;
    becomes(&office, BOOKS, BOOKED, "a b c d e").await;
    let listed = outbox(&office, &[]).await.ok();
    assert!(!listed.contains("gap"), "{listed}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_gap_is_reported_at_the_office_until_it_is_dismissed() {
    let mesh = TestMesh::new().await;
    let short = "outbox = \"shop\"\nretain = \"1s\"";
    let manifest = ManifestText::new(MANIFEST).with("outbox = \"shop\"", short);
    let metrics = ports::tcp();
    let up = mesh.node("shop").args(["--metrics", &metrics.to_string()]);
    let [mut shop, office] = shop_and_office(&mesh, up, manifest).await;
    let backup = sell_around_a_backup(&mesh, [&shop, &office], &["b", "c"]).await;
    becomes(&shop, "chain/shop", "SELECT count(*) FROM wattle_outbox_retained", "0").await;
    assert_has(&failure(outbox(&office, &["dismiss", BOOKS]).await), "report no gap");

    office.verb(["store", "restore", &backup, BOOKS, "--replace"]).await.ok();
    let gap = "gap: the inbox of chain/books has lost messages of site";
    assert_has(&prints(&office, &["outbox"], gap, true).await, "), published ");
    prints(&office, &["status", "chain"], "an inbox has lost messages", true).await;
    prints(&office, &["doctor"], "chain: messages of site", true).await;
    sell(&shop, &["d"]).await;
    becomes(&office, BOOKS, BOOKED, "a d").await;
    all_handled(&shop).await;

    // A node that is down is named with its gap, and keeps it.
    let lost = async |shop: &TestNode| {
        let listed: Value = outbox(shop, &["--here", "--json"]).await.json();
        listed["groups"][0]["lost"].clone()
    };
    let before = lost(&shop).await;
    assert_eq!(before.as_array().unwrap().len(), 1, "{before}");
    shop.kill();
    let unconfirmed = outbox(&office, &["dismiss", BOOKS]).await;
    assert_has(&unconfirmed.stdout, "for chain with a gap (published ");
    assert_has(&failure(unconfirmed), "not all nodes have confirmed");
    shop.restart().await;
    prints(&office, &["outbox"], gap, true).await;
    assert_eq!(lost(&shop).await, before);
    let page = get(metrics, "localhost", "/metrics").await.text;
    assert_has(&page, "wattle_outbox_gaps{group=\"chain/books\"} 1\n");

    assert_eq!(outbox(&office, &["dismiss", BOOKS]).await.ok(), "1 gap of chain/books dismissed\n");
    shop.written("outbox-changed", |entry| entry["change"] == "dismiss").await;
    prints(&office, &["status", "chain"], "an inbox has lost messages", false).await;
    shop.kill();
    shop.restart().await;
    shop.sees_running("chain/till", &[&shop]).await;
    sell(&shop, &["e"]).await;
    becomes(&office, BOOKS, BOOKED, "a d e").await;
    assert_eq!(lost(&shop).await, Value::Array(Vec::new()));
}

#[tokio::test]
async fn a_replay_gives_a_new_subscriber_the_retained_messages_that_it_selects() {
    let mesh = TestMesh::new().await;
    let node = alone(&mesh, mesh.node("shop"), ManifestText::new(MANIFEST)).await;
    sell(&node, &["a1", "a2"]).await;
    for (subject, what, booked) in [("sales.b", "b", "3"), ("sales.c", "c", "4")] {
        all_handled(&node).await;
        publish(&node, subject, &book(what)).await;
        becomes(&node, BOOKS, "SELECT count(*) FROM booked", booked).await;
    }
    assert_has(&failure(outbox(&node, &["replay", "reports"]).await), "has no subscription");

    add_reports(&mesh, &node).await;
    for flags in [["--until", "1h"], ["--since", "2999-01-01T00:00:00Z"], ["--subject", "sales.c"]]
    {
        let answer = outbox(&node, &[&["replay", "reports"], &flags[..]].concat()).await;
        assert_has(&failure(answer), "no retained message matches");
    }
    let replay = ["outbox", "replay", "reports", "--since", "1h", "--subject", "sales.a"];
    assert_eq!(node.verb(replay).await.ok(), "2 messages replayed to reports/reports\n");
    becomes(&node, "reports/books", BOOKED, "a1 a2").await;
    all_handled(&node).await;

    // An inbox books nothing twice.
    let replayed: Value = outbox(&node, &["replay", "reports", "--json"]).await.json();
    assert_eq!((&replayed["count"], &replayed["complete"]), (&3.into(), &true.into()));
    all_handled(&node).await;
    becomes(&node, "reports/books", BOOKED, "a1 a2 b").await;
    becomes(&node, BOOKS, BOOKED, "a1 a2 b c").await;
    node.written("outbox-changed", |it| it["change"] == "replay" && it["messages"] == 3).await;
}

#[tokio::test]
async fn messages_wait_for_a_subscription_and_follow_a_renamed_group() {
    let mesh = TestMesh::new().await;
    let narrow = |subject: &str| {
        let subscription = SUBSCRIPTION.replace("sales.>", subject);
        ManifestText::new(MANIFEST).with(SUBSCRIPTION, &subscription)
    };
    let node = alone(&mesh, mesh.node("shop"), narrow("sales.a")).await;
    sell(&node, &["a"]).await;
    becomes(&node, BOOKS, BOOKED, "a").await;

    // A message that never had a subscriber is listed, and is no warning.
    publish(&node, "sales.z", &book("z")).await;
    let unclaimed = "unclaimed: chain/sales keeps 1 message to which nobody has subscribed";
    let listed = prints(&node, &["outbox"], unclaimed, true).await;
    assert!(!listed.contains("subscription=never"), "{listed}");
    assert_eq!(node.api("/v1/apps").await["apps"][0]["health"]["needs_attention"], false);

    node.apply(&narrow("sale.a").write(&mesh, "chain.toml").await).await.ok();
    sell(&node, &["b", "c"]).await;
    waiting(&node, |all| all.len() == 2).await;
    let listed = outbox(&node, &[]).await.ok();
    assert_has(&listed, "unsubscribed: messages wait until chain/books subscribes");

    let renamed = narrow("sales.a").with("group = \"books\"", "group = \"ledger\"");
    node.apply(&renamed.write(&mesh, "chain.toml").await).await.ok();
    sell(&node, &["d"]).await;
    becomes(&node, BOOKS, BOOKED, "a b c d").await;
    prints(&node, &["outbox"], "unsubscribed", false).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn books_restored_to_before_a_rename_catch_up_in_order() {
    let mesh = TestMesh::new().await;
    let node = alone(&mesh, mesh.node("shop"), ManifestText::new(MANIFEST)).await;
    let backup = sell_around_a_backup(&mesh, [&node, &node], &["b", "c"]).await;
    let renamed = ManifestText::new(MANIFEST).with("group = \"books\"", "group = \"ledger\"");
    node.apply(&renamed.write(&mesh, "chain.toml").await).await.ok();
    sell(&node, &["d", "e"]).await;
    becomes(&node, BOOKS, BOOKED, "a b c d e").await;

    node.verb(["store", "restore", &backup, BOOKS, "--replace"]).await.ok();
    sell(&node, &["f"]).await;
    becomes(&node, BOOKS, BOOKED, "a b c d e f").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn books_restored_to_before_two_groups_swapped_subjects_catch_up_in_order() {
    let mesh = TestMesh::new().await;
    let divided = |own: &str, other: &str| {
        with_auditor("audit", other, "").with(SUBSCRIPTION, &SUBSCRIPTION.replace("sales.>", own))
    };
    let node = alone(&mesh, mesh.node("shop"), divided("sales.a", "sales.b")).await;
    let backup = sell_around_a_backup(&mesh, [&node, &node], &["b"]).await;
    publish(&node, "sales.b", &book("x")).await;
    becomes(&node, BOOKS, BOOKED, "a b x").await;
    node.apply(&divided("sales.b", "sales.a").write(&mesh, "chain.toml").await).await.ok();
    sell(&node, &["c"]).await;
    publish(&node, "sales.b", &book("y")).await;

    let by_subject = "SELECT group_concat(what, ' ' ORDER BY what >= 'x', rowid) FROM booked";
    becomes(&node, BOOKS, by_subject, "a b c x y").await;
    all_handled(&node).await;
    node.verb(["store", "restore", &backup, BOOKS, "--replace"]).await.ok();
    becomes(&node, BOOKS, by_subject, "a b c x y").await;

    // The inbox also skips what the other group has booked.
    node.apply(&divided("sales.a", "sales.b").write(&mesh, "chain.toml").await).await.ok();
    outbox(&node, &["replay", BOOKS]).await.ok();
    sell(&node, &["d"]).await;
    becomes(&node, BOOKS, by_subject, "a b c d x y").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_books_of_a_site_catch_up_after_a_rename_without_a_sale() {
    let mesh = TestMesh::new().await;
    let named = |group: &str| {
        ManifestText::new(MANIFEST)
            .with("[component.office]", "[component.office]\nper = \"cell\"")
            .with("[provider.books]", "[provider.books]\nper = \"cell\"")
            .with("group = \"books\"", &format!("group = \"{group}\""))
    };
    let node =
        alone(&mesh, mesh.node("shop").args(["--label", "cell=north"]), named("books")).await;
    let backup = sell_around_a_backup(&mesh, [&node, &node], &["b", "c"]).await;
    node.apply(&named("ledger").write(&mesh, "chain.toml").await).await.ok();

    node.verb(["store", "restore", &backup, BOOKS, "--replace"]).await.ok();
    becomes(&node, BOOKS, BOOKED, "a b c").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_renamed_group_does_not_wait_for_another_group_of_its_inbox() {
    let mesh = TestMesh::new().await;
    let [shop, desk] = ["shop", "desk"].map(|name| mesh.node(name).args(["--name", name]));
    let [shop, mut desk] = Up::start_all([shop, desk]).await;
    meet(&[&shop, &desk], PATIENCE).await;
    let named = |group: &str| {
        let text = with_auditor("audit", "sales.b", "").on("component.auditor", "desk");
        let at_shop = ["component.till", "component.office", "provider.shop", "provider.books"];
        let text = at_shop.into_iter().fold(text, |text, part| text.on(part, "shop"));
        text.with("group = \"books\"", &format!("group = \"{group}\""))
    };
    shop.run(&named("books").write(&mesh, "chain.toml").await, "chain/till", &shop).await;
    sql(&shop, BOOKS, CREATE).await.ok();
    publish(&shop, "sales.b", &book("a")).await;
    becomes(&shop, BOOKS, BOOKED, "a a").await;

    shop.apply(&named("ledger").write(&mesh, "chain.toml").await).await.ok();
    desk.kill();
    sell(&shop, &["b"]).await;
    becomes(&shop, BOOKS, BOOKED, "a a b").await;
}

fn audited_by(group: &str) -> ManifestText {
    with_auditor(group, "sales.a", "attempts = 1")
}

/// Starts a node whose books have handled `b`, while that is parked for the group `audit` with the same inbox.
async fn park_for_the_audit(mesh: &TestMesh) -> TestNode {
    let node = alone(mesh, mesh.node("shop"), audited_by("audit")).await;

    // Only the audit is refused: its stream is recorded before its handler runs.
    sell(&node, &["a"]).await;
    becomes(&node, BOOKS, BOOKED, "a a").await;
    let audited = "SELECT max(sequence) FROM wattle_inbox WHERE stream LIKE 'chain/audit %'";
    let newest = "SELECT max(sequence) FROM wattle_inbox";
    let refuse = format!(
        "CREATE TRIGGER refuse BEFORE INSERT ON booked WHEN ({audited}) = ({newest}) \
         BEGIN SELECT raise(ABORT, 'refused'); END"
    );
    sql(&node, BOOKS, &refuse).await.ok();
    sell(&node, &["b"]).await;
    prints(&node, &["outbox", "parked"], "chain/audit", true).await;
    becomes(&node, BOOKS, BOOKED, "a a b").await;
    sql(&node, BOOKS, "DROP TRIGGER refuse").await.ok();
    node
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn messages_wait_for_a_move_if_two_groups_could_be_the_former_name() {
    let mesh = TestMesh::new().await;
    let node = park_for_the_audit(&mesh).await;
    let text = audited_by("review").with("group = \"books\"", "group = \"ledger\"");
    let text = text.with("[component.auditor]", "[component.reviewer]");
    let text = text.with("component = \"auditor\"", "component = \"reviewer\"");
    let applied = node.apply(&text.write(&mesh, "chain.toml").await).await;
    assert_has(&format!("{applied:?}"), "outbox move chain/audit TO_GROUP");
    applied.ok();

    outbox(&node, &["move", "chain/audit", "chain/review"]).await.ok();
    becomes(&node, BOOKS, BOOKED, "a a b b").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_renamed_group_does_not_inherit_from_the_group_of_another_component() {
    let mesh = TestMesh::new().await;
    let node = park_for_the_audit(&mesh).await;
    let apply =
        async |text: ManifestText| node.apply(&text.write(&mesh, "chain.toml").await).await.ok();

    apply(audited_by("review")).await;
    prints(&node, &["outbox", "parked"], "chain/review", true).await;
    let books = format!("[[subscribe]]\ncomponent = \"office\"\ngroup = \"books\"\n{SUBSCRIPTION}");
    apply(audited_by("review").with(&books, "")).await;
    outbox(&node, &["retry", "chain/review"]).await.ok();
    becomes(&node, BOOKS, BOOKED, "a a b b").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_shop_restored_to_before_two_renames_books_nothing_twice() {
    let mesh = TestMesh::new().await;
    let named = |group: &str, subject: &str| {
        let subscription = SUBSCRIPTION.replace("sales.>", subject);
        let text = ManifestText::new(MANIFEST).with(SUBSCRIPTION, &subscription);
        text.with("group = \"books\"", &format!("group = \"{group}\""))
    };
    let node = alone(&mesh, mesh.node("shop"), named("books", "sales.>")).await;
    let apply =
        async |text: ManifestText| node.apply(&text.write(&mesh, "chain.toml").await).await.ok();
    sell(&node, &["a"]).await;
    becomes(&node, BOOKS, BOOKED, "a").await;
    all_handled(&node).await;

    // The backup has `b` waiting, and has never heard of the group that books it.
    apply(named("books", "sale.>")).await;
    sell(&node, &["b"]).await;
    waiting(&node, |all| all.len() == 1).await;
    let backup = mesh.folder().join("shop.backup").to_str().unwrap().to_owned();
    node.verb(["store", "backup", "chain/shop", &backup]).await.ok();
    apply(named("ledger", "sales.>")).await;
    becomes(&node, BOOKS, BOOKED, "a b").await;
    apply(named("accounts", "sales.>")).await;

    node.verb(["store", "restore", &backup, "chain/shop", "--replace"]).await.ok();
    sell(&node, &["c"]).await;
    all_handled(&node).await;
    becomes(&node, BOOKS, BOOKED, "a b c").await;
}

#[tokio::test]
async fn a_move_hands_over_what_the_other_group_takes_and_names_the_rest() {
    let mesh = TestMesh::new().await;
    let slow = format!("{SUBSCRIPTION}\nbackoff = \"1h\"\nmax_backoff = \"1h\"");
    let manifest = ManifestText::new(MANIFEST).with(SUBSCRIPTION, &slow);
    let node = alone(&mesh, mesh.node("shop"), manifest).await;
    sql(&node, BOOKS, "DROP TABLE booked").await.ok();
    sell(&node, &["a1", "a2"]).await;
    waiting(&node, |all| all.len() == 2 && all[0]["state"] == "backoff").await;
    add_reports(&mesh, &node).await;

    assert_has(&failure(outbox(&node, &["move", BOOKS, "report"]).await), "has no subscription");
    assert_has(&failure(outbox(&node, &["move", "chain", "reports"]).await), "no message waits");
    let moved = outbox(&node, &["move", BOOKS, "reports"]).await.ok();
    assert_eq!(moved, "2 messages moved from chain/books to reports/reports\n");
    becomes(&node, "reports/books", BOOKED, "a1 a2").await;
    all_handled(&node).await;
    node.written("outbox-changed", |entry| entry["change"] == "move to reports/reports").await;

    publish(&node, "sales.c", &book("c")).await;
    node.verb(["publish", "sales.d", &book("d"), "--durable"]).await.ok();
    waiting(&node, |all| all.len() == 2).await;
    let said = failure(outbox(&node, &["move", BOOKS, "reports"]).await);
    assert_has(&said, "2 messages left on shop");
    assert_has(&said, "`reports/reports` does not subscribe");
    waiting(&node, |all| all.len() == 2).await;

    // The other group gets a message also if it has dropped that before.
    sql(&node, "reports/books", "ALTER TABLE booked RENAME TO aside").await.ok();
    sell(&node, &["a3"]).await;
    prints(&node, &["outbox", "waiting", "reports"], "sales.a", true).await;
    outbox(&node, &["drop", "reports", "--waiting"]).await.ok();
    sql(&node, "reports/books", "ALTER TABLE aside RENAME TO booked").await.ok();
    assert_has(&outbox(&node, &["move", BOOKS, "reports"]).await.stdout, "1 message moved");
    becomes(&node, "reports/books", BOOKED, "a1 a2 a3").await;
}

#[tokio::test]
async fn a_new_subscriber_does_not_take_the_messages_that_wait_behind_a_typing_error() {
    let mesh = TestMesh::new().await;
    let node = alone(&mesh, mesh.node("shop"), ManifestText::new(MANIFEST)).await;
    sell(&node, &["a"]).await;
    becomes(&node, BOOKS, BOOKED, "a").await;
    let typo =
        ManifestText::new(MANIFEST).with(SUBSCRIPTION, &SUBSCRIPTION.replace("sales", "sale"));
    node.apply(&typo.write(&mesh, "chain.toml").await).await.ok();
    sell(&node, &["b"]).await;
    waiting(&node, |all| all.len() == 1).await;

    add_reports(&mesh, &node).await;
    sell(&node, &["c"]).await;
    becomes(&node, "reports/books", BOOKED, "b c").await;
    node.apply(&ManifestText::new(MANIFEST).write(&mesh, "chain.toml").await).await.ok();
    becomes(&node, BOOKS, BOOKED, "a b c").await;
}

#[tokio::test]
async fn a_row_that_no_provider_allows_is_listed_under_its_store() {
    let mesh = TestMesh::new().await;
    let node = alone(&mesh, mesh.node("shop"), ManifestText::new(MANIFEST)).await;
    sell(&node, &["a"]).await;
    let insert =
        "INSERT INTO wattle_outbox VALUES (NULL, 'app', 1, 'former', '', 'sales.a', x'00')";
    sql(&node, "chain/shop", insert).await.ok();
    let listed = prints(&node, &["outbox"], "can't be delivered", true).await;
    assert_has(&listed, "chain/shop");

    sql(&node, "chain/shop", "DELETE FROM wattle_outbox WHERE provider = 'former'").await.ok();
    prints(&node, &["outbox"], "can't be delivered", false).await;
}

#[tokio::test]
async fn no_command_takes_an_unreadable_database_for_an_empty_one() {
    let mesh = TestMesh::new().await;
    let once = format!("{SUBSCRIPTION}\nattempts = 1");
    let manifest = ManifestText::new(MANIFEST).with(SUBSCRIPTION, &once);
    let mut node = alone(&mesh, mesh.node("shop"), manifest).await;
    publish(&node, "sales.a", "INSERT INTO missing VALUES (1)").await;
    prints(&node, &["outbox", "parked"], "missing", true).await;

    node.kill();
    let database = node.data().join("providers/chain/shop/default");
    std::fs::write(database.join("data.sqlite"), [b'x'; 8192]).unwrap();
    for name in ["data.sqlite-wal", "data.sqlite-shm"] {
        _ = std::fs::remove_file(database.join(name));
    }
    node.restart().await;

    let missed = "the messages in chain/shop are not covered";
    for list in [&["outbox"][..], &["outbox", "parked"], &["outbox", "waiting", BOOKS]] {
        prints(&node, list, missed, true).await;
    }
    let listed: Value = outbox(&node, &["parked", "--json"]).await.json();
    assert_eq!(listed["complete"], false, "{listed}");
    for verb in ["retry", "dismiss"] {
        let answer = outbox(&node, &[verb, BOOKS]).await;
        assert_has(&answer.stdout, missed);
        assert_has(&failure(answer), "not all nodes have confirmed");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_single_row_of_a_log_is_shown_skipped_retried_and_dropped() {
    single_messages(true).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_single_message_of_a_node_is_shown_skipped_retried_and_dropped() {
    single_messages(false).await;
}

async fn single_messages(is_in_log: bool) {
    let mesh = TestMesh::new().await;
    let slow = format!("{SUBSCRIPTION}\nattempts = 3\nbackoff = \"1h\"\nmax_backoff = \"1h\"");
    let manifest = ManifestText::new(MANIFEST).with(SUBSCRIPTION, &slow);
    let [mut shop, office] = shop_and_office(&mesh, mesh.node("shop"), manifest).await;
    let poison = |what: &str| format!("INSERT INTO missing VALUES ('{what}')");
    for body in [poison("bad\u{202e}"), book("a"), poison("worse"), book("b")] {
        if is_in_log {
            publish(&shop, "sales.a", &body).await;
        } else {
            shop.verb(["publish", "sales.a", &body, "--durable"]).await.ok();
        }
    }
    let failing = async |count: usize, attempts: u32| -> Vec<String> {
        let is_met = |all: &[Value]| {
            all.len() == count && all[0]["state"] == "backoff" && all[0]["attempts"] == attempts
        };
        waiting(&office, is_met).await.iter().map(|one| one["sequence"].to_string()).collect()
    };
    let one = async |verb: &str, sequence: &str| outbox(&office, &[verb, BOOKS, sequence]).await;

    let listed = failing(4, 1).await;
    assert_has(&outbox(&office, &["waiting", BOOKS]).await.ok(), "next attempt in ");
    assert_has(&one("show", &listed[0]).await.ok(), "VALUES ('bad\\u{202e}')\n");
    let shown: Value = outbox(&office, &["show", BOOKS, &listed[1], "--json"]).await.json();
    assert_eq!(shown["body"], STANDARD.encode(book("a")));
    let id = shown["id"].as_str().unwrap();
    assert_eq!(id.starts_with(&shop.id().to_string()), !is_in_log, "{shown}");
    let operation = format!("show message {}", listed[0]);
    shop.written("store-accessed", |entry| entry["operation"] == *operation).await;
    assert_has(&failure(one("show", "17").await), ", shop ");
    assert_has(&failure(one("retry", &listed[1]).await), &format!("behind message {}", listed[0]));

    // The later messages of a skipped one do not wait for the end of its backoff.
    one("retry", &listed[0]).await.ok();
    failing(4, 2).await;
    one("skip", &listed[0]).await.ok();
    assert_has(&failure(one("skip", &listed[0]).await), "parked already");
    becomes(&office, BOOKS, BOOKED, "a").await;
    failing(2, 1).await;
    assert_has(&failure(one("drop", &listed[2]).await), "was not found on office");
    outbox(&office, &["drop", BOOKS, &listed[2], "--on", "shop"]).await.ok();
    becomes(&office, BOOKS, BOOKED, "a b").await;
    waiting(&office, <[Value]>::is_empty).await;

    // Both changes survive a crash.
    shop.kill();
    shop.restart().await;
    let parked = async |why: &str| -> String {
        prints(&office, &["outbox", "parked"], why, true).await;
        let listed: Value = outbox(&shop, &["parked", "--here", "--json"]).await.json();
        assert_eq!(listed["messages"].as_array().unwrap().len(), 1, "{listed}");
        listed["messages"][0]["sequence"].to_string()
    };
    let skipped = parked("skipped by an operator").await;
    assert_has(&one("show", &skipped).await.ok(), "VALUES ('bad");

    // It is parked again after the attempts of its subscription.
    assert_has(&one("retry", &skipped).await.ok(), "is at the end of its queue");
    for attempts in [1, 2] {
        one("retry", &failing(1, attempts).await[0]).await.ok();
    }
    let failed = parked("missing").await;
    sql(&office, BOOKS, "CREATE TABLE missing (what text)").await.ok();
    one("retry", &failed).await.ok();
    becomes(&office, BOOKS, "SELECT group_concat(substr(what, 1, 3)) FROM missing", "bad").await;

    // A parked message can be deleted too. Its body may be large, and need not be text.
    let body = mesh.write("body", vec![0xff; 500_000]);
    shop.verb(["publish", "sales.a", "--durable", "--file", body.to_str().unwrap()]).await.ok();
    let large = failing(1, 1).await.remove(0);
    assert_has(&one("show", &large).await.ok(), "500000 bytes, in base64\n\n////");
    one("skip", &large).await.ok();
    outbox(&shop, &["drop", BOOKS, &large]).await.ok();
    assert_eq!(outbox(&office, &["parked"]).await.ok(), "nothing is parked\n");
    let change = format!("drop message {large}");
    shop.written("outbox-changed", |entry| entry["change"] == *change).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deployer_reaches_only_the_messages_of_their_apps() {
    let mesh = TestMesh::new().await;
    let at = ports::tcp();
    let up = mesh.node("shop").args(["--api", &at.to_string()]);
    let node = alone(&mesh, up, ManifestText::new(MANIFEST)).await;
    sell(&node, &["a"]).await;
    all_handled(&node).await;
    add_reports(&mesh, &node).await;
    let other = mesh.node("office").start().await;
    meet(&[&node, &other], PATIENCE).await;
    let admin = mesh.admin(&node).await;
    let reporter = Operator::added(&mesh, (&node, &admin), "rita", &["--app", "reports"]).await;
    let token = reporter.token(&node, &[]).await;
    let url = format!("https://{at}#{}", node.id());

    // With a token at the node itself, and with a signature through another node.
    let both_ways = async |args: &[&str], wanted: &str| {
        let args = [&["outbox"], args, &["--on", "shop"]].concat();
        let key = reporter.file();
        let signed = args.iter().map(OsStr::new).chain(["--operator-key".as_ref(), key.as_ref()]);
        for answer in [reporter.verb(&url, &token, &args).await, other.verb(signed).await] {
            assert_eq!(answer.code, Some(1), "{args:?}: {answer:?}");
            assert_has(&(answer.stdout + &answer.stderr), wanted);
        }
    };
    other.knows_admin().await;
    prints(&other, &["operator", "ls"], "rita", true).await;
    both_ways(&["replay", "reports"], "the messages of chain were left out").await;
    both_ways(&["move", "reports", BOOKS], "needs a deployer of `chain`").await;
    for args in [["move", BOOKS, "reports"], ["show", BOOKS, "1"], ["skip", BOOKS, "1"]] {
        both_ways(&args, "deployer").await;
    }
    for verb in ["replay", "dismiss"] {
        both_ways(&[verb, BOOKS], "deployer").await;
    }
    assert!(node.audit("outbox-changed").await.is_empty());

    let replay = ["outbox", "replay", "reports", "--operator-key", admin.to_str().unwrap()];
    assert_eq!(other.verb(replay).await.ok(), "1 message replayed to reports/reports\n");
    becomes(&node, "reports/books", BOOKED, "a").await;
}
