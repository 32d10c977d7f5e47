//! Meshes of many sites: the cost of a till, and the roles of the cells.

mod rush;

use wattle_contracts::record::{App, RecordBody, RecordKey};
use wattle_mesh_core::records::{FOREIGN_REPORT_LIFETIME, RecordScope};
use wattle_sim::simulated_mesh::nodes::NodeSet;
use wattle_sim::sites::{OFFICE_NODES, RetailChain, TILLS};

use crate::common::*;

fn opened(seed: u64, shops: usize) -> RetailChain {
    let mut chain = RetailChain::new(seed, shops, |_| 0).unwrap();
    chain.open_shops();
    assert!(chain.wait_until_current(30 * SECOND).is_some());
    chain.run_for(15 * SECOND);
    chain
}

/// The number of connections between tills of different shops.
fn links_between_shops(chain: &RetailChain) -> usize {
    let mesh = &chain.mesh;
    let from = |till: usize| {
        let others = (till..mesh.len()).filter(|other| mesh.cell_of(*other) != mesh.cell_of(till));
        others.filter(|other| mesh.is_linked(till, *other)).count()
    };
    chain.tills().map(from).sum()
}

/// The number of nodes that a node knows.
fn known(chain: &RetailChain, number: usize) -> usize {
    chain.mesh.mesh_state(number).unwrap().everybody().count()
}

#[test]
fn a_till_costs_no_more_among_forty_shops_than_among_ten() {
    let [few, many] = [10, 40].map(|shops| {
        let mut chain = opened(1, shops);
        chain.deploy();
        assert!(chain.wait_until_current(60 * SECOND).is_some(), "{shops} shops");
        chain.run_for(10 * SECOND);
        let traffic = chain.traffic(20 * SECOND);
        assert!(chain.mesh.records_agree());
        assert_eq!((links_between_shops(&chain), known(&chain, 0)), (0, chain.mesh.len()));
        let most = |of: &dyn Fn(usize) -> usize| chain.tills().map(of).max().unwrap();
        assert_eq!(most(&|till| known(&chain, till)), OFFICE_NODES + TILLS);
        let mesh = &chain.mesh;
        // The length of its dump grows with every collection in the state of a node.
        let dump = |till| format!("{:?}{:?}", mesh.mesh_state(till), mesh.records(till)).len();
        [
            most(&|till| usize::try_from(traffic[till]).unwrap()),
            most(&|till| mesh.records_size(till).1),
            most(&|till| mesh.mesh_state(till).unwrap().peers().count()),
            most(&dump),
        ]
    });
    assert!(few.iter().zip(many).all(|(few, many)| many < 2 * few), "{few:?}, then {many:?}");
}

#[test]
fn shops_become_hubs_for_shared_work_and_stay_leaves_without_any() {
    let mut chain = opened(2, 3);
    let (till, app) = (OFFICE_NODES, chain.app.clone());
    let declare = |chain: &mut RetailChain, body| {
        assert!(chain.mesh.edit(till, RecordKey::App(app.name.clone()), body));
        chain.run_for(30 * SECOND);
        assert!(chain.mesh.records_agree());
    };

    let mut anywhere = app.clone();
    anywhere.components.values_mut().for_each(|spec| spec.on = Default::default());
    declare(&mut chain, RecordBody::of_app(anywhere));
    assert_eq!(chain.mesh.scope_of(till), Some(RecordScope::All));
    assert_eq!((known(&chain, till), links_between_shops(&chain)), (chain.mesh.len(), 6));

    for body in [RecordBody::of_app(app.clone()), RecordBody::Tombstone] {
        declare(&mut chain, body);
        assert_eq!((known(&chain, till), links_between_shops(&chain)), (OFFICE_NODES + TILLS, 0));
        assert_eq!(known(&chain, 0), chain.mesh.len());
    }
    chain.run_for(FOREIGN_REPORT_LIFETIME);
    let held = chain.mesh.records(till).unwrap();
    assert!(!held.iter().any(|record| held.is_foreign(record)));
    // It does not remember the other shops either.
    chain.mesh.kill(till);
    chain.mesh.start(till);
    chain.run_for(3 * SECOND);
    assert_eq!((known(&chain, till), links_between_shops(&chain)), (OFFICE_NODES + TILLS, 0));
}

#[test]
fn records_pass_through_the_shop_that_is_the_only_way_to_another() {
    // The tills of each shop join through the first till of the previous one.
    let door = |till: usize| ((till - OFFICE_NODES) / TILLS * TILLS + OFFICE_NODES) - TILLS;
    let mut chain = RetailChain::new(3, 4, door).unwrap();
    let (office, far) = (NodeSet::of(0..OFFICE_NODES), NodeSet::of(7..11));
    let blocks = [chain.mesh.block(office.clone(), far.clone()), chain.mesh.block(far, office)];
    chain.open_shops();
    chain.run_for(40 * SECOND);
    let key = put(&mut chain.mesh, 10, "from-the-last-shop");
    chain.run_for(10 * SECOND);
    assert_eq!(holders(&chain.mesh, &key), chain.mesh.len());
    assert!(chain.mesh.records_agree());
    assert_eq!(known(&chain, 0), chain.mesh.len(), "the office has all summaries");
    assert_eq!(known(&chain, 3), OFFICE_NODES + TILLS, "the first shop is not involved");

    blocks.into_iter().for_each(|block| chain.mesh.undo(block));
    chain.run_for(60 * SECOND);
    assert_eq!(links_between_shops(&chain), 0);
    assert!(chain.tills().all(|till| chain.mesh.scope_of(till) != Some(RecordScope::All)));
}

#[test]
fn without_an_office_the_oldest_cells_stay_hubs() {
    let mut chain = RetailChain::new(4, 8, |_| 0).unwrap();
    chain.app.components.retain(|_, spec| spec.per.is_some());
    chain.app.components.values_mut().for_each(|spec| spec.on = Default::default());
    let components = chain.app.components.clone();
    let app = App::new(chain.app.name.clone());
    chain.app = App { components, ..app };
    let key = RecordKey::App(chain.app.name.clone());
    assert!(chain.mesh.edit(0, key, RecordBody::of_app(chain.app.clone())));
    chain.open_shops();
    chain.run_for(40 * SECOND);
    let is_hub = |till: &usize| chain.mesh.scope_of(*till) == Some(RecordScope::All);
    assert_eq!(chain.tills().filter(is_hub).count(), 3 * TILLS);
    assert_eq!(known(&chain, 0), chain.mesh.len());
    assert!(chain.mesh.records_agree());
}
