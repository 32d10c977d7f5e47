//! Finds the node failures that would break an app.
//!
//! Each need of an app is met as long as one node of a set remains: a node with a component's
//! labels, a node that holds its files, or the home of a store. Fault tree analysis calls the
//! smallest such sets minimal cut sets. A set of one node is a single point of failure, and the
//! nodes of a set of two must not fail together.

use std::collections::{BTreeMap, BTreeSet};

use wattle_contracts::id::{AppName, ComponentId, Digest, Labels, NodeId};
use wattle_contracts::record::App;

use super::routing::carries;

/// An available node.
#[derive(Debug, Clone, Copy)]
pub struct Member<'a> {
    /// The node.
    pub node: NodeId,
    /// The labels that it carries.
    pub labels: &'a Labels,
    /// Whether it answers HTTP requests from outside the mesh.
    pub serves_http: bool,
}

/// A resource that an app needs from the nodes.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Need {
    /// The data of a store.
    Store(ComponentId),
    /// A node that can run a component.
    Component(ComponentId),
    /// The files of a component.
    Files(ComponentId),
    /// A node that can serve a stateless provider.
    Provider(ComponentId),
    /// A gateway for HTTP requests.
    Http(AppName),
}

/// The needs that are unmet now, and those that node failures would leave unmet.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FaultTolerance {
    /// The needs that no available node meets.
    pub missing: BTreeSet<Need>,
    /// The needs that are lost if one node fails, by node.
    pub single: BTreeMap<NodeId, BTreeSet<Need>>,
    /// The needs that are lost only if two nodes fail together.
    pub pairs: BTreeMap<(NodeId, NodeId), BTreeSet<Need>>,
}

impl FaultTolerance {
    /// Analyses `apps` on the `members` of a mesh. `holds` returns whether a node holds a file of a
    /// component.
    pub fn new<'a>(
        apps: impl IntoIterator<Item = &'a App>,
        members: &[Member<'_>],
        holds: impl Fn(NodeId, &ComponentId, Digest) -> bool,
    ) -> Self {
        let mut tolerance = Self::default();
        for (need, nodes) in apps.into_iter().flat_map(|app| needs(app, members, &holds)) {
            let mut nodes = nodes.into_iter();
            match (nodes.next(), nodes.next(), nodes.next()) {
                (None, ..) => _ = tolerance.missing.insert(need),
                (Some(one), None, _) => _ = tolerance.single.entry(one).or_default().insert(need),
                (Some(one), Some(other), None) => {
                    tolerance.pairs.entry((one, other)).or_default().insert(need);
                }
                _ => {}
            }
        }
        tolerance
    }
}

