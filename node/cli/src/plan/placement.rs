//! Predicts the nodes' actions by comparing the placements of the old and the new declaration.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use wattle_contracts::id::{ComponentId, LabelSelector, LocalName, NodeId};
use wattle_contracts::manifest::Manifest;
use wattle_contracts::record::{App, ComponentSpec};
use wattle_mesh_core::placement::{Candidate, choose_home, place_replicas, replica_shortfalls};
use wattle_mesh_core::routing::carries;
use wattle_mesh_core::sites::nodes_by_site;

use crate::deploy::{ChangeKind, Plan};
use crate::output::selector;
use crate::site::listed;

/// One node's action on a component or a store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(super) struct Step {
    pub(super) of: ComponentId,
    pub(super) action: Action,
    pub(super) node: NodeId,
    /// The node that runs it now, if it moves.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) from: Option<NodeId>,
    /// The site of the instance, if there is one for each.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) site: Option<String>,
    pub(super) why: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Action {
    Start,
    Stop,
    /// Replace the old declaration with the new one.
    Change,
    Move,
    /// Hold the data of a new store.
    Hold,
    /// Hold a replica of a new store.
    Replicate,
    /// Keep the data of a store that is dropped, or whose labels the node lacks.
    Stay,
}

/// A component or store that no node could take.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(super) struct Unplaced {
    pub(super) of: ComponentId,
    pub(super) why: String,
}

/// The desired replica count and placement of a component.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Wanted {
    replicas: u32,
    on: LabelSelector,
    spread: Option<String>,
    per: Option<String>,
}

