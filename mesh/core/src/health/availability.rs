//! Decides whether one instance of a component or provider can be called, regardless of its dependencies.

use wattle_contracts::id::ComponentId;
use wattle_contracts::record::ReplicationMode::Majority;
use wattle_contracts::wire::reasons::{Reason, awaits_model};

use super::FindingLevel::{Failure, Starting, Waiting, Warning};
use super::{HealthFinding, list};
use crate::deployment::{
    DataLocation, Deployment, ObservedNode, PartInstance, PartSpec, ReplicaTrouble,
};
use crate::membership::NodeStatus;
use crate::problems::ProblemKind::{
    AppFailing, DamagedData, MissingValue, NoMachine, StoreWithoutHome, StuckStarting,
};

/// The reason why `instance` can't be called; `None` if it can.
pub(super) fn obstacle(
    deployment: &Deployment<'_>,
    id: &ComponentId,
    spec: PartSpec<'_>,
    instance: &PartInstance<'_>,
) -> Option<HealthFinding> {
    let mut failing = instance.failing.iter().filter(|(node, _)| node.is_alive());
    let alive = instance.eligible.iter().filter(|node| node.is_alive()).count();
    match (spec, &instance.data) {
        (_, Some(DataLocation::On(home))) => match deployment.node(*home) {
            Some(node) if node.is_alive() => {
                let (_, error) = failing.find(|(node, _)| node.id == *home)?;
                Some(fails_on(id, node, error))
            }
            node => {
                let place = node.map_or_else(
                    || format!("{}, which can't be reached", home.short()),
                    |node| absent(&[node]),
                );
                let text = format!("the data of {id} is on {place}");
                Some(HealthFinding::new(Failure, AppFailing, text).of_part(id).for_lack_of([*home]))
            }
        },
        (_, Some(DataLocation::Replicated)) => {
            super::replicas::obstacle(id, deployment.part(id)?, instance)
        }
        (_, Some(DataLocation::Unusable(why))) => Some(unusable(id, why)),
        (PartSpec::Component(_), _) if instance.serving.iter().any(|node| node.is_alive()) => None,
        _ if instance.eligible.is_empty() => Some(no_machine(id, spec)),
        _ if alive == 0 => {
            let text = format!("{id} can only run on {}", absent(&instance.eligible));
            let nodes = instance.eligible.iter().map(|node| node.id);
            Some(HealthFinding::new(Failure, AppFailing, text).of_part(id).for_lack_of(nodes))
        }
        (_, Some(DataLocation::Undecided(Some(why)))) => Some(starting(id, why)),
        (PartSpec::Provider(_), None) => {
            let (node, error) = failing.next()?;
            (failing.count() + 1 >= alive).then(|| fails_on(id, node, error))
        }
        _ => match failing.next() {
            Some((node, error)) => Some(fails_on(id, node, error)),
            None if matches!(spec, PartSpec::Component(spec) if spec.may_sleep()) => None,
            None => Some(starting(id, format!("{id} is starting"))),
        },
    }
}

/// Whether the offline site of `node` could still call `instance` at its last word, although `node` reported `error`.
pub(super) fn has_offline_stand_in(
    spec: PartSpec<'_>,
    instance: &PartInstance<'_>,
    node: &ObservedNode<'_>,
    error: &str,
) -> bool {
    let is_up_there = |other: &&&ObservedNode<'_>| other.is_up_offline && other.cell == node.cell;
    let mut serving = instance.serving.iter().filter(is_up_there);
    let works = |replica: &&ObservedNode<'_>| {
        let mut troubles = instance.failing.iter().filter(|(of, _)| of.id == replica.id);
        troubles.all(|(_, why)| ReplicaTrouble::of(why).is_warning())
    };
    match (spec, &instance.data) {
        (PartSpec::Component(_), _) => serving.next().is_some(),
        (_, Some(DataLocation::Replicated)) => {
            ReplicaTrouble::of(error) != ReplicaTrouble::NoQuorum && serving.any(works)
        }
        (PartSpec::Provider(_), _) => false,
    }
}

/// The warning that a `caller` across an air gap needs one of `targets`, which are all on the observer's side.
pub(super) fn cut_off<'a>(
    deployment: &Deployment<'a>,
    (caller, node): (&ComponentId, &ObservedNode<'a>),
    targets: &[&ComponentId],
) -> Option<HealthFinding> {
    let is_near = |target: &ComponentId| {
        let part = deployment.part(target)?;
        let (_, instance) = part.instance_for(node)?;
        let nodes = match (&instance.data, part.spec) {
            (Some(DataLocation::On(home)), _) => return Some(!deployment.node(*home)?.is_offline),
            (Some(DataLocation::Replicated), _) if part.spec.replication()?.mode == Majority => {
                &instance.serving
            }
            (_, PartSpec::Component(_)) => &instance.eligible,
            _ => return None,
        };
        Some(!nodes.is_empty() && nodes.iter().all(|node| !node.is_offline))
    };
    let is_cut_off = node.is_offline && targets.iter().all(|target| is_near(target) == Some(true));
    let target = targets.first().filter(|_| is_cut_off)?;
    let text = format!("{caller} can't call {target} across the air gap");
    Some(HealthFinding::new(Warning, AppFailing, text))
}

/// The finding about a store that the records make unusable.
pub(super) fn unusable(id: &ComponentId, why: &str) -> HealthFinding {
    HealthFinding::new(Failure, StoreWithoutHome, why).of_part(id)
}

fn starting(id: &ComponentId, text: impl Into<String>) -> HealthFinding {
    HealthFinding::new(Starting, StuckStarting, text).of_part(id)
}

/// The finding about a part that no machine has the labels for.
pub(super) fn no_machine(id: &ComponentId, spec: PartSpec<'_>) -> HealthFinding {
    let on = Some(spec.on()).filter(|on| !on.is_empty()).map(ToString::to_string);
    let per = spec.per().map(|label| format!("a label `{label}`"));
    let needs: Vec<String> = on.into_iter().chain(per).collect();
    let text = format!("{id} waits for a machine with {}", needs.join(" and "));
    HealthFinding::new(Waiting, NoMachine, text).of_part(id)
}

/// The finding about a failure that `node` reports.
pub(super) fn fails_on(id: &ComponentId, node: &ObservedNode<'_>, error: &str) -> HealthFinding {
    let (level, kind, state) = match ReplicaTrouble::of(error) {
        ReplicaTrouble::Migrating => (Starting, StuckStarting, "is busy"),
        _ if awaits_model(error) => (Starting, StuckStarting, "waits for its model"),
        _ if Reason::LacksValue.matches(error) => (Waiting, MissingValue, "waits for a value"),
        ReplicaTrouble::Damaged => (Failure, DamagedData, "fails"),
        _ => (Failure, AppFailing, "fails"),
    };
    let text = format!("{id} {state} on {}", node.display_name());
    HealthFinding::new(level, kind, text).with_error(error).of_part(id).on_node(node.id)
}

/// `till-1, which can't be reached`.
pub(super) fn absent(nodes: &[&ObservedNode<'_>]) -> String {
    let names: Vec<String> = nodes.iter().map(|node| node.display_name()).collect();
    let state = match nodes {
        [node] if node.status == NodeStatus::Left => "has stopped",
        [_] if nodes.iter().all(|node| node.is_offline) => "is across an air gap",
        [_, ..] if nodes.iter().all(|node| node.is_offline) => "are across an air gap",
        _ => "can't be reached",
    };
    format!("{}, which {state}", list(&names))
}
