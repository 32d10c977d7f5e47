//! The trials of a site's values. A till that serves 1902 runs version 2 with a tax rate of 19.

use wattle_contracts::id::{CellName, ConfigName};
use wattle_contracts::record::{
    HttpRoute, Site, SiteRecord as _, SiteValues, ValuePlace, ValueUse, Window,
};

use super::chain::LACKING;
use super::*;

fn reads(app: &mut App, value: &str, default: Option<&str>) {
    let value: ConfigName = value.parse().unwrap();
    let place = ValuePlace::Config { component: "till".parse().unwrap(), name: value.clone() };
    app.site.declared.insert(value.clone(), default.map(Into::into));
    app.site.uses.insert(ValueUse { place, value });
}

/// A version whose tills read the tax rate of their site.
pub(super) fn taxed(version: u64) -> App {
    let mut app = chain(version, version);
    reads(&mut app, "tax", Some("19"));
    app
}

/// A version whose tills also need the address of a PLC.
fn with_plc(version: u64) -> App {
    let mut app = taxed(version);
    reads(&mut app, "plc", None);
    app
}

fn selling(seed: u64, first: LabelSelector) -> Chain {
    let mut mesh = Chain::new(seed, first);
    mesh.deploy(taxed(1), ALL, 10);
    assert_eq!(shops(&mesh), [1901; 3]);
    mesh
}

/// A chain that has installed `app`, and switches from 02:00 to 03:00 UTC. Its sites begin with the tax rate 20.
fn nightly(seed: u64, app: App) -> Chain {
    let mut mesh = Chain::new(seed, LabelSelector::new());
    let cron = "0 2 * * *".into();
    mesh.policy.window =
        Some(Window { cron, open_seconds: 3600, zone: None, latest_seconds: None });
    for shop in ["north", "south", "east"] {
        set(&mut mesh, shop, ("tax", "20"), 0);
    }
    mesh.deploy(app, ALL, 10);
    mesh
}

/// Lets a machine run without contact for long enough to finish its trial, and then with the others.
fn arrive_alone(mesh: &mut Chain, number: usize) {
    mesh.isolated = Some(number);
    mesh.run(20);
    mesh.isolated = None;
    mesh.run(20);
}

/// Sets a value of a site, and lets `seconds` pass.
pub(super) fn set(mesh: &mut Chain, cell: &str, (name, value): (&str, &str), seconds: u64) {
    let key = SiteValues::key(&cell.parse().unwrap());
    let current = mesh.given(&key).and_then(SiteValues::of).map(|(_, current)| current);
    let mut values = current.clone().unwrap_or_default().values;
    values.insert(name.parse().unwrap(), value.into());

    let next = SiteValues::changed(current.as_ref(), values, mesh.wall());
    mesh.give(cell, key, next.to_body());
    mesh.run(seconds);
}

/// Has the tills of a site fail to start these variants.
fn refuse(mesh: &mut Chain, cell: &str, variants: impl IntoIterator<Item = u64> + Clone) {
    for node in mesh.nodes.iter_mut().filter(|node| node.labels["cell"] == cell) {
        node.refuses.extend(variants.clone());
    }
}

/// The variants that the north, the south and the east serve. Both tills of each must agree.
fn shops(mesh: &Chain) -> [u64; 3] {
    let all = mesh.versions();
    assert_eq!([all[1], all[3], all[5]], [all[2], all[4], all[6]]);
    [all[1], all[3], all[5]]
}

/// The id of the trial on a node, and the components that are on trial in it.
fn trial_on(mesh: &Chain, number: usize) -> (String, Vec<String>) {
    let tried = &mesh.nodes[number].in_force.as_ref().unwrap().site.as_ref().unwrap().tried;
    let update = tried.update.as_deref().unwrap();
    (update.id.clone(), on_trial(tried, update).map(|(name, _)| name.to_string()).collect())
}

