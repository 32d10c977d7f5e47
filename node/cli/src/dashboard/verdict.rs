//! The dashboard's headline: one short sentence about the worst that the node reports.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use wattle_contracts::id::{AppName, NodeId};
use wattle_mesh_core::health::list;
use wattle_mesh_core::problems::ProblemKind;
use wattle_node_api::{AppHealthInfo, HealthState, NodeInfo, ProblemInfo};

use super::sites::{Contact, Sites, is_cell, key_of_health, key_of_problem};
use super::source::MeshState;
use crate::output::counted;

/// Maximum number of sites that the headline names; more are counted.
const MAX_NAMED: usize = 3;

/// The display names of nodes. A name that is not unique is followed by the cell, or else by the short id.
pub(super) type Called = BTreeMap<NodeId, String>;

/// The headline, and the remarks below it.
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
}

/// The colour of the headline, worst first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
enum Level {
    /// An app fails, or there is another critical problem.
    Bad,
    /// Nothing is known to fail, but the state of a site is unknown, or the problems are.
    Unknown,
    /// There is a warning, or something has not started.
    Attention,
    /// All problems are silenced.
    Silenced,
    /// The node has listed its problems, and there are none.
    Good,
}

/// A part of the headline.
type Clause = (Level, String);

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
    pub(super) fn of(state: &MeshState, called: &Called, sites: &Sites) -> Self {
        let (level, sentence) = headline(state, sites);

        let notes = state.apps.apps.iter().flat_map(|app| &app.health).flat_map(|one| &one.notes);
        let mut remarks: BTreeSet<String> =
            notes.filter(|note| note.is_remark).map(|note| note.text.clone()).collect();
        remarks.extend(state.nodes.partial_note().map(str::to_owned));
        remarks.extend(state.problems_unread.clone());
        // With sites, their table shows which ones are starting.
        remarks.extend(state.apps.compiling.iter().filter(|_| sites.len() == 1).map(|one| {
            let name = called.get(&one.node).cloned().unwrap_or_else(|| one.node.short());
            format!("{name} is compiling {}", one.component)
        }));

        let survival = state.survival.clone().filter(|_| !state.apps.apps.is_empty());
        Self { level, sentence, survival, remarks }
    }
}

fn headline(state: &MeshState, sites: &Sites) -> Clause {
    let (due, silenced): (Vec<&ProblemInfo>, Vec<_>) =
        state.present_problems().partition(|problem| problem.needs_action());
    let is_other_critical = |problem: &&&ProblemInfo| {
        problem.is_critical() && problem.kind != ProblemKind::SiteSilent.name()
    };
    let critical = due.iter().filter(is_other_critical).count();

    let bad = failures(state, sites)
        .or_else(|| (critical > 0).then(|| needing_action(critical, "critical problem")));
    let unread = state.problems_unread.as_ref().map(|_| "the problems can't be read".to_owned());
    let clauses =
        [(Level::Bad, bad), (Level::Unknown, silence(sites, &silenced)), (Level::Unknown, unread)];
    let (levels, texts): (Vec<Level>, Vec<String>) =
        clauses.into_iter().filter_map(|(level, text)| Some((level, text?))).unzip();

    let (level, mut text) = match levels.first() {
        Some(worst) => (*worst, texts.join("; ")),
        None if !due.is_empty() => (Level::Attention, needing_action(due.len(), "problem")),
        None => without_problems(state, &silenced),
    };
    if let Some(first) = text.get_mut(..1) {
        first.make_ascii_uppercase();
    }
    (level, text + ".")
}

fn needing_action(count: usize, what: &str) -> String {
    format!("{} need{} action", counted(count as u64, what), if count == 1 { "s" } else { "" })
}

/// The apps that are known to fail, and where. A silence hides no failure.
fn failures(state: &MeshState, sites: &Sites) -> Option<String> {
    let mut apps = BTreeSet::<&AppName>::new();
    let mut places = BTreeSet::<String>::new();
    for app in &state.apps.apps {
        let Some(health) = app.health.as_ref().filter(|it| it.state == HealthState::Failing) else {
            continue;
        };
        let failing = health.sites.iter().filter(|site| site.state == HealthState::Failing);
        apps.insert(&app.name);
        places.extend(failing.filter_map(key_of_health));
    }
    for problem in state.present_problems() {
        let key = key_of_problem(problem);
        let site = key.as_ref().and_then(|key| sites.get(key));
        if site.is_some_and(|site| site.has_last_failed_by(problem)) {
            apps.extend(&problem.affects);
            places.extend(key);
        }
    }

    let names: Vec<&str> = apps.into_iter().map(AppName::as_str).collect();
    let text = match names.as_slice() {
        [] => return None,
        [name] => format!("the app {name} fails"),
        names => format!("the apps {} fail", list(names)),
    };
    let is_placed = sites.len() > 1 && !places.is_empty();
    Some(if is_placed { format!("{text} at {}", named(&places, sites)) } else { text })
}

