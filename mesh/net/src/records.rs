//! Drives the [`Replicator`], which persists records and exchanges them with peers.
//!
//! One task owns it. The task waits for disk I/O, and new input queues in its channels meanwhile.

mod shown;
mod telling;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use rand::rngs::SmallRng;
use tokio::sync::{mpsc, oneshot, watch};
use wattle_contracts::audit::AuditEvent;
use wattle_contracts::control::{Control, RecordMessage};
use wattle_contracts::id::NodeId;
use wattle_contracts::record::{CausalContext, Record, RecordKey, SiteRecord as _, SiteValues};
use wattle_mesh_core::records::{Limits, Output as SetOutput, RecordRefusal, Records, Write};
use wattle_mesh_core::replicator::{self, Batch, MAX_BATCH, Output, Replicator};
use wattle_mesh_core::rights::Rights;
use wattle_mesh_core::time::Time;

use super::audit::AuditSink;
use super::config::{MeshConfig, WallClock};
use super::error::{MeshError, PutError, StoreError};
use super::member_registry::MemberRegistry;
use super::metrics::Metrics;
use super::peers::Peers;
use super::service::RecordStore;
use super::view::View;
pub use shown::RecordSnapshot;

/// Capacity of the queue of local writes.
const QUEUE: usize = 64;

/// Maximum interval between ticks of the state machine.
const MAX_SLEEP: Duration = Duration::from_secs(1);

/// Maximum number of refusals logged per [`WARNING_PERIOD`]. The rest are only counted.
const MAX_WARNINGS: usize = 10;
const WARNING_PERIOD: Duration = Duration::from_secs(60);

/// A local request to the replicator.
pub(super) type Put = replicator::Put<Answer, oneshot::Sender<CausalContext>, ImportAnswer>;

type Answer = oneshot::Sender<Result<Record, PutError>>;
type ImportAnswer = oneshot::Sender<Result<Vec<RecordRefusal>, PutError>>;

/// Loads the records from disk, and starts the task.
pub(super) async fn start(
    config: &MeshConfig,
    registry: Arc<MemberRegistry>,
    view: Weak<watch::Sender<Arc<View>>>,
    store: Arc<dyn RecordStore>,
    peers: Arc<Peers>,
    metrics: Arc<Metrics>,
    inbox: mpsc::Receiver<(NodeId, RecordMessage)>,
) -> Result<(watch::Receiver<Arc<RecordSnapshot>>, mpsc::Sender<Put>), MeshError> {
    let (shown, records) = watch::channel(Arc::default());
    let (puts_in, puts) = mpsc::channel(QUEUE);
    let mut driver = Driver {
        me: config.node(),
        registry,
        view,
        clock: config.clock,
        started: Instant::now(),
        rng: rand::make_rng(),
        store,
        peers,
        metrics,
        audit: config.audit.clone(),
        replicator: Replicator::new(config.key.clone()),
        shown,
        peer_changes: None,
        is_restored: Arc::clone(&config.is_restored),
        warned: (Time::ZERO, 0),
    };
    driver.load().await?;
    let work = config.work.clone().unwrap_or_else(tokio::runtime::Handle::current);
    work.spawn(driver.run(inbox, puts));
    Ok((records, puts_in))
}

struct Driver {
    me: NodeId,
    /// The members, for all other tasks.
    registry: Arc<MemberRegistry>,
    /// The published view. Its watchers rely on the channel to close when the network's driver stops.
    view: Weak<watch::Sender<Arc<View>>>,
    clock: WallClock,
    started: Instant,
    rng: SmallRng,
    store: Arc<dyn RecordStore>,
    peers: Arc<Peers>,
    metrics: Arc<Metrics>,
    audit: Arc<dyn AuditSink>,
    replicator: Replicator<Answer, oneshot::Sender<CausalContext>, ImportAnswer>,
    shown: watch::Sender<Arc<RecordSnapshot>>,
    /// The change count of the peer table when the replicator last got it.
    peer_changes: Option<u64>,
    is_restored: Arc<AtomicBool>,
    /// The start of the current warning period, and the number of refusals in it.
    warned: (Time, usize),
}

