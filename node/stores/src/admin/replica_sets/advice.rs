//! The commands with which an operator chooses the data of a `majority` store.

use wattle_node_api::{ReplicaSet, StoreFork, last_write_text};

use super::judge::Judge;

/// Maximum number of forks that a message describes.
const MAX_FORKS: usize = 4;

impl Judge<'_> {
    /// The way to continue a store that has no quorum. It names only a take-over that would be accepted.
    pub(super) fn remedy(&self, set: &ReplicaSet) -> String {
        let command = self.group.instance.take_over_command();
        let can_serve = self.group.candidates(&[]).eligible(false).any(|node| node.is_alive);
        let first = if can_serve { "" } else { ", replace one (wattle up --replaces), and then" };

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

        for StoreFork { node, kept_as, last_write } in forks.iter().take(MAX_FORKS) {
            let last_write = last_write_text(*last_write);
            all.push(format!(
                "one is set aside as `{kept_as}` on {} ({last_write})",
                self.name(*node)
            ));
            // Without a leader, it may be all that is left.
            if set.quorum {
                let site = instance.site_flag();
                all.push(format!("to keep the serving one: wattle store rm {kept_as}{site}"));
            }
            if set.kept.iter().any(|copy| copy.node == *node && copy.name == *kept_as) {
                let command = instance.take_over_command();
                all.push(format!("to switch: {command} --from {kept_as} --to {}", node.short()));
            }
        }
        if forks.len() > MAX_FORKS {
            all.push(format!("{} more are set aside", forks.len() - MAX_FORKS));
        }
        Some(all.join("; "))
    }
}
