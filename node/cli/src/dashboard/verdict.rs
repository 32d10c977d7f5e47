//! The health of the mesh in a sentence or two: the dashboard's headline.

use std::collections::BTreeMap;

use serde::Serialize;
use wattle_contracts::id::{AppName, NodeId};
use wattle_contracts::wire::reasons::Reason;
use wattle_mesh_core::routing::carries;
use wattle_node_api::{AppInfo, ComponentInfo, MemberStatus, NodeInfo};

use super::reach::{Cut, Reached};
use super::source::MeshState;

/// Maximum number of notices shown; the rest are counted.
const MAX_NOTICES: usize = 20;

/// Maximum number of names in a sentence.
const MAX_NAMES: usize = 3;

/// The display names of nodes. A name that is not unique is followed by the short id.
pub(super) type Called = BTreeMap<NodeId, String>;

/// The headline and the notices below it.
#[derive(Debug, Serialize)]
pub(super) struct Verdict {
    level: Level,
    sentence: String,
    notices: Vec<Notice>,
    #[serde(skip_serializing_if = "Option::is_none")]
    more: Option<usize>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
enum Level {
    /// No action is needed.
    Good,
    /// All apps are serving, but something is wrong.
    Attention,
    /// At least one app is down.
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

impl Notice {
    fn of_node(node: NodeId, text: String) -> Self {
        Self { text, app: None, node: Some(node) }
    }
}

/// Computes the display names of nodes.
pub(super) fn called(nodes: &[NodeInfo]) -> Called {
    let mut uses: BTreeMap<&str, usize> = BTreeMap::new();
    for name in nodes.iter().filter_map(|node| node.name.as_deref()) {
        *uses.entry(name).or_default() += 1;
    }
    let called = |node: &NodeInfo| match node.name.as_deref() {
        Some(name) if uses.get(name) == Some(&1) => name.to_owned(),
        Some(name) => format!("{name} {}", node.id.short()),
        None => node.id.short(),
    };
    nodes.iter().map(|node| (node.id, called(node))).collect()
}

impl Verdict {
    pub(super) fn of(state: &MeshState, called: &Called) -> Self {
        let apps = &state.apps.apps;
        let stopped: Vec<&AppInfo> = apps.iter().filter(|app| !serves(app)).collect();
        let mut notices = notices(state, called);
        let more = notices.len().checked_sub(MAX_NOTICES).filter(|more| *more > 0);
        notices.truncate(MAX_NOTICES);
        let level = match (stopped.is_empty(), notices.is_empty()) {
            (false, _) => Level::Bad,
            (true, false) => Level::Attention,
            (true, true) => Level::Good,
        };
        let mut sentence = apps_sentence(apps, &stopped);
        if !apps.is_empty() {
            let survival = state.survival.clone().unwrap_or_else(|| survival(state, called));
            sentence = format!("{sentence} {survival}");
        }
        Self { level, sentence, notices, more }
    }
}

/// Whether each component that should have replicas runs on at least one node.
fn serves(app: &AppInfo) -> bool {
    app.components.iter().all(|component| component.replicas == 0 || !component.running.is_empty())
}

fn apps_sentence(apps: &[AppInfo], stopped: &[&AppInfo]) -> String {
    let names: Vec<&str> = stopped.iter().map(|app| app.name.as_str()).collect();
    match (apps, apps.len() - stopped.len()) {
        ([], _) => "No app is declared yet.".into(),
        ([app], 1) => format!("The app {} serves.", app.name),
        (_, all) if stopped.is_empty() => format!("All {all} apps serve."),
        ([app], _) => format!("The app {} does not serve.", app.name),
        (_, 0) => format!("None of {} apps serves.", apps.len()),
        (_, others) => {
            let verb = if names.len() == 1 { "does" } else { "do" };
            let others = if others == 1 {
                "the other one does".into()
            } else {
                format!("the other {others} do")
            };
            format!("{} {verb} not serve; {others}.", list(&names))
        }
    }
}

/// Describes the machine failures that the apps survive. A store is on one node, and some components need labels.
fn survival(state: &MeshState, called: &Called) -> String {
    let alive: Vec<&NodeInfo> = state
        .nodes
        .nodes
        .iter()
        .filter(|node| node.is_self || node.status == MemberStatus::Alive)
        .collect();
    let [_, _, ..] = alive.as_slice() else {
        return "All of it is on this one machine.".into();
    };
    let needed = alive.iter().filter(|node| is_needed(node.id, &alive, &state.apps.apps));
    let names: Vec<&str> =
        needed.filter_map(|node| called.get(&node.id)).map(String::as_str).collect();
    match names.as_slice() {
        [] => "Any one machine may fail.".into(),
        names if names.len() == alive.len() => "No machine may fail.".into(),
        names => format!("Any one machine may fail, except {}.", list(names)),
    }
}

/// Whether a store or a component has no other possible node than `node`.
fn is_needed(node: NodeId, alive: &[&NodeInfo], apps: &[AppInfo]) -> bool {
    let only_there = |component: &ComponentInfo| {
        let mut others = alive.iter().filter(|other| other.id != node);
        component.running.contains(&node)
            && !others.any(|other| carries(&other.labels, &component.on))
    };
    apps.iter().any(|app| {
        app.providers.iter().any(|provider| provider.home == Some(node))
            || app.components.iter().any(only_there)
    })
}

/// The problems that need an operator: those of components first, then those of machines.
fn notices(state: &MeshState, called: &Called) -> Vec<Notice> {
    let name = |node: &NodeId| called.get(node).cloned().unwrap_or_else(|| node.short());
    let mut found = Vec::new();
    for component in state.apps.apps.iter().flat_map(|app| &app.components) {
        let (running, wanted) = (component.running.len(), component.replicas);
        if u32::try_from(running).unwrap_or(u32::MAX) >= wanted && component.failing.is_empty() {
            continue;
        }
        let compiling = state.apps.compiling.iter().find(|one| one.component == component.id);
        let (id, runs) = (&component.id, format!("runs on {running} of {wanted} nodes"));
        let text = match (component.failing.first_key_value(), compiling, &component.shortfall) {
            (Some((node, why)), _, _) => format!("{id} {runs}: on {} it fails: {why}", name(node)),
            (None, Some(one), _) => format!("{id} {runs}: {} is compiling it", name(&one.node)),
            (None, None, Some(shortfall)) => format!("{id}: {shortfall}"),
            (None, None, None) => format!("{id} {runs}"),
        };
        found.push((running > 0, Notice { text, app: Some(component.id.app.clone()), node: None }));
    }
    // Components without any replica come first.
    found.sort_by_key(|(runs, _)| *runs);
    let mut notices: Vec<Notice> = found.into_iter().map(|(_, notice)| notice).collect();
    for provider in state.apps.apps.iter().flat_map(|app| &app.providers) {
        if let Some((node, why)) = provider.failing.first_key_value() {
            let verb = if Reason::Damaged.matches(why) { "on" } else { "does not answer" };
            let text = format!("{} {verb} {}: {why}", provider.id, name(node));
            notices.push(Notice { text, app: Some(provider.id.app.clone()), node: None });
        }
    }
    let reached = Reached::of(&state.nodes.nodes);
    for node in &state.nodes.nodes {
        let (id, called) = (node.id, name(&node.id));
        if matches!(node.status, MemberStatus::Suspect | MemberStatus::Unreachable)
            && !reached.contains(id)
        {
            notices.push(Notice::of_node(id, format!("{called} can't be reached")));
        } else if node.one_way {
            notices.push(Notice::of_node(id, format!("{called} does not hear this node")));
        }
        if !node.damaged.is_empty() {
            notices.push(Notice::of_node(
                id,
                format!("{called} has damaged data: run wattle store check"),
            ));
        }
        if node.duplicate_key {
            notices.push(Notice::of_node(id, format!("two nodes run with the key of {called}")));
        }
        if node.certificate.as_ref().is_some_and(|certificate| certificate.late) {
            notices.push(Notice::of_node(id, format!("the certificate of {called} expires soon")));
        }
    }
    for Cut { from, to, is_mutual } in reached.cuts(&state.nodes.nodes) {
        let (one, other) = (name(&from), name(&to));
        notices.push(Notice::of_node(
            from,
            if is_mutual {
                format!("{one} and {other} don't reach each other")
            } else {
                format!("{one} does not reach {other}")
            },
        ));
    }
    let clock = state.nodes.clock_off.iter().map(|off| format!("{off}: correct the clock"));
    let refusals = state.nodes.refused_by.iter().filter(|refusal| !refusal.other_mesh);
    let refusals = refusals
        .map(|refusal| format!("{} refuses this node: {}", name(&refusal.node), refusal.reason));
    notices.extend(clock.chain(refusals).map(|text| Notice { text, app: None, node: None }));
    notices
}

/// `a`, `a and b`, `a, b and c`, `a, b, c and 4 more`.
fn list(names: &[&str]) -> String {
    match names {
        [] => String::new(),
        [one] => (*one).into(),
        [first @ .., last] if names.len() <= MAX_NAMES => {
            format!("{} and {last}", first.join(", "))
        }
        _ => {
            let (first, more) = names.split_at(MAX_NAMES.min(names.len()));
            format!("{} and {} more", first.join(", "), more.len())
        }
    }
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
        MeshState {
            nodes: serde_json::from_value(nodes).unwrap(),
            apps: serde_json::from_value(apps).unwrap(),
            urls: BTreeMap::new(),
            survival: None,
        }
    }

