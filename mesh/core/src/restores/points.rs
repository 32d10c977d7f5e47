//! The description of a restore point, and the time for which it is kept.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use wattle_contracts::id::Digest;
use wattle_contracts::record::{
    Migration, RestorePreview, RestoreState, RestoreWarning, StoreInstance,
};
use wattle_contracts::store_identity::Incarnation;
use wattle_contracts::trust::UnixMillis;

/// Time for which a point is kept.
const KEEP: Duration = Duration::from_secs(30 * 24 * 3600);

/// Time for which an uploaded state waits for its confirmation.
const KEEP_UPLOAD: Duration = Duration::from_secs(3600);

/// Maximum number of a store's points with the same cause. So restores never displace the point of a migration.
const MAX_POINTS: usize = 5;

/// Resolution of the time at which a database has applied a migration.
const APPLIED_RESOLUTION: Duration = Duration::from_secs(1);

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
    /// Identifies the data that replaces it in several steps, until the last of them has succeeded.
    pub unfinished: Option<Digest>,
    /// The id of the point to which the change has returned, if it is the undo of a restore.
    pub returns_to: Option<u64>,
    /// The id of the order that has made the change, if one has.
    pub order: Option<u64>,
    /// The reason why it has no backup. The change was made all the same, so no older point may stand in for it.
    pub failure: Option<String>,
}

/// The reason why a [`RestorePoint`] exists.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum PointCause {
    /// Migrations have run.
    Migration,
    /// An order has withdrawn or reinstated migrations.
    Order,
    /// An operator has restored the store to a time, has replaced it with a file, or has undone either.
    Restore,
    /// An interrupted restore was repeated or undone. The point has a mixture of two states, so no undo returns to it.
    Partial,
    /// An operator has sent it, in order to restore it.
    Upload,
}

impl RestorePoint {
    /// The point before the last restore of any kind, among the `points` of one store.
    pub fn before_last_restore(points: &[Self]) -> Option<&Self> {
        let restores = points
            .iter()
            .filter(|one| matches!(one.cause, PointCause::Restore | PointCause::Order));
        restores.max_by_key(|one| one.id)
    }

