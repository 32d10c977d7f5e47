//! The labels that a member has whatever it states itself: those of its invitation, and over them those of an admin.
//!
//! A move changes the bound site at once, but the member hears of it later, and then hands its data over. Until it has
//! restarted, it is admitted at the site that it is leaving, and counts as a node of that site.

use std::collections::BTreeSet;

use wattle_contracts::id::{CellName, Labels, NodeId};
use wattle_contracts::record::{MemberBinding, StoreInstance};
use wattle_contracts::trust::NodeCertificate;

use super::Rights;

/// The bound labels of one member.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BoundLabels {
    labels: Labels,
    former_sites: BTreeSet<CellName>,
}

impl BoundLabels {
    /// Those of a member that has joined with `certificate`, and for which an admin has signed `binding`.
    pub fn new(certificate: Option<&NodeCertificate>, binding: Option<&MemberBinding>) -> Self {
        let invitation = certificate.and_then(|certificate| certificate.invitation.as_ref());
        let labels = invitation.map(|one| one.body.labels.clone()).unwrap_or_default();
        let mut bound = Self { labels, former_sites: BTreeSet::new() };

        let binding = binding.filter(|it| certificate.is_none_or(|one| it.applies_to(one)));
        if let Some(binding) = binding {
            bound.labels.extend(binding.labels.clone());
            bound.former_sites.clone_from(&binding.former_sites);
        }
        bound
    }

    /// The labels, with the site where the member belongs.
    pub fn labels(&self) -> &Labels {
        &self.labels
    }

    /// The site where it belongs, if that is bound.
    pub fn site(&self) -> Option<CellName> {
        self.labels.get(CellName::LABEL)?.parse().ok()
    }

    /// Whether an admin has moved it away from `site`.
    pub fn is_moved_from(&self, site: &CellName) -> bool {
        self.former_sites.contains(site)
    }

    /// Whether it may take part in the mesh as a node of `site`.
    pub fn admits(&self, site: &CellName) -> bool {
        self.labels.get(CellName::LABEL).is_none_or(|bound| bound == site.as_str())
            || self.is_moved_from(site)
    }

    /// Overrides the `stated` labels of the member, which runs as a node of `site`.
    pub fn apply(&self, stated: &mut Labels, site: &CellName) {
        let is_leaving = self.is_moved_from(site);
        let bound = self.labels.iter().filter(|(key, _)| !is_leaving || *key != CellName::LABEL);
        stated.extend(bound.map(|(key, value)| (key.clone(), value.clone())));
    }

    /// Whether `instance` is the store of a site, and the member belongs to another one. The labels that it has `stated`
    /// count if its site is not bound.
    pub fn is_outside(&self, instance: &StoreInstance, stated: Option<&Labels>) -> bool {
        let own = self.labels.get(CellName::LABEL).or_else(|| stated?.get(CellName::LABEL));
        own.is_some_and(|own| instance.is_of_other_cell(own))
    }
}

impl Rights {
    /// The record that binds `node`, unless a later invitation has ended it.
    pub fn binding(&self, node: NodeId) -> Option<&MemberBinding> {
        let first = self.first(node);
        let binding = self.bindings.get(&first)?;
        let admitted = self.admitted(first);
        admitted.is_none_or(|one| binding.applies_to(&one.first_certificate)).then_some(&**binding)
    }

    /// The bound labels of `node`, as far as the records have them.
    pub fn bound_labels(&self, node: NodeId) -> BoundLabels {
        let certificate = self.admitted(self.first(node)).map(|one| &one.first_certificate);
        BoundLabels::new(certificate, self.binding(node))
    }

    /// The binding that an admin changes and signs in order to bind `node` to further labels.
    pub fn binding_to_change(&self, node: NodeId) -> MemberBinding {
        let first = self.first(node);
        let invitation = self.admitted(first).and_then(|one| one.first_certificate.invite_key());
        self.binding(node).cloned().unwrap_or_else(|| MemberBinding::new(first, invitation))
    }
}
