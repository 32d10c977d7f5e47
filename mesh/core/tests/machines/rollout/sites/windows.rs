//! Maintenance windows. All hours are in UTC, and the chain begins at about 14:00.

use wattle_contracts::id::ConfigName;
use wattle_contracts::record::{
    OfflineSite, ProviderKind, ProviderSpec, RolloutUnit, SiteRecord as _, SiteValues, Window,
};

use super::*;

/// The hours at which it is 02:00 in the north, in the east, and in the south and at the office.
const NORTH_NIGHT: u64 = 17;
const EAST_NIGHT: u64 = 7;
const SOUTH_NIGHT: u64 = 2;

/// An hour at which no window is open.
const NOON: u64 = 12;

fn in_zone(zone: &str) -> BTreeMap<ConfigName, String> {
    [(SiteValues::ZONE.parse().unwrap(), zone.to_owned())].into()
}

fn set_zone(mesh: &mut Chain, cell: &str, zone: &str) {
    let values = in_zone(zone);
    mesh.give(
        cell,
        SiteValues::key(&cell.parse().unwrap()),
        SiteValues::changed(None, values, UnixMillis(1)).to_body(),
    );
}

/// A chain that has installed version 1 outside its windows.
fn nightly(seed: u64, first: LabelSelector, latest_seconds: Option<u64>) -> Chain {
    let mut mesh = Chain::new(seed, first);
    let cron = "0 2 * * *".into();
    mesh.policy.window = Some(Window { cron, open_seconds: 3 * 3600, zone: None, latest_seconds });
    set_zone(&mut mesh, "north", "Asia/Tokyo");
    set_zone(&mut mesh, "east", "America/New_York");
    mesh.deploy(chain(1, 1), ALL, 10);
    assert_eq!(mesh.versions(), [1; 7], "a first installation does not wait");
    mesh
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn no_fault_makes_a_site_switch_outside_its_window(seed in any::<u64>()) {
        let mut mesh = nightly(seed, LabelSelector::new(), None);
        mesh.deploy(chain(2, 2), ALL, 1);
        (0..6).for_each(|_| disturb(&mut mesh, 1));
        mesh.run_at(NORTH_NIGHT, 0);
        (0..6).for_each(|_| disturb(&mut mesh, 1));
        heal(&mut mesh);
        prop_assert_eq!(mesh.versions(), [1, 2, 2, 1, 1, 1, 1]);
        for (number, node) in mesh.nodes.iter().enumerate() {
            prop_assert!(CELLS[number] == "north" || !node.tried.contains(&2), "node {}", number);
        }
    }
}

#[test]
fn each_site_switches_at_its_own_night_and_says_when() {
    let mut mesh = nightly(1, LabelSelector::new(), None);
    mesh.deploy(chain(2, 2), ALL, 100);
    assert_eq!(mesh.versions(), [1; 7]);
    assert_eq!(mesh.state("north").to_string(), "will switch on Tue 1970-01-13 02:00 Asia/Tokyo");
    assert_eq!(mesh.state("south").to_string(), "will switch on Tue 1970-01-13 02:00 UTC");

    // Each of these waits is much longer than the deadline.
    mesh.run_at(NORTH_NIGHT, 20);
    assert_eq!(mesh.versions(), [1, 2, 2, 1, 1, 1, 1]);
    mesh.run_at(SOUTH_NIGHT, 20);
    assert_eq!(mesh.versions(), [2, 2, 2, 2, 2, 1, 1]);
    mesh.run_at(EAST_NIGHT, 20);
    assert_eq!((mesh.versions(), health(&mesh)), (vec![2; 7], VersionHealth::Healthy));
}

#[test]
fn a_return_a_restart_and_a_new_machine_at_noon_keep_the_version_of_the_site() {
    let mut mesh = nightly(2, LabelSelector::new(), None);
    mesh.cut.insert("south");
    mesh.deploy(chain(2, 2), ALL, 10);
    mesh.run_at(SOUTH_NIGHT, 20);

    mesh.run_at(NOON, 0);
    mesh.start(1);
    mesh.replace(6);
    heal(&mut mesh);
    assert_eq!(mesh.versions(), [2, 1, 1, 1, 1, 1, 1]);
    assert_eq!(mesh.nodes[5].tried, [1].into());
}

#[test]
fn a_site_that_has_begun_finishes_and_rolls_back_at_any_hour() {
    let mut mesh = nightly(3, LabelSelector::new(), None);
    mesh.deploy(chain(2, 2), ALL, 10);
    [2, 4].into_iter().for_each(|till| mesh.stop(till));
    mesh.nodes[4].refuses.insert(2);
    mesh.run_at(NORTH_NIGHT, 20);
    mesh.run_at(SOUTH_NIGHT, 20);
    assert_eq!(mesh.versions(), [2, 2, 0, 2, 0, 1, 1]);

    mesh.run_at(NOON, 0);
    heal(&mut mesh);
    assert_eq!(mesh.versions(), [2, 2, 2, 1, 1, 1, 1]);

    // The retry is a new trial.
    mesh.nodes[4].refuses.clear();
    mesh.deploy(chain(2, 2), ALL, 20);
    assert_eq!(mesh.versions(), [2, 2, 2, 1, 1, 1, 1]);
    mesh.run_at(SOUTH_NIGHT, 20);
    assert_eq!(mesh.versions(), [2, 2, 2, 2, 2, 1, 1]);
}

