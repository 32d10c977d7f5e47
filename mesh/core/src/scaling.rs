//! Autoscaling: computes the replica count of a component from its load.
//!
//! There is no leader. Each node reports a component's local load ([`Meter`]), and computes the
//! count from all reports: the total load of all replicas, divided by the target load of one. Nodes
//! with the same reports get the same count, which [`placement`](super::placement) turns into
//! replicas. Each side of a partition sees its own load, and runs what that needs.
//!
//! A higher count applies at once. A lower one applies after it has been sufficient for the whole
//! cooldown, so a fluctuating load starts and stops nothing. Two thresholds with a gap between them
//! would do that too. But a load within the gap would keep the previous count, which differs on a
//! node that has just joined.

mod meter;

use std::collections::BTreeMap;

use wattle_contracts::id::{ComponentId, Digest, NodeId};
use wattle_contracts::record::{App, ComponentSpec, ReplicaRange};

pub use self::meter::{Meter, Sample};
use super::placement::Candidate;
use super::routing::carries;
use super::sites::OwnSite;
use super::time::Time;

/// The known state of a component on a node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ReplicaReport {
    /// Whether it runs there.
    pub is_running: bool,
    /// Whether it is assigned there and fails to start.
    pub is_failing: bool,
    /// Its load, in percent of its concurrency there; `None` if the node reports none, as for nodes
    /// of other cells. A node that does not run it may report calls that wait for it.
    pub busy_percent: Option<u32>,
}

/// The numbers of replicas, as one node computes them.
#[derive(Debug, Clone, Default)]
pub struct Scaling {
    components: BTreeMap<ComponentId, Scaled>,
    /// Whether the declarations have been processed before.
    has_begun: bool,
}

/// The scaling state of one component.
#[derive(Debug, Clone)]
struct Scaled {
    digest: Digest,
    range: ReplicaRange,
    /// The replica count that the load needs, or needed recently.
    needed: u32,
    /// The time since which fewer replicas have been enough, and the highest count needed since
    /// then.
    calm: Option<(Time, u32)>,
    /// Number of nodes that may run it.
    nodes: u32,
}

impl Scaling {
    /// Updates the replica counts of the components of `apps` from their load. `candidates` are all
    /// live nodes, and `report` returns a component's state on each.
    pub fn update<'a>(
        &mut self,
        now: Time,
        apps: impl Iterator<Item = &'a App>,
        candidates: &[Candidate<'_>],
        report: impl Fn(&ComponentId, NodeId) -> ReplicaReport,
    ) {
        let mut before = std::mem::take(&mut self.components);
        for app in apps {
            for (name, spec) in &app.components {
                let Some(range) = &spec.range else { continue };
                let component = ComponentId::new(app.name.clone(), name.clone());
                let site = OwnSite::of_component(spec);
                let at_site = candidates.iter().filter(|node| carries(node.labels, &site));
                let reports: Vec<ReplicaReport> =
                    at_site.map(|candidate| report(&component, candidate.node)).collect();
                let mut needed = needed(range, &reports);
                let known = before.remove(&component);
                // A newly declared component always runs once, so that its operator learns whether
                // it can.
                let is_new =
                    known.as_ref().map_or(self.has_begun, |known| known.digest != spec.digest);
                // A component that can't start must not pass for one that sleeps.
                if is_new || reports.iter().any(|report| report.is_failing) {
                    needed = within(range, needed.max(1));
                }
                let scaled = match known {
                    Some(known) => known.follow(now, range, needed),
                    None => {
                        // A node that joins or restarts does not know the earlier load, so it
                        // assumes that the running replicas were needed.
                        let running = reports.iter().filter(|report| report.is_running).count();
                        let running = u32::try_from(running).unwrap_or(u32::MAX);
                        let needed = within(range, needed.max(running));
                        Scaled {
                            digest: spec.digest,
                            range: range.clone(),
                            needed,
                            calm: None,
                            nodes: 0,
                        }
                    }
                };
                let may = candidates.iter().filter(|node| carries(node.labels, &spec.on)).count();
                let nodes = u32::try_from(may).unwrap_or(u32::MAX);
                self.components.insert(component, Scaled { digest: spec.digest, nodes, ..scaled });
            }
        }
        self.has_begun = true;
    }

    /// The current replica count of a component.
    pub fn replicas(&self, component: &ComponentId, spec: &ComponentSpec) -> u32 {
        match (&spec.range, self.components.get(component)) {
            (None, _) => spec.replicas,
            (Some(range), None) => range.min,
            (Some(_), Some(scaled)) => scaled.replicas(),
        }
    }

    /// The components whose number follows their load, and the number of each.
    pub fn numbers(&self) -> impl Iterator<Item = (&ComponentId, u32)> {
        self.components.iter().map(|(component, scaled)| (component, scaled.replicas()))
    }

    /// The next time at which a count may drop although nothing else has changed, if any.
    pub fn next_update(&self) -> Option<Time> {
        let ends = |scaled: &Scaled| Some(scaled.calm?.0.plus(scaled.range.cooldown()));
        self.components.values().filter_map(ends).min()
    }
}

impl Scaled {
    /// The count is capped at the number of nodes, so only the range's minimum can be reported as
    /// missing.
    fn replicas(&self) -> u32 {
        self.needed.min(self.nodes.max(self.range.min).max(1))
    }

    fn follow(mut self, now: Time, range: &ReplicaRange, needed: u32) -> Self {
        if self.range != *range {
            self.range = range.clone();
            self.needed = within(range, self.needed);
        }
        if needed >= self.needed {
            (self.needed, self.calm) = (needed, None);
            return self;
        }
        let (since, most) = self.calm.unwrap_or((now, needed));
        let most = most.max(needed);
        self.calm = Some((since, most));
        if now.since(since) >= range.cooldown() {
            // The current need may be lower still, and its cooldown starts now.
            self.calm = (needed < most).then_some((now, needed));
            self.needed = most;
        }
        self
    }
}

/// The replicas that the reported load needs.
fn needed(range: &ReplicaRange, reports: &[ReplicaReport]) -> u32 {
    let target = u64::from(range.target_percent.max(1));
    let load = |report: &ReplicaReport| match (report.busy_percent, report.is_running) {
        (Some(percent), _) => u64::from(percent),
        // A replica without a reported load is assumed to be at its target, so it needs exactly
        // itself.
        (None, true) => target,
        (None, false) => 0,
    };
    let load: u64 = reports.iter().map(load).sum();
    within(range, u32::try_from(load.div_ceil(target)).unwrap_or(u32::MAX))
}

fn within(range: &ReplicaRange, number: u32) -> u32 {
    // Not `clamp`, which panics if a record has the minimum above the maximum.
    number.max(range.min).min(range.max)
}
