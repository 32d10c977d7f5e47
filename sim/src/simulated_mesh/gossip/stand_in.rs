//! A gossip protocol for meshes in which chitchat would be too slow.
//!
//! A substitute for chitchat, which [`super::chitchat`] runs. It uses chitchat's exchange (a digest, then a
//! delta in each direction: van Renesse, Dumitriu, Gough, Thomas, "Efficient reconciliation and flow control
//! for anti-entropy protocols", 2008).

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::Serialize;
use wattle_contracts::id::NodeId;
use wattle_contracts::signed_statement::SignedStatement;
use wattle_contracts::trust::UnixMillis;

use super::GossipIo;
use crate::machine::Payload;

/// A message of the stand-in.
#[derive(Debug, Serialize)]
pub(crate) enum StandInMessage {
    Digest(BTreeMap<NodeId, Progress>),
    /// The newer statements of the sender, and a digest of those that it wants.
    Delta(Vec<NodeDelta>, BTreeMap<NodeId, Progress>),
    Rest(Vec<NodeDelta>),
}

/// A node's generation and number of statements.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize)]
pub(crate) struct Progress {
    life: u64,
    statements: u64,
}

#[derive(Debug, Clone, Serialize)]
pub(crate) struct NodeDelta {
    node: NodeId,
    progress: Progress,
    #[serde(serialize_with = "plain")]
    statements: Vec<Arc<SignedStatement>>,
}

fn plain<S: serde::Serializer>(
    statements: &[Arc<SignedStatement>],
    to: S,
) -> Result<S::Ok, S::Error> {
    to.collect_seq(statements.iter().map(|statement| &**statement))
}

#[derive(Debug)]
pub(super) struct StandIn {
    me: NodeId,
    known: BTreeMap<NodeId, Known>,
}

#[derive(Debug, Default)]
struct Known {
    progress: Progress,
    /// By topic, each with the statement count at its publication.
    statements: BTreeMap<String, (u64, Arc<SignedStatement>)>,
}

impl StandIn {
    pub(super) fn new(me: NodeId, wall: UnixMillis) -> Self {
        let own = Known { progress: Progress { life: wall.0, statements: 0 }, ..Known::default() };
        Self { me, known: BTreeMap::from([(me, own)]) }
    }

    fn digest(&self) -> BTreeMap<NodeId, Progress> {
        self.known.iter().map(|(node, known)| (*node, known.progress)).collect()
    }

    /// The statements that are newer here than in a digest.
    fn newer(&self, theirs: &BTreeMap<NodeId, Progress>) -> Vec<NodeDelta> {
        let newer = |(node, known): (&NodeId, &Known)| {
            let has = theirs.get(node).copied().unwrap_or_default();
            if has >= known.progress {
                return None;
            }
            let since = if has.life == known.progress.life { has.statements } else { 0 };
            let statements = known.statements.values().filter(|(told, _)| *told > since);
            let statements = statements.map(|(_, statement)| Arc::clone(statement)).collect();
            Some(NodeDelta { node: *node, progress: known.progress, statements })
        };
        self.known.iter().filter_map(newer).collect()
    }

    /// Merges newer statements, and returns those that may be new to the node.
    fn take(&mut self, told: &[NodeDelta]) -> Vec<Arc<SignedStatement>> {
        let mut news = Vec::new();
        for NodeDelta { node, progress, statements } in told {
            if *node == self.me {
                continue;
            }
            let known = self.known.entry(*node).or_default();
            if *progress <= known.progress {
                continue;
            }
            if progress.life != known.progress.life {
                *known = Known::default();
            }
            for statement in statements.iter().filter(|statement| statement.node == *node) {
                known
                    .statements
                    .insert(statement.topic.clone(), (progress.statements, Arc::clone(statement)));
                news.push(Arc::clone(statement));
            }
            known.progress = *progress;
        }
        news
    }

    pub(super) fn publish(&mut self, statement: SignedStatement) {
        if let Some(own) = self.known.get_mut(&self.me) {
            own.progress.statements += 1;
            own.statements
                .insert(statement.topic.clone(), (own.progress.statements, Arc::new(statement)));
        }
    }

    pub(super) fn exchange(&self, peer: NodeId, io: &mut GossipIo<'_, '_>) {
        io.send(peer, payload(StandInMessage::Digest(self.digest())));
    }

    pub(super) fn receive(
        &mut self,
        from: NodeId,
        message: &StandInMessage,
        io: &mut GossipIo<'_, '_>,
    ) {
        match message {
            StandInMessage::Digest(theirs) => {
                io.reply(from, payload(StandInMessage::Delta(self.newer(theirs), self.digest())));
            }
            StandInMessage::Delta(told, theirs) => {
                self.report(told, io);
                let rest = self.newer(theirs);
                if !rest.is_empty() {
                    io.send(from, payload(StandInMessage::Rest(rest)));
                }
            }
            StandInMessage::Rest(told) => self.report(told, io),
        }
    }

    /// Merges a delta, and passes its statements to the node.
    fn report(&mut self, told: &[NodeDelta], io: &mut GossipIo<'_, '_>) {
        let statements = self.take(told);
        let statements = statements.iter().map(|statement| SignedStatement::clone(statement));
        io.node.handle_statements(io.cx.now, statements, io.cx.rng);
    }
}

fn payload(message: StandInMessage) -> Payload {
    Payload::Gossip(Arc::new(message))
}
