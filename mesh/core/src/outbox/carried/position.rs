//! The positions of streams in an inventory, and the messages that they confirm.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use wattle_contracts::bundle::{CargoKind, Holding};
use wattle_contracts::id::{CellName, NodeId};
use wattle_contracts::wire;

use super::{Custody, QueueKey, Stream, is_covered};
use crate::outbox::{Action, Epoch, Outbox, Reach, Settled};

/// Maximum number of parked messages in a position. Its floor stays below the others.
const MAX_PARKED: usize = 1024;

/// The beginning of the reason of [`parked_on`], which is stored.
const PARKED_ON: &str = "it is parked on node ";

/// One node's progress in a stream.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Position {
    /// For each epoch, the highest sequence that it has taken, and the one below which all are settled or parked.
    epochs: Vec<(u64, u64)>,
    /// The messages that it has parked.
    parked: BTreeSet<u64>,
    /// The node to which it delivers.
    node: Option<NodeId>,
}

impl Position {
    /// The positions in `stream` among `holdings`, with their nodes.
    pub(super) fn all_of(stream: &Stream, holdings: &[Holding]) -> Vec<(NodeId, Self)> {
        let name = stream.to_string();
        let own = holdings.iter().filter(|one| one.kind == CargoKind::MESSAGES && one.name == name);
        own.filter_map(|one| Some((one.node, wire::decode_first(&one.position).ok()?.0))).collect()
    }

    pub(super) fn has_taken(&self, sequence: u64) -> bool {
        is_covered(self.epochs.iter().map(|(taken, _)| *taken), sequence)
    }

    /// Whether it still has a message up to `last` to deliver.
    pub(super) fn holds_any_up_to(&self, last: u64) -> bool {
        let open = self.epochs.iter().filter(|(taken, floor)| floor <= taken);
        open.map(|(_, floor)| floor).chain(self.parked.first()).any(|first| *first <= last)
    }

    fn has_settled(&self, sequence: u64) -> bool {
        let is_below =
            |(taken, floor): &(u64, u64)| is_covered([*taken], sequence) && sequence < *floor;
        self.epochs.iter().any(is_below) && !self.parked.contains(&sequence)
    }
}

/// The stored reason of a message that `node` has parked. Only that node's position releases it.
fn parked_on(node: NodeId) -> String {
    format!("{PARKED_ON}{}, across the air gap: retry or drop it there", node.short())
}

/// Whether `why` is the reason of a message that is parked across an air gap.
pub(in crate::outbox) fn is_parked_across_gap(why: &str) -> bool {
    why.starts_with(PARKED_ON)
}

impl Outbox {
    /// The names and positions of the streams that this node has taken on the route of `site`.
    pub fn holdings(&self, site: &CellName) -> Vec<(String, Vec<u8>)> {
        let streams = self.carried.custody.iter().filter(|(_, custody)| custody.site == *site);
        let encoded = |(stream, custody): (&Stream, &Custody)| {
            Some((stream.to_string(), wire::encode(&self.position(stream, custody)).ok()?))
        };
        streams.filter_map(encoded).collect()
    }

    pub(super) fn position(&self, stream: &Stream, custody: &Custody) -> Position {
        let queue = self.queues.get(&stream.queue());
        // A retried message has joined this node's own queue, and counts as parked until it is settled there.
        let own = self.queues.get(&QueueKey::own(stream.group.clone()));
        let retried = own.into_iter().flat_map(|own| own.sequences().chain(own.set_aside()));
        let parked = queue.into_iter().flat_map(|queue| queue.set_aside()).chain(retried);
        let parked = parked.filter_map(|sequence| self.carried.origins.get(sequence));
        let parked = parked.filter(|origin| origin.id.publisher == stream.publisher);
        let mut parked: BTreeSet<u64> = parked.map(|origin| origin.id.sequence).collect();
        let unlisted = parked.iter().nth(MAX_PARKED).copied();
        let unlisted = unlisted.map(|first| parked.split_off(&first)).unwrap_or_default();
        let with_floor = |taken: &u64| {
            let is_of_epoch = |sequence: &u64| Epoch::of(*sequence) == Epoch::of(*taken);
            let waiting = queue.into_iter().flat_map(|queue| queue.sequences());
            let waiting = waiting.map(|own| self.carried.in_stream(own)).find(is_of_epoch);
            let open = waiting.into_iter().chain(unlisted.iter().copied().find(is_of_epoch));
            (*taken, open.fold(taken.saturating_add(1), u64::min))
        };
        let epochs = custody.taken.iter().map(with_floor).collect();
        Position { epochs, parked, node: queue.and_then(|queue| queue.node()) }
    }

    /// Settles the messages that `theirs`, the holdings of the other end of a route, confirm. `me` is this node's
    /// original id.
    pub fn confirm(
        &mut self,
        me: NodeId,
        theirs: &[Holding],
        reach: &impl Reach,
        actions: &mut Vec<Action>,
    ) {
        self.find_gaps(reach, actions);
        let first_action = actions.len();
        let carried = &mut self.carried;
        for (key, queue) in &mut self.queues {
            if key.origin.is_some() && !carried.gaps.contains_key(key) {
                continue;
            }
            let positions = Position::all_of(&key.stream(me), theirs);
            if positions.is_empty() {
                continue;
            }
            let (mut arrived, mut node) = (0, None);
            for own in queue.sequences().collect::<Vec<_>>() {
                let sequence = carried.in_stream(own);
                let holders = || positions.iter().filter(|(_, at)| at.has_taken(sequence));
                let Some((_, holder)) = holders().next() else { continue };
                (arrived, node) = (own, holder.node.or(node));
                if let Some((on, _)) = holders().find(|(_, at)| at.parked.contains(&sequence)) {
                    queue.settle(&key.group, own, Settled::Parked(parked_on(*on)), actions);
                } else if holders().any(|(_, at)| at.has_settled(sequence)) {
                    queue.settle(&key.group, own, Settled::Handled, actions);
                }
            }
            for (on, position) in &positions {
                let reason = parked_on(*on);
                let is_done =
                    |own, why: &str| why == reason && position.has_settled(carried.in_stream(own));
                queue.settle_parked(&key.group, is_done, actions);
            }
            // If the site comes online, the rest must go to the node that knows what it has handled.
            let node = node.filter(|node| queue.node() != Some(*node));
            if let Some(node) = node {
                queue.assign(node);
                let group = key.group.clone();
                actions.extend(key.origin.is_none().then_some(Action::Assign { group, node }));
            }
            if carried.crossings.contains_key(key) {
                carried.update(key, actions, |crossing| {
                    crossing.arrived = arrived;
                    crossing.node = key.origin.and(node).or(crossing.node);
                });
            }
        }
        self.log_confirmed(theirs, actions.get(first_action..).unwrap_or_default());
    }
}
