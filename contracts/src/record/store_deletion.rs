//! An operator's statement that a store is deleted, so that a later store of its name is another one.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Kept, Open, OtherKey, RecordBody, RecordKey, Right, StoreInstance, StoreSite};
use crate::id::{ComponentId, LocalName};
use crate::store_identity::Incarnation;

/// The name of this kind of record.
const KIND: &str = "store-deletion";

/// One deletion. All of it is in its record's key, so no later or concurrent record can replace it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreDeletion {
    /// The store.
    pub store: ComponentId,
    /// The site; `None` for all of them.
    pub site: Option<StoreSite>,
    /// The incarnation of the next store of this name. Data of a lower one is that of a deleted store.
    pub next: Incarnation,
}

impl StoreDeletion {
    /// Whether it applies to data of this `incarnation` of `instance`.
    pub fn ends(&self, instance: &StoreInstance, incarnation: Incarnation) -> bool {
        instance.store == self.store
            && (self.site.is_none() || self.site == instance.site)
            && incarnation < self.next
    }

    /// Converts it to a record, which anyone who may declare the store's app can write.
    pub fn to_record(&self) -> (RecordKey, RecordBody) {
        let site = self.site.as_ref().map(|site| format!("/{site}")).unwrap_or_default();
        let key = OtherKey {
            kind: LocalName::fixed(KIND),
            right: Right::App(self.store.app.clone()),
            kept: Kept::ForGood,
            name: format!("{}/{}{site}", self.store.name, self.next.0),
        };
        let body = Open::new(LocalName::fixed(KIND), &BTreeMap::<&str, ()>::new());
        (RecordKey::Other(Box::new(key)), RecordBody::Open(Box::new(body)))
    }

    /// The deletion that a record of `key` states, if it is of this kind.
    pub fn of(key: &RecordKey) -> Option<Self> {
        let RecordKey::Other(key) = key else { return None };
        let Right::App(app) = &key.right else { return None };
        if key.kind.as_str() != KIND || key.kept != Kept::ForGood {
            return None;
        }

        let mut parts = key.name.splitn(3, '/');
        let store = ComponentId::new(app.clone(), parts.next()?.parse().ok()?);
        let next = Incarnation(parts.next()?.parse().ok()?);
        let site = match parts.next() {
            Some(site) => Some(site.split_once('=')?),
            None => None,
        };
        let site =
            site.map(|(label, value)| StoreSite { label: label.into(), value: value.into() });
        Some(Self { store, site, next })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deletion_round_trips_and_needs_the_right_to_its_app() {
        for site in [None, Some(StoreSite { label: "cell".into(), value: "a/b=c".into() })] {
            let store = "shop/data".parse().unwrap();
            let deletion = StoreDeletion { store, site, next: Incarnation(3) };
            assert_eq!(StoreDeletion::of(&deletion.to_record().0), Some(deletion));
        }
        let by_member = "other/store-deletion/member/for-good/data/3".parse().unwrap();
        assert_eq!(StoreDeletion::of(&by_member), None);
    }
}
