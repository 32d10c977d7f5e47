//! Backs up and restores one store, through the operations of its contract. So it works alike with and without replicas.
//!
//! A backup is streamed. For a restore, the node first receives the whole file in parts, and verifies it.

pub(super) mod atomic;
pub(super) mod dump;
pub(super) mod format;
mod import;
mod load;
pub(super) mod restores;
mod source;
mod uploads;

use std::sync::Arc;

use anyhow::{Context as _, Result, anyhow};
use futures::future::BoxFuture;
use futures::{FutureExt as _, StreamExt as _, stream};
use tokio::sync::mpsc;
use wattle_contracts::audit::AccessOutcome;
use wattle_contracts::call::CallError;
use wattle_contracts::id::ComponentId;
use wattle_contracts::provider::{KeyValueOperation, KeyValueReply, KeyValueRequest};
use wattle_contracts::record::{Backend, ProviderKind, StoreEventKind, StoreInstance};
use wattle_contracts::store_identity::{Epoch, StoreId};
use wattle_mesh_core::desired_state::Target;
use wattle_mesh_core::homes::{HomeState, HomeWait};
use wattle_mesh_net::BodyStream;
use wattle_node_api::{DataLine, RestoreStep};
use wattle_node_base::question::Question;
use wattle_node_local::timestamp;
use wattle_node_providers::backends::Service;
use wattle_node_providers::blobstore::{self, Containers};
use wattle_node_providers::keyvalue::{EmbeddedStore, KeyPage, Store as _};
use wattle_node_providers::sql::{self, Databases};
use wattle_node_storage::state::{IMPORT_JOURNAL, KeySnapshot};

use self::format::{Data, DataOrigin, Head, VERSION, Writer};
pub use self::uploads::Uploads;
use super::keyvalue::OperatorBucket;
use super::{DataAccess, access_event, backup_response, invalid, response};
use crate::ProviderAccess;
use crate::keys::KeyStore;
use crate::replicas::{DataPlace, LocalReplica};

/// The name of all buckets, databases or containers in the audit log.
pub(super) const ALL_PARTS: &str = "*";

/// The number of lines that wait for a slow operator.
const QUEUED_LINES: usize = 4;

/// The number of objects that are written at the same time.
const CONCURRENCY: usize = 16;

/// A store of which this node has the data.
#[derive(Clone)]
struct ServedStore {
    providers: Arc<dyn ProviderAccess>,
    /// The name under which the data is kept.
    id: ComponentId,
    /// Its instance on this node, if it is an embedded store of that name.
    instance: Option<StoreInstance>,
    contract: String,
    access: Access,
    /// During a restore: the site of the backup, if the operator has [stated](source) it.
    backup_site: Option<String>,
}

/// The way to the data of a [`ServedStore`].
#[derive(Clone)]
enum Access {
    /// Through its provider, with this backend unless it is a key-value store.
    Provider(Option<Backend>),
    /// Directly, for reading: it is that of a replica that does not serve.
    Replica(DataPlace),
    /// Directly: it has no home yet, so no app can write before a restore is complete.
    Homeless,
}

/// The data of a [`ServedStore`].
enum Contents {
    Keys,
    Databases(Arc<dyn Databases>),
    Containers(Arc<dyn Containers>),
}

impl DataAccess {
    /// Streams the backup of a store.
    pub fn answer_backup(&self, question: &Question) -> Result<BodyStream, CallError> {
        if let Some(copy) = self.copy_named(&question.target) {
            return self.answer_backup_of_copy(question, copy);
        }
        let (store, uploads) = (self.served_store(&question.target)?, Arc::clone(&self.uploads));
        self.admit(question, ALL_PARTS, "backup".into())?;
        let origin = self.origin_of(&store.id);
        Ok(backup_response(
            question,
            lines_of(move |out| async move {
                store.await_import().await?;
                let contract = store.contract.clone();
                let taken_at = timestamp::rfc3339(timestamp::now().0);
                let mut out = Writer::new(out);
                out.head(&Head {
                    version: VERSION,
                    contract,
                    store: store.id.clone(),
                    taken_at,
                    origin,
                    instance: store.instance.clone(),
                })
                .await?;
                Ok(Some(DataLine::Entries(dump::dump(&store, &uploads, out).await?)))
            }),
        ))
    }

    /// The identity of this node's data of `store`, if that is an embedded store.
    pub fn origin_of(&self, store: &ComponentId) -> Option<DataOrigin> {
        let instance = self.state.own_instance(store)?;
        let replica =
            self.providers.replicas().statuses().into_iter().find(|it| it.instance == instance);
        Some(self.origin_in(&instance, replica.as_ref()))
    }