impl Driver {
    async fn run(
        mut self,
        mut inbox: mpsc::Receiver<(NodeId, RecordMessage)>,
        mut puts: mpsc::Receiver<Put>,
    ) {
        let mut changes = self.peers.watch();
        loop {
            let sleep_time = self.sleep_time();
            tokio::select! {
                Some((from, message)) = inbox.recv() => {
                    if let Some(line) = self.peers.line(from) {
                        self.replicator.handle_round_trip(from, line.read().round_trip);
                    }
                    self.replicator.handle_message(from, message);
                }
                put = puts.recv() => match put {
                    Some(put) => self.replicator.handle_put(put),
                    // The mesh is gone.
                    None => return,
                },
                changed = changes.changed() => if changed.is_err() { return },
                () = tokio::time::sleep(sleep_time) => {}
            }
            for _ in 1..MAX_BATCH {
                if let Ok((from, message)) = inbox.try_recv() {
                    self.replicator.handle_message(from, message);
                } else if let Ok(put) = puts.try_recv() {
                    self.replicator.handle_put(put);
                } else {
                    break;
                }
            }
            self.advance().await;
        }
    }

    fn now(&self) -> Time {
        Time::since_start(self.started.elapsed())
    }

    fn sleep_time(&self) -> Duration {
        self.replicator.next_deadline().since(self.now()).min(MAX_SLEEP)
    }

    /// Lets the replicator process its input, and executes its outputs.
    async fn advance(&mut self) {
        if !self.is_restored.load(Ordering::Acquire) {
            self.replicator.end_catch_up();
        }

        let changes = Some(self.peers.changes());
        if std::mem::replace(&mut self.peer_changes, changes) != changes {
            self.replicator.handle_peers(self.peers.for_records());
        }
        let (now, wall) = (self.now(), self.registry.record_time(self.clock.now()));
        self.replicator.handle_timeout(now, wall, &mut self.rng, &*self.registry);
        while let Some(output) = self.replicator.poll_output() {
            match output {
                Output::Load => {
                    if let Err(error) = self.load().await {
                        tracing::error!(%error, "failed to read the records; retrying");
                        self.replicator.handle_loaded(self.now(), None);
                    }
                }
                Output::Write(writes) => {
                    let written = self.persist(writes).await;
                    if let Err(error) = &written {
                        tracing::error!(%error, "failed to write records; none of them takes effect");
                    }
                    self.replicator.handle_written(self.now(), written);
                }
                Output::Publish(batch) => {
                    self.save_end_of_site_wait().await;
                    self.publish(batch);
                }
                Output::Refuse { to, why } => _ = to.send(Err(why)),
                Output::Imported { to, outcome } => _ = to.send(outcome),
                Output::CausalContext { to, context } => _ = to.send(context),
            }
        }
    }

    fn publish(&mut self, batch: Batch<Answer>) {
        self.metrics.records_taken.add(batch.received as u64);
        let mut changed = Vec::new();
        for output in batch.outputs {
            match output {
                SetOutput::Changed { key, previous } => {
                    self.note_change(&key);
                    self.note_void(&key, previous.as_deref());
                    changed.push(key);
                }
                SetOutput::Lost { key, version } => {
                    self.metrics.records_lost.one();
                    let writer = version.writer;
                    self.audit.note(AuditEvent::RecordLost { key: key.to_string(), writer });
                    let command =
                        if SiteValues::site_of(&key).is_some() { "doctor" } else { "app history" };
                    tracing::info!(%key, %writer, "a change was superseded by a concurrent one; see `wattle {command}`");
                    changed.push(key);
                }
                SetOutput::Send { to, message } => {
                    // The next synchronization recovers a lost message.
                    self.peers.tell(to, Control::Records(message));
                }
                SetOutput::Refused { from, reason } => self.report(from, &reason),
                SetOutput::Ignored { .. } => self.metrics.records_ignored.one(),
                _ => {}
            }
        }
        self.publish_rights(&changed);
        self.registry.need(self.replicator.needs());
        self.show(changed);
        for (answer, record) in batch.taken {
            let _ = answer.send(Ok(record));
        }
    }

    /// Publishes the rights, if the changed keys affect them.
    fn publish_rights(&self, changed: &[RecordKey]) {
        let tells = changed.iter().any(Rights::is_about_rights);
        if let Some(rights) = self.replicator.records().and_then(Records::rights).filter(|_| tells)
        {
            self.install(rights);
        }
    }

    /// Puts `rights` into effect, also in the view: a command may follow a revocation before the next one is built.
    fn install(&self, rights: &Rights) {
        self.registry.publish(Arc::new(rights.clone()));
        if let Some(view) = self.view.upgrade() {
            view.send_if_modified(|view| view.remove_revoked(rights));
        }
    }

    async fn persist(&self, writes: Vec<Write>) -> Result<(), StoreError> {
        if writes.is_empty() {
            return Ok(());
        }
        let store = self.store.clone();
        tokio::task::spawn_blocking(move || store.persist(&writes))
            .await
            .unwrap_or_else(|error| Err(StoreError(error.to_string())))
    }

