//! Updates that go site by site.

mod chain;
mod hardened;
mod outcomes;
mod restores;
mod values;
mod windows;

use wattle_contracts::id::LabelSelector;
use wattle_contracts::record::{LinkOptions, LinkSpec, VersionHealth};

use self::chain::{CELLS, Chain, cell, chain};
use super::*;

const ALL: &LabelSelector = &LabelSelector::new();

/// A chain that runs version 1 everywhere.
fn running(seed: u64, first: LabelSelector) -> Chain {
    let mut mesh = Chain::new(seed, first);
    mesh.deploy(chain(1, 1), ALL, 10);
    assert_eq!(mesh.versions(), [1; 7]);
    mesh
}

fn health(mesh: &Chain) -> VersionHealth {
    let office = &mesh.nodes[0];
    let app = office.record.as_ref().unwrap().app().unwrap();
    office.rollouts.as_ref().unwrap().site_health(app).unwrap()
}

/// Cuts or heals a line, or stops, starts or isolates one of the tills from number `first` on.
fn disturb(mesh: &mut Chain, first: usize) {
    let till = mesh.rng.random_range(first..CELLS.len());
    let shop = CELLS[mesh.rng.random_range(1..CELLS.len())];
    match mesh.rng.random_range(0..7) {
        0 | 1 => _ = mesh.cut.insert(shop),
        2 => _ = mesh.cut.remove(shop),
        3 => mesh.stop(till),
        4 => mesh.start(till),
        5 => mesh.start(0),
        _ => mesh.isolated = mesh.isolated.xor(Some(till)),
    }
    let seconds = mesh.rng.random_range(0..12);
    mesh.run(seconds);
}

fn heal(mesh: &mut Chain) {
    (mesh.cut, mesh.isolated) = (BTreeSet::new(), None);
    for number in 0..CELLS.len() {
        if mesh.nodes[number].rollouts.is_none() {
            mesh.start(number);
        }
    }
    mesh.run(90);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn no_site_keeps_a_version_that_failed_there(seed in any::<u64>(), has_pilot in any::<bool>()) {
        let mut mesh = running(seed, if has_pilot { cell("north") } else { LabelSelector::new() });
        for version in 2..6 {
            for number in 0..CELLS.len() {
                if mesh.rng.random_bool(0.15) {
                    mesh.nodes[number].refuses.insert(version);
                }
            }
            let only = if mesh.rng.random_bool(0.2) { cell("south") } else { LabelSelector::new() };
            mesh.deploy(chain(version, version), &only, 1);
            (0..3).for_each(|_| disturb(&mut mesh, 1));
        }
        heal(&mut mesh);
        for _ in 0..2 {
            let versions = mesh.versions();
            for (number, version) in versions.iter().enumerate() {
                let has_failed = |version| mesh.failures.contains(&(CELLS[number], version));
                let wanted = mesh.wanted(number);
                // A running instance stays until its replacement starts.
                let is_unable = mesh.nodes[number].refuses.contains(&wanted);
                let is_right = !has_failed(wanted) && (is_unable || !has_failed(*version));
                prop_assert!(is_right, "node {} in {:?}; {:?}", number, versions, mesh.failures);
            }
            for (one, other) in [(1, 2), (2, 1), (3, 4), (4, 3), (5, 6), (6, 5)] {
                // A till that was off for a whole update may be unable to run the version of its site.
                let is_unable = |node: usize, mate: usize| mesh.nodes[node].refuses.contains(&versions[mate]);
                let agree = versions[one] == versions[other] && versions[one] != 0;
                prop_assert!(agree || is_unable(one, other) || is_unable(other, one), "{:?}", versions);
            }
            (0..CELLS.len()).for_each(|number| mesh.start(number));
            mesh.run(20);
        }
        mesh.deploy(chain(9, 9), ALL, 40);
        prop_assert_eq!(mesh.versions(), [9; 7]);
    }

    #[test]
    fn a_failure_at_a_pilot_reaches_no_other_site(seed in any::<u64>(), fails_on_both in any::<bool>()) {
        let mut mesh = running(seed, cell("north"));
        let mut broken = BTreeSet::new();
        for version in 2..6 {
            if mesh.rng.random_bool(0.5) {
                broken.insert(version);
                let till = mesh.rng.random_range(1..3);
                mesh.nodes[till].refuses.insert(version);
                mesh.nodes[3 - till].refuses.extend(fails_on_both.then_some(version));
            }
            mesh.deploy(chain(version, version), ALL, 1);
            // A pilot can't find a failure on a till that is off.
            (0..3).for_each(|_| disturb(&mut mesh, if fails_on_both { 1 } else { 3 }));
        }
        heal(&mut mesh);
        for (number, node) in mesh.nodes.iter().enumerate() {
            prop_assert!(CELLS[number] == "north" || node.tried.is_disjoint(&broken), "node {}", number);
            prop_assert!(node.serving.is_some_and(|version| !broken.contains(&version)), "node {}", number);
        }
        if !broken.contains(&5) {
            prop_assert_eq!(mesh.versions(), [5; 7]);
        }
    }
}