    /// The identity of this node's data of `instance`, which may be that of a `replica`.
    pub(super) fn origin_in(
        &self,
        instance: &StoreInstance,
        replica: Option<&LocalReplica>,
    ) -> DataOrigin {
        // Data of an earlier incarnation is held, so it can't be read.
        let incarnation = self.state.published().deletions().incarnation(instance);
        DataOrigin {
            id: StoreId::new(instance, incarnation).to_string(),
            incarnation,
            epoch: replica.map_or(Epoch::first(incarnation), |it| it.status.lineage.epoch()),
            last: replica.map(|it| (it.status.last.term, it.status.last.index)),
        }
    }

    /// The lines of the backup of `store` without its head. They are the same for as long as the store is.
    pub fn records_of(&self, store: &ComponentId) -> Result<mpsc::Receiver<DataLine>> {
        let store = self.served_store(store).map_err(|error| anyhow!(error.message))?;
        Ok(self.records(store))
    }

    /// The same for the `data` of the replica under the name `storage`, which need not serve.
    pub(crate) fn records_of_replica(
        &self,
        storage: &ComponentId,
        contract: &str,
        data: DataPlace,
    ) -> mpsc::Receiver<DataLine> {
        self.records(self.store(storage, contract, Access::Replica(data)))
    }

    /// Writes those records to `out`, and returns the number of keys, databases or objects.
    pub(super) async fn dump_replica(
        &self,
        storage: &ComponentId,
        contract: &str,
        data: DataPlace,
        out: Writer,
    ) -> Result<u64> {
        dump::dump(&self.store(storage, contract, Access::Replica(data)), &self.uploads, out).await
    }

    fn records(&self, store: ServedStore) -> mpsc::Receiver<DataLine> {
        let uploads = Arc::clone(&self.uploads);
        lines_of(move |out| async move {
            let count = dump::dump(&store, &uploads, Writer::new(out)).await?;
            Ok(Some(DataLine::Entries(count)))
        })
    }

    /// Executes one [`RestoreStep`].
    pub fn answer_restore(&self, question: &Question) -> Result<BodyStream, CallError> {
        let store = match self.store_that_awaits_backup(&question.target) {
            Some(store) => store,
            None => self.served_store(&question.target)?,
        };
        let uploads = Arc::clone(&self.uploads);
        self.state.check_writing_question(question)?;
        let step: RestoreStep = question.read()?;
        if let RestoreStep::Begin { replace, .. } = step {
            self.admit(
                question,
                ALL_PARTS,
                if replace { "restore, replace" } else { "restore" }.into(),
            )?;
        }
        let instance = store.instance.clone();
        let wants_id = matches!(step, RestoreStep::Begin { wants_id: true, .. });
        let id = self
            .origin_of(&store.id)
            .filter(|_| wants_id)
            .map(|origin| DataLine::StoreId(origin.id));
        let wants_atomic = matches!(step, RestoreStep::Begin { wants_atomic: true, .. });
        let offer =
            (wants_atomic && self.import_method(&store).is_some()).then_some(DataLine::Atomic);

        let access = self.clone();
        let is_hardened = self.state.desired().hardening().is_some();
        let done = access_event(question, ALL_PARTS, "restore", AccessOutcome::Done);
        // A restore that has begun to write continues if the operator disconnects.
        let task = tokio::spawn(async move {
            match step {
                RestoreStep::Begin { size, replace, .. } => {
                    if !replace {
                        store.await_import().await?;
                        load::ensure_empty(&store, &store.open().await?).await?;
                    }
                    Ok(Some(DataLine::Upload(uploads.begin(&store.id, size, replace)?)))
                }
                RestoreStep::Part { upload, data } => {
                    uploads.append(&store.id, upload, data.0).await.map(|()| None)
                }
                RestoreStep::Finish { upload, digest, is_atomic, from_site } => {
                    let (file, replace) = uploads.finish(&store.id, upload, digest)?;
                    source::check_site(file.clone(), from_site.as_deref(), is_hardened, &uploads)
                        .await?;

                    let store = ServedStore { backup_site: from_site, ..store };
                    let entries = if is_atomic {
                        atomic::import(&access, &store, file, replace).boxed().await?
                    } else if replace {
                        // A refused file must leave no restore point.
                        load::check_backup(&store, &store.open().await?, &mut file.clone()).await?;
                        let load = load::load(&store, &uploads, file, replace).boxed();
                        access.undoably(&store.id, Some(digest), load).await?
                    } else {
                        load::load(&store, &uploads, file, replace).boxed().await?
                    };
                    access.audit.note(done);
                    if let Some(instance) = instance {
                        let event = StoreEventKind::Restored { at: timestamp::now() };
                        let recorded = store.providers.replicas().record(&instance, event).await;
                        recorded.context("the data is restored, but that could not be recorded")?;
                    }
                    Ok(Some(DataLine::Entries(entries)))
                }
            }
        });
        let lines = task.map(move |outcome| {
            let outcome = outcome.unwrap_or_else(|error| Err(error.into()));
            // A client tries the next leader only if the failure is the first line.
            let notes = if outcome.is_ok() { [id, offer] } else { [None, None] };
            notes.into_iter().flatten().chain(ending(outcome)).collect::<Vec<_>>()
        });
        Ok(response(lines.into_stream()))
    }

