//! One cause gives one problem.

use std::collections::BTreeMap;

use serde_json::json;
use wattle_contracts::id::{CellName, ComponentId, ContractId, Digest, Labels, PublisherKey};
use wattle_contracts::record::{
    App, ComponentSpec, Declaration, ProviderKind, ProviderSpec, UpgradeState,
};
use wattle_mesh_core::deployment::{DataLocation, Deployment, ObservedNode, StoreLocations};
use wattle_mesh_core::health::{AppHealth, HealthObserver};
use wattle_mesh_core::membership::NodeStatus;
use wattle_mesh_core::problems::Standing::{Down, Offline, Up};
use wattle_mesh_core::problems::{Condition, MeshFacts, NodeFacts, ProblemId, ProblemKind, Survey};
use wattle_mesh_core::statement::{Runs, StartFailure};

use super::{node, shops};

const NODES: [&str; 5] = ["hq-1", "north-1", "north-2", "south-1", "south-2"];
const APPS: [&str; 3] = ["loyalty", "sales", "stock"];

fn id(app: &str, part: &str) -> ComponentId {
    format!("{app}/{part}").parse().unwrap()
}

/// Each app has a `till` on all machines of each shop, its `data` on the first of those, and its `books` at the office.
fn app(name: &str) -> App {
    let spec = json!({
        "digest": Digest::of(b""), "publisher": PublisherKey::from_bytes([1; 32]), "size": 0, "exports": [],
        "imports": [], "replicas": ComponentSpec::ALL_REPLICAS, "on": { "role": "till" }, "config": {}, "limits": {},
    });
    let mut till: ComponentSpec = serde_json::from_value(spec).unwrap();
    till.per = Some("cell".into());
    let books = ProviderSpec::new(ProviderKind::KeyValue);
    let data = ProviderSpec { on: till.on.clone(), per: till.per.clone(), ..books.clone() };

    let mut app = App::new(name.parse().unwrap());
    app.components.insert(id(name, "till").name, till);
    app.providers.extend([(id(name, "data").name, data), (id(name, "books").name, books)]);
    app
}

/// The office's survey while the nodes `lost` are down, and `failure` names a node, a part and its error.
fn survey(lost: &[&str], failure: Option<(&str, ComponentId, &str)>) -> Survey {
    survey_with(lost, failure, |_| {})
}

/// The same, after `change` has altered the facts.
fn survey_with(
    lost: &[&str],
    failure: Option<(&str, ComponentId, &str)>,
    change: impl FnOnce(&mut MeshFacts),
) -> Survey {
    let describe = |name: &str| {
        let cell: CellName = name.split('-').next().unwrap().parse().unwrap();
        let role = if name == "hq-1" { "office" } else { "till" };
        let labels =
            Labels::from([("cell".into(), cell.to_string()), ("role".into(), role.into())]);
        let mut runs = Runs::default();
        let tills = APPS.iter().filter(|_| role == "till").map(|app| id(app, "till"));
        runs.components.extend(tills.map(|till| (till, Declaration::default())));
        if let Some((_, part, why)) = failure.as_ref().filter(|(on, ..)| *on == name) {
            runs.components.remove(part);
            runs.failing
                .insert(part.clone(), StartFailure { why: (*why).into(), ..Default::default() });
        }
        (cell, labels, runs)
    };
    let described = NODES.map(describe);
    let backlog = BTreeMap::new();

    let titles = [("north".parse().unwrap(), "Harbour".parse().unwrap())].into_iter().collect();
    let mut facts = MeshFacts { titles, ..MeshFacts::default() };
    let failing_handlers = Default::default();
    let mut nodes = Vec::new();
    for (number, (name, (cell, labels, runs))) in NODES.iter().zip(&described).enumerate() {
        let is_lost = lost.contains(name);
        let known = NodeFacts::new(node(number), (*name).into(), cell.clone());
        facts
            .nodes
            .insert(node(number), NodeFacts { standing: if is_lost { Down } else { Up }, ..known });
        nodes.push(ObservedNode {
            id: node(number),
            name: Some(name),
            cell,
            labels,
            status: if is_lost { NodeStatus::Unreachable } else { NodeStatus::Alive },
            is_across_gap: false,
            is_offline: false,
            is_up_offline: false,
            serves_http: false,
            runs,
            backlog: &backlog,
            failing_handlers: &failing_handlers,
            last_contact: None,
        });
    }

    let mut homes = StoreLocations::new();
    let mut links: Vec<(ComponentId, ContractId, ComponentId)> = Vec::new();
    for app in APPS {
        let shops =
            [1, 3].map(|home| (Some(nodes[home].cell_site()), DataLocation::On(node(home))));
        homes.insert(id(app, "data"), shops.into());
        homes.insert(id(app, "books"), [(None, DataLocation::On(node(0)))].into());
        let link = |store| (id(app, "till"), "wasi:keyvalue".parse().unwrap(), id(app, store));
        links.extend(["data", "books"].map(link));
    }

    let apps = APPS.map(app);
    let deployment =
        Deployment::new(&apps, links.iter().map(|(a, b, c)| (a, b, c)), &nodes, &homes);
    let observer = HealthObserver { node: node(0), is_leaf: false, update: &|_| None };
    let healths =
        apps.iter().map(|app| (&app.name, AppHealth::assess(&deployment, app, &observer)));
    change(&mut facts);
    Survey::of(&facts, &deployment, healths)
}

