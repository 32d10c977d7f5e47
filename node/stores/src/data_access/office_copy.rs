//! An operator's reads of the office's copy of a site's store. The question's target is the name of the copy.
//!
//! The data of a replica is first written to a temporary copy, like one that a bundle brings, and is read from there.

use std::collections::BTreeSet;
use std::sync::Arc;

use anyhow::{Context as _, Result, bail};
use futures::{TryStreamExt as _, stream};
use tempfile::TempDir;
use tokio::sync::mpsc::{Receiver, Sender};
use tokio::task::spawn_blocking;
use wattle_contracts::call::CallError;
use wattle_contracts::id::ComponentId;
use wattle_contracts::record::ProviderKind;
use wattle_contracts::store_identity::Epoch;
use wattle_mesh_net::BodyStream;
use wattle_node_api::{
    Base64Bytes, COPY_IS_READ_ONLY, DataLine, KeyValueAction, KeyValueQuery, OfficeCopy,
};
use wattle_node_base::question::{Question, json_line};
use wattle_node_local::timestamp;
use wattle_node_providers::sql::{self, Databases};

use super::keyvalue::MAX_SUGGESTIONS;
use super::store_backup::format::{DataOrigin, Record, Writer};
use super::store_backup::{ALL_PARTS, lines_of, read_records};
use super::{DataAccess, backup_response, channel_response, invalid};
use crate::followers::Past;
use crate::office_copies::{About, Draft, Generation};
use crate::replicas::ReplicaData;

/// The number of keys in one line of a response.
const KEYS_PER_LINE: usize = 1_000;

/// Number of attempts to read a replica whose log still grows, as just after its site was closed.
const READ_ATTEMPTS: usize = 3;

/// The records of a copy, with the temporary folder that must outlast their use.
type OpenCopy = (Generation, Option<TempDir>);

/// A copy that this node has.
pub(super) struct HeldCopy {
    description: OfficeCopy,
    data: CopyData,
}

enum CopyData {
    Carried(Box<Generation>),
    Replica(ReplicaData),
    Past(Past),
}

impl DataAccess {
    /// Lists this node's copies of the question's store.
    pub fn answer_copies(&self, question: &Question) -> Result<BodyStream, CallError> {
        let carried = self.copies.all().map(|(name, copy)| copy.describe(name));
        let replicas = self.providers.replicas().copies().into_iter().map(|(_, copy)| copy);
        let copies = carried.chain(replicas).filter(|copy| copy.instance.store == question.target);
        let copies = copies.chain(self.followers.last_states(&question.target)?);
        let lines: Vec<_> = copies.map(|copy| json_line(&copy)).collect();
        Ok(BodyStream::new(stream::iter(lines)))
    }

    /// The copy `name`; `None` for any other name.
    pub(super) fn copy_named(&self, name: &ComponentId) -> Option<HeldCopy> {
        if let Some(current) = self.copies.current(name) {
            let description = current.describe(name.clone());
            return Some(HeldCopy { description, data: CopyData::Carried(Box::new(current)) });
        }
        if let Some(past) = self.followers.past_named(name) {
            return Some(HeldCopy {
                description: past.describe().ok()?,
                data: CopyData::Past(past),
            });
        }
        let (replica, description) = self.providers.replicas().copy_named(name)?;
        Some(HeldCopy { description, data: CopyData::Replica(replica) })
    }

    /// Like [`Self::admit`], for a read of `copy`.
    pub(super) fn admit_to_copy(
        &self,
        question: &Question,
        copy: &HeldCopy,
        part: &str,
        operation: &str,
    ) -> Result<(), CallError> {
        let OfficeCopy { instance, cell, .. } = &copy.description;
        let about = Question { target: instance.store.clone(), ..question.clone() };
        let source = match &copy.data {
            CopyData::Past(past) => {
                format!("the history of {instance} at {}", timestamp::rfc3339(past.time))
            }
            CopyData::Carried(_) | CopyData::Replica(_) => format!("the copy from {cell}"),
        };
        self.admit(&about, part, format!("{operation} on {source}"))
    }