#[test]
fn a_site_that_is_many_versions_behind_goes_straight_to_the_newest_or_keeps_its_own() {
    let mut mesh = running(1, cell("north"));
    mesh.cut.extend(["south", "east"]);
    (2..15).for_each(|version| mesh.deploy(chain(version, version), ALL, 20));
    assert_eq!(mesh.state("south"), SiteUpdate::Unseen);
    mesh.nodes[4].refuses.insert(14);
    mesh.run(500);
    heal(&mut mesh);
    [3, 4].into_iter().for_each(|till| mesh.start(till));
    mesh.run(10);
    assert_eq!(mesh.versions(), [14, 14, 14, 1, 1, 14, 14]);
    assert_eq!(mesh.nodes[5].tried, [1, 14].into());
    assert!(mesh.state("south").reason().unwrap().ends_with("no room"));
    assert_eq!(health(&mesh), VersionHealth::MostSites);

    // The version that failed there is now the previous one.
    mesh.nodes[1].refuses.insert(15);
    mesh.deploy(chain(15, 15), ALL, 30);
    assert_eq!(mesh.versions(), [14, 14, 14, 1, 1, 14, 14]);
    assert_eq!((mesh.state("south"), health(&mesh)), (SiteUpdate::Withheld, VersionHealth::Failed));
}

#[test]
fn a_till_that_cannot_start_the_version_of_a_rollback_serves_until_it_can() {
    let mut mesh = running(1, LabelSelector::new());
    mesh.stop(5);
    mesh.nodes[5].refuses.insert(2);
    mesh.deploy(chain(2, 2), ALL, 30);
    mesh.nodes[6].refuses.insert(3);
    mesh.cut.insert("east");
    mesh.deploy(chain(3, 3), ALL, 30);
    heal(&mut mesh);
    assert_eq!((mesh.wanted(5), &mesh.versions()[5..]), (2, &[3, 2][..]));

    mesh.nodes[5].refuses.clear();
    mesh.run(10);
    assert_eq!(mesh.versions()[5..], [2, 2]);
}

#[test]
fn a_site_that_returns_after_a_failure_at_the_pilot_takes_the_released_version() {
    let mut mesh = running(2, cell("north"));
    mesh.cut.insert("south");
    mesh.deploy(chain(2, 2), ALL, 20);
    mesh.nodes[1].refuses.insert(3);
    mesh.deploy(chain(3, 3), ALL, 30);
    heal(&mut mesh);
    assert_eq!(mesh.versions(), [2; 7]);
    assert_eq!(mesh.nodes[3].tried, [1, 2].into());
}

#[test]
fn a_site_never_takes_a_version_that_was_withdrawn_while_it_was_away() {
    let mut mesh = running(3, cell("north"));
    mesh.cut.insert("south");
    mesh.nodes[5].refuses.insert(2);
    mesh.deploy(chain(2, 2), ALL, 30);
    assert_eq!(mesh.versions(), [2, 2, 2, 1, 1, 1, 1]);
    mesh.deploy(chain(1, 1), &cell("north"), 20);
    heal(&mut mesh);
    assert_eq!(mesh.nodes[3].tried, [1].into());
    mesh.deploy(chain(1, 1), ALL, 20);
    assert_eq!(mesh.versions(), [1; 7]);
}

#[test]
fn a_new_site_takes_the_version_that_the_others_run() {
    for first in [cell("north"), LabelSelector::new()] {
        let mut mesh = Chain::new(4, first);
        [5, 6].into_iter().for_each(|till| mesh.stop(till));
        mesh.deploy(chain(1, 1), ALL, 10);
        (1..7).for_each(|till| _ = mesh.nodes[till].refuses.insert(2));
        mesh.deploy(chain(2, 1), ALL, 30);
        heal(&mut mesh);
        assert_eq!(mesh.versions(), [1; 7]);
    }
}

#[test]
fn the_first_version_waits_for_no_pilot_and_is_retried_until_it_starts() {
    let mut mesh = Chain::new(5, cell("west"));
    [3, 4].into_iter().for_each(|till| _ = mesh.nodes[till].refuses.insert(1));
    mesh.deploy(chain(1, 1), ALL, 200);
    assert_eq!(mesh.versions(), [1, 1, 1, 0, 0, 1, 1]);
    assert!(matches!(mesh.state("south"), SiteUpdate::Obstructed(_)));
    mesh.nodes[3].refuses.clear();
    mesh.run(10);
    assert_eq!(mesh.state("south"), SiteUpdate::Done);
    mesh.deploy(chain(2, 2), ALL, 200);
    assert_eq!(mesh.versions(), [1, 1, 1, 1, 0, 1, 1], "the pilot does not exist");
    assert_eq!(mesh.state("hq"), SiteUpdate::AwaitsPilots);
}

