//! How many replicas a component has whose number follows its load.
//!
//! There is no leader. Each node reports how busy a component is there ([`Meter`]), and computes the number from what all of
//! them report: the load of all replicas together, divided by how busy one is to be. Where nodes have heard the same, that is
//! the same number, and [`placement`](super::placement) makes replicas of it. Each side of a partition hears of its own load,
//! and runs what that needs.
//!
//! A higher number counts at once. A lower one counts once it has been enough for the whole cooldown, so a load that goes up
//! and down starts and stops nothing. Two thresholds with a gap between them would do that as well; but a load within the
//! gap leaves the number at what it was, which is not the same on a node that has just joined.

mod meter;

use std::collections::BTreeMap;

use wattle_contracts::id::{ComponentId, Digest, NodeId};
use wattle_contracts::record::{App, ComponentSpec, ReplicaRange};

pub use self::meter::{Meter, Sample};
use super::placement::Candidate;
use super::routing::carries;
use super::time::Time;

/// What is known of a component on a node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Report {
    /// Whether it runs there.
    pub is_running: bool,
    /// Whether it is assigned there and fails to start.
    pub is_failing: bool,
    /// How busy it is, in percent of the calls that it takes at once there; `None` where the node says nothing of that, as
    /// those of other cells. A node that does not run it may report calls that wait for it.
    pub busy_percent: Option<u32>,
}

/// The numbers of replicas, as one node computes them.
#[derive(Debug, Clone, Default)]
pub struct Scaling {
    components: BTreeMap<ComponentId, Scaled>,
    /// Whether this is more than the first look at what is declared.
    has_begun: bool,
}

/// Of one component.
#[derive(Debug, Clone)]
struct Scaled {
    digest: Digest,
    range: ReplicaRange,
    /// What the load needs, or needed until a while ago.
    needed: u32,
    /// Since when fewer are enough, and the most that were needed since then.
    calm: Option<(Time, u32)>,
    /// How many nodes may run it.
    nodes: u32,
}

impl Scaling {
    /// Takes over the load of the components of `apps`. The `candidates` are all nodes that are alive, and `report` is what
    /// is known of each.
    pub fn update<'a>(
        &mut self,
        now: Time,
        apps: impl Iterator<Item = &'a App>,
        candidates: &[Candidate<'_>],
        report: impl Fn(&ComponentId, NodeId) -> Report,
    ) {
        let mut before = std::mem::take(&mut self.components);
        for app in apps {
            for (name, spec) in &app.components {
                let Some(range) = &spec.range else { continue };
                let component = ComponentId::new(app.name.clone(), name.clone());
                let reports: Vec<Report> =
                    candidates.iter().map(|candidate| report(&component, candidate.node)).collect();
                let mut needed = needed(range, &reports);
                let known = before.remove(&component);
                // What is declared anew runs once in any case: whoever declares it is to know whether it can.
                let is_new =
                    known.as_ref().map_or(self.has_begun, |known| known.digest != spec.digest);
                // A component that can't start must not pass for one that sleeps.
                if is_new || reports.iter().any(|report| report.is_failing) {
                    needed = within(range, needed.max(1));
                }
                let scaled = match known {
                    Some(known) => known.follow(now, range, needed),
                    None => {
                        // A node that joins, or starts again, knows nothing of the load before: what runs was needed.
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

    /// On how many nodes a component is to run now.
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

    /// When a number may become lower although nothing else has changed, if at all.
    pub fn next_update(&self) -> Option<Time> {
        let ends = |scaled: &Scaled| Some(scaled.calm?.0.plus(scaled.range.cooldown()));
        self.components.values().filter_map(ends).min()
    }
}

impl Scaled {
    /// No more than there are nodes: what is missing is only what the range needs in any case.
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
            // What is needed now may be less still: that begins to count now.
            self.calm = (needed < most).then_some((now, needed));
            self.needed = most;
        }
        self
    }
}

/// The replicas that the reported load needs.
fn needed(range: &ReplicaRange, reports: &[Report]) -> u32 {
    let target = u64::from(range.target_percent.max(1));
    let load = |report: &Report| match (report.busy_percent, report.is_running) {
        (Some(percent), _) => u64::from(percent),
        // Of those that say nothing, each is taken for as busy as it is to be: it needs one replica, itself.
        (None, true) => target,
        (None, false) => 0,
    };
    let load: u64 = reports.iter().map(load).sum();
    within(range, u32::try_from(load.div_ceil(target)).unwrap_or(u32::MAX))
}

fn within(range: &ReplicaRange, number: u32) -> u32 {
    // Not `clamp`, which panics where a record has them the wrong way round.
    number.max(range.min).min(range.max)
}
