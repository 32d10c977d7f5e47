//! Runs a scenario: sets up the mesh, executes the scenario's timeline, and consults the oracles.

mod active_faults;
mod couriers;
mod record;
mod timeline;
mod verdict;
mod work;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::Serialize;
use wattle_contracts::id::{ComponentId, Digest, NodeId};
use wattle_contracts::record::RecordKey;
use wattle_mesh_core::time::Time;

use self::active_faults::ActiveFaults;
use self::couriers::Couriers;
pub use self::couriers::Journey;
use self::record::Recorder;
pub use self::record::{Leader, Line, MeshSample, SingleResponse, StatusChange};
use self::timeline::{Act, Timeline};
use self::verdict::Judge;
pub use self::verdict::{Reason, RunResult, Verdict, WorkCount};
pub use self::work::Exchanges;
use self::work::{Awaited, Task, Work};
use crate::machine::{Fidelity, Settings};
use crate::mutant::Mutant;
use crate::oracle::{Jury, RuleVerdict, Scene};
use crate::scenario::{Fault, Scenario};
use crate::simulated_mesh::SimulatedMesh;
use crate::simulated_mesh::event::SimEvent;
use crate::wasm::Code;

/// The trace text for a replaced disk.
pub(crate) const NEW_DISK: &str = "its disk is another one";

/// Options of a run.
#[derive(Debug, Clone, Default)]
pub struct Options {
    /// The seed; the scenario's own if none is given.
    pub seed: Option<u64>,
    /// Faults in addition to those of the scenario.
    pub faults: Vec<Fault>,
    /// The compiled components of the scenario's apps, if real ones are to run.
    pub code: Option<Code>,
    /// A deliberately injected bug.
    pub broken: Option<Mutant>,
    /// The connection model.
    pub fidelity: Fidelity,
    /// Whether to stop at the first violation.
    pub stop_early: bool,
}

/// The outcome of a run.
#[derive(Debug, Clone, Serialize)]
pub struct RunOutcome {
    /// The scenario.
    pub scenario: String,
    /// The seed.
    pub seed: u64,
    /// The hash of all events. It is the same for the same scenario and seed.
    pub trace: String,
    /// Number of events.
    pub events: u64,
    /// The duration of the run, in virtual seconds.
    pub virtual_seconds: u64,
    /// The result of the whole run, with its reasons.
    #[serde(flatten)]
    pub verdict: Verdict,
    /// The requests that scripted hosts and brokers got, by name and kind.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub outside: BTreeMap<String, BTreeMap<String, Exchanges>>,
    /// The result of each oracle.
    pub verdicts: Vec<RuleVerdict>,
    /// The names of the nodes.
    pub nodes: Vec<String>,
    /// The bytes sent by all nodes.
    pub bytes: Bytes,
    /// The bytes sent by each node.
    pub node_bytes: Vec<u64>,
    /// Counts of edits, messages and calls.
    pub counts: Counts,
    /// Number of responses to external requests by HTTP status, when real components run.
    pub responses: BTreeMap<u16, u64>,
    /// The responses of real components to requests with `at`, by the request's index in [`Scenario::load`].
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub single_responses: BTreeMap<usize, SingleResponse>,
    /// The components that each node ran at the time of each request with `at`, and at the end.
    #[serde(skip)]
    pub placements: BTreeMap<Duration, Vec<Vec<ComponentId>>>,
    /// Number of runs of each timer on each node.
    pub timers: BTreeMap<String, BTreeMap<String, u64>>,
    /// The first leaders of each store in `majority` mode, in order.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub leaders: BTreeMap<String, Vec<Leader>>,
    /// The apps whose new version has failed, each with the reason.
    pub failed_updates: BTreeMap<String, String>,
    /// The bundles that couriers have carried.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub journeys: Vec<Journey>,
    /// Periodic samples of the mesh's state.
    pub samples: Vec<MeshSample>,
    /// Changes in the nodes' views of each other's status.
    #[serde(rename = "thoughts")]
    pub status_changes: Vec<StatusChange>,
    /// The starts and ends of faults.
    pub faults: Vec<Line>,
    /// The events before the first violation, on the nodes involved.
    pub around: Vec<Line>,
    /// The state of those nodes at that time.
    pub views: Vec<String>,
}

