//! A provider's session with its broker follows the manifest, the secrets and the pace of the subscriber.

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use wattle_contracts::id::BrokerName;
use wattle_mesh_core::outbox::MAX_DELIVERED_BODY;
use wattle_tests::manifest::ManifestText;
use wattle_tests::node::meet;
use wattle_tests::requirement::programs;
use wattle_tests::servers::{Server, mosquitto};
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, TestNode, ports};

use crate::brokers::has;

/// The first byte of an MQTT packet that publishes with QoS 0 and retains, and of one with QoS 1.
const RETAINED: u8 = 0x31;
const DURABLE: u8 = 0x32;

/// Mosquitto, which accepts anonymous clients and the user `shop`.
struct Mosquitto {
    server: Server,
}

impl Mosquitto {
    async fn start(mesh: &TestMesh, password: &str) -> Self {
        let passwords = mosquitto::write_password(mesh.folder(), password);
        let config = format!("allow_anonymous true\n{passwords}");
        Self { server: mosquitto::start(mesh.folder(), ports::tcp().port(), &config).await }
    }

    /// Publishes as a device does, and waits until the broker has read everything.
    async fn publish(&self, kind: u8, messages: &[(&str, &str)]) {
        let packet = |first: u8, body: &[u8]| {
            let (mut packet, mut size) = (vec![first], body.len());
            while size > 127 {
                packet.push(u8::try_from(size % 128).unwrap() | 128);
                size /= 128;
            }
            packet.push(u8::try_from(size).unwrap());
            [&packet[..], body].concat()
        };
        let mut stream = TcpStream::connect(("127.0.0.1", self.server.port())).await.unwrap();
        let mut bytes = packet(0x10, b"\0\x04MQTT\x04\x02\0\x3c\0\x06device");
        for ((topic, body), id) in messages.iter().zip(1_u16..) {
            let length = u16::try_from(topic.len()).unwrap().to_be_bytes();
            let id = id.to_be_bytes();
            let id: &[u8] = if kind == DURABLE { &id } else { &[] };
            bytes.extend(packet(
                kind,
                &[&length[..], topic.as_bytes(), id, body.as_bytes()].concat(),
            ));
        }
        // PINGREQ, whose response follows the CONNACK and the PUBACKs.
        bytes.extend([0xc0, 0]);
        stream.write_all(&bytes).await.unwrap();
        let acknowledged = if kind == DURABLE { messages.len() } else { 0 };
        stream.read_exact(&mut vec![0; 4 + 4 * acknowledged + 2]).await.unwrap();
    }

    /// The app `messages` on this broker. `provider` and `ledger` are further lines of those.
    fn manifest(&self, subjects: &str, provider: &str, ledger: &str) -> ManifestText {
        let backend = format!(
            "backend = \"mqtt\"\nsettings = {{ url = \"mqtt://127.0.0.1:{}\" }}",
            self.server.port()
        );
        ManifestText::of_example("messages")
            .with("subjects = [\"notes.>\"]", &format!("{backend}\n{provider}"))
            .with(
                "subjects = [\"notes.>\"]",
                &format!("from = \"news\"\nsubjects = [\"{subjects}\"]"),
            )
            .with("[component.ledger]", &format!("[component.ledger]\n{ledger}"))
    }
}