    fn served_store(&self, id: &ComponentId) -> Result<ServedStore, CallError> {
        let desired = self.refresher.fresh_desired_state();
        let (spec, backend) = match desired.target(id)? {
            Target::Provider(spec) if spec.kind.is_key_value() => {
                self.providers.check_key_value(id, spec)?;
                (spec, None)
            }
            Target::Provider(spec) if spec.kind.is_stateful() => {
                let verified = self.state.holds().verify_files(id);
                verified.map_err(|hold| invalid(format!("`{id}` is not served: {hold}")))?;
                (spec, Some(self.providers.served_backend(id, spec)?.clone()))
            }
            _ => {
                return Err(invalid(format!(
                    "`{id}` is neither a key-value store nor an embedded SQL or blob store: use the tools of its backend"
                )));
            }
        };
        Ok(self.store(id, spec.kind.contract(), Access::Provider(backend)))
    }

    /// Whether the store `id` waits for a backup in a rebuilt site, and this node may become its home.
    pub fn awaits_backup(&self, id: &ComponentId) -> bool {
        self.store_that_awaits_backup(id).is_some()
    }

    /// The store `id`, if it waits for a backup in a rebuilt site, and this node may become its home.
    fn store_that_awaits_backup(&self, id: &ComponentId) -> Option<ServedStore> {
        let desired = self.refresher.fresh_desired_state();
        let elected = desired.elected_store(id)?;
        let Ok(Target::Provider(spec)) = desired.target(id) else { return None };
        // An operator may have taken the store over instead.
        let view = self.state.view().ok()?;
        let is_served = view.nodes.values().any(|node| {
            node.runs.components.contains_key(id) && elected.instance.is_used_by(&node.about.labels)
        });
        let awaits_backup = elected.state == HomeState::Waiting(HomeWait::AwaitsBackup)
            && self.state.carries(&elected.on)
            && !is_served
            && !self.providers.replicas().has(id);
        awaits_backup.then(|| self.store(id, spec.kind.contract(), Access::Homeless))
    }

    fn store(&self, id: &ComponentId, contract: &str, access: Access) -> ServedStore {
        ServedStore {
            providers: Arc::clone(&self.providers),
            id: id.clone(),
            instance: self.state.own_instance(id),
            contract: contract.to_owned(),
            access,
            backup_site: None,
        }
    }
}

impl ServedStore {
    async fn open(&self) -> Result<Contents> {
        let backend = match &self.access {
            Access::Provider(Some(backend)) => backend,
            Access::Provider(None) => return Ok(Contents::Keys),
            Access::Replica(_) | Access::Homeless => return self.open_directly(),
        };
        match self.providers.open(&self.id, backend).await? {
            Service::Sql(databases) => Ok(Contents::Databases(databases)),
            Service::Blobs(containers) => Ok(Contents::Containers(containers)),
            _ => Err(anyhow!("`{}` keeps no data", self.id)),
        }
    }

    /// The place of its data, for direct access.
    fn place(&self) -> DataPlace {
        match &self.access {
            Access::Replica(place) => place.clone(),
            Access::Provider(_) | Access::Homeless => self.providers.replicas().data_of(&self.id),
        }
    }

    fn open_directly(&self) -> Result<Contents> {
        let folder = self.place().folder;
        let kind = ProviderKind::embedded(&self.contract);
        Ok(match kind.with_context(|| format!("`{}` keeps no data", self.id))? {
            kind if kind.is_key_value() => Contents::Keys,
            kind if kind.is_sql() => Contents::Databases(sql::embedded(&folder)?),
            _ if matches!(self.access, Access::Replica(_)) => Contents::Containers(
                blobstore::of_replica(&folder).context("this build of Wattle keeps no blobs")?,
            ),
            _ => Contents::Containers(blobstore::embedded(&folder)?),
        })
    }

