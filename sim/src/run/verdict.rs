//! The verdict on a run: whether its invariants held, its work got done, and its apps serve at the end.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::Serialize;
use wattle_contracts::id::{AppName, CellName, ComponentId, LabelCondition as _};
use wattle_contracts::record::{UpdateFailure, Version};
use wattle_mesh_core::health::{FindingLevel, ServiceState, SiteHealth};
use wattle_mesh_core::problems::ProblemKind;
use wattle_mesh_core::routes::Routes;

use super::record::with_names;
use super::work::{Tally, Task, Work};
use crate::oracle::RuleVerdict;
use crate::scenario::{LoadKind, Scenario, WorkName};
use crate::simulated_mesh::SimulatedMesh;

/// Number of attempts from which one site is judged by itself. Fewer may all have met a fault.
const MIN_SITE_ATTEMPTS: u64 = 3;

/// The result of a run, best first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum RunResult {
    /// Nothing went wrong but what the scenario expects.
    Passed,
    /// The simulator could not run something, so the run proves too little.
    Inconclusive,
    /// Something went wrong.
    Failed,
}

/// Something that went wrong in a run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Reason {
    /// Its effect on the result: `Passed` if the scenario expects it.
    pub result: RunResult,
    /// Its name, as `[expect]` takes it: `timer factory/poll at north`.
    pub name: String,
    /// The description.
    pub text: String,
}

/// The outcomes of a step, subscription or timer at all sites.
#[derive(Debug, Clone, Serialize)]
pub struct WorkCount {
    /// Its name.
    pub name: String,
    /// Number of attempts.
    pub tried: u64,
    /// Number of successes.
    pub succeeded: u64,
}

/// The verdict on a run.
#[derive(Debug, Clone, Serialize)]
pub struct Verdict {
    /// The worst result among the reasons.
    pub result: RunResult,
    /// The reasons, worst first.
    pub reasons: Vec<Reason>,
    /// The work that was judged.
    pub work: Vec<WorkCount>,
}

/// Collects the reasons of a verdict.
pub(super) struct Judge<'a> {
    scenario: &'a Scenario,
    mesh: &'a SimulatedMesh,
    work: &'a Work,
    has_code: bool,
    reasons: Vec<Reason>,
    /// The names of all failures, expected or not.
    failures: Vec<WorkName>,
    /// The apps of the handlers that never succeeded.
    apps_with_failed_work: BTreeSet<AppName>,
}

impl fmt::Display for RunResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Passed => "passed",
            Self::Inconclusive => "inconclusive",
            Self::Failed => "failed",
        })
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.result {
            RunResult::Passed => write!(f, "expected: {}: {}", self.name, self.text),
            result => write!(f, "{result}: {}: {}", self.name, self.text),
        }
    }
}

impl<'a> Judge<'a> {
    /// `has_code` tells whether real components have run.
    pub(super) fn new(
        scenario: &'a Scenario,
        mesh: &'a SimulatedMesh,
        work: &'a Work,
        has_code: bool,
    ) -> Self {
        Self {
            scenario,
            mesh,
            work,
            has_code,
            reasons: Vec::new(),
            failures: Vec::new(),
            apps_with_failed_work: BTreeSet::new(),
        }
    }

    /// The verdict. A run that `is_over` has reached its end; any other has stopped at a violation.
    pub(super) fn verdict(mut self, invariants: &[RuleVerdict], is_over: bool) -> Verdict {
        let mut work = Vec::new();
        if is_over {
            work = self.judge_tasks();
            self.judge_surroundings();
            self.judge_updates();
            self.judge_faults();
            self.work.declared.iter().for_each(|(app, index)| self.judge_app(app, *index));
            self.judge_expectations();
        }
        self.judge_invariants(invariants);

        let mut reasons = self.reasons;
        reasons.sort_by_key(|reason| std::cmp::Reverse(reason.result));
        let result = reasons.first().map_or(RunResult::Passed, |worst| worst.result);
        Verdict { result, reasons, work }
    }

    fn judge_tasks(&mut self) -> Vec<WorkCount> {
        let steps = (0..self.scenario.apps.len()).map(Task::Apply);
        let steps = steps.chain((0..self.scenario.load.len()).map(Task::Load));
        let tasks: BTreeSet<Task> = steps.chain(self.work.tallies.keys().cloned()).collect();
        let none = BTreeMap::new();
        let work = self.work;
        let judged = |task| self.judge_task(task, work.tallies.get(task).unwrap_or(&none));
        tasks.iter().filter_map(judged).collect()
    }

