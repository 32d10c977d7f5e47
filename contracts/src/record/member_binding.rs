//! The record by which an admin binds a member to labels, and so confirms its site or moves it to another.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{Kept, Open, OtherKey, Record, RecordBody, RecordKey, Right};
use crate::id::{CellName, InviteKey, Labels, LocalName, NodeId};
use crate::trust::NodeCertificate;

const KIND: &str = "member-binding";

/// The labels to which an admin has bound a member. They take precedence over those of its invitation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberBinding {
    /// The first id of the member, which a rotation of its key does not change.
    pub member: NodeId,
    /// The invitation that the member had then. Another invitation ends the binding.
    #[serde(default)]
    pub invitation: Option<InviteKey>,
    /// The labels.
    #[serde(default)]
    pub labels: Labels,
    /// The sites that it was moved from. It may still be there, until it has heard of the move and handed its data over.
    #[serde(default)]
    pub former_sites: BTreeSet<CellName>,
    /// Those of the former sites to which it is no longer admitted.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub barred_sites: BTreeSet<CellName>,
}

impl MemberBinding {
    /// A binding to no labels.
    pub fn new(member: NodeId, invitation: Option<InviteKey>) -> Self {
        Self {
            member,
            invitation,
            labels: Labels::new(),
            former_sites: BTreeSet::new(),
            barred_sites: BTreeSet::new(),
        }
    }

    /// Moves the member from one site to another.
    pub fn move_between(&mut self, from: &CellName, to: &CellName) {
        self.labels.insert(CellName::LABEL.into(), to.to_string());
        self.former_sites.insert(from.clone());
        self.former_sites.remove(to);
        self.barred_sites.remove(to);
    }

    /// Bars the member from all its former sites.
    pub fn confirm_arrival(&mut self) {
        self.barred_sites.clone_from(&self.former_sites);
    }

    /// Whether it counts for the member while that has `certificate`.
    pub fn applies_to(&self, certificate: &NodeCertificate) -> bool {
        certificate.invite_key().is_none_or(|key| Some(key) == self.invitation)
    }

    /// The key of its record.
    pub fn key(&self) -> RecordKey {
        RecordKey::Other(Box::new(OtherKey {
            kind: LocalName::fixed(KIND),
            right: Right::Admin,
            kept: Kept::ForGood,
            name: self.member.to_string(),
        }))
    }

    /// Whether `key` is that of such a record. The key states its own right, so any other would let weaker writers in.
    pub fn is_key(key: &RecordKey) -> bool {
        matches!(key, RecordKey::Other(key)
            if key.kind.as_str() == KIND && key.right == Right::Admin && key.kept == Kept::ForGood)
    }

    /// The body of its record.
    pub fn to_body(&self) -> RecordBody {
        RecordBody::Open(Box::new(Open::new(LocalName::fixed(KIND), self)))
    }

    /// The binding in `record`, if it has one.
    pub fn of(record: &Record) -> Option<Self> {
        let RecordBody::Open(open) = &record.body else { return None };
        if !Self::is_key(&record.key) {
            return None;
        }

        let binding: Self = serde_json::from_slice(&open.bytes).ok()?;
        (binding.key() == record.key).then_some(binding)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::key::SigningKey;
    use crate::record::Hlc;

    fn sign(key: RecordKey, body: RecordBody) -> Record {
        Record::sign(&SigningKey::from_seed([6; 32]).unwrap(), key, Hlc::default(), body).unwrap()
    }

    #[test]
    fn a_binding_counts_only_under_the_admins_key_of_its_own_member() {
        let member = NodeId::from_bytes([1; 32]);
        let binding = MemberBinding::new(member, None);
        assert_eq!(
            binding.key().to_string(),
            format!("other/member-binding/admin/for-good/{member}")
        );
        assert_eq!(
            MemberBinding::of(&sign(binding.key(), binding.to_body())),
            Some(binding.clone())
        );

        let of_other = MemberBinding::new(NodeId::from_bytes([2; 32]), None).key();
        let by_member = format!("other/member-binding/member/for-good/{member}").parse().unwrap();
        for key in [of_other, by_member] {
            assert_eq!(MemberBinding::of(&sign(key, binding.to_body())), None);
        }
    }

    #[test]
    fn the_site_that_a_member_returns_to_is_no_former_one() {
        let [north, south] = ["north", "south"].map(|id| id.parse::<CellName>().unwrap());
        let mut binding = MemberBinding::new(NodeId::from_bytes([1; 32]), None);
        binding.move_between(&north, &south);
        binding.move_between(&south, &north);

        assert_eq!(binding.labels["cell"], "north");
        assert_eq!(binding.former_sites, [south].into());
    }
}
