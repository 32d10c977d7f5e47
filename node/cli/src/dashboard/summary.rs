//! The summary that the dashboard receives. It is small enough to be sent whole once, and hardly changes while the
//! mesh is idle.

use std::collections::BTreeMap;

use serde::Serialize;
use wattle_contracts::id::{Labels, NodeId};
use wattle_contracts::record::HttpRoute;
use wattle_mesh_core::problems::{Condition, Conditions};
use wattle_node_api::{
    AppInfo, ComponentInfo, MemberStatus, NodeInfo, ProviderInfo, Reachability, Reached, TimerInfo,
};
use wattle_node_local::data_dir::{Release, release};
use wattle_node_local::timestamp::rfc3339;

use super::call_table::{CallTable, Traffic};
use super::problems::{ProblemSummary, problems};
use super::rollouts::{Rollout, is_unfinished};
use super::sites::{HealthSummary, Sites, homes, sites};
use super::source::MeshState;
use super::verdict::{Called, Verdict, called};

/// The first release whose nodes announce a lack of disk space.
const ANNOUNCES_DISK: Release = (0, 4);

/// The whole mesh as the dashboard draws it. `page/types.d.ts` has the same types for the scripts.
#[derive(Serialize)]
pub(super) struct Summary<'a> {
    mesh: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    here: Option<NodeId>,
    verdict: Verdict,
    flags: &'a [String],
    /// The reason why the summary is outdated, if it is.
    #[serde(skip_serializing_if = "Option::is_none")]
    stale: Option<&'a str>,
    problems: BTreeMap<&'a str, ProblemSummary<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    upgrade: Option<Rollout<'a>>,
    sites: Sites,
    nodes: BTreeMap<NodeId, NodeSummary<'a>>,
    apps: BTreeMap<&'a str, AppSummary<'a>>,
    calls: &'a BTreeMap<NodeId, BTreeMap<NodeId, Traffic>>,
}

#[derive(Serialize)]
struct NodeSummary<'a> {
    name: String,
    cell: &'a str,
    seen: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    via: Option<NodeId>,
    #[serde(skip_serializing_if = "is_false")]
    bridge: bool,
    #[serde(skip_serializing_if = "String::is_empty")]
    labels: String,
    /// The stores whose home it is.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    data: Vec<String>,
    #[serde(skip_serializing_if = "str::is_empty")]
    version: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    http: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    address: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    rtt: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    memory: Option<String>,
    #[serde(skip_serializing_if = "is_zero")]
    busy: u32,
    /// `ok`, `low` or `full`, if that is known. Nodes announce no number.
    #[serde(skip_serializing_if = "Option::is_none")]
    disk: Option<&'static str>,
    /// The expiry of its certificate.
    #[serde(skip_serializing_if = "Option::is_none")]
    until: Option<u64>,
    /// Whether that should have been renewed.
    #[serde(skip_serializing_if = "is_false")]
    late: bool,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    sees: BTreeMap<NodeId, &'a Reachability>,
}

#[derive(Serialize)]
struct AppSummary<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    health: Option<HealthSummary<'a>>,
    components: BTreeMap<&'a str, ComponentSummary<'a>>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    providers: BTreeMap<&'a str, ProviderSummary<'a>>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    timers: BTreeMap<&'a str, TimerSummary<'a>>,
    /// Its update, unless that is complete.
    #[serde(skip_serializing_if = "Option::is_none")]
    update: Option<Rollout<'a>>,
    /// Its URLs on the queried node.
    #[serde(skip_serializing_if = "<[String]>::is_empty")]
    urls: &'a [String],
    /// Its other routes.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    routes: Vec<String>,
}

#[derive(Serialize)]
struct ComponentSummary<'a> {
    wanted: u32,
    running: Vec<NodeId>,
    /// Whether it only ran at sites without contact.
    #[serde(skip_serializing_if = "is_false")]
    silent: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    per: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    why: Option<&'a str>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    failing: &'a BTreeMap<NodeId, String>,
    #[serde(skip_serializing_if = "String::is_empty")]
    on: String,
    digest: String,
    publisher: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    calls: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    failed: Option<u64>,
    /// Whether those sums lack a node that runs it.
    #[serde(skip_serializing_if = "is_false")]
    partial: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    last: Option<FailureSummary<'a>>,
}

