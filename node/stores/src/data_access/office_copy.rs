//! An operator's reads of the copy of an offline site's store. The question's target is the name of the copy.

use std::collections::BTreeSet;
use std::sync::Arc;

use anyhow::{Context as _, Result, bail};
use futures::{FutureExt as _, TryStreamExt as _, stream};
use tokio::sync::mpsc::Sender;
use tokio::task::spawn_blocking;
use wattle_contracts::call::CallError;
use wattle_mesh_net::BodyStream;
use wattle_node_api::{Base64Bytes, COPY_IS_READ_ONLY, DataLine, KeyValueAction, KeyValueQuery};
use wattle_node_base::question::{Question, json_line};
use wattle_node_providers::sql::{self, Databases};

use super::keyvalue::MAX_SUGGESTIONS;
use super::store_backup::format::{Record, Writer};
use super::store_backup::{ALL_PARTS, lines_of};
use super::{DataAccess, channel_response, invalid};
use crate::office_copies::Generation;

/// The number of keys in one line of a response.
const KEYS_PER_LINE: usize = 1_000;

impl DataAccess {
    /// Lists this node's copies of the question's store.
    pub fn answer_copies(&self, question: &Question) -> BodyStream {
        let copies =
            self.copies.all().filter(|(_, copy)| copy.about.instance.store == question.target);
        let lines: Vec<_> = copies.map(|(name, copy)| json_line(&copy.describe(name))).collect();
        BodyStream::new(stream::iter(lines))
    }

    /// Like [`Self::admit`], for a read of `copy`.
    pub(super) fn admit_to_copy(
        &self,
        question: &Question,
        copy: &Generation,
        part: &str,
        operation: &str,
    ) -> Result<(), CallError> {
        let about = Question { target: copy.about.instance.store.clone(), ..question.clone() };
        self.admit(&about, part, format!("{operation} on the copy from {}", copy.about.cell))
    }

    pub(super) fn answer_key_value_of_copy(
        &self,
        question: &Question,
        copy: Generation,
    ) -> Result<BodyStream, CallError> {
        let KeyValueQuery { bucket, action } = question.read()?;
        let (wanted, is_listing) = match action {
            KeyValueAction::Get(key) => (key, false),
            KeyValueAction::Ls(prefix) => (prefix, true),
            _ => return Err(invalid(COPY_IS_READ_ONLY)),
        };
        self.admit_to_copy(question, &copy, &bucket, if is_listing { "ls" } else { "get" })?;
        let read = move |out| {
            read_keys(copy, bucket, wanted, is_listing, out).map(|done| done.map(|()| None))
        };
        Ok(channel_response(lines_of(read)))
    }

    pub(super) fn answer_backup_of_copy(
        &self,
        question: &Question,
        copy: Generation,
    ) -> Result<BodyStream, CallError> {
        self.admit_to_copy(question, &copy, ALL_PARTS, "backup")?;
        Ok(channel_response(lines_of(move |out| async move {
            let (copy, mut out) = (verified(copy).await?, Writer::new(out));
            out.head(&copy.head()).await?;
            let Generation { about, records, .. } = copy;
            let mut data = records.data();
            while let Some(part) = data.try_next().await.map_err(anyhow::Error::msg)? {
                out.write(&part).await?;
            }
            out.flush().await?;
            Ok(Some(DataLine::Entries(about.entries)))
        })))
    }
}

async fn verified(copy: Generation) -> Result<Generation> {
    spawn_blocking(move || copy.verify().map(|()| copy)).await?
}

/// Opens the database `name` of `copy`.
pub(super) async fn open_database(copy: Generation, name: String) -> Result<Arc<dyn Databases>> {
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
