//! A node's claims about the homes of *elected* stores: those for which the app's record names no home.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{OtherKey, ProviderSpec, Record, RecordBody, RecordKey, ReportKind};
use crate::id::{ComponentId, Labels, NodeId};

/// The site of a store: a value of the label that its `per` names.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct StoreSite {
    /// The label.
    pub label: String,
    /// Its value.
    pub value: String,
}

/// One store with its own data.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct StoreInstance {
    /// The provider.
    pub store: ComponentId,
    /// The site, if the provider has `per`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub site: Option<StoreSite>,
}

/// A node's role for one [`StoreInstance`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum HomeRole {
    /// It becomes the home once all eligible nodes vote for it.
    Candidate {
        /// Identifies this candidacy, so that votes for an earlier one don't count.
        ballot: u64,
    },
    /// It votes for a candidate, until that candidacy ends.
    Voter {
        /// The candidate.
        candidate: NodeId,
        /// Its candidacy.
        ballot: u64,
    },
    /// It sends its calls to this home.
    Follower(NodeId),
    /// It has the data.
    Home,
    /// It was the home, and has passed that role on.
    Gave {
        /// The next home.
        to: NodeId,
        /// The transfer that has brought the data there; `None` if the data was left behind.
        attempt: Option<u64>,
    },
}

/// All claims of one node. They are one record, which is on its disk before the node acts on it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HomeClaims {
    /// The node's labels.
    pub labels: Labels,
    /// Whether other nodes have confirmed that they know the node with these labels.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_introduced: bool,
    /// Whether the node has ever changed its labels. Its former site may then depend on this record.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_relabelled: bool,
    /// The stores of which it holds other data, so that it can't be elected.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub occupied: BTreeSet<ComponentId>,
    /// Its roles.
    #[serde(with = "as_pairs")]
    pub roles: BTreeMap<StoreInstance, HomeRole>,
}

impl StoreSite {
    /// The site of a node with `labels`, if it has `label`.
    pub fn of(label: &str, labels: &Labels) -> Option<Self> {
        Some(Self { label: label.into(), value: labels.get(label)?.clone() })
    }

    /// Whether a node with `labels` belongs to this site.
    pub fn contains(&self, labels: &Labels) -> bool {
        labels.get(&self.label) == Some(&self.value)
    }
}

impl fmt::Display for StoreSite {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={}", self.label, self.value)
    }
}

impl StoreInstance {
    /// The instance of `store` that a node with `labels` uses; `None` if the node lacks the label `per`.
    pub fn of(store: ComponentId, per: Option<&str>, labels: &Labels) -> Option<Self> {
        let site = match per {
            Some(label) => Some(StoreSite::of(label, labels)?),
            None => None,
        };
        Some(Self { store, site })
    }

    /// Whether a node with `labels` uses this instance.
    pub fn is_used_by(&self, labels: &Labels) -> bool {
        self.site.as_ref().is_none_or(|site| site.contains(labels))
    }

    /// Whether it is the store of one cell, and that is not `cell`.
    pub fn is_of_other_cell(&self, cell: &str) -> bool {
        let site = self.site.as_ref();
        site.is_some_and(|site| site.label == crate::id::CellName::LABEL && site.value != cell)
    }
}

impl fmt::Display for StoreInstance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "`{}`", self.store)?;
        self.site.iter().try_for_each(|site| write!(f, " of {site}"))
    }
}

impl ProviderSpec {
    /// Whether this declares a store whose home the eligible nodes elect.
    pub fn is_elected(&self) -> bool {
        self.kind.is_stateful()
            && (self.per.is_some() || self.node.is_none())
            && self.replication_mode() != Some(super::ReplicationMode::EachSide)
    }
}

impl HomeClaims {
    /// The size above which no role is added, in bytes. The rest of a record is left for changes of roles.
    const FULL_BYTES: usize = OtherKey::MAX_BYTES_BY_MEMBER * 3 / 4;

    /// Whether records of `key` hold claims.
    pub fn is_key(key: &RecordKey) -> bool {
        ReportKind::Homes.is_key(key) || ReportKind::RelabelledHomes.is_key(key)
    }

    /// Converts the claims to the record of `node`.
    pub fn to_record(&self, node: NodeId) -> (RecordKey, RecordBody) {
        let kind = if self.is_relabelled { ReportKind::RelabelledHomes } else { ReportKind::Homes };
        (kind.key(node), kind.body(self))
    }

    /// The writer's claims, if `record` is of this kind. Each record is parsed once.
    pub fn of(record: &Record) -> Option<&Arc<Self>> {
        if !Self::is_key(&record.key) {
            return None;
        }
        let parse = || ReportKind::of(&record.key)?.read::<Self>(record).map(Arc::new);
        record.read.1.get_or_init(parse).as_ref()
    }

    /// The instance of `store` whose home this node is. There is at most one, since the data is kept under the store's name.
    pub fn held(&self, store: &ComponentId) -> Option<&StoreInstance> {
        let is_held = |(one, role): &(&StoreInstance, &HomeRole)| {
            one.store == *store && **role == HomeRole::Home
        };
        self.roles.iter().find(is_held).map(|(instance, _)| instance)
    }

    /// Whether the record has no room for another role.
    pub fn is_full(&self) -> bool {
        serde_json::to_vec(self).is_ok_and(|bytes| bytes.len() > Self::FULL_BYTES)
    }
}

/// Serde adapter for a map whose keys are not strings.
mod as_pairs {
    use super::{BTreeMap, Deserialize as _, HomeRole, StoreInstance};

    type Roles = BTreeMap<StoreInstance, HomeRole>;

    pub(super) fn serialize<S: serde::Serializer>(roles: &Roles, to: S) -> Result<S::Ok, S::Error> {
        to.collect_seq(roles)
    }

    pub(super) fn deserialize<'de, D: serde::Deserializer<'de>>(
        from: D,
    ) -> Result<Roles, D::Error> {
        Ok(Vec::<(StoreInstance, HomeRole)>::deserialize(from)?.into_iter().collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::key::SigningKey;
    use crate::record::Hlc;

    #[test]
    fn claims_round_trip_and_count_only_from_their_node() {
        let [own, other] = [1, 2].map(|seed| SigningKey::from_seed([seed; 32]).unwrap());
        let (node, at) = (NodeId::from_bytes(own.public()), Hlc { millis: 5, counter: 0 });
        let labels = Labels::from([("cell".into(), "north".into())]);
        let north =
            StoreInstance::of("chain/shop".parse().unwrap(), Some("cell"), &labels).unwrap();
        let roles = [(north, HomeRole::Gave { to: node, attempt: Some(u64::MAX) })].into();
        let claims = HomeClaims { labels, roles, ..HomeClaims::default() };
        let (key, body) = claims.to_record(node);
        let record = Record::sign(&own, key.clone(), at, body.clone()).unwrap();
        assert_eq!(HomeClaims::of(&record).map(Arc::as_ref), Some(&claims));
        assert_eq!(HomeClaims::of(&Record::sign(&other, key, at, body).unwrap()), None);
    }
}
