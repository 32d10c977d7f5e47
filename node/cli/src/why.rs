//! `wattle app why`.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, bail};
use clap::Args;
use serde::Serialize;
use wattle_contracts::id::{ComponentId, LabelSelector, NodeId};
use wattle_mesh_core::deployment::ReplicaTrouble;
use wattle_node_api::{
    AppInfo, AppsReply, CompilingInfo, ComponentInfo, HealthState, MemberStatus, Names, NodeInfo,
    NodesReply, ProviderInfo, RangeInfo, SiteHealthInfo,
};
use wattle_node_local::timestamp;

use super::NodeArgs;
use super::output::{print, print_json, selector, shown};
use super::site::SiteArgs;
use super::status::{find_site, silence};

/// Maximum number of nodes that are listed with the same reason; more are counted.
const MAX_ALIKE: usize = 12;

#[derive(Args)]
#[command(mut_arg("site_cell", |arg| arg.help("List only the nodes of this site")))]
pub(super) struct Why {
    /// A component or a provider, or an app for all of its parts.
    #[arg(value_name = "APP[/NAME]")]
    of: String,
    #[command(flatten)]
    site: SiteArgs,
    #[command(flatten)]
    node: NodeArgs,
}

/// The placement of a component or provider, and each node's part in it.
#[derive(Debug, Serialize)]
struct Explained {
    id: ComponentId,
    /// A summary in one sentence.
    summary: String,
    nodes: Vec<Reason>,
    /// Advice on how to reach the desired number of replicas.
    help: Option<String>,
}

/// One node's state for a component, with the reason.
#[derive(Debug, PartialEq, Eq, Serialize)]
struct Reason {
    node: NodeId,
    state: State,
    why: String,
}

/// In the order in which they are listed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
enum State {
    Runs,
    Fails,
    Starts,
    /// There is no contact with its site.
    NoContact,
    /// It would run the component if other nodes were gone.
    Spare,
    /// It can't run the component.
    Excluded,
}

impl Why {
    pub(super) async fn run(self) -> Result<()> {
        let client = self.node.client()?;
        let apps: AppsReply = client.get("/v1/apps").await?;
        let nodes: NodesReply = client.get("/v1/nodes").await?;
        let names = nodes.names();
        let is_meant = |id: &ComponentId| id.app.as_str() == self.of || id.to_string() == self.of;
        let (wanted, mut explained, mut health) = (self.site.named(), Vec::new(), None);
        for app in &apps.apps {
            let components: Vec<_> =
                app.components.iter().filter(|one| is_meant(&one.id)).collect();
            let providers: Vec<_> = app.providers.iter().filter(|one| is_meant(&one.id)).collect();
            if components.is_empty() && providers.is_empty() {
                continue;
            }
            let site = wanted.as_ref().map(|wanted| find_site(app, wanted)).transpose()?;
            for component in components {
                let mut one = explain(component, &nodes.nodes, &apps.compiling);
                if let Some(update) = app.update.as_ref().filter(|update| !update.is_done()) {
                    one.summary.push_str(&format!("; {}", shown(&update.titled())));
                }
                mark_silent(&mut one, app);
                explained.push(one);
            }
            for provider in providers {
                let mut one = explain_provider(provider, &nodes.nodes, &names);
                one.nodes.extend(homes(provider, app, &nodes.nodes));
                explained.push(one);
            }
            if let Some(site) = site {
                explained
                    .iter_mut()
                    .for_each(|one| one.nodes.retain(|at| site.nodes.contains(&at.node)));
            }
            let notable = app.health.as_ref().filter(|health| health.needs_attention);
            health = notable.map(|health| {
                format!("{0} {1}; see: wattle status {0}\n", app.name, shown(&health.summary))
            });
        }
        if explained.is_empty() {
            let of = shown(&self.of);
            bail!("no app, component or provider `{of}` is declared; see: wattle app ls");
        }
        if self.node.json {
            return print_json(&explained);
        }
        let parts: Vec<String> = explained.iter().map(|one| text(one, &names)).collect();
        print(&health.into_iter().chain(parts).collect::<Vec<_>>().join("\n"))
    }
}

fn sites(app: &AppInfo) -> impl Iterator<Item = &SiteHealthInfo> {
    app.health.iter().flat_map(|health| &health.sites)
}

/// Replaces the reasons of the nodes at sites without contact, which may well be running.
fn mark_silent(explained: &mut Explained, app: &AppInfo) {
    let silent = sites(app).filter(|site| site.state.is_silent());
    let silent: BTreeMap<NodeId, &SiteHealthInfo> =
        silent.flat_map(|site| site.nodes.iter().map(move |node| (*node, site))).collect();
    let now = timestamp::now().0;
    for reason in explained.nodes.iter_mut().filter(|reason| reason.state == State::NoContact) {
        if let Some(site) = silent.get(&reason.node) {
            reason.why = format!("is at {}: {}", shown(&site.title()), silence(site, now));
        }
    }
}

