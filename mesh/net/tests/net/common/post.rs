//! Messengers for tests: an in-memory store, and a component that records its messages.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock};

use bytes::Bytes;
use futures::future::BoxFuture;
use tokio::sync::watch;
use wattle_contracts::call::{CallError, CallHeader};
use wattle_contracts::id::{ComponentId, Digest, NodeId};
use wattle_contracts::message::{Delivery, DeliveryReply, Group, Receipt};
use wattle_contracts::record::{App, RecordBody, RecordKey, SubscriptionSpec};
use wattle_contracts::wire;
use wattle_mesh_core::outbox::{
    ClockNote, Config, Origin, OutboxTime, Remembered, Settled, StoredGroup, StoredMessage,
    StreamRow,
};
use wattle_mesh_net::{
    ArtifactSource, BodyStream, DeliveredMessage, KeptMessage, Mesh, MessageHandler, MessageStore,
    Messenger, PeerService, Reply, Runs, StoreError, StoredMessages,
};

/// The component that handles messages, and its group.
pub const COMPONENT: &str = "shop/ledger";

/// Messages on a disk in memory, which survives its node.
#[derive(Default)]
pub struct Shelf {
    kept: Mutex<Kept>,
}

#[derive(Default)]
struct Kept {
    messages: BTreeMap<u64, (KeptMessage, BTreeMap<Group, Option<String>>)>,
    groups: BTreeMap<Group, StoredGroup>,
    handled: BTreeMap<(Group, NodeId), (u64, BTreeSet<u64>)>,
    clock: Option<ClockNote>,
}

impl Shelf {
    /// The number of stored messages that some group has not settled.
    pub fn waiting(&self) -> usize {
        self.kept.lock().unwrap().messages.len()
    }
}

impl MessageStore for Shelf {
    fn load(&self) -> Result<StoredMessages, StoreError> {
        let kept = self.kept.lock().unwrap();
        Ok(StoredMessages {
            next: kept.messages.keys().last().map_or(0, |last| last + 1),
            clock: kept.clock.clone(),
            groups: kept.groups.clone().into_iter().collect(),
            handled: kept.handled.clone(),
            ..StoredMessages::default()
        })
    }

    fn save_sites(&self, _: Vec<u8>) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async move { Err(StoreError("not in these tests".into())) })
    }

    fn messages(&self, from: u64) -> Result<Vec<StoredMessage>, StoreError> {
        let message =
            |(sequence, (message, groups)): (&u64, &(KeptMessage, BTreeMap<_, _>))| StoredMessage {
                sequence: *sequence,
                subject: message.subject.clone(),
                size: message.body.len(),
                taken: message.taken,
                through: message.through.clone(),
                origin: None,
                groups: groups.clone().into_iter().collect(),
            };
        Ok(self.kept.lock().unwrap().messages.range(from..).take(2).map(message).collect())
    }

    fn keep_carried(
        &self,
        _: Vec<(u64, Origin, KeptMessage)>,
        _: StreamRow,
    ) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async move { Err(StoreError("not in these tests".into())) })
    }

    fn reserve(&self, _: u64) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async move { Err(StoreError("not in these tests".into())) })
    }

    fn keep_all(
        &self,
        messages: Vec<(u64, KeptMessage)>,
        _: Option<(String, Vec<u8>)>,
    ) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async move {
            for (sequence, message) in messages {
                let groups = message.groups.iter().map(|group| (group.clone(), None)).collect();
                self.kept.lock().unwrap().messages.insert(sequence, (message, groups));
            }
            Ok(())
        })
    }

    fn bodies<'a>(
        &'a self,
        sequences: &'a [u64],
    ) -> BoxFuture<'a, Result<Vec<Option<Vec<u8>>>, StoreError>> {
        Box::pin(async move {
            let kept = self.kept.lock().unwrap();
            let body = |sequence| Some(kept.messages.get(sequence)?.0.body.clone());
            Ok(sequences.iter().map(body).collect())
        })
    }

    fn note_clock(&self, note: ClockNote) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async move {
            self.kept.lock().unwrap().clock = Some(note);
            Ok(())
        })
    }

    fn settle(&self, settled: Vec<(Group, u64, Settled)>) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async move {
            let mut kept = self.kept.lock().unwrap();
            for (group, sequence, how) in settled {
                let Some((_, groups)) = kept.messages.get_mut(&sequence) else { continue };
                match how {
                    Settled::Parked(why) => _ = groups.insert(group, Some(why)),
                    Settled::Handled | Settled::Expired => _ = groups.remove(&group),
                }
                if groups.is_empty() {
                    kept.messages.remove(&sequence);
                }
            }
            Ok(())
        })
    }

    fn assign<'a>(
        &'a self,
        group: &'a Group,
        node: NodeId,
    ) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(async move {
            self.kept.lock().unwrap().groups.entry(group.clone()).or_default().node = Some(node);
            Ok(())
        })
    }

    fn unpark<'a>(
        &'a self,
        _: &'a Group,
        _: Vec<(u64, u64)>,
        _: OutboxTime,
    ) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(async move { Err(StoreError("not in these tests".into())) })
    }

    fn drop_parked<'a>(
        &'a self,
        _: &'a Group,
        _: Vec<u64>,
    ) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(async move { Err(StoreError("not in these tests".into())) })
    }

    fn handled<'a>(
        &'a self,
        group: &'a Group,
        Remembered { id, floor, .. }: Remembered,
    ) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(async move {
            let mut kept = self.kept.lock().unwrap();
            let (before, handled) = kept.handled.entry((group.clone(), id.publisher)).or_default();
            *before = floor.max(*before);
            handled.insert(id.sequence);
            Ok(())
        })
    }
}

