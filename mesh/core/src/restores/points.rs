//! The description of a restore point, and the time for which it is kept.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use wattle_contracts::id::Digest;
use wattle_contracts::record::{RestorePreview, StoreInstance};
use wattle_contracts::store_identity::Incarnation;
use wattle_contracts::trust::UnixMillis;

/// Time for which a point is kept.
const KEEP: Duration = Duration::from_secs(30 * 24 * 3600);

/// Time for which an uploaded state waits for its confirmation.
const KEEP_UPLOAD: Duration = Duration::from_secs(3600);

/// Maximum number of a store's points with the same cause. So restores never displace the point of a migration.
const MAX_POINTS: usize = 5;

/// A snapshot of a store from just before a change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestorePoint {
    /// Its time in milliseconds since the Unix epoch, raised above the ids of the node's other points.
    pub id: u64,
    /// The store, at its site.
    pub instance: StoreInstance,
    /// The store's incarnation.
    pub incarnation: Incarnation,
    /// Its time, by its node's clock.
    pub taken_at: UnixMillis,
    /// The kind of change.
    pub cause: PointCause,
    /// The checksums of the migrations that it has, by path.
    pub files: BTreeMap<String, String>,
    /// Those that the store had after the change.
    pub files_after: BTreeMap<String, String>,
    /// The fingerprint of the app's data after the change, if that is known.
    pub data_after: Option<Digest>,
    /// The digest of its backup.
    pub digest: Digest,
    /// The size of its backup, in bytes.
    pub size: u64,
}

/// The reason why a [`RestorePoint`] exists.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum PointCause {
    /// Migrations have run.
    Migration,
    /// An order has withdrawn or reinstated migrations.
    Order,
    /// An operator has restored the store to a time, or has undone that.
    Restore,
    /// An operator has sent it, in order to restore it.
    Upload,
}

impl RestorePoint {
    /// The preview of going back to it from the data with this `fingerprint`.
    pub fn preview(&self, fingerprint: Digest, discards: Vec<String>) -> RestorePreview {
        let token = format!("{} {} {fingerprint}", self.instance, self.digest);
        RestorePreview {
            point: self.id,
            taken_at: self.taken_at,
            token: Digest::of(token.as_bytes()),
            has_writes: self.data_after != Some(fingerprint),
            discards,
        }
    }

    /// Whether it is to be deleted from `all` points of a node. It does not expire while its store `has_open_order`.
    pub fn is_obsolete(&self, all: &[Self], now: UnixMillis, has_open_order: bool) -> bool {
        let alike =
            all.iter().filter(|one| one.instance == self.instance && one.cause == self.cause);
        let newer: Vec<_> = alike.filter(|one| one.id > self.id).collect();
        // Migrations whose commit fails are tried again, which must not displace the points of others.
        let is_repeated =
            |one: &&Self| one.files == self.files && one.files_after == self.files_after;
        if self.cause == PointCause::Migration && newer.iter().any(is_repeated) {
            return true;
        }
        if self.cause == PointCause::Upload {
            return !newer.is_empty() || self.taken_at.plus(KEEP_UPLOAD) < now;
        }
        newer.len() >= MAX_POINTS || (!has_open_order && self.taken_at.plus(KEEP) < now)
    }
}
