//! Operators' orders about the migrations that one version has added, and the nodes' reports on them. Both are records, so
//! that they reach a site that is away, by line or by bundle.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use super::{
    App, Kept, Migration, Open, OtherKey, Record, RecordBody, RecordKey, Right, StoreInstance,
    StoreSite,
};
use crate::id::{ComponentId, Digest, LocalName, NodeId};
use crate::trust::UnixMillis;

/// The names of the two kinds of record.
const ORDER: &str = "restore-order";
const REPORT: &str = "restore-report";

/// One order. It never changes: at the sites that it covers, a later one about the same files takes its place.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreOrder {
    /// The store.
    pub store: ComponentId,
    /// Its time in milliseconds since the Unix epoch, raised above the ids of all orders that its writer knew.
    pub id: u64,
    /// The site; `None` for all of them.
    pub site: Option<StoreSite>,
    /// The action.
    pub action: RestoreAction,
    /// The number of the app's version that has added the files.
    pub version: u64,
    /// The checksum of each file, by its path.
    pub files: BTreeMap<String, String>,
    /// The [tokens](RestorePreview::token) of the previews that the operator has confirmed.
    pub confirmed: Vec<Digest>,
}

/// The action of a [`RestoreOrder`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RestoreAction {
    /// Return to the data before the migrations, and don't run them again.
    Withdraw,
    /// Return to the data before their withdrawal.
    Reinstate,
    /// Change no data. A database that has one of the files counts a corrected file of that path as applied.
    KeepData,
}

/// The effect that going back to a restore point would have.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestorePreview {
    /// The id of the point.
    pub point: u64,
    /// The time of the point.
    pub taken_at: UnixMillis,
    /// Identifies the site, the point and the app's present data together.
    pub token: Digest,
    /// Whether the app has written since the migration or restore that followed the point.
    pub has_writes: bool,
    /// The differences between the point and the present data, one line for each table, bucket or container.
    pub discards: Vec<String>,
}

/// The state of an order at one site.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RestoreState {
    /// The data was replaced.
    Restored,
    /// The data was as ordered already.
    Unneeded,
    /// The data has writes that no operator was shown.
    Unconfirmed(RestorePreview),
    /// The serving node has no restore point for it.
    NoPoint,
    /// An attempt has failed, for this reason.
    Failed(String),
    /// The site has no such store.
    NoStore,
}

/// One node's report on the orders of one store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreReport {
    /// The store, at the node's site.
    pub instance: StoreInstance,
    /// The state of each order, by its id.
    pub states: BTreeMap<u64, RestoreState>,
}

/// All such reports of one node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreReports {
    /// The reports.
    pub stores: Vec<RestoreReport>,
}

impl RestoreOrder {
    /// Whether it applies to `instance`.
    pub fn covers(&self, instance: &StoreInstance) -> bool {
        self.store == instance.store && (self.site.is_none() || self.site == instance.site)
    }

    /// Whether `files` include all of its migrations of some database. Paths don't count, since a file may be renamed.
    pub fn is_among(&self, files: &BTreeMap<String, String>) -> bool {
        let mut databases = BTreeMap::new();
        for (path, checksum) in &self.files {
            let Some(place) = Migration::place(path) else { continue };
            let is_included = files
                .iter()
                .any(|(path, other)| other == checksum && Migration::place(path) == Some(place));
            *databases.entry(place.0).or_insert(true) &= is_included;
        }
        databases.into_values().any(|has_all| has_all)
    }

    /// The same for the migrations that `app` declares.
    pub fn is_declared_by(&self, app: &App) -> bool {
        let spec = app.providers.get(&self.store.name);
        spec.and_then(|spec| spec.migrations.as_ref()).is_some_and(|all| self.is_among(&all.files))
    }

    /// The paths of its files, for a message.
    pub fn paths(&self) -> String {
        Vec::from_iter(self.files.keys().map(String::as_str)).join(", ")
    }

    /// Converts it to a record, which anyone who may declare the store's app can write.
    pub fn to_record(&self) -> (RecordKey, RecordBody) {
        (self.key(), RecordBody::Open(Box::new(Open::new(LocalName::fixed(ORDER), self))))
    }

    /// Whether records of `key` are of this kind.
    pub fn is_key(key: &RecordKey) -> bool {
        matches!(key, RecordKey::Other(key) if key.kind.as_str() == ORDER)
    }

    /// The order in `record`, if that has the key which needs the right to the order's app.
    pub fn of(record: &Record) -> Option<Self> {
        let RecordBody::Open(open) = &record.body else { return None };
        let order: Self =
            Self::is_key(&record.key).then(|| serde_json::from_slice(&open.bytes).ok())??;
        (order.key() == record.key).then_some(order)
    }

    fn key(&self) -> RecordKey {
        RecordKey::Other(Box::new(OtherKey {
            kind: LocalName::fixed(ORDER),
            right: Right::App(self.store.app.clone()),
            kept: Kept::ForGood,
            name: format!("{}/{}", self.store.name, self.id),
        }))
    }
}

impl RestoreState {
    /// Whether the order is carried out, and must never be again.
    pub fn is_done(&self) -> bool {
        matches!(self, Self::Restored | Self::Unneeded)
    }
}

impl fmt::Display for RestoreState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Restored => f.write_str("restored"),
            Self::Unneeded => f.write_str("nothing to restore"),
            Self::Unconfirmed(_) => {
                f.write_str("waits for a confirmation, because it has newer writes")
            }
            Self::NoPoint => f.write_str(
                "has no restore point: it has expired, had no room, or is on a node that is away",
            ),
            Self::Failed(why) => write!(f, "failed: {why}"),
            Self::NoStore => f.write_str("has no such store"),
        }
    }
}

impl RestoreReports {
    /// The size to which a record is filled, in bytes. The rest is for the mark of a leaf.
    const MAX_BYTES: usize = OtherKey::MAX_BYTES_BY_MEMBER - 256;

    /// The key of the reports of `node`.
    pub fn key(node: NodeId) -> RecordKey {
        RecordKey::Other(Box::new(OtherKey {
            kind: LocalName::fixed(REPORT),
            right: Right::Member,
            kept: Kept::Latest,
            name: node.to_string(),
        }))
    }

    /// Halves the longest previews until it fits into a record.
    pub fn shorten(&mut self) {
        while serde_json::to_vec(self).is_ok_and(|bytes| bytes.len() > Self::MAX_BYTES) {
            let states = self.stores.iter_mut().flat_map(|report| report.states.values_mut());
            let lists = states.filter_map(|state| match state {
                RestoreState::Unconfirmed(preview) => Some(&mut preview.discards),
                _ => None,
            });
            let Some(lines) = lists.filter(|lines| lines.len() > 1).max_by_key(|lines| lines.len())
            else {
                return;
            };
            lines.truncate((lines.len() - 1) / 2);
            lines.push("and more, which the same command lists at the site".into());
        }
    }

    /// The body of its record.
    pub fn to_body(&self) -> RecordBody {
        RecordBody::Open(Box::new(Open::new(LocalName::fixed(REPORT), self)))
    }

    /// The writer's reports, if `record` is of this kind and under the writer's own key.
    pub fn of(record: &Record) -> Option<Self> {
        let RecordBody::Open(open) = &record.body else { return None };
        let is_own = open.kind.as_str() == REPORT && record.key == Self::key(record.version.writer);
        is_own.then(|| serde_json::from_slice(&open.bytes).ok())?
    }
}