#[derive(Serialize)]
struct FailureSummary<'a> {
    at: u64,
    node: NodeId,
    why: &'a str,
}

#[derive(Serialize)]
struct ProviderSummary<'a> {
    contract: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    home: Option<NodeId>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    replicated: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    per: Option<&'a str>,
    #[serde(skip_serializing_if = "String::is_empty")]
    on: String,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    failing: &'a BTreeMap<NodeId, String>,
}

#[derive(Serialize)]
struct TimerSummary<'a> {
    component: &'a str,
    schedule: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    last: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    why: Option<&'a str>,
}

pub(super) fn is_false(value: &bool) -> bool {
    !value
}

fn is_zero(number: &u32) -> bool {
    *number == 0
}

/// Keeps the `last` measurements where they have hardly changed. Otherwise almost every node would be resent each
/// time.
pub(super) fn hold_still(last: &MeshState, next: &mut MeshState) {
    let last: BTreeMap<NodeId, &NodeInfo> =
        last.nodes.nodes.iter().map(|node| (node.id, node)).collect();
    let is_near = |old: u64, new: u64, part| old.abs_diff(new) <= old / part;
    for node in &mut next.nodes.nodes {
        let Some(last) = last.get(&node.id) else { continue };
        if last.rtt_micros.zip(node.rtt_micros).is_some_and(|(old, new)| is_near(old, new, 2)) {
            node.rtt_micros = last.rtt_micros;
        }
        if is_near(last.memory_bytes, node.memory_bytes, 8) {
            node.memory_bytes = last.memory_bytes;
        }
    }
}

impl<'a> Summary<'a> {
    pub(super) fn new(
        state: &'a MeshState,
        calls: &'a CallTable,
        flags: &'a [String],
        stale: Option<&'a str>,
    ) -> Self {
        let nodes = &state.nodes.nodes;
        let called = called(nodes);
        let reached = Reached::of(nodes);
        let mut homes = homes(state);
        let summarize = |node: &'a NodeInfo| {
            let data = homes.remove(&node.id).unwrap_or_default();
            (node.id, NodeSummary { data, ..summarize(node, &called, &reached) })
        };
        let app = |app: &'a AppInfo| (app.name.as_str(), AppSummary::new(app, state, calls));

        let sites = sites(state, &state.nodes.facts());
        let upgrade = state.upgrade.as_ref().and_then(Rollout::of_upgrade);
        Self {
            mesh: &state.nodes.mesh,
            here: nodes.iter().find(|node| node.is_self).map(|node| node.id),
            verdict: Verdict::of(state, &called, &sites),
            flags,
            stale,
            problems: problems(&state.problems, &sites),
            upgrade,
            sites,
            nodes: nodes.iter().map(summarize).collect(),
            apps: state.apps.apps.iter().map(app).collect(),
            calls: calls.between(),
        }
    }
}

fn summarize<'a>(node: &'a NodeInfo, called: &Called, reached: &Reached<'a>) -> NodeSummary<'a> {
    let certificate = node.certificate.as_ref();
    let memory = (node.memory_bytes > 0).then(|| format!("{} MiB", node.memory_bytes >> 20));
    NodeSummary {
        name: called.get(&node.id).cloned().unwrap_or_default(),
        cell: node.cell.as_str(),
        seen: seen(node),
        via: node.via,
        bridge: node.bridge,
        labels: text(&node.labels),
        data: Vec::new(),
        version: &node.version,
        http: node.http.as_deref(),
        address: address(node),
        rtt: node.rtt_micros.filter(|_| !node.is_self).map(round_trip),
        memory,
        busy: node.busy,
        disk: disk(node),
        until: certificate.map(|certificate| certificate.until),
        late: certificate.is_some_and(|certificate| certificate.late || certificate.expired),
        sees: reached.missed_by(node),
    }
}

/// The first address of `node`, preferably one at which other machines can reach it.
fn address(node: &NodeInfo) -> Option<&str> {
    let is_loopback = |at: &&String| at.starts_with("/ip4/127.") || at.starts_with("/ip6/::1/");
    node.addresses.iter().min_by_key(is_loopback).map(String::as_str)
}

