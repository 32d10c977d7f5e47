//! AMQP, on RabbitMQ.

mod publisher;

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use lapin::options::{QueueBindOptions, QueueDeclareOptions};
use lapin::types::{AMQPValue, FieldTable};
use lapin::{Channel, Connection, ConnectionProperties};
use serde_json::json;
use wattle_tests::authority::TestAuthority;

use self::publisher::{RawPublisher, long, short};
use super::subscriptions::{durable, received, refused_subscription_is_reported};
use super::*;
use crate::backends::AMQP;

/// The server's own script. The one in Debian's `PATH` runs it as another user, in system folders.
const PROGRAM: &str = "/usr/lib/rabbitmq/bin/rabbitmq-server";

/// The name of the server's Erlang node. Each server has its own epmd, so all can have the same.
const NODE: &str = "wattle@localhost";

/// RabbitMQ, with the program by which Erlang's nodes find each other. Both end with the test.
pub(crate) struct RabbitMq {
    server: Server,
    epmd: Server,
    folder: PathBuf,
    pub(crate) plain_port: u16,
    authority: TestAuthority,
}

impl RabbitMq {
    /// Starts a server that accepts `shop` with the password `secret`, and keeps all its files in `folder`. The user
    /// of the client certificate may not use subjects that begin with `denied` on the exchange `goods`.
    pub(crate) async fn start(folder: &Path) -> Option<Self> {
        if !Path::new(PROGRAM).is_file() {
            left_out(
                "messages over AMQP",
                "this machine has no rabbitmq-server (cargo xtask setup)",
            );
            return None;
        }

        let [epmd_port, distribution_port, plain_port, tls_port] =
            [(); 4].map(|()| ports::tcp().port());
        let mut epmd = servers::command("epmd");
        epmd.args(["-port", &epmd_port.to_string(), "-address", "127.0.0.1"]);
        let epmd = Server::start("epmd", epmd, folder, &[epmd_port]).await;

        let authority = TestAuthority::new();
        authority.write(folder);
        let at = |name: &str| folder.join(name).display().to_string();
        fs::write(at("plugins"), "[rabbitmq_auth_mechanism_ssl].").unwrap();
        fs::write(at("definitions.json"), definitions()).unwrap();
        let config = format!(
            "listeners.tcp.1 = 127.0.0.1:{plain_port}\nlisteners.ssl.1 = 127.0.0.1:{tls_port}\n\
             ssl_options.cacertfile = {0}\nssl_options.certfile = {1}\nssl_options.keyfile = {2}\n\
             ssl_options.verify = verify_peer\nssl_options.fail_if_no_peer_cert = false\n\
             auth_mechanisms.1 = PLAIN\nauth_mechanisms.2 = EXTERNAL\n\
             ssl_cert_login_from = common_name\nload_definitions = {3}\n\
             max_message_size = 65536\n",
            at("ca.crt"),
            at("server.crt"),
            at("server.key"),
            at("definitions.json"),
        );
        fs::write(at("rabbitmq.conf"), config).unwrap();

        let mut command = erlang_command("rabbitmq-server", folder, &epmd);
        command.envs([
            ("RABBITMQ_MNESIA_BASE", at("mnesia")),
            ("RABBITMQ_LOG_BASE", at("log")),
            // Standard output.
            ("RABBITMQ_LOGS", "-".into()),
            ("RABBITMQ_CONFIG_FILE", at("rabbitmq.conf")),
            ("RABBITMQ_ENABLED_PLUGINS_FILE", at("plugins")),
            ("RABBITMQ_FEATURE_FLAGS_FILE", at("flags")),
            ("RABBITMQ_NODENAME", NODE.into()),
            ("RABBITMQ_DIST_PORT", distribution_port.to_string()),
            // Makes the script execute the server, instead of starting it as a child.
            ("RUNNING_UNDER_SYSTEMD", "true".into()),
        ]);
        let server = Server::start("rabbitmq", command, folder, &[tls_port, plain_port]).await;
        Some(Self { server, epmd, folder: folder.into(), plain_port, authority })
    }

    /// A client of `shop` without TLS.
    fn client(&self, exchange: &str) -> Arc<dyn Broker> {
        let url = format!("amqp://127.0.0.1:{}", self.plain_port);
        broker(
            &AMQP,
            &[("url", &url), ("username", "shop"), ("password", "secret"), ("exchange", exchange)],
        )
    }

    /// An operator's connection.
    async fn operator(&self) -> (Connection, Channel) {
        let url = format!("amqp://shop:secret@127.0.0.1:{}/%2f", self.plain_port);
        let connection = Connection::connect(&url, ConnectionProperties::default()).await.unwrap();
        let channel = connection.create_channel().await.unwrap();
        (connection, channel)
    }

