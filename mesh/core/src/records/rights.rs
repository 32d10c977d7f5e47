//! Enforces the writers' rights on the record set.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use wattle_contracts::id::{MeshId, NodeId};
use wattle_contracts::record::{Hardening, MemberBinding, Record, RecordBody, RecordKey, Version};
use wattle_contracts::trust::KeyRotationChain;

use super::{Output, RecordRefusal, Records, Write};
use crate::rights::Rights;
use crate::time::Time;

/// Minimum interval at which members' writes trigger a recomputation of the rights: this, plus a
/// delay for each stored record. The recomputation takes about a tenth of that.
const REVALIDATION_DELAY: Duration = Duration::from_millis(100);
const REVALIDATION_DELAY_PER_RECORD: Duration = Duration::from_micros(10);

/// Whether a record may change the validity of other records, and who writes such a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum AffectsRights {
    Nothing,
    ByAuthority,
    ByMember,
}

/// Maximum number of stored key rotations of unknown nodes.
pub(super) const MAX_ROTATIONS_OF_UNKNOWN_NODES: usize = 16;

impl Records {
    /// From now on, accepts only records whose writers are authorized in `mesh`. `known_rotations`
    /// are the known rotations of its authority's key. Stored records that are unauthorized are
    /// dropped.
    pub fn enforce_rights(
        &mut self,
        mesh: MeshId,
        known_rotations: KeyRotationChain,
        out: &mut Vec<Output>,
    ) {
        self.rights = Some(Rights::of(mesh, known_rotations, []));
        self.revalidate(Time::ZERO, out);
        self.revalidated = None;
    }

    /// The write permissions and the members, according to the stored records.
    pub fn rights(&self) -> Option<&Rights> {
        self.rights.as_ref()
    }

    pub(super) fn check_right(&self, record: &Record) -> Result<(), RecordRefusal> {
        let Some(rights) = &self.rights else { return Ok(()) };
        let key = record.key.clone();
        rights.check(record).map_err(|why| RecordRefusal::Unauthorized { key, why: Box::new(why) })
    }

    /// Checks that a key rotation, or a certificate by invitation, belongs to a node with a
    /// membership record. Anybody can generate a key and a successor for it, so only a few
    /// rotations of unknown nodes are kept, for a node that has met nobody yet. A refused record
    /// comes again once the membership is recorded.
    pub(super) fn check_node_is_known(&self, record: &Record) -> Result<(), RecordRefusal> {
        let Some(rights) = &self.rights else { return Ok(()) };
        let former = match (&record.key, &record.body) {
            (RecordKey::NodeKeyRotation(former), _) => former,
            (_, RecordBody::Renewed(certificate))
                if !rights.is_membership_recorded(certificate) =>
            {
                return Err(RecordRefusal::UnknownNode { key: record.key.clone() });
            }
            _ => return Ok(()),
        };
        if rights.is_recorded(*former) || rights.successor(*former).is_some() {
            return Ok(());
        }
        let rotations_of_unknown_nodes = rights.rotations_of_unknown_nodes();
        // An earlier one takes the place of a later one when the rights are recomputed.
        let is_later = |(last, _): &(Version, NodeId)| *last < record.version;
        if rotations_of_unknown_nodes.len() >= 2 * MAX_ROTATIONS_OF_UNKNOWN_NODES
            || rotations_of_unknown_nodes
                .get(MAX_ROTATIONS_OF_UNKNOWN_NODES - 1)
                .is_some_and(is_later)
        {
            Err(RecordRefusal::UnknownNode { key: record.key.clone() })
        } else {
            Ok(())
        }
    }

    /// The records to evict: certificates of nodes without a membership record, and excess key
    /// rotations of unknown nodes. Every node keeps the rotations with the lowest versions, and its
    /// own.
    fn surplus(&self, rights: &Rights) -> BTreeSet<RecordKey> {
        let others = rights.rotations_of_unknown_nodes().into_iter().map(|(_, former)| former);
        let others = others.filter(|former| rights.present(*former) != self.me);
        let others = others.skip(MAX_ROTATIONS_OF_UNKNOWN_NODES).map(RecordKey::NodeKeyRotation);
        others.chain(rights.without_membership()).collect()
    }