/// Bytes sent, by kind of traffic.
#[derive(Debug, Clone, Copy, Default, Serialize)]
pub struct Bytes {
    /// Records.
    pub records: u64,
    /// Gossip.
    pub gossip: u64,
    /// Calls and messages for components.
    pub calls: u64,
    /// Everything else.
    pub other: u64,
}

/// Counts of the operations in a run.
#[derive(Debug, Clone, Copy, Default, Serialize)]
pub struct Counts {
    /// Changes that were acknowledged.
    pub edits: u64,
    /// Changes that were refused.
    pub edits_refused: u64,
    /// Messages accepted from publishers.
    pub published: u64,
    /// Messages that were handled, counted for each group.
    pub handled: u64,
    /// Calls that were made.
    pub calls: u64,
    /// Calls that were answered.
    pub answered: u64,
    /// Calls that real components executed.
    pub executed: u64,
    /// Input that was refused because no honest node sends it.
    pub refused: u64,
}

impl RunOutcome {
    /// Whether the run has passed: its invariants held, and its work got done.
    pub fn has_passed(&self) -> bool {
        self.verdict.result == RunResult::Passed
    }

    /// Whether every invariant held.
    pub fn is_good(&self) -> bool {
        self.verdicts.iter().all(|verdict| verdict.breaches.is_empty())
    }

    /// The first violation.
    pub fn first_breach(&self) -> Option<&crate::oracle::Breach> {
        let breaches = self.verdicts.iter().flat_map(|verdict| &verdict.breaches);
        breaches.min_by_key(|breach| breach.at_micros)
    }
}

/// Runs a scenario. Calls `progress` periodically with the virtual time.
pub fn run(
    scenario: &Scenario,
    options: &Options,
    mut progress: impl FnMut(Duration),
) -> RunOutcome {
    let seed = options.seed.unwrap_or(scenario.seed);
    let mut run = Run::new(scenario, seed, options);
    while let Some((at, act)) = run.timeline.next() {
        if at.elapsed() > scenario.run {
            break;
        }
        run.until(at);
        if matches!(act, Act::Look) {
            progress(at.elapsed());
            run.look();
            if options.stop_early && run.jury.breaches() > 0 {
                break;
            }
        } else {
            run.act(act);
        }
    }
    let is_over = !options.stop_early || run.jury.breaches() == 0;
    if is_over {
        run.until(Time::since_start(scenario.run));
        run.end();
    }
    run.outcome(seed, options.code.is_some(), is_over)
}

/// The nodes on which each new component version fails to start.
fn refused(scenario: &Scenario) -> BTreeMap<Digest, BTreeSet<NodeId>> {
    let ids: Vec<NodeId> = SimulatedMesh::ids_of(scenario.nodes.len()).collect();
    let (mut known, mut refused) = (BTreeSet::new(), BTreeMap::new());
    for declared in &scenario.apps {
        let nodes = declared.fails_on.iter().filter_map(|number| ids.get(number).copied());
        let nodes: BTreeSet<NodeId> = nodes.collect();
        for spec in declared.app.components.values() {
            if known.insert(spec.digest) && !nodes.is_empty() {
                refused.insert(spec.digest, nodes.clone());
            }
        }
    }
    refused
}

struct Run<'a> {
    scenario: &'a Scenario,
    faults: Vec<Fault>,
    mesh: SimulatedMesh,
    timeline: Timeline,
    active_faults: ActiveFaults,
    couriers: Couriers,
    jury: Jury,
    recorder: Recorder,
    work: Work,
    up: Vec<Option<Time>>,
}

