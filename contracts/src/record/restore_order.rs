//! Operators' orders about the migrations that one version has added, and the nodes' reports on them. Both are records, so
//! that they reach a site that is away, by line or by bundle.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};

use super::{
    App, Kept, Migration, Open, OtherKey, Record, RecordBody, RecordKey, ReportKind, Right,
    StoreInstance, StoreSite,
};
use crate::id::{ComponentId, Digest, LocalName, NodeId};
use crate::store_identity::Incarnation;
use crate::trust::UnixMillis;

/// The name of the kind of an order.
const ORDER: &str = "restore-order";

/// The order for one store. It never changes: at the sites that it covers, a later one about the same files takes its place.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreOrder {
    /// The store.
    pub store: ComponentId,
    /// Its time in milliseconds since the Unix epoch, raised above the ids of all orders that its writer knew.
    pub id: u64,
    /// The stores of the app that are restored together, including this one. Each has an order with this id.
    pub together: BTreeSet<LocalName>,
    /// The store's highest incarnation at any site. A later one is another store.
    pub incarnation: Incarnation,
    /// The site; `None` for all of them.
    pub site: Option<StoreSite>,
    /// The action.
    pub action: RestoreAction,
    /// The number of the app's version that is undone.
    pub version: u64,
    /// The later versions that build on it, and are undone with it.
    #[serde(default)]
    pub successors: BTreeSet<u64>,
    /// The version that the command declares after the order, if any.
    #[serde(default)]
    pub reverts_to: Option<u64>,
    /// The files that this version has added to each store. They identify the versions that need the migrated data.
    pub added: BTreeMap<LocalName, BTreeMap<String, String>>,
    /// The checksums of the first files that the store got in this version or a later one, by path.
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

/// The effect that restoring a point would have.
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
    /// Whether messages that have left the outbox since the point would be sent again.
    pub resends: bool,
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
    /// The data may be replaced once the next version of the app is fetched and compiled.
    Preparing,
    /// That version can't start, for this reason.
    Unstartable(String),
    /// The data may be replaced, but the other stores or the app's version are not ready.
    Ready,
    /// The same, while the store's writers wait for a few seconds.
    Paused,
    /// The serving node has no restore point for it.
    NoPoint,
    /// The restore point could not be taken, for this reason.
    NotKept(String),
    /// An attempt has failed, for this reason.
    Failed(String),
    /// The site has no such store.
    NoStore,
}

/// A finding about a store that no open order covers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RestoreWarning {
    /// The data has withdrawn migrations again, as after the restore of a backup.
    Returned {
        /// The version that was undone.
        version: u64,
    },
    /// A change was made without a restore point.
    NotKept {
        /// The time of the change.
        at: UnixMillis,
        /// Its first migration; `None` if a file has replaced the data.
        migration: Option<String>,
        /// The reason.
        why: String,
    },
}

/// One node's report on the orders of one store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreReport {
    /// The store, at the node's site.
    pub instance: StoreInstance,
    /// The state of each order, by its id.
    pub states: BTreeMap<u64, RestoreState>,
    /// The findings of the serving node, which replace those of its predecessors.
    pub warnings: Option<Vec<RestoreWarning>>,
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

    /// Whether `other` is about the same migrations.
    pub fn has_subject_of(&self, other: &Self) -> bool {
        self.store == other.store && self.files == other.files && self.added == other.added
    }

    /// Whether `app` declares all files that the undone version has added. With any other, it is a correction.
    pub fn is_declared_by(&self, app: &App) -> bool {
        self.added.iter().all(|(store, added)| {
            added.iter().all(|file| Migration::is_among(file, app.migration_files(store)))
        })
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

impl Migration {
    /// Whether `files` include the one with this path and checksum. It may have been renamed.
    pub fn is_among(
        (path, checksum): (&String, &String),
        files: &BTreeMap<String, String>,
    ) -> bool {
        files.iter().any(|(other, sum)| sum == checksum && Self::place(other) == Self::place(path))
    }
}

impl App {
    /// The checksums of the migrations that it declares for `store`, by path.
    pub fn migration_files(&self, store: &LocalName) -> &BTreeMap<String, String> {
        static NONE: BTreeMap<String, String> = BTreeMap::new();
        let migrations = self.providers.get(store).and_then(|spec| spec.migrations.as_ref());
        migrations.map_or(&NONE, |all| &all.files)
    }
}

impl RestoreState {
    /// Whether the order is carried out, and must never be again.
    pub fn is_done(&self) -> bool {
        matches!(self, Self::Restored | Self::Unneeded)
    }

    /// Whether the order needs an operator.
    pub fn is_blocked(&self) -> bool {
        matches!(
            self,
            Self::Unconfirmed(_)
                | Self::NoPoint
                | Self::NotKept(_)
                | Self::Failed(_)
                | Self::Unstartable(_)
        )
    }
}

impl fmt::Display for RestoreState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Restored => f.write_str("restored"),
            Self::Unneeded => f.write_str("nothing to restore"),
            Self::Unconfirmed(preview) if preview.resends && !preview.has_writes => {
                f.write_str("waits for a confirmation, because it would send messages again")
            }
            Self::Unconfirmed(_) => {
                f.write_str("waits for a confirmation, because it has newer writes")
            }
            Self::NoPoint => {
                f.write_str("has no restore point: it has expired, or is on a node that is away")
            }
            Self::NotKept(why) => {
                write!(f, "has no restore point, since none could be taken ({why})")
            }
            Self::Preparing => f.write_str("waits until the next version is fetched and compiled"),
            Self::Unstartable(why) => {
                write!(f, "keeps its data, because the next version can't start ({why})")
            }
            Self::Ready | Self::Paused => {
                f.write_str("is ready, and waits for the other stores of the undo")
            }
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
        ReportKind::Restores.key(node)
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
        ReportKind::Restores.body(self)
    }

    /// The writer's reports, if `record` is of this kind and under the writer's own key.
    pub fn of(record: &Record) -> Option<Self> {
        ReportKind::Restores.read(record)
    }
}
