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
fn a_revert_that_has_overtaken_its_order_waits_for_the_restore() {
    let mut mesh = at_version_2();
    mesh.policy.healthy_after_millis = 10_000;
    mesh.deploy(migrated(1), ALL, 6);
    assert!(mesh.versions()[1..3].contains(&1));

    mesh.restore(&withdrawal(&mesh, RestoreState::NoPoint), 60);
    assert_eq!(mesh.versions(), [1, 2, 2, 1, 1, 1, 1]);
    mesh.restore(&withdrawal(&mesh, RestoreState::Restored), 60);
    assert_eq!(mesh.versions(), [1; 7]);
}
