//! Runs chitchat itself in the node's virtual time, as `mesh::net::gossip` does in real time.
//!
//! chitchat's own randomness must not affect a run. The messages of its own rounds are dropped, as on a real node.
//! Its remaining randomness affects the order and selection of a message's contents: see [`message`].

mod message;
mod server;
mod wire;

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use chitchat::{ChitchatMessage, Deserializable as _};
use wattle_contracts::control::Control;
use wattle_contracts::id::NodeId;
use wattle_contracts::signed_statement::SignedStatement;
use wattle_mesh_core::time::Time;
use wattle_mesh_net::gossip::{
    GossipChanges, GossipFilter, GossipReader, chitchat_config, synthetic, text_of,
};

use super::GossipIo;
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
    /// chitchat's start time on the node's clock.
    began: Time,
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
        }
    }

    pub(super) fn publish(&mut self, statement: &SignedStatement) {
        // A report on hundreds of nodes may be too long for chitchat, and is then not published.
        let Ok(text) = text_of(statement) else { return };
        if let Some(server) = &self.server {
            server.with(|chitchat| chitchat.self_node_state().set(&statement.topic, &text));
        }
        self.own.insert(statement.topic.clone(), text);
    }

    /// Starts chitchat with the node's statements so far, or runs the rounds since it was last used.
    fn catch_up(&mut self, io: &mut GossipIo<'_, '_>) {
        if self.server.is_none() {
            let config = chitchat_config(self.me, MESH, io.cx.wall, self.round);
            (self.began, self.reader) = (io.cx.now, GossipReader::default());
            match Server::start(config, self.own.clone().into_iter().collect()) {
                Ok(server) => self.server = Some(server),
                Err(why) => {
                    io.cx.happens(SimEvent::Fault(format!("chitchat does not start: {why:#}")))
                }
            }
        }
        while let Some(server) = &mut self.server
            && self.began.plus(server.next_round()) <= io.cx.now
        {
            let dropped = server.round().map(|_| Vec::new());
            self.straighten(dropped, io);
        }
    }

    pub(super) fn exchange(&mut self, peer: NodeId, io: &mut GossipIo<'_, '_>) {
        self.catch_up(io);
        let Some(server) = &mut self.server else { return };
        let sent = server.greet(io.cx.now.since(self.began), synthetic(peer));
        for message in self.straighten(sent, io).unwrap_or_default() {
            io.send(peer, payload(message));
        }
    }

    pub(super) fn receive(&mut self, from: NodeId, message: &[u8], io: &mut GossipIo<'_, '_>) {
        self.catch_up(io);
        let now = io.cx.now.since(self.began);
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
        if !is_digest
            && let Some(changes) =
                server.with(|chitchat| self.reader.read(chitchat, &self.gate)).flatten()
        {
            report(changes, io);
        }
        for answer in self.straighten(sent, io).unwrap_or_default() {
            if is_digest {
                io.reply(from, payload(answer));
            } else {
                io.send(from, payload(answer));
            }
        }
    }

    /// The messages that chitchat has sent, without its randomness. `None` if it has stopped: it is then restarted at its
    /// next use.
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

fn report(changes: GossipChanges, io: &mut GossipIo<'_, '_>) {
    let GossipChanges { statements, refused } = changes;
    for (node, topic) in refused {
        let why = format!("what {} says on `{topic}` can't be read", node.short());
        io.cx.happens(SimEvent::Fault(why));
    }
    io.node.handle_statements(io.cx.now, statements, io.cx.rng);
}

fn payload(message: Vec<u8>) -> Payload {
    Payload::Control(Control::Gossip(message))
}
