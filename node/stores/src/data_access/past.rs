//! An operator's reads of an earlier state of a store, which is restored from its history for each of them.

use anyhow::{Context as _, Result, bail};
use futures::{TryStreamExt as _, future};
use tokio::sync::mpsc::Sender;
use wattle_contracts::store_identity::{Epoch, StoreId};
use wattle_node_api::{Base64Bytes, DataLine};
use wattle_node_local::timestamp;

use super::DataAccess;
use super::store_backup::format::{DataOrigin, Head, Record, VERSION, Writer};
use crate::followers::{Past, Restored};
use crate::replicas::DataPlace;

const DISCONNECTED: &str = "the operator has disconnected";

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
        };

        let mut writer = Writer::new(out.clone());
        writer.head(&head).await?;
        writer.flush().await?;
        self.send_past(past, &restored, out).await
    }

    /// The same without the head, for a state that is `restored` already.
    pub(super) async fn send_past(
        &self,
        past: &Past,
        restored: &Restored,
        out: Sender<DataLine>,
    ) -> Result<DataLine> {
        if let Some(snapshot) = restored.snapshot()? {
            let mut data = snapshot.clone().data();
            while let Some(part) = data.try_next().await.map_err(anyhow::Error::msg)? {
                out.send(DataLine::Value(Base64Bytes(part.into())))
                    .await
                    .ok()
                    .context(DISCONNECTED)?;
            }
            let count = |count, (record, _)| {
                future::ok(count + u64::from(!matches!(record, Record::Container(_))))
            };
            return snapshot.records().try_fold(0u64, count).await.map(DataLine::Entries);
        }

        // Keys that have expired since were still there.
        let place = DataPlace {
            tables: restored.place.tables.reading_at(past.time),
            folder: restored.place.folder.clone(),
        };
        let mut lines = self.records_of_replica(&past.instance().store, past.contract(), place);
        loop {
            match lines.recv().await {
                Some(line @ DataLine::Value(_)) => {
                    out.send(line).await.ok().context(DISCONNECTED)?
                }
                Some(line @ DataLine::Entries(_)) => return Ok(line),
                Some(DataLine::Failed(why)) => bail!(why),
                _ => bail!("the reading of the restored data was interrupted"),
            }
        }
    }
}
