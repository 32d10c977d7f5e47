//! Keeps a node from dialling across an air gap. The [plan](crate::cells) covers the nodes whose cell is known; this
//! covers join addresses, and the nodes that are only remembered. It also has a site dial the addresses in its declaration.

use std::collections::BTreeSet;

use wattle_contracts::id::{CellName, NodeId};
use wattle_contracts::trust::UnixMillis;

use super::{MeshNode, RemoteMember};
use crate::cells::listing;
use crate::line::names;
use crate::redial::{DialTarget, HintSource};
use crate::time::Time;

impl<C: Copy + Ord> MeshNode<C> {
    /// Whether an air gap lies between this node and `node`, even if a line crosses it now.
    pub fn is_across_gap(&self, node: NodeId) -> bool {
        let sites = self.cells.cells.offline_sites();
        !sites.is_empty() && sites.separates(&self.config.cell, self.listed_cell(node))
    }

    /// Whether `node` is across an air gap, and its cell is not in port.
    pub fn is_out_of_port(&self, node: NodeId) -> bool {
        self.is_across_gap(node) && !self.cell_plan().in_port.contains(self.listed_cell(node))
    }

    /// Whether an admin has declared the join address `text` for this node's site.
    pub fn is_declared_address(&self, text: &str) -> bool {
        self.declared_addresses().iter().any(|address| address == text)
    }

    /// Makes the declared addresses dial targets, and forgets those that are no longer declared.
    pub(super) fn follow_declared_addresses(&mut self, now: Time) {
        let declared = self.declared_addresses().to_vec();
        self.dialling.declare(now, &declared);
    }

    /// Bars the targets that may be across an air gap, and those that are paused.
    pub(super) fn confine_dialling(&mut self, now: Time, wall: UnixMillis) {
        let (sites, own) = (self.cells.cells.offline_sites(), &self.config.cell);
        let is_silent = sites.is_silent(own);
        let dials_across = sites.contains(own) && !is_silent;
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
            DialTarget::Address(text) => (is_silent && !seeks_neighbours()) || leads_across(text),
            DialTarget::Node(node) => {
                is_silent
                    && *source == HintSource::Remembered
                    && self.own_summary.sighting(*node).is_none()
                    && !self.cells.announced.contains_key(node)
            }
        };
        let targets = self.addresses().targets().take_while(|_| !sites.is_empty() && !dials_across);
        let barred: BTreeSet<DialTarget> = targets
            .filter(is_barred)
            .map(|(target, _)| target.clone())
            .chain(self.paused_targets(now))
            .collect();
        self.dialling.bar(barred);
    }

    fn declared_addresses(&self) -> &[String] {
        let declared = self.cells.cells.offline_sites().offline_or_online(&self.config.cell);
        declared.filter(|site| !site.line.is_never()).map_or(&[], |site| site.addresses.as_slice())
    }

    fn listed_cell(&self, node: NodeId) -> &CellName {
        self.remote_member(node).map_or(self.cell_of(node), RemoteMember::cell)
    }
}