impl<'a> Run<'a> {
    fn new(scenario: &'a Scenario, seed: u64, options: &Options) -> Self {
        let mut settings = Settings {
            gossip: scenario.gossip,
            gossip_by: scenario.gossip_by,
            fidelity: options.fidelity,
            tcp: scenario.faults.iter().any(Fault::blocks_udp),
            behaviours: scenario.behaviours.clone(),
            refused: refused(scenario),
            outside: scenario.outside.clone(),
            code: options.code.clone(),
            broken: options.broken,
            ..Settings::default()
        };
        let timing = &mut settings.timing;
        for interval in [
            &mut timing.gossip,
            &mut timing.tick,
            &mut timing.peers,
            &mut timing.idle_timeout,
            &mut timing.keep_alive,
            &mut timing.settle,
        ] {
            *interval *= scenario.pace;
        }
        let mut mesh = SimulatedMesh::new(seed, &scenario.nodes, scenario.usual, settings);
        for link in &scenario.links {
            mesh.set_links(link.clone());
        }
        scenario.nats.iter().for_each(|inside| mesh.hide(inside.clone()));
        let faults: Vec<Fault> = scenario.faults.iter().chain(&options.faults).cloned().collect();
        let mut timeline = Timeline::new(scenario, &faults, mesh.rng());
        for (index, courier) in scenario.couriers.iter().enumerate() {
            for (at, step) in Couriers::begin(&mut mesh, courier) {
                timeline.put(Time::since_start(at), Act::Courier(index, step));
            }
        }
        Self {
            scenario,
            active_faults: ActiveFaults::new(&faults, scenario.expect.loss_ppm),
            faults,
            up: vec![None; mesh.len()],
            mesh,
            timeline,
            couriers: Couriers::default(),
            jury: Jury::new(scenario),
            recorder: Recorder::default(),
            work: Work::default(),
        }
    }

    /// Advances time, and passes the events to the oracles.
    fn until(&mut self, at: Time) {
        self.mesh.run_until(at);
        self.drain();
    }

    fn drain(&mut self) {
        for event in self.mesh.take_seen() {
            match &event.what {
                SimEvent::Started => self.set_up(event.node, Some(event.at)),
                SimEvent::Stopped { .. } => self.set_up(event.node, None),
                _ => {}
            }
            self.work.see(&event, self.scenario);
            let is_first = self.ask(|jury, scene| jury.see(&event, scene));
            self.recorder.see(event, &self.mesh);
            if is_first {
                self.first_breach();
            }
        }
    }

    fn set_up(&mut self, number: usize, since: Option<Time>) {
        if let Some(slot) = self.up.get_mut(number) {
            *slot = since;
        }
    }

    fn look(&mut self) {
        if self.ask(Jury::look) {
            self.first_breach();
        }
        self.recorder.sample(&mut self.mesh);
    }

    fn end(&mut self) {
        self.work.finish(self.scenario);
        if self.ask(Jury::end) {
            self.first_breach();
        }
        self.recorder.sample(&mut self.mesh);
        self.recorder.keep_placement(&self.mesh);
    }

