//! Runs chitchat itself in the node's virtual time, as `mesh::net::gossip` does in real time.
//!
//! chitchat's own randomness must not affect a run. Its choice of peers is ignored: the messages of a round
//! are the same for all peers, and go to peers drawn from the run's seed by the same rule. Its remaining
//! randomness affects the order and selection of a message's contents: see [`message`].

mod message;
mod server;
mod wire;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use chitchat::{ChitchatId, ChitchatMessage, Deserializable as _};
use rand::Rng as _;
use wattle_contracts::control::Control;
use wattle_contracts::id::NodeId;
use wattle_contracts::signed_statement::SignedStatement;
use wattle_mesh_core::time::Time;
use wattle_mesh_net::gossip::{
    GossipChanges, GossipFilter, GossipReader, chitchat_config, synthetic, text_of,
};

use super::{GossipIo, PEERS};
use crate::machine::Payload;
use crate::rng::Seeded;
use crate::simulated_mesh::event::SimEvent;
use server::{Server, Stopped};

/// The name of the mesh.
const MESH: &str = "sim";

/// One node's gossip.
#[derive(Debug)]
pub(super) struct ChitchatNode {
    me: NodeId,
    round: Duration,
    server: Option<Server>,
    gate: GossipFilter,
    reader: GossipReader,
    /// The node's own statements, by topic.
    own: BTreeMap<String, String>,
    /// chitchat's start time on the node's clock. Its own clock starts with an offset, so that the nodes'
    /// rounds don't coincide.
    began: Time,
    ahead: Duration,
}

impl ChitchatNode {
    pub(super) fn new(me: NodeId, round: Duration) -> Self {
        Self {
            me,
            round,
            server: None,
            gate: GossipFilter::new(me, wattle_mesh_net::Limits::default().nodes),
            reader: GossipReader::default(),
            own: BTreeMap::new(),
            began: Time::ZERO,
            ahead: Duration::ZERO,
        }
    }

    /// Reads chitchat's clock.
    fn clock(&self, now: Time) -> Duration {
        now.since(self.began) + self.ahead
    }

    /// The time of the next round, on the node's clock.
    fn next_round(&self) -> Option<Time> {
        let next = self.server.as_ref()?.next_round();
        Some(self.began.plus(next.saturating_sub(self.ahead)))
    }

    /// Draws the recipients of a round by chitchat's rule, but from the run's random source.
    fn draw(&self, rng: &mut Seeded) -> Vec<NodeId> {
        let nodes = |server: &Server| {
            server.with(|chitchat| {
                let own = chitchat.self_chitchat_id();
                let others = |ids: &mut dyn Iterator<Item = &ChitchatId>| -> BTreeSet<NodeId> {
                    ids.filter(|id| *id != own).filter_map(|id| self.reader.node(id)).collect()
                };
                let live = others(&mut chitchat.live_nodes());
                let dead = others(&mut chitchat.dead_nodes());
                let from =
                    if live.is_empty() { others(&mut chitchat.node_states().keys()) } else { live };
                (from, dead)
            })
        };
        let Some((from, dead)) = self.server.as_ref().and_then(nodes) else { return Vec::new() };
        let mut drawn = choose(&from, PEERS, rng);
        // The number of live peers counts as zero when chitchat falls back to peers that it has only heard of.
        if !dead.is_empty() && rng.random_range(0..=from.len()) < dead.len() {
            drawn.extend(choose(&dead, 1, rng));
        }
        drawn
    }
}

fn choose(from: &BTreeSet<NodeId>, count: usize, rng: &mut Seeded) -> Vec<NodeId> {
    let drawn = rand::seq::index::sample(rng, from.len(), count.min(from.len()));
    drawn.into_iter().filter_map(|at| from.iter().nth(at).copied()).collect()
}

impl ChitchatNode {
    pub(super) fn publish(&mut self, statement: &SignedStatement) {
        // A report on hundreds of nodes may be too long for chitchat, and is then not published.
        let Ok(text) = text_of(statement) else { return };
        if let Some(server) = &self.server {
            server.with(|chitchat| chitchat.self_node_state().set(&statement.topic, &text));
        }
        self.own.insert(statement.topic.clone(), text);
    }

    pub(super) fn advance(&mut self, io: &mut GossipIo<'_, '_>) {
        if self.server.is_some() {
            self.run_due_rounds(io);
        } else {
            self.start(io);
        }
        io.advance_at(self.next_round().unwrap_or(io.cx.now.plus(self.round)));
    }