fn restart_all(mesh: &mut Chain) {
    (0..CELLS.len()).for_each(|number| mesh.start(number));
    mesh.run(20);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn no_fault_leaves_a_site_with_a_bad_value_or_keeps_a_good_one_from_it(
        seed in any::<u64>(),
        has_pilot in any::<bool>(),
    ) {
        let mut mesh = selling(seed, if has_pilot { cell("north") } else { LabelSelector::new() });
        let mut version = 1;
        for tax in 20..26 {
            let shop = CELLS[mesh.rng.random_range(1..CELLS.len())];
            if mesh.rng.random_bool(0.5) {
                refuse(&mut mesh, shop, (1..10).map(|version| tax * 100 + version));
            }
            set(&mut mesh, shop, ("tax", &tax.to_string()), 0);
            if mesh.rng.random_bool(0.3) {
                version += 1;
                mesh.deploy(taxed(version), ALL, 0);
            }
            (0..2).for_each(|_| disturb(&mut mesh, 1));
        }

        heal(&mut mesh);
        restart_all(&mut mesh);
        for (number, node) in mesh.nodes.iter().enumerate() {
            let serves = node.serving.is_some_and(|variant| variant % 100 == version);
            prop_assert!(serves, "node {} in {:?}, at version {}", number, mesh.versions(), version);
        }

        for shop in ["north", "south", "east"] {
            set(&mut mesh, shop, ("tax", "7"), 15);
            prop_assert_eq!(mesh.state(shop), SiteUpdate::Done);
        }
        prop_assert_eq!(shops(&mesh), [700 + version; 3]);
    }
}

#[test]
fn a_changed_value_is_tried_at_its_site_by_the_components_that_use_it() {
    let mut mesh = selling(1, LabelSelector::new());
    let others = [0, 3].map(|number| trial_on(&mesh, number));

    set(&mut mesh, "north", ("tax", "20"), 0);
    assert_eq!(mesh.state("north"), SiteUpdate::Unseen);
    mesh.run(15);
    assert_eq!((shops(&mesh), mesh.state("north")), ([2001, 1901, 1901], SiteUpdate::Done));
    assert_eq!([0, 3].map(|number| trial_on(&mesh, number)), others);

    let trial = trial_on(&mesh, 1);
    assert_eq!(trial.1, ["till"]);
    set(&mut mesh, "north", ("unused", "1"), 5);
    assert_eq!((trial_on(&mesh, 1), mesh.state("north")), (trial, SiteUpdate::Done));
}

#[test]
fn the_probed_component_is_on_trial_only_if_it_calls_one_with_a_changed_value() {
    for (is_linked, expected) in [(false, vec!["till"]), (true, vec!["office", "till"])] {
        let mut app = taxed(1);
        let (office, till): (LocalName, LocalName) =
            ("office".parse().unwrap(), "till".parse().unwrap());
        app.links.extend(is_linked.then(|| LinkSpec::requests(office.clone(), till)));
        app.http.push(HttpRoute {
            host: None,
            path: "/".into(),
            component: office,
            on: LabelSelector::new(),
            is_pattern: false,
            origins: Vec::new(),
        });

        let mut mesh = Chain::new(2, LabelSelector::new());
        mesh.policy.probe = Some("/health".into());
        mesh.deploy(app, ALL, 10);
        set(&mut mesh, "north", ("tax", "20"), 15);
        assert_eq!(trial_on(&mesh, 1).1, expected);
    }
}

