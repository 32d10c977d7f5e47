use proptest::prelude::*;
use wattle_contracts::record::{MemberBinding, Update, UpdatePolicy};

use super::ServiceState::{Failing, NoContact, Serving, Starting, Waiting};
use super::*;
use crate::deployment::fixture::{Chain, id, node_id};
use crate::membership::NodeStatus;
use crate::problems::{MeshFacts, Survey};
use crate::rights::BoundLabels;

fn assess<T>(chain: &Chain, from: &str, read: impl FnOnce(&AppHealth<'_>) -> T) -> T {
    let update = |site: SiteRef<'_>| {
        let rolled_back =
            HealthFinding::new(FindingLevel::Warning, ProblemKind::UpdateFailed, "rolled back");
        (site.name == "late").then(|| rolled_back.with_error("no probe"))
    };
    let is_leaf = !from.starts_with("hq");
    let observer = HealthObserver { node: node_id(from), is_leaf, update: &update };
    chain.with(|all| read(&AppHealth::assess(all, &all.apps()[0], &observer)))
}

fn summary(chain: &Chain) -> String {
    assess(chain, "hq-1", |health| health.summary(&Default::default()))
}

/// The state of a site, and its findings.
fn site(chain: &Chain, name: &str) -> (ServiceState, String) {
    assess(chain, "hq-1", |health| {
        let is_it = |one: &&SiteHealth<'_>| one.site.map_or("", |site| site.name) == name;
        let site = health.sites.iter().find(is_it).unwrap();
        let findings = site.findings.iter().map(|HealthFinding { text, error, .. }| match error {
            Some(error) => format!("{text}: {error}"),
            None => text.clone(),
        });
        (site.state, findings.collect::<Vec<_>>().join("; "))
    })
}

#[test]
fn a_conflict_is_noted_once_although_the_nodes_report_it_too() {
    let mut chain = Chain::new(&["north"]);
    chain.unusable.push(("north", "it has 2 homes"));
    chain.node("north-1").fail("shop", "it has 2 homes");
    chain.node("north-2").fail("shop", "it has 2");
    assert_eq!(site(&chain, "north"), (Failing, "it has 2 homes".into()));
}

#[test]
fn a_replicated_store_serves_while_it_has_a_quorum_whatever_became_of_its_founder() {
    let mut chain = Chain::new(&["north"]);
    chain.replicate("replicas = 2\ntiebreaker = { cell = 'hq' }");
    chain.unusable.push(("north", "its home was revoked"));
    assert_eq!(site(&chain, "north"), (Serving, String::new()));
    chain.lose("north-1");
    let lost = "there are replicas on north-1, which can't be reached";
    assert_eq!(site(&chain, "north"), (Serving, lost.into()));
    chain.nodes.retain(|node| node.name != "north-1");
    let short = "chain/shop has 1 of 2 replicas: it needs more machines; chain/till runs on 1 of 2 machines";
    assert_eq!(site(&chain, "north"), (Serving, short.into()));
    chain.node("north-2").fail("shop", "no quorum: 1 of 3 voters can be reached");
    let (state, why) = site(&chain, "north");
    assert!(state == Failing && why.contains("take-over chain/shop --cell north"), "{why}");
    chain.node("north-2").fail("shop", "it was restored from a backup");
    assert_eq!(site(&chain, "north").0, Failing);
}

#[test]
fn a_shop_fails_without_the_till_that_has_its_data_and_serves_without_the_other() {
    let mut chain = Chain::new(&["north", "south", "west"]);
    assert_eq!(summary(&chain), "serves at all 4 sites");
    chain.lose("south-2");
    assert_eq!(site(&chain, "south"), (Serving, "south-2 can't be reached".into()));
    assert_eq!(summary(&chain), "serves at all 4 sites, but south needs attention");
    chain.lose("west-1");
    let why = "the data of chain/shop is on west-1, which can't be reached";
    assert_eq!(site(&chain, "west"), (Failing, why.into()));
    assert_eq!(summary(&chain), "fails at west");
    let order = assess(&chain, "hq-1", |health| {
        health.sites.iter().map(|one| one.site.unwrap().name).collect::<Vec<_>>().join(" ")
    });
    assert_eq!(order, "west south hq north");
}