/// The id, the severity, the number of affected apps and the sentence of each problem.
fn lines(survey: &Survey) -> Vec<String> {
    let problems = survey.problems().into_iter();
    problems
        .map(|it| format!("{} {} {}: {}", it.id, it.severity.name(), it.affects.len(), it.text))
        .collect()
}

#[test]
fn a_healthy_chain_has_no_problem() {
    assert!(survey(&[], None).problems().is_empty());
}

#[test]
fn a_dead_till_is_one_problem_whose_severity_depends_on_what_it_stops() {
    let [data, spare] = [1, 4].map(|number| node(number).short());
    assert_eq!(
        lines(&survey(&["north-1", "south-2"], None)),
        [
            format!(
                "node-down/{data} critical 3: north-1 at Harbour can't be reached, which stops loyalty, sales and stock"
            ),
            format!("node-down/{spare} warning 3: south-2 at south can't be reached"),
        ]
    );
}

#[test]
fn a_silent_site_is_one_problem_with_its_id_and_hides_those_that_it_had() {
    let failing = Some(("north-1", id("sales", "data"), "no space"));
    let before = survey(&["north-2"], failing.clone());
    let silent = survey(&["north-1", "north-2"], failing);

    assert_eq!(lines(&silent), ["site-silent/north critical 3: no contact with Harbour"]);
    assert_eq!(before.problems().len(), 2);
    for problem in before.problems() {
        assert!(silent.hides(problem) && !survey(&[], None).hides(problem), "{problem:?}");
    }
}

#[test]
fn a_failing_store_at_the_office_is_one_problem_for_all_shops_and_never_quotes_its_error() {
    let survey = survey(&[], Some(("hq-1", id("sales", "books"), "card 4111 is invalid")));
    assert_eq!(
        lines(&survey),
        ["app-failing/sales/hq critical 1: sales/books fails on hq-1 at hq"]
    );
    assert_eq!(survey.problems()[0].advice(), "read the error: wattle status sales --site cell=hq");
}

#[test]
fn a_full_disk_affects_the_apps_that_have_data_on_it() {
    let survey = survey_with(&[], None, |facts| {
        facts.nodes.get_mut(&node(0)).unwrap().conditions.insert(Condition::DiskFull);
    });
    let text = "hq-1 at hq has a full disk, so stores refuse writes";
    assert_eq!(lines(&survey), [format!("low-disk/{} critical 3: {text}", node(0).short())]);
}

#[test]
fn a_site_without_apps_counts_and_an_offline_one_only_when_it_is_overdue() {
    let mut facts = shops([Down, Offline, Offline]);
    facts.overdue.insert("shop-2".parse().unwrap());
    assert_eq!(
        lines(&Survey::of_nodes(&facts)),
        [
            "site-silent/shop-0 critical 0: no contact with shop-0",
            "site-overdue/shop-2 warning 0: the next bundle of shop-2 is overdue",
        ]
    );
}

#[test]
fn a_failed_upgrade_is_a_warning_also_while_its_node_is_down() {
    let survey = survey_with(&["south-2"], None, |facts| {
        facts.nodes.get_mut(&node(0)).unwrap().upgrade = UpgradeState::Unable;
        facts.nodes.get_mut(&node(1)).unwrap().upgrade = UpgradeState::Waiting;
        facts.nodes.get_mut(&node(4)).unwrap().upgrade = UpgradeState::RolledBack;
    });
    let [office, till] = [0, 4].map(|number| node(number).short());
    let mut expected = vec![
        format!("upgrade-failed/{office} warning 0: hq-1 at hq can't take the upgrade of Wattle"),
        format!(
            "upgrade-failed/{till} warning 0: south-2 at south has rolled the upgrade of Wattle back"
        ),
    ];
    expected.sort();
    assert_eq!(lines(&survey)[1..], expected);
}

#[test]
fn a_model_that_is_being_fetched_is_a_start_and_no_failure() {
    let why =
        "away since 2027-01-01T00:00:00Z: this node is still fetching the model of `sales/books`";
    let survey = survey(&[], Some(("hq-1", id("sales", "books"), why)));
    let kinds: Vec<_> = survey.problems().iter().map(|problem| problem.kind).collect();
    assert_eq!(kinds, [ProblemKind::StuckStarting]);
}

#[test]
fn only_a_plain_word_with_a_known_kind_is_an_id() {
    "app-failing/chain/line=2".parse::<ProblemId>().unwrap();
    for text in ["", "north", "site-silent", "site-silent/", "silent/north", "site-silent/a b"] {
        text.parse::<ProblemId>().unwrap_err();
    }
}

#[test]
fn the_reference_lists_every_kind() {
    let page = include_str!("../../../../../docs/reference/problems.md");
    for kind in ProblemKind::ALL {
        assert!(page.contains(&format!("\n| `{}/", kind.name())), "{kind:?}");
    }
}