    /// Consults the oracles. Returns true if they have just found the first violation.
    fn ask(&mut self, ask: impl FnOnce(&mut Jury, &mut Scene<'_>)) -> bool {
        let before = self.jury.breaches();
        let mut scene = Scene {
            mesh: &mut self.mesh,
            scenario: self.scenario,
            calm: self.active_faults.calm,
            whole: self.active_faults.whole,
            up: &self.up,
        };
        ask(&mut self.jury, &mut scene);
        before == 0 && self.jury.breaches() > 0
    }

    /// Saves the events before the first violation, and the state of the nodes involved.
    fn first_breach(&mut self) {
        let verdicts = self.jury.verdicts(self.scenario);
        let breaches = verdicts.iter().flat_map(|verdict| &verdict.breaches);
        if let Some(breach) = breaches.min_by_key(|breach| breach.at_micros) {
            self.recorder.keep_around(breach.node, breach.other, &mut self.mesh);
        }
    }

    fn act(&mut self, act: Act) {
        let mesh = &mut self.mesh;
        match act {
            Act::Start(number) => mesh.start(number),
            Act::Declare(index) => self.declare(index),
            Act::Load(index) => self.load(index),
            Act::Begin(index) => {
                if let Some(fault) = self.faults.get(index) {
                    self.active_faults.begins(mesh, index, fault);
                }
            }
            Act::End(index) => {
                if let Some(fault) = self.faults.get(index) {
                    self.active_faults.ends(mesh, index, fault);
                }
            }
            Act::Flap { index, closes } => {
                if let Some(fault) = self.faults.get(index) {
                    self.active_faults.flaps(mesh, index, fault, closes);
                }
            }
            Act::Down { index, number } => {
                if let Some(fault) = self.faults.get(index) {
                    self.active_faults.takes_down(mesh, fault, number);
                }
            }
            Act::Up { number } => mesh.start(number),
            Act::Courier(index, step) => {
                let Some(courier) = self.scenario.couriers.get(index) else { return };
                for (delay, next) in self.couriers.step(mesh, courier, &self.faults, step) {
                    self.timeline.put(mesh.now().plus(delay), Act::Courier(index, next));
                }
            }
            Act::Look => {}
        }
        self.drain();
    }

    fn declare(&mut self, index: usize) {
        let Some(declared) = self.scenario.apps.get(index) else { return };
        let on = declared.on.iter().find(|number| self.mesh.is_up(*number));
        match on {
            Some(number) => {
                let name = &declared.app.name;
                self.mesh.declare(number, &declared.app, &declared.update);
                let awaited = Awaited::Record(number, RecordKey::App(name.clone()));
                self.work.step(Task::Apply(index), on, Ok(awaited), &self.mesh);
                self.work.declared.insert(name.clone(), index);
            }
            // No node is up to accept it, so retry shortly.
            None => {
                let later = self.mesh.now().plus(Duration::from_secs(1));
                self.timeline.put(later, Act::Declare(index));
            }
        }
    }

    fn load(&mut self, index: usize) {
        let Some(load) = self.scenario.load.get(index) else { return };
        if load.every.is_none() {
            self.recorder.keep_placement(&self.mesh);
        }
        let on = timeline::node_for(&mut self.mesh, load);
        let begun = on.clone().and_then(|on| timeline::do_load(&mut self.mesh, on, &load.what));
        if let (Ok(Awaited::Call(call)), None) = (&begun, load.every) {
            self.recorder.single_requests.insert(*call, index);
        }
        self.work.step(Task::Load(index), on.ok(), begun, &self.mesh);

        let Some(every) = load.every else { return };
        let now = self.mesh.now();
        let next = timeline::next_load(now, every, self.mesh.rng());
        if next.elapsed() < load.until {
            self.timeline.put(next, Act::Load(index));
        }
    }

    fn outcome(self, seed: u64, has_code: bool, is_over: bool) -> RunOutcome {
        let verdicts = self.jury.verdicts(self.scenario);
        let verdict =
            Judge::new(self.scenario, &self.mesh, &self.work, has_code).verdict(&verdicts, is_over);
        let traffic = self.mesh.traffic();
        let nodes = (0..self.mesh.len()).map(|n| self.mesh.name_of(n).to_string());
        let bytes = Bytes {
            records: traffic.records,
            gossip: traffic.gossip,
            calls: traffic.calls,
            other: traffic.other,
        };
        RunOutcome {
            scenario: self.scenario.name.clone(),
            seed,
            trace: self.mesh.trace().to_string(),
            events: self.mesh.events(),
            virtual_seconds: self.mesh.now().elapsed().as_secs(),
            verdict,
            outside: self.work.outside,
            verdicts,
            nodes: nodes.collect(),
            bytes,
            node_bytes: (0..self.mesh.len()).map(|n| self.mesh.bytes_of(n)).collect(),
            counts: self.recorder.counts,
            responses: self.recorder.responses,
            single_responses: self.recorder.single_responses,
            placements: self.recorder.placements,
            timers: self.recorder.timers,
            leaders: self.recorder.leaders,
            failed_updates: self.recorder.failed_updates,
            journeys: self.couriers.journeys,
            samples: self.recorder.samples,
            status_changes: self.recorder.status_changes,
            faults: self.recorder.faults,
            around: self.recorder.around,
            views: self.recorder.views,
        }
    }
}
