//! Decides whether a node makes its data the first replica of a store.
//!
//! That happens once in the life of a store. The home may have forgotten that it did, after a restore, so it goes by the
//! records. Announcements can only delay it: they cover the groups of Wattle 0.3, which have no record.

use std::time::Duration;

use wattle_contracts::record::ReplicationMode;
use wattle_contracts::store_identity::Epoch;
use wattle_contracts::trust::UnixMillis;

use super::StoreFacts;
use crate::consensus::Standing;

/// The time after its start for which a node without a peer founds no store.
pub const LISTEN_TIME: Duration = Duration::from_secs(3);

/// A node's view of the other nodes.
#[derive(Debug, Clone, Copy)]
pub struct Surroundings {
    /// The time since it started.
    pub uptime: Duration,
    /// Whether it is connected to another node, or is the only member.
    pub has_heard: bool,
    /// Whether another node announces a replica of the store.
    pub is_announced: bool,
}

/// The reason why a store's home does not found it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum FoundingWait {
    /// The node has just started.
    #[error("its home has not heard from another node yet")]
    Listening,
    /// The records or the announcements name a group.
    #[error("it has replicas on other nodes")]
    Exists,
}

impl StoreFacts<'_> {
    /// Whether this node is the one to found the store, and has not done so as far as its disk tells.
    pub fn is_founder(&self) -> bool {
        self.is_home
            && self.spec.is_some_and(|it| it.replication_mode() == Some(ReplicationMode::Majority))
            && matches!(self.standing, Standing::Absent | Standing::Dissolved)
    }

    /// The epoch with which the [founder](Self::is_founder) creates the store at the time `wall`.
    pub fn founding(&self, around: Surroundings, wall: UnixMillis) -> Result<Epoch, FoundingWait> {
        // Wattle 0.3 has turned the recorded group into this node's data.
        let is_successor = *self.standing == Standing::Dissolved;
        if around.is_announced || (self.histories.current().is_some() && !is_successor) {
            return Err(FoundingWait::Exists);
        }
        if !around.has_heard && around.uptime < LISTEN_TIME {
            return Err(FoundingWait::Listening);
        }

        Ok(if self.histories.has_any_ended() {
            self.histories.floor().renewed(wall)
        } else {
            Epoch::first(self.histories.incarnation())
        })
    }
}
