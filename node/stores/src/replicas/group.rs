//! The handle on the task of one replica.

use std::sync::{Arc, Mutex, PoisonError, Weak};

use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;
use wattle_contracts::consensus::{Lineage, Message, ReplicaStatus};
use wattle_contracts::id::{ComponentId, Digest, NodeId};
use wattle_contracts::record::StoreInstance;
use wattle_contracts::store_identity::Epoch;
use wattle_contracts::trust::UnixMillis;
use wattle_mesh_core::consensus::{Aside, Choice, Placement, Standing, TakeOverError, Timeline};
use wattle_node_providers::backends::Service;
use wattle_node_providers::replication::{Machine, Tenure};
use wattle_node_storage::state::{ReplicaName, Stamp, StampMismatch};

use super::journal::Journal;
use crate::asides::derived_name;

/// The maximum number of commands that wait for a replica.
const MAX_COMMANDS: usize = 1024;

/// An input of a replica. Nodes are named by their first keys.
pub(super) enum Command {
    Message(NodeId, Message),
    Probe(NodeId),
    Found(Epoch),
    /// A record names this later lineage.
    Succeeded(Lineage),
    Wake,
    /// Send the tiebreaker what waits for a batch, and report that.
    HurryBatch(oneshot::Sender<()>),
    /// Flush the data, and drop the sender once that is saved.
    Flush(oneshot::Sender<()>),
    /// A caller waits for the store.
    Doubt,
    /// A request is in progress.
    Busy,
    /// End, and set the data aside.
    Leave,
    MoveTo(Option<NodeId>),
    Verify,
    Detach,
    /// Stop waiting for missing files, since another node leads. Reports whether the replica did.
    MakeWay(oneshot::Sender<bool>),
    Stop,
    /// Load the replica again, since its open files were deleted or replaced.
    Reload(StampMismatch),
    /// Load the replica again, which closes its files for a repair.
    Close,
    /// Pass the leadership to the member with this Raft id.
    HandOver(u64),
    Begin(Source, Choice, oneshot::Sender<Result<Lineage, TakeOverError>>),
}

/// The data with which an operator begins a lineage.
pub(super) enum Source {
    Replica,
    /// The replica's files, which don't belong to its log.
    Files,
    /// Whatever the node has under the store's name.
    Unreplicated,
    Kept(ComponentId, Box<Aside>),
}

pub(super) struct Group {
    pub(super) name: ReplicaName,
    pub(super) instance: StoreInstance,
    pub(super) placement: watch::Sender<Option<Placement>>,
    /// Ends the task.
    pub(super) stop: CancellationToken,
    /// The data, for repairs. The task does not open it anew while this is locked.
    pub(super) machine: tokio::sync::Mutex<Option<Weak<dyn Machine>>>,
    /// Locked during all work on the data, so that a follower reads the data at the journal's end.
    pub(super) journal: Arc<tokio::sync::Mutex<Journal>>,
    commands: mpsc::Sender<Command>,
    /// The other end, until the task takes it. The task drops it when it ends.
    inbox: Mutex<Option<mpsc::Receiver<Command>>>,
    shared: Mutex<Shared>,
}

/// The facts that the task publishes.
#[derive(Default)]
pub(super) struct Shared {
    pub(super) owns_data: bool,
    pub(super) standing: Standing,
    pub(super) timeline: Timeline,
    /// The lineage that an operator chose last, unless a failure has dropped it before it was saved.
    pub(super) chosen: Option<Lineage>,
    /// The last lineage that it has led, and has on disk.
    pub(super) led_lineage: Option<Lineage>,
    /// The time at which its log last got a write, to the second.
    pub(super) last_write: Option<UnixMillis>,
    /// The name of the data that it is returning to.
    pub(super) resumed: Option<ComponentId>,
    /// The reason why that has failed, until the operator is told.
    pub(super) resume_error: Option<String>,
    pub(super) status: Option<ReplicaStatus>,
    pub(super) serving: Option<(Service, Tenure)>,
    /// Whether it has served since its files were last checked. An idle store is not checked.
    pub(super) was_used: bool,
    /// Whether the last check, or some work since, has found damage.
    pub(super) is_damaged: bool,
    /// Whether it needs a new copy, and knows no other member.
    pub(super) is_stranded: bool,
    /// Whether it is the only voter that it knows, and waits for its files.
    pub(super) waits_alone: bool,
    /// The index up to which the data has all effects.
    pub(super) applied: u64,
    /// Whether the data may keep further effects in memory.
    pub(super) may_defer_writes: bool,
    /// Whether the log can stand in for writes that the disk has lost.
    pub(super) can_replay_lost_writes: bool,
    /// The index of the last of the applied effects when the latest work began.
    pub(super) last_effect: u64,
    /// The index up to which rows that were mended may have effects.
    pub(super) mended_until: u64,
    /// The stamp of the last flush of the replica's files.
    pub(super) stamp: Option<Arc<Stamp>>,
}

impl Group {
    pub(super) fn new(name: ReplicaName, standing: Standing) -> Arc<Self> {
        let (commands, inbox) = mpsc::channel(MAX_COMMANDS);
        let owns_data = standing.owns_data();
        Arc::new(Self {
            instance: name.instance(),
            name,
            placement: watch::Sender::default(),
            stop: CancellationToken::new(),
            machine: tokio::sync::Mutex::default(),
            journal: Arc::default(),
            commands,
            inbox: Mutex::new(Some(inbox)),
            shared: Mutex::new(Shared { owns_data, standing, ..Shared::default() }),
        })
    }

    pub(super) fn with<T>(&self, use_it: impl FnOnce(&mut Shared) -> T) -> T {
        use_it(&mut self.shared.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Whether the node whose first key was `node` is a member.
    pub(super) fn has_member(&self, node: NodeId) -> bool {
        self.with(|it| it.status.iter().flat_map(|it| &it.members).any(|it| it.member.node == node))
    }

    pub(super) fn take_inbox(&self) -> Option<mpsc::Receiver<Command>> {
        self.inbox.lock().unwrap_or_else(PoisonError::into_inner).take()
    }

    /// Queues a command. It is dropped if the task has ended.
    pub(super) async fn send(&self, command: Command) {
        _ = self.commands.send(command).await;
    }

    /// Queues a command that is repeated anyway, unless the queue is full.
    pub(super) fn offer(&self, command: Command) {
        _ = self.commands.try_send(command);
    }

    /// Ends the task, and waits for that.
    pub(super) async fn end(&self) {
        self.stop.cancel();
        drop(self.take_inbox());
        self.commands.closed().await;
    }
}

/// The name of a new replica of `instance`. A tiebreaker may have the stores of many sites, so its name has the site in it.
pub(super) fn name_of(
    instance: &StoreInstance,
    contract: &str,
    is_tiebreaker: bool,
) -> Option<ReplicaName> {
    let StoreInstance { store, site } = instance.clone();
    let storage = if is_tiebreaker {
        let digest = Digest::of(instance.to_string().as_bytes());
        let hash = u64::from_be_bytes(*digest.as_bytes().first_chunk()?) >> 16;
        derived_name(&store, &format!("copy-{hash:012x}"))?
    } else {
        store.clone()
    };
    Some(ReplicaName { storage, store, site, contract: contract.into() })
}
