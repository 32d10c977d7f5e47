//! Records a run for the report and for debugging.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use serde::Serialize;
use wattle_contracts::id::{ComponentId, Digest};
use wattle_mesh_core::rollout::Outcome as UpdateOutcome;
use wattle_mesh_core::time::Time;

use super::Counts;
use crate::simulated_mesh::SimulatedMesh;
use crate::simulated_mesh::event::{SimEvent, TimedEvent};

/// Number of recent events kept in case a violation is found.
const MAX_REMEMBERED_EVENTS: usize = 4000;
/// Maximum number of those events that are reported.
const MAX_REPORTED_LINES: usize = 60;
/// Maximum number of status changes kept.
const MAX_STATUS_CHANGES: usize = 20_000;

/// Maximum number of leaders kept for each store.
const MAX_LEADERS: usize = 100;

/// An entry of the timeline.
#[derive(Debug, Clone, Serialize)]
pub struct Line {
    /// The time, in virtual microseconds since the run began.
    pub at_micros: u64,
    /// The node on which it happened.
    pub node: usize,
    /// The description.
    pub text: String,
    /// For a fault, whether this is its start or its end.
    pub begins: Option<bool>,
}

/// A snapshot of the mesh's state.
#[derive(Debug, Clone, Serialize)]
pub struct MeshSample {
    /// The time, in virtual seconds since the run began.
    pub at_seconds: u64,
    /// Number of nodes that are up.
    pub up: usize,
    /// Size of the largest set of running nodes with identical records.
    pub agree: usize,
    /// Number of messages published so far, counted for each group.
    pub published: u64,
    /// Number of those messages that were handled.
    pub handled: u64,
    /// Number of calls made so far.
    pub calls: u64,
    /// Number of those calls that got a response.
    pub answered: u64,
    /// The bytes sent by all nodes so far.
    pub bytes: u64,
}

/// A change in one node's view of another's status.
#[derive(Debug, Clone, Serialize)]
pub struct StatusChange {
    /// The time, in virtual microseconds since the run began.
    pub at_micros: u64,
    /// The observing node.
    pub by: usize,
    /// The observed node.
    pub of: usize,
    /// The new status.
    pub stands: &'static str,
}

/// The start of a node's leadership of a store.
#[derive(Debug, Clone, Serialize)]
pub struct Leader {
    /// The time, in virtual microseconds since the run began.
    pub at_micros: u64,
    /// The node.
    pub node: usize,
}

/// The response to a request that is made once.
#[derive(Debug, Clone, Copy, Serialize)]
pub struct SingleResponse {
    /// The HTTP status.
    pub status: u16,
    /// The hash of the body, which is empty in the gateway's own error responses.
    pub body: Digest,
}

#[derive(Debug, Default)]
pub(super) struct Recorder {
    last: VecDeque<TimedEvent>,
    pub(super) counts: Counts,
    /// By status.
    pub(super) responses: BTreeMap<u16, u64>,
    /// The index in the scenario's load of each request that is made once, by its call number.
    pub(super) single_requests: BTreeMap<u64, usize>,
    pub(super) single_responses: BTreeMap<usize, SingleResponse>,
    pub(super) placements: BTreeMap<Duration, Vec<Vec<ComponentId>>>,
    /// By timer and node.
    pub(super) timers: BTreeMap<String, BTreeMap<String, u64>>,
    /// By store.
    pub(super) leaders: BTreeMap<String, Vec<Leader>>,
    /// By app, as seen by the last node to observe it.
    pub(super) failed_updates: BTreeMap<String, String>,
    /// The nodes that have seen an app's update fail. A success on any other is that of another site.
    failed_on: BTreeSet<(String, usize)>,
    wanted: u64,
    pub(super) samples: Vec<MeshSample>,
    pub(super) status_changes: Vec<StatusChange>,
    pub(super) faults: Vec<Line>,
    pub(super) around: Vec<Line>,
    pub(super) views: Vec<String>,
}

impl Recorder {
    pub(super) fn see(&mut self, event: TimedEvent, mesh: &SimulatedMesh) {
        let counts = &mut self.counts;
        match &event.what {
            SimEvent::Observed(_) => return,
            SimEvent::Acknowledged { .. } => counts.edits += 1,
            SimEvent::EditRefused { .. } => counts.edits_refused += 1,
            SimEvent::Published { groups, .. } => {
                counts.published += 1;
                self.wanted += groups.len() as u64;
            }
            SimEvent::Handled { .. } | SimEvent::RowHandled { is_in_inbox: true, .. } => {
                counts.handled += 1
            }
            SimEvent::CallBegan { .. } => counts.calls += 1,
            SimEvent::CallEnded { outcome: Ok(()), .. } => counts.answered += 1,
            SimEvent::Ran { .. } => counts.executed += 1,
            &SimEvent::Responded { call, status, body } => {
                *self.responses.entry(status).or_default() += 1;
                if let Some(index) = self.single_requests.remove(&call) {
                    self.single_responses.insert(index, SingleResponse { status, body });
                }
            }
            SimEvent::TimerBegan { timer, .. } => {
                let by_node = self.timers.entry(timer.to_string()).or_default();
                *by_node.entry(mesh.name_of(event.node).to_owned()).or_default() += 1;
            }
            SimEvent::UpdateEnded { app, outcome } => match outcome {
                UpdateOutcome::WentBack(failure) | UpdateOutcome::Stopped(failure) => {
                    let why = with_names(&failure.why, mesh);
                    self.failed_updates.insert(app.to_string(), why);
                    self.failed_on.insert((app.to_string(), event.node));
                }
                UpdateOutcome::Done | UpdateOutcome::UnderWay => {
                    if self.failed_on.remove(&(app.to_string(), event.node)) {
                        self.failed_updates.remove(app.as_str());
                    }
                }
            },
            SimEvent::Leads(store) => {
                let leaders = self.leaders.entry(store.to_string().replace('`', "")).or_default();
                if leaders.len() < MAX_LEADERS {
                    leaders.push(Leader { at_micros: micros(event.at), node: event.node });
                }
            }
            SimEvent::Fault(_) => counts.refused += 1,
            SimEvent::Stands { of, to } => {
                if let Some(of) =
                    mesh.number_of(*of).filter(|_| self.status_changes.len() < MAX_STATUS_CHANGES)
                {
                    let (at_micros, by, stands) = (micros(event.at), event.node, to.name());
                    self.status_changes.push(StatusChange { at_micros, by, of, stands });
                }
            }
            SimEvent::Begins(text) => self.fault(&event, text, true),
            SimEvent::Ends(text) => self.fault(&event, text, false),
            SimEvent::DiskReplaced => self.fault(&event, super::NEW_DISK, false),
            _ => {}
        }
        if self.last.len() >= MAX_REMEMBERED_EVENTS {
            self.last.pop_front();
        }
        self.last.push_back(event);
    }