#[test]
fn a_silent_shop_neither_serves_nor_fails_and_keeps_its_last_version() {
    let mut chain = Chain::new(&["north", "south"]);
    chain.node("north-1").run("till", 2);
    chain.node("north-2").run("till", 2);
    chain.node("north-2").fail("till", "outdated");
    chain.lose("north");
    assert_eq!(site(&chain, "north"), (NoContact, String::new()));
    assert_eq!(summary(&chain), "serves at 2 of 3 sites; no contact with north");
    assess(&chain, "hq-1", |health| {
        assert_eq!(health.sites[0].last_contact, Some(UnixMillis(543)));
        assert_eq!(health.sites[0].declarations, [Hlc { millis: 2, counter: 0 }].into());
    });
}

#[test]
fn a_shop_whose_tills_were_all_shut_down_keeps_its_row() {
    let mut chain = Chain::new(&["north"]);
    chain.vanished.push("south");
    assert_eq!(summary(&chain), "serves at 2 of 3 sites; no contact with south");
}

#[test]
fn a_shop_whose_only_till_has_left_it_with_the_data_fails() {
    let mut chain = Chain::new(&["north"]);
    chain.unusable.push(("south", "its home has left"));
    assert_eq!(site(&chain, "south"), (Failing, "its home has left".into()));
}

#[test]
fn a_shop_that_is_cut_off_serves_unless_it_needs_the_office() {
    let mut chain = Chain::new(&["north"]);
    chain.lose("hq");
    assess(&chain, "north-1", |health| {
        assert_eq!(health.summary(&Default::default()), "serves at north; no contact with hq");
        assert!(health.findings.first().unwrap().text.contains("only its own site and hq"));
    });
    chain.link("till", "office");
    let summary = assess(&chain, "north-1", |health| health.summary(&Default::default()));
    assert_eq!(summary, "fails at north; no contact with hq");
}

#[test]
fn a_failing_store_fails_the_sites_that_depend_on_it() {
    let mut chain = Chain::new(&["north"]);
    chain.node("hq-1").fail("books", "damaged");
    let failure = (Failing, "chain/books fails on hq-1: damaged".to_owned());
    assert_eq!((site(&chain, "hq"), site(&chain, "north").0), (failure.clone(), Serving));
    chain.link("till", "office");
    assert_eq!(site(&chain, "north"), failure);
    assert_eq!(summary(&chain), "fails at both sites");
}

#[test]
fn an_app_waits_for_its_machines_and_a_new_site_starts() {
    let mut chain = Chain::new(&[]);
    assert_eq!(summary(&chain), "waits for machines");
    let (state, why) = site(&chain, "");
    assert!(state == Waiting && why.contains("with role=till and a label `cell`"), "{why}");
    chain.add("east-1", "cell=east,role=till");
    assert_eq!(site(&chain, "east").0, Starting);
    assert_eq!(summary(&chain), "serves at hq; starting at east");
    chain.node("east-1").fail("till", "out of memory");
    assert_eq!(site(&chain, "east").0, Failing);
}

#[test]
fn a_site_fails_while_a_handler_does_unless_another_finding_explains_that() {
    let mut chain = Chain::new(&["north", "south"]);
    let calls = wattle_contracts::record::Handler::Calls(id("till").name).key();
    for name in ["north-1", "north-2", "south-2"] {
        chain.node(name).failing_handlers.insert(id("till").app, [calls].into());
    }
    let why = "calls of till fail on north-1 and north-2; see: wattle logs chain";
    assert_eq!(site(&chain, "north"), (Failing, why.into()));

    chain.lose("south-1");
    let why = "the data of chain/shop is on south-1, which can't be reached";
    assert_eq!(site(&chain, "south"), (Failing, why.into()));
    chain.lose("north");
    assert_eq!(site(&chain, "north"), (NoContact, String::new()));
}

