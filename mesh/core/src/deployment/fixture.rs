//! A retail chain for tests: an office, and shops with two tills each.

use std::collections::BTreeMap;

use wattle_contracts::id::{AppName, CellName, ComponentId, ContractId, Digest, Labels, NodeId};
use wattle_contracts::manifest::Manifest;
use wattle_contracts::record::{
    App, Declaration, Hlc, HttpRoute, ProviderKind, ProviderSpec, SubscriptionSpec,
};
use wattle_contracts::trust::UnixMillis;

use super::{DataLocation, Deployment, ObservedNode, SiteRef, StoreLocations};
use crate::membership::NodeStatus;
use crate::statement::{Backlog, Runs, StartFailure};

pub(crate) fn id(name: &str) -> ComponentId {
    format!("chain/{name}").parse().unwrap()
}

pub(crate) fn node_id(name: &str) -> NodeId {
    NodeId::from_bytes(*Digest::of(name.as_bytes()).as_bytes())
}

fn labels<T: FromIterator<(String, String)>>(text: &str) -> T {
    let pairs = text.split(',').filter_map(|pair| pair.split_once('='));
    pairs.map(|(key, value)| (key.into(), value.into())).collect()
}

pub(crate) struct ChainNode {
    pub(crate) name: String,
    pub(crate) cell: CellName,
    pub(crate) labels: Labels,
    pub(crate) status: NodeStatus,
    pub(crate) serves_http: bool,
    pub(crate) runs: Runs,
    pub(crate) backlog: BTreeMap<AppName, Backlog>,
    pub(crate) failing_handlers: crate::outcomes::FailingHandlers,
}

impl ChainNode {
    pub(crate) fn run(&mut self, name: &str, version: u64) {
        let declaration = Declaration { app: Hlc { millis: version, counter: 0 }, config: 0 };
        self.runs.components.insert(id(name), declaration);
    }

    pub(crate) fn fail(&mut self, name: &str, why: &str) {
        let failure = StartFailure { declaration: Declaration::default(), why: why.into() };
        self.runs.failing.insert(id(name), failure);
    }
}

pub(crate) struct Chain {
    pub(crate) app: App,
    pub(crate) nodes: Vec<ChainNode>,
    /// The shops that have a store, but no known node.
    pub(crate) vanished: Vec<&'static str>,
    /// The shops whose store is unusable, each with the reason.
    pub(crate) unusable: Vec<(&'static str, &'static str)>,
    /// The cells across an air gap.
    pub(crate) offline: Vec<&'static str>,
    links: Vec<(ComponentId, ContractId, ComponentId)>,
}

impl Chain {
    /// The office `hq-1` and `hq-2`, and the tills `SHOP-1` and `SHOP-2`. The first node of each site has its store.
    pub(crate) fn new(shops: &[&str]) -> Self {
        let mut app = App::new("chain".parse().unwrap());
        let (tills, office) = (("role=till", Some("cell")), ("cell=hq", None));
        for (name, (on, per)) in [("till", tills), ("office", office)] {
            let mut spec = crate::fault_tolerance::tests::component(labels(on));
            spec.per = per.map(Into::into);
            app.components.insert(id(name).name, spec);
        }
        let subjects = vec!["sales.>".parse().unwrap()];
        let sales = ProviderKind::Messaging { subjects: subjects.clone() };
        for (name, kind, (on, per)) in [
            ("shop", ProviderKind::KeyValue, tills),
            ("books", ProviderKind::KeyValue, office),
            ("sales", sales, ("", None)),
        ] {
            let mut spec = ProviderSpec::new(kind);
            (spec.on, spec.per) = (labels(on), per.map(Into::into));
            app.providers.insert(id(name).name, spec);
        }
        let (component, on) = (id("till").name, Default::default());
        app.http.push(HttpRoute {
            host: None,
            path: "/".into(),
            component,
            on,
            is_pattern: false,
            origins: Vec::new(),
        });
        let (component, group) = (id("office").name, id("office").name);
        app.subscriptions.push(SubscriptionSpec {
            component,
            subjects,
            group,
            provider: None,
            inbox: None,
            retries: Default::default(),
        });
        let mut chain = Self {
            app,
            nodes: Vec::new(),
            vanished: Vec::new(),
            unusable: Vec::new(),
            offline: Vec::new(),
            links: Vec::new(),
        };
        for (from, to) in [("till", "shop"), ("till", "sales"), ("office", "books")] {
            chain.link(from, to);
        }
        let shops = shops.iter().map(|shop| (*shop, "till", "shop"));
        for (cell, role, store) in shops.chain([("hq", "office", "books")]) {
            for number in 1..=2 {
                let node =
                    chain.add(&format!("{cell}-{number}"), &format!("cell={cell},role={role}"));
                node.run(role, 1);
                if number == 1 {
                    node.run(store, 1);
                }
            }
        }
        chain
    }

