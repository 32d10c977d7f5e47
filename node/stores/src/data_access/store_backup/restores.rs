//! Restores a store to a restore point.
//!
//! The node compares the point with a snapshot of the store, which blocks nobody. To restore it, the node makes the apps'
//! writes wait, takes another snapshot, and continues only if that has the fingerprint of the first. It keeps that snapshot
//! as a new point before it changes anything, so a restore can be undone.

mod attempt;
mod entries;
mod orders;
mod points;
mod sharing;
mod snapshot;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use anyhow::{Context as _, Result, anyhow, ensure};
use futures::future::BoxFuture;
use wattle_contracts::audit::AccessOutcome;
use wattle_contracts::call::CallError;
use wattle_contracts::id::{ComponentId, Digest};
use wattle_contracts::provider::{SqlErrorKind, SqlReply, SqlStatement, SqlValue};
use wattle_contracts::record::{
    RestoreOrder, RestorePreview, RestoreState, StoreEventKind, StoreInstance,
};
use wattle_contracts::store_identity::Incarnation;
use wattle_contracts::trust::UnixMillis;
use wattle_mesh_core::restores::{PointCause, RestorePoint, Restores};
use wattle_mesh_net::BodyStream;
use wattle_node_api::{DataLine, PointRequest};
use wattle_node_base::question::Question;
use wattle_node_base::restores::{self, newest_version};
use wattle_node_local::timestamp;
use wattle_node_providers::sql::Databases;

use self::points::Change;
pub use self::points::RestorePoints;
use self::snapshot::Snapshot;
use super::format::{Data, Writer};
use super::{ALL_PARTS, Contents, ServedStore, dump, lines_of, load, names_of};
use crate::data_access::{DataAccess, access_event, channel_response, invalid};

/// Maximum length of a reported error, in characters.
const MAX_ERROR: usize = 400;

/// An embedded store that this node serves.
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
    /// Whether the point has other migrations than the store.
    changes_migrations: bool,
}

/// A store whose writers wait, and whose data is that of a [`Comparison`].
struct PausedStore<'a> {
    /// All steps use these contents, so they fail if another node has led in between.
    contents: Contents,
    databases: BTreeSet<String>,
    writers: Vec<Box<dyn Send + 'a>>,
    last: Snapshot,
    comparison: Comparison,
}

impl DataAccess {
    /// Executes a [`PointRequest`]. It continues if the operator disconnects.
    pub fn answer_point_request(&self, question: &Question) -> Result<BodyStream, CallError> {
        let store = self.restorable(&question.target)?;
        self.state.check_writing_question(question)?;
        let request: PointRequest = question.read()?;
        let writes = matches!(request, PointRequest::Confirm { .. });
        let operation = if writes { "restore, confirm" } else { "restore, preview" };
        self.admit(question, ALL_PARTS, operation.into())?;

        let access = self.clone();
        let question = question.clone();
        Ok(channel_response(lines_of(move |_| async move {
            let state = store.answer(request).await?;
            if writes {
                let outcome = AccessOutcome::ended(state.is_done());
                access.audit.note(access_event(&question, ALL_PARTS, operation, outcome));
            }
            Ok(Some(DataLine::Restore(state)))
        })))
    }

    /// Keeps a point of `store`, and then runs `replace`. Unless that is one transaction, `source` identifies its data.
    ///
    /// It also runs without a point, since it may be the remedy for damaged data or a full disk.
    pub(super) async fn undoably<T, E>(
        &self,
        store: &ComponentId,
        source: Option<Digest>,
        replace: BoxFuture<'_, Result<T, E>>,
    ) -> Result<T, E> {
        let Ok(served) = self.restorable(store) else { return replace.await };
        let _withheld = source.is_none().then(|| served.shelf().withhold(store));
        let point = served.keep_present(source).await;

        let outcome = replace.await;
        if outcome.is_ok() {
            served.shelf().finish(&point).await;
        } else if source.is_none() && self.restorable(store).is_ok() {
            // Only a leader that was deposed can't tell that its transaction has changed nothing.
            served.shelf().remove_if(|one| one.is_same(&point));
        }
        outcome
    }

    fn restorable(&self, id: &ComponentId) -> Result<Restorable, CallError> {
        let store = Arc::new(self.served_store(id)?);
        let external = || invalid(format!("`{id}` is not embedded: use the tools of its backend"));
        let instance = self.state.own_instance(id).ok_or_else(external)?;
        let incarnation = self.state.data_incarnation(&instance);
        Ok(Restorable { node: self.clone(), store, instance, incarnation })
    }
}