#[test]
fn old_messages_need_attention_unless_they_wait_for_a_silent_site() {
    let mut chain = Chain::new(&["north", "south"]);
    let old = Backlog { waiting: 3, waited_minutes: 60, ..Backlog::default() };
    for name in ["hq-1", "north-1"] {
        chain.node(name).backlog.insert(id("till").app, old);
    }
    let warning =
        (Serving, "messages have waited for more than 1h; see: wattle message outbox".into());
    assert_eq!(site(&chain, "hq"), warning);

    chain.lose("south");
    assert_eq!(site(&chain, "hq"), (Serving, String::new()));
    assert_eq!(site(&chain, "north"), warning);
}

#[test]
fn rollbacks_parked_messages_and_missing_labels_need_attention() {
    let mut chain = Chain::new(&["late", "north"]);
    assert_eq!(site(&chain, "late"), (Serving, "rolled back: no probe".into()));
    chain.add("stray", "role=till");
    for name in ["north-1", "north-2", "stray"] {
        chain
            .node(name)
            .backlog
            .insert(id("till").app, Backlog { waiting: 3, parked: 1, ..Backlog::default() });
    }
    assert!(site(&chain, "north").1.starts_with("2 messages are parked;"));
    assess(&chain, "hq-1", |health| {
        assert_eq!(health.backlog, Backlog { waiting: 9, parked: 3, ..Backlog::default() });
        assert_eq!(health.unlabelled, [node_id("stray")].into());
        let texts: Vec<&str> = health.findings.iter().map(|one| one.text.as_str()).collect();
        assert!(texts[0].starts_with("1 message is parked at other sites"), "{texts:?}");
        assert!(texts[1].starts_with("stray has no label `cell`"), "{texts:?}");
    });
}

#[test]
fn a_site_that_is_behind_does_not_wait_for_the_parts_that_the_update_adds() {
    let mut chain = Chain::new(&["north", "pilot"]);
    let (previous, since) = (chain.app.clone(), Hlc { millis: 1, counter: 0 });
    let update = Update::new("2".into(), previous, since, UpdatePolicy::default(), UnixMillis(0));
    chain.app.update = Some(Box::new(update));
    chain.app.components.insert(id("scale").name, chain.app.components[&id("till").name].clone());
    chain.node("pilot-1").run("till", 2);
    chain.node("pilot-2").run("till", 2);
    assert_eq!(site(&chain, "north"), (Serving, String::new()));
    assert_eq!(site(&chain, "pilot"), (Starting, "chain/scale is starting".into()));

    // The previous version serves with the database that a failed migration has left as it was.
    chain.node("north-1").fail("shop", "migrating: 2.sql");
    assert_eq!(site(&chain, "north").0, Starting);
    chain.node("north-1").fail("shop", "migration failed: 2.sql");
    let warning = "chain/shop fails on north-1: migration failed: 2.sql";
    assert_eq!(site(&chain, "north"), (Serving, warning.into()));
}

#[test]
fn a_failed_migration_fails_only_a_site_whose_components_do_not_run() {
    let mut chain = Chain::new(&["north"]);
    chain.node("north-1").run("till", 2);
    chain.node("north-2").run("till", 2);
    chain.node("north-1").fail("shop", "migration failed: 2.sql");
    let warning = "chain/shop fails on north-1: migration failed: 2.sql";
    assert_eq!(site(&chain, "north"), (Serving, warning.into()));

    let new = chain.add("east-1", "cell=east,role=till");
    new.run("shop", 2);
    new.fail("shop", "migration failed: 2.sql");
    new.fail("till", "`shop`: migration failed: 2.sql");
    assert_eq!(site(&chain, "east").0, Failing);
}

