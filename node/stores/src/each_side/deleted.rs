//! The end of a replica whose store was deleted while this node was away, or whose node leaves the site.
//!
//! The replica is erased only once its data is readable without it. The head goes last, so a crash repeats the rest.

use anyhow::Result;
use wattle_contracts::id::ComponentId;
use wattle_contracts::record::StoreInstance;
use wattle_mesh_core::consensus::Aside;
use wattle_mesh_core::merge::Stage;
use wattle_node_providers::each_side::{MergingBlobs, MergingStore};
use wattle_node_providers::{blobstore, keyvalue};
use wattle_node_storage::state::{KeptCopy, MergeStep};

use super::{EachSideHost, enter};
use crate::asides::{Asides, Purpose};

impl EachSideHost {
    /// Ends this node's replica of `instance`, and keeps its data as a store that no app declares. `why` follows the
    /// store's name in the log.
    pub async fn end_replica(
        &self,
        instance: &StoreInstance,
        asides: &Asides,
        why: &str,
    ) -> Result<()> {
        let id = &instance.store;
        let mut tasks = self.tasks.lock().await;
        if self
            .replica(id)
            .is_some_and(|replica| replica.instance == *instance || replica.is_deleted())
        {
            self.close(id, tasks.remove(id)).await;
        }
        drop(tasks);

        // As a write, this waits for the last steps of the closed replica.
        let store = MergingStore::new(self.keyvalue.clone(), id.clone());
        let head = |step: &mut MergeStep<'_>| Ok(step.exists().then(|| step.head().clone()));
        match store.write(0, head).await? {
            Some(head) if head.site == instance.site => {
                self.set_aside(&store, head.stage, instance, asides, why).await?;
                store.erase(false).await
            }
            // Only the remembered holders are left.
            None if self.replica(id).is_none() => store.erase(true).await,
            _ => Ok(()),
        }
    }

    async fn set_aside(
        &self,
        store: &MergingStore,
        stage: Stage,
        instance: &StoreInstance,
        asides: &Asides,
        why: &str,
    ) -> Result<()> {
        let id = &instance.store;
        let blobs = self.blobs_of(id).await?;
        let copy = KeptCopy {
            instance: instance.clone(),
            incarnation: self.state.data_incarnation(instance),
            contract: if blobs.is_some() { "wasi:blobstore" } else { "wasi:keyvalue" }.into(),
            aside: Aside { is_whole: stage == Stage::Ready, ..Aside::default() },
            last_write: None,
            is_partial: false,
            was_declared: false,
        };

        let kept = match blobs {
            Some(blobs) => {
                if stage != Stage::Erasing {
                    blobs.export().await?;
                    enter(store, Stage::Erasing).await?;
                }
                blobs.erase_bytes().await?;
                asides.keep(id, None, copy, Purpose::Fenced).await?
            }
            None if stage == Stage::Erasing => None,
            None => {
                let values = keyvalue::replica(self.keyvalue.clone(), id);
                let kept = asides.keep(id, Some(&*values), copy, Purpose::Fenced).await?;
                enter(store, Stage::Erasing).await?;
                kept
            }
        };
        if let Some(name) = kept {
            tracing::warn!(
                "{instance} {why}, and this node has kept its replica's data as `{name}`; see: wattle store ls"
            );
        }
        Ok(())
    }

    /// The blobs under the name `id`, if there are any. No declaration tells the contract of a deleted store.
    async fn blobs_of(&self, id: &ComponentId) -> Result<Option<MergingBlobs>> {
        if self.files.size(id)?.entries == 0 {
            return Ok(None);
        }

        let files = blobstore::embedded(&self.files.of(id))?;
        let has_containers = !files.names().await?.is_empty();
        Ok(has_containers.then(|| MergingBlobs::new(self.keyvalue.clone(), id.clone(), files)))
    }
}
