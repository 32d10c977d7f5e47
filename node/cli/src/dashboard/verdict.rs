//! The health of the mesh in one short sentence, which is the dashboard's headline, and the notices below it.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use wattle_contracts::id::{AppName, NodeId};
use wattle_mesh_core::health::list;
use wattle_node_api::{AppHealthInfo, HealthState, NodeInfo};

use super::sites::{CellSummary, is_sited};
use super::source::MeshState;

/// Maximum number of notices shown; the rest are counted.
const MAX_NOTICES: usize = 20;

/// The display names of nodes. A name that is not unique is followed by the cell, or else by the short id.
pub(super) type Called = BTreeMap<NodeId, String>;

type Cells<'a> = BTreeMap<&'a str, CellSummary>;

/// The headline and the notices below it.
#[derive(Debug, Serialize)]
pub(super) struct Verdict {
    level: Level,
    sentence: String,
    /// The machine failures that the apps survive.
    #[serde(skip_serializing_if = "Option::is_none")]
    survival: Option<String>,
    /// The notes about which nothing needs to be done.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    remarks: BTreeSet<String>,
    notices: Vec<Notice>,
    #[serde(skip_serializing_if = "Option::is_none")]
    more: Option<usize>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
enum Level {
    /// No action is needed.
    Good,
    /// No app fails, but something is wrong or has not started.
    Attention,
    /// No app is known to fail, but the state of a site is unknown.
    Unknown,
    /// At least one app fails.
    Bad,
}

/// One thing that needs an operator.
#[derive(Debug, Serialize)]
struct Notice {
    text: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    app: Option<AppName>,
    #[serde(skip_serializing_if = "Option::is_none")]
    node: Option<NodeId>,
}

/// Computes the display names of nodes.
pub(super) fn called(nodes: &[NodeInfo]) -> Called {
    let mut uses: BTreeMap<(&str, Option<&str>), usize> = BTreeMap::new();
    for node in nodes {
        let Some(name) = node.name.as_deref() else { continue };
        for cell in [None, Some(node.cell.as_str())] {
            *uses.entry((name, cell)).or_default() += 1;
        }
    }
    let called = |node: &NodeInfo| match node.name.as_deref() {
        Some(name) if uses.get(&(name, None)) == Some(&1) => name.to_owned(),
        Some(name) if uses.get(&(name, Some(node.cell.as_str()))) == Some(&1) => {
            format!("{name} ({})", node.cell)
        }
        Some(name) => format!("{name} {}", node.id.short()),
        None => node.id.short(),
    };
    nodes.iter().map(|node| (node.id, called(node))).collect()
}

impl Verdict {
    pub(super) fn of(state: &MeshState, called: &Called, cells: &Cells<'_>) -> Self {
        let mut notices = notices(state, called, cells);
        let more = notices.len().checked_sub(MAX_NOTICES).filter(|more| *more > 0);
        notices.truncate(MAX_NOTICES);
        let apps =
            state.apps.apps.iter().map(|app| Some((app.name.as_str(), app.health.as_ref()?)));
        let (level, sentence) = match apps.collect::<Option<Vec<_>>>() {
            Some(apps) => headline(&apps),
            None => (Level::Unknown, "This node is too old to report the health of apps.".into()),
        };
        let level =
            if level == Level::Good && !notices.is_empty() { Level::Attention } else { level };
        let notes = state.apps.apps.iter().flat_map(|app| &app.health).flat_map(|one| &one.notes);
        let remarks = notes.filter(|note| note.is_remark).map(ToString::to_string).collect();
        let survival = state.survival.clone().filter(|_| !state.apps.apps.is_empty());
        Self { level, sentence, survival, remarks, notices, more }
    }
}

/// The sentence about the apps in the worst state.
fn headline(apps: &[(&str, &AppHealthInfo)]) -> (Level, String) {
    let level = |health: &AppHealthInfo| match health.state {
        HealthState::Failing => Level::Bad,
        HealthState::NoContact => Level::Unknown,
        _ if health.needs_attention => Level::Attention,
        _ => Level::Good,
    };
    let at = |wanted| apps.iter().filter(|(_, health)| level(health) == wanted).collect::<Vec<_>>();
    let levels = [Level::Bad, Level::Unknown, Level::Attention, Level::Good];
    let Some((level, worst)) =
        levels.into_iter().map(|l| (l, at(l))).find(|(_, all)| !all.is_empty())
    else {
        return (Level::Good, "No app is declared yet.".into());
    };
    let names = list(&worst.iter().map(|(name, _)| *name).collect::<Vec<_>>());
    let sentence = match (worst.as_slice(), level) {
        ([(name, health)], _) => format!("The app {name} {}.", health.summary),
        (_, Level::Bad) => format!("The apps {names} fail."),
        (_, Level::Unknown) => {
            let sites = worst.iter().flat_map(|(_, health)| &health.sites);
            let silent = sites.filter(|site| site.state == HealthState::NoContact);
            let silent: BTreeSet<String> = silent.map(|site| site.title()).collect();
            format!("No contact with {}.", list(&Vec::from_iter(silent)))
        }
        (_, Level::Attention) => format!("The apps {names} need attention."),
        (all, Level::Good) => format!("All {} apps serve.", all.len()),
    };
    (level, sentence)
}

/// The problems that need an operator, and then the compilations, unless the table of sites has those.
fn notices(state: &MeshState, called: &Called, cells: &Cells<'_>) -> Vec<Notice> {
    let problems = state.problems.iter().filter(|problem| problem.needs_action());
    let problems = problems.map(|problem| Notice {
        text: format!("{}: {}", problem.text, problem.advice),
        app: problem.app.clone(),
        node: problem.node,
    });

    let has_table = is_sited(state, cells);
    let compiling = state.apps.compiling.iter().filter(|_| !has_table).map(|one| {
        let name = called.get(&one.node).cloned().unwrap_or_else(|| one.node.short());
        let text = format!("{name} is compiling {}", one.component);
        Notice { text, app: Some(one.component.app.clone()), node: None }
    });
    problems.chain(compiling).collect()
}

#[cfg(test)]
pub(super) mod tests {
    use serde_json::{Value, json};
    use wattle_contracts::id::PublisherKey;

