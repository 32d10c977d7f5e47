//! Byte counts by component or store.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use wattle_contracts::id::ComponentId;

/// Maximum number of names between two calls of [`Charges::take`]. An office has one for each site that it is a
/// tiebreaker of.
const MAX_NAMES: usize = 4096;

/// The bytes that were used for each component or store since they were last taken.
#[derive(Debug, Default)]
pub struct Charges(Mutex<BTreeMap<ComponentId, u64>>);

impl Charges {
    /// No charges.
    pub const fn new() -> Self {
        Self(Mutex::new(BTreeMap::new()))
    }

    /// Charges `bytes` to `name`, unless there are too many names.
    pub fn add(&self, name: &ComponentId, bytes: u64) {
        if bytes == 0 {
            return;
        }
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(sum) = all.get_mut(name) {
            *sum = sum.saturating_add(bytes);
        } else if all.len() < MAX_NAMES {
            all.insert(name.clone(), bytes);
        }
    }

    /// Removes and returns all charges.
    pub fn take(&self) -> BTreeMap<ComponentId, u64> {
        std::mem::take(&mut *self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}
