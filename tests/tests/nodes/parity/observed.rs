//! The observations of a run that are compared.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use wattle_contracts::id::{ComponentId, Digest};
use wattle_contracts::record::Version;
use wattle_mesh_core::routes::Routes;
use wattle_sim::{RunOutcome, Scenario, SimulatedMesh};

use super::steps::{self, Connectivity};

/// The nodes that run each component or hold each store. Nodes that are down run nothing.
pub(super) type Placement = BTreeMap<ComponentId, BTreeSet<usize>>;

/// A response, without the texts of errors, which the simulator does not reproduce.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Response {
    /// Status 200, with the hash of the body.
    Success(Digest),
    /// Another status from the component.
    ComponentError(u16),
    /// A status from the gateway, which got no response from the component.
    GatewayError(u16),
}

impl Response {
    pub(super) fn new(status: u16, is_from_gateway: bool, body: &[u8]) -> Self {
        Self::with_digest(status, is_from_gateway, Digest::of(body))
    }

    fn with_digest(status: u16, is_from_gateway: bool, body: Digest) -> Self {
        match status {
            200 => Self::Success(body),
            _ if is_from_gateway => Self::GatewayError(status),
            _ => Self::ComponentError(status),
        }
    }

    fn is_success(self) -> bool {
        matches!(self, Self::Success(_))
    }
}

#[derive(Debug, Clone, Default)]
pub(super) struct Observed {
    /// By the request's index in the scenario's load.
    pub(super) responses: BTreeMap<usize, Response>,
    /// By the scenario's time: before each round of requests on a settled mesh, and at the end.
    pub(super) placements: BTreeMap<Duration, Placement>,
}

impl Observed {
    pub(super) fn simulated(scenario: &Scenario, outcome: &RunOutcome) -> Self {
        let responses = outcome.single_responses.iter().map(|(index, response)| {
            let is_from_gateway = response.body == Digest::of(b"");
            (*index, Response::with_digest(response.status, is_from_gateway, response.body))
        });
        let app = &scenario.apps[0].app;
        let placement = |at: Duration| {
            let mut placement = Placement::new();
            let ids = SimulatedMesh::ids_of(scenario.nodes.len());
            for (node, id) in ids.enumerate() {
                let is_up = Connectivity::before(scenario, at).is_up(node);
                let stores =
                    app.providers.iter().filter(|(_, spec)| is_up && spec.node == Some(id));
                let stores =
                    stores.map(|(name, _)| ComponentId::new(app.name.clone(), name.clone()));
                for component in outcome.placements[&at][node].iter().cloned().chain(stores) {
                    placement.entry(component).or_default().insert(node);
                }
            }
            (at, placement)
        };
        let compared = steps::of(scenario).into_iter().filter(steps::Step::compares_placement);
        Self {
            responses: responses.collect(),
            placements: compared.map(|step| placement(step.at)).collect(),
        }
    }

    /// One line for each response and each placement that is not the same in `other`.
    pub(super) fn differences(&self, other: &Self, scenario: &Scenario) -> Vec<String> {
        let mut lines = Vec::new();
        for (index, load) in scenario.load.iter().enumerate() {
            let (ours, theirs) = (self.responses.get(&index), other.responses.get(&index));
            if ours != theirs {
                let (gateway, plan) = steps::request(load);
                let (at, name, path) = (load.start, &scenario.nodes[gateway].name, plan.path());
                lines.push(format!("{at:?}: {path} on {name}: {ours:?}, and {theirs:?}"));
            }
        }
        let times: BTreeSet<_> = self.placements.keys().chain(other.placements.keys()).collect();
        for at in times {
            if self.placements.get(at) != other.placements.get(at) {
                let [ours, theirs] = [self, other].map(|side| side.placement_text(*at, scenario));
                lines.push(format!("{at:?}: placement: [{ours}], and [{theirs}]"));
            }
        }
        lines
    }

    pub(super) fn placement_text(&self, at: Duration, scenario: &Scenario) -> String {
        let parts = self.placements.get(&at).into_iter().flatten().map(|(id, nodes)| {
            let names: Vec<&str> = nodes.iter().map(|node| &*scenario.nodes[*node].name).collect();
            format!("{} on {}", id.name, names.join(" "))
        });
        parts.collect::<Vec<_>>().join(", ")
    }

    /// Number of requests that failed.
    pub(super) fn failed(&self) -> usize {
        self.responses.values().filter(|response| !response.is_success()).count()
    }

    /// Number of requests that succeeded although their gateway reached no node that ran their component at the start.
    pub(super) fn served_after_move(&self, scenario: &Scenario) -> usize {
        let routes = Routes::new(scenario.apps.iter().map(|app| (&app.app, Version::LEAST)));
        let (_, initial) = self.placements.first_key_value().unwrap();
        let needed_move = |index: usize| {
            let load = &scenario.load[index];
            let (gateway, plan) = steps::request(load);
            let hosts = &initial[routes.find(plan.host(), plan.path()).unwrap()];
            let connectivity = Connectivity::before(scenario, load.start);
            !hosts.iter().any(|host| connectivity.reaches(gateway, *host))
        };
        let responses = self.responses.iter();
        responses.filter(|(index, response)| response.is_success() && needed_move(**index)).count()
    }
}
