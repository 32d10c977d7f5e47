//! The problems that this node sees, for the API, the metrics and the alerts.
//!
//! They are derived when somebody asks. A node that nobody asks does so once a minute, so that it can tell a start that
//! lasts from one that has just begun.

mod conditions;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use wattle_contracts::record::Upgrade;
use wattle_mesh_core::problems::{Incident, Survey, Tracker};
use wattle_mesh_net::WallClock;
use wattle_node_api::{ProblemInfo, ProblemsReply};

pub(crate) use self::conditions::ConditionReporter;
use crate::alerts::Alerts;
use crate::api::describe_nodes;
use crate::snapshot::SnapshotSources;
use crate::upgrades;

/// Interval between two surveys that nobody has asked for.
const IDLE_INTERVAL: Duration = Duration::from_secs(60);

/// The senders of alerts share a survey for this long, or for this many times the time that it has taken.
const MIN_REUSE: Duration = Duration::from_millis(500);
const REUSE_FACTOR: u32 = 20;

/// Derives the problems, and remembers their starts and ends.
pub(crate) struct Problems {
    snapshots: SnapshotSources,
    alerts: Arc<Alerts>,
    history: Mutex<History>,
}

#[derive(Default)]
struct History {
    tracker: Tracker,
    /// The last survey, and the time until which it is reused.
    last: Option<(Arc<Survey>, Instant)>,
}

impl Problems {
    pub(crate) fn new(snapshots: SnapshotSources, alerts: Arc<Alerts>) -> Self {
        Self { snapshots, alerts, history: Mutex::default() }
    }

    /// The present and the recently ended problems; `None` while the node is still starting.
    pub(crate) fn list(&self) -> Option<ProblemsReply> {
        let mut history = self.history.lock().unwrap_or_else(PoisonError::into_inner);
        self.survey(&mut history)?;

        let wall = WallClock::default().now();
        let declared = self.alerts.declared();
        // A ledger remembers starts across a restart.
        let mut starts = BTreeMap::new();
        for channel in self.alerts.channels() {
            let copy = channel.lock();
            starts.extend(copy.ledger.tracker().open().map(|it| (it.problem.id.clone(), it.start)));
        }
        let info = |Incident { problem, start, end }: &Incident| ProblemInfo {
            start: Some(starts.get(&problem.id).map_or(start, |earlier| earlier.min(start)).0),
            end: end.map(|end| end.0),
            silenced_until: declared.silences.until(&problem.id, wall).map(|until| until.0),
            ..ProblemInfo::from(problem)
        };
        Some(ProblemsReply {
            problems: history.tracker.list().into_iter().map(info).collect(),
            partial: self.snapshots.state.view().is_ok_and(|view| view.is_partial),
        })
    }

    /// A survey that is at most a moment old.
    pub(crate) async fn recent(self: &Arc<Self>) -> Option<Arc<Survey>> {
        let problems = Arc::clone(self);
        let recent = move || {
            let mut history = problems.history.lock().unwrap_or_else(PoisonError::into_inner);
            match &history.last {
                Some((survey, until)) if Instant::now() < *until => Some(Arc::clone(survey)),
                _ => problems.survey(&mut history),
            }
        };
        spawn_blocking(recent).await.ok()?
    }

    /// Makes the surveys that nobody asks for, until `stop`.
    pub(crate) async fn run(self: Arc<Self>, stop: CancellationToken) {
        while stop.run_until_cancelled(sleep(IDLE_INTERVAL)).await.is_some() {
            self.recent().await;
        }
    }

    fn survey(&self, history: &mut History) -> Option<Arc<Survey>> {
        let begun = Instant::now();
        let state = &self.snapshots.state;
        let mesh = state.mesh()?;

        let nodes = describe_nodes(state)?;
        let mut facts = nodes.facts();
        for (id, node) in &mut facts.nodes {
            node.first_id = mesh.first(*id);
        }
        if mesh.records().get(&Upgrade::key()).is_some() {
            upgrades::describe(mesh).add_to(&mut facts);
        }
        facts.failing_destinations = self.alerts.failing(&nodes);
        let survey = Arc::new(self.snapshots.read(|snapshot| snapshot.survey(facts)));

        history.tracker.handle(state.now(), WallClock::default().now(), &survey);
        let until = Instant::now() + MIN_REUSE.max(begun.elapsed() * REUSE_FACTOR);
        history.last = Some((Arc::clone(&survey), until));
        Some(survey)
    }
}