    fn verdict(state: &MeshState) -> (Level, String) {
        let verdict = Verdict::of(state, &called(&state.nodes.nodes));
        (verdict.level, verdict.sentence)
    }

    #[test]
    fn the_first_sentence_says_whether_apps_serve_and_which_machine_may_fail() {
        let any = json!({});
        let nodes = [node(1, "a", "alive"), node(2, "db-1", "alive"), node(3, "c", "alive")];
        let web = |running: &[u8]| {
            let running: Vec<NodeId> = running.iter().map(|number| id(*number)).collect();
            vec![component("web/web", 2, &running, &any)]
        };
        let store =
            vec![json!({"id": "shop/carts", "contract": "wasi:keyvalue", "home": id(2), "on": {}})];
        let shop = vec![component("shop/basket", 1, &[id(1)], &any)];
        let apps =
            |running: &[u8]| [("shop", shop.clone(), store.clone()), ("web", web(running), vec![])];
        for (running, level, sentence) in [
            (vec![1, 3], Level::Good, "All 2 apps serve. Any one machine may fail, except db-1."),
            (vec![1], Level::Attention, "All 2 apps serve. Any one machine may fail, except db-1."),
            (
                vec![],
                Level::Bad,
                "web does not serve; the other one does. Any one machine may fail, except db-1.",
            ),
        ] {
            assert_eq!(verdict(&state(&nodes, &apps(&running))), (level, sentence.into()));
        }
        assert_eq!(verdict(&state(&nodes, &[])), (Level::Good, "No app is declared yet.".into()));
        let alone = state(&nodes[..1], &[("shop", shop.clone(), vec![])]);
        assert_eq!(verdict(&alone).1, "The app shop serves. All of it is on this one machine.");
        // Only one node has the disk that it requires.
        let bound = vec![component("shop/basket", 1, &[id(3)], &json!({"disk": "c"}))];
        let bound = state(&nodes, &[("shop", bound, vec![])]);
        assert_eq!(verdict(&bound).1, "The app shop serves. Any one machine may fail, except c.");
        let said = MeshState { survival: Some("Any two machines may fail.".into()), ..bound };
        assert_eq!(verdict(&said).1, "The app shop serves. Any two machines may fail.");
    }

    #[test]
    fn an_unreachable_backend_needs_attention() {
        let failing = json!({ id(1).to_string(): "away since noon: refused" });
        let store =
            json!({"id": "shop/carts", "contract": "wasi:keyvalue", "on": {}, "failing": failing});
        let basket = component("shop/basket", 1, &[id(1)], &json!({}));
        let state = state(&[node(1, "a", "alive")], &[("shop", vec![basket], vec![store])]);
        let verdict = Verdict::of(&state, &called(&state.nodes.nodes));
        assert_eq!(verdict.level, Level::Attention);
        assert_eq!(
            verdict.notices[0].text,
            "shop/carts does not answer a: away since noon: refused"
        );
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
        let notices = notices(&state, &called(&state.nodes.nodes));
        let said: Vec<&str> = notices.iter().map(|notice| notice.text.as_str()).collect();
        assert_eq!(said, ["b can't be reached", "c can't be reached"]);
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