    /// This precedes the start of any app, which must then start again without contact after a crash.
    async fn save_end_of_site_wait(&self) {
        let is_over = self.replicator.records().is_some_and(|set| !set.awaits_site_records());
        if is_over && self.store.awaits_site_records() {
            let store = self.store.clone();
            _ = tokio::task::spawn_blocking(move || store.save_site_wait(false)).await;
        }
    }

    fn show(&self, mut changed: Vec<RecordKey>) {
        let Some(set) = self.replicator.records() else { return };
        let site_wait = set.site_wait();
        if self.shown.borrow().site_wait.is_some() != site_wait.is_some() {
            // Readers that follow the changes must read the apps that have waited.
            let apps = set.iter().filter(|record| record.app().is_some());
            changed.extend(apps.map(|record| record.key.clone()));
        }

        let held_back: Vec<Arc<Record>> = set.held_back().cloned().map(Arc::new).collect();
        let has_caught_up = set.has_caught_up();
        let has_synced_with_restored = set.has_synced_with_restored();
        let is_shown = |shown: &RecordSnapshot| {
            shown.held_back == held_back
                && shown.site_wait.as_ref() == site_wait
                && shown.has_caught_up == has_caught_up
                && shown.has_synced_with_restored == has_synced_with_restored
        };
        if changed.is_empty() && is_shown(&self.shown.borrow()) {
            return;
        }
        self.shown.send_modify(|shown| {
            let shown = Arc::make_mut(shown);
            shown.held_back = held_back;
            shown.site_wait = site_wait.cloned();
            shown.has_caught_up = has_caught_up;
            shown.has_synced_with_restored = has_synced_with_restored;
            for key in changed {
                shown.note_change(key.clone());
                let lost: Vec<_> = set.lost_of(&key).cloned().collect();
                if lost.is_empty() {
                    shown.lost.remove(&key);
                } else {
                    shown.lost.insert(key.clone(), lost);
                }
                match set.get(&key) {
                    Some(record) => shown.by_key.insert(key, record.clone()),
                    None => shown.by_key.remove(&key),
                };
            }
        });
    }

    async fn load(&mut self) -> Result<(), StoreError> {
        let store = self.store.clone();
        let (me, mesh, limits) = (self.me, self.registry.mesh(), Limits::default());
        // A new node learns the authority's current key from its certificate, before any record arrives.
        let known_rotations = self.registry.own().chains().next().cloned().unwrap_or_default();
        let loading = tokio::task::spawn_blocking(move || {
            let loaded = store.load()?;
            let mut out = Vec::new();
            let mut set = Records::load(me, limits, loaded.records, &mut out);
            set.enforce_rights(mesh, known_rotations, &mut out);
            if store.awaits_site_records() {
                set.await_site_records(&store.arrival());
                store.save_site_wait(set.awaits_site_records());
            }
            Ok((set, loaded.damaged, out))
        });
        let loaded = loading.await.unwrap_or_else(|error| Err(StoreError(error.to_string())));
        let (mut set, mut damaged, out) = loaded?;
        if self.is_restored.load(Ordering::Acquire) {
            set.begin_catch_up();
        }
        let mut writes = Vec::new();
        for output in out {
            match output {
                SetOutput::Refused { reason, .. } => damaged.push(reason.to_string()),
                SetOutput::Persist(write) => writes.push(write),
                _ => {}
            }
        }
        self.metrics.records_damaged.add(damaged.len() as u64);
        for what in damaged.iter().take(MAX_WARNINGS) {
            tracing::error!(
                what,
                "a record on disk is damaged; it is ignored until a peer sends it again"
            );
        }
        if damaged.len() > MAX_WARNINGS {
            tracing::error!(all = damaged.len(), "more records on disk are damaged");
        }
        self.persist(writes).await?;
        let mut lost = BTreeMap::<_, Vec<_>>::new();
        for record in set.lost() {
            lost.entry(record.key.clone()).or_default().push(record.clone());
        }
        let by_key = set.iter().map(|record| (record.key.clone(), record.clone())).collect();
        self.shown.send_modify(|shown| {
            let mut loaded = shown.replaced(by_key, lost);
            loaded.site_wait = set.site_wait().cloned();
            *shown = Arc::new(loaded);
        });
        if let Some(rights) = set.rights() {
            self.install(rights);
        }
        self.replicator.handle_loaded(self.now(), Some(set));
        self.peer_changes = None;
        self.registry.need(self.replicator.needs());
        Ok(())
    }
}
