//! Finds the stores that a change of rights would separate from their data.
//!
//! A hardened mesh ignores a home whose bound labels give it no say in the store, so the site would elect an empty one. Other
//! nodes can't tell such a home from a thief's claim. Whoever makes the change can, and refuses it.

use std::collections::BTreeSet;

use wattle_contracts::id::NodeId;
use wattle_contracts::record::{Hardening, MemberBinding, ProviderSpec, StoreInstance};
use wattle_contracts::trust::NodeCertificate;

use super::{HomeDirectory, HomeDirectoryBuilder};
use crate::rights::{RESERVED_LABEL_PREFIX, Rights};

impl<'a> HomeDirectoryBuilder<'a> {
    /// The stores that would lose their last home under these `settings`, each with that home.
    pub fn stranded_by_hardening(mut self, settings: Hardening) -> Vec<(StoreInstance, NodeId)> {
        let before = self.clone().build(None);
        self.hardening = Some(settings);
        self.stranded_since(&before)
    }

    /// The same if a member joined again with `certificate`.
    pub fn stranded_by_invitation(
        mut self,
        certificate: &'a NodeCertificate,
    ) -> Vec<(StoreInstance, NodeId)> {
        let before = self.clone().build(None);
        for (member, recorded) in &mut self.certificates {
            if before.present(*member) == certificate.body.node {
                *recorded = certificate;
            }
        }
        self.certificates.insert(certificate.body.node, certificate);

        // With its former labels, its site would wait instead of starting empty. That is refused too.
        if let Some(hardening) = &mut self.hardening {
            let is_other = |member: &NodeId| before.present(*member) != certificate.body.node;
            hardening.confirmed.retain(|it| is_other(&it.member) || it.applies_to(certificate));
            for (_, members) in &mut hardening.bound {
                members.retain(is_other);
            }
        }
        self.stranded_since(&before)
    }

    fn stranded_since(self, before: &HomeDirectory) -> Vec<(StoreInstance, NodeId)> {
        let after = self.clone().build(None);
        let held: BTreeSet<_> = after.holders().map(|(instance, _)| instance).collect();

        before
            .holders()
            .filter(|(instance, _)| !held.contains(instance) && self.may_be_elected(instance))
            .map(|(instance, home)| (instance.clone(), home))
            .collect()
    }

    /// A removed store counts, since it continues with its data when it is declared again.
    fn may_be_elected(&self, instance: &StoreInstance) -> bool {
        let app = self.apps.get(&instance.store.app);
        let spec = app.and_then(|app| app.providers.get(&instance.store.name));
        spec.is_none_or(ProviderSpec::is_elected)
    }
}

impl HomeDirectory {
    /// The labels that revoked nodes with a role have only claimed. The first hardening confirms them, so that their stores
    /// keep waiting for an operator.
    pub fn claims_of_revoked(&self, rights: &Rights) -> Vec<MemberBinding> {
        let entries = self.revoked.iter().filter_map(|node| {
            let (_, claims) = self.nodes.get(node).filter(|(_, it)| !it.roles.is_empty())?;
            let bound = rights.bound_labels(*node);
            let mut entry = rights.binding_to_change(*node);
            entry.labels.clone_from(&claims.labels);
            entry.labels.retain(|label, _| {
                !bound.labels().contains_key(label) && !label.starts_with(RESERVED_LABEL_PREFIX)
            });
            (!entry.labels.is_empty()).then_some(entry)
        });
        entries.collect()
    }
}
