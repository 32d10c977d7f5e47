//! Reports on a shared store before and after its declaration.

use wattle_contracts::consensus::Lineage;
use wattle_contracts::store_identity::Incarnation;
use wattle_mesh_core::stores::{Deletions, EpochDirectory};

use super::*;

fn books() -> StoreInstance {
    StoreInstance { store: "chain/books".parse().unwrap(), site: None }
}

#[test]
fn a_store_that_was_per_site_gives_the_sites_no_say_once_it_is_the_offices() {
    let app_with = |spec| {
        let mut app = App::new(books().store.app);
        app.providers.insert(books().store.name, spec);
        app
    };
    let plain = ProviderSpec::new(ProviderKind::KeyValue);
    let per_site = app_with(ProviderSpec { per: Some("cell".into()), ..plain.clone() });
    let mut app = app_with(ProviderSpec { on: labels(OFFICE).into_iter().collect(), ..plain });
    let update = Update::new("1".into(), per_site, AT, UpdatePolicy::default(), NOW);
    app.update = Some(Box::new(update));

    let rights = rights(&chain());
    assert!(rights.may_report_on(id(OFFICE), &books(), Some(&app)));
    assert!(!rights.may_report_on(id(LIAR), &books(), Some(&app)));
}

#[test]
fn only_its_own_site_or_a_central_one_ends_the_group_of_a_removed_store() {
    let lineage = Lineage { generation: 0, began: NOW.0, id: 1, parent: None };
    let event = |kind| StoreEvent { instance: books(), incarnation: Incarnation(0), kind };
    let current_after_end = |founder, writer| {
        let mut epochs = EpochDirectory::default();
        epochs.add(id(founder), event(StoreEventKind::Begun(lineage)));
        epochs.add(id(writer), event(StoreEventKind::Ended(lineage)));
        epochs.confined(&rights(&chain()), |_| None).of(&books(), &Deletions::default()).current()
    };

    assert_eq!(current_after_end(OFFICE, LIAR), Some(lineage));
    assert_eq!(current_after_end(OFFICE, OFFICE), None);
    assert_eq!(current_after_end(LIAR, LIAR), None);
}
