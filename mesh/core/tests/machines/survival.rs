//! The office's fault tolerance agrees with the health that each site would report after the loss of a machine.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use wattle_contracts::id::{
    CellName, ComponentId, ContractId, Digest, Labels, NodeId, PublisherKey,
};
use wattle_contracts::manifest::Manifest;
use wattle_contracts::record::{
    App, ComponentSpec, Declaration, LimitSpec, ProviderKind, ProviderSpec,
};
use wattle_contracts::wire::reasons::Reason;
use wattle_mesh_core::deployment::{
    DataLocation, Deployment, ObservedNode, SiteRef, StoreLocations,
};
use wattle_mesh_core::fault_tolerance::FaultTolerance;
use wattle_mesh_core::health::{AppHealth, HealthObserver, ServiceState};
use wattle_mesh_core::membership::NodeStatus;
use wattle_mesh_core::statement::{Runs, StartFailure};

/// The office, a shop, and a site across an air gap.
const CELLS: [&str; 3] = ["hq", "north", "ship"];

#[derive(Debug, Clone, Copy)]
struct Machine {
    cell: &'static str,
    /// Its place among the machines of its cell. The first ones have the stores.
    number: usize,
    is_up: bool,
    /// Whether components can start on it.
    can_run: bool,
}

impl Machine {
    fn id(self) -> NodeId {
        NodeId::from_bytes(
            *Digest::of(format!("{}-{}", self.cell, self.number).as_bytes()).as_bytes(),
        )
    }

    fn labels(self) -> Labels {
        let role = if self.cell == "hq" { "office" } else { "till" };
        [("cell".into(), self.cell.into()), ("role".into(), role.into())].into()
    }
}

/// The store of each site.
#[derive(Debug, Clone, Copy)]
enum Store {
    Single,
    EachSide { replicas: usize },
    Majority { replicas: usize, has_tiebreaker: bool },
}

/// The app `chain` has tills with a store at each site. Its `desk` at the office calls the app `books`.
#[derive(Debug, Clone)]
struct World {
    machines: Vec<Machine>,
    store: Store,
}

fn id(text: &str) -> ComponentId {
    text.parse().unwrap()
}

fn on_role(role: &str) -> Labels {
    [("role".into(), role.into())].into()
}

fn component(role: &str, per: Option<&str>) -> ComponentSpec {
    ComponentSpec {
        digest: Digest::of(b"code"),
        publisher: PublisherKey::from_bytes([0; 32]),
        size: 0,
        exports: Vec::new(),
        imports: Vec::new(),
        replicas: 1,
        on: on_role(role).into(),
        config: BTreeMap::new(),
        limits: LimitSpec::default(),
        adapters: Vec::new(),
        from_node: Default::default(),
        range: None,
        spread: None,
        service: false,
        per: per.map(Into::into),
    }
}

impl World {
    fn apps(&self) -> [App; 2] {
        let settings = match self.store {
            Store::Single => String::new(),
            Store::EachSide { replicas } => {
                format!("replicas = {replicas}\nduring_partition = 'each-side'")
            }
            Store::Majority { replicas, has_tiebreaker: false } => {
                format!("replicas = {replicas}\nduring_partition = 'majority'")
            }
            Store::Majority { replicas, .. } => {
                format!("replicas = {replicas}\ntiebreaker = {{ cell = 'hq' }}")
            }
        };
        let text = format!("app = 'a'\n[provider.s]\ncontract = 'wasi:keyvalue'\n{settings}");
        let declared = Manifest::parse("app.toml", &text).unwrap().providers.pop_first().unwrap().1;
        let store = |role| ProviderSpec {
            on: on_role(role).into(),
            ..ProviderSpec::new(ProviderKind::KeyValue)
        };
        let shop = ProviderSpec {
            per: Some("cell".into()),
            replication: declared.replication,
            ..store("till")
        };

        let mut chain = App::new("chain".parse().unwrap());
        chain.components.insert("till".parse().unwrap(), component("till", Some("cell")));
        chain.components.insert("desk".parse().unwrap(), component("office", None));
        chain.providers.insert("shop".parse().unwrap(), shop);
        let mut books = App::new("books".parse().unwrap());
        books.providers.insert("ledger".parse().unwrap(), store("office"));
        [chain, books]
    }

