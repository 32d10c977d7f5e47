//! The records on a simulated disk.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use wattle_contracts::control::{RecordMessage, RecordPatch};
use wattle_contracts::record::{Record, RecordKey, Version};
use wattle_mesh_core::records::{Stored, Write, current_id};

/// The records that a node made durable.
#[derive(Debug, Default)]
pub(super) struct RecordDisk {
    current: BTreeMap<RecordKey, Arc<Record>>,
    lost: BTreeMap<(RecordKey, Version), Arc<Record>>,
    lost_gone: BTreeSet<(RecordKey, Version)>,
    /// Number of times that an older record replaced a newer one.
    pub(super) regressions: u64,
}

impl RecordDisk {
    /// Applies a write.
    pub(super) fn write(&mut self, write: &Write) {
        match write {
            Write::Current(record) => {
                let before = self.current.insert(record.key.clone(), record.clone());
                self.regressions +=
                    u64::from(before.is_some_and(|one| one.version > record.version));
            }
            Write::Lost(record) => {
                self.lost.insert((record.key.clone(), record.version), record.clone());
            }
            Write::LostGone(key, version) => {
                self.lost.remove(&(key.clone(), *version));
                self.lost_gone.insert((key.clone(), *version));
            }
            Write::CurrentGone(key) => {
                self.current.remove(key);
            }
        }
    }

    /// Whether each record in `message` is durable: a current one in this or a later version, a superseded one
    /// now or in the past.
    pub(super) fn holds_all(&self, message: &RecordMessage) -> bool {
        if let RecordMessage::Patches(patches) = message {
            return patches.iter().all(|patch| self.holds_patched(patch));
        }
        let (RecordMessage::Push { current, lost } | RecordMessage::Differ { current, lost, .. }) =
            message
        else {
            return true;
        };
        let holds = |record: &Record| {
            self.current.get(&record.key).is_some_and(|kept| kept.version >= record.version)
        };
        let held_lost = |record: &Record| {
            let of = (record.key.clone(), record.version);
            self.lost.contains_key(&of) || self.lost_gone.contains(&of)
        };
        current.iter().all(holds) && lost.iter().all(held_lost)
    }

    fn holds_patched(&self, patch: &RecordPatch) -> bool {
        let mut as_new = self.current.values().filter(|kept| kept.version.at >= patch.at);
        as_new.any(|kept| current_id(&kept.key).is_ok_and(|id| id == patch.id))
    }

    /// All stored records.
    pub(super) fn read(&self) -> Vec<Stored> {
        let stored = |record: &Arc<Record>, is_lost| Stored {
            record: Record::clone(record),
            is_lost,
            is_verified: false,
        };
        let current = self.current.values().map(|record| stored(record, false));
        current.chain(self.lost.values().map(|record| stored(record, true))).collect()
    }
}
