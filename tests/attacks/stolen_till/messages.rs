//! Messages in the name of another site or app, with another's ids, and for another's subscribers.

use async_nats::jetstream::{self, stream};
use wattle_contracts::call::{Encoding, ErrorKind, Relay, Source};
use wattle_contracts::id::{Digest, NodeId};
use wattle_contracts::message::{Delivery, Envelope, FromLog, LiveMessage, MessageId, Stamp};
use wattle_contracts::record::RecordKey;
use wattle_contracts::wire;
use wattle_mesh_core::outbox::{CONTRACT, WRAPPED_DELIVERY_FUNCTION};
use wattle_mesh_net::{Declaration, Runs};
use wattle_tests::command::Answer;
use wattle_tests::manifest::ManifestText;
use wattle_tests::requirement::programs;
use wattle_tests::servers::nats;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestNode, ports};

use super::Chain;
use crate::liar::rule;

/// Each message is a script for its handler. No node may run `auditor`.
const APP: &str = r#"app = "chain"
private = true

[component.office]
wasm = "dispatcher.wasm"
on = { cell = "hq" }
uses = ["books", "prices"]

[component.till]
wasm = "dispatcher.wasm"
on = { role = "till", cell = ["north", "south"] }
per = "cell"
uses = ["shop", "sales"]

[component.scanner]
wasm = "clerk.wasm"
on = { role = "till" }
per = "cell"
uses = ["shop", "lanes"]

[component.lane]
wasm = "dispatcher.wasm"
on = { cell = "hq" }
per = "cell"

[component.auditor]
wasm = "dispatcher.wasm"
on = { role = "auditor" }

[provider.books]
contract = "wattle:sql"
on = { cell = "hq" }

[provider.shop]
contract = "wattle:sql"
on = { role = "till" }
per = "cell"

[provider.prices]
contract = "wattle:messaging"
subjects = ["prices.>", "audits"]

[provider.lanes]
contract = "wattle:messaging"
subjects = ["lanes"]

[provider.sales]
contract = "wattle:messaging"
subjects = ["sales.{site}"]
outbox = "shop"

[[subscribe]]
component = "office"
subjects = ["sales.*", "prices.>"]
inbox = "books"

[[subscribe]]
component = "auditor"
subjects = ["audits"]
group = "audits"

[[subscribe]]
component = "lane"
subjects = ["lanes"]
group = "lanes"
"#;

/// Only `south` connects to the broker at `URL`.
const BROKER_APP: &str = r#"app = "chain"

[component.office]
wasm = "dispatcher.wasm"
on = { cell = "hq" }
uses = ["books"]

[provider.books]
contract = "wattle:sql"
on = { cell = "hq" }

[provider.scales]
contract = "wattle:messaging"
backend = "nats"
settings = { url = "URL", stream = "ALL" }
on = { cell = "south" }

[[bridge]]
to = "scales"
subjects = ["scale.out"]

[[bridge]]
from = "scales"
subjects = ["scale.bridged"]

[[subscribe]]
component = "office"
subjects = ["scale.bridged"]

[[subscribe]]
component = "office"
from = "scales"
subjects = ["scale.direct"]
group = "direct"
"#;

/// The body of a message whose handler notes `what`, with the site that it is told.
fn note(what: &str) -> String {
    format!("INSERT INTO seen VALUES ('{what}@$origin')")
}

async fn apply(chain: &Chain, text: &str) -> Answer {
    let file = ManifestText::new(text).write(&chain.mesh, "app.toml").await;
    chain
        .as_admin(&chain.office, &["apply", file.to_str().unwrap(), "--at-once", "--wait", "0"])
        .await
}

/// Runs a script until its result or its error contains `expected`.
async fn run(
    chain: &Chain,
    node: &TestNode,
    component: &str,
    script: &str,
    expected: &str,
) -> String {
    eventually(script, PATIENCE, async || {
        let answer =
            chain.as_admin(node, &["call", component, "run", &format!("\"{script}\"")]).await;
        holds(answer.stdout.contains(expected) || answer.stderr.contains(expected), &answer)
            .map(|()| answer.stdout)
    })
    .await
}

