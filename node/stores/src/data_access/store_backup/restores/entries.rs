//! Compares the keys or objects in the records of backups. Their order and the keys' expiry times don't count.

use std::collections::{BTreeMap, HashMap};

use anyhow::Result;
use futures::{TryStreamExt as _, future};
use wattle_contracts::id::Digest;
use wattle_node_providers::sql::exported::Changes;

use super::snapshot::digest_of;
use crate::data_access::store_backup::format::{Record, Section};

/// The number of entries whose digests are in memory at once. A larger store is compared in several passes.
const ENTRIES_PER_PASS: u64 = 200_000;

/// Maximum number of buckets or containers that are listed by name.
const MAX_GROUPS: usize = 100;

/// The place of a record.
struct Entry {
    /// Its bucket or container, in words.
    group: String,
    unit: &'static str,
    /// The digest of its full name.
    id: Digest,
}

impl Entry {
    fn of(record: Record) -> Self {
        let (group, unit, name) = match record {
            Record::Key { bucket, key, .. } => (format!("bucket `{bucket}`"), "key", key),
            Record::Object { container, name } => {
                (format!("container `{container}`"), "object", name)
            }
            Record::Container(name) => ("store".into(), "container", name),
            Record::Database(name) => ("store".into(), "database", name),
        };
        let id = Digest::of(format!("{} {group}{name}", group.len()).as_bytes());
        Self { group, unit, id }
    }

    /// The one of `passes` in which it is compared.
    fn pass(&self, passes: u64) -> u64 {
        let [low, high, ..] = *self.id.as_bytes();
        u64::from(u16::from_le_bytes([low, high])) % passes
    }
}

/// The changes of each group and unit.
#[derive(Default)]
struct Tally(BTreeMap<(String, &'static str), Changes>);

impl Tally {
    fn of(&mut self, entry: Entry) -> &mut Changes {
        let mut key = (entry.group, entry.unit);
        if self.0.len() >= MAX_GROUPS && !self.0.contains_key(&key) {
            key.0 = "others".into();
        }
        self.0.entry(key).or_default()
    }
}

pub(super) async fn fingerprint(records: Section) -> Result<Digest> {
    let mut sum = [0_u8; 32];
    let mut records = records.records();
    while let Some((record, bytes)) = records.try_next().await? {
        let content = digest_of(bytes).await?;
        let both = Digest::of(&[*Entry::of(record).id.as_bytes(), *content.as_bytes()].concat());
        for (sum, byte) in sum.iter_mut().zip(both.as_bytes()) {
            *sum = sum.wrapping_add(*byte);
        }
    }
    Ok(Digest::of(&sum))
}

/// Describes the changes from `old` to `new`, one line for each bucket or container.
pub(super) async fn differences(old: &Section, new: &Section) -> Result<Vec<String>> {
    let count = old.clone().records().try_fold(0, |count, _| future::ok(count + 1)).await?;
    let passes = count / ENTRIES_PER_PASS + 1;
    let mut tally = Tally::default();
    for pass in 0..passes {
        let entries = |records: &Section| {
            records.clone().records().try_filter_map(move |(record, bytes)| {
                let entry = Entry::of(record);
                future::ok((entry.pass(passes) == pass).then_some((entry, bytes)))
            })
        };

        let mut unmatched = HashMap::new();
        let mut before = entries(old);
        while let Some((entry, bytes)) = before.try_next().await? {
            unmatched.insert(entry.id, digest_of(bytes).await?);
        }

        let mut after = entries(new);
        while let Some((entry, bytes)) = after.try_next().await? {
            let content = digest_of(bytes).await?;
            match unmatched.remove(&entry.id) {
                None => tally.of(entry).added += 1,
                Some(earlier) if earlier != content => tally.of(entry).changed += 1,
                Some(_) => {}
            }
        }

        let mut before = entries(old);
        while let Some((entry, _)) = before.try_next().await? {
            if unmatched.contains_key(&entry.id) {
                tally.of(entry).deleted += 1;
            }
        }
    }

    let groups = tally.0.into_iter();
    Ok(groups
        .map(|((group, unit), changes)| format!("{group}: {}", changes.describe(unit).join(", ")))
        .collect())
}