/// The sites without contact, except those for which an operator has `silenced` that.
fn silence(sites: &Sites, silenced: &[&ProblemInfo]) -> Option<String> {
    let lost = sites.iter().filter(|(_, site)| site.contact == Contact::Lost);
    let (others, cells): (Vec<_>, Vec<_>) = lost.partition(|(key, _)| !is_cell(key));

    // A site of another label that lies in silent cells has no problem of its own.
    let covered: BTreeSet<&NodeId> = cells.iter().flat_map(|(_, site)| &site.machines).collect();
    let others = others.into_iter().filter(|(_, site)| {
        site.machines.is_empty() || site.machines.iter().any(|node| !covered.contains(node))
    });
    let mut keys: BTreeSet<String> =
        cells.iter().copied().chain(others).map(|(key, _)| key.clone()).collect();

    let expected = silenced.iter().filter(|it| it.kind == ProblemKind::SiteSilent.name());
    for key in expected.copied().filter_map(key_of_problem) {
        keys.remove(&key);
    }
    (!keys.is_empty()).then(|| format!("no contact with {}", named(&keys, sites)))
}

/// `north and south`, or `120 of 300 sites`.
fn named(keys: &BTreeSet<String>, sites: &Sites) -> String {
    if keys.len() > MAX_NAMED {
        return format!("{} of {} sites", keys.len(), sites.len());
    }
    let names = keys.iter().map(|key| sites.get(key).map_or(key, |site| &site.name).as_str());
    list(&names.collect::<Vec<_>>())
}