async fn prints(chain: &Chain, node: &TestNode, command: &[&str], expected: &str) {
    eventually(expected, PATIENCE, async || {
        let answer = chain.as_admin(node, command).await;
        holds(answer.stdout.contains(expected), answer)
    })
    .await;
}

async fn has_seen(chain: &Chain, expected: &str) {
    let query = "SELECT '[' || group_concat(what, ' ') || ']' FROM seen";
    prints(chain, &chain.office, &["sql", "chain/books", "--csv", query], &format!("[{expected}]"))
        .await;
}

/// Adds a row to an outbox of `south` by SQL, and waits until it is settled.
async fn insert_row(chain: &Chain, store: &str, sequence: u64, what: &str) {
    let body = note(what).replace('\'', "''");
    let insert = format!(
        "INSERT INTO wattle_outbox VALUES (NULL, 'import', {sequence}, 'sales', '', 'sales.south', CAST('{body}' AS blob))"
    );
    chain.as_admin(&chain.south, &["sql", store, "--cell", "south", &insert]).await.ok();

    let waiting = "SELECT count(*) || ' wait' FROM wattle_outbox";
    prints(chain, &chain.south, &["sql", store, "--cell", "south", waiting], "0 wait").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_publishes_and_receives_only_the_messages_of_its_own_site() {
    let chain = &Chain::start().await;
    let Chain { office, south, liar, .. } = chain;
    let honest: NodeId = south.id().parse().unwrap();
    apply(chain, APP).await.ok();
    run(chain, office, "chain/office", "CREATE TABLE IF NOT EXISTS seen (what text)", "ok(").await;

    let sell = async |what: &str| {
        run(chain, south, "chain/till", &format!("send hq sales.south {}", note(what)), "ok(").await
    };
    let sold = sell("first").await;
    let writer: NodeId = sold.split(['"', '/']).nth(1).unwrap().parse().unwrap();
    has_seen(chain, "first@south").await;

    // An honest node refuses at once what the office would refuse.
    run(chain, south, "chain/till", "send hq sales.north x", "`{site}` is `south`").await;
    for subject in ["sales.north", "prices.tea"] {
        let said = chain.as_admin(south, &["publish", subject, "x", "--durable"]).await.refused();
        assert!(said.contains("publish at a central site"), "{said}");
    }

    let call = async |function: &str, payload: Vec<u8>, relay: Option<Relay>| {
        let route = ("chain/office", CONTRACT, function);
        liar.call(office, Source::Messages, route, Encoding::Message, payload, relay).await
    };
    let deliver = async |subject: &str, body: Vec<u8>| {
        let delivery = Delivery {
            publisher: liar.mesh.node_id(),
            first: None,
            group: "chain/chain".parse().unwrap(),
            floor: 0,
            subject: subject.parse().unwrap(),
            messages: vec![(1, body)],
            proof: None,
        };
        call(WRAPPED_DELIVERY_FUNCTION, wire::encode(&delivery).unwrap(), None).await
    };
    let forged = || note("forged").into_bytes();
    let from_log = |log: FromLog| Envelope { log: Some(log), ..Envelope::default() }.wrap(forged());

    // Another site's subject, the office's, and its own with a false origin.
    for subject in ["sales.south", "prices.tea"] {
        assert_eq!(rule(deliver(subject, forged()).await), "subject");
    }
    let of_south = FromLog { site: Some("south".parse().unwrap()), ..FromLog::default() };
    assert_eq!(rule(deliver("sales.north", from_log(of_south)).await), "site");
    let passed_on = Envelope { published_by: Some(honest), ..Envelope::default() };
    assert_eq!(rule(deliver("sales.south", passed_on.wrap(forged())).await), "speaker");
    let of_app = Envelope { app: Some("other".parse().unwrap()), ..Envelope::default() };
    let refusal = deliver("sales.north", of_app.wrap(forged())).await.unwrap_err();
    assert!(refusal.message.contains("is `private`"), "{refusal}");

    // The ids of south's database, of its node, and of that node's log.
    for publisher in
        [writer, honest, Stamp::publisher_on_node(honest, &"chain/sales".parse().unwrap())]
    {
        let id = MessageId { publisher, sequence: 2 };
        let stamp = Stamp { id, floor: 2, deadline: None, is_again: false };
        assert_eq!(rule(deliver("sales.north", stamp.wrap(&forged())).await), "speaker");
        let bookmark = FromLog { bookmark: Some(id), ..FromLog::default() };
        assert_eq!(rule(deliver("sales.north", from_log(bookmark)).await), "speaker");
    }

    // Live messages and requests, in the form of each version, and as if they were relayed from south.
    let live = LiveMessage { subject: "sales.south".parse().unwrap(), body: forged() };
    let live = wire::encode(&live).unwrap();
    for function in ["handle-live", "handle-live!@chain", "handle-request", "handle-request!"] {
        assert_eq!(rule(call(function, live.clone(), None).await), "subject");
        let relay =
            Relay { to: office.id().parse().unwrap(), call: 1, path: vec![honest], proof: None };
        let relayed = call(function, live.clone(), Some(relay)).await;
        assert_eq!(relayed.unwrap_err().kind, ErrorKind::NotAllowed);
    }
    let denied = office.written("call-denied", |entry| entry["from"] == liar.id()).await;
    assert!(denied["why"].to_string().contains("sales.south"), "{denied}");

    // A subject that is for its own site does not reach the instance of another, by whichever label it names that.
    let local = LiveMessage { subject: "lanes".parse().unwrap(), body: b"SELECT 1".to_vec() };
    for function in ["handle-live:cell=hq", "handle-live:name=office"] {
        let route = ("chain/lane", CONTRACT, function);
        let payload = wire::encode(&local).unwrap();
        assert_eq!(
            rule(
                liar.call(office, Source::Messages, route, Encoding::Message, payload, None).await
            ),
            "subject"
        );
    }

    // Its own sale counts, and so do south's next ones: a row, a scheduled one, and an operator's two.
    deliver("sales.north", note("own-$app").into_bytes()).await.unwrap();
    sell("second").await;
    let mut seen = "first@south own-chain@north second@south".to_owned();
    has_seen(chain, &seen).await;
    let later = format!("\"schedule key +1 sales.south {}\"", note("more"));
    for command in [
        &["call", "chain/till", "run", &later][..],
        &["publish", "sales.south", &note("more"), "--durable"],
        &["publish", "sales.south", &note("more")],
    ] {
        chain.as_admin(south, command).await.ok();
        seen += " more@south";
        has_seen(chain, &seen).await;
    }

    // It guesses the ids of rows that south's app writes by itself, and uses up only its own. A repeated row counts once.
    let publisher = NodeId::from_bytes(*Digest::of(b"outbox chain import").as_bytes());
    for sequence in [1, 61] {
        let stamp = Stamp {
            id: MessageId { publisher, sequence },
            floor: sequence,
            deadline: None,
            is_again: false,
        };
        let log = FromLog {
            inbox: Some("chain/books".into()),
            retained_from: sequence,
            ..FromLog::default()
        };
        let envelope = Envelope { log: Some(log), ..Envelope::default() };
        deliver("sales.north", envelope.wrap(stamp.wrap(note("guess").as_bytes()))).await.unwrap();
        seen += " guess@north";
    }
    for (sequence, what) in [(1, "row"), (1, "again"), (2, "$app")] {
        insert_row(chain, "chain/shop", sequence, what).await;
    }
    seen += " row@south chain@south";
    has_seen(chain, &seen).await;

    // It announces a subscriber that it may not run, and is sent nothing.
    liar.knows(office, 1).await;
    let key = RecordKey::App("chain".parse().unwrap());
    let app = liar.mesh.records().get(&key).unwrap().version.at;
    let components = [("chain/auditor".parse().unwrap(), Declaration { app, config: 0 })].into();
    liar.mesh.say_runs(&Runs { components, ..Runs::default() }).unwrap();
    eventually("the office has heard it", PATIENCE, async || {
        let nodes = office.nodes().await;
        holds(nodes.get(&liar.id()).is_some_and(|node| !node.runs.is_empty()), nodes)
    })
    .await;
    chain.as_admin(office, &["publish", "audits", "secret", "--durable"]).await.ok();
    prints(chain, office, &["outbox"], "no reachable node runs its subscriber").await;

    // Another app can have neither its subjects nor, in turn, take them away.
    let other =
        "app = \"other\"\n[provider.all]\ncontract = \"wattle:messaging\"\nsubjects = [\">\"]\n";
    let said = apply(chain, other).await.refused();
    assert!(said.contains("`chain` keeps to itself"), "{said}");
    apply(chain, &APP.replace("private = true", "")).await.ok();
    let said = apply(chain, &format!("private = true\n{other}")).await.refused();
    assert!(said.contains("can't be `private`"), "{said}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_message_whose_grant_is_gone_waits_at_its_sender_until_that_returns() {
    let chain = &Chain::start().await;
    let Chain { office, south, .. } = chain;
    let granted = APP.replace("\"sales.{site}\"", "\"sales.{site}\", \"sales.all\"");
    apply(chain, &granted).await.ok();
    run(chain, south, "chain/till", "SELECT 1", "ok(").await;

    // Its handler fails until the table exists.
    chain.as_admin(south, &["publish", "sales.all", &note("old"), "--durable"]).await.ok();
    let narrowed = apply(chain, APP).await.ok();
    assert!(narrowed.contains("may lose subjects"), "{narrowed:?}");
    prints(chain, south, &["outbox"], "the message is refused").await;
    run(chain, office, "chain/office", "CREATE TABLE IF NOT EXISTS seen (what text)", "ok(").await;
    chain.as_admin(south, &["publish", "sales.south", &note("new"), "--durable"]).await.ok();
    has_seen(chain, "new@south").await;

    apply(chain, &granted).await.ok();
    has_seen(chain, "new@south old@south").await;

    // The inbox still recognizes an app's own row when its database is restored under another name.
    run(chain, south, "chain/till", "send hq sales.south SELECT 1", "ok(").await;
    insert_row(chain, "chain/shop", 1, "row").await;
    // Like a backup from before the log's first write, this one does not name its store.
    let forget = "DELETE FROM wattle_outbox_state WHERE name = 'store'";
    chain.as_admin(south, &["sql", "chain/shop", "--cell", "south", forget]).await.ok();
    let file = chain.mesh.folder().join("shop.backup");
    let file = file.to_str().unwrap();
    chain.as_admin(south, &["store", "backup", "chain/shop", file, "--cell", "south"]).await.ok();
    // The former store has no say in the ids after the backup.
    insert_row(chain, "chain/shop", 2, "late").await;
    let kiosk =
        "[provider.kiosk]\ncontract = \"wattle:sql\"\non = { cell = \"south\" }\nper = \"cell\"\n";
    apply(
        chain,
        &(granted
            .replace("outbox = \"shop\"", "outbox = \"kiosk\"")
            .replace("\"shop\", \"sales\"", "\"kiosk\", \"sales\"")
            + kiosk),
    )
    .await
    .ok();
    prints(chain, south, &["sql", "chain/kiosk", "--cell", "south", "SELECT 'ready'"], "ready")
        .await;
    chain
        .as_admin(south, &["store", "restore", file, "chain/kiosk", "--cell", "south", "--replace"])
        .await
        .ok();
    insert_row(chain, "chain/kiosk", 1, "again").await;
    insert_row(chain, "chain/kiosk", 2, "next").await;
    has_seen(chain, "new@south old@south row@south late@south next@south").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_row_in_an_outbox_of_the_office_cannot_use_up_the_ids_of_a_shop() {
    const EVENTS: &str = r#"
[provider.events]
contract = "wattle:messaging"
subjects = ["prices.changed"]
outbox = "journal"

[provider.journal]
contract = "wattle:sql"
on = { cell = "hq" }
"#;
    let chain = &Chain::start().await;
    let Chain { office, south, .. } = chain;
    let open = APP.to_owned() + EVENTS;
    apply(chain, &open).await.ok();
    run(chain, office, "chain/office", "CREATE TABLE IF NOT EXISTS seen (what text)", "ok(").await;

    let sell = async |what: &str| {
        run(chain, south, "chain/till", &format!("send hq sales.south {}", note(what)), "ok(").await
    };
    sell("first").await;
    has_seen(chain, "first@south").await;
    let writers =
        "SELECT writer FROM wattle_outbox UNION SELECT writer FROM wattle_outbox_retained";
    let writer = eventually("the shop's log has its tables", PATIENCE, async || {
        let rows = chain.as_admin(south, &["sql", "chain/shop", "--csv", writers]).await;
        rows.stdout.lines().nth(1).map(str::to_owned).ok_or(format!("{rows:?}"))
    })
    .await;

    // The journal has no `writers`, so a till with a link to it could run the same statements.
    let insert = async |writer: &str, sequence: u64, what: &str| {
        let body = note(what).replace('\'', "''");
        let script = format!(
            "CREATE TABLE IF NOT EXISTS wattle_outbox (position integer PRIMARY KEY AUTOINCREMENT, writer text, \
               sequence integer, provider text, site text, subject text, body blob, UNIQUE (writer, sequence)); \
             INSERT INTO wattle_outbox VALUES (NULL, '{writer}', {sequence}, 'events', 'cell=south', 'prices.changed', \
               CAST('{body}' AS blob))"
        );
        chain.as_admin(office, &["sql", "chain/journal", &script]).await.ok();
    };
    prints(chain, office, &["sql", "chain/journal", "SELECT 'ready'"], "ready").await;
    insert("import", 1, "unproven").await;
    has_seen(chain, "first@south unproven@").await;

    insert(&writer, 2, "forged").await;
    prints(chain, office, &["outbox"], "its id belongs to another store").await;

    // With `writers`, a row proves its site again. The one that was forged before stays refused.
    apply(chain, &(open + "writers = { cell = \"hq\" }\n")).await.ok();
    sell("second").await;
    has_seen(chain, "first@south unproven@ second@south").await;

    let withdraw = "DELETE FROM wattle_outbox WHERE sequence = 2 RETURNING 'withdrawn'";
    prints(chain, office, &["sql", "chain/journal", withdraw], "withdrawn").await;
    insert("import", 2, "proven").await;
    has_seen(chain, "first@south unproven@ second@south proven@south").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_broker_of_a_site_still_exchanges_messages_with_the_office() {
    if !programs("the_broker_of_a_site_still_exchanges_messages_with_the_office", &["nats-server"])
    {
        return;
    }
    let chain = &Chain::start().await;
    let server = nats::start(chain.mesh.folder(), ports::tcp().port(), nats::JETSTREAM).await;
    let url = format!("nats://127.0.0.1:{}", server.port());
    let client = server.until("accept a client", async || async_nats::connect(&url).await).await;
    let broker = jetstream::new(client);
    let config = stream::Config {
        name: "ALL".into(),
        subjects: vec!["scale.>".into()],
        ..stream::Config::default()
    };
    let mut kept = broker.create_stream(config).await.unwrap();

    apply(chain, &BROKER_APP.replace("URL", &url)).await.ok();
    run(chain, &chain.office, "chain/office", "CREATE TABLE IF NOT EXISTS seen (what text)", "ok(")
        .await;
    chain.as_admin(&chain.office, &["publish", "scale.out", "tare", "--durable"]).await.ok();
    eventually("south has subscribed, and passed the message on", PATIENCE, async || {
        let state = &kept.info().await.unwrap().state;
        let counts = (state.messages, state.consumer_count);
        holds(counts == (1, 2), counts)
    })
    .await;

    broker.publish("scale.bridged", note("bridged").into()).await.unwrap().await.unwrap();
    has_seen(chain, "bridged@south").await;
    broker.publish("scale.direct", note("$app").into()).await.unwrap().await.unwrap();
    has_seen(chain, "bridged@south chain@south").await;
}
