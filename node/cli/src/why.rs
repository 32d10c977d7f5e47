//! `wattle why`.

use anyhow::{Result, bail};
use clap::Args;
use serde::Serialize;
use wattle_contracts::id::{ComponentId, LabelSelector, NodeId};
use wattle_node_api::{
    AppsReply, CompilingInfo, ComponentInfo, MemberStatus, Names, NodeInfo, NodesReply,
    ProviderInfo, RangeInfo,
};

use super::NodeArgs;
use super::output::{print, print_json, selector, shown};

#[derive(Args)]
pub(super) struct Why {
    /// A component or a provider, or an app for all of its parts.
    #[arg(value_name = "APP[/NAME]")]
    of: String,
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
        let components =
            apps.apps.iter().flat_map(|app| app.components.iter().map(move |one| (app, one)));
        let components = components.filter(|(_, component)| is_meant(&component.id));
        let providers = apps.apps.iter().flat_map(|app| &app.providers);
        let providers = providers.filter(|provider| is_meant(&provider.id));
        let explained: Vec<Explained> = components
            .map(|(app, component)| {
                let mut explained = explain(component, &nodes.nodes, &apps.compiling);
                if let Some(update) = app.update.as_ref().filter(|update| !update.is_done()) {
                    explained.summary.push_str(&format!("; {}", shown(&update.text)));
                }
                explained
            })
            .chain(providers.map(|provider| explain_provider(provider, &nodes.nodes, &names)))
            .collect();
        if explained.is_empty() {
            let of = shown(&self.of);
            bail!("no app, component or provider `{of}` is declared; see: wattle apps");
        }
        if self.node.json {
            return print_json(&explained);
        }
        let parts: Vec<String> = explained.iter().map(|one| text(one, &names)).collect();
        print(&parts.join("\n"))
    }
}

fn explain(
    component: &ComponentInfo,
    nodes: &[NodeInfo],
    compiling: &[CompilingInfo],
) -> Explained {
    let reasons = nodes.iter().map(|node| {
        let compiles = compiling
            .iter()
            .any(|compiling| compiling.component == component.id && compiling.node == node.id);
        let (state, mut why) = reason(component, node, compiles);
        if state == State::Spare
            && let Some(place) = taken_place(component, node, nodes)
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
        help: component.shortfall.as_ref().map(|shortfall| {
            let with = component.on.example().into_iter().map(|(key, value)| format!(" --label {key}={value}"));
            let with: String = with.collect();
            format!(
                "{shortfall}. Start one more with `wattle up{with}`, or change `replicas` or `on` in the manifest"
            )
        }),
    }
}

/// The number of replicas, and the reason for it.
fn summary(component: &ComponentInfo) -> String {
    let (running, replicas) = (component.serving().len(), component.replicas);
    let Some(range) = &component.range else {
        let nodes = if replicas == 1 { "node" } else { "nodes" };
        return format!("runs on {running} of {replicas} {nodes}");
    };
    let needs = match replicas {
        0 => "nobody calls it".into(),
        replicas if replicas <= range.min => "no more are needed".into(),
        replicas => format!("its load needs {replicas}"),
    };
    let RangeInfo { min, max, .. } = range;
    format!("runs on {running} of {min}..{max} nodes{}; {needs}", range.busy())
}

/// The value of the spread label that keeps a component off `node`, because another node with that value has a
/// replica.
fn taken_place(component: &ComponentInfo, node: &NodeInfo, nodes: &[NodeInfo]) -> Option<String> {
    let label = component.spread.as_ref()?;
    let place = node.labels.get(label)?;
    let is_taken = |other: &NodeInfo| {
        component.placed.contains(&other.id) && other.labels.get(label) == Some(place)
    };
    nodes.iter().any(is_taken).then(|| format!("{label}={place}"))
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
        None => format!("is served by all nodes{on}"),
        Some(home) => {
            let name = shown(&names.short(home));
            match nodes.iter().find(|node| node.id == home) {
                Some(node) if node.status == MemberStatus::Alive => {
                    format!("has its data on {name}")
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
    let away = away.map(|(node, why)| Reason { node: *node, state: State::Fails, why: shown(why) });
    Explained { id: provider.id.clone(), summary, nodes: away.collect(), help: None }
}

fn text(explained: &Explained, names: &Names) -> String {
    let mut text = format!("{} {}\n", explained.id, explained.summary);
    let name = |reason: &Reason| shown(&names.short(reason.node));
    let width = explained.nodes.iter().map(|reason| name(reason).chars().count()).max();
    let width = width.unwrap_or_default();
    for reason in &explained.nodes {
        text.push_str(&format!("  {:width$}  {}\n", name(reason), reason.why));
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