/// The state of the disk of `node`. Silence means enough space only if the node could say otherwise.
fn disk(node: &NodeInfo) -> Option<&'static str> {
    let conditions = Conditions::named(node.conditions.iter().map(String::as_str));
    if conditions.contains(Condition::DiskFull) {
        return Some("full");
    }
    if conditions.contains(Condition::DiskLow) {
        return Some("low");
    }
    let is_up = node.is_self || node.status == MemberStatus::Alive;
    (is_up && release(&node.version)? >= ANNOUNCES_DISK).then_some("ok")
}

/// The reachability of `node` from the responding node, in the words that nodes use for it.
fn seen(node: &NodeInfo) -> &str {
    match &node.status {
        _ if node.is_self => "here",
        MemberStatus::Alive if node.via.is_some() => "relayed",
        MemberStatus::Alive if node.one_way => "one-way",
        MemberStatus::Alive if node.connected => "direct",
        MemberStatus::Alive => "heard-of",
        status => status.as_str(),
    }
}

/// Formats a round trip with one significant digit.
fn round_trip(micros: u64) -> String {
    let mut unit = 100;
    while micros / unit >= 10 {
        unit *= 10;
    }
    let micros = micros.div_ceil(unit) * unit;
    match micros {
        0..1000 => format!("0.{} ms", micros / 100),
        _ => format!("{} ms", micros / 1000),
    }
}

fn text(labels: &Labels) -> String {
    let pairs: Vec<String> = labels.iter().map(|(key, value)| format!("{key}={value}")).collect();
    pairs.join(", ")
}

impl<'a> AppSummary<'a> {
    fn new(app: &'a AppInfo, state: &'a MeshState, calls: &'a CallTable) -> Self {
        let urls = state.urls.get(&app.name).map(Vec::as_slice).unwrap_or_default();
        let update = app.update.as_ref().filter(|update| is_unfinished(update));
        let policy = state.policies.get(&app.name);
        let is_other = |route: &&HttpRoute| urls.is_empty() || route.host.is_some();
        let route = |route: &HttpRoute| {
            format!("{}{}", route.host.as_deref().unwrap_or_default(), route.path)
        };
        let components = app
            .components
            .iter()
            .map(|component| (component.id.name.as_str(), ComponentSummary::new(component, calls)));
        Self {
            health: app.health.as_ref().map(HealthSummary::new),
            components: components.collect(),
            update: update.map(|update| Rollout::of_update(update, policy, &state.nodes.nodes)),
            providers: app
                .providers
                .iter()
                .map(|provider| (provider.id.name.as_str(), ProviderSummary::new(provider)))
                .collect(),
            timers: app
                .timers
                .iter()
                .map(|timer| (timer.name.as_str(), TimerSummary::new(timer)))
                .collect(),
            urls,
            routes: app.http.iter().filter(is_other).map(route).collect(),
        }
    }
}

impl<'a> ComponentSummary<'a> {
    fn new(component: &'a ComponentInfo, calls: &'a CallTable) -> Self {
        let reported = calls.of(&component.id).unwrap_or(&component.calls);
        let sum = |count: fn(&wattle_node_api::CallStatsView) -> u64| {
            (!reported.is_empty()).then(|| reported.values().map(count).sum())
        };
        let failures = reported.iter().filter_map(|(node, stats)| {
            let failure = stats.last_failure.as_ref()?;
            Some(FailureSummary { at: failure.at, node: *node, why: &failure.why })
        });
        Self {
            wanted: component.replicas,
            running: component.serving(),
            silent: component.is_out_of_contact(),
            per: component.per.as_deref(),
            why: component.shortfall.as_deref().filter(|_| !component.is_out_of_contact()),
            failing: &component.failing,
            on: component.on.to_string(),
            digest: component.digest.to_string(),
            publisher: component.publisher.to_string(),
            calls: sum(|stats| stats.calls),
            failed: sum(|stats| stats.failures),
            partial: component.running.iter().any(|node| !reported.contains_key(node)),
            last: failures.max_by_key(|failure| failure.at),
        }
    }
}