    /// Lists one page of the keys of a key-value store, without the journal of an import.
    async fn keys(&self, from: Option<String>) -> Result<KeyPage> {
        if matches!(self.access, Access::Provider(_)) {
            let mut page = self.providers.keys(&self.id, from).await?;
            page.keys.retain(|(bucket, _)| bucket != IMPORT_JOURNAL);
            return Ok(page);
        }
        let tables = self.place().tables;
        Ok(EmbeddedStore::new(&tables, &self.id).keys(from).await?)
    }

    /// Executes an operation on a key-value store.
    async fn ask(&self, bucket: &str, operation: KeyValueOperation) -> Result<KeyValueReply> {
        let bucket = OperatorBucket {
            providers: Arc::clone(&self.providers),
            store: self.id.clone(),
            name: bucket.into(),
        };
        let reply = if matches!(self.access, Access::Provider(_)) {
            bucket.ask(operation).await.map_err(anyhow::Error::msg)?
        } else {
            let tables = self.place().tables;
            let request = KeyValueRequest { bucket: bucket.name.clone(), operation };
            EmbeddedStore::new(&tables, &self.id).handle(request).await
        };
        match reply {
            KeyValueReply::Failed(why) => Err(anyhow!(why)),
            KeyValueReply::NoSuchStore | KeyValueReply::AccessDenied => {
                Err(anyhow!("the store refuses the bucket `{}`", bucket.name))
            }
            reply => Ok(reply),
        }
    }
}

impl KeyStore for ServedStore {
    fn ask<'a>(
        &'a self,
        bucket: &'a str,
        what: KeyValueOperation,
    ) -> BoxFuture<'a, Result<KeyValueReply>> {
        Box::pin(Self::ask(self, bucket, what))
    }

    fn keys(&self, from: Option<String>) -> BoxFuture<'_, Result<KeyPage>> {
        Box::pin(Self::keys(self, from))
    }

    fn must_tell_expiry(&self) -> bool {
        true
    }

    fn snapshot(&self) -> BoxFuture<'_, Result<Option<KeySnapshot>>> {
        Box::pin(async move {
            if matches!(self.access, Access::Provider(_)) {
                return Ok(self.providers.key_snapshot(&self.id).await?);
            }
            Ok(Some(self.place().tables.snapshot(&self.id.to_string()).await?))
        })
    }
}

/// The lines that `task` sends, followed by its outcome. It ends at its next line once the receiver is dropped.
pub(super) fn lines_of<F>(
    task: impl FnOnce(mpsc::Sender<DataLine>) -> F,
) -> mpsc::Receiver<DataLine>
where
    F: Future<Output = Result<Option<DataLine>>> + Send + 'static,
{
    let (sender, lines) = mpsc::channel(QUEUED_LINES);
    let task = task(sender.clone());
    tokio::spawn(async move {
        for line in ending(task.await) {
            _ = sender.send(line).await;
        }
    });
    lines
}

/// The bytes of the backup in `lines`. They end with an error unless it is complete.
fn bytes_of(lines: mpsc::Receiver<DataLine>) -> Data {
    let next = |mut lines: mpsc::Receiver<DataLine>| async move {
        loop {
            match lines.recv().await {
                Some(DataLine::Value(bytes)) => return Ok(Some((bytes.0.into(), lines))),
                Some(DataLine::Done) => return Ok(None),
                Some(DataLine::Failed(why)) => return Err(why),
                Some(_) => {}
                None => return Err("the backup was interrupted".to_owned()),
            }
        }
    };
    stream::try_unfold(lines, next).boxed()
}

/// Passes the bytes in the `lines` of a backup to `visit`, and returns its number of entries. Blocks.
pub fn read_records(
    mut lines: mpsc::Receiver<DataLine>,
    mut visit: impl FnMut(&[u8]) -> Result<()>,
) -> Result<u64> {
    loop {
        match lines.blocking_recv() {
            Some(DataLine::Value(bytes)) => visit(&bytes.0)?,
            Some(DataLine::Entries(entries)) => return Ok(entries),
            Some(DataLine::Failed(why)) => return Err(anyhow!(why)),
            _ => return Err(anyhow!("the reading of the store was interrupted")),
        }
    }
}

/// The last lines of a response.
fn ending(outcome: Result<Option<DataLine>>) -> Vec<DataLine> {
    match outcome {
        Ok(line) => line.into_iter().chain([DataLine::Done]).collect(),
        Err(error) => vec![DataLine::Failed(format!("{error:#}"))],
    }
}

/// The names of the databases.
fn names_of(databases: &dyn Databases) -> Result<Vec<String>> {
    databases.names().ok_or_else(|| anyhow!("the store's databases can't be listed"))
}
