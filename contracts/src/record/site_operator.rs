//! An operator whose right is limited to one site.
//!
//! The right and its limit are always in one record, so no node can know the first without the second.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::operator::check_name;
use super::{BoundsError, Kept, Open, OtherKey, Record, RecordBody, RecordKey, Right};
use crate::id::{AppName, CellName, LocalName, OperatorKey};

const KIND: &str = "site-operator";

/// The right to read and change the data of one site.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SiteOperator {
    /// The operator's name.
    pub name: String,
    /// The site's id, which a renamed site keeps, and no other site ever gets.
    pub site: CellName,
    /// The apps; all if it is empty.
    pub apps: BTreeSet<AppName>,
}

impl SiteOperator {
    /// The record by which an admin gives this right to `operator`.
    pub fn to_record(&self, operator: OperatorKey) -> Result<(RecordKey, RecordBody), BoundsError> {
        check_name(&self.name)?;
        Ok((
            Self::key(operator),
            RecordBody::Open(Box::new(Open::new(LocalName::fixed(KIND), self))),
        ))
    }

    /// The operator that `key` is about, if it is the key of such a record.
    pub fn operator_of(key: &RecordKey) -> Option<OperatorKey> {
        let RecordKey::Other(other) = key else { return None };
        if other.kind.as_str() != KIND {
            return None;
        }
        other.name.parse().ok().filter(|operator| *key == Self::key(*operator))
    }

    /// The right in an admin's record, or in an accepted invitation, with its operator.
    pub fn of(record: &Record) -> Option<(OperatorKey, Self)> {
        match (&record.key, &record.body) {
            (RecordKey::Operator(key), RecordBody::Operator(operator)) => {
                let site = operator.invitation()?.body.operator_site()?;
                Some((
                    *key,
                    Self { name: operator.name.clone(), site, apps: operator.apps.clone() },
                ))
            }
            (key, RecordBody::Open(open)) => {
                Some((Self::operator_of(key)?, serde_json::from_slice(&open.bytes).ok()?))
            }
            _ => None,
        }
    }

    fn key(operator: OperatorKey) -> RecordKey {
        RecordKey::Other(Box::new(OtherKey {
            kind: LocalName::fixed(KIND),
            right: Right::Admin,
            kept: Kept::ForGood,
            name: operator.to_string(),
        }))
    }
}
