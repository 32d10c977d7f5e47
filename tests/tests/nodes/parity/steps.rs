//! A scenario as a sequence of steps for real processes. Its times give only the order, and the points at which the mesh
//! has settled.

use std::time::Duration;

use wattle_sim::Scenario;
use wattle_sim::scenario::{Fault, FaultKind, LoadKind, ScheduledLoad};
use wattle_sim::simulated_mesh::RequestPlan;

/// After a pause of this length, all requests have their responses and the mesh has settled.
pub(super) const SETTLE_TIME: Duration = Duration::from_secs(30);

#[derive(Debug, Clone, Copy)]
pub(super) enum Action<'a> {
    /// Sends the request with this index in the scenario's load.
    Request(usize),
    Begin(&'a Fault),
    End(&'a Fault),
    Finish,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Step<'a> {
    pub(super) at: Duration,
    pub(super) action: Action<'a>,
    /// Whether the step follows a pause of [`SETTLE_TIME`].
    pub(super) is_settled: bool,
}

impl Step<'_> {
    pub(super) fn compares_placement(&self) -> bool {
        self.is_settled && matches!(self.action, Action::Request(_) | Action::Finish)
    }
}

/// The steps that follow the declaration of the app, in order.
pub(super) fn of(scenario: &Scenario) -> Vec<Step<'_>> {
    let requests = scenario.load.iter().enumerate();
    let mut actions: Vec<_> = requests.map(|(i, load)| (load.start, Action::Request(i))).collect();
    for fault in &scenario.faults {
        actions.push((fault.at, Action::Begin(fault)));
        actions.extend(fault.ends().map(|at| (at, Action::End(fault))));
    }
    actions.push((scenario.run, Action::Finish));
    actions.sort_by_key(|(at, _)| *at);
    let mut previous = scenario.apps[0].at;
    let step = |(at, action)| {
        let pause = at - std::mem::replace(&mut previous, at);
        Step { at, action, is_settled: pause >= SETTLE_TIME }
    };
    actions.into_iter().map(step).collect()
}

/// The gateway and the plan of a single request.
pub(super) fn request(load: &ScheduledLoad) -> (usize, &RequestPlan) {
    match (&load.what, load.every, load.on.iter().collect::<Vec<_>>().as_slice()) {
        (LoadKind::Request(plan), None, [gateway]) => (*gateway, plan),
        _ => panic!("real nodes get only single requests, each at one node: {load:?}"),
    }
}

/// The nodes that are up and reach each other, according to the scenario.
pub(super) struct Connectivity<'a>(Vec<&'a Fault>);

impl<'a> Connectivity<'a> {
    /// The state just before the step at `at`.
    pub(super) fn before(scenario: &'a Scenario, at: Duration) -> Self {
        let is_active = |fault: &&Fault| fault.at < at && fault.ends().is_none_or(|end| at <= end);
        Self(scenario.faults.iter().filter(is_active).collect())
    }

    pub(super) fn is_up(&self, node: usize) -> bool {
        self.reaches(node, node)
    }

    pub(super) fn reaches(&self, one: usize, other: usize) -> bool {
        self.0.iter().all(|fault| match fault.what {
            FaultKind::Cut { .. } => fault.on.has(one) == fault.on.has(other),
            _ => !fault.on.has(one) && !fault.on.has(other),
        })
    }
}
