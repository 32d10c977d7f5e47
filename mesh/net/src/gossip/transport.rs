//! chitchat's transport: its datagrams travel as control messages between connected peers.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::{Arc, PoisonError};

use async_trait::async_trait;
use chitchat::transport::{Socket, Transport};
use chitchat::{ChitchatMessage, Deserializable as _, Serializable as _};
use tokio::sync::{Mutex, mpsc};
use wattle_contracts::control::Control;
use wattle_contracts::id::NodeId;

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
    /// The peers with which the state machine has asked for an exchange. chitchat starts each of
    /// them next, so the set is bounded by the number of connections.
    allowed: Arc<std::sync::Mutex<BTreeSet<SocketAddr>>>,
}

impl Carrier {
    pub(super) fn new(
        peers: Arc<Peers>,
        cell_directory: Arc<CellDirectory>,
        filter: Arc<GossipFilter>,
        metrics: Arc<Metrics>,
        inbox: Inbox,
    ) -> Self {
        let inbox = Arc::new(Mutex::new(inbox));
        Self { peers, cell_directory, filter, metrics, inbox, allowed: Arc::default() }
    }

    /// Lets chitchat start one exchange with this peer. Those that it starts by itself are dropped.
    pub(super) fn allow(&self, peer: NodeId) {
        self.allowed().insert(synthetic(peer));
    }

    pub(super) fn connected(&self) -> Vec<NodeId> {
        self.peers.near()
    }

    fn allowed(&self) -> std::sync::MutexGuard<'_, BTreeSet<SocketAddr>> {
        self.allowed.lock().unwrap_or_else(PoisonError::into_inner)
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
        if matches!(message, ChitchatMessage::Syn { .. }) && !self.allowed().remove(&to) {
            self.metrics.gossip_spared.one();
            return Ok(());
        }
        // chitchat was designed for UDP, and tolerates dropped messages.
        let (receiver, bytes) = (self.peers.by_gossip_address(to), message.serialize_to_vec());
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
                .ok_or("the sender is in another site".to_owned());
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