    /// Declares the shops' store with these settings of a manifest, and gives each till a replica.
    pub(crate) fn replicate(&mut self, settings: &str) {
        let text = format!("app = 'a'\n[provider.s]\ncontract = 'wasi:keyvalue'\n{settings}");
        let declared = Manifest::parse("app.toml", &text).unwrap().providers.pop_first().unwrap().1;
        self.app.providers.get_mut(&id("shop").name).unwrap().replication = declared.replication;
        for node in self.nodes.iter_mut().filter(|node| node.labels["role"] == "till") {
            node.run("shop", 1);
        }
    }

    pub(crate) fn link(&mut self, from: &str, to: &str) {
        self.links.push((id(from), format!("test:chain/{to}").parse().unwrap(), id(to)));
    }

    pub(crate) fn add(&mut self, name: &str, with: &str) -> &mut ChainNode {
        let labels: Labels = labels(with);
        self.nodes.push(ChainNode {
            name: name.into(),
            cell: labels.get("cell").map(|cell| cell.parse().unwrap()).unwrap_or_default(),
            labels,
            status: NodeStatus::Alive,
            serves_http: true,
            runs: Runs::default(),
            backlog: BTreeMap::new(),
            failing_handlers: BTreeMap::new(),
        });
        self.nodes.last_mut().unwrap()
    }

    pub(crate) fn node(&mut self, name: &str) -> &mut ChainNode {
        self.nodes.iter_mut().find(|node| node.name == name).unwrap()
    }

    /// Makes the nodes unreachable whose names begin with `prefix`.
    pub(crate) fn lose(&mut self, prefix: &str) {
        for node in self.nodes.iter_mut().filter(|node| node.name.starts_with(prefix)) {
            node.status = NodeStatus::Unreachable;
        }
    }

    pub(crate) fn with<T>(&self, read: impl FnOnce(&Deployment<'_>) -> T) -> T {
        self.with_revoked(&[], read)
    }

    pub(crate) fn with_revoked<T>(
        &self,
        revoked: &[crate::rights::BoundLabels],
        read: impl FnOnce(&Deployment<'_>) -> T,
    ) -> T {
        let nodes = self.nodes.iter().map(|node| ObservedNode {
            id: node_id(&node.name),
            name: Some(&node.name),
            cell: &node.cell,
            labels: &node.labels,
            status: node.status,
            is_across_gap: self.offline.contains(&node.cell.as_str()),
            is_offline: self.offline.contains(&node.cell.as_str()),
            is_up_offline: self.offline.contains(&node.cell.as_str()),
            serves_http: node.serves_http,
            runs: &node.runs,
            backlog: &node.backlog,
            failing_handlers: &node.failing_handlers,
            last_contact: (node.status != NodeStatus::Alive).then_some(UnixMillis(543)),
        });
        let nodes: Vec<ObservedNode<'_>> = nodes.collect();
        let mut homes = StoreLocations::new();
        for node in &nodes {
            for (store, site) in [("shop", Some(node.cell_site())), ("books", None)] {
                if node.runs.components.contains_key(&id(store)) {
                    homes.entry(id(store)).or_default().insert(site, DataLocation::On(node.id));
                }
            }
        }
        for name in &self.vanished {
            let site = Some(SiteRef { label: "cell", name });
            homes.entry(id("shop")).or_default().insert(site, DataLocation::On(node_id(name)));
        }
        for &(name, why) in &self.unusable {
            let site = Some(SiteRef { label: "cell", name });
            homes.entry(id("shop")).or_default().insert(site, DataLocation::Unusable(why.into()));
        }
        let links = self.links.iter().map(|(from, contract, to)| (from, contract, to));
        read(
            &Deployment::new(std::slice::from_ref(&self.app), links, &nodes, &homes)
                .with_vacated_sites(revoked),
        )
    }
}
