//! chitchat's transport: its datagrams travel as control messages between connected peers.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, PoisonError};
use std::time::{Duration, Instant};

use async_trait::async_trait;
use chitchat::transport::{Socket, Transport};
use chitchat::{ChitchatMessage, Deserializable as _, Serializable as _};
use tokio::sync::{Mutex, mpsc};
use wattle_contracts::control::Control;
use wattle_contracts::id::NodeId;
use wattle_mesh_core::gossip::{Config, GossipBudget};
use wattle_mesh_core::time::Time;

use super::encoding::synthetic;
use super::filter::GossipFilter;
use crate::cell_directory::CellDirectory;
use crate::metrics::Metrics;
use crate::peers::Peers;

/// Messages from peers, each with its sender.
type Inbox = mpsc::Receiver<(NodeId, Vec<u8>)>;

/// Carries chitchat's messages. Survives restarts of chitchat.
#[derive(Clone)]
pub(super) struct Carrier {
    peers: Arc<Peers>,
    cell_directory: Arc<CellDirectory>,
    filter: Arc<GossipFilter>,
    metrics: Arc<Metrics>,
    inbox: Arc<Mutex<Inbox>>,
    turn: Arc<AtomicUsize>,
    started: Instant,
    beginning: Arc<std::sync::Mutex<Beginning>>,
}

/// Limits the exchanges that this node initiates.
struct Beginning {
    budget: GossipBudget,
    /// Newly connected peers, which are greeted regardless of the budget. chitchat greets each of
    /// them next, so the set is bounded by the number of connections.
    greet: BTreeSet<SocketAddr>,
}

impl Carrier {
    pub(super) fn new(
        peers: Arc<Peers>,
        cell_directory: Arc<CellDirectory>,
        filter: Arc<GossipFilter>,
        metrics: Arc<Metrics>,
        inbox: Inbox,
        round: Duration,
    ) -> Self {
        let (inbox, turn) = (Arc::new(Mutex::new(inbox)), Arc::default());
        let budget = GossipBudget::new(Config::with_rounds_of(round), Time::ZERO);
        let beginning = Beginning { budget, greet: BTreeSet::new() };
        let beginning = Arc::new(std::sync::Mutex::new(beginning));
        Self {
            peers,
            cell_directory,
            filter,
            metrics,
            inbox,
            turn,
            started: Instant::now(),
            beginning,
        }
    }

    /// Notes that this node has an update to spread.
    pub(super) fn news(&self) {
        self.beginning().budget.news(self.now());
    }

    /// Exempts the next exchange with this peer from the budget.
    pub(super) fn greet(&self, peer: NodeId) {
        self.beginning().greet.insert(synthetic(peer));
    }

    fn may_begin(&self, to: SocketAddr, bytes: usize) -> bool {
        let mut beginning = self.beginning();
        beginning.greet.remove(&to) || beginning.budget.begin(self.now(), bytes)
    }

    fn beginning(&self) -> std::sync::MutexGuard<'_, Beginning> {
        self.beginning.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn now(&self) -> Time {
        Time::since_start(self.started.elapsed())
    }

    pub(super) fn connected(&self) -> Vec<NodeId> {
        self.peers.near()
    }

    /// The recipient of a message for `to`. chitchat also picks nodes that are not connected. A SYN
    /// is the same for every recipient, so it then goes to a connected peer instead.
    fn receiver(&self, to: SocketAddr, message: &ChitchatMessage) -> Option<NodeId> {
        let exact = self.peers.by_gossip_address(to);
        match message {
            ChitchatMessage::Syn { .. } => exact.or_else(|| self.next_in_turn()),
            _ => exact,
        }
    }

    fn next_in_turn(&self) -> Option<NodeId> {
        let connected = self.peers.near();
        let turn = self.turn.fetch_add(1, Ordering::Relaxed);
        connected.get(turn.checked_rem(connected.len())?).copied()
    }
}

#[async_trait]
impl Transport for Carrier {
    async fn open(&self, _: SocketAddr) -> anyhow::Result<Box<dyn Socket>> {
        Ok(Box::new(self.clone()))
    }
}

#[async_trait]
impl Socket for Carrier {
    async fn send(&mut self, to: SocketAddr, message: ChitchatMessage) -> anyhow::Result<()> {
        let bytes = message.serialize_to_vec();
        if matches!(message, ChitchatMessage::Syn { .. }) && !self.may_begin(to, bytes.len()) {
            self.metrics.gossip_spared.one();
            return Ok(());
        }
        // chitchat was designed for UDP, and tolerates dropped messages.
        let receiver = self.receiver(to, &message);
        let sent = receiver.is_some_and(|peer| self.peers.tell(peer, Control::Gossip(bytes)));
        if sent {
            self.metrics.gossip_sent.one();
        } else {
            self.metrics.gossip_dropped.one();
        }
        Ok(())
    }

    async fn recv(&mut self) -> anyhow::Result<(SocketAddr, ChitchatMessage)> {
        let mut inbox = self.inbox.lock().await;
        loop {
            let Some((from, bytes)) = inbox.recv().await else {
                // The mesh is shutting down. The task that started chitchat stops it.
                return std::future::pending().await;
            };
            let near = self
                .cell_directory
                .is_near(from)
                .then_some(())
                .ok_or("the sender is in another cell".to_owned());
            let message = near
                .and_then(|()| self.filter.pass(&bytes).map_err(|why| why.to_string()))
                .and_then(|bytes| {
                    ChitchatMessage::deserialize(&mut &*bytes).map_err(|error| format!("{error:#}"))
                });
            match message {
                Ok(message) => return Ok((synthetic(from), message)),
                Err(why) => {
                    self.metrics.gossip_refused.one();
                    tracing::debug!(peer = %from, %why, "refused a gossip message");
                }
            }
        }
    }
}
