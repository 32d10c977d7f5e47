//! Executes the steps of [`Mover`] to move a store from this node to a new home.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout_at};
use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::record::{HomeRole, Record, RecordKey, Version};
use wattle_mesh_net::PutError;
use wattle_node_api::{Base64Wire, MoveStatus};
use wattle_node_base::store_homes::home_in;
use wattle_node_local::store_report::StoreSize;
use wattle_node_storage::state::{Departure, KeyOf};

use super::file_departure::FileDeparture;
use super::move_sender::MoveSender;
use super::move_steps::{End, Event, Mover, Step};
use super::transfer_protocol::{Answer, Transfer};
use super::{StoreAdmin, move_recovery};

/// Maximum time for which writes are paused while the last changes are copied.
pub(super) const MAX_HOLD: Duration = Duration::from_secs(8);

/// Maximum wait for the new home's claim to an elected store, and the interval of the checks.
const CLAIM_TIMEOUT: Duration = Duration::from_secs(10);
const CLAIM_CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// Number of attempts to find the files of a store unused, and the time for which requests run between them.
const MAX_SEAL_ATTEMPTS: u32 = 10;
const SEAL_RETRY_DELAY: Duration = Duration::from_secs(1);

/// Maximum number of changed keys that are looked up at once.
const CHANGES_AT_ONCE: usize = 4096;

/// A round that takes longer is followed by another, however few rows it had: the line is slow.
const QUICK_ROUND: Duration = Duration::from_secs(2);

/// One move.
pub(super) struct Move {
    stores: Arc<StoreAdmin>,
    store: ComponentId,
    to: NodeId,
    attempt: u64,
    /// The app's record with the new home; `None` for an elected store, whose homes write claims instead.
    record: Option<Record>,
    /// The version of the app's record when the move began.
    base: Option<Version>,
    departure: Option<Departure>,
    /// `None` for a store without files.
    files: Option<FileDeparture>,
    held_until: Option<Instant>,
    sender: Option<MoveSender>,
    /// Whether the new home keeps its incomplete copy for a repetition of the move.
    is_resumable: bool,
    status: mpsc::Sender<MoveStatus>,
    /// The first error.
    why: Option<String>,
}

impl Move {
    /// The move that `record` asks for.
    pub(super) fn new(
        stores: Arc<StoreAdmin>,
        store: ComponentId,
        (to, attempt): (NodeId, u64),
        record: Option<Record>,
        status: mpsc::Sender<MoveStatus>,
    ) -> Self {
        let base = app_version(&stores, &store);
        let (departure, held_until, why) = Default::default();
        Self {
            stores,
            store,
            to,
            attempt,
            record,
            base,
            departure,
            files: None,
            held_until,
            sender: None,
            is_resumable: false,
            status,
            why,
        }
    }

    /// Runs the move to completion.
    pub(super) async fn run(mut self, mut mover: Mover) -> End {
        let status = self.status.clone();
        let end = loop {
            let step = mover.step();
            if let Step::Over(end) = step {
                break end;
            }
            let is_cancellable = mover.is_cancellable();
            let outcome = tokio::select! {
                outcome = self.perform(step) => outcome,
                () = status.closed(), if is_cancellable => {
                    Err(anyhow::anyhow!("the operator who requested the move has disconnected"))
                }
            };
            let event = outcome.unwrap_or_else(|error| {
                tracing::debug!(store = %self.store, ?step, "a step of a move failed: {error:#}");
                self.why.get_or_insert_with(|| format!("{error:#}"));
                Event::Failed
            });
            self.is_resumable = match step {
                Step::Discard => self.is_resumable,
                Step::Prepare | Step::CopyAll | Step::CopyChanges | Step::CopyRest => {
                    self.sender.as_ref().is_some_and(MoveSender::is_kept)
                }
                _ => false,
            };
            mover.handle(event);
        };
        self.release();
        let (store, to) = (&self.store, self.to);
        let why = self.why.take().unwrap_or_default();
        tracing::info!(%store, %to, ?end, why, "the move of a store has ended");
        let last = match end {
            End::Moved => {
                // It serves only once it has the record.
                self.stores.await_records_on(to, store, None).await;
                MoveStatus::Moved { to }
            }
            End::Stayed if self.is_resumable => MoveStatus::Failed {
                why: format!("`{store}` stays where it is: {why}; repeat the move to resume it"),
            },
            End::Stayed => {
                MoveStatus::Failed { why: format!("`{store}` stays where it is: {why}") }
            }
            End::Unpublished => MoveStatus::Failed {
                why: format!(
                    "`{store}` is on node {to} now, but that is not published yet, so no node \
                     serves it: {why}; its previous home keeps retrying"
                ),
            },
            End::Disputed => MoveStatus::Failed {
                why: format!(
                    "`{store}` is on node {to} now, but a concurrent change of the app superseded \
                     the move: repeat the same move ({why})"
                ),
            },
        };
        let _ = self.status.send(last).await;
        if end == End::Moved {
            move_recovery::delete_soon(&self.stores, store).await;
        }
        end
    }

