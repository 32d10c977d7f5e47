//! The handle with which the leader's service uses the log.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};

use bytes::Bytes;
use futures::FutureExt as _;
use tokio::sync::{mpsc, oneshot};
use wattle_mesh_core::clock::AgreedTime;
use wattle_mesh_net::WallClock;
use wattle_node_storage::state::{GatePass, StoreGate};

/// One period in which a replica serves its store. Once a request has failed, all later ones fail.
#[derive(Clone)]
pub struct Tenure {
    requests: mpsc::UnboundedSender<Request>,
    gate: Arc<StoreGate>,
    start: u64,
    is_rewriting: Arc<AtomicBool>,
    all_read_0_4: Arc<dyn Fn() -> bool + Send + Sync>,
    clock: Arc<dyn Fn() -> AgreedTime + Send + Sync>,
}

/// A request of the service to the log.
#[derive(Debug)]
pub struct Request {
    /// The effect to propose; `None` to confirm the leadership.
    pub effect: Option<Bytes>,
    /// Reports success. Dropping it reports [`Deposed`].
    pub done: oneshot::Sender<()>,
}

/// The outcome of a [`Request`]. Dropping it does not withdraw the request.
#[derive(Debug)]
pub struct Pending(oneshot::Receiver<()>);

/// The tenure has ended. An effect that was proposed may still be committed by the next leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the store's leader changed before it could respond: a write may have been executed")]
pub struct Deposed;

impl Tenure {
    /// The maximum size of an effect, in bytes. A service refuses a request that needs more.
    pub const MAX_EFFECT: usize = 256 << 20;

    /// A tenure that begins after the entry `start`, and its requests. It ends when the receiver is dropped.
    pub fn new(start: u64) -> (Self, mpsc::UnboundedReceiver<Request>) {
        let (requests, receiver) = mpsc::unbounded_channel();
        let gate = StoreGate::unlisted();
        let clock = Arc::new(|| AgreedTime::new(WallClock::default().now(), []));
        (
            Self {
                requests,
                gate,
                start,
                clock,
                is_rewriting: Arc::default(),
                all_read_0_4: Arc::new(|| false),
            },
            receiver,
        )
    }

    /// Sets the source of [`Self::all_read_0_4`], which is false without one.
    pub fn with_version_check(self, check: Arc<dyn Fn() -> bool + Send + Sync>) -> Self {
        Self { all_read_0_4: check, ..self }
    }

    /// Whether all present members, this one included, are known to read the effects that version 0.4 has added.
    pub fn all_read_0_4(&self) -> bool {
        (self.all_read_0_4)()
    }

    /// Sets the source of [`Self::time`], which is this node's clock without one.
    pub fn with_clock(self, clock: Arc<dyn Fn() -> AgreedTime + Send + Sync>) -> Self {
        Self { clock, ..self }
    }

    /// The time by which keys expire.
    pub fn time(&self) -> AgreedTime {
        (self.clock)()
    }

    /// The index of the last entry before the tenure.
    pub fn start(&self) -> u64 {
        self.start
    }

    /// Appends `effect` to the log, in the order of the calls. It succeeds once a majority has it on disk.
    pub fn propose(&self, effect: Bytes) -> Pending {
        self.request(Some(effect))
    }

    /// Announces a part of a transaction that rewrites most of the data. The log is then not kept for members that lag.
    pub fn note_rewrite(&self) {
        self.is_rewriting.store(true, Ordering::Relaxed);
    }

    /// Whether such a part was announced since the last call.
    pub fn take_rewrite(&self) -> bool {
        self.is_rewriting.swap(false, Ordering::Relaxed)
    }

    /// Succeeds once all effects proposed so far are committed, and a majority has confirmed the leadership since this
    /// call. Every reply that does not follow a proposal of its own waits for it, also an error about the data.
    pub fn confirm(&self) -> Pending {
        self.request(None)
    }

    /// Delays a planned handover for a moment, while the pass is held. For transactions and uploads.
    pub fn hold(&self) -> Result<GatePass, Deposed> {
        self.gate.pass().map_err(|_| Deposed)
    }

    /// The gate through which new requests enter. A planned handover seals it.
    pub fn gate(&self) -> &Arc<StoreGate> {
        &self.gate
    }

    /// Whether the tenure has ended.
    pub fn is_over(&self) -> bool {
        self.requests.is_closed()
    }

    /// Waits for the end of the tenure.
    pub async fn ended(&self) {
        self.requests.closed().await;
    }

    fn request(&self, effect: Option<Bytes>) -> Pending {
        let (done, outcome) = oneshot::channel();
        // After the end, the request is dropped, which fails it.
        _ = self.requests.send(Request { effect, done });
        Pending(outcome)
    }
}

impl Future for Pending {
    type Output = Result<(), Deposed>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        self.0.poll_unpin(context).map_err(|_| Deposed)
    }
}
