//! The long call of each service replica: when it begins, and when it begins again (docs/internals/decisions/0091).
//!
//! Bounds: one entry for each service that has served on this node within [`MEMORY`].

use std::collections::BTreeMap;
use std::time::Duration;

use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::record::ComponentSpec;
use wattle_contracts::wire::reasons::Reason;

use super::updates::has_joined;
use super::{FIRST_RETRY_DELAY, ReconcileAction, ReconcileInputs, ReplicaStatus, ReplicaTable};
use crate::desired_state::{AppUpdate, Target};
use crate::routing::carries;
use crate::time::Time;
use crate::timers::JOIN_TIME;

/// Minimum time for which a service must run before its status is running.
pub const SERVICE_START_TIME: Duration = Duration::from_secs(1);

/// Length of a computation that keeps a new run from counting as running, since it may never end.
const LONG_COMPUTATION: Duration = Duration::from_millis(500);

/// Interval between two checks whether that computation has ended.
const COMPUTATION_CHECK_INTERVAL: Duration = Duration::from_millis(250);

const COMPUTING_ADVICE: &str =
    "unless its start only takes long, make its loop sleep or block on a socket";

/// Maximum delay of a restart.
const MAX_RESTART_DELAY: Duration = Duration::from_secs(30);

/// Time after which a running service's earlier ends are forgotten.
const STABLE_TIME: Duration = Duration::from_secs(60);

/// Maximum time by which a slow failure prolongs the proof of the next run.
const MAX_LOST_TIME: Duration = Duration::from_secs(5 * 60);

/// Number of ends in a row after which the replica is stopped, so that another node takes over.
const MAX_ENDS_IN_PLACE: u32 = 3;

/// Maximum time for which a new replica waits until the one that it replaces has stopped on another node.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(10);

/// Time for which a node that has just started, and has met only other sites, waits for the nodes of its own.
const NEIGHBOUR_TIMEOUT: Duration = Duration::from_secs(3);

/// Time for which a failing node leaves a service to its substitute. Each attempt to take it back interrupts it.
const SUBSTITUTE_TIME: Duration = Duration::from_secs(15 * 60);

/// Time for which the ends of a stopped replica are remembered.
const MEMORY: Duration = SUBSTITUTE_TIME.saturating_mul(2);

/// The services of one node.
#[derive(Debug, Default)]
pub(super) struct Services(BTreeMap<ComponentId, Service>);

/// One replica of a service.
#[derive(Debug)]
pub(super) struct Service {
    pub(super) spec: ComponentSpec,
    phase: Phase,
    /// The number of ends without a stable run between them.
    ends: u32,
    /// The reason for the last of them.
    why: String,
    /// The time that the last run has lost, unless it was stable. The next one may fail as slowly.
    lost: Duration,
    /// The time at which the next step changes something.
    due: Option<Time>,
}

#[derive(Debug, Clone, Copy)]
enum Phase {
    /// The replica serves, and waits for its turn. The first step sets the time.
    Ready(Option<Time>),
    Running {
        since: Time,
        is_proven: bool,
    },
    Ended(Time),
}

impl Services {
    /// Notes that a new instance of `id` serves, and returns its status if it is a service. An update may have fixed
    /// the cause of earlier ends without changing `spec`.
    pub(super) fn handle_served(
        &mut self,
        id: &ComponentId,
        spec: &ComponentSpec,
        is_update: bool,
    ) -> Option<ReplicaStatus> {
        let earlier = self.0.remove(id).filter(|earlier| earlier.spec == *spec && !is_update);
        if !spec.service {
            return None;
        }

        let (ends, why, lost) =
            earlier.map(|earlier| (earlier.ends, earlier.why, earlier.lost)).unwrap_or_default();
        let service =
            Service { spec: spec.clone(), phase: Phase::Ready(None), ends, why, lost, due: None };
        let status = service.unproven_status();
        self.0.insert(id.clone(), service);
        Some(status)
    }

    /// Notes that the run of `id`, if there is one, is stopped for a new instance.
    pub(super) fn handle_replaced(&mut self, now: Time, id: &ComponentId) {
        if let Some(service) = self.0.get_mut(id) {
            service.end(now, Duration::ZERO);
        }
    }

    /// Counts an end, and returns the service if it was running.
    pub(super) fn handle_ended(
        &mut self,
        now: Time,
        id: &ComponentId,
        why: String,
        lost: Duration,
    ) -> Option<&Service> {
        let service =
            self.0.get_mut(id).filter(|one| matches!(one.phase, Phase::Running { .. }))?;
        service.end(now, lost);
        service.ends = service.ends.saturating_add(1);
        service.why = why;
        Some(service)
    }

    /// Whether `id` has failed here, and is left to the nodes that have taken over.
    pub(super) fn has_substitute(
        &self,
        now: Time,
        inputs: &ReconcileInputs<'_>,
        id: &ComponentId,
    ) -> bool {
        self.0.get(id).is_some_and(|service| {
            matches!(service.phase, Phase::Ended(at) if now.since(at) < SUBSTITUTE_TIME)
                && service.keeps_failing()
                && is_covered(inputs, id, &service.spec)
        })
    }