#[test]
fn only_confines_an_update_without_a_deadline_and_retries_a_site() {
    let mut mesh = running(6, LabelSelector::new());
    mesh.nodes[5].refuses.insert(2);
    mesh.deploy(chain(2, 2), &cell("south"), 500);
    assert_eq!(mesh.versions(), [1, 1, 1, 2, 2, 1, 1]);
    assert_eq!(
        (mesh.state("north"), health(&mesh)),
        (SiteUpdate::Excluded, VersionHealth::SomeSites)
    );
    mesh.cut.insert("north");
    mesh.deploy(chain(2, 2), ALL, 30);
    assert_eq!(mesh.versions(), [2, 1, 1, 2, 2, 1, 1]);
    mesh.nodes[5].refuses.clear();
    mesh.deploy(chain(2, 2), &cell("east"), 20);
    heal(&mut mesh);
    assert_eq!(mesh.versions(), [2; 7], "the retry holds no other site back");
}

#[test]
fn a_till_that_missed_the_update_rolls_its_site_back_and_missing_files_do_not() {
    let mut mesh = running(7, LabelSelector::new());
    mesh.stop(4);
    [4, 6].into_iter().for_each(|till| _ = mesh.nodes[till].refuses.insert(2));
    mesh.nodes[6].lacks_files = true;
    mesh.deploy(chain(2, 2), ALL, 500);
    assert_eq!(mesh.versions(), [2, 2, 2, 2, 0, 2, 1]);
    assert!(matches!(mesh.state("east"), SiteUpdate::Obstructed(_)));
    mesh.nodes[6].refuses.clear();
    heal(&mut mesh);
    assert_eq!(mesh.versions(), [2, 2, 2, 1, 1, 2, 2]);
}

#[test]
fn the_office_serves_the_shared_parts_of_every_version_that_a_site_runs() {
    let calling = |version, to: &str| {
        let mut app = chain(version, version);
        let api = app.components[&"office".parse().unwrap()].clone();
        app.components.insert(to.parse().unwrap(), ComponentSpec { replicas: 0, ..api });
        let (from, contract) = ("till".parse().unwrap(), "example:shop/prices".parse().unwrap());
        let (name, to, options) = (Default::default(), to.parse().unwrap(), LinkOptions::default());
        app.links.push(LinkSpec { from, contract, name, to, options });
        app
    };
    let served = |mesh: &Chain| {
        let InForce { app, site, .. } = mesh.nodes[0].in_force.as_ref().unwrap();
        let links =
            site.iter().flat_map(|site| &site.others).chain([app]).flat_map(|app| &app.links);
        let links = links.filter(|link| app.components.contains_key(&link.to));
        links
            .map(|link| link.to.to_string())
            .collect::<BTreeSet<_>>()
            .into_iter()
            .collect::<Vec<_>>()
    };
    let mut mesh = Chain::new(8, cell("north"));
    mesh.deploy(calling(1, "a"), ALL, 10);
    mesh.cut.insert("south");
    mesh.deploy(calling(2, "b"), ALL, 20);
    mesh.deploy(calling(3, "c"), &cell("north"), 20);
    assert_eq!(mesh.versions(), [2, 3, 3, 1, 1, 2, 2]);
    assert_eq!(served(&mesh), ["a", "b", "c"]);
    mesh.deploy(calling(3, "c"), ALL, 20);
    heal(&mut mesh);
    assert_eq!(served(&mesh), ["c"]);
}

#[test]
fn an_offline_site_rolls_back_alone_even_in_an_app_without_sites() {
    let shared = |version| {
        let mut app = chain(version, version);
        app.components.values_mut().for_each(|spec| spec.per = None);
        app
    };
    let mut mesh = Chain::new(1, LabelSelector::new());
    let declaration = wattle_contracts::record::OfflineSite::new("hq".parse().unwrap());
    mesh.offline = [("east".parse().unwrap(), declaration)].into_iter().collect();
    mesh.deploy(shared(1), ALL, 10);
    assert_eq!(mesh.versions(), [1; 7]);
    mesh.cut.insert("east");
    mesh.deploy(shared(2), ALL, 600);
    mesh.deploy(shared(3), ALL, 600);
    assert_eq!(mesh.versions(), [3, 3, 3, 3, 3, 1, 1]);
    mesh.nodes[5].refuses.insert(3);
    heal(&mut mesh);
    assert_eq!(mesh.versions(), [3, 3, 3, 3, 3, 1, 1]);
    assert!(matches!(mesh.state("east"), SiteUpdate::RolledBack(_)));
}