    fn judge_task(
        &mut self,
        task: &Task,
        sites: &BTreeMap<Option<String>, Tally>,
    ) -> Option<WorkCount> {
        let (name, handler) = self.describe(task)?;
        let all = Tally {
            tried: sites.values().map(|tally| tally.tried).sum(),
            succeeded: sites.values().map(|tally| tally.succeeded).sum(),
            // The attempts without a site sort first, and tell the least.
            last_error: sites.values().rev().find_map(|tally| tally.last_error.clone()),
        };
        let count =
            WorkCount { name: name.to_string(), tried: all.tried, succeeded: all.succeeded };

        // A handler that the scenario never calls only gets its row.
        if all.tried == 0 && matches!(task, Task::Subscription(_) | Task::Timer(..)) {
            return Some(count);
        }

        let named = || sites.iter().filter_map(|(site, tally)| Some((site.as_ref()?, tally)));
        if all.succeeded == 0 {
            let only =
                named().next().filter(|_| named().count() == 1).map(|(site, _)| site.clone());
            let name = WorkName { at: name.at.clone().or(only), ..name };
            self.never_succeeded(name, &all, handler.as_ref());
            return Some(count);
        }
        for (site, tally) in named() {
            if tally.succeeded == 0
                && tally.tried >= MIN_SITE_ATTEMPTS
                && !self.is_stray(task, handler.as_ref(), site)
            {
                let name = WorkName { at: Some(site.clone()), ..name.clone() };
                self.never_succeeded(name, tally, handler.as_ref());
            }
        }
        Some(count)
    }

    /// Whether a step that may use any node was made at a `site` without an instance of its per-site `handler`.
    fn is_stray(&self, task: &Task, handler: Option<&ComponentId>, site: &str) -> bool {
        let (Task::Load(index), Some(id)) = (task, handler) else { return false };
        let Scenario { load, nodes, .. } = self.scenario;
        let is_anywhere = load.get(*index).is_some_and(|load| load.on.len() == nodes.len());
        let spec = self.scenario.versions_of(&id.app).find_map(|app| app.components.get(&id.name));
        let Some(spec) = spec.filter(|spec| is_anywhere && spec.per.is_some()) else {
            return false;
        };
        !nodes.iter().any(|node| node.cell().as_str() == site && spec.on.matches(&node.labels))
    }

    /// The name of a task, and the component that does its work.
    fn describe(&self, task: &Task) -> Option<(WorkName, Option<ComponentId>)> {
        let scenario = self.scenario;
        let id = |app: &AppName, name| ComponentId::new(app.clone(), name);
        Some(match task {
            Task::Apply(index) => {
                let declared = scenario.apps.get(*index)?;
                (WorkName::new("apply", &declared.app.name).at_time(declared.at), None)
            }
            Task::Load(index) => {
                let load = scenario.load.get(*index)?;
                let handler = match &load.what {
                    LoadKind::Call(plan) => plan.from.clone().or_else(|| plan.to.clone()),
                    LoadKind::Request(plan) => {
                        let apps = scenario.apps.iter().map(|it| (&it.app, Version::LEAST));
                        Routes::new(apps).find(plan.host(), plan.path()).cloned()
                    }
                    LoadKind::Publish { .. } | LoadKind::Edit { .. } => None,
                };
                (load.name(), handler)
            }
            Task::Subscription(group) => {
                let mut all = scenario.versions_of(&group.app).flat_map(|app| &app.subscriptions);
                let handler = all.find(|spec| spec.group == group.name);
                let handler = handler.map(|spec| id(&group.app, spec.component.clone()));
                (WorkName::subscription(group), handler)
            }
            Task::Timer(app, name) => {
                let mut all = scenario.versions_of(app).flat_map(|app| &app.timers);
                let handler = all.find(|spec| spec.name == *name);
                let handler = handler.map(|spec| id(app, spec.component.clone()));
                (WorkName::new("timer", format_args!("{app}/{name}")), handler)
            }
        })
    }

    fn never_succeeded(&mut self, name: WorkName, tally: &Tally, handler: Option<&ComponentId>) {
        let why = tally.last_error.as_deref().unwrap_or("it was not acknowledged");
        let mut text = match tally.tried {
            0 => "it was never made: give it an earlier time, or make `run` longer".to_owned(),
            1 => format!("its only attempt failed: {why}"),
            tried => format!("all {tried} attempts failed: {why}"),
        };
        if let Some((id, error)) = handler.and_then(|id| self.work.errors.get_key_value(id))
            && !text.contains(error.as_str())
        {
            text += &format!("; the last error of {id}: {error}");
        }
        self.apps_with_failed_work.extend(handler.map(|id| id.app.clone()));
        self.fail(name, text, handler.is_some_and(|id| self.depends_on_gap(id)));
    }

