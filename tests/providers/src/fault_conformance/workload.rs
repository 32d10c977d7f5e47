//! Requests of each contract whose results can be verified, whichever of them failed before.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use futures::future::join_all;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;
use wattle_contracts::id::NodeId;
use wattle_contracts::message::MessageId;
use wattle_contracts::provider::{
    KeyValueOperation, KeyValueReply, KeyValueRequest, SqlErrorKind, SqlReply, SqlValue,
};
use wattle_node_providers::backends::Service;
use wattle_node_providers::messaging::{Broker, MAX_INCOMING, NotPublished, Outgoing, Session};
use wattle_runtime::value::inference::{InferenceError, InferenceReply};

use super::{Fault, PATIENCE, RETRY_DELAY};
use crate::inference::question;
use crate::sql::{execute, query, text};

/// Number of concurrent requests, so that a pool has several connections to lose.
const CALLERS: usize = 3;
const CONTAINER: &str = "faults";

/// Creates the table or container that the requests use.
pub(super) async fn prepare(service: &Service) {
    match service {
        Service::Sql(databases) => {
            let table = "CREATE TABLE counters (name text PRIMARY KEY, n bigint NOT NULL)";
            databases.run("default", execute(table, &[])).await.unwrap();
        }
        Service::Blobs(containers) => containers.create(CONTAINER).await.unwrap(),
        Service::Inference(_) | Service::KeyValue(_) | Service::Messaging(_) => {}
    }
}

/// An app's use of one backend object. A wrong result, an error of the wrong kind or a hang panics.
pub(super) struct Workload {
    /// Keeps its data apart from that of other workloads on the server.
    id: String,
    name: String,
    service: Service,
    is_login_refused: bool,
    counters: [Counter; CALLERS],
    subscriber: Option<Subscriber>,
    /// The messages that the broker has acknowledged.
    published: RefCell<BTreeSet<Bytes>>,
}

/// The bounds of a counter on the server: a failed increment was executed once or not at all.
#[derive(Default)]
struct Counter {
    confirmed: Cell<u64>,
    attempted: Cell<u64>,
}

impl Workload {
    pub(super) fn start(name: &str, service: &Service, fault: Fault) -> Self {
        let id = format!("workload{}", unique_number());
        let subscriber = match service {
            Service::Messaging(broker) => Some(Subscriber::start(Arc::clone(broker), id.clone())),
            _ => None,
        };
        Self {
            id,
            name: name.into(),
            service: service.clone(),
            is_login_refused: matches!(fault, Fault::LoginRefusedAtStart | Fault::LoginRefused),
            counters: Default::default(),
            subscriber,
            published: RefCell::default(),
        }
    }

    /// Sends one request for each caller, side by side.
    pub(super) async fn requests(&self) -> Vec<Result<Bytes, String>> {
        let all = timeout(PATIENCE, join_all((0..CALLERS).map(|caller| self.request(caller))));
        all.await.unwrap_or_else(|_| panic!("{}: a request hangs", self.name))
    }

    /// Succeeds if the requests of all callers do and, on a broker, one of these messages comes back.
    pub(super) async fn round(&self) -> Result<(), String> {
        let sent = self.requests().await.into_iter().collect::<Result<Vec<_>, _>>()?;
        let Some(subscriber) = &self.subscriber else { return Ok(()) };
        let mut state = subscriber.state.clone();
        let back = state.wait_for(|state| sent.iter().any(|body| state.received.contains(body)));
        timeout(4 * RETRY_DELAY, back).await.map(drop).map_err(|_| "no message came back".into())
    }

    /// Waits until the session with a broker has ended, which is how a node notices an outage. False for other backends.
    pub(super) async fn disconnected(&self) -> bool {
        self.subscriber_reaches("the session does not end", |state| !state.is_connected).await
    }

    /// Waits until every message that the broker has acknowledged was delivered.
    pub(super) async fn nothing_is_lost(&self) {
        let published = self.published.borrow().clone();
        self.subscriber_reaches("a message is lost", |state| {
            state.received.is_superset(&published)
        })
        .await;
    }

    async fn subscriber_reaches(
        &self,
        failure: &str,
        holds: impl Fn(&Subscription) -> bool,
    ) -> bool {
        let Some(subscriber) = &self.subscriber else { return false };
        let mut state = subscriber.state.clone();
        let is_reached = matches!(timeout(PATIENCE, state.wait_for(holds)).await, Ok(Ok(_)));
        assert!(is_reached, "{}: {failure}", self.name);
        true
    }