/// The homes of a per-site store.
fn homes(provider: &ProviderInfo, app: &AppInfo, nodes: &[NodeInfo]) -> Vec<Reason> {
    let alive = nodes.iter().filter(|node| node.status == MemberStatus::Alive);
    let alive: BTreeSet<NodeId> = alive.map(|node| node.id).collect();
    let home = |site: &SiteHealthInfo| {
        let node = *site.stores.get(&provider.id.name)?;
        let (state, why) = match site.state {
            HealthState::NoContact | HealthState::Offline => {
                (State::NoContact, "has its site's data; there is no contact")
            }
            _ if alive.contains(&node) => (State::Runs, "has its site's data"),
            _ => (State::Fails, "has its site's data, and can't be reached: calls to it fail"),
        };
        Some(Reason { node, state, why: why.into() })
    };
    sites(app).filter(|_| provider.per.is_some()).filter_map(home).collect()
}

fn explain(
    component: &ComponentInfo,
    nodes: &[NodeInfo],
    compiling: &[CompilingInfo],
) -> Explained {
    let placed: BTreeSet<NodeId> = component.placed.iter().copied().collect();
    let placed = nodes.iter().filter(|node| placed.contains(&node.id));
    let taken: BTreeSet<_> = placed.filter_map(|node| spread_place(component, node)).collect();
    let reasons = nodes.iter().map(|node| {
        let compiles = compiling
            .iter()
            .any(|compiling| compiling.component == component.id && compiling.node == node.id);
        let (state, mut why) = reason(component, node, compiles);
        if state == State::Spare
            && let Some((_, place)) = spread_place(component, node).filter(|at| taken.contains(at))
        {
            why.push_str(&format!("; {} has it already", shown(&place)));
        }
        Reason { node: node.id, state, why }
    });
    let mut reasons: Vec<Reason> = reasons.collect();
    reasons.sort_by_key(|reason| (reason.state, reason.node));
    Explained {
        id: component.id.clone(),
        summary: summary(component),
        nodes: reasons,
        help: component.shortfall.as_ref().filter(|_| !component.is_out_of_contact()).map(|shortfall| {
            let with = component.on.example().into_iter().map(|(key, value)| format!(" --label {key}={value}"));
            let site = component.per.iter().filter(|label| !component.on.example().contains_key(*label));
            let with: String = with.chain(site.map(|label| format!(" --label {label}=NAME"))).collect();
            format!(
                "{shortfall}. Start one more with `wattle up{with}`, or change `replicas` or `on` in the manifest"
            )
        }),
    }
}

/// The number of replicas, and the reason for it.
fn summary(component: &ComponentInfo) -> String {
    let (running, replicas) = (component.serving().len(), component.replicas);
    if component.is_out_of_contact() {
        return "ran only at sites with which there is no contact".into();
    }
    let Some(range) = component.range.as_ref().filter(|_| component.per.is_none()) else {
        let nodes = if replicas == 1 { "node" } else { "nodes" };
        let per = component.per.as_ref().map(|label| format!(", per {}", shown(label)));
        return format!("runs on {running} of {replicas} {nodes}{}", per.unwrap_or_default());
    };
    let needs = match replicas {
        0 => "nobody calls it".into(),
        replicas if replicas <= range.min => "no more are needed".into(),
        replicas => format!("its load needs {replicas}"),
    };
    let RangeInfo { min, max, .. } = range;
    format!("runs on {running} of {min}..{max} nodes{}; {needs}", range.busy())
}

/// The site of `node` and its value of the spread label. A replica there keeps the component off other such nodes.
fn spread_place<'a>(
    component: &ComponentInfo,
    node: &'a NodeInfo,
) -> Option<(Option<&'a String>, String)> {
    let label = component.spread.as_ref()?;
    let site = component.per.as_ref().and_then(|per| node.labels.get(per));
    Some((site, format!("{label}={}", node.labels.get(label)?)))
}