impl Restorable {
    async fn answer(&self, request: PointRequest) -> Result<RestoreState> {
        let mesh = self.node.state.mesh_started()?;
        let restores = restores::read(mesh);
        let points = self.points();
        let point = match &request {
            PointRequest::PreviewOrder(order) => {
                return Ok(match self.compare_for(order, &restores).await? {
                    Ok(comparison) => RestoreState::Unconfirmed(comparison.preview),
                    Err(state) => state,
                });
            }
            PointRequest::PreviewUndo => RestorePoint::before_last_restore(&points)
                .filter(|point| point.cause == PointCause::Restore)
                .cloned(),
            PointRequest::PreviewUpload { upload, digest } => {
                let backup = self.node.uploads.take(&self.store.id, *upload, *digest)?;
                let change = Change::new(&self.instance, self.incarnation, PointCause::Upload);
                Some(self.shelf().keep_file(change, &backup.path(), *digest).await?)
            }
            PointRequest::Confirm { point, .. } => points.into_iter().find(|one| one.id == *point),
        };
        let Some(point) = point else { return Ok(RestoreState::NoPoint) };
        if let Err(state) = point.usable() {
            return Ok(state);
        }

        let comparison = self.compare(&point).await?;
        if comparison.changes_migrations {
            let declared = newest_version(mesh, &self.store.id.app);
            let checked =
                restores.check_run(&self.instance, &comparison.target.migrations, &declared);
            checked.context("the earlier state has a schema that the app no longer fits")?;
        }
        match request {
            PointRequest::Confirm { token, .. } if token == comparison.preview.token => {
                match self.pause(comparison).await? {
                    Ok(paused) => self.replace(paused, None).await,
                    Err(state) => Ok(state),
                }
            }
            _ => Ok(RestoreState::Unconfirmed(comparison.preview)),
        }
    }

    /// Compares the store with the point of `order`, or returns the order's state if there is none to restore.
    async fn compare_for(
        &self,
        order: &RestoreOrder,
        restores: &Restores,
    ) -> Result<Result<Comparison, RestoreState>> {
        // This needs no room on the disk, unlike a snapshot.
        let applied = self.migrations().await?;
        let declared = newest_version(self.node.state.mesh_started()?, &order.store.app);
        let points =
            RestorePoint::without_other_runs(&self.points(), &self.migration_times().await?);
        match restores.target(order, &self.instance, (&applied, &declared), &points) {
            Ok(point) => self.compare(point).await.map(Ok),
            Err(state) => Ok(Err(state)),
        }
    }

    async fn compare(&self, point: &RestorePoint) -> Result<Comparison> {
        let (present, backup) = tokio::join!(self.snapshot(), self.shelf().read(point));
        let present = present?;
        let backup = backup?;
        let contract = backup.clone().head()?.contract;
        ensure!(
            contract == self.store.contract,
            "the restore point is that of a store of {contract}"
        );

        let target = Snapshot::of_backup(backup, self.shelf().scratch(point.size)?).await?;
        let changes = present.changes_since(&target).await?;
        let preview = point.preview(present.fingerprint, changes.lines, changes.resends);
        let changes_migrations = target.migrations != present.migrations;
        Ok(Comparison { preview, target, present: present.fingerprint, changes_migrations })
    }

    /// Makes the writers wait, or returns the store's state if its data has changed since `comparison`.
    async fn pause(&self, comparison: Comparison) -> Result<Result<PausedStore<'_>, RestoreState>> {
        let contents = self.store.open().await?;
        let mut databases = databases_of(&contents)?;
        databases.extend(comparison.target.databases());
        let writers = self.hold_writers(&contents, &databases).await?;