    /// Evaluates Erlang in the server. Each call takes a second of processor time.
    async fn evaluate(&self, expression: &str) {
        // The tool is an Erlang node too. Its default ports are in the ephemeral range.
        let port = ports::tcp().port().to_string();
        let mut command = erlang_command("rabbitmqctl", &self.folder, &self.epmd);
        command.env("RABBITMQ_CTL_DIST_PORT_MIN", &port).env("RABBITMQ_CTL_DIST_PORT_MAX", &port);
        command.args(["--node", NODE, "eval", expression]);
        let output = tokio::task::spawn_blocking(move || command.output()).await.unwrap().unwrap();
        assert!(output.status.success(), "{output:?}");
    }
}

/// A command for one of RabbitMQ's scripts, whose Erlang node uses only `epmd` and the files in `folder`.
fn erlang_command(script: &str, folder: &Path, epmd: &Server) -> Command {
    let mut command = Command::new(Path::new(PROGRAM).with_file_name(script));
    command.current_dir(folder).env("HOME", folder);
    command.env("RABBITMQ_CONF_ENV_FILE", folder.join("none"));
    command.env("ERL_EPMD_PORT", epmd.port().to_string());
    // A node would otherwise start epmd as a daemon, which outlives the test.
    command.env("ERL_FLAGS", "-start_epmd false -kernel inet_dist_use_interface {127,0,0,1}");
    command
}

fn definitions() -> String {
    let users = ["shop", TestAuthority::CLIENT_NAME];
    let permissions = [(users[0], "/"), (users[1], "/"), (users[0], "north shop")].map(
        |(user, vhost)| json!({"user": user, "vhost": vhost, "configure": ".*", "write": ".*", "read": ".*"}),
    );
    let allowed = "^(?!denied)";
    let definitions = json!({
        "vhosts": [{"name": "/"}, {"name": "north shop"}],
        "users": users.map(|name| json!({"name": name, "password": "secret", "tags": ""})),
        "permissions": permissions,
        "topic_permissions": [{"user": users[1], "vhost": "/", "exchange": "goods", "write": allowed, "read": allowed}],
    });
    definitions.to_string()
}

/// One test, since starting the server is expensive.
#[tokio::test]
async fn rabbitmq_passes_the_conformance_suite() {
    let folder = tempfile::tempdir().unwrap();
    let Some(mut rabbitmq) = RabbitMq::start(folder.path()).await else { return };
    // The first server of the list is down.
    let url = format!("amqps://{},amqps://127.0.0.1:{}", ports::tcp(), rabbitmq.server.port());
    let encrypted = |url: &str, login: &[(&str, &str)]| {
        broker(&AMQP, &[&[("url", url), ("exchange", "goods")], login].concat())
    };
    let tls = rabbitmq.authority.settings();
    answers(&*encrypted(&url, &tls)).await;
    let (_, url) = url.split_once(',').unwrap();
    let login = |password| [tls[0], ("username", "shop"), ("password", password)];
    let why = encrypted(url, &login("wrong")).check().await.unwrap_err().to_string();
    assert!(why.contains("127.0.0.1") && why.contains("`shop`") && !why.contains("wrong"), "{why}");
    let why = encrypted(url, &login("secret")[1..]).check().await.unwrap_err().to_string();
    assert!(why.contains("certificate"), "{why}");

    let (ours, other) = (encrypted(url, &login("secret")), rabbitmq.client("goods"));
    let publisher = Connected::new(&other, "wattle_other", &[]).await;
    bindings_to_a_former_exchange_are_removed(&rabbitmq, &*other).await;
    message_that_no_queue_keeps_is_refused(&rabbitmq, &*other).await;
    deleted_queue_and_exchange_are_created_again(&rabbitmq).await;
    any_routing_key_and_any_properties_arrive(&rabbitmq).await;
    wildcards_on_a_direct_exchange_are_reported(&rabbitmq).await;
    a_url_may_name_the_virtual_host(&rabbitmq, &*other).await;
    publisher.close().await;
    permissions_and_alarms_are_reported_until_they_end(&rabbitmq, &encrypted(url, &tls)).await;
    conforms("`amqp`: RabbitMQ", &mut rabbitmq.server, ours, other).await;
}

async fn is_refused(broker: &dyn Broker, subject: &str, reason: &str) {
    let sent = broker.publish(durable(subject, "")).await;
    assert!(matches!(&sent, Err(NotPublished::Refused(why)) if why.contains(reason)), "{sent:?}");
}