    fn at(&self, cell: &str) -> impl Iterator<Item = Machine> {
        self.machines.iter().copied().filter(move |machine| machine.cell == cell)
    }

    fn replicas(&self) -> usize {
        match self.store {
            Store::Single => 1,
            Store::EachSide { replicas } | Store::Majority { replicas, .. } => replicas,
        }
    }

    /// The trouble that the replicas at `cell` announce. They know the real voters.
    fn trouble(&self, cell: &str) -> Option<String> {
        let Store::Majority { replicas, has_tiebreaker } = self.store else { return None };
        let mut voters: Vec<Machine> = self.at(cell).take(replicas).collect();
        let has_tie = has_tiebreaker && cell != "ship" && voters.len().is_multiple_of(2);
        let tiebreaker = self.at("hq").next().filter(|_| has_tie);
        voters.extend(tiebreaker);

        if 2 * voters.iter().filter(|voter| voter.is_up).count() <= voters.len() {
            return Some(Reason::NoQuorum.with("too few voters"));
        }
        tiebreaker.filter(|one| !one.is_up).map(|_| Reason::Degraded.with("no tiebreaker"))
    }

    fn runs(&self, machine: Machine) -> Runs {
        let (component, store, holders) = match machine.cell {
            "hq" => ("chain/desk", "books/ledger", 1),
            _ => ("chain/till", "chain/shop", self.replicas()),
        };
        let failure = |why| StartFailure { declaration: Declaration::default(), why };

        let mut runs = Runs::default();
        if machine.can_run {
            runs.components.insert(id(component), Declaration::default());
        } else {
            runs.failing.insert(id(component), failure("out of memory".into()));
        }
        if machine.number < holders {
            runs.components.insert(id(store), Declaration::default());
            let trouble = self.trouble(machine.cell).filter(|_| machine.cell != "hq");
            runs.failing.extend(trouble.map(|why| (id(store), failure(why))));
        }
        runs
    }

    /// Calls `read` with the deployment as the machines of `observer` know it.
    fn seen_from<T>(&self, observer: &str, read: impl FnOnce(&Deployment<'_>) -> T) -> T {
        let describe = |one: &Machine| (one.cell.parse().unwrap(), one.labels(), self.runs(*one));
        let described: Vec<(CellName, Labels, Runs)> = self.machines.iter().map(describe).collect();
        let backlog = BTreeMap::new();
        let failing_handlers = BTreeMap::new();
        let nodes = self.machines.iter().zip(&described).map(|(machine, (cell, labels, runs))| {
            let is_offline = (machine.cell == "ship") != (observer == "ship");
            let is_alive = machine.is_up && !is_offline;
            ObservedNode {
                id: machine.id(),
                name: None,
                cell,
                labels,
                status: if is_alive { NodeStatus::Alive } else { NodeStatus::Unreachable },
                is_across_gap: is_offline,
                is_offline,
                is_up_offline: is_offline && machine.is_up,
                serves_http: false,
                runs,
                backlog: &backlog,
                failing_handlers: &failing_handlers,
                last_contact: None,
            }
        });
        let nodes: Vec<ObservedNode<'_>> = nodes.collect();

        let home = |cell| DataLocation::On(self.at(cell).next().unwrap().id());
        let shops =
            ["north", "ship"].map(|name| (Some(SiteRef { label: "cell", name }), home(name)));
        let homes: StoreLocations<'_> =
            [(id("chain/shop"), shops.into()), (id("books/ledger"), [(None, home("hq"))].into())]
                .into();
        let contract: ContractId = "wasi:keyvalue/store".parse().unwrap();
        let links = [("chain/till", "chain/shop"), ("chain/desk", "books/ledger")];
        let links = links.map(|(from, to)| (id(from), id(to)));
        let links = links.iter().map(|(from, to)| (from, &contract, to));
        read(&Deployment::new(&self.apps(), links, &nodes, &homes))
    }

    /// The cells whose own machines say that `chain` fails there.
    fn failing_cells(&self) -> BTreeSet<&'static str> {
        let fails = |cell: &&str| {
            let Some(asked) = self.at(cell).find(|machine| machine.is_up) else { return false };
            let observer = HealthObserver { node: asked.id(), is_leaf: false, update: &|_| None };
            self.seen_from(cell, |all| {
                let sites = AppHealth::assess(all, &all.apps()[0], &observer).sites;
                let mut own =
                    sites.iter().filter(|one| one.site.is_some_and(|at| at.name == *cell));
                own.any(|one| one.state == ServiceState::Failing)
            })
        };
        CELLS.into_iter().filter(fails).collect()
    }