    async fn perform(&mut self, step: Step) -> Result<Event> {
        let (tables, name) = (self.stores.keyvalue.clone(), self.store.to_string());
        let attempt = self.attempt;
        let mut rows = 0;
        match step {
            Step::Prepare => {
                self.departure = Some(tables.depart(&name)?);
                let mut of = tables.size(&name).await?;
                if self.stores.has_files(&self.stores.state.desired(), &self.store) {
                    let (files, store) = (self.stores.provider_files.clone(), self.store.clone());
                    self.files = Some(FileDeparture::begin(&files, &store).await?);
                    of.bytes +=
                        tokio::task::spawn_blocking(move || files.size(&store)).await??.bytes;
                }
                let (stores, store) = (Arc::clone(&self.stores), self.store.clone());
                let sender =
                    MoveSender::new(stores, store, (self.to, attempt), of, self.status.clone());
                self.sender = Some(sender.await?);
                self.sender()?.prepare(&self.preparation(of)?).await?;
            }
            Step::CopyAll => {
                self.sender()?.send_all_rows().await?;
                self.send_files().await?;
                self.sender()?.end_first_round();
            }
            Step::CopyChanges => {
                let begun = Instant::now();
                let changes = self.departure()?.changes().await?;
                rows = changes.len();
                self.send_changes(&name, changes).await?;
                rows += self.send_files().await?;
                if begun.elapsed() > QUICK_ROUND {
                    rows = usize::MAX;
                }
            }
            Step::CopyRest => {
                let until = self.seal_files().await? + MAX_HOLD;
                self.held_until = Some(until);
                let copy = async {
                    let changes = self.departure()?.hold().await?;
                    self.send_changes(&name, changes).await?;
                    self.send_files().await
                };
                timeout_at(until, copy).await.with_context(too_slow)??;
            }
            Step::Finish => {
                let until = self.held_until.unwrap_or_else(Instant::now);
                let finish = Transfer::Finish { attempt };
                timeout_at(until, self.ask(&finish)).await.with_context(too_slow)??;
            }
            Step::Leave => {
                let now = app_version(&self.stores, &self.store);
                ensure!(now == self.base, "its app was changed meanwhile; try again");
                let record = self.record.as_ref().map(Base64Wire::of).transpose()?;
                let record = record.map(|Base64Wire(text)| text).unwrap_or_default();
                self.departure()?.leave(self.to, attempt, record).await?;
                if let Some(files) = &mut self.files {
                    files.leave();
                    self.stores.providers.close_store(&self.store);
                }
            }
            Step::Publish => return self.publish(&name).await,
            Step::Discard => {
                // The store is free again before the other node answers.
                self.release();
                if !self.is_resumable {
                    self.ask(&Transfer::GiveBack { attempt }).await?;
                }
            }
            Step::TakeBack => {
                self.why.get_or_insert_with(|| "its app was changed at the same time".into());
                self.ask(&Transfer::GiveBack { attempt }).await?;
            }
            Step::Stay => tables.stay(&name).await?,
            Step::Over(_) => {}
        }
        Ok(Event::Done { rows })
    }

    /// The request that begins the move.
    fn preparation(&self, size: StoreSize) -> Result<Transfer> {
        let attempt = self.attempt;
        if let Some(record) = self.record.clone() {
            return Ok(Transfer::Prepare { attempt, record: Box::new(record), size });
        }
        let desired = self.stores.refresher.fresh_desired_state();
        let held = self.stores.held(&desired, &self.store).context("it is not on this node")?;
        Ok(Transfer::PrepareElected { attempt, site: held.site.clone(), size })
    }

