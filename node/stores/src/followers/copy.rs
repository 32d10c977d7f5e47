//! The databases of a read-only copy, as this node's components read them.

use std::sync::Arc;

use anyhow::Result;
use tokio::time::{Instant, sleep, timeout_at};
use wattle_contracts::id::ComponentId;
use wattle_contracts::provider::{SqlReply, SqlStatement, SqlValue};
use wattle_contracts::record::{Backend, Migrations, ProviderSpec, StoreInstance};
use wattle_mesh_core::following::Purpose;
use wattle_node_providers::backends::{BackendSource, Service};
use wattle_node_providers::error::BackendError;
use wattle_node_providers::sql::{Databases, MAX_TRANSACTION_TIME};

use super::Followers;
use super::archive::Archive;
use super::follower::Follower;

const HAS_MIGRATION: &str = "SELECT 1 FROM wattle_migrations WHERE number = $1 AND checksum = $2";

/// The availability of a copy.
#[derive(Default, Clone)]
pub(super) enum CopyState {
    /// The node has just started, and restores it.
    #[default]
    Opening,
    /// It is not complete, so calls go to the store itself.
    Missing,
    Ready(LocalCopy),
}

/// One state of a copy. A transaction that has begun on it sees no later one.
#[derive(Clone)]
pub struct LocalCopy(pub Arc<dyn Databases>);

impl LocalCopy {
    /// Whether it has the last of `migrations` in each database.
    pub async fn has_migrations(&self, migrations: &Migrations) -> bool {
        for (database, all) in migrations.by_database() {
            let Some(last) = all.last() else { continue };
            let parameters =
                vec![SqlValue::Integer(last.number), SqlValue::Text(last.checksum.clone())];
            let query = SqlStatement { text: HAS_MIGRATION.into(), parameters, returns_rows: true };
            if !matches!(self.0.run(database, query).await, Ok(SqlReply::Rows(found)) if !found.rows.is_empty())
            {
                return false;
            }
        }
        true
    }
}

impl BackendSource for LocalCopy {
    async fn open_backend(&self, _: &ComponentId, _: &Backend) -> Result<Service, BackendError> {
        Ok(Service::Sql(Arc::clone(&self.0)))
    }
}

impl Followers {
    /// This node's copy of `store`, if `spec` gives it one and that is complete. After a start, it waits `until` then.
    pub async fn copy(
        &self,
        store: &ComponentId,
        spec: &ProviderSpec,
        until: Instant,
    ) -> Option<LocalCopy> {
        let desired = self.state.published();
        let instance = StoreInstance::of(store.clone(), spec.per.as_deref(), desired.labels())?;
        let follower =
            self.find(Purpose::Copy, &instance).filter(|_| spec.is_copied_to(desired.labels()))?;

        let mut states = follower.copy.subscribe();
        let opened =
            timeout_at(until, states.wait_for(|state| !matches!(state, CopyState::Opening)));
        match &*opened.await.ok()?.ok()? {
            CopyState::Ready(copy) => Some(copy.clone()),
            CopyState::Opening | CopyState::Missing => None,
        }
    }

    /// Brings a copy to the newest whole state of its `archive`. The previous state serves until then, and after an error.
    pub(super) async fn update_copy(
        &self,
        follower: &Follower,
        archive: &mut Archive,
    ) -> Result<()> {
        let newest = archive.catalog().newest_whole().zip(archive.head());
        let Some((run, head)) = newest.filter(|_| follower.id.purpose == Purpose::Copy) else {
            return Ok(());
        };
        let mut slot = follower.restored.lock().await;
        // After the loss of a segment, the archive is behind the data for a while.
        if slot.as_ref().is_some_and(|it| {
            it.run > run.id || it.run == run.id && it.point().index >= head.index && it.is_intact
        }) {
            return Ok(());
        }

        let run = run.clone();
        let start = run.base.first().map_or(0, |first| first.index);
        let refusal = format!(
            "`{}` is a read-only copy on this node: write from a node in its `on`, or send that a message",
            follower.id.instance.store
        );
        let publish =
            |databases| follower.copy.send_replace(CopyState::Ready(LocalCopy(databases)));
        if let Some(restored) =
            slot.as_mut().filter(|it| it.is_intact && it.run == run.id && it.point().index >= start)
        {
            restored.is_intact = false;
            restored.advance(archive, &run, head.index).await?;
            publish(restored.databases(refusal).await?);
            restored.is_intact = true;
            return Ok(());
        }

        let restored = self.restore(&follower.id, archive, &run, head.index).await?;
        publish(restored.databases(refusal).await?);
        if let Some(previous) = slot.replace(restored) {
            // Open transactions still read it.
            tokio::spawn(async move {
                sleep(MAX_TRANSACTION_TIME).await;
                drop(previous);
            });
        }
        Ok(())
    }
}

impl Follower {
    /// Ends the wait of calls for a copy that can't be restored.
    pub(super) fn end_opening(&self) {
        self.copy.send_if_modified(|state| {
            let is_opening = matches!(state, CopyState::Opening);
            if is_opening {
                *state = CopyState::Missing;
            }
            is_opening
        });
    }
}
