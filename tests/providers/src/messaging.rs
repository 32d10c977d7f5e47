//! The messaging suite, run on every broker with a server of the test's own.

mod mosquitto;
pub(crate) mod nats_server;
mod process;
pub(crate) mod rabbitmq;
mod subscriptions;

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;
use wattle_contracts::id::NodeId;
use wattle_contracts::message::MessageId;
use wattle_node_providers::backends::Service;
use wattle_node_providers::messaging::patterns::subscribed_for;
use wattle_node_providers::messaging::{
    Broker, Incoming, MAX_INCOMING, NotPublished, Outgoing, Session, SessionReporter,
};
use wattle_tests::ports;
use wattle_tests::requirement::left_out;
use wattle_tests::servers::{self, Server};

use crate::backends::{MESSAGING, NamedBackend};
use crate::conformance_table;

/// The timeout of a wait. It allows for a busy machine.
const PATIENCE: Duration = Duration::from_secs(60);
/// The largest message that the servers take, in bytes, or a little less.
const MAX_TAKEN: usize = 60_000;

/// The broker of a provider, as a node opens it.
fn broker(kind: &NamedBackend, settings: &[(&str, &str)]) -> Arc<dyn Broker> {
    let settings = settings.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect();
    match kind.open(&"shop/news".parse().unwrap(), Path::new("/nowhere"), &settings).unwrap() {
        Service::Messaging(broker) => broker,
        _ => panic!("{} serves another contract", kind.name),
    }
}

