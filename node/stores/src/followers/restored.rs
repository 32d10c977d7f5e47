//! A state of a store, restored from an archive into a temporary folder.

use std::fs::File;
use std::io::Write as _;
use std::sync::Arc;

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use futures::TryStreamExt as _;
use tempfile::TempDir;
use tokio::task::spawn_blocking;
use wattle_contracts::id::ComponentId;
use wattle_mesh_core::following::{Content, Point, Progress, Run, RunId, Segment, SegmentName};
use wattle_node_local::data_dir::make_private_folder;
use wattle_node_providers::error::BackendError;
use wattle_node_providers::replication::Machine;
use wattle_node_providers::sql::{self, Databases};
use wattle_node_storage::state::Reserve;

use super::Followers;
use super::archive::Archive;
use super::follower::Identity;
use crate::data_access::{BackgroundDrop, Section};
use crate::replicas::DataPlace;

const NOT_APPLIED: &str = "its changes can't be applied";

/// The data of a store at one point of a run. Dropping it deletes the files.
pub(crate) struct Restored {
    pub(crate) store: ComponentId,
    pub(crate) contract: String,
    pub(crate) place: DataPlace,
    pub(super) machine: Arc<dyn Machine>,
    pub(super) run: RunId,
    /// Whether further changes may be applied to it.
    pub(super) is_intact: bool,
    /// The records of a snapshot, which take the place of the other data.
    snapshot: Option<Arc<File>>,
    progress: Progress,
    scratch: BackgroundDrop<TempDir>,
}

impl Followers {
    /// Restores `run` with its changes up to `index`.
    pub(super) async fn restore(
        &self,
        id: &Identity,
        archive: &mut Archive,
        run: &Run,
        index: u64,
    ) -> Result<Restored> {
        let scratch = BackgroundDrop::from(self.uploads.scratch()?);
        let place = DataPlace::temporary(scratch.path()).await?;
        make_private_folder(&place.folder)?;
        let machine = place.machine(&id.contract, &id.instance.store)?;
        machine.open(false).await?;
        machine.make_temporary();
        let snapshot =
            run.is_snapshot().then(|| tempfile::tempfile_in(scratch.path())).transpose()?;

        let mut restored = Restored {
            store: id.instance.store.clone(),
            contract: id.contract.clone(),
            place,
            machine,
            run: run.id,
            is_intact: true,
            snapshot: snapshot.map(Arc::new),
            progress: Progress::default(),
            scratch,
        };
        restored.replay_all(archive, run.base.clone(), index).await?;
        restored.advance(archive, run, index).await?;
        Ok(restored)
    }
}

impl Restored {
    pub(crate) fn point(&self) -> Point {
        self.progress.last
    }

    /// The records of a backup, if it is the snapshot of an `each-side` store.
    pub(crate) fn snapshot(&self) -> Result<Option<Section>> {
        Ok(self.snapshot.as_ref().map(|file| Section::of(file.try_clone()?)).transpose()?)
    }

    /// Its SQL databases as they are now. Statements that write fail with `refusal`.
    pub(crate) async fn databases(&self, refusal: String) -> Result<Arc<dyn Databases>> {
        let folder = self.place.folder.clone();
        spawn_blocking(move || sql::applied(&folder, &refusal)).await?
    }

    /// Applies the further changes of its `run` up to `index`. After an error, it is not intact.
    pub(super) async fn advance(
        &mut self,
        archive: &mut Archive,
        run: &Run,
        index: u64,
    ) -> Result<()> {
        let mut reached = self.point().index;
        let mut names = Vec::new();
        for name in &run.changes {
            if reached < name.index.min(index) {
                names.push(*name);
                reached = name.index;
            }
        }

        self.replay_all(archive, names, index).await?;
        ensure!(self.progress.is_whole(), "its first copy of the data is not complete");
        Ok(())
    }

    async fn replay_all(
        &mut self,
        archive: &mut Archive,
        names: Vec<SegmentName>,
        index: u64,
    ) -> Result<()> {
        let doubted = archive.faults().names();
        let mut segments = archive.read_ahead(names);
        while let Some((name, segment)) = segments.try_next().await? {
            let segment = segment.ok_or_else(|| archive.lose(name))?;
            let outcome = self.replay(archive, name, segment, index).await;
            if outcome.as_ref().is_err_and(is_unfit) {
                archive.change_faults(|faults| faults.note_unfit(name));
            }
            outcome?;

            // A later segment may be lost for good, and must not hide this one.
            if doubted.contains(&name)
                && archive
                    .catalog()
                    .run(name.run)
                    .is_some_and(|run| !archive.faults().is_unfit(run))
            {
                archive.change_faults(|faults| faults.forget(|other| *other == name));
            }
        }
        Ok(())
    }

    async fn replay(
        &mut self,
        archive: &mut Archive,
        name: SegmentName,
        segment: Segment,
        index: u64,
    ) -> Result<()> {
        if segment.from.is_start() {
            self.progress.clone_from(&segment.from);
        }
        let mut rest = segment.rest_after(&self.progress).ok_or_else(|| archive.lose(name))?;
        if let Content::Changes { changes, .. } = &mut rest.content {
            changes.retain(|change| change.point.index <= index);
        }

        let was_whole = self.progress.is_whole();
        self.progress = rest.end().ok_or_else(|| archive.lose(name))?;
        let effects = match rest.content {
            Content::Piece { effect, .. } => vec![(0, effect)],
            Content::Changes { changes, .. } => {
                changes.into_iter().map(|change| (change.point.index, change.effect)).collect()
            }
        };
        self.apply(effects).await?;

        if !was_whole && self.progress.is_whole() {
            // From here on, each change is checked against the data that it was made for.
            self.machine.caught_up().await.context(NOT_APPLIED)?;
        }
        Ok(())
    }

    async fn apply(&self, mut effects: Vec<(u64, Bytes)>) -> Result<()> {
        effects.retain(|(_, effect)| !effect.is_empty());
        if effects.is_empty() {
            return Ok(());
        }

        let bytes: u64 = effects.iter().map(|(_, effect)| effect.len() as u64).sum();
        let room = Reserve::of(self.scratch.path()).left_for_transient();
        ensure!(
            room.is_none_or(|room| bytes <= room),
            "the node's disk has no room to restore it; see: wattle help full-disk"
        );

        if let Some(file) = self.snapshot.clone() {
            let write = move || effects.iter().try_for_each(|(_, piece)| (&*file).write_all(piece));
            return Ok(spawn_blocking(write).await??);
        }
        self.machine.apply(effects).await.context(NOT_APPLIED)
    }
}

/// Whether the cause of `error` is in the effects, so that another attempt would fail too.
fn is_unfit(error: &anyhow::Error) -> bool {
    matches!(
        error.downcast_ref(),
        Some(BackendError::Mismatch(_) | BackendError::Damaged(_) | BackendError::Protocol(_))
    )
}