    /// Starts chitchat with the node's statements so far.
    fn start(&mut self, io: &mut GossipIo<'_, '_>) {
        let config = chitchat_config(self.me, MESH, io.cx.wall, self.round);
        let latest = self.round.saturating_sub(Duration::from_micros(1));
        (self.began, self.ahead) = (io.cx.now, io.cx.rng.up_to(self.round).min(latest));
        self.reader = GossipReader::default();
        match Server::start(config, self.own.clone().into_iter().collect(), self.ahead) {
            Ok(server) => {
                self.server = Some(server);
                io.peers().into_iter().for_each(|peer| self.greet(peer, io));
            }
            Err(why) => io.cx.happens(SimEvent::Fault(format!("chitchat does not start: {why:#}"))),
        }
    }

    fn run_due_rounds(&mut self, io: &mut GossipIo<'_, '_>) {
        while self.next_round().is_some_and(|next| next <= io.cx.now) {
            let drawn = self.draw(io.cx.rng);
            let Some(server) = &mut self.server else { return };
            let sent = server.round();
            let changes = server.with(|chitchat| self.reader.read(chitchat, &self.gate)).flatten();
            let Some(sent) = self.straighten(sent, io) else { return };
            // chitchat sends the same message to all peers that it has drawn.
            if let Some(syn) = sent.first() {
                for node in drawn {
                    if io.budget.begin(io.cx.now, syn.len()) {
                        send_syn(node, syn.clone(), io);
                    }
                }
            }
            if let Some(changes) = changes {
                report(changes, io);
            }
        }
    }

    pub(super) fn greet(&mut self, peer: NodeId, io: &mut GossipIo<'_, '_>) {
        self.run_due_rounds(io);
        let now = self.clock(io.cx.now);
        let Some(server) = &mut self.server else { return };
        let sent = server.greet(now, synthetic(peer));
        for message in self.straighten(sent, io).unwrap_or_default() {
            io.send(peer, payload(message));
        }
    }

    pub(super) fn receive(&mut self, from: NodeId, message: &[u8], io: &mut GossipIo<'_, '_>) {
        self.run_due_rounds(io);
        let now = self.clock(io.cx.now);
        let Some(server) = &mut self.server else { return };
        let read = match read(message, &self.gate, server, io.cx.rng) {
            Ok(read) => read,
            Err(why) => {
                let why = format!("gossip of {} was refused: {why:#}", from.short());
                return io.cx.happens(SimEvent::Fault(why));
            }
        };
        let is_digest = matches!(read, ChitchatMessage::Syn { .. });
        let sent = server.receive(now, synthetic(from), read);
        for answer in self.straighten(sent, io).unwrap_or_default() {
            if is_digest {
                io.reply(from, payload(answer));
            } else {
                io.send(from, payload(answer));
            }
        }
    }

    /// The messages that chitchat has sent, without its randomness. `None` if it has stopped: it is then restarted when its
    /// next round would be due.
    fn straighten(
        &mut self,
        sent: Result<Vec<Vec<u8>>, Stopped>,
        io: &mut GossipIo<'_, '_>,
    ) -> Option<Vec<Vec<u8>>> {
        let sent = sent.map_err(|Stopped| anyhow!("it has stopped"));
        let straight = sent.and_then(|sent| sent.into_iter().map(message::straighten).collect());
        if let Err(why) = &straight {
            io.cx.happens(SimEvent::Fault(format!("chitchat: {why:#}")));
            self.server = None;
        }
        straight.ok()
    }
}

/// Filters and decodes a peer's message.
fn read(
    message: &[u8],
    filter: &GossipFilter,
    server: &Server,
    rng: &mut Seeded,
) -> anyhow::Result<ChitchatMessage> {
    let plain = message::decompressed(message);
    let passed =
        filter.pass(plain.as_deref().unwrap_or(message)).map_err(|why| anyhow!("{why}"))?;
    let fitted = server.with(|chitchat| message::fit(passed.into_owned(), chitchat, rng));
    ChitchatMessage::deserialize(&mut fitted.context("chitchat is busy")??.as_slice())
}

/// Sends a SYN, which is the same for all peers, to `node`, or to another peer if `node` is not connected.
fn send_syn(node: NodeId, syn: Vec<u8>, io: &mut GossipIo<'_, '_>) {
    let peers = io.peers();
    let mut any = || peers.get(io.cx.rng.random_range(0..peers.len().max(1))).copied();
    let to = if peers.binary_search(&node).is_ok() { Some(node) } else { any() };
    if let Some(to) = to {
        io.send(to, payload(syn));
    }
}

fn report(changes: GossipChanges, io: &mut GossipIo<'_, '_>) {
    let GossipChanges { live, dead, statements, refused } = changes;
    for (node, topic) in refused {
        let why = format!("what {} says on `{topic}` can't be read", node.short());
        io.cx.happens(SimEvent::Fault(why));
    }
    io.node.handle_gossip(io.cx.now, (live, dead), statements, io.cx.rng);
}

fn payload(message: Vec<u8>) -> Payload {
    Payload::Control(Control::Gossip(message))
}