    /// Waits until the election has passed this node's claim on, and the new home has taken it.
    async fn pass_claim(&self) -> Result<()> {
        let (stores, until) = (&self.stores, Instant::now() + CLAIM_TIMEOUT);
        stores.election_due.notify_one();
        loop {
            let desired = stores.refresher.fresh_desired_state();
            let own =
                desired.homes().claims(stores.state.id()).context("this node has no claims")?;
            let is_pending = own.roles.iter().any(|(instance, role)| {
                instance.store == self.store
                    && matches!(role, HomeRole::Home | HomeRole::Gave { .. })
            });
            // The record of another site's node may never come here, so that node is asked too.
            let to = desired.homes().present(self.to);
            if !is_pending
                || stores.ask_node_again(to, &self.store, &Transfer::Holds).await?
                    == Answer::Is(true)
            {
                return Ok(());
            }
            ensure!(Instant::now() < until, "the new home has not claimed the store yet");
            tokio::time::sleep(CLAIM_CHECK_INTERVAL).await;
        }
    }

    async fn publish(&mut self, name: &str) -> Result<Event> {
        let Some(record) = self.record.clone() else {
            self.pass_claim().await?;
            self.stores.keyvalue.published(name).await?;
            self.release();
            return Ok(Event::Done { rows: 0 });
        };
        let mesh = self.stores.state.mesh_started()?;
        let is_moved = || {
            let home = home_in(&self.stores.refresher.fresh_desired_state(), &self.store);
            home.map(|home| mesh.present(home)) == Some(mesh.present(self.to))
        };
        if !is_moved() {
            // A refusal means that another record takes precedence.
            let taken = mesh.take_record(record).await;
            if let Err(error @ (PutError::Store(_) | PutError::Stopped)) = taken {
                bail!("the record can't be written: {error}");
            }
        }
        let is_moved = is_moved();
        self.stores.keyvalue.published(name).await?;
        // Callers that have waited are told to ask the new home.
        self.release();
        Ok(if is_moved { Event::Done { rows: 0 } } else { Event::Superseded })
    }

    /// Lets waiting requests go on: here, or at the new home.
    fn release(&mut self) {
        (self.departure, self.files, self.sender) = (None, None, None);
    }

    /// Stops all use of the store's files, at a moment without an open transaction or an upload. Returns the time since
    /// which requests wait.
    async fn seal_files(&mut self) -> Result<Instant> {
        for _ in 0..MAX_SEAL_ATTEMPTS {
            let begun = Instant::now();
            let Some(files) = &mut self.files else { return Ok(begun) };
            if files.seal().await {
                return Ok(begun);
            }
            tokio::time::sleep(SEAL_RETRY_DELAY).await;
            self.send_files().await?;
        }
        bail!(
            "a transaction, a migration or an upload was in progress at each of {MAX_SEAL_ATTEMPTS} attempts; try again later"
        )
    }

    /// Sends the changes to the store's files since the last call. Returns their size in rows.
    async fn send_files(&mut self) -> Result<usize> {
        let Some(mut files) = self.files.take() else { return Ok(0) };
        let sender = self.sender()?;
        let rows = files.round(|pieces| sender.send_files(pieces)).await?;
        self.files = Some(files);
        Ok(rows)
    }

    fn departure(&self) -> Result<&Departure> {
        self.departure.as_ref().context("the store is not being copied")
    }

    fn sender(&self) -> Result<&MoveSender> {
        self.sender.as_ref().context("the store is not being copied")
    }

    async fn send_changes(&self, name: &str, mut keys: Vec<KeyOf>) -> Result<()> {
        while !keys.is_empty() {
            let next = keys.iter().take(CHANGES_AT_ONCE).cloned().collect();
            let part = self.stores.keyvalue.rows_of(name, next).await?;
            keys.drain(..part.len().max(1).min(keys.len()));
            self.sender()?.send_rows(part).await?;
        }
        Ok(())
    }

    /// Sends a request to the other node, and retries if it can't have been delivered.
    async fn ask(&self, what: &Transfer) -> Result<()> {
        match self.stores.ask_node_again(self.to, &self.store, what).await? {
            Answer::Done => Ok(()),
            other => bail!("unexpected response from node {}: {other:?}", self.to.short()),
        }
    }
}

/// The version of the record of the app of `store`.
fn app_version(stores: &StoreAdmin, store: &ComponentId) -> Option<Version> {
    Some(stores.state.mesh()?.records().get(&RecordKey::App(store.app.clone()))?.version)
}

pub(super) fn too_slow() -> String {
    format!(
        "the last changes were not copied within {MAX_HOLD:?}, the longest that writes may be \
         paused"
    )
}