#[test]
fn files_that_arrive_after_the_window_wait_for_the_next_one() {
    let mut mesh = nightly(4, LabelSelector::new(), None);
    for till in [1, 2] {
        mesh.nodes[till].refuses.insert(2);
        mesh.nodes[till].lacks_files = true;
    }
    mesh.deploy(chain(2, 2), ALL, 10);
    mesh.run_at(NORTH_NIGHT, 20);

    mesh.run_at(NOON, 1);
    [1, 2].into_iter().for_each(|till| mesh.nodes[till].refuses.clear());
    mesh.run(20);
    assert_eq!(mesh.versions(), [1; 7]);
    mesh.run_at(NORTH_NIGHT, 20);
    assert_eq!(mesh.versions(), [1, 2, 2, 1, 1, 1, 1]);
}

#[test]
fn a_site_waits_for_the_files_of_a_provider_only_if_it_may_serve_it() {
    let mut mesh = nightly(10, LabelSelector::new(), None);
    mesh.nodes.iter_mut().for_each(|node| node.lacks_provider_file = true);
    let mut app = chain(2, 2);
    let provider = ProviderSpec {
        on: cell("north"),
        per: Some("cell".into()),
        ..ProviderSpec::new(ProviderKind::HttpClient { hosts: Vec::new() })
    };
    app.providers.insert("stock".parse().unwrap(), provider);
    mesh.deploy(app, ALL, 10);
    mesh.run_at(NORTH_NIGHT, 20);
    mesh.run_at(SOUTH_NIGHT, 20);
    assert_eq!(mesh.versions(), [2, 1, 1, 2, 2, 1, 1]);

    mesh.run_at(NOON, 1);
    mesh.nodes.iter_mut().for_each(|node| node.lacks_provider_file = false);
    mesh.run(20);
    assert_eq!(mesh.versions(), [2, 1, 1, 2, 2, 1, 1]);
    mesh.run_at(NORTH_NIGHT, 20);
    assert_eq!(mesh.versions(), [2, 2, 2, 2, 2, 1, 1]);
}

#[test]
fn a_till_that_does_not_serve_a_provider_waits_until_its_neighbour_has_the_file() {
    let mut mesh = nightly(11, LabelSelector::new(), None);
    mesh.nodes[2].labels.insert("gpu".into(), "yes".into());
    mesh.nodes[2].lacks_provider_file = true;
    let mut app = chain(2, 2);
    let provider = ProviderSpec {
        on: [("gpu".into(), "yes".into())].into(),
        per: Some("cell".into()),
        ..ProviderSpec::new(ProviderKind::HttpClient { hosts: Vec::new() })
    };
    app.providers.insert("model".parse().unwrap(), provider);
    mesh.run_at(NORTH_NIGHT, 0);
    mesh.deploy(app, ALL, 30);
    assert_eq!(mesh.versions(), [1; 7]);

    mesh.nodes[2].lacks_provider_file = false;
    mesh.run(30);
    assert_eq!(mesh.versions(), [1, 2, 2, 1, 1, 1, 1]);
}

#[test]
fn the_others_wait_for_the_window_of_the_pilot_and_then_for_their_own() {
    let mut mesh = nightly(5, cell("east"), None);
    let values = CELLS.map(|cell| match cell {
        "north" => in_zone("Asia/Tokyo"),
        "east" => in_zone("America/New_York"),
        _ => BTreeMap::new(),
    });
    let nodes: Vec<_> = mesh.nodes.iter().map(|node| node.labels.clone()).zip(&values).collect();
    let planned = planned_switches(&chain(2, 2), &mesh.policy, &nodes, mesh.wall());
    let planned: Vec<_> = planned.iter().map(|one| format!("{} {}", one.unit, one.next)).collect();
    let expected = [
        "east will switch on Tue 1970-01-13 02:00 America/New_York",
        "north will switch on Wed 1970-01-14 02:00 Asia/Tokyo",
        "the shared components will switch on Wed 1970-01-14 02:00 UTC",
        "south will switch on Wed 1970-01-14 02:00 UTC",
    ];
    assert_eq!(planned, expected);

    mesh.deploy(chain(2, 2), ALL, 10);
    mesh.run_at(NORTH_NIGHT, 20);
    mesh.run_at(SOUTH_NIGHT, 20);
    mesh.run_at(EAST_NIGHT, 20);
    assert_eq!(mesh.versions(), [1, 1, 1, 1, 1, 2, 2]);
    assert_eq!(format!("north {}", mesh.state("north")), expected[1]);
    mesh.run_at(NORTH_NIGHT, 20);
    assert_eq!(mesh.versions(), [1, 2, 2, 1, 1, 2, 2]);
}