    /// Begins the services that are due. `replicas` is the table after the actions so far. A service sets the status
    /// of its component only if `owns_status`.
    pub(super) fn step(
        &mut self,
        now: Time,
        inputs: &ReconcileInputs<'_>,
        replicas: &ReplicaTable,
        owns_status: impl Fn(&ComponentId) -> bool,
        out: &mut Vec<ReconcileAction>,
    ) {
        self.0.retain(|id, service| {
            service.due = None;
            if !replicas.serving.contains_key(id) {
                let ended = service.end(now, Duration::ZERO);
                return service.ends > 0 && now.since(ended) < MEMORY;
            }

            let status = match status_if_barred(inputs, &service.spec) {
                Some(status) => {
                    service.hold(id, out);
                    status
                }
                None => service.advance(now, inputs, id, out),
            };
            if owns_status(id) && replicas.statuses.get(id) != Some(&status) {
                out.push(ReconcileAction::SetStatus(id.clone(), status));
                out.push(ReconcileAction::CheckUpdates);
            }
            true
        });
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The time of the next step.
    pub(super) fn next_deadline(&self) -> Option<Time> {
        self.0.values().filter_map(|service| service.due).min()
    }
}

impl Service {
    /// Whether another node should try.
    pub(super) fn keeps_failing(&self) -> bool {
        self.ends >= MAX_ENDS_IN_PLACE
    }

    /// The delay after its last end, which doubles with each.
    pub(super) fn restart_delay(&self) -> Duration {
        let factor = 2_u32.saturating_pow(self.ends.saturating_sub(1));
        FIRST_RETRY_DELAY.saturating_mul(factor).min(MAX_RESTART_DELAY)
    }

    /// The description of its ends, for the operator. The count comes first, since an announcement cuts the text.
    pub(super) fn failure(&self) -> String {
        match self.ends {
            1 => format!("the service has ended: {}", self.why),
            ends => format!("the service has ended {ends} times in a row: {}", self.why),
        }
    }

    /// Begins its run if that is due, and returns its status.
    fn advance(
        &mut self,
        now: Time,
        inputs: &ReconcileInputs<'_>,
        id: &ComponentId,
        out: &mut Vec<ReconcileAction>,
    ) -> ReplicaStatus {
        let begins = match self.phase {
            Phase::Ready(since) => {
                let since = since.unwrap_or(now);
                self.phase = Phase::Ready(Some(since));
                Some(since.plus(start_delay(now, inputs, id, &self.spec)))
            }
            Phase::Ended(at) => Some(at.plus(self.restart_delay())),
            Phase::Running { .. } => None,
        };
        if begins.is_some_and(|at| at <= now) {
            self.phase = Phase::Running { since: now, is_proven: false };
            out.push(ReconcileAction::RunService(id.clone()));
        }

        self.due = self.proven_at().or(begins).filter(|at| now < *at);
        match self.due {
            Some(_) => self.unproven_status(),
            None => self.prove(now, (inputs.computing_time)(id)),
        }
    }

    /// Stops its run, and lets it wait like a new replica.
    fn hold(&mut self, id: &ComponentId, out: &mut Vec<ReconcileAction>) {
        if matches!(self.phase, Phase::Running { .. }) {
            out.push(ReconcileAction::StopService(id.clone()));
        }
        self.phase = Phase::Ready(None);
    }

    /// The time from which it counts as running. The wait grows with the delay, so that a crash loop never looks healthy.
    fn proven_at(&self) -> Option<Time> {
        let Phase::Running { since, .. } = self.phase else { return None };
        let wait = self.restart_delay().saturating_mul(2).max(SERVICE_START_TIME);
        Some(since.plus(self.lost).plus(wait))
    }

    /// The status of a run that has lasted long enough. One that spins looks the same until its time limit ends it, so
    /// it must be seen outside of a long computation once.
    fn prove(&mut self, now: Time, computing_time: Duration) -> ReplicaStatus {
        if let Phase::Running { is_proven, .. } = &mut self.phase {
            *is_proven |= computing_time < LONG_COMPUTATION;
            if *is_proven {
                return ReplicaStatus::Running;
            }
        }

        self.due = Some(now.plus(COMPUTATION_CHECK_INTERVAL));
        // An update waits for a retry, so a start that only takes long is not rolled back.
        match self.ends {
            0 => ReplicaStatus::Retrying(Reason::StillComputing.with(COMPUTING_ADVICE)),
            _ => self.unproven_status(),
        }
    }

    fn unproven_status(&self) -> ReplicaStatus {
        if self.ends == 0 { ReplicaStatus::Starting } else { ReplicaStatus::Failed(self.failure()) }
    }

