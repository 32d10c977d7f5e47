//! Runs the timers of apps: drives the state machine that decides which node calls a component when
//! (`wattle_mesh_core::timers`), makes the calls, and records the runs.

mod notes;
mod report;

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::sync::Arc;

use tokio::task::{Id, JoinError, JoinSet};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use wattle_contracts::call::{CallError, ErrorKind, Source};
use wattle_contracts::id::{Labels, NodeId};
use wattle_contracts::record::{Handler, LimitSpec, Record, RecordKey, TimerRuns, Version};
use wattle_mesh_core::error_texts::see_log;
use wattle_mesh_core::time::Time;
use wattle_mesh_core::timers::{Firing, NodeVersion, Output, Timers};
use wattle_mesh_net::{Mesh, WallClock};
use wattle_node_base::refresh::StateRefresher;
use wattle_node_base::running::Running;
use wattle_node_base::state::NodeState;
use wattle_node_storage::state::Database;
use wattle_runtime::{CallContext, TimerFiring};

use self::notes::StoredNotes;
pub(crate) use self::report::{LastRun, last_runs};
use crate::calls::CallExecutor;
use crate::outcomes::OutcomeSampler;
use crate::telemetry::{ClientTrace, Tracer, end_span, handle_timer};

/// The contract that a timer's component exports.
pub(crate) const HANDLER: &str = "wattle:timers/handler";

/// The handles with which timers find and call their components.
pub(crate) struct TimerHost {
    pub(crate) state: Arc<NodeState>,
    pub(crate) refresher: Arc<StateRefresher>,
    pub(crate) running: Arc<Running>,
    pub(crate) outcomes: Arc<OutcomeSampler>,
    pub(crate) executor: Arc<CallExecutor>,
    pub(crate) tracer: Tracer,
    pub(crate) database: Database,
}

/// Runs timers until the node stops. It then starts no more runs, and returns when those in flight have ended, or at
/// `stop`.
pub(crate) async fn run(host: Arc<TimerHost>, mesh: Mesh, stop: CancellationToken) {
    let (mut view, mut records) = (mesh.watch_view(), mesh.watch_records());
    let mut driver = Driver::new(host, mesh);
    driver.load_notes().await;
    // Reading the records takes longer the more there are, and thousands may change one after the other.
    let mut rests_until = Instant::now();
    let mut is_stopping = false;
    records.mark_changed();
    loop {
        if !is_stopping {
            driver.step().await;
        } else if driver.calls.is_empty() {
            return;
        }
        let rests = Instant::now() < rests_until;
        // A stopping node starts no more runs.
        let due = if is_stopping { None } else { driver.wakes() };
        let wakes = due.into_iter().chain(rests.then_some(rests_until)).min();
        let woken = async {
            match wakes {
                Some(at) => tokio::time::sleep_until(at).await,
                None => std::future::pending().await,
            }
        };
        let state = Arc::clone(&driver.host.state);
        tokio::select! {
            () = stop.cancelled() => return,
            () = state.stopping().cancelled(), if !is_stopping => {
                is_stopping = true;
                driver.record_notes().await;
            }
            Some(ended) = driver.calls.join_next_with_id() => driver.ended(ended).await,
            changed = records.changed(), if !rests => {
                if changed.is_err() {
                    return;
                }
                let begun = Instant::now();
                driver.read_records().await;
                rests_until = Instant::now() + begun.elapsed() * 4;
            }
            changed = view.changed(), if !driver.timers.is_empty() => {
                if changed.is_err() {
                    return;
                }
            }
            () = woken => {}
        }
    }
}

/// Connects the state machine to the rest of the node.
struct Driver {
    host: Arc<TimerHost>,
    mesh: Mesh,
    clock: WallClock,
    timers: Timers,
    /// The versions of the node reports that were already read. `None` before the first read.
    read: Option<BTreeMap<RecordKey, Version>>,
    /// This node's labels at that time. They select the reports of its own site.
    labels: Labels,
    /// The members of the mesh on this side of any air gap, according to the records.
    members: BTreeSet<NodeId>,
    notes: StoredNotes,
    calls: JoinSet<Result<(), CallError>>,
    firings: HashMap<Id, Firing>,
}

impl Driver {
    fn new(host: Arc<TimerHost>, mesh: Mesh) -> Self {
        Self {
            timers: Timers::new(host.state.id()),
            notes: StoredNotes::new(host.database.clone()),
            host,
            mesh,
            clock: WallClock::default(),
            read: None,
            labels: Labels::new(),
            members: BTreeSet::new(),
            calls: JoinSet::new(),
            firings: HashMap::new(),
        }
    }

    /// The next deadline of the state machine.
    fn wakes(&self) -> Option<Instant> {
        let at = self.timers.next_deadline();
        (at != Time::NEVER).then(|| self.host.state.started() + at.elapsed())
    }