    /// Whether `handler`, or anything that it calls, could not be simulated.
    fn depends_on_gap(&self, handler: &ComponentId) -> bool {
        let mut reached = BTreeSet::from([handler.clone()]);
        let mut next = vec![handler.clone()];
        while let Some(caller) = next.pop() {
            let links = self.scenario.versions_of(&caller.app).flat_map(|app| &app.links);
            for link in links.filter(|link| link.from == caller.name) {
                let callee = ComponentId::new(caller.app.clone(), link.to.clone());
                next.extend(reached.insert(callee.clone()).then_some(callee));
            }
        }

        // A real component can't decode the response of a stub.
        let stubs = &self.scenario.made_up;
        let is_real = self.has_code && !stubs.contains(handler);
        reached.iter().any(|id| self.has_gap(id) || is_real && stubs.contains(id))
    }

    /// Whether `component` has tried something that could not be simulated, and the scenario does not expect that.
    fn has_gap(&self, component: &ComponentId) -> bool {
        self.work.gaps.contains_key(component)
            && !self.scenario.expect.expects(&WorkName::new("component", component))
    }

    /// A component that ignores its errors would otherwise pass without having done its work.
    fn judge_surroundings(&mut self) {
        let work = self.work;
        for (component, gaps) in &work.gaps {
            let is_doubtful = self.has_gap(component);
            for what in gaps {
                self.fail(WorkName::new("component", component), what.clone(), is_doubtful);
            }
        }
        for (component, what) in &work.denials {
            self.fail(WorkName::new("component", component), what.clone(), false);
        }
        // A service that has moved on and runs is no failure.
        let services: BTreeMap<_, _> =
            work.services.iter().map(|((id, _), why)| (id, why)).collect();
        for (component, why) in services {
            let is_doubtful = self.depends_on_gap(component);
            self.fail(WorkName::new("component", component), why.clone(), is_doubtful);
        }

        let is_doubtful = work.gaps.keys().any(|component| self.has_gap(component));
        for (host, kinds) in &work.outside {
            if kinds.values().all(|exchanges| exchanges.answered == 0) {
                let text = "it was contacted, and never answered".to_owned();
                self.fail(WorkName::new("outside", host), text, is_doubtful);
            }
        }
    }

    fn judge_updates(&mut self) {
        let Self { scenario, mesh, work, .. } = *self;
        for (index, by_node) in &work.failed_updates {
            let Some(declared) = scenario.apps.get(*index) else { continue };
            let is_meant = |failure: &UpdateFailure| {
                mesh.number_of(failure.node).is_some_and(|number| declared.fails_on.has(number))
            };
            let Some(failure) = by_node.values().min_by_key(|failure| is_meant(failure)) else {
                continue;
            };
            let name = WorkName::new("update", &declared.app.name).at_time(declared.at);
            let text = format!("the new version has failed: {}", with_names(&failure.why, mesh));
            self.fail_app(&declared.app.name, name, text, is_meant(failure));
        }
    }

    fn judge_faults(&mut self) {
        for fault in self.scenario.faults.iter().filter(|fault| fault.at > self.scenario.run) {
            let text = "it never began: give it an earlier `at`, or make `run` longer".into();
            self.fail(WorkName::new("fault", &fault.text), text, false);
        }
    }

