//! Nodes witness each other's logs. Each gossips its signed head. A few others, chosen deterministically, write that
//! head into their own logs, and every node notices when a log shrinks.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use wattle_contracts::audit::{AuditEvent, Head};
use wattle_contracts::id::{Digest, NodeId};
use wattle_mesh_net::{Mesh, View};

use super::Audit;

/// Interval at which this node checks the others' heads and announces its own.
const WITNESS_INTERVAL: Duration = Duration::from_secs(10);

/// Interval at which the head of a growing log is written into a witness's log.
const HEAD_LOG_INTERVAL: Duration = Duration::from_secs(30);

/// Number of witnesses of each node.
const WITNESSES_PER_NODE: usize = 3;

/// Witnesses, and is witnessed, until `stop`.
pub async fn witness(audit: Arc<Audit>, mesh: Mesh, stop: CancellationToken) {
    let mut heads = Heads::new(mesh.node_id(), audit.witnessed().clone());
    let mut said = None;
    let mut tick = tokio::time::interval(WITNESS_INTERVAL);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            _ = tick.tick() => {}
        }
        let head = *audit.head().borrow();
        if said != Some(head) && head.number > 0 {
            match mesh.say_audit(&head) {
                Ok(()) => said = Some(head),
                Err(error) => {
                    tracing::debug!(%error, "failed to announce the audit log's head")
                }
            }
        }
        for event in heads.look(&mesh.view(), Instant::now()) {
            if let AuditEvent::WitnessFailed { node, why } = &event {
                tracing::error!(%node, why, "a node's audit log was truncated or rewritten");
            }
            audit.note(event);
        }
    }
}

/// The heads of the others' logs, as this node knows them.
struct Heads {
    me: NodeId,
    known: BTreeMap<NodeId, Known>,
}

struct Known {
    head: Head,
    /// The last entry number that was recorded, and the time of that.
    written: Option<(u64, Instant)>,
}

impl Heads {
    fn new(me: NodeId, remembered: BTreeMap<NodeId, Head>) -> Self {
        let known = |(node, head)| (node, Known { head, written: None });
        Self { me, known: remembered.into_iter().map(known).collect() }
    }

    /// The events to log about the heads that other nodes announce.
    fn look(&mut self, view: &View, now: Instant) -> Vec<AuditEvent> {
        let mut news = Vec::new();
        let nodes: Vec<NodeId> = view.alive().map(|node| node.id).collect();
        for other in view.nodes.values().filter(|other| !other.is_self) {
            let (node, Some(says)) = (other.id, other.audit) else { continue };
            let known = self.known.entry(node).or_insert(Known { head: says, written: None });
            if let Some(why) = contradiction(known.head, says) {
                news.push(AuditEvent::WitnessFailed { node, why });
            }
            known.head = says;
            let is_due = known.written.is_none_or(|(number, at)| {
                number != says.number && now.saturating_duration_since(at) >= HEAD_LOG_INTERVAL
            });
            if is_due && is_witness(self.me, node, &nodes) {
                known.written = Some((says.number, now));
                news.push(AuditEvent::Witnessed { node, number: says.number, hash: says.hash });
            }
        }
        news
    }
}

/// Describes how a log's head `now` contradicts its earlier head `before`, if it does.
fn contradiction(before: Head, now: Head) -> Option<String> {
    if now.number < before.number {
        let (now, before) = (now.number, before.number);
        return Some(format!("it ends with entry {now}, but previously reached entry {before}"));
    }
    (now.number == before.number && now.hash != before.hash)
        .then(|| format!("its entry {} has changed", now.number))
}

/// Whether `me` is one of the witnesses of `node`: those of the `others` that come first by a hash
/// of both names (rendezvous hashing: Thaler and Ravishankar, 1998).
fn is_witness(me: NodeId, node: NodeId, others: &[NodeId]) -> bool {
    let rank = |witness: NodeId| {
        let bytes = [b"witness".as_slice(), node.as_bytes(), witness.as_bytes()].concat();
        Reverse((*Digest::of(&bytes).as_bytes(), witness))
    };
    let mine = rank(me);
    let before = others.iter().filter(|other| **other != node && **other != me);
    before.filter(|other| rank(**other) < mine).count() < WITNESSES_PER_NODE
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(byte: u8) -> NodeId {
        NodeId::from_bytes([byte; 32])
    }

    fn head(number: u64, text: &str) -> Head {
        Head { number, hash: Digest::of(text.as_bytes()) }
    }

    #[test]
    fn every_log_has_its_witnesses_and_no_more() {
        let all: Vec<NodeId> = (0..20).map(id).collect();
        for node in &all {
            let of = all.iter().filter(|me| *me != node && is_witness(**me, *node, &all));
            assert_eq!(of.count(), WITNESSES_PER_NODE);
        }
        assert!(is_witness(id(1), id(2), &[id(1), id(2)]));
    }

    #[test]
    fn a_rewound_or_replaced_log_is_detected() {
        assert_eq!(contradiction(head(4, "a"), head(5, "b")), None);
        assert_eq!(contradiction(head(4, "a"), head(4, "a")), None);
        assert!(
            contradiction(head(4, "a"), head(3, "c"))
                .unwrap()
                .contains("previously reached entry 4")
        );
        assert!(contradiction(head(4, "a"), head(4, "b")).unwrap().contains("has changed"));
    }
}
