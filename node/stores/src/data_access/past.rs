//! An operator's reads of an earlier state of a store, which is restored from its history for each of them.

use anyhow::Result;
use futures::TryStreamExt as _;
use tokio::sync::mpsc::{Receiver, Sender};
use tokio::task::spawn_blocking;
use wattle_contracts::record::ProviderKind;
use wattle_contracts::store_identity::{Epoch, StoreId};
use wattle_node_api::DataLine;
use wattle_node_local::timestamp;
use wattle_node_providers::sql;

use super::DataAccess;
use super::store_backup::format::{DataOrigin, Head, Record, VERSION, Writer};
use super::store_backup::{dump, lines_of};
use crate::followers::{Past, Restored};
use crate::replicas::DataPlace;

impl DataAccess {
    /// Sends the backup of `past`, and returns the line with its number of entries.
    pub(super) async fn back_up_past(
        &self,
        past: &Past,
        out: Sender<DataLine>,
    ) -> Result<DataLine> {
        let restored = self.followers.restore_past(past).await?;
        let point = restored.point();
        let epoch = Epoch(point.stamp.epoch);
        let origin = DataOrigin {
            id: StoreId::new(past.instance(), epoch.incarnation()).to_string(),
            incarnation: epoch.incarnation(),
            epoch,
            last: (point.index > 0).then_some((point.stamp.term, point.index)),
        };
        let head = Head {
            version: VERSION,
            contract: past.contract().to_owned(),
            store: past.instance().store.clone(),
            taken_at: timestamp::rfc3339(past.time),
            origin: Some(origin),
            instance: Some(past.instance().clone()),
        };

        let mut writer = Writer::new(out.clone());
        writer.head(&head).await?;
        writer.flush().await?;
        self.send_restored(&restored, past.time, out).await
    }

    /// The lines of the backup of `restored` without its head, and without the keys that had expired at `time`.
    pub(crate) fn records_of_restored(&self, restored: Restored, time: u64) -> Receiver<DataLine> {
        let access = self.clone();
        lines_of(
            move |out| async move { access.send_restored(&restored, time, out).await.map(Some) },
        )
    }

    async fn send_restored(
        &self,
        restored: &Restored,
        time: u64,
        out: Sender<DataLine>,
    ) -> Result<DataLine> {
        let out = Writer::new(out);
        let count = if let Some(snapshot) = restored.snapshot()? {
            dump::records(snapshot, out).await?
        } else if ProviderKind::embedded(&restored.contract).is_some_and(|kind| kind.is_sql()) {
            send_databases(restored, out).await?
        } else {
            // Keys that have expired since were still there.
            let place = DataPlace {
                tables: restored.place.tables.reading_at(time),
                folder: restored.place.folder.clone(),
            };
            self.dump_replica(&restored.store, &restored.contract, place, out).await?
        };
        Ok(DataLine::Entries(count))
    }
}

/// Unlike a store's databases, these don't change, so they need no copy.
async fn send_databases(restored: &Restored, mut out: Writer) -> Result<u64> {
    let folder = restored.place.folder.clone();
    let files = spawn_blocking(move || sql::applied_files(&folder)).await??;

    let count = files.len() as u64;
    for file in files {
        let data = Box::pin(file.parts.map_err(|error| format!("{error:#}")));
        out.record(Record::Database(file.name), file.size, data).await?;
    }
    out.flush().await?;
    Ok(count)
}
