//! The versions of a site whose migration is undone.

use wattle_contracts::record::{
    Migrations, ProviderKind, ProviderSpec, RestoreAction, RestoreOrder, RestoreReport,
    RestoreReports, RestoreState, StoreInstance,
};
use wattle_contracts::store_identity::Incarnation;
use wattle_mesh_core::restores::{Restores, Signer};

use super::*;

/// The app with as many migrations as the version of its till.
fn migrated(version: u64) -> App {
    let files =
        (1..=version).map(|number| (format!("{number}.sql"), Digest::of(&[]).hex())).collect();
    let mut store = ProviderSpec::new(ProviderKind::embedded("wattle:sql").unwrap());
    store.per = Some("cell".into());
    store.migrations = Some(Migrations { digest: spec(version, 1).digest, files });

    let mut app = chain(version, 1);
    app.providers.insert("shop".parse().unwrap(), store);
    app
}

fn at_version_2() -> Chain {
    let mut mesh = Chain::new(1, LabelSelector::new());
    mesh.deploy(migrated(1), ALL, 20);
    mesh.deploy(migrated(2), ALL, 30);
    mesh
}

/// The withdrawal of version 2, which has this `state` at north.
fn withdrawal(mesh: &Chain, state: RestoreState) -> Restores {
    let store: ComponentId = "chain/shop".parse().unwrap();
    let labels = &mesh.nodes[1].labels;
    let instance = StoreInstance::of(store.clone(), Some("cell"), labels).unwrap();
    let files = migrated(2).migration_files(&store.name).clone().split_off("2");
    let order = RestoreOrder {
        id: 1,
        together: [store.name.clone()].into(),
        incarnation: Incarnation(0),
        site: instance.site.clone(),
        action: RestoreAction::Withdraw,
        version: 2,
        successors: BTreeSet::new(),
        reverts_to: None,
        added: [(store.name.clone(), files.clone())].into(),
        store,
        files,
        confirmed: Vec::new(),
    };

    let key = SigningKey::from_seed([2; 32]).unwrap();
    let about = RestoreReports::key(NodeId::from_bytes(key.public()));
    let stores = vec![RestoreReport { instance, states: [(1, state)].into(), warnings: None }];
    let report =
        Record::sign(&key, about, Hlc::default(), RestoreReports { stores }.to_body()).unwrap();
    let mut restores = Restores::of_orders(&[order], &[]);
    restores.add_reports(&report, |node| Some(Signer { node, labels: labels.clone() }), |_| None);
    restores
}

#[test]
fn a_restored_site_runs_the_reverted_version_although_that_has_failed_before_or_after() {
    for fails_first in [false, true] {
        let mut mesh = at_version_2();
        let restored = withdrawal(&mesh, RestoreState::Restored);
        mesh.nodes[1].refuses.insert(1);
        if !fails_first {
            mesh.restore(&restored, 0);
        }
        mesh.deploy(migrated(1), ALL, 120);
        assert_eq!(mesh.failures.contains(&("north", 1)), fails_first);

        mesh.nodes[1].refuses.clear();
        mesh.restore(&restored, 30);
        assert_eq!(mesh.versions(), [1; 7]);
    }
}

#[test]
fn the_trial_of_a_plain_revert_ends_when_an_order_follows_it() {
    let mut mesh = at_version_2();
    mesh.policy.healthy_after_millis = 10_000;
    mesh.deploy(migrated(1), ALL, 6);
    assert!(mesh.versions()[1..3].contains(&1));

    mesh.restore(&withdrawal(&mesh, RestoreState::NoPoint), 60);
    assert_eq!(mesh.versions(), [1, 2, 2, 1, 1, 1, 1]);
    mesh.restore(&withdrawal(&mesh, RestoreState::Restored), 60);
    assert_eq!(mesh.versions(), [1; 7]);
}

#[test]
fn a_revert_waits_for_its_order_however_late_that_arrives() {
    let mut mesh = at_version_2();
    let waiting = withdrawal(&mesh, RestoreState::NoPoint);
    mesh.nodes[0].rollouts.as_mut().unwrap().handle_restores(waiting.clone());
    mesh.deploy(migrated(1), ALL, 600);
    assert_eq!(mesh.versions()[1..], [2; 6]);

    mesh.restore(&waiting, 60);
    assert_eq!(mesh.versions(), [1, 2, 2, 1, 1, 1, 1]);
    let north = mesh.nodes[1].rollouts.as_ref().unwrap();
    assert_eq!(north.version_after_restore(&migrated(1).name), Some(&migrated(1)));
    mesh.restore(&withdrawal(&mesh, RestoreState::Restored), 60);
    assert_eq!(mesh.versions(), [1; 7]);
}

#[test]
fn a_restored_site_does_not_start_the_withdrawn_version_in_place_of_one_that_fails() {
    let mut mesh = at_version_2();
    mesh.restore(&withdrawal(&mesh, RestoreState::NoPoint), 0);
    mesh.deploy(migrated(1), ALL, 30);
    for till in [1, 2] {
        mesh.nodes[till].refuses.insert(1);
        mesh.start(till);
    }
    mesh.restore(&withdrawal(&mesh, RestoreState::Restored), 60);
    assert_eq!(mesh.versions()[1..3], [0, 0]);
    assert!(
        matches!(mesh.state("north"), SiteUpdate::Obstructed(why) if why.starts_with("after the restore"))
    );

    // The second till does not wait for the first.
    mesh.nodes[2].refuses.clear();
    mesh.run(60);
    assert_eq!(mesh.versions()[1..3], [0, 1]);
}