    /// Opens the database `name` of `copy`. The second result has its files, and must outlast its use.
    pub(super) async fn open_database_of(
        &self,
        copy: HeldCopy,
        name: &str,
    ) -> Result<(Arc<dyn Databases>, Box<dyn Send>)> {
        if let CopyData::Past(past) = &copy.data {
            if !ProviderKind::embedded(past.contract()).is_some_and(|kind| kind.is_sql()) {
                bail!("{} is not a provider of SQL databases", past.instance());
            }
            let restored = self.followers.restore_past(past).await?;
            let databases = restored.databases("a store's history is read-only".into()).await?;
            return Ok((databases, Box::new(restored)));
        }
        let (copy, scratch) = self.open_copy(copy).await?;
        Ok((open_database(copy, name.to_owned()).await?, Box::new(scratch)))
    }

    /// Opens `copy` for reading.
    pub(super) async fn open_copy(&self, mut copy: HeldCopy) -> Result<OpenCopy> {
        let name = copy.description.name.clone();
        for _ in 0..READ_ATTEMPTS {
            if let Some(opened) = self.read_copy(copy).await? {
                return Ok(opened);
            }
            let Some(changed) = self.copy_named(&name) else { break };
            copy = changed;
        }
        bail!("the copy has changed while it was read: try again")
    }

    /// One attempt of [`Self::open_copy`]; `None` if the copy has changed meanwhile.
    async fn read_copy(&self, copy: HeldCopy) -> Result<Option<OpenCopy>> {
        let replica = match copy.data {
            CopyData::Carried(current) => return Ok(Some((*current, None))),
            CopyData::Replica(replica) => replica,
            CopyData::Past(past) => {
                let contract = past.contract().to_owned();
                let restored = self.followers.restore_past(&past).await?;
                let lines = self.records_of_restored(restored, past.time);
                return self.spool(lines, copy.description, contract, None).await.map(Some);
            }
        };
        let OfficeCopy { name, instance, log, .. } = copy.description.clone();
        let completed = self.uploads.scratch()?;
        let replicas = self.providers.replicas();
        let (storage, (contract, data)) = match replica {
            ReplicaData::Current(replica) => {
                let whole = replicas.with_whole_log(&replica, completed.path()).await?;
                (replica.storage, whole)
            }
            ReplicaData::SetAside { storage, contract } => {
                let data = replicas.data_of(&storage);
                (storage, (contract, data))
            }
        };
        let origin = log.map(|(epoch, term, index)| DataOrigin {
            epoch: Epoch(epoch),
            last: Some((term, index)),
            ..self.origin_in(&instance, None)
        });
        let lines = self.records_of_replica(&storage, &contract, data);
        let opened = self.spool(lines, copy.description, contract, origin).await?;

        // A site that has returned meanwhile may have cleared the replica, to copy it anew.
        let after = replicas.copy_named(&name);
        Ok(after.is_some_and(|(_, description)| description.log == log).then_some(opened))
    }

    /// Writes the `lines` of a backup's records to a temporary copy.
    async fn spool(
        &self,
        lines: Receiver<DataLine>,
        description: OfficeCopy,
        contract: String,
        origin: Option<DataOrigin>,
    ) -> Result<OpenCopy> {
        let OfficeCopy { instance, cell, taken_ms, reports, .. } = description;
        let scratch = self.uploads.scratch()?;
        let write = move || -> Result<OpenCopy> {
            let mut draft = Draft::new(scratch.path())?;
            let entries = read_records(lines, |bytes| draft.write(bytes))?;
            let records = draft.finish()?;

            let id = records.id;
            let about = About {
                instance,
                cell,
                contract,
                taken_ms,
                entries,
                id,
                origin,
                reports,
                point: None,
            };
            Ok((records.into_temporary(about)?, Some(scratch)))
        };
        spawn_blocking(write).await?
    }

