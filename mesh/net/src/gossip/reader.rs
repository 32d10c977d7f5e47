//! Reads the changes in chitchat's state since the previous read.

use std::collections::HashMap;

use chitchat::{Chitchat, ChitchatId, NodeState, Version};
use wattle_contracts::id::NodeId;
use wattle_contracts::signed_statement::SignedStatement;
use wattle_mesh_core::membership::duplicates::Heartbeat;

use super::encoding::{node_of, parse};
use super::filter::GossipFilter;
use crate::statement::Topic;

/// The changes since the previous read.
#[derive(Debug, Default)]
pub struct GossipChanges {
    /// New statements of nodes. The signatures are not checked yet.
    pub statements: Vec<SignedStatement>,
    /// The nodes and topics whose values are unreadable or belong to another node.
    pub refused: Vec<(NodeId, &'static str)>,
}

/// Tracks the state that has already been read.
#[derive(Debug, Default)]
pub struct GossipReader {
    seen: HashMap<ChitchatId, Seen>,
}

/// The read position of one id.
#[derive(Debug)]
struct Seen {
    /// The last version read.
    version: Option<Version>,
    /// The node id, cached because decoding base58 is slower than a lookup.
    node: Option<NodeId>,
}

impl GossipReader {
    /// The node of a chitchat id.
    fn node(&self, id: &ChitchatId) -> Option<NodeId> {
        self.seen.get(id).map_or_else(|| node_of(id), |seen| seen.node)
    }

    /// The heartbeats of nodes that have more than one generation.
    pub(super) fn heartbeats(&self, chitchat: &Chitchat) -> Vec<Heartbeat> {
        let states: Vec<_> = chitchat.node_states().iter().collect();
        let of_one_node = states.chunk_by(|(one, _), (next, _)| one.node_id == next.node_id);
        let several = of_one_node.filter(|starts| starts.len() > 1).flatten();
        let heartbeat = |(id, state): &(&ChitchatId, &NodeState)| {
            let (node, start) = (self.node(id)?, id.generation_id);
            Some(Heartbeat { node, start, count: state.heartbeat().into() })
        };
        several.filter_map(heartbeat).collect()
    }

    /// Returns the changes since the previous read, if there are any.
    pub fn read(&mut self, chitchat: &Chitchat, filter: &GossipFilter) -> Option<GossipChanges> {
        let own = chitchat.self_chitchat_id();
        let states = chitchat.node_states();
        let (mut statements, mut refused) = (Vec::new(), Vec::new());
        for (id, state) in states.iter().filter(|(id, _)| *id != own) {
            let version = Some(state.max_version());
            let seen = match self.seen.get_mut(id) {
                Some(seen) => seen,
                None => self
                    .seen
                    .entry(id.clone())
                    .or_insert_with(|| Seen { version: None, node: node_of(id) }),
            };
            if seen.version == version {
                continue;
            }
            seen.version = version;
            let Some(node) = seen.node else { continue };
            for topic in Topic::GOSSIPED {
                let topic = topic.name();
                let Some(text) = state.get(topic) else { continue };
                match parse(node, topic, text) {
                    Some(statement) => statements.push(statement),
                    None => refused.push((node, topic)),
                }
            }
        }
        self.seen.retain(|id, _| states.contains_key(id));
        let version = |id: &ChitchatId| Some((id.clone(), states.get(id)?.max_version()));
        let reached = states.get(own).map(|me| (own, me.heartbeat().into(), me.max_version()));
        filter.refresh(states.keys().cloned(), chitchat.dead_nodes().filter_map(version), reached);
        (!statements.is_empty() || !refused.is_empty())
            .then_some(GossipChanges { statements, refused })
    }
}