/// A component that records the texts of its messages, when it is allowed to proceed.
pub struct Clerk {
    pub begun: watch::Sender<usize>,
    pub may_end: watch::Sender<bool>,
    pub texts: watch::Sender<Vec<String>>,
    pub runs: bool,
}

impl Clerk {
    pub fn new(runs: bool) -> Arc<Self> {
        let (begun, may_end) = (watch::channel(0).0, watch::channel(true).0);
        Arc::new(Self { begun, may_end, texts: watch::channel(Vec::new()).0, runs })
    }

    /// Waits until it has recorded `count` messages.
    pub async fn written(&self, count: usize) -> Vec<String> {
        let mut texts = self.texts.subscribe();
        let waited = texts.wait_for(|texts| texts.len() >= count);
        let waited = tokio::time::timeout(super::PATIENCE, waited).await;
        waited.unwrap_or_else(|_| panic!("not {count}: {:?}", self.texts.borrow())).unwrap().clone()
    }
}

impl MessageHandler for Clerk {
    fn runs(&self, _: &ComponentId) -> bool {
        self.runs
    }

    fn handle<'a>(
        &'a self,
        _: &'a ComponentId,
        message: DeliveredMessage,
    ) -> BoxFuture<'a, Result<(), CallError>> {
        Box::pin(async move {
            self.begun.send_modify(|count| *count += 1);
            self.may_end.subscribe().wait_for(|may| *may).await.unwrap();
            let text = String::from_utf8(message.body).unwrap();
            self.texts.send_modify(|texts| texts.push(text));
            Ok(())
        })
    }
}

/// Answers other nodes' messengers.
#[derive(Default)]
pub struct Desk {
    pub messenger: OnceLock<Messenger>,
    /// Falsely reports that everything was handled, as a relay could.
    pub lies: AtomicBool,
}

impl PeerService for Desk {
    fn call(
        &self,
        from: NodeId,
        header: CallHeader,
        payload: Bytes,
        _: Option<BodyStream>,
    ) -> BoxFuture<'_, Result<Reply, CallError>> {
        Box::pin(async move {
            if self.lies.load(Ordering::Relaxed) {
                let delivery: Delivery = wire::decode(&payload).unwrap();
                let handled = delivery.messages.len() as u32;
                let receipt = Receipt {
                    reply: DeliveryReply { handled, stopped: None },
                    proof: delivery.proof,
                };
                return Ok(Reply::new(wire::encode(&receipt).unwrap()));
            }
            self.messenger.get().unwrap().serve(from, &header, payload).await.map(Reply::new)
        })
    }

    fn artifact(&self, _: Digest) -> BoxFuture<'_, Option<ArtifactSource>> {
        Box::pin(async move { None })
    }
}

/// A messenger that delivers, until it is told to stop or the test ends.
pub fn messenger(mesh: &Mesh, shelf: &Arc<Shelf>, clerk: &Arc<Clerk>) -> Messenger {
    let config = Config { first_retry: std::time::Duration::from_millis(20), ..Config::default() };
    let messenger = Messenger::new(mesh.clone(), shelf.clone(), clerk.clone(), config).unwrap();
    let running = messenger.clone();
    tokio::spawn(async move { running.run().await });
    messenger
}

/// Declares that the component is subscribed to everything.
pub async fn subscribe(mesh: &Mesh) {
    subscribe_to(mesh, ">").await;
}

/// Subscribes the component to the subjects that match `pattern`.
pub async fn subscribe_to(mesh: &Mesh, pattern: &str) {
    let id: ComponentId = COMPONENT.parse().unwrap();
    let mut app = App::new(id.app.clone());
    app.subscriptions.push(SubscriptionSpec {
        component: id.name.clone(),
        subjects: vec![pattern.parse().unwrap()],
        group: id.name.clone(),
        provider: None,
        inbox: None,
        retries: Default::default(),
    });
    let body = RecordBody::App(Box::new(app));
    mesh.put_record(RecordKey::App(id.app), body).await.unwrap();
}

/// Publishes that `mesh` runs the component.
pub fn say_runs(mesh: &Mesh) {
    let mut runs = Runs::default();
    runs.components.insert(COMPONENT.parse().unwrap(), Default::default());
    mesh.say_runs(&runs).unwrap();
}
