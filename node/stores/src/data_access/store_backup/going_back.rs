//! Takes a store back to a restore point.
//!
//! The node compares the point with a snapshot of the store, which blocks nobody. To go back, it makes the apps' writes
//! wait, takes another snapshot, and continues only if that has the fingerprint of the first. It keeps that snapshot as a
//! new point before it changes anything, so going back can be undone.

mod entries;
mod orders;
mod pauses;
mod points;
mod sharing;
mod snapshot;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use anyhow::{Context as _, Result, anyhow, ensure};
use wattle_contracts::call::CallError;
use wattle_contracts::id::{ComponentId, Digest};
use wattle_contracts::record::{
    ReplicationMode, RestoreOrder, RestorePreview, RestoreState, StoreEventKind, StoreInstance,
};
use wattle_contracts::store_identity::Incarnation;
use wattle_mesh_core::desired_state::Target;
use wattle_mesh_core::restores::{PointCause, RestorePoint, Restores};
use wattle_mesh_net::BodyStream;
use wattle_node_api::{DataLine, GoBack};
use wattle_node_base::question::Question;
use wattle_node_local::timestamp;

pub use self::pauses::Pauses;
use self::points::Change;
pub use self::points::RestorePoints;
use self::snapshot::Snapshot;
use super::format::Writer;
use super::{ALL_PARTS, Contents, ServedStore, dump, lines_of, load, names_of};
use crate::data_access::{DataAccess, channel_response, invalid};

/// A store that this node serves, and that can go back.
struct Restorable {
    node: DataAccess,
    store: Arc<ServedStore>,
    instance: StoreInstance,
    incarnation: Incarnation,
}

/// A point, compared with the store's data.
struct Comparison {
    preview: RestorePreview,
    target: Snapshot,
    /// The fingerprint of the store's data.
    present: Digest,
}

impl DataAccess {
    /// Executes a [`GoBack`]. It continues if the operator disconnects.
    pub fn answer_go_back(&self, question: &Question) -> Result<BodyStream, CallError> {
        let store = self.restorable(&question.target)?;
        let request: GoBack = question.read()?;
        let writes = matches!(request, GoBack::Confirm { .. });
        let operation = if writes { "restore, go back" } else { "restore, preview" };
        self.admit(question, ALL_PARTS, operation.into())?;
        Ok(channel_response(lines_of(move |_| async move {
            Ok(Some(DataLine::Restore(store.answer(request).await?)))
        })))
    }

    fn restorable(&self, id: &ComponentId) -> Result<Restorable, CallError> {
        let store = Arc::new(self.served_store(id)?);
        let external = || invalid(format!("`{id}` is not embedded: use the tools of its backend"));
        let instance = self.state.own_instance(id).ok_or_else(external)?;
        if let Ok(Target::Provider(spec)) = self.state.published().target(id)
            && spec.replication_mode() == Some(ReplicationMode::EachSide)
        {
            return Err(invalid(format!(
                "all replicas of `{id}` accept writes, so none can tell what a restore discards; write the earlier \
                 state to a file with `wattle store backup --at`, and restore that with --replace"
            )));
        }
        let incarnation = self.state.data_incarnation(&instance);
        Ok(Restorable { node: self.clone(), store, instance, incarnation })
    }
}

impl Restorable {
    async fn answer(&self, request: GoBack) -> Result<RestoreState> {
        let restores = Restores::of(self.node.state.mesh_started()?.records().iter());
        let mut points = self.points().into_iter();
        let point = match &request {
            GoBack::PreviewOrder(order) => {
                return Ok(match self.compare_for(order, &restores).await? {
                    Ok(comparison) => RestoreState::Unconfirmed(comparison.preview),
                    Err(state) => state,
                });
            }
            GoBack::PreviewUndo => points
                .filter(|point| matches!(point.cause, PointCause::Restore | PointCause::Order))
                .max_by_key(|point| point.id)
                .filter(|point| point.cause == PointCause::Restore),
            GoBack::PreviewUpload { upload, digest } => {
                let (backup, _) = self.node.uploads.finish(&self.store.id, *upload, *digest)?;
                let change = Change::new(&self.instance, self.incarnation, PointCause::Upload);
                Some(self.shelf().keep(change, backup.data()).await?)
            }
            GoBack::Confirm { point, .. } => points.find(|one| one.id == *point),
        };
        let Some(point) = point else { return Ok(RestoreState::NoPoint) };

        let present = self.snapshot().await?;
        let applied = present.migrations.clone();
        let comparison = self.compare(&point, present).await?;
        if comparison.target.migrations != applied {
            let checked = restores.check_run(&self.instance, &comparison.target.migrations);
            checked.context("the earlier state has a schema that the app no longer fits")?;
        }
        match request {
            GoBack::Confirm { token, .. } if token == comparison.preview.token => {
                self.replace(comparison, PointCause::Restore).await
            }
            _ => Ok(RestoreState::Unconfirmed(comparison.preview)),
        }
    }

