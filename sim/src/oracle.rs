//! Oracles: invariants that must hold under any fault. Each oracle sees every event, inspects the mesh
//! periodically and at the end, and reports violations. Each has its own file.

mod both_sides;
mod bounds;
mod calls_once;
mod converge;
mod deadlines;
mod deletes_stay;
mod messages_kept;
mod messages_once;
mod no_failed_version;
mod no_false_death;
mod one_per_site;
mod one_version;
mod placement;
mod records_kept;
mod timers_once;

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Serialize;
use wattle_mesh_core::time::Time;

use crate::scenario::Scenario;
use crate::simulated_mesh::SimulatedMesh;
use crate::simulated_mesh::event::TimedEvent;

/// The names of all oracles.
pub const NAMES: [&str; 15] = [
    "converge",
    "records-kept",
    "deletes-stay",
    "messages-kept",
    "messages-once",
    "calls-once",
    "timers-once",
    "deadlines",
    "both-sides",
    "placement",
    "one-version",
    "one-per-site",
    "no-failed-version",
    "no-false-death",
    "bounds",
];

/// Maximum number of violations reported per oracle.
const MAX_REPORTED_BREACHES: usize = 20;

/// The context that an oracle receives with each event.
pub struct Scene<'a> {
    /// The mesh.
    pub mesh: &'a mut SimulatedMesh,
    /// The scenario being run.
    pub scenario: &'a Scenario,
    /// The time since which no fault that causes delays is active, or `None` while one is.
    pub calm: Option<Time>,
    /// The time since which no fault that can make live nodes appear dead is active.
    pub whole: Option<Time>,
    /// The time since which each node is up.
    pub up: &'a [Option<Time>],
}

impl Scene<'_> {
    /// Whether no fault has caused delays for at least `time`.
    fn is_calm_for(&self, time: Duration) -> bool {
        self.calm.is_some_and(|since| self.mesh.now() >= since.plus(time))
    }

    /// The nodes of each site, up or down, by the value of the label `per`. Without a label, the connected nodes are one
    /// site, and so is each offline cell.
    fn sites(&self, per: Option<&str>) -> BTreeMap<String, Vec<usize>> {
        let mut sites = BTreeMap::<String, Vec<usize>>::new();
        for number in 0..self.mesh.len() {
            if let Some(site) = self.site_of(number, per) {
                sites.entry(site).or_default().push(number);
            }
        }
        sites
    }

    /// The site of a node; `None` if it lacks the label `per`.
    fn site_of(&self, number: usize, per: Option<&str>) -> Option<String> {
        let Some(label) = per else {
            let offline = self.scenario.couriers.iter().find(|courier| courier.nodes.has(number));
            return Some(offline.map(|courier| courier.site.to_string()).unwrap_or_default());
        };
        self.mesh.labels_of(number)?.get(label).cloned()
    }

    /// The honest nodes that have been up for at least `time`.
    fn steady(&self, time: Duration) -> Vec<usize> {
        let now = self.mesh.now();
        let is_steady = |since: &Option<Time>| since.is_some_and(|since| now >= since.plus(time));
        let steady = self.up.iter().enumerate().filter(|(_, since)| is_steady(since));
        let steady = steady.map(|(number, _)| number);
        steady.filter(|number| !self.mesh.is_hostile(*number)).collect()
    }
}

/// A violation of an invariant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Breach {
    /// The oracle that found it.
    pub oracle: &'static str,
    /// The time, in virtual microseconds since the run began.
    pub at_micros: u64,
    /// The node on which it happened.
    pub node: usize,
    /// Another node involved.
    pub other: Option<usize>,
    /// The description.
    pub text: String,
}

/// The findings of an oracle.
#[derive(Debug, Default)]
pub(crate) struct OracleFindings {
    /// Number of times that the invariant was checked.
    checked: u64,
    breaches: Vec<(Time, usize, Option<usize>, String)>,
}

impl OracleFindings {
    fn checked(&mut self) {
        self.checked += 1;
    }

