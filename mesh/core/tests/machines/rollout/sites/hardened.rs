//! The say of one site in the updates of a hardened mesh.

use wattle_contracts::record::{
    PilotVerdict, PilotVerdicts, RolloutUnit, UpdateFailure, UpdateVerdict,
};

use super::*;

/// A till of `east`.
const LIAR: usize = 6;

/// A chain that runs version 1, and in which two sites stop an update.
fn hardened(seed: u64, first: LabelSelector) -> Chain {
    harden(running(seed, first))
}

fn harden(mut mesh: Chain) -> Chain {
    let members = mesh.nodes.iter().enumerate().map(|(at, node)| (id(at), node.labels.clone()));
    let rights = crate::reports::rights(&crate::reports::hardened(members, 2));
    for number in 0..CELLS.len() {
        mesh.nodes[number].rights = Some(rights.clone());
        mesh.start(number);
    }
    mesh.run(20);
    mesh
}

/// The app in this version, with or without `per`.
fn version(number: u64, has_sites: bool) -> App {
    let mut app = chain(number, number);
    app.components.values_mut().filter(|_| !has_sites).for_each(|spec| spec.per = None);
    app
}

/// Reports a success or a failure in the name of any unit.
fn lie(mesh: &mut Chain) {
    let app = mesh.nodes[0].record.as_ref().unwrap().app().unwrap().clone();
    let unit = ["", "hq", "north", "south", "east"][mesh.rng.random_range(0..5_usize)];
    let trial = RolloutUnit::of_site(unit).trial(&app.update.as_ref().unwrap().id, 0);
    let is_done = mesh.rng.random_bool(0.5);

    let failure = (!is_done).then(|| UpdateFailure::new(mesh.wall(), id(LIAR), "a lie"));
    let verdict = UpdateVerdict { is_done, failure, ..UpdateVerdict::new(trial.clone()) };
    let report = PilotVerdict {
        trial,
        is_proven: is_done,
        failure: (!is_done).then(|| "a lie".into()),
        ..Default::default()
    };
    let verdicts = UpdateVerdicts { apps: [(app.name.clone(), verdict)].into() };
    mesh.forge(LIAR, &verdicts, &PilotVerdicts { apps: [(app.name, report)].into() });
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn one_site_neither_releases_a_version_nor_stops_it(seed in any::<u64>(), has_pilot in any::<bool>(), has_sites in any::<bool>()) {
        let mut mesh = hardened(seed, if has_pilot { cell("north") } else { LabelSelector::new() });
        mesh.stop(LIAR);
        mesh.cut.insert("north");
        mesh.deploy(version(2, has_sites), ALL, 0);
        for _ in 0..10 {
            lie(&mut mesh);
            mesh.run(3);
        }
        let others = if has_pilot { 1 } else { 2 };
        prop_assert_eq!(mesh.versions()[..5].to_vec(), [others, 1, 1, others, others]);

        mesh.cut.clear();
        for _ in 0..10 {
            lie(&mut mesh);
            mesh.run(5);
        }
        prop_assert_eq!(mesh.versions()[..5].to_vec(), [2; 5]);
    }
}

#[test]
fn enough_sites_halt_an_update_until_it_is_applied_again() {
    for has_sites in [true, false] {
        let mut mesh = hardened(1, LabelSelector::new());
        mesh.nodes[1].refuses.extend([2, 3]);
        mesh.nodes[3].refuses.insert(3);
        for (number, expected) in [(2, [2, 1, 1, 2, 2, 2, 2]), (3, [3, 1, 1, 2, 2, 2, 2])] {
            // The record and the failures then reach it together.
            mesh.cut.insert("east");
            mesh.deploy(version(number, has_sites), ALL, 30);
            heal(&mut mesh);
            assert_eq!(mesh.versions(), expected);
        }
        assert_eq!(mesh.state("east"), SiteUpdate::Halted);

        mesh.nodes[3].refuses.clear();
        mesh.deploy(version(3, has_sites), ALL, 40);
        assert_eq!(mesh.versions(), [3, 1, 1, 3, 3, 3, 3]);
    }
}

#[test]
fn only_a_pilot_or_enough_sites_keep_a_new_one_from_the_newest_version() {
    let tills: LabelSelector = [("role".into(), "till".into())].into();
    for (pilots, failing, expected) in [(ALL, &[1][..], 2), (ALL, &[1, 3], 1), (&tills, &[1], 1)] {
        let mut mesh = harden(Chain::new(4, pilots.clone()));
        [5, 6].into_iter().for_each(|till| mesh.stop(till));
        mesh.deploy(chain(1, 1), ALL, 10);

        // No site proves it.
        mesh.cut.extend((!failing.contains(&3)).then_some("south"));
        failing.iter().for_each(|till| _ = mesh.nodes[*till].refuses.insert(2));
        mesh.deploy(chain(2, 1), ALL, 30);

        mesh.start(5);
        mesh.run(30);
        assert_eq!(mesh.nodes[5].tried.first(), Some(&expected));
    }
}

#[test]
fn a_pilot_keeps_the_reason_of_its_failure_from_the_other_sites() {
    let mut mesh = hardened(1, cell("north"));
    mesh.nodes[1].refuses.insert(2);
    mesh.deploy(chain(2, 1), ALL, 30);

    let heard = format!("{:?}", mesh.pilot_reports(LIAR));
    assert!(heard.contains("at a central site") && !heard.contains("no room"), "{heard}");
    assert!(format!("{:?}", mesh.state("north")).contains("no room"));
}
