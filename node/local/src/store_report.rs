//! The size of a store and the damage in it, as storage finds them and the API reports them.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The size of a store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct StoreSize {
    /// The number of keys in all buckets.
    pub entries: u64,
    /// The total size of keys and values.
    pub bytes: u64,
}

/// Damage in one store.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Damage {
    /// `APP/STORE`, or one of the names of the node's own data.
    pub store: String,
    /// A description of the damage, for the operator.
    pub problem: String,
    /// The operator's next step.
    pub remedy: String,
    /// Whether a repair gives up data.
    pub is_lossy: bool,
}

impl Damage {
    /// Damage that has destroyed data.
    pub fn lost(store: &str, problem: impl Into<String>) -> Self {
        let remedy = format!(
            "restore a backup (wattle node restore), or continue without the damaged data: wattle \
             store repair {store}"
        );
        Self { store: store.into(), problem: problem.into(), remedy, is_lossy: true }
    }

    /// Damage that a repair undoes completely.
    pub fn repairable(store: &str, problem: impl Into<String>) -> Self {
        let remedy =
            format!("no data is lost: run wattle store repair {store}, and check the disk");
        Self { store: store.into(), problem: problem.into(), remedy, is_lossy: false }
    }
}

impl fmt::Display for Damage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "`{}` is damaged: {}; {}", self.store, self.problem, self.remedy)
    }
}

impl std::error::Error for Damage {}