async fn answers(broker: &dyn Broker) {
    let begun = std::time::Instant::now();
    while let Err(why) = broker.check().await {
        assert!(begun.elapsed() < PATIENCE, "{why}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// An open connection.
struct Connected {
    received: mpsc::Receiver<Incoming>,
    served: AbortOnDropHandle<String>,
    report: SessionReporter,
}

impl Connected {
    async fn new(broker: &Arc<dyn Broker>, name: &str, patterns: &[&str]) -> Self {
        Self::after(broker, name, &[], patterns).await
    }

    /// A session whose provider had the `earlier` lists of patterns before.
    async fn after(
        broker: &Arc<dyn Broker>,
        name: &str,
        earlier: &[&[&str]],
        patterns: &[&str],
    ) -> Self {
        let parse = |all: &[&str]| all.iter().map(|pattern| pattern.parse().unwrap()).collect();
        let lists = earlier.iter().copied().chain([patterns]);
        let report = SessionReporter::default();
        let (incoming, received) = mpsc::channel(MAX_INCOMING);
        let (up, is_up) = oneshot::channel();
        let session = Session {
            name: name.into(),
            patterns: parse(patterns),
            former: lists.flat_map(|list| subscribed_for(&parse(list))).collect(),
            incoming,
            report: report.clone(),
            connected: Box::new(move || _ = up.send(())),
        };
        let broker = Arc::clone(broker);
        let mut served =
            AbortOnDropHandle::new(tokio::spawn(
                async move { broker.serve(session).await.to_string() },
            ));
        tokio::select! {
            up = timeout(PATIENCE, is_up) => up.unwrap().unwrap(),
            why = &mut served => panic!("{}", why.unwrap()),
        }
        Self { received, served, report }
    }

    async fn close(self) {
        self.served.abort();
        let _ = self.served.await;
    }

    async fn next_incoming(&mut self) -> Incoming {
        timeout(PATIENCE, self.received.recv()).await.unwrap().unwrap()
    }

    /// Receives and acknowledges the next message.
    async fn next(&mut self) -> (String, Bytes, Option<String>) {
        let next = self.next_incoming().await;
        if let Some(acknowledge) = next.acknowledge {
            acknowledge.await;
        }
        (next.subject.to_string(), next.body, next.mark)
    }
}

fn message(subject: &str, body: &[u8], sequence: Option<u64>) -> Outgoing {
    let publisher = NodeId::from_bytes([7; 32]);
    Outgoing {
        subject: subject.parse().unwrap(),
        body: Bytes::copy_from_slice(body),
        id: sequence.map(|sequence| MessageId { publisher, sequence }),
        mark: None,
    }
}

/// `ours` is one provider's, `other` another program's. Both may do everything, and the server keeps `orders.>` and
/// `stock.>`. A server with permissions is also given to [`subscriptions::refused_subscription_is_reported`].
async fn conforms(name: &str, server: &mut Server, ours: Arc<dyn Broker>, other: Arc<dyn Broker>) {
    conforms_with(true, name, server, ours, other).await;
}

/// [`conforms`], optionally for a protocol that has no refusals: a broker of MQTT 3.1.1 closes the connection instead.
async fn conforms_with(
    has_refusals: bool,
    name: &str,
    server: &mut Server,
    ours: Arc<dyn Broker>,
    other: Arc<dyn Broker>,
) {
    let patterns = ["orders.*.placed", "stock.>"];
    let others = Connected::new(&other, "wattle_other", &[]).await;
    subscriptions::conform(&ours, &*other).await;
    if has_refusals {
        subscriptions::refused_message_affects_no_other(&ours).await;
    }
    let mut connected = Connected::new(&ours, "wattle_test", &patterns).await;

    let odd = [0, 255, 10, 13];
    other.publish(message("orders.eu.placed", &odd, Some(1))).await.unwrap();
    assert_eq!(connected.next().await, ("orders.eu.placed".into(), odd.to_vec().into(), None));
    other.publish(message("orders.eu.gone", b"not asked for", None)).await.unwrap();
    other.publish(message("stock.a.b", b"", None)).await.unwrap();
    assert_eq!(connected.next().await, ("stock.a.b".into(), Bytes::new(), None));
    let marked = Outgoing { mark: Some("mesh:a".into()), ..message("stock.a", b"own", Some(3)) };
    ours.publish(marked).await.unwrap();
    assert_eq!(connected.next().await, ("stock.a".into(), "own".into(), Some("mesh:a".into())));

    // One message that is too large ends no connection.
    if has_refusals {
        let large = other.publish(message("stock.a", &vec![0; 2 * MAX_TAKEN], Some(4))).await;
        assert!(matches!(large, Err(NotPublished::Refused(_))), "{large:?}");
    }
    other.publish(message("stock.a", &vec![0; MAX_TAKEN / 2], Some(5))).await.unwrap();
    assert_eq!(connected.next().await.1.len(), MAX_TAKEN / 2);

    // Messages that arrive while no node is connected wait for the next node.
    connected.close().await;
    for (sequence, body) in [(6, "one"), (7, "two")] {
        other.publish(message("stock.a", body.as_bytes(), Some(sequence))).await.unwrap();
    }
    let mut connected = Connected::new(&ours, "wattle_test", &patterns).await;
    // A server that has not noticed the disconnection yet may have sent one of them into it, and resends it later. It
    // also resends messages whose acknowledgements it did not read.
    let mut waited = BTreeSet::new();
    while waited.len() < 2 {
        let body = connected.next().await.1;
        waited.extend(Some(body).filter(|body| body.len() < MAX_TAKEN / 2));
    }
    assert!(waited.iter().eq(["one", "two"]), "{waited:?}");

    server.stop();
    let why = timeout(PATIENCE, connected.served).await.unwrap().unwrap();
    assert!(why.contains(&server.port().to_string()), "{why}");
    let lost = ours.publish(message("stock.a", b"lost", Some(8))).await;
    assert!(matches!(lost, Err(NotPublished::Away(_))), "{lost:?}");
    others.close().await;
    server.restart().await;
    server.until("accept the login", async || ours.check().await).await;
    let mut connected = Connected::new(&ours, "wattle_test", &patterns).await;
    ours.publish(message("stock.a", b"again", Some(9))).await.unwrap();
    // A killed server resends the messages whose acknowledgements it had not stored.
    while connected.next().await.1 != "again" {}
    conformance_table::passed(MESSAGING, name, &[]);
}