/// The actions that `manifest` would cause. `declared` is the current app, and `plan` lists the differences.
pub(super) fn steps(
    declared: Option<&App>,
    manifest: &Manifest,
    plan: &Plan,
    nodes: &[Candidate<'_>],
) -> (Vec<Step>, Vec<Unplaced>) {
    let (mut steps, mut unplaced) = (Vec::new(), Vec::new());
    let before = declared.into_iter().flat_map(|app| &app.components).map(|(name, spec)| {
        let (replicas, on, spread) = (spec.replicas, spec.on.clone(), spec.spread.clone());
        (name, Wanted { replicas, on, spread, per: spec.per.clone() })
    });
    let after = manifest.components.iter().map(|(name, component)| {
        let (on, spread) = (component.on.clone(), component.spread.clone());
        (name, Wanted { replicas: component.replicas, on, spread, per: component.per.clone() })
    });
    let before: BTreeMap<&LocalName, Wanted> = before.collect();
    let after: BTreeMap<&LocalName, Wanted> = after.collect();
    for name in before.keys().chain(after.keys()).collect::<BTreeSet<_>>() {
        let id = ComponentId::new(manifest.app.clone(), (*name).clone());
        let component = Component { id, before: before.get(name), after: after.get(name), nodes };
        steps.extend(component.steps(&changed_settings(plan, name)));
        let shortfalls = component.after.into_iter().flat_map(|after| component.shortfalls(after));
        unplaced.extend(shortfalls.map(|why| Unplaced { of: component.id.clone(), why }));
    }
    let (homes, homeless) = homes(declared, manifest, nodes);
    steps.extend(homes);
    steps.extend(declared.into_iter().flat_map(|app| staying(app, manifest, nodes)));
    unplaced.extend(homeless);
    for (name, store) in &manifest.providers {
        let (of, place) = (
            ComponentId::new(manifest.app.clone(), name.clone()),
            (&store.on, store.per.as_deref()),
        );
        let lacks = store.replication.iter().flat_map(|one| replica_shortfalls(one, place, nodes));
        unplaced.extend(lacks.map(|why| Unplaced { of: of.clone(), why: format!("it {why}") }));
    }
    (steps, unplaced)
}

/// The settings of a component that would change.
pub(super) fn changed_settings(plan: &Plan, component: &LocalName) -> Vec<String> {
    let part = format!("component {component}");
    let changes = plan.changes.iter();
    let changed =
        changes.filter(|change| change.kind == ChangeKind::Changed && change.part == part);
    changed.flat_map(|change| &change.settings).map(|setting| setting.name.clone()).collect()
}

/// The stores whose data stays where it is, although the manifest suggests otherwise.
fn staying(declared: &App, manifest: &Manifest, nodes: &[Candidate<'_>]) -> Vec<Step> {
    let stores = declared.providers.iter().filter_map(|(name, spec)| {
        let node = spec.node?;
        let home = nodes.iter().find(|candidate| candidate.node == node);
        let why = match manifest.providers.get(name).filter(|next| next.kind == spec.kind) {
            None => "its data is no longer used, and is not deleted".into(),
            Some(next) if next.replication.is_some() || spec.replication.is_some() => return None,
            Some(next) if next.on != spec.on && !carries(home?.labels, &next.on) => {
                format!("a store does not follow `on` to {}", selector(&next.on))
            }
            Some(_) => return None,
        };
        let of = ComponentId::new(declared.name.clone(), name.clone());
        Some(Step { of, action: Action::Stay, node, from: None, site: None, why })
    });
    stores.collect()
}

/// The homes of the app's new stores. Existing stores stay where they are.
fn homes(
    declared: Option<&App>,
    manifest: &Manifest,
    nodes: &[Candidate<'_>],
) -> (Vec<Step>, Vec<Unplaced>) {
    let (mut steps, mut unplaced) = (Vec::new(), Vec::new());
    let has = |name| {
        let provider = declared.and_then(|app| app.providers.get(name));
        provider.is_some_and(|provider| provider.node.is_some() || provider.replication.is_some())
    };
    let stores =
        manifest.providers.iter().filter(|(name, one)| one.kind.is_stateful() && !has(name));
    for (name, store) in stores {
        let of = ComponentId::new(manifest.app.clone(), name.clone());
        let sites = by_site(store.per.as_deref(), &store.on, nodes);
        if let Some(label) = store.per.as_ref().filter(|_| sites.is_empty()) {
            unplaced.push(Unplaced { of: of.clone(), why: no_site(label, &store.on) });
        }
        let is_new = |app: &App| app.providers.get(name).is_none_or(|one| one.per != store.per);
        let is_new = store.per.is_none() || declared.is_none_or(is_new);
        for (site, nodes) in sites.into_iter().filter(|_| is_new) {
            let (holders, why) = match (&store.replication, site) {
                (Some(one), _) => (
                    place_replicas(&of, one.replicas, &store.on, one.spread.as_deref(), &nodes)
                        .nodes,
                    "it is a new store",
                ),
                (None, site) => (
                    Vec::from_iter(choose_home(&of, &store.on, &nodes)),
                    match site {
                        Some(_) => "it is a new store; a site that has data keeps its home",
                        None => "it is a new store; one that had data before keeps its home",
                    },
                ),
            };
            if holders.is_empty() && site.is_none() {
                let why = format!("no live node has the labels {}", selector(&store.on));
                unplaced.push(Unplaced { of: of.clone(), why });
            }
            steps.extend(holders.into_iter().map(|node| {
                let (of, site) = (of.clone(), site.map(String::from));
                let action =
                    if store.replication.is_some() { Action::Replicate } else { Action::Hold };
                Step { of, action, node, from: None, site, why: why.into() }
            }));
        }
    }
    (steps, unplaced)
}

/// The nodes of each site that the label `per` defines. Without a label, all nodes form one site without a name.
fn by_site<'a>(
    per: Option<&str>,
    on: &LabelSelector,
    nodes: &[Candidate<'a>],
) -> Vec<(Option<&'a str>, Vec<Candidate<'a>>)> {
    let Some(label) = per else { return vec![(None, nodes.to_vec())] };
    let sites = nodes_by_site(label, on, nodes.iter().map(|node| (*node, node.labels)));
    sites.into_iter().map(|(site, nodes)| (Some(site), nodes)).collect()
}

fn no_site(label: &str, on: &LabelSelector) -> String {
    let with = if on.is_empty() { String::new() } else { format!(" and {}", selector(on)) };
    format!("it waits for its first site: no live node has the label `{label}`{with}")
}

/// A component as it is declared, and as it would be.
struct Component<'a> {
    id: ComponentId,
    before: Option<&'a Wanted>,
    after: Option<&'a Wanted>,
    nodes: &'a [Candidate<'a>],
}

impl Component<'_> {
    /// The nodes that run it, each with its site.
    fn placed(&self, wanted: Option<&Wanted>) -> Vec<(NodeId, Option<&str>)> {
        let Some(Wanted { replicas, on, spread, per }) = wanted else { return Vec::new() };
        let placed =
            by_site(per.as_deref(), on, self.nodes).into_iter().flat_map(|(site, nodes)| {
                let placed = place_replicas(&self.id, *replicas, on, spread.as_deref(), &nodes);
                placed.nodes.into_iter().map(move |node| (node, site))
            });
        placed.collect()
    }

    /// The reasons why replicas would have no node, each with the sites that it applies to.
    fn shortfalls(&self, Wanted { replicas, on, spread, per }: &Wanted) -> Vec<String> {
        let sites = by_site(per.as_deref(), on, self.nodes);
        let mut reasons = BTreeMap::<String, Vec<&str>>::new();
        for (site, nodes) in &sites {
            if let Some(why) =
                place_replicas(&self.id, *replicas, on, spread.as_deref(), nodes).reason
            {
                reasons.entry(why.to_string()).or_default().extend(*site);
            }
        }
        let Some(label) = per else { return reasons.into_keys().collect() };
        let at_sites =
            |(why, sites): (String, Vec<&str>)| format!("at {}: {why}", listed(sites.into_iter()));
        let mut reasons: Vec<String> = reasons.into_iter().map(at_sites).collect();
        reasons.extend(sites.is_empty().then(|| no_site(label, on)));
        let lacks =
            |node: &&Candidate<'_>| carries(node.labels, on) && !node.labels.contains_key(label);
        let lacking: Vec<String> =
            self.nodes.iter().filter(lacks).map(|one| one.node.short()).collect();
        if !lacking.is_empty() {
            let nodes = listed(lacking.iter().map(String::as_str));
            reasons.push(format!(
                "these nodes lack the label `{label}`, and get no instance: {nodes}"
            ));
        }
        reasons
    }

    fn steps(&self, changed: &[String]) -> Vec<Step> {
        let (before, after) = (self.placed(self.before), self.placed(self.after));
        let nodes =
            |placed: &[(NodeId, Option<&str>)]| placed.iter().map(|(node, _)| *node).collect();
        let (had, has): (BTreeSet<NodeId>, BTreeSet<NodeId>) = (nodes(&before), nodes(&after));
        let mut stops: Vec<_> = before.iter().filter(|(node, _)| !has.contains(node)).collect();
        let step = |action, (node, site): &(NodeId, Option<&str>), from, why| Step {
            of: self.id.clone(),
            action,
            node: *node,
            from,
            site: site.map(String::from),
            why,
        };
        let mut steps = Vec::new();
        for start in after.iter().filter(|(node, _)| !had.contains(node)) {
            // A replica moves only within its site.
            let from = stops.iter().position(|(_, site)| *site == start.1);
            steps.push(match from.map(|at| stops.remove(at).0) {
                Some(from) => step(Action::Move, start, Some(from), self.why_not(from)),
                None => step(Action::Start, start, None, self.why_more()),
            });
        }
        steps.extend(stops.iter().map(|stop| step(Action::Stop, stop, None, self.why_not(stop.0))));
        if !changed.is_empty() {
            let why = format!("{} changes", changed.join(", "));
            let stay = after.iter().filter(|(node, _)| had.contains(node));
            steps.extend(stay.map(|stay| step(Action::Change, stay, None, why.clone())));
        }
        steps
    }

    /// The reason why more nodes run it.
    fn why_more(&self) -> String {
        match (self.before, self.after) {
            (Some(before), Some(Wanted { per: Some(label), .. }))
                if before.per.as_ref() != Some(label) =>
            {
                format!("it runs once for each value of `{label}`")
            }
            (Some(_), Some(after)) if after.replicas == ComponentSpec::ALL_REPLICAS => {
                "it runs on all nodes that `on` selects".into()
            }
            (Some(before), Some(after)) if before.replicas < after.replicas => {
                format!("{} nodes should run it instead of {}", after.replicas, before.replicas)
            }
            (Some(_), Some(after)) => where_to(&after.on),
            _ => "it is new".into(),
        }
    }

    /// The reason why `node` no longer runs it.
    fn why_not(&self, node: NodeId) -> String {
        let Some(after) = self.after else { return "it is removed".into() };
        let candidate = self.nodes.iter().find(|candidate| candidate.node == node);
        match candidate.is_some_and(|candidate| carries(candidate.labels, &after.on)) {
            false => where_to(&after.on),
            true if self.before.is_some_and(|before| before.per != after.per) => {
                "its sites change".into()
            }
            true if self.before.is_some_and(|before| before.replicas > after.replicas) => {
                let nodes = if after.replicas == 1 { "node is" } else { "nodes are" };
                format!("{} {nodes} enough", after.replicas)
            }
            true => "other nodes come first".into(),
        }
    }
}