#[test]
fn bad_values_roll_back_to_the_last_proven_one_after_restarts_and_on_a_new_machine() {
    let mut mesh = selling(3, LabelSelector::new());
    set(&mut mesh, "north", ("tax", "20"), 15);
    refuse(&mut mesh, "north", (30..60).map(|tax| tax * 100 + 1));
    for tax in 30..34 {
        set(&mut mesh, "north", ("tax", &tax.to_string()), 15);
        assert!(matches!(mesh.state("north"), SiteUpdate::ValuesRolledBack(_)));
    }
    assert_eq!((shops(&mesh), health(&mesh)), ([2001, 1901, 1901], VersionHealth::Healthy));

    mesh.replace(2);
    refuse(&mut mesh, "north", (30..60).map(|tax| tax * 100 + 1));
    mesh.run(20);
    assert_eq!(shops(&mesh), [2001, 1901, 1901]);

    // More changes than the site's record remembers.
    for tax in 34..60 {
        set(&mut mesh, "north", ("tax", &tax.to_string()), 1);
    }
    mesh.run(15);
    restart_all(&mut mesh);
    assert_eq!(shops(&mesh), [2001, 1901, 1901]);

    set(&mut mesh, "north", ("tax", "21"), 15);
    assert_eq!((shops(&mesh), mesh.state("north")), ([2101, 1901, 1901], SiteUpdate::Done));
}

#[test]
fn declaring_the_app_again_retries_a_failed_value() {
    let mut mesh = selling(4, LabelSelector::new());
    refuse(&mut mesh, "south", [2001]);
    set(&mut mesh, "south", ("tax", "20"), 15);
    mesh.nodes.iter_mut().for_each(|node| node.refuses.clear());
    mesh.run(15);
    assert_eq!(shops(&mesh), [1901; 3]);

    mesh.deploy(taxed(1), ALL, 15);
    assert_eq!((shops(&mesh), mesh.state("south")), ([1901, 2001, 1901], SiteUpdate::Done));
}

#[test]
fn a_bad_value_at_the_pilot_does_not_stop_the_next_version() {
    let mut mesh = selling(5, cell("north"));
    refuse(&mut mesh, "north", [6601, 6602]);
    set(&mut mesh, "north", ("tax", "66"), 15);
    mesh.deploy(taxed(2), ALL, 60);

    assert_eq!((shops(&mesh), health(&mesh)), ([1902; 3], VersionHealth::Healthy));
    assert!(matches!(mesh.state("north"), SiteUpdate::ValuesRolledBack(_)));
    assert_eq!(mesh.state("south"), SiteUpdate::Done);
}

#[test]
fn a_bad_version_stays_at_the_pilot_and_does_not_hold_up_its_values() {
    let mut mesh = selling(6, cell("north"));
    refuse(&mut mesh, "north", [1902, 2002]);
    mesh.deploy(taxed(2), ALL, 20);
    set(&mut mesh, "north", ("tax", "20"), 40);
    set(&mut mesh, "south", ("tax", "7"), 15);

    for _ in 0..2 {
        assert_eq!((shops(&mesh), health(&mesh)), ([2001, 701, 1901], VersionHealth::Failed));
        assert!(mesh.state("north").reason().unwrap().contains("no room"));
        assert!(matches!(mesh.state("north"), SiteUpdate::RolledBack(_)));
        assert_eq!(mesh.state("south"), SiteUpdate::Withheld);
        restart_all(&mut mesh);
    }

    let reports = format!("{:?}", mesh.pilot_reports(3));
    assert!(reports.contains("failure: Some") && !reports.contains("no room"), "{reports}");
}

#[test]
fn a_new_value_does_not_bring_back_a_failed_version_that_was_replaced() {
    let mut mesh = selling(13, LabelSelector::new());
    refuse(&mut mesh, "south", [1902]);
    mesh.deploy(taxed(2), ALL, 20);
    mesh.deploy(taxed(3), &cell("north"), 15);
    set(&mut mesh, "south", ("tax", "20"), 15);
    assert_eq!(shops(&mesh), [1903, 2001, 1902]);
}

#[test]
fn a_version_that_failed_for_a_value_that_only_it_uses_recovers_with_a_good_one() {
    let mut mesh = running(7, LabelSelector::new());
    refuse(&mut mesh, "east", [6602]);
    set(&mut mesh, "east", ("tax", "66"), 0);
    mesh.deploy(taxed(2), ALL, 20);
    assert_eq!(shops(&mesh), [1902, 1902, 1]);

    set(&mut mesh, "east", ("tax", "7"), 15);
    assert_eq!((shops(&mesh), health(&mesh)), ([1902, 1902, 702], VersionHealth::Healthy));
}