/// The second session is that of another node, which has never seen the first.
async fn bindings_to_a_former_exchange_are_removed(rabbitmq: &RabbitMq, other: &dyn Broker) {
    Connected::new(&rabbitmq.client("goods"), "wattle_moved", &["moved.>"]).await.close().await;
    other.publish(durable("moved.a", "before")).await.unwrap();
    let next = rabbitmq.client("wares");
    next.note_former_settings(&[("exchange".into(), "goods".into())].into());
    let mut connected =
        Connected::after(&next, "wattle_moved", &[&["moved.>"]], &["moved.a"]).await;
    is_refused(other, "moved.a", "no queue is bound").await;
    assert_eq!(received(&mut connected, &*next, &["moved.a"]).await, ["before"]);
}

async fn message_that_no_queue_keeps_is_refused(rabbitmq: &RabbitMq, other: &dyn Broker) {
    is_refused(other, "full.a", "no queue is bound").await;
    other.publish(message("full.a", b"live", None)).await.unwrap();
    let (_connection, channel) = rabbitmq.operator().await;
    let mut arguments = FieldTable::default();
    arguments.insert("x-max-length".into(), AMQPValue::LongInt(1));
    arguments.insert("x-overflow".into(), AMQPValue::LongString("reject-publish".into()));
    let (name, options) = ("wattle_full", QueueDeclareOptions::durable());
    channel.queue_declare(name.into(), options, arguments).await.unwrap();
    let (bind, none) = (QueueBindOptions::default(), FieldTable::default);
    channel.queue_bind(name.into(), "goods".into(), "full.#".into(), bind, none()).await.unwrap();
    other.publish(durable("full.a", "fits")).await.unwrap();
    is_refused(other, "full.a", "rejected").await;

    // The operator's queue outlasts its last subscriber, empty and unbound.
    Connected::after(&rabbitmq.client("goods"), name, &[&["full.>"]], &[]).await.close().await;
    is_refused(other, "full.a", "no queue is bound").await;
    let passive = QueueDeclareOptions { passive: true, ..options };
    assert_eq!(
        channel.queue_declare(name.into(), passive, none()).await.unwrap().message_count(),
        0
    );
}

async fn deleted_queue_and_exchange_are_created_again(rabbitmq: &RabbitMq) {
    const NAME: &str = "wattle_deleted";
    let (ours, (_connection, channel)) = (rabbitmq.client("deleted"), rabbitmq.operator().await);
    let connected = Connected::new(&ours, NAME, &["a"]).await;
    channel.queue_delete(NAME.into(), Default::default()).await.unwrap();
    timeout(PATIENCE, connected.served).await.unwrap().unwrap();

    let connected = Connected::new(&ours, NAME, &["a"]).await;
    channel.exchange_delete("deleted".into(), Default::default()).await.unwrap();
    let sent = ours.publish(durable("a", "lost")).await;
    assert!(matches!(sent, Err(NotPublished::Away(_))), "{sent:?}");
    timeout(PATIENCE, connected.served).await.unwrap().unwrap();

    let mut connected = Connected::new(&ours, NAME, &["a"]).await;
    ours.publish(durable("a", "again")).await.unwrap();
    assert_eq!(received(&mut connected, &*ours, &["a"]).await, ["again"]);
}

async fn any_routing_key_and_any_properties_arrive(rabbitmq: &RabbitMq) {
    // The flags of properties, and the delivery mode.
    const PLAIN: &[u8] = &[0x10, 0, 2];
    let binary = short(b"\x9f\x1c\x22\xe0");
    let with_headers = |table: &[u8]| [vec![0x30, 0], long(table), vec![2]].concat();
    let nested =
        (0..200).fold(Vec::new(), |inner, _| [short(b"a"), vec![b'F'], long(&inner)].concat());
    let messages: [(&[u8], Vec<u8>, &str); 8] = [
        ("odd.müller".as_bytes(), PLAIN.into(), "odd.x--m_C3_BCller"),
        (b"odd.m\xfcller", PLAIN.into(), "odd.x--m_FCller"),
        (b"odd.sku/12..*", PLAIN.into(), "odd.x--sku_2F12.x--.x--_2A"),
        // A content type and a correlation id.
        (b"odd.id", [&[0x94, 0][..], &binary, &[2], &binary].concat(), "odd.id"),
        (b"odd.name", with_headers(&[&binary[..], b"V"].concat()), "odd.name"),
        (b"odd.nested", with_headers(&nested), "odd.nested"),
        (
            b"odd.huge",
            with_headers(&[short(b"a"), vec![b'S'], long(&[0xFF; 130_000])].concat()),
            "odd.huge",
        ),
        (b"odd.last", PLAIN.into(), "odd.last"),
    ];

    let mut connected = Connected::new(&rabbitmq.client("goods"), "wattle_odd", &["odd.>"]).await;
    let mut publisher = RawPublisher::connect(rabbitmq.plain_port).await;
    for (key, properties, subject) in messages {
        publisher.publish(key, &properties, b"body").await;
        let message = connected.next_incoming().await;
        assert_eq!((message.subject.as_str(), &*message.body), (subject, &b"body"[..]));
        message.acknowledge.unwrap().await;
    }

    let key = format!("odd.{}", "ü".repeat(125));
    publisher.publish(key.as_bytes(), &[0, 0], b"live").await;
    let message = connected.next_incoming().await;
    assert!(message.is_shortened && message.name == key && message.acknowledge.is_none());
}