    /// The whole `points` of `instance` from which its present data descends, newest first. Those between a restore and its
    /// undo have other data.
    pub(super) fn ancestors<'p>(points: &'p [Self], instance: &StoreInstance) -> Vec<&'p Self> {
        let mut all: Vec<_> = points.iter().filter(|one| one.instance == *instance).collect();
        all.sort_by_key(|one| Reverse(one.id));

        let mut end = u64::MAX;
        all.retain(|point| {
            if point.id >= end {
                return false;
            }
            end = point.returns_to.unwrap_or(point.id);
            point.returns_to.is_none() && point.cause != PointCause::Partial
        });
        all
    }

    /// The `points` of one store, without those of migrations that have run on other data than the present. A restore to a
    /// time, or of a file, may bring back the result of any run. `applied` has the time of each migration in that data, by path.
    pub fn without_other_runs(
        points: &[Self],
        applied: &BTreeMap<String, UnixMillis>,
    ) -> Vec<Self> {
        let mut others = BTreeSet::new();
        for (path, at) in applied {
            // A run lies between the last restore and its own point.
            let is_possible = |run: &&Self| {
                let earlier = points.iter().filter(|one| {
                    one.id < run.id && matches!(one.cause, PointCause::Restore | PointCause::Order)
                });
                let restore = earlier.max_by_key(|one| one.id);
                *at <= run.taken_at
                    && restore.is_none_or(|one| one.taken_at < at.plus(APPLIED_RESOLUTION))
            };
            let runs = points.iter().filter(|one| {
                one.cause == PointCause::Migration
                    && one.files_after.contains_key(path)
                    && !one.files.contains_key(path)
            });
            let (possible, impossible): (Vec<_>, Vec<_>) = runs.partition(is_possible);
            // Otherwise the times prove nothing: a clock was set, or the data is from elsewhere.
            if !possible.is_empty() {
                others.extend(impossible.iter().map(|run| run.id));
            }
        }
        points.iter().filter(|one| !others.contains(&one.id)).cloned().collect()
    }

    /// The cause of the point that follows `points`, if data that `source` identifies replaces the store for this `cause`.
    /// `target` is the id of that data's point.
    pub fn next_cause(
        points: &[Self],
        cause: PointCause,
        source: Digest,
        target: Option<u64>,
    ) -> PointCause {
        let Some(first) = Self::before_last_restore(points) else { return cause };
        let repeats =
            points.iter().filter(|one| one.cause == PointCause::Partial && one.id > first.id);
        let is_interrupted = repeats.chain([first]).all(|one| one.unfinished.is_some());
        let continues = first.unfinished == Some(source) || target == Some(first.id);
        if is_interrupted && continues && first.cause == cause {
            PointCause::Partial
        } else {
            cause
        }
    }

    /// The warnings about the last migration and the last restore among the `points` of one store.
    pub fn warnings(points: &[Self]) -> Vec<RestoreWarning> {
        let warning = |cause| {
            let last = points.iter().filter(|one| one.cause == cause).max_by_key(|one| one.id)?;
            let why = last.failure.clone()?;
            let added =
                last.files_after.iter().find(|file| !Migration::is_among(*file, &last.files));
            let migration = added.map(|(path, _)| path.clone());
            Some(RestoreWarning::NotKept { at: last.taken_at, migration, why })
        };
        [PointCause::Migration, PointCause::Restore].into_iter().filter_map(warning).collect()
    }

    /// The point, if it has a backup.
    pub fn usable(&self) -> Result<&Self, RestoreState> {
        self.failure.clone().map_or(Ok(self), |why| Err(RestoreState::NotKept(why)))
    }

    /// Whether `other` is the same point, whether or not its change has finished since.
    pub fn is_same(&self, other: &Self) -> bool {
        self.id == other.id && self.instance == other.instance && self.digest == other.digest
    }

    /// The preview of restoring it over the data with this `fingerprint`.
    pub fn preview(
        &self,
        fingerprint: Digest,
        discards: Vec<String>,
        resends: bool,
    ) -> RestorePreview {
        let token = format!("{} {} {fingerprint} {resends}", self.instance, self.digest);
        RestorePreview {
            point: self.id,
            taken_at: self.taken_at,
            token: Digest::of(token.as_bytes()),
            has_writes: self.data_after != Some(fingerprint),
            resends,
            discards,
        }
    }

    /// Whether it is to be deleted from `all` points of a node. It does not expire while its store `has_open_order`.
    pub fn is_obsolete(&self, all: &[Self], now: UnixMillis, has_open_order: bool) -> bool {
        let alike =
            all.iter().filter(|one| one.instance == self.instance && one.cause == self.cause);
        let newer: Vec<_> = alike.filter(|one| one.id > self.id).collect();
        // Migrations whose commit fails are tried again, which must not displace the points of others.
        // After a restore they run on other data, and that restore may be undone.
        let restores = all
            .iter()
            .filter(|one| one.instance == self.instance && one.cause == PointCause::Restore);
        let next_restore = restores.map(|one| one.id).filter(|id| *id > self.id).min();
        let is_repeated = |one: &&Self| {
            one.files == self.files
                && one.files_after == self.files_after
                && next_restore.is_none_or(|id| one.id < id)
        };
        if self.cause == PointCause::Migration && newer.iter().any(is_repeated) {
            return true;
        }
        if self.cause == PointCause::Upload {
            return !newer.is_empty() || self.taken_at.plus(KEEP_UPLOAD) < now;
        }
        let is_displaced = match self.cause {
            PointCause::Migration => self.is_displaced_run(all, &newer),
            _ => {
                newer.len() >= MAX_POINTS
                    && !self.encloses_migration(all)
                    && !self.precedes_migration(all)
            }
        };
        is_displaced || (!has_open_order && self.taken_at.plus(KEEP) < now)
    }

    /// Whether the `newer` points of migrations displace this one. The runs that lead to one schema count as one, and are
    /// limited among themselves, except for the first and that of the present data.
    fn is_displaced_run(&self, all: &[Self], newer: &[&Self]) -> bool {
        let is_alike = |one: &&Self| {
            one.instance == self.instance
                && one.cause == self.cause
                && one.files_after == self.files_after
        };
        let (reruns, others): (Vec<_>, Vec<_>) = newer.iter().copied().partition(is_alike);
        let schemas: BTreeSet<_> = others.iter().map(|one| &one.files_after).collect();

        let first = all.iter().filter(is_alike).min_by_key(|one| one.id);
        let present = Self::ancestors(all, &self.instance).into_iter().find(is_alike);
        let is_spared = first.into_iter().chain(present).any(|one| one.id == self.id);
        schemas.len() >= MAX_POINTS || (reruns.len() >= MAX_POINTS && !is_spared)
    }

    /// Whether migrations have run on the data that replaced it. Without it, they would pass for a retry of an earlier run.
    fn precedes_migration(&self, all: &[Self]) -> bool {
        let later = all.iter().filter(|one| one.instance == self.instance && one.id > self.id);
        later.min_by_key(|one| one.id).is_some_and(|next| next.cause == PointCause::Migration)
    }

    /// Whether it belongs to a restore or its undo with a migration in between, whose point would otherwise pass for an ancestor.
    fn encloses_migration(&self, all: &[Self]) -> bool {
        let own: Vec<&Self> = all.iter().filter(|one| one.instance == self.instance).collect();
        own.iter().any(|undo| {
            let Some(start) = undo.returns_to else { return false };
            let mut between = own.iter().filter(|one| start < one.id && one.id < undo.id);
            (self.id == start || self.id == undo.id)
                && between.any(|one| one.cause == PointCause::Migration)
        })
    }
}