/// Waits until only `on` is connected for the provider, and no node fails.
async fn is_connected(node: &TestNode, on: &TestNode) {
    eventually(&format!("{} is connected", on.name()), PATIENCE, async || {
        let apps = node.api("/v1/apps").await;
        let providers = apps["apps"][0]["providers"].as_array().cloned().unwrap_or_default();
        let is_it = |provider: &serde_json::Value| {
            provider["connected"] == serde_json::json!([on.id()])
                && provider["failing"].as_object().is_none_or(|failing| failing.is_empty())
        };
        holds(providers.iter().any(is_it), providers)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_burst_waits_for_a_slow_subscriber_and_drops_are_counted() {
    const DEVICES: usize = 1_500;
    if !programs(
        "a_burst_waits_for_a_slow_subscriber_and_drops_are_counted",
        &["mosquitto", "mosquitto_passwd"],
    ) {
        return;
    }
    let mesh = TestMesh::new().await;
    let broker = Mosquitto::start(&mesh, "secret").await;
    let topics: Vec<_> = (0..DEVICES).map(|number| format!("state/device{number}")).collect();
    let states: Vec<_> = topics.iter().map(|topic| (&**topic, "on")).collect();
    broker.publish(RETAINED, &states).await;
    let node = mesh.node("a").start().await;
    let manifest = broker.manifest("state.>", "", "limits = { concurrency = 8 }");
    node.apply(&manifest.write(&mesh, "app.toml").await).await.ok();
    eventually("all retained values are handled", PATIENCE, async || {
        let entries = node.call("messages/ledger", "entries", "1, 10000").await;
        let handled = entries.map_err(|failure| failure.error)?.matches("state.device").count();
        holds(handled == DEVICES, handled)
    })
    .await;

    // MQTT's `state/#` also matches `state`.
    let deep = format!("state{}", "/a".repeat(16));
    let large = "x".repeat(600_000);
    broker.publish(RETAINED, &[("state/large", &large), (&deep, "on"), ("state", "on")]).await;
    let metrics = eventually("all three are dropped", PATIENCE, async || {
        let metrics = node.metrics().await;
        holds(metrics.counter("messages_dropped") == 3, &metrics).map(|()| metrics)
    })
    .await;
    for reason in ["too_large", "invalid_subject", "unsubscribed"] {
        let name = format!("messages_dropped{{provider=\"messages/news\",reason=\"{reason}\"}}");
        assert_eq!(metrics.counter(&name), 1);
    }
    assert_eq!(metrics.counter("messages_live_lost"), 0);
    node.has_logged("dropped a message from a broker").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_durable_message_that_cannot_be_delivered_is_parked_and_holds_up_no_other() {
    let name = "a_durable_message_that_cannot_be_delivered_is_parked_and_holds_up_no_other";
    if !programs(name, &["mosquitto", "mosquitto_passwd"]) {
        return;
    }
    let mesh = TestMesh::new().await;
    let broker = Mosquitto::start(&mesh, "secret").await;
    let (mut a, b) = (mesh.node("a").start().await, mesh.node("b").start().await);
    meet(&[&a, &b], PATIENCE).await;
    let (on_a, on_b) = ("on = { name = \"a\" }", "on = { name = \"b\" }");
    let manifest = |provider: &str, ledger| {
        broker.manifest("hall.>", provider, ledger).on("provider.book", "b")
    };
    a.apply(&manifest(on_a, on_b).write(&mesh, "app.toml").await).await.ok();
    is_connected(&a, &a).await;

    // The ledger records such a body as `x`.
    let body = |size: usize| format!("large {}1", "0".repeat(size - "large 1".len()));
    let deep = format!("hall{}", "/a".repeat(16));
    let messages = [
        ("hall/camera", &*body(2_000_000)),
        (&deep, "deep"),
        ("hall/camera", &body(MAX_DELIVERED_BODY)),
        ("hall/camera", "after"),
    ];
    broker.publish(DURABLE, &messages).await;
    has(&b, "messages", &["hall.camera after", "hall.camera x"]).await;

    // A message that exceeds its provider's whole queue would wait for room forever.
    let small_queue = format!("{on_a}\nmax_size = \"100KiB\"");
    a.apply(&manifest(&small_queue, on_a).write(&mesh, "app.toml").await).await.ok();
    broker.publish(DURABLE, &[("hall/scan", &body(200_000)), ("hall/scan", "after")]).await;
    has(&b, "messages", &["hall.camera after", "hall.camera x", "hall.scan after"]).await;

    // After a crash, the broker could repeat the last messages.
    assert!(a.stop(PATIENCE).await.success());
    a.restart().await;
    let parked = a.verb(["message", "outbox", "parked", "--here"]).await.ok();
    for why in ["has 2000000 bytes", &deep, "raise the provider's `max_size`"] {
        assert_eq!(parked.matches(why).count(), 1, "{why}: {parked}");
    }

    // The subscriber is on this node now, so no frame limits the size.
    let said = a.verb(["message", "outbox", "retry", "messages", "--here"]).await.ok();
    assert!(said.starts_with("3 of"), "{said}");
    let shortened = BrokerName::of_topic(&deep).subject;
    let all = [
        &*format!("{shortened} deep"),
        "hall.camera after",
        "hall.camera x",
        "hall.camera x",
        "hall.scan after",
        "hall.scan x",
    ];
    has(&b, "messages", &all).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_durable_message_without_a_subscriber_goes_to_a_later_one() {
    let name = "a_durable_message_without_a_subscriber_goes_to_a_later_one";
    if !programs(name, &["mosquitto", "mosquitto_passwd"]) {
        return;
    }
    let mesh = TestMesh::new().await;
    let broker = Mosquitto::start(&mesh, "secret").await;
    let node = mesh.node("a").start().await;
    node.apply(&broker.manifest("notes.>", "", "").write(&mesh, "app.toml").await).await.ok();
    is_connected(&node, &node).await;

    // MQTT's `notes/#` also matches `notes`.
    broker.publish(DURABLE, &[("notes", "unclaimed"), ("notes/a", "claimed")]).await;
    has(&node, "messages", &["notes.a claimed"]).await;
    let wider = broker.manifest("notes.>\", \"notes", "", "");
    node.apply(&wider.write(&mesh, "app.toml").await).await.ok();
    has(&node, "messages", &["notes unclaimed", "notes.a claimed"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_retried_body_that_fits_into_no_frame_is_parked_again() {
    let name = "a_retried_body_that_fits_into_no_frame_is_parked_again";
    if !programs(name, &["mosquitto", "mosquitto_passwd"]) {
        return;
    }
    let mesh = TestMesh::new().await;
    let broker = Mosquitto::start(&mesh, "secret").await;
    let (a, b) = (mesh.node("a").start().await, mesh.node("b").start().await);
    meet(&[&a, &b], PATIENCE).await;
    let manifest = broker.manifest("hall.>", "on = { name = \"a\" }", "on = { name = \"b\" }");
    a.apply(&manifest.on("provider.book", "b").write(&mesh, "app.toml").await).await.ok();
    is_connected(&a, &a).await;
    let is_parked = async |why: &str| {
        eventually("it is parked", PATIENCE, async || {
            let parked = a.verb(["message", "outbox", "parked", "--here"]).await.ok();
            holds(parked.contains(why), parked)
        })
        .await;
    };

    let why = format!("its body has 2000000 bytes, but at most {MAX_DELIVERED_BODY} ");
    broker.publish(DURABLE, &[("hall/a", &*"x".repeat(2_000_000))]).await;
    is_parked(&why).await;

    a.verb(["message", "outbox", "retry", "messages", "--here"]).await.ok();
    broker.publish(DURABLE, &[("hall/a", "after")]).await;
    is_parked(&format!("rejected: {why}")).await;
    has(&b, "messages", &["hall.a after"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_long_name_is_parked_even_if_its_pattern_spells_out_its_longest_level() {
    let name = "a_long_name_is_parked_even_if_its_pattern_spells_out_its_longest_level";
    if !programs(name, &["mosquitto", "mosquitto_passwd"]) {
        return;
    }
    let mesh = TestMesh::new().await;
    let broker = Mosquitto::start(&mesh, "secret").await;
    let node = mesh.node("a").start().await;
    let tenant = "t".repeat(50);
    let manifest = broker.manifest(&format!("{tenant}.>"), "", "");
    node.apply(&manifest.write(&mesh, "app.toml").await).await.ok();
    is_connected(&node, &node).await;

    let topic = format!("{tenant}/{}", vec!["a".repeat(36); 6].join("/"));
    broker.publish(DURABLE, &[(&*topic, "long")]).await;
    eventually("it is parked", PATIENCE, async || {
        let parked = node.verb(["message", "outbox", "parked"]).await.ok();
        holds(parked.contains(&topic), parked)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn messages_wait_at_the_broker_while_there_is_no_room_to_park_one() {
    let name = "messages_wait_at_the_broker_while_there_is_no_room_to_park_one";
    if !programs(name, &["mosquitto", "mosquitto_passwd"]) {
        return;
    }
    let mesh = TestMesh::new().await;
    let broker = Mosquitto::start(&mesh, "secret").await;
    let node = mesh.node("a").args(["--outbox-size", "1"]).start().await;
    node.apply(&broker.manifest("hall.>", "", "").write(&mesh, "app.toml").await).await.ok();
    is_connected(&node, &node).await;

    let large = "x".repeat(2_000_000);
    let messages = [("hall/a", &*large), ("hall/a", "1"), ("hall/a", &large), ("hall/a", "2")];
    broker.publish(DURABLE, &messages).await;
    eventually("the provider shows as failing", PATIENCE, async || {
        let apps = node.verb(["apps"]).await.ok();
        let parked = node.verb(["message", "outbox", "parked"]).await.ok();
        holds(apps.contains("no room to park") && parked.contains("2000000"), apps + &parked)
    })
    .await;
    has(&node, "messages", &["hall.a 1"]).await;

    node.verb(["message", "outbox", "drop", "messages"]).await.ok();
    has(&node, "messages", &["hall.a 1", "hall.a 2"]).await;
    is_connected(&node, &node).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_session_follows_updates_rollbacks_secrets_and_removal() {
    if !programs(
        "a_session_follows_updates_rollbacks_secrets_and_removal",
        &["mosquitto", "mosquitto_passwd"],
    ) {
        return;
    }
    let mesh = TestMesh::new().await;
    let mut broker = Mosquitto::start(&mesh, "first").await;
    let (a, b) = (mesh.node("a").start().await, mesh.node("b").start().await);
    meet(&[&a, &b], PATIENCE).await;
    let (on_a, on_b) = ("on = { name = \"a\" }", "on = { name = \"b\" }");
    let apply =
        async |manifest: ManifestText| a.apply(&manifest.write(&mesh, "app.toml").await).await;
    apply(broker.manifest("hall.>", on_a, on_a)).await.ok();
    is_connected(&a, &a).await;

    // The node that takes the session over has never subscribed to the old pattern.
    apply(broker.manifest("hall.heat", on_b, on_a)).await.ok();
    is_connected(&a, &b).await;
    broker.publish(DURABLE, &[("hall/light", "0"), ("hall/heat", "1"), ("hall/heat", "2")]).await;
    has(&a, "messages", &["hall.heat 1", "hall.heat 2"]).await;
    assert_eq!(b.metrics().await.counter("messages_dropped"), 0);

    // After a rollback, the previous subjects count again.
    let broken = format!("{on_a}\nconfig = {{ host = {{ from_node = \"missing\" }} }}");
    let why =
        apply(broker.manifest("yard.>", on_b, &broken).and("\n[update]\ndeadline = \"3s\"\n"))
            .await
            .refused();
    assert!(why.contains("rolled back"), "{why}");
    eventually("a message is handled again", PATIENCE, async || {
        broker.publish(DURABLE, &[("hall/heat", "3")]).await;
        let entries = a
            .call("messages/ledger", "entries", "1, 100")
            .await
            .map_err(|failure| failure.error)?;
        holds(entries.contains("hall.heat 3"), entries)
    })
    .await;

    // The subscriptions go with the app. The rollback began a new session, of which `a` learns by gossip.
    is_connected(&a, &b).await;
    let said = a.verb(["rm", "messages"]).await.ok();
    assert!(said.contains("are deleted from the broker"), "{said}");
    b.has_logged("deleted the subscriptions of a removed provider").await;

    // `apply` names the failure of another node, and a rotated secret ends it.
    let with_user =
        broker.manifest("hall.heat", on_b, on_a).with("url = ", "username = \"shop\", url = ");
    let said = apply(with_user).await.ok();
    assert!(said.contains("provider `news` on"), "{said}");
    for password in ["first", "second"] {
        let file = mesh.write("password", password);
        a.verb(["secret", "put", "messages/news", "password", "--file", file.to_str().unwrap()])
            .await
            .ok();
        if password == "second" {
            mosquitto::write_password(mesh.folder(), password);
            broker.server.restart().await;
        }
        eventually("a message arrives", PATIENCE, async || {
            broker.publish(DURABLE, &[("hall/heat", password)]).await;
            let entries = a
                .call("messages/ledger", "entries", "1, 1000")
                .await
                .map_err(|failure| failure.error)?;
            holds(entries.contains(password), entries)
        })
        .await;
    }

    // A secret that can't be used leaves the connection alone, and shows until it is removed.
    let file = mesh.write("authority", "not a certificate");
    let file = file.to_str().unwrap();
    let changes: [(&[&str], bool); 2] = [
        (&["secret", "put", "messages/news", "authority", "--file", file], true),
        (&["secret", "rm", "messages/news", "authority"], false),
    ];
    for (command, is_shown) in changes {
        a.verb(command.iter().copied()).await.ok();
        eventually("`apps` follows the secret", PATIENCE, async || {
            let apps = a.verb(["apps"]).await.ok();
            holds(apps.contains("previous secrets") == is_shown, apps)
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_site_has_its_own_session_and_its_messages_stay_there() {
    let name = "each_site_has_its_own_session_and_its_messages_stay_there";
    if !programs(name, &["mosquitto", "mosquitto_passwd"]) {
        return;
    }
    let mesh = TestMesh::new().await;
    let broker = Mosquitto::start(&mesh, "secret").await;
    let north = mesh.node("north").label("cell", "north").start().await;
    let south = mesh.node("south").label("cell", "south").start().await;
    meet(&[&north, &south], PATIENCE).await;
    let manifest = broker.manifest("hall.>", "per = \"cell\"", "per = \"cell\"");
    let manifest = manifest.on("component.announcer", "north").on("provider.book", "north");
    north.apply(&manifest.write(&mesh, "app.toml").await).await.ok();
    // A node announces its provider once it is connected and subscribed.
    eventually("both sites are connected", PATIENCE, async || {
        let nodes = north.api("/v1/nodes").await;
        let is_connected =
            |node: &&serde_json::Value| node["runs"].to_string().contains("messages/news");
        holds(
            nodes["nodes"].as_array().unwrap().iter().filter(is_connected).count() == 2,
            nodes.clone(),
        )
    })
    .await;
    broker.publish(DURABLE, &[("hall/light", "on")]).await;
    north.call("messages/announcer", "keep", "\"hall.heat\", \"2\"").await.unwrap();
    // Both sites use one server here, so each gets both messages from it. North also handles the one that it sends.
    for (node, expected) in [(&south, 2), (&north, 3)] {
        eventually("each site has handled its own copies", PATIENCE, async || {
            let metrics = node.metrics().await;
            let counts =
                ["messages_handled", "messages_acknowledged"].map(|name| metrics.counter(name));
            holds(counts == [expected; 2], counts)
        })
        .await;
    }
}
