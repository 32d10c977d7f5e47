//! The sites for which a member may act. A receiver asks here, and never goes by what the sender says of itself.

use wattle_contracts::id::{CellName, Labels, NodeId};
use wattle_contracts::record::Hardening;

use super::Rights;

impl Rights {
    /// The settings of the mesh, if it is hardened.
    pub fn hardening(&self) -> Option<&Hardening> {
        self.hardening.as_deref()
    }

    /// Whether the mesh is hardened.
    pub fn is_hardened(&self) -> bool {
        self.hardening.is_some()
    }

    /// The site to which `node` is bound. In a hardened mesh, only a node that no record names yet has none.
    pub fn site_of(&self, node: NodeId) -> Option<CellName> {
        self.bound_labels(node).site()
    }

    /// Whether `node` may be a node of `site`. Unless the mesh is hardened, one without a bound site may be anywhere.
    pub fn is_at(&self, node: NodeId, site: &CellName) -> bool {
        self.bound_labels(node).admits(site)
    }

    /// Whether the mesh is hardened, and `node` belongs to one of its central sites.
    pub fn is_central(&self, node: NodeId) -> bool {
        self.hardening().is_some_and(|hardening| {
            self.site_of(node).is_some_and(|site| hardening.central.contains(&site))
        })
    }

    /// Whether `node` may record the HTTPS certificates of sites. Devices accept only those that the root has signed, so
    /// this only keeps others from replacing them.
    pub fn may_issue(&self, node: NodeId) -> bool {
        self.is_recorded(node) && (!self.is_hardened() || self.is_central(node))
    }

    /// Whether `node` may act in the name of `site`.
    pub fn speaks_for(&self, node: NodeId, site: &CellName) -> bool {
        self.is_at(node, site) || self.is_central(node)
    }

    /// The labels that count for `node`, which has `stated` some itself.
    pub fn labels_of(&self, node: NodeId, stated: &Labels) -> Labels {
        let mut labels = stated.clone();
        self.bound_labels(node).apply(&mut labels, &CellName::of(stated));
        labels
    }
}
