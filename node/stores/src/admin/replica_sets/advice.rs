//! The commands with which an operator chooses the data of a `majority` store.

use std::cmp::Reverse;

use wattle_mesh_core::health::list;
use wattle_node_api::{ReplicaSet, StoreFork, last_write_text};

use super::judge::Judge;

/// Maximum number of names of forks that a message describes.
const MAX_FORKS: usize = 4;

impl Judge<'_> {
    /// The way to continue a store that has no quorum. It names only a take-over that would be accepted.
    pub(super) fn remedy(&self, set: &ReplicaSet) -> String {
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

        // A replica that got its data by a copy knows no time, and comes last.
        let mut rest: Vec<&StoreFork> = forks.iter().collect();
        rest.sort_by_key(|fork| Reverse(fork.last_write));
        for _ in 0..MAX_FORKS {
            let Some(first) = rest.first().copied() else { break };
            let (same, others): (Vec<&StoreFork>, Vec<&StoreFork>) =
                rest.iter().copied().partition(|fork| fork.kept_as == first.kept_as);
            all.extend(self.fork_advice(set, &same));
            rest = others;
        }
        if !rest.is_empty() {
            all.push(format!("{} more are set aside", rest.len()));
        }
        Some(all.join("; "))
    }

    /// Describes `forks` of one name. Each keeps its time, since one name can stand for different data.
    fn fork_advice(&self, set: &ReplicaSet, forks: &[&StoreFork]) -> Vec<String> {
        let Some(kept_as) = forks.first().map(|fork| &fork.kept_as) else { return Vec::new() };
        let instance = &self.group.instance;
        let places: Vec<String> = forks
            .iter()
            .map(|fork| format!("{} ({})", self.name(fork.node), last_write_text(fork.last_write)))
            .collect();
        let mut all = vec![format!("one is set aside as `{kept_as}` on {}", list(&places))];

        // Without a leader, it may be all that is left.
        if set.quorum {
            let site = instance.site_flag();
            all.push(format!("to keep the serving one: wattle store rm {kept_as}{site}"));
        }

        let usable = forks
            .iter()
            .map(|fork| fork.node)
            .find(|node| set.kept.iter().any(|copy| copy.node == *node && copy.name == *kept_as));
        if let Some(node) = usable {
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