impl<'a> ProviderSummary<'a> {
    fn new(provider: &'a ProviderInfo) -> Self {
        Self {
            contract: &provider.contract,
            home: provider.home,
            replicated: provider.replication.is_some(),
            per: provider.per.as_deref(),
            on: provider.on.to_string(),
            failing: &provider.failing,
        }
    }
}

impl<'a> TimerSummary<'a> {
    fn new(timer: &'a TimerInfo) -> Self {
        let last = timer.last.as_ref();
        Self {
            component: timer.component.name.as_str(),
            schedule: &timer.schedule,
            next: timer.next,
            last: last.map(|run| format!("{} at {}", run.outcome, rfc3339(run.planned))),
            why: last.and_then(|run| run.failure.as_deref()),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::super::merge_patch::difference;
    use super::super::verdict::tests::{component, id, node, state};
    use super::*;

    fn summary(state: &MeshState) -> Value {
        crate::dashboard::summary_of(state)
    }

    fn has_null(value: &Value) -> bool {
        match value {
            Value::Null => true,
            Value::Array(items) => items.iter().any(has_null),
            Value::Object(parts) => parts.values().any(has_null),
            _ => false,
        }
    }

    #[test]
    fn a_partition_is_shown_from_each_side_and_a_dead_node_once() {
        let mut nodes: Vec<Value> = (1..=4).map(|n| node(n, &format!("n{n}"), "alive")).collect();
        let sees = |seen: [(u8, &str); 3]| {
            json!(
                seen.into_iter()
                    .map(|(n, how)| (id(n).to_string(), how))
                    .collect::<BTreeMap<_, _>>()
            )
        };
        nodes[0]["sees"] = sees([(2, "direct"), (3, "direct"), (4, "unreachable")]);
        nodes[1]["sees"] = sees([(1, "direct"), (3, "unreachable"), (4, "unreachable")]);
        nodes[2]["sees"] = sees([(1, "direct"), (2, "relayed"), (4, "unreachable")]);
        nodes[3]["standing"] = json!("unreachable");
        nodes[3]["connected"] = json!(false);
        nodes[3]["sees"] = sees([(1, "direct"), (2, "suspect"), (3, "direct")]);
        let summary = summary(&state(&nodes, &[]));
        let missed = |n: u8| summary["nodes"][id(n).to_string()]["sees"].clone();
        assert_eq!(missed(1), Value::Null);
        assert_eq!(missed(2), json!({id(3).to_string(): "unreachable"}));
        assert_eq!(missed(3), json!({id(2).to_string(): "relayed"}));
        assert_eq!(missed(4), Value::Null);
        assert_eq!(summary["nodes"][id(4).to_string()]["seen"], "unreachable");
    }

    #[test]
    fn a_large_mesh_at_rest_costs_nothing_and_no_part_of_it_is_null() {
        let any = json!({});
        let at = |tick: u64| {
            // Each measurement differs slightly from the last one.
            let noise = |number: u64| 96 + (number * 7 + tick * 13) % 9;
            let nodes: Vec<Value> = (1..=200)
                .map(|number: u8| {
                    let mut node = node(number, &format!("n{number}"), "alive");
                    node["rtt_micros"] = json!(u64::from(number) * noise(number.into()));
                    node["memory_bytes"] = json!((1 << 20) * noise(number.into()));
                    node
                })
                .collect();
            let components = |app: usize| {
                let name = |part| format!("app{app}/part{part}");
                (0..10).map(|part| component(&name(part), 1, &[id(7)], &any)).collect::<Vec<_>>()
            };
            let names: Vec<String> = (0..100).map(|app| format!("app{app}")).collect();
            let apps = names
                .iter()
                .enumerate()
                .map(|(app, name)| (name.as_str(), components(app), vec![]));
            state(&nodes, &apps.collect::<Vec<_>>())
        };
        let mut last = at(0);
        let first = summary(&last);
        assert!(!has_null(&first));
        for tick in 1..10 {
            let mut next = at(tick);
            hold_still(&last, &mut next);
            assert_eq!(difference(&first, &summary(&next)), None);
            last = next;
        }
    }

    #[test]
    fn a_round_trip_has_one_digit() {
        assert_eq!([90, 912, 1234, 45_100].map(round_trip), ["0.1 ms", "1 ms", "2 ms", "50 ms"]);
    }
}
