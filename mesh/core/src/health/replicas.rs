//! The findings about a replicated store.

use wattle_contracts::id::ComponentId;
use wattle_contracts::record::{Replication, StoreInstance, StoreSite};

use super::FindingLevel::{Failure, Warning};
use super::HealthFinding;
use super::availability::{absent, fails_on};
use crate::deployment::{DeployedPart, ObservedNode, PartInstance, Quorum, ReplicaTrouble};
use crate::membership::NodeStatus;
use crate::problems::ProblemKind::{DamagedData, LostRedundancy, NoQuorum};

/// The reason why the store can't be called; `None` if it can.
pub(super) fn obstacle<'a>(
    id: &ComponentId,
    part: &DeployedPart<'a>,
    instance: &PartInstance<'a>,
) -> Option<HealthFinding> {
    let reporting = |kinds: &[ReplicaTrouble]| {
        let mut failing = instance.failing.iter().copied();
        failing.find(|(node, why)| node.is_alive() && kinds.contains(&ReplicaTrouble::of(why)))
    };
    if Quorum::of(part, instance, ObservedNode::is_alive)?.holds(|_| true) {
        return reporting(&[ReplicaTrouble::Migrating, ReplicaTrouble::MigrationFailed])
            .map(|(node, why)| fails_on(id, node, why));
    }
    let no_quorum = |text: String| {
        let down = instance.serving.iter().filter(|node| !node.is_alive()).map(|node| node.id);
        HealthFinding::new(Failure, NoQuorum, text).of_part(id).for_lack_of(down)
    };
    if let Some((node, why)) = reporting(&[ReplicaTrouble::NoQuorum]) {
        let site = part.spec.per().and_then(|label| StoreSite::of(label, node.labels));
        let command = StoreInstance { store: id.clone(), site }.take_over_command();
        let text = format!("{id} has {why}; to continue without the missing nodes: {command}");
        return Some(no_quorum(text));
    }
    Some(match reporting(&[ReplicaTrouble::Damaged, ReplicaTrouble::Unusable]) {
        Some((node, why)) => fails_on(id, node, why),
        None => no_quorum(format!("the data of {id} is on {}", absent(&instance.serving))),
    })
}

/// The warnings about a store that serves, each with the node that it is about, if any.
pub(super) fn warnings<'a>(
    id: &ComponentId,
    part: &DeployedPart<'a>,
    instance: &PartInstance<'a>,
) -> Vec<(Option<&'a ObservedNode<'a>>, HealthFinding)> {
    let Some(replication) = part.spec.replication() else { return Vec::new() };
    let warning = |text: String| HealthFinding::new(Warning, LostRedundancy, text);
    let is_on_all = replication.replicas == Replication::ALL;
    let is_missed = |node: &&&ObservedNode<'_>| {
        !node.is_alive() && (!is_on_all || node.status != NodeStatus::Left)
    };
    let lost = instance.serving.iter().filter(is_missed).map(|node| {
        let text = format!("there are replicas on {}", absent(&[*node]));
        (Some(*node), warning(text).for_lack_of([node.id]))
    });
    let troubled = instance.failing.iter().filter(|(node, _)| node.is_alive());
    let troubled = troubled.map(|(node, why)| {
        let text = format!("the replica of {id} on {} needs attention", node.display_name());
        let finding = match ReplicaTrouble::warning_in(why) {
            Some(detail) => warning(format!("{id}: {detail}")),
            None if ReplicaTrouble::of(why) == ReplicaTrouble::Damaged => {
                HealthFinding::new(Warning, DamagedData, text).with_error(*why).on_node(node.id)
            }
            None => warning(text).with_error(*why),
        };
        (Some(*node), finding.of_part(id))
    });
    let (count, wanted) = (instance.serving.len(), replication.replicas as usize);
    let short = (count < wanted && !is_on_all).then(|| {
        let needs = if instance.eligible.len() < wanted { ": it needs more machines" } else { "" };
        (None, warning(format!("{id} has {count} of {wanted} replicas{needs}")).of_part(id))
    });
    lost.chain(troubled).chain(short).collect()
}