    pub(super) fn answer_key_value_of_copy(
        &self,
        question: &Question,
        copy: HeldCopy,
    ) -> Result<BodyStream, CallError> {
        let KeyValueQuery { bucket, action } = question.read()?;
        let (wanted, is_listing) = match action {
            KeyValueAction::Get(key) => (key, false),
            KeyValueAction::Ls(prefix) => (prefix, true),
            _ => return Err(invalid(COPY_IS_READ_ONLY)),
        };
        self.admit_to_copy(question, &copy, &bucket, if is_listing { "ls" } else { "get" })?;
        let access = self.clone();
        Ok(channel_response(lines_of(move |out| async move {
            let (copy, _scratch) = access.open_copy(copy).await?;
            read_keys(copy, bucket, wanted, is_listing, out).await.map(|()| None)
        })))
    }

    pub(super) fn answer_backup_of_copy(
        &self,
        question: &Question,
        copy: HeldCopy,
    ) -> Result<BodyStream, CallError> {
        self.admit_to_copy(question, &copy, ALL_PARTS, "backup")?;
        let access = self.clone();
        Ok(backup_response(
            question,
            lines_of(move |out| async move {
                if let CopyData::Past(past) = &copy.data {
                    return access.back_up_past(past, out).await.map(Some);
                }
                let (copy, _scratch) = access.open_copy(copy).await?;
                let copy = verified(copy).await?;
                let mut out = Writer::new(out);
                out.head(&copy.head()).await?;
                let Generation { about, records, .. } = copy;
                let mut data = records.data();
                while let Some(part) = data.try_next().await.map_err(anyhow::Error::msg)? {
                    out.write(&part).await?;
                }
                out.flush().await?;
                Ok(Some(DataLine::Entries(about.entries)))
            }),
        ))
    }
}

async fn verified(copy: Generation) -> Result<Generation> {
    spawn_blocking(move || copy.verify().map(|()| copy)).await?
}

/// Opens the database `name` of `copy`.
async fn open_database(copy: Generation, name: String) -> Result<Arc<dyn Databases>> {
    let (mut records, mut others) = (copy.records.clone().records(), Vec::new());
    while let Some((record, bytes)) = records.try_next().await? {
        match record {
            Record::Database(found) if found == name => {
                let file = spawn_blocking(move || copy.extract(&name, bytes)).await??;
                return sql::read_only(file, COPY_IS_READ_ONLY.into())
                    .context("this build of Wattle has no SQLite");
            }
            Record::Database(other) => others.push(other),
            _ => bail!("{} is not a provider of SQL databases", copy.about.instance),
        }
    }
    let others = if others.is_empty() { "none".to_owned() } else { others.join(", ") };
    bail!("the copy has no database `{name}` (it has: {others})")
}

/// Sends the value of the key `wanted`, or the keys that begin with it, as they were when the copy was taken.
async fn read_keys(
    copy: Generation,
    bucket: String,
    wanted: String,
    is_listing: bool,
    out: Sender<DataLine>,
) -> Result<()> {
    let Generation { about, records, .. } = verified(copy).await?;
    let (mut records, mut keys, mut others, mut has_bucket) =
        (records.records(), Vec::new(), BTreeSet::new(), false);
    while let Some((record, value)) = records.try_next().await? {
        let Record::Key { bucket: found, key, .. } = record else {
            bail!("{} is not a key-value store", about.instance);
        };
        has_bucket |= found == bucket;
        if found != bucket {
            others.extend((others.len() < MAX_SUGGESTIONS).then_some(found));
        } else if is_listing && key.starts_with(&wanted) {
            keys.push(key);
        } else if key == wanted {
            let parts: Vec<_> = value.data().try_collect().await.map_err(anyhow::Error::msg)?;
            return send(&out, DataLine::Value(Base64Bytes(parts.concat()))).await;
        }
        if keys.len() >= KEYS_PER_LINE {
            send(&out, DataLine::Keys(std::mem::take(&mut keys))).await?;
        }
    }
    let last = match (is_listing, has_bucket) {
        (false, _) => DataLine::NoSuchKey,
        (true, false) => DataLine::OtherBuckets(others.into_iter().collect()),
        (true, true) => DataLine::Keys(keys),
    };
    send(&out, last).await
}

async fn send(out: &Sender<DataLine>, line: DataLine) -> Result<()> {
    out.send(line).await.ok().context("the operator has disconnected")
}