/// An app that starts, or has a warning that may yet pass, is not a problem. It is not green either.
fn without_problems(state: &MeshState, silenced: &[&ProblemInfo]) -> Clause {
    let apps = state.apps.apps.iter().map(|app| Some((app.name.as_str(), app.health.as_ref()?)));
    let Some(all) = apps.collect::<Option<Vec<(&str, &AppHealthInfo)>>>() else {
        return (Level::Unknown, "this node is too old to report the health of apps".into());
    };
    let is_excused = |name: &str| {
        silenced.iter().any(|problem| problem.affects.iter().any(|app| app.as_str() == name))
    };
    let unsettled: Vec<(&str, &AppHealthInfo)> =
        all.iter().copied().filter(|(name, it)| it.needs_attention && !is_excused(name)).collect();

    match (unsettled.as_slice(), all.as_slice()) {
        ([], _) if !silenced.is_empty() => {
            let silenced = counted(silenced.len() as u64, "silenced problem");
            (Level::Silenced, format!("nothing needs action, apart from {silenced}"))
        }
        ([], []) => (Level::Good, "no app is declared yet".into()),
        ([], [(name, health)]) => (Level::Good, format!("the app {name} {}", health.summary)),
        ([], all) => (Level::Good, format!("all {} apps serve", all.len())),
        ([(name, health)], _) => (Level::Attention, format!("the app {name} {}", health.summary)),
        (several, _) => {
            let names: Vec<&str> = several.iter().map(|(name, _)| *name).collect();
            (Level::Attention, format!("the apps {} need attention", list(&names)))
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
        let nodes: wattle_node_api::NodesReply = serde_json::from_value(nodes).unwrap();
        MeshState {
            problems: nodes.problems_of_machines(None),
            problems_unread: None,
            policies: BTreeMap::new(),
            upgrade: None,
            nodes,
            apps: serde_json::from_value(apps).unwrap(),
            urls: BTreeMap::new(),
            survival: None,
        }
    }

    /// An office, and the app `chain` in this state at the site `north`, whose only node has this status.
    fn chain(status: &str, app_state: &str) -> MeshState {
        let mut till = node(2, "till", status);
        till["cell"] = json!("north");
        let mut state = state(&[node(1, "office", "alive"), till], &[("chain", vec![], vec![])]);

        let needs_attention = !["serving", "offline"].contains(&app_state);
        let site = json!({
            "label": "cell", "name": "north", "state": app_state, "needs_attention": needs_attention, "versions": [],
            "waiting": 0, "parked": 0, "notes": [], "stores": {}, "nodes": [id(2)],
        });
        let health = json!({
            "state": app_state, "needs_attention": needs_attention, "summary": format!("is {app_state}"),
            "sites": [site], "notes": [], "waiting": 0, "parked": 0, "unlabelled": [],
        });
        state.apps.apps[0].health = serde_json::from_value(health).unwrap();
        state
    }

    /// Adds a problem at `north`, with these `changes` of its fields.
    fn with(mut state: MeshState, kind: &str, changes: &Value) -> MeshState {
        let mut problem = json!({
            "id": format!("{kind}/north"), "kind": kind, "severity": "critical", "affects": ["chain"],
            "site": { "label": "cell", "value": "north" }, "text": "", "advice": "",
        });
        problem.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
        state.problems.push(serde_json::from_value(problem).unwrap());
        state
    }

    /// The level and the sentence of the headline, and the state of `north`.
    fn said(state: &MeshState) -> [Value; 3] {
        let summary = crate::dashboard::summary_of(state);
        let verdict = &summary["verdict"];
        [&verdict["level"], &verdict["sentence"], &summary["sites"]["north"]["state"]]
            .map(Value::clone)
    }

    #[test]
    fn a_site_that_is_known_to_fail_is_red_and_in_the_headline_online_or_not() {
        let fails = ["bad", "The app chain fails at north.", "failing"];
        let silenced = json!({ "silenced_until": 9 });
        assert_eq!(said(&with(chain("alive", "failing"), "app-failing", &silenced)), fails);
        assert_eq!(said(&with(chain("offline", "offline"), "app-failing", &json!({}))), fails);

        let silent = || chain("unreachable", "no-contact");
        assert_eq!(said(&silent()), ["unknown", "No contact with north.", "no-contact"]);
        assert_eq!(
            said(&with(silent(), "app-failing", &json!({}))),
            ["bad", "The app chain fails at north; no contact with north.", "failing"]
        );
    }

    #[test]
    fn the_headline_is_green_only_if_the_problems_were_read_and_there_are_none() {
        let fine = || chain("alive", "serving");
        let green = ["good", "The app chain is serving.", "serving"];
        assert_eq!(said(&fine()), green);
        assert_eq!(said(&with(fine(), "app-failing", &json!({ "end": 9 }))), green);

        let unread = MeshState { problems_unread: Some("too old".into()), ..fine() };
        assert_eq!(said(&unread), ["unknown", "The problems can't be read.", "serving"]);
        assert_eq!(
            said(&with(fine(), "low-disk", &json!({ "affects": [] }))),
            ["bad", "1 critical problem needs action.", "critical"]
        );
        assert_eq!(
            said(&with(fine(), "app-failing", &json!({ "severity": "warning" }))),
            ["attention", "1 problem needs action.", "warning"]
        );
        assert_eq!(
            said(&chain("alive", "starting")),
            ["attention", "The app chain is starting.", "starting"]
        );

        let mut closed_for_holidays = chain("unreachable", "no-contact");
        closed_for_holidays.problems[0].silenced_until = Some(9);
        closed_for_holidays.problems[0].affects.insert("chain".parse().unwrap());
        assert_eq!(
            said(&closed_for_holidays),
            ["silenced", "Nothing needs action, apart from 1 silenced problem.", "no-contact"]
        );
    }

    #[test]
    fn a_site_whose_machines_were_revoked_is_in_the_headline() {
        let mut state = with(chain("alive", "waiting"), "site-silent", &json!({}));
        state.nodes.nodes.pop();
        assert_eq!(said(&state), ["unknown", "No contact with north.", "no-contact"]);
    }

    #[test]
    fn a_silence_does_not_excuse_another_app() {
        let unrelated = json!({ "severity": "warning", "affects": [], "silenced_until": 9 });
        let state = with(chain("alive", "starting"), "low-disk", &unrelated);
        assert_eq!(said(&state), ["attention", "The app chain is starting.", "warning"]);
    }

    #[test]
    fn a_site_of_another_label_has_the_problems_of_its_machines_and_is_missed_once() {
        let per_shop = |mut state: MeshState| {
            let site = &mut state.apps.apps[0].health.as_mut().unwrap().sites[0];
            (site.label, site.name) = (Some("shop".into()), Some("7".into()));
            state
        };
        let full = json!({ "affects": [], "node": id(2) });
        let state = with(per_shop(chain("alive", "serving")), "low-disk", &full);
        assert_eq!(crate::dashboard::summary_of(&state)["sites"]["shop=7"]["state"], "critical");

        let silent = per_shop(chain("unreachable", "no-contact"));
        assert_eq!(said(&silent)[1], "No contact with north.");
    }

    #[test]
    fn an_upgrade_is_not_done_or_green_if_a_machine_could_not_take_it() {
        let ending_in = |node_state: &str| {
            let release = json!({
                "version": "9.0.0", "programs": {}, "healthy_seconds": 1, "deadline_seconds": 1,
            });
            let node = json!({
                "node": id(2), "cell": "north", "state": node_state, "is_reachable": true, "is_offline": false,
            });
            let reply = json!({
                "upgrade": { "release": release, "at": 1, "by": "" }, "nodes": [node], "offline_sites": [],
                "partial": false,
            });
            let upgrade = serde_json::from_value(reply).unwrap();
            let mut state = MeshState { upgrade, ..chain("alive", "serving") };
            state.problems = state.nodes.problems_of_machines(state.upgrade.as_ref());
            let summary = crate::dashboard::summary_of(&state);
            [summary["upgrade"]["state"].clone(), summary["verdict"]["level"].clone()]
        };
        assert_eq!(ending_in("done"), ["done", "good"]);
        assert_eq!(ending_in("unable"), ["partial", "attention"]);
        assert_eq!(ending_in("rolled-back"), ["stopped", "attention"]);
    }

    #[test]
    fn a_node_that_reports_no_health_is_never_green() {
        let basket = component("shop/basket", 1, &[id(1)], &json!({}));
        let state = state(&[node(1, "a", "alive")], &[("shop", vec![basket], vec![])]);
        assert_eq!(said(&state)[0], "unknown");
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
        let mut said: Vec<&str> = state.problems.iter().map(|it| it.text.as_str()).collect();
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