fn reason(component: &ComponentInfo, node: &NodeInfo, compiles: bool) -> (State, String) {
    let is_placed = component.placed.contains(&node.id);
    if component.running.contains(&node.id) {
        let why = if is_placed { "runs it" } else { "runs it until the nodes that take over do" };
        return (State::Runs, why.into());
    }
    if component.former.contains(&node.id) {
        return (State::Runs, "runs the previous version".into());
    }
    if let Some(why) = component.failing.get(&node.id) {
        return (State::Fails, format!("can't run it: {}", shown(why)));
    }
    if component.no_contact.contains(&node.id) {
        return (State::NoContact, "ran it at the last contact".into());
    }
    if node.status != MemberStatus::Alive {
        return (State::Excluded, format!("is not eligible: it {}", absence(&node.status)));
    }
    let mut missing = LabelSelector::new();
    for (key, values) in component.on.iter() {
        if node.labels.get(key).is_none_or(|own| !values.contains(own)) {
            missing.set(key.clone(), values.iter().cloned());
        }
    }
    if !missing.is_empty() {
        return (State::Excluded, format!("does not have {}", shown(&selector(&missing))));
    }
    if let Some(label) = component.per.as_ref().filter(|label| !node.labels.contains_key(*label)) {
        return (State::Excluded, format!("has no label `{}`, and so is at no site", shown(label)));
    }
    match (is_placed, compiles) {
        (true, _) if node.runs.contains(&component.id) => {
            (State::Starts, "is switching to this version, and serves meanwhile".into())
        }
        (true, true) => (State::Starts, "is compiling it".into()),
        (true, false) => (State::Starts, "is about to run it".into()),
        (false, _) if component.replicas == 0 => {
            (State::Spare, "could run it if it were called".into())
        }
        (false, _) if component.range.is_some() => {
            let why = "would run it if there were more load, or another node were gone";
            (State::Spare, why.into())
        }
        (false, _) => (State::Spare, "would run it if another node were gone".into()),
    }
}

/// A phrase about a node that is not alive.
fn absence(status: &MemberStatus) -> &'static str {
    match status {
        MemberStatus::Left => "has left the mesh",
        MemberStatus::Offline => "is offline",
        MemberStatus::Suspect => "stopped responding a moment ago",
        _ => "can't be reached",
    }
}

fn explain_provider(provider: &ProviderInfo, nodes: &[NodeInfo], names: &Names) -> Explained {
    let on = if provider.on.is_empty() {
        String::new()
    } else {
        format!(" that have {}", shown(&selector(&provider.on)))
    };
    let summary = match provider.home {
        None if provider.per.is_none() && !provider.replicas.is_empty() => {
            format!("has replicas on {}", shown(&names.all(&provider.replicas)))
        }
        None => match &provider.per {
            Some(label) => format!("has an instance per {}, on the nodes{on}", shown(label)),
            None if provider.is_store => {
                format!("has no home yet: it waits for one of the nodes{on}")
            }
            None => format!("is served by all nodes{on}"),
        },
        Some(home) => {
            let name = shown(&names.short(home));
            match nodes.iter().find(|node| node.id == home) {
                Some(node) if node.status == MemberStatus::Alive => {
                    format!("has its data on {name}")
                }
                Some(_) if provider.no_contact => {
                    format!("has its data on {name}, with whose site there is no contact")
                }
                Some(node) => format!(
                    "has its data on {name}, which {}: calls to it fail until that node is back",
                    absence(&node.status)
                ),
                None => format!("has its data on {name}, which this node does not know"),
            }
        }
    };
    let away = provider.failing.iter();
    let away = away.map(|(node, why)| {
        let is_busy = ReplicaTrouble::of(why) == ReplicaTrouble::Migrating;
        let state = if is_busy { State::Starts } else { State::Fails };
        Reason { node: *node, state, why: shown(why) }
    });
    Explained { id: provider.id.clone(), summary, nodes: away.collect(), help: None }
}

