//! The transport of gossip: chitchat itself, or a stand-in where chitchat would be too slow.
//!
//! Both run the exchanges that the node's state machine starts, and report the statements in them to it, as
//! `mesh::net::gossip` does.

mod chitchat;
mod stand_in;

use wattle_contracts::control::Control;
use wattle_contracts::id::NodeId;
use wattle_contracts::signed_statement::SignedStatement;
use wattle_contracts::trust::UnixMillis;
use wattle_mesh_core::node::MeshNode;

use self::chitchat::ChitchatNode;
use self::stand_in::StandIn;
pub(crate) use self::stand_in::StandInMessage;
use crate::machine::{Cx, Effect, Payload};
use crate::mutant::Mutant;
use crate::{GossipBy, Settings};

/// Number of copies of each reply that [`Mutant::Chatter`] sends to each peer.
const FLOOD: usize = 300;

/// The gossip of one node.
#[derive(Debug)]
pub(crate) struct GossipTransport {
    protocol: GossipProtocol,
    /// Whether [`Mutant::Chatter`] is on.
    floods: bool,
}

#[derive(Debug)]
enum GossipProtocol {
    Off,
    Chitchat(Box<ChitchatNode>),
    StandIn(StandIn),
}

/// A protocol's access to its node during one step.
struct GossipIo<'a, 'b> {
    node: &'a mut MeshNode<u64>,
    cx: &'a mut Cx<'b>,
    floods: bool,
}

impl GossipTransport {
    /// The gossip of `me`. Peers take a later `generation` for a restart.
    pub(crate) fn new(me: NodeId, generation: UnixMillis, settings: &Settings) -> Self {
        let round = settings.timing.gossip;
        let protocol = match settings.gossip_by {
            _ if !settings.gossip => GossipProtocol::Off,
            GossipBy::Chitchat => GossipProtocol::Chitchat(Box::new(ChitchatNode::new(me, round))),
            GossipBy::StandIn => GossipProtocol::StandIn(StandIn::new(me, generation)),
        };
        Self { protocol, floods: settings.broken == Some(Mutant::Chatter) }
    }

    /// Adds a statement of this node to the next exchanges.
    pub(crate) fn publish(&mut self, statement: SignedStatement) {
        match &mut self.protocol {
            GossipProtocol::Off => {}
            GossipProtocol::Chitchat(chitchat) => chitchat.publish(&statement),
            GossipProtocol::StandIn(stand_in) => stand_in.publish(statement),
        }
    }

    /// Starts an exchange with a peer.
    pub(crate) fn exchange(&mut self, peer: NodeId, node: &mut MeshNode<u64>, cx: &mut Cx<'_>) {
        let io = &mut GossipIo { node, cx, floods: self.floods };
        match &mut self.protocol {
            GossipProtocol::Off => {}
            GossipProtocol::Chitchat(chitchat) => chitchat.exchange(peer, io),
            GossipProtocol::StandIn(stand_in) => stand_in.exchange(peer, io),
        }
    }

    /// Handles a peer's message. Gossip from other cells is ignored.
    pub(crate) fn receive(
        &mut self,
        from: NodeId,
        payload: Payload,
        node: &mut MeshNode<u64>,
        cx: &mut Cx<'_>,
    ) {
        if !node.is_near(from) {
            return;
        }
        let io = &mut GossipIo { node, cx, floods: self.floods };
        match (&mut self.protocol, payload) {
            (GossipProtocol::Chitchat(chitchat), Payload::Control(Control::Gossip(message))) => {
                chitchat.receive(from, &message, io);
            }
            (GossipProtocol::StandIn(stand_in), Payload::Gossip(message)) => {
                stand_in.receive(from, &message, io);
            }
            _ => {}
        }
    }
}

impl GossipIo<'_, '_> {
    /// The connected nodes of this cell, in the order of their ids.
    fn peers(&self) -> Vec<NodeId> {
        self.node.near_peers().collect()
    }

    fn send(&mut self, to: NodeId, payload: Payload) {
        if let Some(connection) = self.node.connection(to) {
            self.cx.out.push(Effect::Send { connection, payload });
        }
    }

    /// Replies to a digest.
    fn reply(&mut self, to: NodeId, payload: Payload) {
        if self.floods {
            for peer in self.peers().repeat(FLOOD) {
                self.send(peer, payload.clone());
            }
        }
        self.send(to, payload);
    }
}
