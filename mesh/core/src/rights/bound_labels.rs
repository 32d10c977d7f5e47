//! The labels that a member has whatever it states itself: those of its invitation, and over them those of an admin. In a
//! hardened mesh it has no others.
//!
//! A move changes the bound site at once, but the member hears of it later, and then hands its data over. Until it has
//! restarted, it is admitted at the site that it is leaving, and counts as a node of that site.

use std::collections::BTreeSet;

use wattle_contracts::id::{CellName, Labels, NodeId};
use wattle_contracts::record::{Hardening, MemberBinding, StoreInstance};
use wattle_contracts::trust::NodeCertificate;

use super::Rights;

/// The start of the labels in which a node reports its state. They give access to nothing.
pub const RESERVED_LABEL_PREFIX: &str = "wattle.";

/// The bound labels of one member.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BoundLabels {
    labels: Labels,
    former_sites: BTreeSet<CellName>,
    barred_sites: BTreeSet<CellName>,
    claims: Claims,
}

/// The effect of the labels that a member states itself.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Claims {
    /// They count, unless they are bound otherwise.
    #[default]
    Counted,
    /// They don't count, so a member without a bound site is at the default one.
    Ignored,
    /// They don't count, and the member's invitation is not known yet.
    AwaitingRecord,
}

impl BoundLabels {
    /// Those of a member that has joined with `certificate`, and for which an admin has signed `binding`.
    pub fn new(certificate: Option<&NodeCertificate>, binding: Option<&MemberBinding>) -> Self {
        let invitation = certificate.and_then(|certificate| certificate.invitation.as_ref());
        let labels = invitation.map(|one| one.body.labels.clone()).unwrap_or_default();
        let mut bound = Self { labels, ..Self::default() };

        let binding = binding.filter(|it| certificate.is_none_or(|one| it.applies_to(one)));
        if let Some(binding) = binding {
            bound.labels.extend(binding.labels.clone());
            bound.former_sites.clone_from(&binding.former_sites);
            bound.barred_sites.clone_from(&binding.barred_sites);
        }
        bound
    }

    /// Like [`Self::new`], for the member with the first id `member` in a mesh that may be hardened.
    pub fn in_mesh(
        hardening: Option<&Hardening>,
        member: NodeId,
        certificate: Option<&NodeCertificate>,
        binding: Option<&MemberBinding>,
    ) -> Self {
        let mut bound = Self::new(certificate, binding);
        let Some(hardening) = hardening else { return bound };

        let confirmed = hardening.confirmed_of(member);
        let confirmed = confirmed.filter(|it| certificate.is_none_or(|one| it.applies_to(one)));
        for (key, value) in confirmed.iter().flat_map(|it| &it.labels) {
            bound.labels.entry(key.clone()).or_insert_with(|| value.clone());
        }

        let is_known = certificate.is_some() || confirmed.is_some_and(|it| it.invitation.is_none());
        bound.claims = if is_known { Claims::Ignored } else { Claims::AwaitingRecord };
        bound
    }

    /// The labels, with the site where the member belongs.
    pub fn labels(&self) -> &Labels {
        &self.labels
    }

    /// The site where it belongs, if that is bound.
    pub fn site(&self) -> Option<CellName> {
        match self.labels.get(CellName::LABEL) {
            Some(site) => site.parse().ok(),
            None => (self.claims == Claims::Ignored).then(CellName::default),
        }
    }

    /// Whether an admin has moved it away from `site`.
    pub fn is_moved_from(&self, site: &CellName) -> bool {
        self.former_sites.contains(site)
    }

    /// Whether it may take part in the mesh as a node of `site`.
    pub fn admits(&self, site: &CellName) -> bool {
        let is_its_site = match (self.labels.get(CellName::LABEL), self.claims) {
            (Some(bound), _) => bound == site.as_str(),
            (None, Claims::Counted) => true,
            (None, Claims::Ignored) => site.as_str() == CellName::DEFAULT,
            (None, Claims::AwaitingRecord) => false,
        };
        is_its_site || self.is_leaving(site)
    }

    /// Whether it may connect as a node of `site`. One whose record is missing may, since it may be the only source of that.
    pub fn may_connect_as(&self, site: &CellName) -> bool {
        self.admits(site) || self.site().is_none() && self.claims == Claims::AwaitingRecord
    }

    fn is_leaving(&self, site: &CellName) -> bool {
        self.is_moved_from(site) && !self.barred_sites.contains(site)
    }

    /// Whether `label` may have this `value` on the member: it is bound so, or the member is free to claim it.
    pub fn may_have(&self, label: &str, value: &str) -> bool {
        if label == CellName::LABEL
            && let Ok(site) = value.parse::<CellName>()
        {
            return self.admits(&site);
        }
        self.labels.get(label).map_or(self.claims == Claims::Counted, |bound| bound == value)
    }

    /// Overrides the `stated` labels of the member, which runs as a node of `site`.
    pub fn apply(&self, stated: &mut Labels, site: &CellName) {
        let is_leaving = self.is_leaving(site);
        stated.retain(|key, value| {
            if is_leaving && key == CellName::LABEL {
                return value == site.as_str();
            }
            self.claims == Claims::Counted || key.starts_with(RESERVED_LABEL_PREFIX)
        });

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
        let first = self.first(node);
        let certificate = self.admitted(first).map(|one| &one.first_certificate);
        BoundLabels::in_mesh(self.hardening(), first, certificate, self.binding(node))
    }

    /// The bound labels of a node that presents `shown`, a proven certificate that may not be recorded yet.
    pub fn bound_labels_by(&self, shown: &NodeCertificate) -> BoundLabels {
        let first = self.first(shown.body.node);
        let recorded = self.admitted(first).map(|one| &one.first_certificate);
        // A certificate that the authority has issued later lacks the invitation, whose labels still hold.
        let certificate = if self.is_hardened() && shown.invitation.is_none() {
            recorded.or(shown.invite_key().is_none().then_some(shown))
        } else {
            Some(shown)
        };
        BoundLabels::in_mesh(self.hardening(), first, certificate, self.binding(first))
    }

    /// The binding that an admin changes and signs in order to bind `node` to further labels.
    pub fn binding_to_change(&self, node: NodeId) -> MemberBinding {
        let first = self.first(node);
        let invitation = self.admitted(first).and_then(|one| one.first_certificate.invite_key());
        self.binding(node).cloned().unwrap_or_else(|| MemberBinding::new(first, invitation))
    }
}