#[test]
fn a_site_without_a_required_value_keeps_its_version_and_blocks_nobody() {
    let mut mesh = selling(8, LabelSelector::new());
    set(&mut mesh, "north", ("plc", "a"), 0);
    set(&mut mesh, "east", ("plc", "b"), 0);
    mesh.deploy(with_plc(2), ALL, 2 * DEADLINE / 1000);
    assert_eq!((shops(&mesh), mesh.versions()[0]), ([1902, 1901, 1902], 2));
    assert_eq!(
        mesh.state("south").to_string(),
        "waits for the value `plc`: wattle site set south plc=VALUE"
    );

    set(&mut mesh, "south", ("tax", "20"), 15);
    assert_eq!(shops(&mesh), [1902, 2001, 1902]);
    set(&mut mesh, "south", ("plc", "c"), 15);
    assert_eq!((shops(&mesh), mesh.state("south")), ([1902, 2002, 1902], SiteUpdate::Done));
}

#[test]
fn a_site_whose_values_are_lost_says_so_until_they_are_set_again() {
    // The verdict of a till that is off still has the lost value as its target.
    for is_one_off in [false, true] {
        let mut mesh = selling(8, LabelSelector::new());
        set(&mut mesh, "north", ("tax", "20"), 15);
        if is_one_off {
            mesh.stop(2);
        }
        mesh.lose(&SiteValues::key(&"north".parse().unwrap()));
        mesh.run(60);
        assert_eq!(
            mesh.state("north").to_string(),
            "has lost its own `tax`, and takes the default: wattle site set north tax=VALUE"
        );
        assert_eq!(mesh.state("south"), SiteUpdate::Done);

        set(&mut mesh, "north", ("tax", "20"), 60);
        assert_eq!((mesh.versions()[1], mesh.state("north")), (2001, SiteUpdate::Done));
    }
}

#[test]
fn a_first_version_starts_once_its_site_has_the_required_value() {
    let mut mesh = Chain::new(9, LabelSelector::new());
    mesh.nodes.iter_mut().for_each(|node| _ = node.refuses.insert(LACKING));
    mesh.deploy(with_plc(1), ALL, 20);
    assert_eq!(mesh.versions(), [1, 0, 0, 0, 0, 0, 0]);
    assert!(matches!(mesh.state("north"), SiteUpdate::LacksValues(_)));

    set(&mut mesh, "north", ("plc", "a"), 15);
    assert_eq!((shops(&mesh), mesh.state("north")), ([1901, 0, 0], SiteUpdate::Done));
}

#[test]
fn a_value_waits_for_the_window_unless_a_later_command_overrides_it() {
    let mut mesh = Chain::new(10, LabelSelector::new());
    let cron = "0 2 * * *".into();
    mesh.policy.window =
        Some(Window { cron, open_seconds: 3600, zone: None, latest_seconds: None });
    mesh.skips_window = Some(ALL.clone());
    mesh.deploy(taxed(1), ALL, 10);

    set(&mut mesh, "north", ("tax", "20"), 20);
    assert_eq!(shops(&mesh), [1901; 3]);
    assert!(matches!(mesh.state("north"), SiteUpdate::AwaitsWindow(_)));
    mesh.run_at(2, 30);
    assert_eq!(shops(&mesh), [2001, 1901, 1901]);

    mesh.run_at(12, 0);
    set(&mut mesh, "north", ("tax", "21"), 20);
    restart_all(&mut mesh);
    mesh.replace(2);
    mesh.run(20);
    assert_eq!(shops(&mesh), [2001, 1901, 1901]);
    mesh.deploy(taxed(1), ALL, 15);
    assert_eq!(shops(&mesh), [2101, 1901, 1901]);
}