    fn fault(&mut self, event: &TimedEvent, text: &str, begins: bool) {
        let (at_micros, node) = (micros(event.at), event.node);
        self.faults.push(Line { at_micros, node, text: text.into(), begins: Some(begins) });
    }

    pub(super) fn keep_placement(&mut self, mesh: &SimulatedMesh) {
        let running = (0..mesh.len()).map(|number| mesh.running(number));
        self.placements.insert(mesh.now().elapsed(), running.collect());
    }

    pub(super) fn sample(&mut self, mesh: &mut SimulatedMesh) {
        let mut roots = BTreeMap::<[u8; 32], usize>::new();
        let mut up = 0;
        for number in 0..mesh.len() {
            up += usize::from(mesh.is_up(number));
            if let Some(root) = mesh.root_of(number) {
                *roots.entry(root).or_default() += 1;
            }
        }
        let traffic = mesh.traffic();
        let at_seconds = mesh.now().elapsed().as_secs();
        // The last periodic sample may coincide with the end.
        self.samples.pop_if(|last| last.at_seconds == at_seconds);
        self.samples.push(MeshSample {
            at_seconds,
            up,
            agree: roots.values().max().copied().unwrap_or(0),
            published: self.wanted,
            handled: self.counts.handled,
            calls: self.counts.calls,
            answered: self.counts.answered,
            bytes: traffic.records + traffic.gossip + traffic.calls + traffic.other,
        });
    }

    /// Saves the latest events on these nodes, and their current state.
    pub(super) fn keep_around(
        &mut self,
        node: usize,
        other: Option<usize>,
        mesh: &mut SimulatedMesh,
    ) {
        let is_theirs = |event: &&TimedEvent| {
            let is_fault = matches!(
                event.what,
                SimEvent::Begins(_) | SimEvent::Ends(_) | SimEvent::DiskReplaced
            );
            is_fault || event.node == node || Some(event.node) == other
        };
        let lines = self.last.iter().rev().filter(is_theirs).take(MAX_REPORTED_LINES);
        let line = |event: &TimedEvent| Line {
            at_micros: micros(event.at),
            node: event.node,
            text: event.what.to_string(),
            begins: None,
        };
        self.around = lines.map(line).collect();
        self.around.reverse();
        self.views = [Some(node), other].into_iter().flatten().map(|n| view(mesh, n)).collect();
    }
}

/// Replaces node ids in `text` with the scenario's node names.
pub(super) fn with_names(text: &str, mesh: &SimulatedMesh) -> String {
    let ids = (0..mesh.len()).filter_map(|number| Some((number, mesh.id_of(number)?.short())));
    ids.fold(text.to_owned(), |text, (number, id)| text.replace(&id, mesh.name_of(number)))
}

/// Describes a node's records and its view of the mesh.
fn view(mesh: &mut SimulatedMesh, number: usize) -> String {
    let name = mesh.name_of(number).to_string();
    let id = mesh.id_of(number).map(|id| id.short()).unwrap_or_default();
    if !mesh.is_up(number) {
        return format!("{name} ({id}) is down");
    }
    let (known, alive) = mesh.membership_view(number);
    let (records, bytes) = mesh.records_size(number);
    let waiting = mesh.waiting_messages(number);
    let root = mesh
        .root_of(number)
        .map(|root| root.iter().take(4).map(|byte| format!("{byte:02x}")).collect::<String>());
    let away: Vec<String> = (0..mesh.len())
        .filter_map(|other| {
            let stands = mesh.status(number, other)?;
            let is_away = stands != wattle_mesh_core::membership::NodeStatus::Alive;
            is_away.then(|| format!("{} {}", mesh.name_of(other), stands.name()))
        })
        .take(20)
        .collect();
    let runs: Vec<String> = mesh.running(number).iter().map(ToString::to_string).collect();
    format!(
        "{name} ({id}) knows {known} nodes, {alive} of them alive{}; holds {records} records of \
         {bytes} bytes with hash {}; runs {}; {waiting} messages wait",
        if away.is_empty() { String::new() } else { format!(" ({})", away.join(", ")) },
        root.unwrap_or_else(|| "none, as its disk has failed".into()),
        if runs.is_empty() { "nothing".into() } else { runs.join(", ") },
    )
}

fn micros(at: Time) -> u64 {
    u64::try_from(at.elapsed().as_micros()).unwrap_or(u64::MAX)
}