/// The needs of an app, each with the nodes of which one must remain.
fn needs(
    app: &App,
    members: &[Member<'_>],
    holds: &impl Fn(NodeId, &ComponentId, Digest) -> bool,
) -> Vec<(Need, BTreeSet<NodeId>)> {
    let those = |is_one: &dyn Fn(&Member<'_>) -> bool| -> BTreeSet<NodeId> {
        members.iter().filter(|member| is_one(member)).map(|member| member.node).collect()
    };
    let mut needs = Vec::new();
    for (name, spec) in app.components.iter().filter(|(_, spec)| spec.replicas > 0) {
        let id = ComponentId::new(app.name.clone(), name.clone());
        for (digest, _) in spec.artifacts() {
            let holders = those(&|member| holds(member.node, &id, digest));
            needs.push((Need::Files(id.clone()), holders));
        }
        needs.push((Need::Component(id), those(&|member| carries(member.labels, &spec.on))));
    }
    for (name, spec) in &app.providers {
        let id = ComponentId::new(app.name.clone(), name.clone());
        needs.push(match spec.node {
            Some(home) => (Need::Store(id), those(&|member| member.node == home)),
            None => (Need::Provider(id), those(&|member| carries(member.labels, &spec.on))),
        });
    }
    // A mesh without any gateway is not missing one.
    let gateways = those(&|member| member.serves_http);
    if !app.http.is_empty() && !gateways.is_empty() {
        needs.push((Need::Http(app.name.clone()), gateways));
    }
    needs
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use wattle_contracts::id::PublisherKey;
    use wattle_contracts::record::{
        ComponentSpec, HttpRoute, LimitSpec, ProviderKind, ProviderSpec,
    };

    use super::*;
    use crate::placement::{Candidate, place};

    fn node(number: usize) -> NodeId {
        NodeId::from_bytes(*Digest::of(&number.to_be_bytes()).as_bytes())
    }

    fn role(name: &str) -> Labels {
        [("role".to_owned(), name.to_owned())].into()
    }

    fn component(on: Labels) -> ComponentSpec {
        ComponentSpec {
            digest: Digest::of(b"web"),
            publisher: PublisherKey::from_bytes([0; 32]),
            size: 0,
            exports: Vec::new(),
            imports: Vec::new(),
            replicas: 2,
            on: on.into(),
            config: BTreeMap::new(),
            limits: LimitSpec::default(),
            adapters: Vec::new(),
            from_node: Default::default(),
            range: None,
            spread: None,
            per: None,
        }
    }

    /// A shop with a component, a store and a route.
    fn shop(on: Labels, home: usize) -> App {
        let mut app = App::new("shop".parse().unwrap());
        app.components.insert("web".parse().unwrap(), component(on));
        let carts = ProviderSpec {
            kind: ProviderKind::KeyValue,
            node: Some(node(home)),
            on: Default::default(),
            per: None,
            migrations: None,
            queue: Default::default(),
        };
        app.providers.insert("carts".parse().unwrap(), carts);
        app.http.push(HttpRoute {
            host: None,
            path: "/".into(),
            component: "web".parse().unwrap(),
            on: Default::default(),
        });
        app
    }

    /// A node: whether it carries the label, holds the files, and serves HTTP.
    type NodeTraits = (bool, bool, bool);

    /// The needs that are unmet after these nodes have failed, as the mesh itself would find them.
    fn broken(nodes: &[NodeTraits], app: &App, home: usize, failed: &[usize]) -> BTreeSet<Need> {
        let id: ComponentId = "shop/web".parse().unwrap();
        let (store, plain) = (role("store"), Labels::new());
        let left = || nodes.iter().enumerate().filter(|(number, _)| !failed.contains(number));
        let candidates = left().map(|(number, (carries, ..))| Candidate {
            node: node(number),
            labels: if *carries { &store } else { &plain },
        });
        let placed = place(&id, &app.components[&id.name], &candidates.collect::<Vec<_>>());
        let has_gateway = nodes.iter().any(|(.., http)| *http);
        let all = [
            (Need::Component(id.clone()), !placed.nodes.is_empty()),
            (Need::Files(id.clone()), left().any(|(_, (_, holds, _))| *holds)),
            (Need::Store("shop/carts".parse().unwrap()), left().any(|(number, _)| number == home)),
            (Need::Http(id.app), !has_gateway || left().any(|(_, (.., http))| *http)),
        ];
        all.into_iter().filter(|(_, is_there)| !is_there).map(|(need, _)| need).collect()
    }

    proptest! {
        #[test]
        fn predicted_failures_match_what_the_mesh_can_no_longer_place(
            nodes in prop::collection::vec(any::<NodeTraits>(), 0..7), home in 0..7usize, is_bound: bool,
        ) {
            let app = shop(if is_bound { role("store") } else { Labels::new() }, home);
            let (store, plain) = (role("store"), Labels::new());
            let members = nodes.iter().enumerate().map(|(number, (carries, _, http))| Member {
                node: node(number),
                labels: if *carries { &store } else { &plain },
                serves_http: *http,
            });
            let members: Vec<Member<'_>> = members.collect();
            let holds = |of, _: &ComponentId, _| {
                nodes.iter().enumerate().any(|(number, (_, holds, _))| *holds && node(number) == of)
            };
            let tolerance = FaultTolerance::new([&app], &members, holds);
            prop_assert_eq!(&tolerance.missing, &broken(&nodes, &app, home, &[]));
            for one in 0..nodes.len() {
                let mut said = tolerance.missing.clone();
                said.extend(tolerance.single.get(&node(one)).cloned().unwrap_or_default());
                prop_assert_eq!(said, broken(&nodes, &app, home, &[one]));
                for other in 0..one {
                    let (first, last) = (node(one).min(node(other)), node(one).max(node(other)));
                    let mut said = tolerance.missing.clone();
                    let single = [one, other].map(|number| tolerance.single.get(&node(number)));
                    let both = tolerance.pairs.get(&(first, last));
                    said.extend(single.into_iter().chain([both]).flatten().flatten().cloned());
                    prop_assert_eq!(said, broken(&nodes, &app, home, &[one, other]));
                }
            }
        }
    }
}
