//! The nodes' actions as text: one line for each, or one for the same action at many sites.

use std::collections::BTreeSet;

use wattle_node_api::Names;

use super::placement::{Action, Step};
use crate::site::listed;

/// Maximum number of like actions on per-site instances that get a line each.
const MAX_SEPARATE: usize = 6;

/// The lines for `steps`, in which those of one component or provider are adjacent.
pub(super) fn lines(steps: &[Step], names: &Names) -> Vec<String> {
    let mut lines = Vec::new();
    for steps in steps.chunk_by(|one, other| one.of == other.of) {
        let mut left: Vec<&Step> = steps.iter().collect();
        while let Some(first) = left.first().copied() {
            let is_like = |step: &mut &Step| (step.action, &step.why) == (first.action, &first.why);
            let like: Vec<&Step> = left.extract_if(.., is_like).collect();
            let sites: BTreeSet<&str> =
                like.iter().filter_map(|step| step.site.as_deref()).collect();
            if like.len() <= MAX_SEPARATE || sites.len() < 2 {
                lines.extend(like.iter().map(|step| line(step, names)));
                continue;
            }
            let (Step { of, action, why, .. }, nodes, count) = (first, like.len(), sites.len());
            let (verb, sites) = (verb(*action), listed(sites.into_iter()));
            lines.push(format!("{of} {verb} {nodes} nodes at {count} sites ({sites}): {why}"));
        }
    }
    lines
}

fn line(Step { of, action, node, from, site, why }: &Step, names: &Names) -> String {
    let verb = match from {
        Some(from) => format!("moves from {} to", names.short(*from)),
        None => verb(*action).into(),
    };
    let site = site.as_ref().map(|site| format!(" at {site}")).unwrap_or_default();
    format!("{of} {verb} {}{site}: {why}", names.short(*node))
}

fn verb(action: Action) -> &'static str {
    match action {
        Action::Start => "starts on",
        Action::Stop => "stops on",
        Action::Change => "changes on",
        Action::Move => "moves to",
        Action::Stay => "stays on",
        Action::Replicate => "gets a replica on",
        Action::Hold => "gets its home on",
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use wattle_contracts::id::{Digest, Labels, NodeId};
    use wattle_contracts::manifest::Manifest;
    use wattle_mesh_core::placement::Candidate;

    use super::*;
    use crate::deploy::Plan;
    use crate::plan::placement::steps;

    /// The plan of a new chain whose shops have two tills each, with one more till that has no cell.
    fn planned(shops: usize, replicas: &str) -> (Vec<String>, Vec<String>) {
        let text = format!(
            "app = \"chain\"\n[component.till]\nsource = \"till\"\nper = \"cell\"\nreplicas = {replicas}\n"
        );
        let manifest = Manifest::parse("app.toml", &text).unwrap();
        let cell = |till: usize| Labels::from([("cell".into(), format!("s{:03}", till / 2))]);
        let labels: Vec<Labels> = (0..shops * 2).map(cell).chain([Labels::new()]).collect();
        let nodes = labels.iter().enumerate().map(|(number, labels)| Candidate {
            node: NodeId::from_bytes(*Digest::of(&number.to_be_bytes()).as_bytes()),
            labels,
        });
        let plan = Plan::new(None, &manifest, &BTreeMap::new());
        let (steps, unplaced) = steps(None, &manifest, &plan, &nodes.collect::<Vec<_>>());
        (lines(&steps, &Names::default()), unplaced.into_iter().map(|one| one.why).collect())
    }

    #[test]
    fn a_plan_names_the_nodes_of_a_few_sites_and_counts_those_of_many() {
        let (few, unplaced) = planned(2, "1");
        assert!(few.len() == 2 && few[1].ends_with(" at s001: it is new"), "{few:?}");
        assert!(
            unplaced.len() == 1 && unplaced[0].contains("lack the label `cell`"),
            "{unplaced:?}"
        );
        let (many, _) = planned(500, "\"all\"");
        let [many] = many.as_slice() else { panic!("{many:?}") };
        assert!(many.starts_with("chain/till starts on 1000 nodes at 500 sites (s000, "), "{many}");
        let (_, unplaced) = planned(500, "3");
        assert!(unplaced[0].contains("and 492 more: 1 of 3 replicas has no node"), "{unplaced:?}");
        assert!(planned(0, "1").1[0].contains("waits for its first site"));
    }
}