fn where_to(on: &LabelSelector) -> String {
    if on.is_empty() {
        "it may run on any node".into()
    } else {
        format!("it must run on nodes with {}", selector(on))
    }
}

#[cfg(test)]
mod tests {
    use wattle_contracts::id::Labels;

    use super::*;

    fn node(byte: u8) -> NodeId {
        NodeId::from_bytes([byte; 32])
    }

    fn role(name: &str) -> Labels {
        [("role".to_owned(), name.to_owned())].into()
    }

    #[test]
    fn each_node_that_would_do_something_else_is_named_with_the_reason() {
        let (office, store) = (role("office"), role("store"));
        let nodes = [(1, &office), (2, &store), (3, &store)];
        let nodes = nodes.map(|(byte, labels)| Candidate { node: node(byte), labels });
        let wanted = |replicas, on: &Labels| Wanted {
            replicas,
            on: on.clone().into(),
            spread: None,
            per: None,
        };
        let steps = |before: Option<&Wanted>, after: Option<&Wanted>, changed: &[&str]| {
            let id = "shop/till".parse().unwrap();
            let component = Component { id, before, after, nodes: &nodes };
            let changed: Vec<String> = changed.iter().map(|name| (*name).to_owned()).collect();
            let steps = component.steps(&changed).into_iter();
            steps.map(|step| (step.action, step.node, step.from, step.why)).collect::<Vec<_>>()
        };
        let (here, there) = (wanted(1, &office), wanted(1, &store));
        let new = steps(None, Some(&here), &[]);
        assert_eq!(new, [(Action::Start, node(1), None, "it is new".into())]);
        assert_eq!(steps(Some(&here), Some(&here), &[]), []);
        let code = steps(Some(&here), Some(&here), &["code"]);
        assert_eq!(code, [(Action::Change, node(1), None, "code changes".into())]);
        let removed = steps(Some(&here), None, &[]);
        assert_eq!(removed, [(Action::Stop, node(1), None, "it is removed".into())]);
        let moved = steps(Some(&here), Some(&there), &["on.role"]);
        let [(Action::Move, _, Some(from), why)] = moved.as_slice() else { panic!("{moved:?}") };
        assert_eq!((*from, why.as_str()), (node(1), "it must run on nodes with role=store"));
        let more = steps(Some(&there), Some(&wanted(2, &store)), &[]);
        let [(Action::Start, _, None, why)] = more.as_slice() else { panic!("{more:?}") };
        assert_eq!(why, "2 nodes should run it instead of 1");
        let fewer = steps(Some(&wanted(2, &store)), Some(&there), &[]);
        let [(Action::Stop, _, None, why)] = fewer.as_slice() else { panic!("{fewer:?}") };
        assert_eq!(why, "1 node is enough");
    }

    #[test]
    fn an_unplaceable_component_is_listed_with_the_missing_labels() {
        let text = "app = \"shop\"\n[component.till]\nwasm = \"till.wasm\"\non = { role = \"moon\" }\n\
            [provider.carts]\ncontract = \"wasi:keyvalue\"\non = { role = \"moon\" }\n\
            [provider.notes]\ncontract = \"wasi:keyvalue\"\n";
        let manifest = Manifest::parse("app.toml", text).unwrap();
        let plan = Plan::new(None, &manifest, &BTreeMap::new());
        let plain = Labels::new();
        let nodes = [Candidate { node: node(1), labels: &plain }];
        let (steps, unplaced) = steps(None, &manifest, &plan, &nodes);
        let [notes] = steps.as_slice() else { panic!("{steps:?}") };
        assert_eq!((notes.action, notes.node), (Action::Hold, node(1)));
        let [till, carts] = unplaced.as_slice() else { panic!("{unplaced:?}") };
        assert!(till.why.contains("no node that is alive carries role=moon"), "{}", till.why);
        assert!(carts.why.contains("role=moon"), "{}", carts.why);
    }
}