#[test]
fn a_rename_reaches_the_components_that_read_the_name() {
    let mut app = taxed(1);
    reads(&mut app, SiteValues::NAME, None);
    let mut mesh = Chain::new(11, LabelSelector::new());
    mesh.deploy(app, ALL, 10);
    let name = |mesh: &Chain| {
        let app = &mesh.nodes[1].in_force.as_ref().unwrap().app;
        app.components[&"till".parse().unwrap()].config["name"].clone()
    };
    assert_eq!(name(&mesh), "north");

    let north: CellName = "north".parse().unwrap();
    mesh.give("north", Site::key(&north), Site { name: "München".parse().unwrap() }.to_body());
    mesh.run(15);
    assert_eq!((name(&mesh).as_str(), mesh.state("north")), ("München", SiteUpdate::Done));
}

#[test]
fn a_machine_that_moves_to_another_site_leaves_the_values_of_its_own_behind() {
    let mut mesh = selling(12, LabelSelector::new());
    set(&mut mesh, "north", ("tax", "20"), 15);
    set(&mut mesh, "south", ("tax", "7"), 15);

    mesh.move_to(2, "south");
    mesh.run(15);
    assert_eq!(mesh.nodes[2].tried, BTreeSet::from([701]));
}

#[test]
fn a_moved_or_new_machine_does_not_make_its_site_take_a_value_outside_the_window() {
    let mut mesh = nightly(14, taxed(1));
    set(&mut mesh, "north", ("tax", "21"), 5);

    mesh.move_to(3, "north");
    arrive_alone(&mut mesh, 3);
    mesh.replace(2);
    arrive_alone(&mut mesh, 2);
    assert_eq!(mesh.versions()[1..4], [2001; 3]);
    assert_eq!(mesh.nodes[1].tried, [2001].into());
    assert!(matches!(mesh.state("north"), SiteUpdate::AwaitsWindow(_)));

    mesh.run_at(2, 30);
    assert_eq!(mesh.versions()[1..4], [2101; 3]);
}

#[test]
fn a_machine_from_a_site_with_another_version_takes_that_of_its_new_site() {
    let mut mesh = nightly(15, taxed(1));
    mesh.deploy(taxed(2), ALL, 5);
    mesh.skips_window = Some(ALL.clone());
    mesh.deploy(taxed(2), &cell("south"), 20);
    assert_eq!(shops(&mesh), [2001, 2002, 2001]);

    mesh.move_to(3, "north");
    arrive_alone(&mut mesh, 3);
    mesh.move_to(5, "south");
    arrive_alone(&mut mesh, 5);
    assert_eq!(mesh.versions()[1..], [2001, 2001, 2001, 2002, 2002, 2001]);
    assert_eq!(mesh.nodes[1].tried, [2001].into());
}

#[test]
fn the_first_machine_of_a_site_takes_its_values_at_once_also_if_it_was_moved_there() {
    let mut mesh = nightly(16, taxed(1));
    mesh.deploy(taxed(2), ALL, 5);
    mesh.move_to(2, "west");
    mesh.run(20);
    set(&mut mesh, "west", ("tax", "7"), 20);
    assert_eq!(mesh.versions()[2], 701);

    set(&mut mesh, "west", ("tax", "8"), 20);
    assert_eq!(mesh.versions()[2], 701);
    mesh.run_at(2, 30);
    assert_eq!(mesh.versions()[2], 802);
}

#[test]
fn a_machine_that_moves_to_a_site_without_a_required_value_serves_nothing() {
    let mut mesh = Chain::new(17, LabelSelector::new());
    mesh.nodes.iter_mut().for_each(|node| _ = node.refuses.insert(LACKING));
    set(&mut mesh, "north", ("plc", "a"), 0);
    mesh.deploy(with_plc(1), ALL, 20);

    mesh.move_to(2, "south");
    mesh.run(20);
    assert_eq!(mesh.versions()[1..5], [1901, 0, 0, 0]);
    set(&mut mesh, "south", ("plc", "b"), 20);
    assert_eq!(mesh.versions()[1..5], [1901; 4]);
}