async fn wildcards_on_a_direct_exchange_are_reported(rabbitmq: &RabbitMq) {
    let ours = rabbitmq.client("amq.direct");
    let mut connected = Connected::new(&ours, "wattle_direct", &["a.b", "c.>"]).await;
    let problem = connected.report.failure().unwrap();
    assert!(problem.contains("direct exchange") && problem.contains("for `c.>`:"), "{problem}");
    assert_eq!(received(&mut connected, &*ours, &["a.b"]).await, [""; 0]);

    for (exchange, pattern) in [("amq.direct", "a.c"), ("amq.fanout", "c.>"), ("goods", "fine.>")] {
        let name = format!("wattle_{}", exchange.replace('.', "_"));
        let connected = Connected::new(&rabbitmq.client(exchange), &name, &[pattern]).await;
        assert_eq!(connected.report.failure(), None, "{exchange}");
    }
}

async fn a_url_may_name_the_virtual_host(rabbitmq: &RabbitMq, other: &dyn Broker) {
    let url = format!("amqp://127.0.0.1:{}/north%20shop", rabbitmq.plain_port);
    let settings =
        [("url", &*url), ("username", "shop"), ("password", "secret"), ("exchange", "goods")];
    let ours = broker(&AMQP, &settings);
    let mut connected = Connected::new(&ours, "wattle_north", &["north"]).await;
    assert_eq!(received(&mut connected, &*ours, &["north"]).await, [""; 0]);
    is_refused(other, "north", "no queue is bound").await;

    let both =
        [("url", &*url), ("vhost", "south")].map(|(name, value)| (name.into(), value.into()));
    let opened = AMQP.open(&"shop/news".parse().unwrap(), Path::new("/nowhere"), &both.into());
    assert!(opened.is_err_and(|why| why.to_string().contains("another virtual host")));
}

async fn permissions_and_alarms_are_reported_until_they_end(
    rabbitmq: &RabbitMq,
    limited: &Arc<dyn Broker>,
) {
    const WAITING: usize = 2 * MAX_INCOMING;
    let mut connected = refused_subscription_is_reported(limited, "allowed.a", "denied.a").await;
    let mut problem = connected.report.problem();
    let mut reports = async |expected: Option<&str>| {
        let is_it = |problem: &Option<String>| match (problem, expected) {
            (Some(problem), Some(part)) => problem.contains(part),
            (problem, expected) => problem.is_none() && expected.is_none(),
        };
        timeout(PATIENCE, problem.wait_for(is_it)).await.unwrap().unwrap();
    };
    is_refused(&**limited, "denied.a", "ACCESS_REFUSED").await;
    reports(Some("refused the latest message")).await;
    for _ in 0..WAITING {
        limited.publish(message("allowed.a", b"waiting", None)).await.unwrap();
    }

    rabbitmq.evaluate("vm_memory_monitor:set_vm_memory_high_watermark(0).").await;
    // The broker blocks a connection when it publishes.
    let provoke = async {
        loop {
            _ = limited.publish(message("nowhere", b"", None)).await;
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::select! {
        () = reports(Some("blocks publishers")) => {}
        () = provoke => {}
    }
    let sent = limited.publish(durable("allowed.a", "blocked")).await;
    assert!(matches!(sent, Err(NotPublished::Away(_))), "{sent:?}");
    // More than the broker sends without acknowledgements.
    for _ in 0..WAITING {
        assert_eq!(connected.next().await.1, "waiting");
    }

    let user = TestAuthority::CLIENT_NAME;
    let remedy = format!(
        "vm_memory_monitor:set_vm_memory_high_watermark(0.9), \
         rabbit_auth_backend_internal:clear_topic_permissions(<<\"{user}\">>, <<\"/\">>, <<\"test\">>)."
    );
    rabbitmq.evaluate(&remedy).await;
    reports(None).await;
    assert_eq!(received(&mut connected, &**limited, &["denied.a"]).await, [""; 0]);
}