fn text(explained: &Explained, names: &Names) -> String {
    let mut text = format!("{} {}\n", explained.id, explained.summary);
    let name = |reason: &Reason| shown(&names.short(reason.node));
    let width = explained.nodes.iter().map(|reason| name(reason).chars().count()).max();
    let width = width.unwrap_or_default();
    let mut alike = BTreeMap::<&str, usize>::new();
    explained.nodes.iter().for_each(|reason| *alike.entry(&reason.why).or_default() += 1);
    for reason in &explained.nodes {
        let name = match alike.get_mut(reason.why.as_str()) {
            Some(0) => continue,
            Some(count) if *count > MAX_ALIKE => format!("each of {} nodes", std::mem::take(count)),
            _ => name(reason),
        };
        text.push_str(&format!("  {name:width$}  {}\n", reason.why));
    }
    if let Some(help) = &explained.help {
        text.push_str(&format!("{help}\n"));
    }
    text
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn id(number: u8) -> NodeId {
        NodeId::from_bytes([number; 32])
    }

    fn node(number: u8, status: &str, role: &str) -> NodeInfo {
        let node = json!({
            "id": id(number), "self": number == 1, "cell": "main", "told": false, "ambassador": false,
            "standing": status, "connected": true, "one_way": false, "sees": {}, "addresses": [],
            "found_by": "mdns", "labels": { "role": role }, "version": "0.2.0", "runs": [], "busy": 0,
            "memory_bytes": 0,
        });
        serde_json::from_value(node).unwrap()
    }

    fn component(
        replicas: u32,
        placed: &[u8],
        running: &[u8],
        failing: &[(u8, &str)],
    ) -> ComponentInfo {
        let ids = |numbers: &[u8]| numbers.iter().map(|number| id(*number)).collect();
        ComponentInfo {
            outdated: Vec::new(),
            former: Vec::new(),
            no_contact: Vec::new(),
            per: None,
            id: "shop/basket".parse().unwrap(),
            digest: wattle_contracts::id::Digest::of(b""),
            publisher: wattle_contracts::id::PublisherKey::from_bytes([0; 32]),
            replicas,
            on: [("role".to_owned(), "store".to_owned())].into(),
            placed: ids(placed),
            running: ids(running),
            shortfall: None,
            failing: failing.iter().map(|(node, why)| (id(*node), (*why).to_owned())).collect(),
            here: None,
            range: None,
            spread: None,
            calls: Default::default(),
        }
    }

    #[test]
    fn each_node_has_its_reason() {
        let nodes = [
            node(1, "alive", "office"),
            node(2, "alive", "store"),
            node(3, "alive", "store"),
            node(4, "unreachable", "store"),
            node(5, "alive", "store"),
            node(6, "alive", "store"),
        ];
        let component = component(3, &[2, 3, 6], &[2], &[(3, "out of\u{1b}memory")]);
        let compiling =
            [CompilingInfo { component: component.id.clone(), node: id(6), millis: None }];
        let explained = explain(&component, &nodes, &compiling);
        let reasons: Vec<_> =
            explained.nodes.iter().map(|one| (one.node, one.state, one.why.as_str())).collect();
        assert_eq!(
            reasons,
            [
                (id(2), State::Runs, "runs it"),
                (id(3), State::Fails, "can't run it: out of\\u{1b}memory"),
                (id(6), State::Starts, "is compiling it"),
                (id(5), State::Spare, "would run it if another node were gone"),
                (id(1), State::Excluded, "does not have role=store"),
                (id(4), State::Excluded, "is not eligible: it can't be reached"),
            ]
        );
        assert_eq!(explained.summary, "runs on 1 of 3 nodes");
    }

    #[test]
    fn load_and_spread_of_replicas_are_given_as_reasons() {
        let range = |busy_percent| Some(RangeInfo { min: 0, max: 8, busy_percent });
        let spread = Some("role".to_owned());
        let scaled =
            ComponentInfo { range: range(Some(71)), spread, ..component(2, &[2], &[2], &[]) };
        let nodes = [node(2, "alive", "store"), node(3, "alive", "store")];
        let explained = explain(&scaled, &nodes, &[]);
        assert_eq!(explained.summary, "runs on 1 of 0..8 nodes, busy 71%; its load needs 2");
        let why = "would run it if there were more load, or another node were gone; role=store has it already";
        assert_eq!(explained.nodes[1].why, why);
        let asleep = ComponentInfo { range: range(None), ..component(0, &[], &[], &[]) };
        let explained = explain(&asleep, &nodes, &[]);
        assert_eq!(explained.summary, "runs on 0 of 0..8 nodes; nobody calls it");
        assert_eq!(explained.nodes[0].why, "could run it if it were called");
    }

    #[test]
    fn a_missing_requirement_comes_with_a_remedy() {
        let component = ComponentInfo {
            shortfall: Some("1 of 2 replicas has no node".into()),
            ..component(2, &[2], &[2], &[])
        };
        let explained = explain(&component, &[node(2, "alive", "store")], &[]);
        let text = text(&explained, &Names::default());
        assert!(
            text.contains("has no node. Start one more with `wattle up --label role=store`"),
            "{text}"
        );
    }

    #[test]
    fn a_store_is_where_its_data_is() {
        let provider = |home| ProviderInfo {
            id: "shop/carts".parse().unwrap(),
            contract: "wasi:keyvalue".into(),
            home,
            per: None,
            is_store: home.is_some(),
            replication: None,
            replicas: Vec::new(),
            no_contact: false,
            on: LabelSelector::new(),
            connected: Vec::new(),
            failing: Default::default(),
        };
        let nodes = [node(1, "alive", "store"), node(2, "left", "store")];
        for (home, part) in [
            (Some(id(1)), "has its data on"),
            (Some(id(2)), "which has left the mesh: calls to it fail"),
            (Some(id(3)), "which this node does not know"),
            (None, "is served by all nodes"),
        ] {
            let explained = explain_provider(&provider(home), &nodes, &Names::default());
            assert!(explained.summary.contains(part), "{}", explained.summary);
        }
    }
}