    /// Judges the app that the declaration `index` is the last of.
    fn judge_app(&mut self, app: &AppName, index: usize) {
        // Without gossip, no node knows what the others run.
        if !self.scenario.gossip {
            return;
        }
        let mesh = self.mesh;
        let view = |number: &usize| {
            let is_hub = mesh.mesh_state(*number).is_some_and(|node| !node.cell_plan().is_leaf);
            (is_hub, mesh.membership_view(*number).1)
        };
        let has_app =
            |number: &usize| mesh.machine(*number).is_some_and(|it| it.desired.app(app).is_some());
        let observers: Vec<usize> = (0..mesh.len()).filter(has_app).collect();
        let has_reason = self.apps_with_failed_work.contains(app);
        let troubles = |number: usize| {
            mesh.health(number, app, |health| {
                let sites = health.sites.iter();
                sites.filter_map(|site| Trouble::of(site, has_reason)).collect::<Vec<_>>()
            })
        };
        let Some(seen) = observers.iter().copied().max_by_key(view).and_then(troubles) else {
            let text = "no running node has it".to_owned();
            return self.fail_app(app, WorkName::new("app", app), text, false);
        };

        let fails_on =
            self.scenario.apps.get(index).map(|it| it.fails_on.clone()).unwrap_or_default();
        for mut trouble in seen {
            let site = trouble.site.clone();
            let is_there = |number: &usize| {
                let both = site.as_ref().zip(mesh.labels_of(*number));
                both.is_some_and(|((label, value), labels)| match labels.get(label) {
                    Some(own) => own == value,
                    None => label == CellName::LABEL && CellName::of(labels).as_str() == value,
                })
            };
            // A site that is still cut off tells its own state. One without a running node is the scenario's doing.
            if trouble.state == ServiceState::NoContact {
                let own = observers.iter().copied().find(is_there).and_then(troubles);
                let Some(own) = own.into_iter().flatten().find(|own| own.site == site) else {
                    continue;
                };
                trouble = own;
            }
            let is_meant = fails_on.iter().any(|number| is_there(&number));
            let name =
                WorkName { at: trouble.site.map(|(_, value)| value), ..WorkName::new("app", app) };
            let text = format!("it does not serve at the end: {}", trouble.text);
            self.fail_app(app, name, text, is_meant);
        }
    }

    fn judge_expectations(&mut self) {
        for expected in &self.scenario.expect.failures {
            if !self.failures.iter().any(|failure| expected.covers(failure)) {
                self.reasons.push(Reason {
                    result: RunResult::Failed,
                    name: expected.to_string(),
                    text: "[expect] lists it in `failures`, but nothing of that name has failed"
                        .into(),
                });
            }
        }
    }

    fn judge_invariants(&mut self, invariants: &[RuleVerdict]) {
        let mut tasks =
            self.work.tallies.keys().filter(|task| matches!(task, Task::Subscription(_)));
        let lacks_subscriber = tasks.any(|task| {
            self.describe(task).and_then(|(_, id)| id).is_some_and(|id| self.depends_on_gap(&id))
        });
        for invariant in invariants {
            let Some(breach) = invariant.breaches.first() else { continue };
            let is_doubtful = lacks_subscriber && invariant.oracle == "messages-kept";
            self.reasons.push(Reason {
                result: if is_doubtful { RunResult::Inconclusive } else { RunResult::Failed },
                name: format!("invariant {}", invariant.oracle),
                text: breach.text.clone(),
            });
        }
    }

    /// Adds a failure of `app`, which `is_meant` if the scenario causes it with `fails-on`.
    fn fail_app(&mut self, app: &AppName, name: WorkName, text: String, is_meant: bool) {
        if !is_meant {
            let has_gap = self.work.gaps.keys().any(|id| id.app == *app && self.has_gap(id));
            return self.fail(name, text, has_gap);
        }
        self.reasons.push(Reason { result: RunResult::Passed, name: name.to_string(), text });
        self.failures.push(name);
    }

    /// Adds a failure. If the simulator may be its cause, it is not even the one that the scenario expects.
    fn fail(&mut self, name: WorkName, text: String, is_doubtful: bool) {
        let result = if is_doubtful {
            RunResult::Inconclusive
        } else if self.scenario.expect.expects(&name) {
            RunResult::Passed
        } else {
            RunResult::Failed
        };
        self.reasons.push(Reason { result, name: name.to_string(), text });
        self.failures.push(name);
    }
}

/// A site at which an app does not serve.
struct Trouble {
    /// Its label and value.
    site: Option<(String, String)>,
    state: ServiceState,
    text: String,
}

impl Trouble {
    /// If the verdict `has_reason` that names a failed handler, it needs no second one.
    fn of(health: &SiteHealth<'_>, has_reason: bool) -> Option<Self> {
        let mut causes = health.findings.iter().filter(|it| it.level < FindingLevel::Warning);
        let worst = causes.find(|it| !has_reason || it.kind != Some(ProblemKind::HandlerFailing));
        if health.state.is_fine() || (worst.is_none() && health.state != ServiceState::NoContact) {
            return None;
        }
        let text = worst.map(|worst| match &worst.error {
            Some(error) => format!("{}: {error}", worst.text),
            None => worst.text.clone(),
        });
        Some(Self {
            site: health.site.map(|site| (site.label.into(), site.name.into())),
            state: health.state,
            text: text.unwrap_or_default(),
        })
    }
}
