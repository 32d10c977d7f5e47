//! Tracks wire versions in a mixed-version mesh. As in `mesh::net::member_registry`, [`Versions`] interprets them.
//!
//! If all nodes have the same version, none is tracked or announced.

use wattle_contracts::control::{Control, RecordMessage};
use wattle_contracts::id::{CellName, Labels, NodeId};
use wattle_contracts::trust::UnixMillis;
use wattle_contracts::wire;
use wattle_mesh_core::node::{MeshNode, RemoteMember};
use wattle_mesh_core::replicator::Host;
use wattle_mesh_core::versions::Versions;

use super::{Cx, Effect, Machine, Then};
use crate::simulated_mesh::disk::{DiskContents, Op};

/// A node's own wire version, and those that its peers have announced.
#[derive(Debug)]
pub(super) struct Mixed {
    reads: u16,
    versions: Versions,
}

impl Mixed {
    pub(super) fn load(reads: u16, kept: &DiskContents) -> Self {
        Self { reads, versions: kept.versions().clone() }
    }
}

impl Machine {
    /// The newest wire version that the node reads.
    pub(crate) fn reads(&self) -> u16 {
        self.mixed.as_ref().map_or(wire::NEWEST, |mixed| mixed.reads)
    }

    /// The newest wire version that `node` reads, as far as this one knows.
    pub(super) fn reads_of(&self, node: NodeId) -> u16 {
        match &self.mixed {
            Some(mixed) if node != self.me => mixed.versions.of(node),
            _ => self.reads(),
        }
    }

    /// The wire version required to read the node's records.
    pub(crate) fn needs(&self) -> u16 {
        self.replicator.needs()
    }

    /// The labels that the node announces. Version 0.1 announces no wire version.
    pub(super) fn labels_to_say(&self, own: &Labels) -> Labels {
        let mut labels = own.clone();
        if self.mixed.as_ref().is_some_and(|mixed| mixed.reads > wire::VERSION) {
            Versions::announce(&mut labels, self.reads());
        }
        labels
    }

    /// Records the wire version that a node has announced.
    pub(super) fn hear_version(&mut self, node: NodeId, cx: &mut Cx<'_>) {
        let Some(mixed) = &mut self.mixed else { return };
        let said = self.node.statements(node).map(|said| said.about.about.labels.clone());
        let reads = said.and_then(|mut labels| Versions::take(&mut labels));
        let reads = reads.unwrap_or(wire::VERSION);
        if mixed.versions.said(node) != Some(reads) {
            mixed.versions.hear(node, reads);
            let ops = vec![Op::Versions(mixed.versions.clone())];
            cx.out.push(Effect::Write { ops, then: Then::Nothing });
        }
    }

    /// Reduces a record message to the part that `to` can read.
    pub(super) fn for_reader(&self, to: NodeId, message: RecordMessage) -> Control {
        let message = Control::Records(message);
        match &self.mixed {
            Some(mixed) => message.readable_by(mixed.versions.of(to).min(mixed.reads)),
            None => message,
        }
    }
}

/// A node's view of its peers' wire versions.
pub(super) struct Readers<'a> {
    pub(super) mixed: Option<&'a Mixed>,
    pub(super) node: &'a MeshNode<u64>,
}

impl Host for Readers<'_> {
    fn cell_of(&self, node: NodeId) -> CellName {
        self.node.cell_of(node).clone()
    }

    fn behind(&self, version: u16, _: UnixMillis) -> Vec<NodeId> {
        let Some(mixed) = self.mixed else { return Vec::new() };
        let mut versions = mixed.versions.clone();
        versions.hear(self.node.id(), mixed.reads);
        // For other cells, the summary has the version.
        for node in self.node.everybody() {
            if let Some(reads) = self
                .node
                .remote_member(node)
                .and_then(RemoteMember::labels)
                .and_then(|l| Versions::take(&mut l.clone()))
            {
                versions.hear(node, reads);
            }
        }
        versions.behind(version, self.node.everybody())
    }
}