    /// The machines that, according to the office, `chain` can't do without.
    fn indispensable(&self) -> BTreeSet<NodeId> {
        self.seen_from("hq", |all| {
            let tolerance = FaultTolerance::new(all, &[&all.apps()[0]], &|_, _, _| true);
            tolerance.single.into_keys().collect()
        })
    }
}

fn world() -> impl Strategy<Value = World> {
    let cell = |cell: &'static str| {
        let states = (prop::bool::weighted(0.85), prop::bool::weighted(0.8));
        prop::collection::vec(states, 1..=5).prop_map(move |states| {
            let machine = |(number, (is_up, can_run))| Machine { cell, number, is_up, can_run };
            states.into_iter().enumerate().map(machine).collect::<Vec<_>>()
        })
    };
    let store = prop_oneof![
        Just(Store::Single),
        (2..=3_usize).prop_map(|replicas| Store::EachSide { replicas }),
        (2..=5_usize).prop_map(|replicas| Store::Majority { replicas, has_tiebreaker: false }),
        Just(Store::Majority { replicas: 2, has_tiebreaker: true }),
    ];
    (CELLS.map(cell), store).prop_map(|(cells, store)| World { machines: cells.concat(), store })
}

#[test]
fn the_office_names_both_tills_of_a_ship_but_none_of_a_shop_with_a_tiebreaker() {
    let three =
        |cell| (0..3).map(move |number| Machine { cell, number, is_up: true, can_run: true });
    let machines: Vec<Machine> = CELLS.into_iter().flat_map(three).collect();
    let named = |store| {
        let named = World { machines: machines.clone(), store }.indispensable();
        let named = machines.iter().filter(|machine| named.contains(&machine.id()));
        named.map(|machine| (machine.cell, machine.number)).collect::<Vec<_>>()
    };

    let two = Store::Majority { replicas: 2, has_tiebreaker: true };
    assert_eq!(named(two), [("hq", 0), ("ship", 0), ("ship", 1)]);
    assert_eq!(named(Store::Majority { replicas: 3, has_tiebreaker: false }), [("hq", 0)]);
}

#[test]
fn components_of_another_app_that_replace_each_other_are_needed_only_together() {
    let machine = |cell| Machine { cell, number: 0, is_up: true, can_run: true };
    let world = World { machines: CELLS.map(machine).to_vec(), store: Store::Single };
    let mut front = App::new("front".parse().unwrap());
    let anywhere = ComponentSpec { on: Default::default(), ..component("till", None) };
    front.components.insert("web".parse().unwrap(), anywhere);
    let mut prices = App::new("prices".parse().unwrap());
    for role in ["office", "till"] {
        prices.components.insert(role.parse().unwrap(), component(role, None));
    }
    let apps = [front, prices];
    let contract: ContractId = "example:shop/prices".parse().unwrap();
    let web = id("front/web");
    let targets = [id("prices/office"), id("prices/till")];

    let needed = |count: usize| {
        world.seen_from("hq", |all| {
            let nodes: Vec<ObservedNode<'_>> = all.nodes().copied().collect();
            let links = targets[..count].iter().map(|to| (&web, &contract, to));
            let all = Deployment::new(&apps, links, &nodes, &StoreLocations::new());
            let tolerance = FaultTolerance::new(&all, &[&apps[0]], &|_, _, _| true);
            tolerance.single.into_keys().collect::<Vec<NodeId>>()
        })
    };
    assert_eq!(needed(1), [machine("hq").id()]);
    assert!(needed(2).is_empty());
}

proptest! {
    #[test]
    fn the_office_names_each_machine_without_which_a_site_would_fail(world in world()) {
        let failing = world.failing_cells();
        let named = world.indispensable();
        for (at, machine) in world.machines.iter().enumerate().filter(|(_, one)| one.is_up) {
            let mut without = world.clone();
            without.machines[at].is_up = false;
            let stopped = &without.failing_cells() - &failing;
            prop_assert!(stopped.is_empty() || named.contains(&machine.id()), "{machine:?} stops {stopped:?}");
        }
    }
}