    /// Compares the store with the point of `order`, or returns the order's state if there is none to go back to.
    async fn compare_for(
        &self,
        order: &RestoreOrder,
        restores: &Restores,
    ) -> Result<Result<Comparison, RestoreState>> {
        let present = self.snapshot().await?;
        match restores.target(order, &self.instance, &present.migrations, &self.points()) {
            Ok(point) => self.compare(point, present).await.map(Ok),
            Err(state) => Ok(Err(state)),
        }
    }

    async fn compare(&self, point: &RestorePoint, present: Snapshot) -> Result<Comparison> {
        let backup = self.shelf().read(point).await?;
        let contract = backup.clone().head()?.contract;
        ensure!(
            contract == self.store.contract,
            "the restore point is that of a store of {contract}"
        );

        let target = Snapshot::of_backup(backup, self.shelf().scratch(point.size)?).await?;
        let preview = point.preview(present.fingerprint, present.changes_since(&target).await?);
        Ok(Comparison { preview, target, present: present.fingerprint })
    }

    /// Goes back, unless the data has changed since `comparison`. After an error, nothing was changed.
    async fn replace(&self, comparison: Comparison, cause: PointCause) -> Result<RestoreState> {
        let Comparison { preview, target, present } = comparison;
        // All steps use these contents, so they fail if another node has led in between.
        let contents = self.store.open().await?;
        let mut names = databases_of(&contents)?;
        names.extend(target.databases());
        let held = self.hold_writers(&contents, &names).await?;

        let last = self.snapshot_of(&contents, &names).await?;
        if last.fingerprint != present {
            return Ok(RestoreState::Unconfirmed(preview));
        }
        // Reinstated data may have writes from after its migration, so discarding it again needs a confirmation.
        let reinstates =
            target.migrations.iter().any(|(path, sum)| last.migrations.get(path) != Some(sum));
        let change = Change {
            files: last.migrations.clone(),
            files_after: target.migrations.clone(),
            data_after: (!reinstates).then_some(target.fingerprint),
            ..Change::new(&self.instance, self.incarnation, cause)
        };
        let backup = target.into_backup().context("the restore point has no backup")?;
        let kept = self.shelf().keep_snapshot(change, last).await;
        kept.context("the present data can't be kept for an undo, so nothing was restored")?;

        let uploads = &self.node.uploads;
        let loaded =
            load::load_into(&self.store, contents, Some(&names), uploads, backup, true).await;
        drop(held);
        if let Err(error) = loaded {
            return Ok(RestoreState::Failed(format!("{error:#}")));
        }

        tracing::info!(store = %self.instance, to = timestamp::rfc3339(preview.taken_at.0), "went back to a restore point");
        let event = StoreEventKind::Restored { at: timestamp::now() };
        if let Err(error) = self.node.providers.replicas().record(&self.instance, event).await {
            tracing::warn!(store = %self.instance, %error, "the restore could not be recorded");
        }
        Ok(RestoreState::Restored)
    }

    /// Waits for the writes in progress, and makes further ones wait until the result is dropped.
    async fn hold_writers(
        &self,
        contents: &Contents,
        databases: &BTreeSet<String>,
    ) -> Result<Vec<Box<dyn Send>>> {
        let mut held: Vec<Box<dyn Send>> = Vec::new();
        if let Contents::Databases(all) = contents {
            for name in databases {
                let hold = all.hold_writers(name).await;
                held.push(hold.with_context(|| format!("can't pause the writers of `{name}`"))?);
            }
        } else {
            let pause = self.node.providers.pauses().pause(&self.store.id).await;
            held.push(Box::new(pause.ok_or_else(|| anyhow!("a write does not end: try again"))?));
        }
        Ok(held)
    }

    async fn snapshot(&self) -> Result<Snapshot> {
        let contents = self.store.open().await?;
        self.snapshot_of(&contents, &databases_of(&contents)?).await
    }

    async fn snapshot_of(&self, contents: &Contents, names: &BTreeSet<String>) -> Result<Snapshot> {
        let folder = self.shelf().scratch_for(&self.store.id).await?;
        if let Contents::Databases(all) = contents {
            return Snapshot::export(&**all, names, &BTreeMap::new(), folder).await;
        }

        let store = Arc::clone(&self.store);
        let uploads = Arc::clone(&self.node.uploads);
        let lines = lines_of(move |out| async move {
            let mut out = Writer::new(out);
            out.head(&snapshot::head(&store.id, &store.contract)).await?;
            dump::dump(&store, &uploads, out).await.map(|_| None)
        });
        let backup = self.shelf().spool(&folder, snapshot::bytes_of(lines)).await?;
        Snapshot::of_backup(backup, folder).await
    }

    fn points(&self) -> Vec<RestorePoint> {
        let mut points = self.shelf().all();
        points.retain(|one| one.instance == self.instance && one.incarnation == self.incarnation);
        points
    }

    fn shelf(&self) -> &RestorePoints {
        self.node.providers.restore_points()
    }
}

fn databases_of(contents: &Contents) -> Result<BTreeSet<String>> {
    match contents {
        Contents::Databases(all) => Ok(names_of(&**all)?.into_iter().collect()),
        _ => Ok(BTreeSet::new()),
    }
}