    /// Does what is due.
    async fn step(&mut self) {
        if self.timers.is_empty() {
            return;
        }
        if self.host.state.with_labels(|labels| *labels != self.labels) {
            self.read_records().await;
        }

        let view = self.mesh.view();
        let own_cell = view.node(self.host.state.id()).map(|own| &own.cell);
        self.timers.handle_versions(view.alive().map(|node| NodeVersion {
            node: node.id,
            reads: node.reads,
            is_in_cell: own_cell.is_none_or(|cell| *cell == node.cell),
        }));

        let mut out = Vec::new();
        self.read_notes(&view, &mut out).await;
        self.timers.advance(
            (self.host.state.now(), self.clock.now()),
            &self.members,
            &view.live_nodes(self.host.state.id()),
            |component| self.host.running.actor(component).is_some(),
            &mut out,
        );
        self.perform(out).await;
    }

    /// Reads the declared timers, and the runs of other nodes.
    async fn read_records(&mut self) {
        let mut out = Vec::new();
        let desired = self.host.refresher.fresh_desired_state();
        if *desired.labels() != self.labels {
            (self.labels, self.read) = (desired.labels().clone(), None);
        }
        self.timers.handle_desired(&desired, &mut out);
        if self.timers.is_empty() {
            return self.perform(out).await;
        }
        let (members, records) = (self.mesh.members(self.clock.now()), self.mesh.records());
        self.members = desired.on_this_side(members, |key| records.get(key)).collect();
        let rights = self.mesh.rights();
        let is_first = self.read.is_none();
        let read = self.read.get_or_insert_default();
        for record in records.iter().filter(|record| matches!(record.key, RecordKey::Other(_))) {
            if read.get(&record.key) == Some(&record.version) {
                continue;
            }
            if let Some(mut report) = TimerRuns::of(record) {
                let writer = record.version.writer;
                let app = records.get(&RecordKey::App(report.app.clone())).and_then(Record::app);
                // The rest of a report may count once a binding or an app has arrived, so it is read again.
                if writer == self.mesh.node_id() || rights.confine_runs(writer, &mut report, app) {
                    read.insert(record.key.clone(), record.version);
                }
                self.timers.handle_runs(writer, &report, &mut out);
            }
        }
        read.retain(|key, _| records.get(key).is_some());
        if is_first {
            // Partitions before this start were already logged.
            out.retain(|one| !matches!(one, Output::RanTwice { .. } | Output::RanElsewhere { .. }));
        }
        self.perform(out).await;
    }

    /// A component has returned, or its task has ended otherwise.
    async fn ended(&mut self, ended: Result<(Id, Result<(), CallError>), JoinError>) {
        let (id, result) = match ended {
            Ok((id, result)) => (id, result.map_err(|error| error.to_string())),
            Err(error) => (error.id(), Err(format!("internal error on this node: {error}"))),
        };
        let Some(firing) = self.firings.remove(&id) else { return };
        let mut out = Vec::new();
        self.timers.handle_ended(
            self.host.state.now(),
            self.clock.now(),
            &firing,
            result,
            &mut out,
        );
        self.perform(out).await;
    }

    async fn perform(&mut self, outputs: Vec<Output>) {
        let mut outputs = VecDeque::from(outputs);
        while let Some(output) = outputs.pop_front() {
            if let Output::Relieved { timer, .. } = &output {
                self.host.outcomes.relieve(&timer.app, &Handler::Timer(timer.name.clone()));
            }
            match output {
                Output::Write(report) => {
                    let (key, body) = report.to_record(self.host.state.id());
                    if let Err(error) = self.mesh.put_record(key, body).await {
                        let app = &report.app;
                        tracing::warn!(%app, %error, "failed to record timer runs; trying again");
                    }
                }
                Output::Note(notes) => outputs.extend(self.store_own_notes(notes).await),
                // A stopping node starts nothing. Another node takes over the runs that it has recorded as started.
                Output::Fire(_) if self.host.state.stopping().is_cancelled() => {}
                Output::Fire(firing) => {
                    let call = call(Arc::clone(&self.host), firing.clone());
                    self.firings.insert(self.calls.spawn(call).id(), firing);
                }
                other => report::log(&other),
            }
        }
    }
}

/// Calls the component of a timer on this node.
async fn call(host: Arc<TimerHost>, firing: Firing) -> Result<(), CallError> {
    let Firing { timer, component, planned, attempt } = firing;
    let actor = host.running.actor(&component).ok_or_else(|| {
        let message = format!("`{component}` does not run on this node (any more)");
        CallError::new(ErrorKind::Unreachable, message)
    })?;
    // Like a message, it has no caller. The component's own time limit applies.
    let context = CallContext::new(Source::Messages, Instant::now() + LimitSpec::MAX_TIME);
    let start = || handle_timer(timer.name.as_str(), &component);
    let (trace, span) = host.tracer.begin_trace(ClientTrace::default(), start);
    let context = CallContext { trace, ..context };
    let firing = TimerFiring { timer: timer.name.to_string(), planned: planned.0, attempt };
    let call = async move { actor.handle_timer(context, firing).await };
    let handled = host.executor.run(&component, call).await;
    end_span(span, &handled);

    match handled {
        Err(error) if host.state.withholds_errors() => {
            tracing::warn!(%timer, %error, "the handler of a timer has failed");
            Err(CallError::new(error.kind, see_log(&timer.app)))
        }
        handled => handled,
    }
}