    /// One request. Returns the data that it has sent or counted.
    async fn request(&self, caller: usize) -> Result<Bytes, String> {
        let (name, sequence) = (&self.name, unique_number());
        let (key, word) = (format!("{}-{caller}", self.id), format!("request{sequence}"));
        let body = Bytes::from(word.clone());
        let counter = &self.counters[caller];
        counter.attempted.set(counter.attempted.get() + 1);
        match &self.service {
            Service::KeyValue(store) => {
                // Each caller has its own step, so that a reply to another caller is a wrong result.
                let step = 1000_u64.pow(caller as u32);
                let operation = KeyValueOperation::Increment(key, step);
                match store.handle(KeyValueRequest { bucket: CONTAINER.into(), operation }).await {
                    KeyValueReply::Number(n) if n % step == 0 => self.confirm(counter, n / step),
                    KeyValueReply::Failed(why) => return Err(why),
                    other => panic!("{name}: {other:?}"),
                }
            }
            Service::Sql(databases) => {
                let increment = "INSERT INTO counters VALUES ($1, 1) ON CONFLICT (name) \
                                 DO UPDATE SET n = counters.n + 1 RETURNING name, n";
                match databases.run("default", query(increment, &[text(&key)])).await {
                    Ok(SqlReply::Rows(found)) => match &found.rows.concat()[..] {
                        [of, SqlValue::Integer(n)] if *of == text(&key) => {
                            self.confirm(counter, u64::try_from(*n).unwrap());
                        }
                        other => panic!("{name}: {other:?}"),
                    },
                    Err(error) if error.kind == SqlErrorKind::Unavailable => {
                        return Err(error.to_string());
                    }
                    other => panic!("{name}: {other:?}"),
                }
            }
            Service::Blobs(containers) => {
                containers
                    .write(CONTAINER, &word, stream::iter([Ok(body.clone())]).boxed())
                    .await
                    .map_err(|error| error.to_string())?;
                let (_, data) = containers
                    .read(CONTAINER, &word, (0, u64::MAX))
                    .await
                    .map_err(|error| error.to_string())?;
                assert_eq!(data.try_collect::<Vec<_>>().await?.concat(), body, "{name}");
            }
            Service::Inference(models) => {
                match models.ask("default", question(&word, None)).await {
                    Ok(InferenceReply::Generation(echo)) => assert_eq!(echo.text, word, "{name}"),
                    Err(InferenceError::Failed(why)) => return Err(why),
                    Err(InferenceError::Refused(why)) if self.is_login_refused => return Err(why),
                    other => panic!("{name}: {other:?}"),
                }
            }
            Service::Messaging(broker) => {
                let message = Outgoing {
                    subject: format!("faults.{}", self.id).parse().unwrap(),
                    body: body.clone(),
                    id: Some(MessageId { publisher: NodeId::from_bytes([7; 32]), sequence }),
                    mark: None,
                };
                match broker.publish(message).await {
                    Ok(()) => _ = self.published.borrow_mut().insert(body.clone()),
                    Err(NotPublished::Away(why)) => return Err(why),
                    // A refusal would use up the message's tries.
                    other => panic!("{name}: {other:?}"),
                }
            }
        }
        Ok(body)
    }

    fn confirm(&self, counter: &Counter, count: u64) {
        let possible = counter.confirmed.get() + 1..=counter.attempted.get();
        assert!(
            possible.contains(&count),
            "{}: a write was lost or repeated: counted {count}, expected {possible:?}",
            self.name
        );
        counter.confirmed.set(count);
        counter.attempted.set(count);
    }
}

/// Keeps a session with a broker as a node does: starts a new one whenever it ends.
struct Subscriber {
    state: watch::Receiver<Subscription>,
    _task: AbortOnDropHandle<()>,
}

#[derive(Default)]
struct Subscription {
    is_connected: bool,
    received: BTreeSet<Bytes>,
}

impl Subscriber {
    fn start(broker: Arc<dyn Broker>, id: String) -> Self {
        let (sender, state) = watch::channel(Subscription::default());
        let task = tokio::spawn(async move {
            loop {
                Self::serve(&*broker, &id, &sender).await;
                sender.send_modify(|state| state.is_connected = false);
                sleep(RETRY_DELAY).await;
            }
        });
        Self { state, _task: AbortOnDropHandle::new(task) }
    }

    async fn serve(broker: &dyn Broker, id: &str, state: &watch::Sender<Subscription>) {
        let (incoming, mut received) = mpsc::channel(MAX_INCOMING);
        let connected = state.clone();
        let patterns = BTreeSet::from([format!("faults.{id}").parse().unwrap()]);
        let session = Session {
            name: format!("wattle_{id}"),
            former: patterns.clone(),
            patterns,
            report: Default::default(),
            incoming,
            connected: Box::new(move || connected.send_modify(|state| state.is_connected = true)),
        };
        let intake = async {
            while let Some(message) = received.recv().await {
                state.send_modify(|state| _ = state.received.insert(message.body));
                if let Some(acknowledge) = message.acknowledge {
                    acknowledge.await;
                }
            }
        };
        tokio::select! {
            _ = broker.serve(session) => {}
            () = intake => {}
        }
    }
}

fn unique_number() -> u64 {
    static NEXT: AtomicU64 = AtomicU64::new(1);
    NEXT.fetch_add(1, Ordering::Relaxed)
}
