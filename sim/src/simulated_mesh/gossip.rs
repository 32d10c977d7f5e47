//! The transport of gossip: chitchat itself, or a stand-in where chitchat would be too slow.
//!
//! Both carry the statements of nodes over the simulated connections, and report them and the verdicts of their failure
//! detector to the node's state machine, as `mesh::net::gossip` does.

mod chitchat;
mod stand_in;

use wattle_contracts::control::Control;
use wattle_contracts::id::NodeId;
use wattle_contracts::signed_statement::SignedStatement;
use wattle_contracts::trust::UnixMillis;
use wattle_mesh_core::gossip::{Config, GossipBudget};
use wattle_mesh_core::node::MeshNode;
use wattle_mesh_core::time::Time;
use wattle_mesh_net::gossip::is_urgent;

use self::chitchat::ChitchatNode;
use self::stand_in::StandIn;
pub(crate) use self::stand_in::StandInMessage;
use crate::machine::{Cx, Effect, Payload, Wake};
use crate::mutant::Mutant;
use crate::{GossipBy, Settings};

/// Number of live peers with which a node gossips in a round (chitchat's `server.rs`).
const PEERS: usize = 3;

/// The gossip of one node.
#[derive(Debug)]
pub(crate) struct GossipTransport {
    protocol: GossipProtocol,
    budget: GossipBudget,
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
    budget: &'a mut GossipBudget,
    floods: bool,
}

impl GossipTransport {
    /// The gossip of `me`. Peers take a later `generation` for a restart.
    pub(crate) fn new(me: NodeId, generation: UnixMillis, settings: &Settings) -> Self {
        let round = settings.timing.gossip;
        let protocol = match settings.gossip_by {
            _ if !settings.gossip => GossipProtocol::Off,
            GossipBy::Chitchat => GossipProtocol::Chitchat(Box::new(ChitchatNode::new(me, round))),
            GossipBy::StandIn => GossipProtocol::StandIn(StandIn::new(me, generation, round)),
        };
        let budget = GossipBudget::new(Config::with_rounds_of(round), Time::ZERO);
        Self { protocol, budget, floods: settings.broken == Some(Mutant::Chatter) }
    }

    /// Spreads a statement of this node, beginning with the next round.
    pub(crate) fn publish(&mut self, now: Time, statement: SignedStatement) {
        if is_urgent(&statement.topic) {
            self.budget.news(now);
        }
        match &mut self.protocol {
            GossipProtocol::Off => {}
            GossipProtocol::Chitchat(chitchat) => chitchat.publish(&statement),
            GossipProtocol::StandIn(stand_in) => stand_in.publish(statement),
        }
    }

    /// Starts the protocol at the first call, and runs the round that is due at each [`Wake::Gossip`].
    pub(crate) fn advance(&mut self, node: &mut MeshNode<u64>, cx: &mut Cx<'_>) {
        let io = &mut GossipIo { node, cx, budget: &mut self.budget, floods: self.floods };
        match &mut self.protocol {
            GossipProtocol::Off => {}
            GossipProtocol::Chitchat(chitchat) => chitchat.advance(io),
            GossipProtocol::StandIn(stand_in) => stand_in.advance(io),
        }
    }

    /// Gossips at once with a peer that has just connected.
    pub(crate) fn greet(&mut self, peer: NodeId, node: &mut MeshNode<u64>, cx: &mut Cx<'_>) {
        let io = &mut GossipIo { node, cx, budget: &mut self.budget, floods: self.floods };
        match &mut self.protocol {
            GossipProtocol::Off => {}
            GossipProtocol::Chitchat(chitchat) => chitchat.greet(peer, io),
            GossipProtocol::StandIn(stand_in) => stand_in.greet(peer, io),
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
        let io = &mut GossipIo { node, cx, budget: &mut self.budget, floods: self.floods };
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
            for peer in self.peers().repeat(5) {
                self.send(peer, payload.clone());
            }
        }
        self.send(to, payload);
    }

    fn advance_at(&mut self, at: Time) {
        self.cx.wake(at, Wake::Gossip);
    }
}
