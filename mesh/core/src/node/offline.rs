//! Keeps a node from dialling across an air gap. The [plan](crate::cells) covers the nodes whose cell is known; this
//! covers join addresses, and the nodes that are only remembered.

use std::collections::BTreeSet;

use wattle_contracts::id::NodeId;
use wattle_contracts::trust::UnixMillis;

use super::{MeshNode, RemoteMember};
use crate::cells::listing;
use crate::line::names;
use crate::redial::{DialTarget, HintSource};
use crate::time::Time;

impl<C: Copy + Ord> MeshNode<C> {
    /// Whether an air gap lies between this node and `node`.
    pub(super) fn is_across_gap(&self, node: NodeId) -> bool {
        let cell = self.remote_member(node).map_or(self.cell_of(node), RemoteMember::cell);
        self.cells.cells.offline_sites().separates(&self.config.cell, cell)
    }

    /// Bars the targets that may be across an air gap, and those that are paused.
    pub(super) fn confine_dialling(&mut self, now: Time, wall: UnixMillis) {
        let (sites, own) = (self.cells.cells.offline_sites(), &self.config.cell);
        let is_offline = sites.contains(own);
        let summary = self.own_summary.current().map(|current| current.summary);
        let seeks_neighbours = || {
            self.near_peers().next().is_none()
                && !sites.is_lone_node((self.config.id, own), summary, wall)
        };
        let leads_across = |text: &str| {
            let mut across =
                self.cells.cells.ever_listed().filter(|one| self.is_across_gap(one.node));
            across.any(|one| listing::addresses(one).iter().any(|it| names(text, it)))
        };
        let is_barred = |(target, source): &(&DialTarget, HintSource)| match target {
            DialTarget::Address(text) => (is_offline && !seeks_neighbours()) || leads_across(text),
            DialTarget::Node(node) => {
                is_offline
                    && *source == HintSource::Remembered
                    && self.own_summary.sighting(*node).is_none()
                    && !self.cells.announced.contains_key(node)
            }
        };
        let targets = self.addresses().targets().take_while(|_| !sites.is_empty());
        let barred: BTreeSet<DialTarget> = targets
            .filter(is_barred)
            .map(|(target, _)| target.clone())
            .chain(self.paused_targets(now))
            .collect();
        self.dialling.bar(barred);
    }
}