    use super::*;

    pub(in crate::dashboard) fn id(number: u8) -> NodeId {
        NodeId::from_bytes([number; 32])
    }

    pub(in crate::dashboard) fn node(number: u8, name: &str, status: &str) -> Value {
        json!({
            "id": id(number), "name": name, "self": number == 1, "cell": "main", "told": false, "ambassador": false,
            "standing": status, "connected": true, "one_way": false, "sees": {}, "rtt_micros": 1234, "addresses": [],
            "found_by": "mdns", "labels": {"disk": name}, "version": "0.2.0", "runs": [], "busy": 0,
            "memory_bytes": 100 << 20,
        })
    }

    pub(in crate::dashboard) fn component(
        id: &str,
        replicas: u32,
        running: &[NodeId],
        on: &Value,
    ) -> Value {
        json!({
            "id": id, "digest": format!("sha256:{}", "0".repeat(64)), "publisher": PublisherKey::from_bytes([1; 32]),
            "replicas": replicas, "on": on, "placed": running, "running": running, "failing": {},
        })
    }

    pub(in crate::dashboard) fn state(
        nodes: &[Value],
        apps: &[(&str, Vec<Value>, Vec<Value>)],
    ) -> MeshState {
        let apps = apps.iter().map(|(name, components, providers)| {
            json!({"name": name, "components": components, "providers": providers, "http": []})
        });
        let apps = json!({"apps": apps.collect::<Vec<_>>()});
        let nodes = json!({"mesh": "mesh", "nodes": nodes, "differs": [], "renewers": []});
        let nodes: wattle_node_api::NodesReply = serde_json::from_value(nodes).unwrap();
        MeshState {
            problems: nodes.problems_of_machines(),
            nodes,
            apps: serde_json::from_value(apps).unwrap(),
            urls: BTreeMap::new(),
            survival: None,
        }
    }

    /// The headline about apps that have these states, each at the site of its own name.
    fn said(states: &[&str]) -> (Level, String) {
        let health = |(name, state): (&str, &&str)| -> AppHealthInfo {
            let (needs_attention, state) =
                (*state != "serving", state.replace("warning", "serving"));
            let site = json!({
                "label": "cell", "name": name, "state": state, "needs_attention": needs_attention, "versions": [],
                "waiting": 0, "parked": 0, "notes": [], "stores": {}, "nodes": [],
            });
            let health = json!({
                "state": state, "needs_attention": needs_attention, "summary": format!("is {state}"), "sites": [site],
                "notes": [], "waiting": 0, "parked": 0, "unlabelled": [],
            });
            serde_json::from_value(health).unwrap()
        };
        let all: Vec<_> = ["a", "b", "c"].into_iter().zip(states).map(health).collect();
        headline(&["a", "b", "c"].into_iter().zip(&all).collect::<Vec<_>>())
    }

    #[test]
    fn the_headline_is_about_the_apps_in_the_worst_state() {
        for (states, level, sentence) in [
            (&[][..], Level::Good, "No app is declared yet."),
            (&["serving", "serving"], Level::Good, "All 2 apps serve."),
            (&["serving", "starting"], Level::Attention, "The app b is starting."),
            (&["warning", "waiting"], Level::Attention, "The apps a and b need attention."),
            (&["no-contact", "warning", "no-contact"], Level::Unknown, "No contact with a and c."),
            (&["no-contact", "failing"], Level::Bad, "The app b is failing."),
            (&["failing", "failing", "serving"], Level::Bad, "The apps a and b fail."),
        ] {
            assert_eq!(said(states), (level, sentence.into()));
        }
    }

    #[test]
    fn a_node_that_reports_no_health_is_never_green() {
        let basket = component("shop/basket", 1, &[id(1)], &json!({}));
        let state = state(&[node(1, "a", "alive")], &[("shop", vec![basket], vec![])]);
        let verdict = Verdict::of(&state, &called(&state.nodes.nodes), &Cells::new());
        assert_eq!(verdict.level, Level::Unknown);
    }

    #[test]
    fn two_nodes_that_were_lost_together_do_not_vouch_for_each_other() {
        let lost = |number, name, other| {
            let mut node = node(number, name, "unreachable");
            (node["connected"], node["sees"]) =
                (json!(false), json!({ id(other).to_string(): "direct" }));
            node
        };
        let state = state(&[node(1, "a", "alive"), lost(2, "b", 3), lost(3, "c", 2)], &[]);
        let notices = notices(&state, &called(&state.nodes.nodes), &Cells::new());
        let mut said: Vec<&str> =
            notices.iter().filter_map(|it| it.text.split(": ").next()).collect();
        said.sort_unstable();
        assert_eq!(said, ["b at main can't be reached", "c at main can't be reached"]);
    }

    #[test]
    fn nodes_with_the_same_name_are_distinguished() {
        let state =
            state(&[node(1, "a", "alive"), node(2, "a", "alive"), node(3, "b", "alive")], &[]);
        let called: Vec<String> = called(&state.nodes.nodes).into_values().collect();
        assert!(
            called.contains(&"b".into()) && called.contains(&format!("a {}", id(2).short())),
            "{called:?}"
        );
    }
}
