//! Keeps a node from dialling over a metered link as often as it would otherwise. A failed attempt costs as much as
//! half an hour of keep-alives, and some nodes never answer, because they are behind a NAT.

use std::collections::BTreeMap;
use std::time::Duration;

use wattle_contracts::id::NodeId;

use super::{MeshNode, RemoteMember};
use crate::cells::metered;
use crate::redial::{DialTarget, MAX_HINTED};
use crate::time::Time;

/// While a cell is missed, the pause after a failed attempt is this fraction of the outage, up to a bound.
const URGENT_FRACTION: u32 = 8;
const MAX_URGENT_PAUSE: Duration = Duration::from_secs(5 * 60);

/// Time for which a lost cell is missed, if others are reached.
const MAX_MISSED: Duration = Duration::from_secs(24 * 3600);

/// Otherwise the pause doubles, up to this bound.
const MAX_PAUSE: Duration = Duration::from_secs(6 * 3600);

/// The failed attempts on the targets across a metered link. Bounded by [`MAX_HINTED`].
#[derive(Debug, Default)]
pub(super) struct Outages(BTreeMap<DialTarget, Outage>);

/// The times of the first and the last of consecutive failed attempts.
#[derive(Debug, Clone, Copy)]
struct Outage {
    first: Time,
    last: Time,
}

impl Outage {
    fn duration(self) -> Duration {
        self.last.since(self.first)
    }

    fn paused_until(self, is_urgent: bool) -> Time {
        self.last.plus(if is_urgent {
            (self.duration() / URGENT_FRACTION).min(MAX_URGENT_PAUSE)
        } else {
            self.duration().min(MAX_PAUSE)
        })
    }
}

impl Outages {
    /// Ends the outage of a target.
    pub(super) fn end(&mut self, target: &DialTarget) {
        self.0.remove(target);
    }
}

impl<C: Copy + Ord> MeshNode<C> {
    /// Whether calls to `node` stay on the bridges. A connection of their own would cost as much as hours of keep-alives.
    pub(super) fn prefers_relay(&self, node: NodeId) -> bool {
        self.is_across_metered_link(node)
            && !self.is_connected(node)
            && self.cells.gateways().contains_key(&node)
    }

    /// Records a failed attempt, if it has crossed a metered link.
    pub(super) fn note_outage(&mut self, now: Time, target: &DialTarget) {
        let has_crossed = match target {
            DialTarget::Node(node) => self.is_across_metered_link(*node),
            DialTarget::Address(_) => metered::is_announced(self.labels(self.config.id)),
        };
        let outages = &mut self.outages.0;
        if has_crossed && (outages.len() < MAX_HINTED || outages.contains_key(target)) {
            outages.entry(target.clone()).or_insert(Outage { first: now, last: now }).last = now;
        }
    }

    /// The targets that are not dialled now, because their last attempt was too recent.
    pub(super) fn paused_targets(&self, now: Time) -> impl Iterator<Item = DialTarget> + '_ {
        let is_paused = move |(target, outage): &(&DialTarget, &Outage)| {
            let is_stranded = || !self.cell_plan().cells.values().any(|is_reached| *is_reached);
            let is_missed = || match target {
                DialTarget::Node(node) => outage.duration() < MAX_MISSED && self.is_lost(*node),
                DialTarget::Address(_) => false,
            };
            now < outage.paused_until(false)
                && now < outage.paused_until(is_stranded() || is_missed())
        };
        self.outages.0.iter().filter(is_paused).map(|(target, _)| target.clone())
    }

    fn is_across_metered_link(&self, node: NodeId) -> bool {
        let is_metered = |node| metered::is_announced(self.labels(node));
        self.remote_member(node).is_some() && (is_metered(self.config.id) || is_metered(node))
    }

    /// Whether `node` is in a cell to which this node had a connection, and which is no longer reached.
    fn is_lost(&self, node: NodeId) -> bool {
        let cell = self.remote_member(node).filter(|one| !one.is_reached()).map(RemoteMember::cell);
        cell.is_some_and(|cell| self.cells.announced.values().any(|met| met == cell))
    }
}
