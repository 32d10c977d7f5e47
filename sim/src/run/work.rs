//! Counts the attempts and successes of a scenario's steps, and of its apps' subscriptions and timers.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use wattle_contracts::call::ErrorKind;
use wattle_contracts::id::{AppName, CellName, ComponentId, LocalName};
use wattle_contracts::message::{Group, MessageId};
use wattle_contracts::record::{RecordKey, TimerRun, TimerRuns, UpdateFailure};

use wattle_mesh_core::rollout::Outcome;

use crate::scenario::Scenario;
use crate::simulated_mesh::event::{SimEvent, TimedEvent};
use crate::simulated_mesh::observation::Observation;
use crate::simulated_mesh::{SimulatedMesh, StepRefusal};

/// Maximum number of kinds of requests that are listed for one host. The rest share a row.
const MAX_REQUEST_KINDS: usize = 100;
/// Maximum number of unsimulated attempts that are reported for one component.
const MAX_GAPS: usize = 3;

/// The requests of one kind that a scripted host or broker got.
#[derive(Debug, Clone, Default, Serialize)]
pub struct Exchanges {
    /// Number of those that it answered or accepted.
    pub answered: u64,
    /// Number of the others, including failed attempts to connect.
    pub unanswered: u64,
    /// The start of the last one, as quoted text or in hex.
    pub last: String,
}

/// A piece of work that is judged by itself.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Task {
    /// A declaration, by its index in the scenario.
    Apply(usize),
    /// A load, by its index in the scenario.
    Load(usize),
    Subscription(Group),
    Timer(AppName, LocalName),
}

/// The outcomes of a task at one site.
#[derive(Debug, Clone, Default)]
pub(super) struct Tally {
    pub(super) tried: u64,
    pub(super) succeeded: u64,
    pub(super) last_error: Option<String>,
}

/// The event that shows the outcome of a step.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Awaited {
    Call(u64),
    Message(MessageId),
    /// The acknowledgement of a record by a node.
    Record(usize, RecordKey),
}

/// The work of a run.
#[derive(Debug, Default)]
pub(super) struct Work {
    /// By task and site.
    pub(super) tallies: BTreeMap<Task, BTreeMap<Option<String>, Tally>>,
    /// The steps under way, with their sites. Several may change the same record.
    awaited: BTreeMap<Awaited, Vec<(Task, Option<String>)>>,
    /// The last run of each timer, by node.
    timer_runs: BTreeMap<(usize, Task), TimerRun>,
    /// Number of messages that were published for each group.
    published: BTreeMap<Group, u64>,
    /// The index of each app's latest declaration.
    pub(super) declared: BTreeMap<AppName, usize>,
    /// The reason why a declaration's update has failed, by the node that has seen it.
    pub(super) failed_updates: BTreeMap<usize, BTreeMap<usize, UpdateFailure>>,
    /// The last line that each component has logged, which is its error if a call then fails.
    said: BTreeMap<ComponentId, String>,
    /// The error of each component's last failed call.
    pub(super) errors: BTreeMap<ComponentId, String>,
    /// The attempts of each component that could not be simulated.
    pub(super) gaps: BTreeMap<ComponentId, BTreeSet<String>>,
    /// The first socket operation of each component that no link grants.
    pub(super) denials: BTreeMap<ComponentId, String>,
    /// The last failure of each service, by the node that has it, until it runs there or on a node of the same site.
    pub(super) services: BTreeMap<(ComponentId, usize), String>,
    /// By host and kind of request.
    pub(super) outside: BTreeMap<String, BTreeMap<String, Exchanges>>,
}

impl Work {
    /// Counts a step that was made on the node `on`, or could not be made.
    pub(super) fn step(
        &mut self,
        task: Task,
        on: Option<usize>,
        begun: Result<Awaited, StepRefusal>,
        mesh: &SimulatedMesh,
    ) {
        let site = on.and_then(|number| mesh.labels_of(number)?.get(CellName::LABEL).cloned());
        let tally = self.tally(task.clone(), site.clone());
        tally.tried += 1;
        match begun {
            Ok(awaited) => self.awaited.entry(awaited).or_default().push((task, site)),
            Err(why) => tally.last_error = Some(why.to_string()),
        }
    }

    pub(super) fn see(&mut self, event: &TimedEvent, scenario: &Scenario) {
        match &event.what {
            SimEvent::Observed(observation) => self.observe(event.node, observation, scenario),
            SimEvent::Published { id, groups } => {
                for group in groups {
                    *self.published.entry(group.clone()).or_default() += 1;
                }
                self.end(&Awaited::Message(*id), None);
            }
            SimEvent::Acknowledged { key, .. } if !self.awaited.is_empty() => {
                self.end(&Awaited::Record(event.node, key.clone()), None);
            }
            // A refusal names no key, so it only explains the changes that are never acknowledged.
            SimEvent::EditRefused { why, .. } => {
                let here = self.awaited.iter().filter(
                    |(awaited, _)| matches!(awaited, Awaited::Record(on, _) if *on == event.node),
                );
                for (task, site) in here.flat_map(|(_, steps)| steps.clone()).collect::<Vec<_>>() {
                    self.tally(task, site).last_error = Some(why.clone());
                }
            }
            SimEvent::UpdateEnded { app, outcome } => self.update_ended(event.node, app, outcome),
            SimEvent::Said { component, text } => {
                self.said.insert(component.clone(), text.clone());
            }
            SimEvent::Ran { component, outcome: Err(kind), .. } => {
                let said = self.said.remove(component).filter(|_| *kind != ErrorKind::Deadline);
                self.errors.insert(component.clone(), said.unwrap_or_else(|| kind.to_string()));
            }
            _ => {}
        }
    }

