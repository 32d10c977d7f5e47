//! The error of reading a whole store.

use wattle_node_local::store_report::Damage;

use super::StoreAway;
use crate::state::DamagedPage;

/// A store's keys or size can't be read.
#[derive(Debug, thiserror::Error)]
pub enum StoreReadError {
    /// This node does not answer for the store.
    #[error(transparent)]
    Away(StoreAway),
    /// The store is damaged on the disk, or has lost data.
    #[error(transparent)]
    Damaged(anyhow::Error),
    /// The database failed.
    #[error(transparent)]
    Failed(anyhow::Error),
}

impl From<anyhow::Error> for StoreReadError {
    fn from(error: anyhow::Error) -> Self {
        match error.downcast() {
            Ok(away) => Self::Away(away),
            Err(error) if error.is::<DamagedPage>() || error.is::<Damage>() => Self::Damaged(error),
            Err(error) => Self::Failed(error),
        }
    }
}
