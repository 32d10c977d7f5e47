//! The earlier data of a store during an import, in a reserved bucket or container of that store.
//!
//! It is the records of a backup in numbered parts. The entry [`COUNT`] follows them, and only then does the import change
//! anything. Deleting that entry commits the import, which works on a full disk too.

use anyhow::{Context as _, Error, Result, bail, ensure};
use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use wattle_contracts::provider::{KeyValueOperation as Op, KeyValueReply};
use wattle_node_providers::blobstore::Containers;
use wattle_node_storage::state::IMPORT_JOURNAL;

use crate::data_access::store_backup::format::Section;
use crate::data_access::store_backup::{Contents, ServedStore};

/// The entry with the number of parts.
const COUNT: &str = ".parts";

/// The size of a part, in bytes. With its key it fits into 1 MiB: the disk rounds it up to a power of two.
const PART_BYTES: u64 = 1020 << 10;

pub(super) enum Journal<'a> {
    Bucket(&'a ServedStore),
    Container(&'a dyn Containers),
}

impl<'a> Journal<'a> {
    pub(super) fn of(store: &'a ServedStore, contents: &'a Contents) -> Self {
        match contents {
            Contents::Containers(all) => Self::Container(&**all),
            _ => Self::Bucket(store),
        }
    }

    /// Creates it with these `records`.
    pub(super) async fn write(&self, records: Section) -> Result<()> {
        match self {
            Self::Bucket(_) => self.set(IMPORT_JOURNAL, Vec::new()).await?,
            Self::Container(all) => all.create(IMPORT_JOURNAL).await?,
        }

        let count = records.size().div_ceil(PART_BYTES);
        for number in 0..count {
            let start = number * PART_BYTES;
            let part = records.range(start, PART_BYTES.min(records.size() - start))?;
            let pieces: Vec<_> = part.data().try_collect().await.map_err(Error::msg)?;
            self.set(&number.to_string(), pieces.concat()).await?;
        }
        self.set(COUNT, count.to_string().into()).await
    }

    /// The number of its parts; `None` if there is nothing to roll back.
    pub(super) async fn parts(&self) -> Result<Option<u64>> {
        let Some(count) = self.get(COUNT).await? else { return Ok(None) };
        Ok(Some(str::from_utf8(&count)?.parse()?))
    }

    pub(super) async fn part(&self, number: u64) -> Result<Vec<u8>> {
        self.get(&number.to_string()).await?.context("a part of the earlier data is missing")
    }

    /// Deletes it, if it exists.
    pub(super) async fn remove(&self) -> Result<()> {
        let store = match self {
            Self::Bucket(store) => store,
            // A container disappears as a whole.
            Self::Container(all) => return Ok(all.remove(IMPORT_JOURNAL).await?),
        };

        store.ask(IMPORT_JOURNAL, Op::Delete(COUNT.into())).await?;
        loop {
            let KeyValueReply::Keys(mut keys, _) =
                store.ask(IMPORT_JOURNAL, Op::ListKeys(None)).await?
            else {
                bail!("the store's response does not fit the request")
            };
            if keys.is_empty() {
                return Ok(());
            }
            // The key that marks the journal goes last.
            if keys.len() > 1 {
                keys.retain(|key| key != IMPORT_JOURNAL);
            }
            store.ask(IMPORT_JOURNAL, Op::DeleteMany(keys)).await?;
        }
    }

    async fn set(&self, name: &str, bytes: Vec<u8>) -> Result<()> {
        match self {
            Self::Bucket(store) => {
                store.ask(IMPORT_JOURNAL, Op::Set(name.into(), bytes)).await.map(drop)
            }
            Self::Container(all) => {
                let data = stream::iter([Ok(Bytes::from(bytes))]).boxed();
                Ok(all.write(IMPORT_JOURNAL, name, data).await?)
            }
        }
    }

    async fn get(&self, name: &str) -> Result<Option<Vec<u8>>> {
        match self {
            Self::Bucket(store) => match store.ask(IMPORT_JOURNAL, Op::Get(name.into())).await? {
                KeyValueReply::Value(value) => Ok(value),
                _ => bail!("the store's response does not fit the request"),
            },
            Self::Container(all) => {
                if all.created_at(IMPORT_JOURNAL).await?.is_none()
                    || all.info(IMPORT_JOURNAL, name).await?.is_none()
                {
                    return Ok(None);
                }
                let (_, data) = all.read(IMPORT_JOURNAL, name, (0, u64::MAX)).await?;
                let pieces: Vec<_> = data.try_collect().await.map_err(Error::msg)?;
                Ok(Some(pieces.concat()))
            }
        }
    }
}

/// Whether a key or an object in a snapshot belongs to a journal. Fails if it shows that the snapshot has half an import.
pub(crate) fn is_journal_entry(group: &str, name: &str) -> Result<bool> {
    ensure!(
        (group, name) != (IMPORT_JOURNAL, COUNT),
        "an import into the store is unfinished: try again"
    );
    Ok(group == IMPORT_JOURNAL)
}