    fn observe(&mut self, node: usize, observation: &Observation, scenario: &Scenario) {
        match observation {
            Observation::Call { call, failure } => self.end(&Awaited::Call(*call), failure.clone()),
            Observation::Delivery { group, failure } => {
                let (task, site) = subscription_of(group);
                self.handled(task, site, failure.clone());
            }
            Observation::Timers(report) => self.timers_ran(node, report, scenario),
            Observation::Exchange { host, request, content, is_answered } => {
                let kinds = self.outside.entry(host.clone()).or_default();
                let has_row = kinds.len() < MAX_REQUEST_KINDS || kinds.contains_key(request);
                let kind = if has_row { request.clone() } else { "(others)".into() };
                let exchanges = kinds.entry(kind).or_default();
                exchanges.answered += u64::from(*is_answered);
                exchanges.unanswered += u64::from(!is_answered);
                exchanges.last.clone_from(content);
            }
            Observation::Denied { component, what } => {
                self.denials.entry(component.clone()).or_insert_with(|| what.clone());
            }
            Observation::Service { component, failure: Some(why) } => {
                self.services.insert((component.clone(), node), why.clone());
            }
            Observation::Service { component, failure: None } => {
                let per = scenario
                    .versions_of(&component.app)
                    .find_map(|app| app.components.get(&component.name)?.per.as_ref());
                let site = |node: usize| scenario.nodes.get(node)?.labels.get(per?);
                self.services.retain(|(id, on), _| id != component || site(*on) != site(node));
            }
            Observation::Unsimulated { component, what } => {
                let gaps = self.gaps.entry(component.clone()).or_default();
                if gaps.len() < MAX_GAPS {
                    gaps.insert(what.clone());
                }
            }
        }
    }

    /// Adds the declared handlers that were never called, with the messages that were published for them in vain.
    pub(super) fn finish(&mut self, scenario: &Scenario) {
        for declared in self.declared.values().filter_map(|index| scenario.apps.get(*index)) {
            let app = &declared.app;
            let timers = app.timers.iter().map(|it| Task::Timer(app.name.clone(), it.name.clone()));
            let groups = app.subscriptions.iter().map(|it| it.group.clone());
            let groups = groups.map(|name| Task::Subscription(Group::new(app.name.clone(), name)));
            for task in timers.chain(groups) {
                self.tallies.entry(task).or_default();
            }
        }

        for (group, count) in &self.published {
            let (task, site) = subscription_of(group);
            if let Some(sites) = self.tallies.get_mut(&task) {
                let last_error = Some("no message has reached the subscriber".to_owned());
                sites.entry(site).or_insert(Tally { tried: *count, succeeded: 0, last_error });
            }
        }
    }

    /// Counts the runs that have ended. A node writes the same run several times.
    fn timers_ran(&mut self, node: usize, report: &TimerRuns, scenario: &Scenario) {
        for (name, run) in &report.timers {
            let per = scenario.versions_of(&report.app).find_map(|app| {
                let timer = app.timers.iter().find(|timer| timer.name == *name)?;
                app.components.get(&timer.component)?.per.as_ref()
            });
            let site = per.and_then(|label| report.sites.get(label).cloned());
            let task = Task::Timer(report.app.clone(), name.clone());

            let before = self.timer_runs.insert((node, task.clone()), run.clone());
            let is_new = before.as_ref().is_none_or(|before| before.began != run.began);
            let was_running = before.is_some_and(|it| it.ended.is_none() && !it.interrupted);
            // A run that lasts until the next one is never recorded as ended. Its successor tells how it went.
            if is_new && was_running && run.count > 1 {
                let failure =
                    (run.failed > 0).then(|| "it failed until it was due again".to_owned());
                self.handled(task.clone(), site.clone(), failure);
            }
            if run.ended.is_some() && (is_new || was_running) {
                self.handled(task, site, run.failure.clone());
            }
        }
    }

    fn update_ended(&mut self, node: usize, app: &AppName, outcome: &Outcome) {
        let Some(index) = self.declared.get(app) else { return };
        let by_node = self.failed_updates.entry(*index).or_default();
        match outcome {
            Outcome::WentBack(failure) | Outcome::Stopped(failure) => {
                by_node.insert(node, failure.clone());
            }
            Outcome::Done | Outcome::UnderWay => _ = by_node.remove(&node),
        }
    }

    fn handled(&mut self, task: Task, site: Option<String>, failure: Option<String>) {
        let tally = self.tally(task, site);
        tally.tried += 1;
        tally.end(failure);
    }

    fn end(&mut self, awaited: &Awaited, failure: Option<String>) {
        let Some(steps) = self.awaited.get_mut(awaited) else { return };
        // An earlier change may have been refused, or lost in a crash.
        let last = steps.pop();
        if steps.is_empty() {
            self.awaited.remove(awaited);
        }
        if let Some((task, site)) = last {
            self.tally(task, site).end(failure);
        }
    }

    fn tally(&mut self, task: Task, site: Option<String>) -> &mut Tally {
        self.tallies.entry(task).or_default().entry(site).or_default()
    }
}

impl Tally {
    fn end(&mut self, failure: Option<String>) {
        match failure {
            Some(why) => self.last_error = Some(why),
            None => self.succeeded += 1,
        }
    }
}

/// The task of a queue, and its site.
fn subscription_of(group: &Group) -> (Task, Option<String>) {
    let task = Task::Subscription(Group::new(group.app.clone(), group.name.clone()));
    (task, group.site.as_ref().map(|site| site.value().to_owned()))
}