#[test]
fn an_override_holds_for_its_sites_and_its_version_only() {
    let mut mesh = nightly(6, LabelSelector::new(), None);
    mesh.deploy(chain(2, 2), ALL, 10);
    mesh.cut.insert("south");
    mesh.skips_window = Some(ALL.clone());
    mesh.deploy(chain(2, 2), &cell("south"), 10);
    mesh.skips_window = None;
    mesh.deploy(chain(2, 2), ALL, 10);
    heal(&mut mesh);
    assert_eq!(mesh.versions(), [1, 1, 1, 2, 2, 1, 1]);

    mesh.skips_window = Some(ALL.clone());
    mesh.deploy(chain(2, 2), ALL, 20);
    assert_eq!(mesh.versions(), [2; 7]);
    mesh.skips_window = None;
    mesh.deploy(chain(3, 3), ALL, 20);
    assert_eq!(mesh.versions(), [2; 7]);
}

#[test]
fn an_override_for_one_site_leaves_the_others_their_window() {
    let mut mesh = nightly(6, LabelSelector::new(), None);
    mesh.skips_window = Some(cell("south"));
    mesh.deploy(chain(2, 2), ALL, 20);
    assert_eq!(mesh.versions(), [1, 1, 1, 2, 2, 1, 1]);

    mesh.run_at(NORTH_NIGHT, 20);
    assert_eq!(mesh.versions()[1..5], [2; 4]);
}

#[test]
fn an_override_for_an_offline_site_of_shared_components_covers_no_other() {
    let mut mesh = nightly(6, LabelSelector::new(), None);
    mesh.offline =
        [("hq".parse().unwrap(), OfflineSite::new("north".parse().unwrap()))].into_iter().collect();
    mesh.skips_window = Some(cell("hq"));
    mesh.deploy(chain(2, 2), ALL, 0);

    let declared = mesh.nodes[0].record.as_ref().unwrap().app().unwrap();
    let overrides = &declared.update.as_ref().unwrap().sites.as_ref().unwrap().overrides;
    assert!(overrides.at(&RolloutUnit::of_site("hq")).is_some(), "{overrides}");
    assert_eq!(overrides.at(&RolloutUnit::SHARED), None);
}

#[test]
fn a_site_that_is_off_every_night_is_reported_and_switches_at_the_latest_time() {
    let mut mesh = nightly(7, LabelSelector::new(), None);
    let sleep = |mesh: &mut Chain| {
        [3, 4].into_iter().for_each(|till| mesh.stop(till));
        mesh.run_at(SOUTH_NIGHT, 20);
        mesh.run_at(NOON, 0);
        heal(mesh);
    };
    mesh.deploy(chain(2, 2), ALL, 10);
    assert!(!mesh.state("south").next_switch().unwrap().needs_attention());
    sleep(&mut mesh);
    assert!(mesh.state("south").to_string().contains("missed the maintenance window"));

    // A newer version does not restart the count.
    mesh.policy.window.as_mut().unwrap().latest_seconds = Some(40 * 3600);
    mesh.deploy(chain(3, 3), ALL, 20);
    assert!(!mesh.state("south").next_switch().unwrap().needs_attention());
    assert_eq!(mesh.versions()[3..5], [1, 1]);
    sleep(&mut mesh);
    assert_eq!(mesh.versions()[3..5], [3, 3]);
}

#[test]
fn a_clock_that_is_behind_the_declaration_opens_no_window() {
    let mut mesh = nightly(8, LabelSelector::new(), Some(3600));
    // It shows 02:30 on the first day of 1970.
    let lag = mesh.wall().0 - 9_000_000;
    [3, 4].into_iter().for_each(|till| mesh.nodes[till].clock_lag = lag);
    mesh.deploy(chain(2, 2), ALL, 30);
    mesh.run_at(NORTH_NIGHT, 20);
    assert_eq!(mesh.versions(), [2, 2, 2, 1, 1, 2, 2]);

    [3, 4].into_iter().for_each(|till| mesh.nodes[till].clock_lag = 0);
    mesh.run(30);
    assert_eq!(mesh.versions(), [2; 7]);
}

#[test]
fn a_site_without_a_time_zone_uses_the_default_or_waits_for_a_required_one() {
    let with_zone = |version, default: Option<&str>| {
        let mut app = chain(version, version);
        app.site.declared.insert(SiteValues::ZONE.parse().unwrap(), default.map(Into::into));
        app
    };
    let mut mesh = nightly(9, LabelSelector::new(), None);
    mesh.deploy(with_zone(2, Some("Asia/Tokyo")), ALL, 10);
    mesh.run_at(NORTH_NIGHT, 20);
    assert_eq!(mesh.versions(), [2, 2, 2, 2, 2, 1, 1]);

    mesh.run_at(SOUTH_NIGHT, 0);
    mesh.deploy(with_zone(3, None), ALL, 20);
    assert_eq!(mesh.versions(), [2, 2, 2, 2, 2, 1, 1]);
    assert!(mesh.state("south").next_switch().unwrap().needs_attention());
    set_zone(&mut mesh, "south", "UTC");
    mesh.run(20);
    assert_eq!(mesh.versions(), [2, 2, 2, 3, 3, 1, 1]);
}