    pub(super) fn check_proof(&self, record: &Record) -> Result<(), RecordRefusal> {
        let Some(rights) = &self.rights else { return Ok(()) };
        let key = record.key.clone();
        rights.prove(record).map_err(|why| RecordRefusal::Unauthorized { key, why: Box::new(why) })
    }

    /// Applies a record that has become current. Returns whether it affects the rights of others,
    /// which must then be recomputed.
    pub(super) fn learn(&mut self, record: &Record) -> AffectsRights {
        if Hardening::is_key(&record.key) {
            self.forget_sources();
        }

        let Some(rights) = &mut self.rights else { return AffectsRights::Nothing };
        let by_member = match &record.body {
            RecordBody::NodeKeyRotation(_) => true,
            // The holder of the invitation writes it, and can write it again.
            RecordBody::Operator(operator) => operator.accepted.is_some(),
            _ => false,
        };
        if Rights::affects_rights(&record.key) && !by_member {
            return AffectsRights::ByAuthority;
        }

        // The summaries that a member has written depend on its site.
        let may_move = rights.is_hardened()
            && match &record.key {
                RecordKey::Membership(node) => rights.is_recorded(*node),
                key => MemberBinding::is_key(key),
            };
        rights.learn(record);
        if by_member || may_move || rights.is_overfull(record) {
            AffectsRights::ByMember
        } else {
            AffectsRights::Nothing
        }
    }

    /// Recomputes the rights now or soon, after a record that any member can write at will. This is
    /// throttled, since it scans every record and must not take all of the node's time.
    pub(super) fn schedule_revalidation(&mut self, now: Time, out: &mut Vec<Output>) {
        let records = u32::try_from(self.set.len()).unwrap_or(u32::MAX);
        let every = REVALIDATION_DELAY
            .saturating_add(REVALIDATION_DELAY_PER_RECORD.saturating_mul(records));
        let due = self.revalidated.map_or(now, |at| at.plus(every));
        if due <= now {
            self.revalidate(now, out)
        } else {
            self.revalidate_at = self.revalidate_at.min(due)
        }
    }

    /// Recomputes the rights, and drops the unauthorized records. Repeats until nothing changes,
    /// since dropping a record may restore one that it had superseded.
    pub(super) fn revalidate(&mut self, now: Time, out: &mut Vec<Output>) {
        (self.revalidated, self.revalidate_at) = (Some(now), Time::NEVER);
        let Some(mut rights) = self.rights.take() else { return };
        loop {
            let known_rotations = rights.known_rotations().clone();
            let records = self.set.iter().map(Arc::as_ref);
            rights = Rights::of(rights.mesh(), known_rotations, records);
            let surplus = self.surplus(&rights);
            let void = |record: &&Arc<Record>| {
                rights.check(record).is_err() || surplus.contains(&record.key)
            };
            let lost: Vec<(RecordKey, Version)> = self
                .set
                .lost()
                .filter(void)
                .map(|record| (record.key.clone(), record.version))
                .collect();
            for of in lost {
                self.set.remove_lost(&of);
                out.push(Output::Persist(Write::LostGone(of.0, of.1)));
            }
            let current: Vec<RecordKey> =
                self.set.iter().filter(void).map(|record| record.key.clone()).collect();
            let mut affects_rights_again = false;
            for key in current {
                affects_rights_again |= Rights::is_about_rights(&key);
                self.drop_current(key, out);
            }
            if !affects_rights_again {
                break;
            }
        }
        self.rights = Some(rights);
    }

    /// Drops the current record of a key. The latest write that it had superseded becomes current.
    fn drop_current(&mut self, key: RecordKey, out: &mut Vec<Output>) {
        let Some(previous) = self.set.remove(&key) else { return };
        let heir = self.set.lost_of(&key).last().cloned();
        match heir.filter(|heir| self.set.insert(heir.clone()).is_ok()) {
            Some(heir) => out.push(Output::Persist(Write::Current(heir))),
            None => out.push(Output::Persist(Write::CurrentGone(key.clone()))),
        }
        out.push(Output::Changed { key, previous: Some(previous) });
    }
}