    fn breach(&mut self, at: Time, node: usize, other: Option<usize>, text: String) {
        let is_known = self.breaches.iter().any(|(_, n, _, known)| *n == node && *known == text);
        if self.breaches.len() < MAX_REPORTED_BREACHES && !is_known {
            self.breaches.push((at, node, other, text));
        }
    }
}

/// A check of one invariant.
pub(crate) trait Oracle {
    /// One of [`NAMES`].
    fn name(&self) -> &'static str;

    /// The invariant, as a sentence.
    fn promise(&self, scenario: &Scenario) -> String;

    /// Observes an event.
    fn see(&mut self, _event: &TimedEvent, _scene: &mut Scene<'_>) {}

    /// Inspects the mesh. Called periodically.
    fn look(&mut self, _scene: &mut Scene<'_>) {}

    /// Runs the final checks at the end of the run.
    fn end(&mut self, _scene: &mut Scene<'_>) {}

    fn findings(&self) -> &OracleFindings;
}

/// The result of one oracle.
#[derive(Debug, Clone, Serialize)]
pub struct RuleVerdict {
    /// The oracle.
    pub oracle: &'static str,
    /// The invariant, as a sentence.
    pub promise: String,
    /// Number of times that the invariant was checked.
    pub checked: u64,
    /// The violations found.
    pub breaches: Vec<Breach>,
}

/// The oracles of one run.
pub(crate) struct Jury(Vec<Box<dyn Oracle>>);

impl Jury {
    /// Creates all oracles except those that the scenario turns off.
    pub(crate) fn new(scenario: &Scenario) -> Self {
        let all: Vec<Box<dyn Oracle>> = vec![
            Box::<converge::Converge>::default(),
            Box::<records_kept::RecordsKept>::default(),
            Box::<deletes_stay::DeletesStay>::default(),
            Box::<messages_kept::MessagesKept>::default(),
            Box::<messages_once::MessagesOnce>::default(),
            Box::<calls_once::CallsOnce>::default(),
            Box::<timers_once::TimersOnce>::default(),
            Box::<deadlines::Deadlines>::default(),
            Box::<both_sides::BothSides>::default(),
            Box::<placement::Placement>::default(),
            Box::<one_version::OneVersion>::default(),
            Box::<one_per_site::OnePerSite>::default(),
            Box::<no_failed_version::NoFailedVersion>::default(),
            Box::<no_false_death::NoFalseDeath>::default(),
            Box::<bounds::Bounds>::default(),
        ];
        let is_asked =
            |oracle: &dyn Oracle| !scenario.expect.off.iter().any(|o| o == oracle.name());
        Self(all.into_iter().filter(|oracle| is_asked(&**oracle)).collect())
    }

    pub(crate) fn see(&mut self, event: &TimedEvent, scene: &mut Scene<'_>) {
        self.0.iter_mut().for_each(|oracle| oracle.see(event, scene));
    }

    pub(crate) fn look(&mut self, scene: &mut Scene<'_>) {
        self.0.iter_mut().for_each(|oracle| oracle.look(scene));
    }

    pub(crate) fn end(&mut self, scene: &mut Scene<'_>) {
        self.0.iter_mut().for_each(|oracle| oracle.end(scene));
    }

    /// Number of violations found so far.
    pub(crate) fn breaches(&self) -> usize {
        self.0.iter().map(|oracle| oracle.findings().breaches.len()).sum()
    }

    pub(crate) fn verdicts(&self, scenario: &Scenario) -> Vec<RuleVerdict> {
        let verdict = |oracle: &dyn Oracle| {
            let breach = |(at, node, other, text): &(Time, usize, Option<usize>, String)| Breach {
                oracle: oracle.name(),
                at_micros: u64::try_from(at.elapsed().as_micros()).unwrap_or(u64::MAX),
                node: *node,
                other: *other,
                text: text.clone(),
            };
            let findings = oracle.findings();
            RuleVerdict {
                oracle: oracle.name(),
                promise: oracle.promise(scenario),
                checked: findings.checked,
                breaches: findings.breaches.iter().map(breach).collect(),
            }
        };
        self.0.iter().map(|oracle| verdict(&**oracle)).collect()
    }
}
