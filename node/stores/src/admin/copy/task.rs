//! Executes the steps of [`Copier`] to copy a store.

use std::sync::Arc;

use anyhow::{Context as _, Result, ensure};
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout_at};
use wattle_contracts::id::ComponentId;
use wattle_node_api::CopyStatus;
use wattle_node_base::store_homes::home_in;
use wattle_node_local::store_report::StoreSize;
use wattle_node_local::timestamp;
use wattle_node_storage::state::{Departure, KeyOf};

use super::steps::{Copier, End, Event, Step};
use crate::admin::StoreAdmin;
use crate::admin::move_task::{MAX_HOLD, too_slow};
use crate::keys::{KeyReader, KeyStore, KeyWriter};

/// The parameters of a copy.
pub(super) struct CopyTask {
    pub(super) stores: Arc<StoreAdmin>,
    pub(super) from: ComponentId,
    pub(super) to: ComponentId,
    /// Whether keys that only the destination has are deleted.
    pub(super) deletes: bool,
    /// Whether the destination replaces the source.
    pub(super) switches: bool,
}

/// One copy.
pub(super) struct Copy<'a> {
    task: CopyTask,
    source: &'a dyn KeyStore,
    writer: KeyWriter<'a>,
    departure: Option<Departure>,
    held_until: Option<Instant>,
    of: Option<StoreSize>,
    not_compared: Option<String>,
    status: mpsc::Sender<CopyStatus>,
}

impl<'a> Copy<'a> {
    pub(super) fn new(
        task: CopyTask,
        source: &'a dyn KeyStore,
        destination: &'a dyn KeyStore,
        status: mpsc::Sender<CopyStatus>,
    ) -> Self {
        let writer = KeyWriter::new(destination);
        Self {
            task,
            source,
            writer,
            departure: None,
            held_until: None,
            of: None,
            not_compared: None,
            status,
        }
    }

    /// Runs the copy until it ends or the operator disconnects.
    pub(super) async fn run(mut self) {
        let mut copier = Copier::new(self.task.switches);
        let (status, mut why) = (self.status.clone(), String::new());
        let end = loop {
            let step = copier.step();
            if let Step::Over(end) = step {
                break end;
            }
            let is_cancellable = copier.is_cancellable();
            let outcome = tokio::select! {
                outcome = self.perform(step) => outcome,
                () = status.closed(), if is_cancellable => {
                    Err(anyhow::anyhow!("the operator who requested the copy has disconnected"))
                }
            };
            copier.handle(outcome.map_or_else(
                |error| {
                    why = format!("{error:#}");
                    Event::Failed
                },
                |keys| Event::Done { keys },
            ));
        };
        // Callers that have waited go on, here or in the second store.
        self.departure = None;
        let CopyTask { stores, from, to, .. } = &self.task;
        stores.providers.replicas().review_placement(from);
        tracing::info!(%from, %to, ?end, why, "the copy of a store has ended");
        let last = match end {
            End::Copied | End::Switched => CopyStatus::Copied {
                count: self.writer.count(),
                not_compared: self.not_compared,
                switched: end == End::Switched,
            },
            End::Failed => CopyStatus::Failed { why: format!("`{from}` was not copied: {why}") },
        };
        let _ = status.send(last).await;
    }

    /// Executes a step, and returns the number of keys processed.
    async fn perform(&mut self, step: Step) -> Result<usize> {
        match step {
            Step::Compare => self.compare().await?,
            Step::CopyAll => self.copy_all().await?,
            Step::CopyChanges => {
                let changes = self.departure()?.changes().await?;
                return self.copy_changes(changes).await;
            }
            Step::CopyRest => {
                let until = Instant::now() + MAX_HOLD;
                self.held_until = Some(until);
                let copy = async {
                    let changes = self.departure()?.hold().await?;
                    self.copy_changes(changes).await
                };
                return timeout_at(until, copy).await.with_context(too_slow)?;
            }
            Step::Switch => self.switch().await?,
            Step::Over(_) => {}
        }
        Ok(0)
    }

    /// Finds the keys that only the destination has. The apps must not see those after a switch.
    async fn compare(&mut self) -> Result<()> {
        let CopyTask { stores, from, to, deletes, switches } = &self.task;
        let tables = &stores.keyvalue;
        let name = stores.providers.handoff_name(from);
        if *switches {
            // Start tracking writes. Those already in flight finish before anything is read.
            self.departure.insert(tables.depart(&name)?).changes().await?;
        }
        if home_in(&stores.state.desired(), from) == Some(stores.state.id()) {
            self.of = Some(tables.size(&name).await?);
        }
        let (mut next, mut entries) = (None, 0);
        loop {
            let page = match self.writer.compare_page(self.source, next, *deletes).await {
                // A destination whose buckets can't be listed can still be written.
                Err(error) if entries == 0 && !deletes && !switches => {
                    self.not_compared = Some(format!("{error:#}"));
                    return Ok(());
                }
                page => page?,
            };
            entries += page.1 as u64;
            next = page.0;
            if next.is_none() {
                break;
            }
            let _ = self.status.try_send(CopyStatus::Comparing { entries });
        }
        let kept = self.writer.count().kept;
        ensure!(
            !switches || kept == 0,
            "`{to}` has {kept} keys that `{from}` lacks, perhaps from an earlier copy, and apps \
             would see them; to delete them, pass --delete"
        );
        Ok(())
    }

    async fn copy_all(&mut self) -> Result<()> {
        // Writing a key that has expired since the snapshot would delete it.
        let may_delete = self.task.deletes || self.task.switches;
        let mut reader = KeyReader::all(self.source).await?;
        while let Some((key, value)) = reader.next_value().await? {
            let is_wanted = may_delete || value.is_live(timestamp::now().0);
            if is_wanted && self.writer.write((key, Some(value))).await? {
                self.report_progress();
            }
        }
        self.writer.flush().await?;
        self.report_progress();

        // Otherwise, an empty store could be copied to one that does not work.
        if self.not_compared.is_some() && self.writer.count().read.entries == 0 {
            self.writer.reach().await?;
        }
        Ok(())
    }

    async fn copy_changes(&mut self, changes: Vec<KeyOf>) -> Result<usize> {
        let count = changes.len();
        let mut reader = KeyReader::of(self.source, changes);
        while let Some(entry) = reader.next().await? {
            self.writer.write(entry).await?;
        }
        self.writer.flush().await?;
        self.report_progress();
        Ok(count)
    }

    /// Records that the destination serves the store from now on.
    async fn switch(&self) -> Result<()> {
        let CopyTask { stores, from, to, .. } = &self.task;
        let desired = stores.refresher.fresh_desired_state();
        ensure!(
            stores.alone_serves(&desired, from) && stores.providers.serves_key_value(&desired, to),
            "its app, or the nodes that serve it, have changed meanwhile; try again"
        );
        ensure!(
            stores.providers.switched_to(to).is_none(),
            "`{to}` was itself switched; try again"
        );
        ensure!(self.held_until.is_some_and(|until| Instant::now() < until), too_slow());
        self.departure()?.switch(to.clone()).await
    }

    fn departure(&self) -> Result<&Departure> {
        self.departure.as_ref().context("the store is not being copied")
    }

    fn report_progress(&self) {
        // A slow reader misses some progress updates.
        let done = self.writer.count().read;
        let _ = self.status.try_send(CopyStatus::Copying { done, of: self.of });
    }
}