    /// Notes that it no longer runs, and returns since when. The time that it has `lost` does not make a run stable.
    fn end(&mut self, now: Time, lost: Duration) -> Time {
        match self.phase {
            Phase::Ended(at) => return at,
            Phase::Running { since, .. }
                if now.since(since).saturating_sub(lost) >= STABLE_TIME =>
            {
                (self.ends, self.lost) = (0, Duration::ZERO);
            }
            Phase::Running { .. } => self.lost = lost.min(MAX_LOST_TIME),
            Phase::Ready(_) => {}
        }
        self.phase = Phase::Ended(now);
        now
    }
}

/// The time for which a new replica of `id` waits, because another node runs the service or may do so.
fn start_delay(
    now: Time,
    inputs: &ReconcileInputs<'_>,
    id: &ComponentId,
    spec: &ComponentSpec,
) -> Duration {
    if !has_joined(now, inputs.nodes, inputs.is_only_member) || is_covered(inputs, id, spec) {
        return HANDOVER_TIMEOUT;
    }
    let may_miss_neighbours = now.elapsed() < JOIN_TIME
        && neighbours(inputs, spec).next().is_none()
        && !(inputs.is_only_member)();
    if may_miss_neighbours { NEIGHBOUR_TIMEOUT } else { Duration::ZERO }
}

/// The status of a replica whose service must not run on this node.
fn status_if_barred(inputs: &ReconcileInputs<'_>, spec: &ComponentSpec) -> Option<ReplicaStatus> {
    // A member runs it in this node's place, and the two will never meet again.
    if inputs.is_shut_out {
        let why = "this node was revoked, so it runs no service: stop it with wattle node leave";
        return Some(ReplicaStatus::Failed(why.into()));
    }
    // A closed site keeps the replica for its messages and links. New work would keep the site from ever finishing.
    (inputs.desired.is_in_closed_site() && spec.per.is_some()).then_some(ReplicaStatus::Running)
}

/// Whether `id` is a service that stays at its previous version here, and the new one runs elsewhere in its place.
/// Other components keep both versions until the new one is healthy.
pub(super) fn is_superseded(inputs: &ReconcileInputs<'_>, id: &ComponentId) -> bool {
    let Some((spec, update)) = on_trial(inputs, id) else { return false };
    if update.takes(&id.name) {
        return false;
    }

    let (new, previous): (Vec<_>, Vec<_>) =
        others(inputs, id, spec).partition(|node| runs_new_version(inputs, id, *node));
    // An order among the previous replicas, or each would stop for the others.
    let serves = inputs.replicas.serving.contains_key(id);
    let staying = previous.iter().filter(|node| !serves || **node < inputs.nodes.me()).count();
    !new.is_empty() && new.len() + staying >= replica_count(spec)
}

/// Whether `id` is a service whose new version has reached a node that is no pilot. The placement alone decides from
/// then on, or a pilot's replica would be one too many.
pub(super) fn has_left_pilots(inputs: &ReconcileInputs<'_>, id: &ComponentId) -> bool {
    let Some((spec, update)) = on_trial(inputs, id) else { return false };
    let selectors = || update.update().into_iter().flat_map(|one| [&one.only, &one.pilots]);
    let is_pilot = |node| {
        inputs.nodes.get(node).is_some_and(|node| {
            selectors().any(|selector| !selector.is_empty() && carries(node.labels, selector))
        })
    };
    others(inputs, id, spec).any(|node| runs_new_version(inputs, id, node) && !is_pilot(node))
}

/// The version in force and the update of `id`, if it is a service on trial.
fn on_trial<'a>(
    inputs: &ReconcileInputs<'a>,
    id: &ComponentId,
) -> Option<(&'a ComponentSpec, &'a AppUpdate)> {
    let desired = inputs.desired;
    let update = desired.update(&id.app).filter(|_| desired.is_on_trial(id))?;
    let Ok(Target::Component(spec)) = desired.target(id) else { return None };
    spec.service.then_some((spec, update))
}

fn runs_new_version(inputs: &ReconcileInputs<'_>, id: &ComponentId, node: NodeId) -> bool {
    let announced = inputs.nodes.get(node).and_then(|node| node.runs.components.get(id));
    announced.is_some() && announced == inputs.desired.wanted_declaration(id).as_ref()
}

/// Whether other nodes run all the replicas that `id` should have.
fn is_covered(inputs: &ReconcileInputs<'_>, id: &ComponentId, spec: &ComponentSpec) -> bool {
    others(inputs, id, spec).count() >= replica_count(spec)
}

/// The other nodes that run `id`, at this node's site if it has replicas for each.
fn others(
    inputs: &ReconcileInputs<'_>,
    id: &ComponentId,
    spec: &ComponentSpec,
) -> impl Iterator<Item = NodeId> {
    let nodes = inputs.nodes;
    neighbours(inputs, spec).filter(move |node| nodes.runs(*node, id))
}

/// The other nodes, at this node's site if `spec` has replicas for each.
fn neighbours(inputs: &ReconcileInputs<'_>, spec: &ComponentSpec) -> impl Iterator<Item = NodeId> {
    let nodes = inputs.nodes;
    let site = move |node| nodes.get(node)?.labels.get(spec.per.as_ref()?);
    nodes.ids().filter(move |node| *node != nodes.me() && site(*node) == site(nodes.me()))
}

fn replica_count(spec: &ComponentSpec) -> usize {
    usize::try_from(spec.replicas).unwrap_or(usize::MAX).max(1)
}