proptest! {
    #[test]
    fn a_site_serves_exactly_if_its_store_and_a_replica_are_alive(alive: [bool; 6]) {
        let shops = ["a", "b", "c"];
        let mut chain = Chain::new(&shops);
        for (node, _) in chain.nodes.iter_mut().zip(alive).filter(|(_, is_alive)| !is_alive) {
            node.status = NodeStatus::Unreachable;
        }
        for (shop, tills) in shops.iter().zip(alive.chunks(2)) {
            let (state, findings) = site(&chain, shop);
            let expected = match tills {
                [true, _] => Serving,
                [false, true] => Failing,
                _ => NoContact,
            };
            prop_assert_eq!(state, expected);
            prop_assert_eq!(findings.is_empty(), tills[0] == tills[1]);
        }
        let needs_attention = assess(&chain, "hq-1", |health| health.needs_attention());
        prop_assert_eq!(needs_attention, alive.contains(&false));
    }
}

#[test]
fn an_offline_site_needs_attention_only_for_what_it_has_reported() {
    let mut chain = Chain::new(&["north", "ship"]);
    chain.lose("ship");
    chain.offline.push("ship");
    assert_eq!(site(&chain, "ship"), (ServiceState::Offline, String::new()));
    assert_eq!(summary(&chain), "serves at both connected sites; ship is offline");
    assert!(!assess(&chain, "hq-1", |health| health.needs_attention()));
    chain.node("ship-2").fail("till", "no room");
    assert_eq!(site(&chain, "ship").1, "chain/till fails on ship-2: no room");
    assert_eq!(summary(&chain), "serves at both connected sites, but ship needs attention");
    chain.link("till", "books");
    assert!(site(&chain, "ship").1.contains("can't call chain/books across the air gap"));
}

/// The id and the severity of each problem that the office sees.
fn problems(chain: &Chain, revoked: &[BoundLabels]) -> Vec<String> {
    let observer = HealthObserver { node: node_id("hq-1"), is_leaf: false, update: &|_| None };
    chain.with_revoked(revoked, |all| {
        let app = &all.apps()[0];
        let health = AppHealth::assess(all, app, &observer);
        let survey = Survey::of(&MeshFacts::default(), all, [(&app.name, health)]);
        let all = survey.problems().into_iter();
        all.map(|problem| format!("{} {}", problem.id, problem.severity.name())).collect()
    })
}

#[test]
fn a_failure_from_a_bundle_is_critical_unless_another_machine_there_serves() {
    let mut chain = Chain::new(&["ship"]);
    chain.lose("ship");
    chain.offline.push("ship");
    for (node, severity) in [("ship-2", "warning"), ("ship-1", "critical")] {
        chain.node(node).runs.components.remove(&id("till"));
        chain.node(node).fail("till", "no room");
        assert_eq!(problems(&chain, &[]), [format!("app-failing/chain/ship {severity}")]);
    }
}

#[test]
fn a_site_whose_machines_were_revoked_keeps_the_one_problem_of_its_silence() {
    let mut chain = Chain::new(&["north", "south"]);
    chain.lose("north");
    assert_eq!(problems(&chain, &[]), ["site-silent/north critical"]);

    let binding = MemberBinding {
        labels: chain.node("north-1").labels.clone(),
        ..MemberBinding::new(node_id("north-1"), None)
    };
    chain.nodes.retain(|node| node.cell.as_str() != "north");
    chain.unusable.push(("north", "its home was revoked"));
    let overdue = Backlog { waiting: 3, waited_minutes: 60, ..Backlog::default() };
    chain.node("hq-1").backlog.insert("chain".parse().unwrap(), overdue);
    let revoked = [BoundLabels::new(None, Some(&binding))];
    assert_eq!(problems(&chain, &revoked), ["site-silent/north critical"]);
}
