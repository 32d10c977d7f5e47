//! The commands with which an operator chooses the data of a `majority` store.

use std::cmp::Reverse;

use wattle_mesh_core::health::list;
use wattle_node_api::{KeptCopyInfo, ReplicaRole, ReplicaSet, StoreFork, last_write_text};

use super::judge::Judge;

/// Maximum number of forks that a message describes.
const MAX_FORKS: usize = 4;

impl Judge<'_> {
    /// The way to continue a store that has no quorum. It names only a take-over that would be accepted.
    pub(super) fn remedy(&self, set: &ReplicaSet) -> String {
        let mut replicas = set.members.iter().filter(|one| one.role != ReplicaRole::Tiebreaker);
        if self.group.spec.keeps_office_copy()
            && replicas.all(|one| (self.is_gone)(one.node))
            && let Some(command) = self.group.instance.rebuild_command()
        {
            return format!("to continue on new machines, from the office's copy: {command}");
        }

        let command = self.group.instance.take_over_command();
        let can_serve = self.group.candidates(&[]).eligible(false).any(|node| node.is_alive);
        let first = if can_serve {
            ""
        } else {
            ", add a node with the labels of the store and its site, or give them to a node such as its tiebreaker, and then"
        };

        if set.has_whole_replica() {
            format!("to continue without the missing nodes{first}: {command}")
        } else if !set.kept.is_empty() {
            format!(
                "to continue without the missing nodes, from a copy that was set aside{first}: {command}"
            )
        } else if set.is_lost() {
            format!("to give up the missing nodes and all their data{first}: {command} --to NODE")
        } else {
            "no reachable replica is complete: start the other nodes, or see: wattle store check"
                .into()
        }
    }

    /// Extends the `problem` of a store by its `forks`, each with the commands that end it.
    pub(super) fn with_forks(
        &self,
        problem: Option<String>,
        set: &ReplicaSet,
        forks: &[StoreFork],
    ) -> Option<String> {
        if forks.is_empty() {
            return problem;
        }
        let instance = &self.group.instance;
        let mut all = Vec::from_iter(problem);
        all.push(format!("{instance} has more than one history"));
        all.extend(set.leader.map(|leader| {
            format!("one serves on {} ({})", self.name(leader), last_write_text(set.last_write))
        }));

        // The history that served last comes first. A replica that got its data by a copy knows no time.
        let mut rest: Vec<&StoreFork> = forks.iter().collect();
        rest.sort_by_key(|fork| {
            let epoch = usable_copy(set, fork).and_then(|copy| copy.log).map(|(epoch, ..)| epoch);
            Reverse((epoch, fork.last_write))
        });
        for _ in 0..MAX_FORKS {
            let Some(first) = rest.first().copied() else { break };
            let (same, others): (Vec<&StoreFork>, Vec<&StoreFork>) =
                rest.iter().copied().partition(|fork| is_same_data(set, first, fork));
            let namesakes = forks.iter().filter(|fork| fork.kept_as == first.kept_as).count();
            all.extend(self.fork_advice(set, &same, namesakes > same.len()));
            rest = others;
        }
        if !rest.is_empty() {
            all.push(format!("{} more are set aside", rest.len()));
        }
        Some(all.join("; "))
    }

    /// Describes `forks` of one name and history. If the name `is_ambiguous`, other nodes have other data under it.
    fn fork_advice(
        &self,
        set: &ReplicaSet,
        forks: &[&StoreFork],
        is_ambiguous: bool,
    ) -> Vec<String> {
        let Some(kept_as) = forks.first().map(|fork| &fork.kept_as) else { return Vec::new() };
        let instance = &self.group.instance;
        let places: Vec<String> = forks
            .iter()
            .map(|fork| format!("{} ({})", self.name(fork.node), last_write_text(fork.last_write)))
            .collect();
        let mut all = vec![format!("one is set aside as `{kept_as}` on {}", list(&places))];

        // Without a leader, it may be all that is left.
        if set.quorum {
            let command = format!("wattle store rm {kept_as}{}", instance.site_flag());
            let on_each = forks.iter().map(|fork| format!("{command} --on {}", fork.node.short()));
            let commands =
                if is_ambiguous { Vec::from_iter(on_each).join(" && ") } else { command };
            all.push(format!("to keep the serving one: {commands}"));
        }

        // Replicas of one history may have got different parts of it.
        let usable = forks.iter().filter_map(|fork| usable_copy(set, fork));
        if let Some(node) = usable.min_by_key(|copy| Reverse(copy.log)).map(|copy| copy.node) {
            let command = instance.take_over_command();
            let which = if forks.len() > 1 {
                format!(" to that on {}", self.name(node))
            } else {
                String::new()
            };
            all.push(format!("to switch{which}: {command} --from {kept_as} --to {}", node.short()));
        }
        all
    }
}

/// The data of `fork`, if its node has responded and the store could continue with it.
fn usable_copy<'a>(set: &'a ReplicaSet, fork: &StoreFork) -> Option<&'a KeptCopyInfo> {
    set.kept.iter().find(|copy| copy.node == fork.node && copy.name == fork.kept_as)
}

/// Whether two forks are known to be copies of one history under one name. Each node numbers its copies by itself.
fn is_same_data(set: &ReplicaSet, one: &StoreFork, other: &StoreFork) -> bool {
    let copies = usable_copy(set, one).zip(usable_copy(set, other));
    one == other
        || (one.kept_as == other.kept_as
            && copies.is_some_and(|(one, other)| one.has_history_of(other)))
}