        let last = self.snapshot_of(&contents).await?;
        if last.fingerprint != comparison.present {
            return Ok(Err(RestoreState::Unconfirmed(comparison.preview)));
        }
        Ok(Ok(PausedStore { contents, databases, writers, last, comparison }))
    }

    /// Keeps the present data as a point, and replaces it. After an error, nothing was changed.
    async fn replace(
        &self,
        paused: PausedStore<'_>,
        order: Option<&RestoreOrder>,
    ) -> Result<RestoreState> {
        let PausedStore { contents, databases: names, writers: held, last, comparison } = paused;
        let Comparison { preview, target, .. } = comparison;
        let cause = if order.is_some() { PointCause::Order } else { PointCause::Restore };
        let is_undo = cause == PointCause::Restore
            && self.points().iter().any(|one| one.id == preview.point && one.cause == cause);
        let cause = RestorePoint::next_cause(
            &self.points(),
            cause,
            target.fingerprint,
            Some(preview.point),
        );
        let is_one_transaction = names.len() == 1;
        // Reinstated data may have writes from after its migration, so discarding it again needs a confirmation.
        let reinstates =
            target.migrations.iter().any(|(path, sum)| last.migrations.get(path) != Some(sum));
        let change = Change {
            files: last.migrations.clone(),
            files_after: target.migrations.clone(),
            data_after: (!reinstates).then_some(target.fingerprint),
            order: order.map(|order| order.id),
            returns_to: is_undo.then_some(preview.point),
            unfinished: (!is_one_transaction).then_some(target.fingerprint),
            ..Change::new(&self.instance, self.incarnation, cause)
        };
        let backup = target.into_backup().context("the restore point has no backup")?;
        let kept = self.shelf().keep_snapshot(change, last).await;
        let kept =
            kept.context("the present data can't be kept for an undo, so nothing was restored")?;

        let outdated = match &contents {
            Contents::Databases(all) if order.is_some() && !reinstates => Some(Arc::clone(all)),
            _ => None,
        };
        let uploads = &self.node.uploads;
        let loaded =
            load::load_into(&self.store, contents, Some(&names), uploads, backup, true).await;
        if let Some(all) = outdated {
            names.iter().for_each(|name| all.dismiss_writers(name));
        }
        drop(held);
        if let Err(error) = loaded {
            return Ok(RestoreState::Failed(shortened(&error)));
        }
        self.shelf().finish(&kept).await;

        tracing::info!(store = %self.instance, to = timestamp::rfc3339(preview.taken_at.0), "restored an earlier state");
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
    ) -> Result<Vec<Box<dyn Send + '_>>> {
        let mut held: Vec<Box<dyn Send + '_>> = Vec::new();
        if let Contents::Databases(all) = contents {
            for name in databases {
                let hold = all.hold_writers(name).await;
                held.push(hold.with_context(|| format!("can't pause the writers of `{name}`"))?);
            }
        } else {
            if let Some(replica) = self.node.providers.each_side().replica(&self.store.id) {
                held.push(Box::new(Arc::clone(&replica.merging).write_owned().await));
            }
            let pause = self.node.providers.pauses().pause(&self.store.id).await;
            held.push(Box::new(pause.ok_or_else(|| anyhow!("a write does not end: try again"))?));
        }
        Ok(held)
    }

    /// Keeps a point before the data that `source` identifies replaces the store, or else the reason why it can't.
    async fn keep_present(&self, source: Option<Digest>) -> RestorePoint {
        let cause = source.map_or(PointCause::Restore, |source| {
            RestorePoint::next_cause(&self.points(), PointCause::Restore, source, None)
        });
        let change =
            Change { unfinished: source, ..Change::new(&self.instance, self.incarnation, cause) };
        let keep = async {
            drop(self.shelf().scratch_for(&self.store.id).await?);
            self.shelf().keep(change.clone(), self.backup()).await
        };
        let kept = keep.await;
        match kept {
            Ok(point) => point,
            Err(error) => {
                tracing::warn!(store = %self.instance, "its replacement can't be undone: {error:#}");
                self.shelf().keep_failure(change, &error).await
            }
        }
    }

    async fn snapshot(&self) -> Result<Snapshot> {
        self.snapshot_of(&self.store.open().await?).await
    }

    async fn snapshot_of(&self, contents: &Contents) -> Result<Snapshot> {
        let folder = self.shelf().scratch_for(&self.store.id).await?;
        if let Contents::Databases(all) = contents {
            return Snapshot::take(&**all, BTreeMap::new(), folder).await;
        }
        let backup = self.shelf().spool(&folder, self.backup()).await?;
        Snapshot::of_backup(backup, folder).await
    }

    /// The checksums of the store's migrations, by path.
    async fn migrations(&self) -> Result<BTreeMap<String, String>> {
        match self.store.open().await? {
            Contents::Databases(all) => applied_migrations(&*all).await,
            _ => Ok(BTreeMap::new()),
        }
    }

    /// The times at which the store's data got its migrations, by path.
    async fn migration_times(&self) -> Result<BTreeMap<String, UnixMillis>> {
        let Contents::Databases(all) = self.store.open().await? else { return Ok(BTreeMap::new()) };
        let millis = list_migrations(&*all, "strftime('%s000', applied_at)").await?;
        Ok(millis
            .into_iter()
            .filter_map(|(path, at)| Some((path, UnixMillis(at.parse().ok()?))))
            .collect())
    }

    fn backup(&self) -> Data {
        let store = Arc::clone(&self.store);
        let uploads = Arc::clone(&self.node.uploads);
        let head = snapshot::head(&self.instance, &store.contract);
        let lines = lines_of(move |out| async move {
            let mut out = Writer::new(out);
            out.head(&head).await?;
            dump::dump(&store, &uploads, out).await.map(|_| None)
        });
        super::bytes_of(lines)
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

/// The checksums of the migrations that `all` databases have committed, by path.
async fn applied_migrations(all: &dyn Databases) -> Result<BTreeMap<String, String>> {
    list_migrations(all, "checksum").await
}

/// The text of the SQL `expression` for each of those migrations, by path.
async fn list_migrations(
    all: &dyn Databases,
    expression: &str,
) -> Result<BTreeMap<String, String>> {
    let mut applied = BTreeMap::new();
    for database in names_of(all)? {
        let text = format!("SELECT file, {expression} FROM wattle_migrations");
        let list = SqlStatement { text, parameters: Vec::new(), returns_rows: true };
        let rows = match all.run(&database, list).await {
            Ok(SqlReply::Rows(found)) => found.rows,
            Err(error) if error.kind != SqlErrorKind::NoSuchTable => return Err(error.into()),
            _ => Vec::new(),
        };
        for row in rows {
            if let [SqlValue::Text(path), SqlValue::Text(value)] = row.as_slice() {
                applied.insert(path.clone(), value.clone());
            }
        }
    }
    Ok(applied)
}

/// The text of `error` for a report.
fn shortened(error: &anyhow::Error) -> String {
    format!("{error:#}").chars().take(MAX_ERROR).collect()
}
