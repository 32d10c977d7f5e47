use std::collections::BTreeSet;

use proptest::prelude::*;
use wattle_contracts::id::Digest;
use wattle_contracts::key::SigningKey;
use wattle_contracts::record::{
    ComponentSpec, Migrations, ProviderKind, ProviderSpec, RecordBody, RecordKey, RestoreReports,
    StoreSite,
};
use wattle_contracts::store_identity::Incarnation;
use wattle_contracts::trust::UnixMillis;

use super::*;
use crate::desired_state::DesiredState;
use crate::desired_state::tests::component;
use crate::reconciler::{ReconcileAction, ReplicaTable};

fn instance() -> StoreInstance {
    StoreInstance { store: "chain/shop".parse().unwrap(), site: None }
}

fn files(is_migrated: bool) -> BTreeMap<String, String> {
    is_migrated.then(|| ("002.sql".into(), "harmful".into())).into_iter().collect()
}

/// Files whose names are their checksums.
fn named(paths: &[&str]) -> BTreeMap<String, String> {
    paths.iter().map(|path| ((*path).into(), (*path).into())).collect()
}

/// A version whose stores `shop` and `stock` have these migrations.
fn version(shop: &[&str], stock: &[&str]) -> App {
    let mut app = App::new(instance().store.app);
    for (name, paths) in [("shop", shop), ("stock", stock)] {
        let mut spec = ProviderSpec::new(ProviderKind::embedded("wattle:sql").unwrap());
        spec.migrations = Some(Migrations { digest: Digest::of(&[]), files: named(paths) });
        app.providers.insert(name.parse().unwrap(), spec);
    }
    app
}

fn reverted() -> App {
    version(&[], &[])
}

fn order(id: u64, action: RestoreAction, files: BTreeMap<String, String>) -> RestoreOrder {
    let store = instance().store;
    RestoreOrder {
        id,
        together: [store.name.clone()].into(),
        incarnation: Incarnation(0),
        site: None,
        action,
        version: 2,
        successors: BTreeSet::new(),
        reverts_to: None,
        added: [(store.name.clone(), files.clone())].into(),
        store,
        files,
        confirmed: Vec::new(),
    }
}

fn point(id: u64, cause: PointCause, before: &[&str], after: &[&str]) -> RestorePoint {
    RestorePoint {
        id,
        instance: instance(),
        incarnation: Incarnation(0),
        taken_at: UnixMillis(id),
        cause,
        files: named(before),
        files_after: named(after),
        data_after: None,
        digest: Digest::of(&[]),
        size: 0,
        unfinished: None,
        returns_to: None,
        order: None,
        failure: None,
    }
}

fn cell(name: &str) -> Labels {
    [("cell".into(), name.into())].into()
}

fn at(name: &str) -> StoreInstance {
    StoreInstance { site: StoreSite::of("cell", &cell(name)), ..instance() }
}

#[derive(Debug, Clone, Default)]
struct Data {
    sales: BTreeSet<u64>,
    is_migrated: bool,
}

impl Data {
    fn fingerprint(&self) -> Digest {
        Digest::of(format!("{self:?}").as_bytes())
    }
}

/// One site, and the operator who sends it orders.
#[derive(Default)]
struct Site {
    restores: Restores,
    data: Data,
    points: Vec<RestorePoint>,
    snapshots: BTreeMap<u64, Data>,
    /// The orders on their way, which may overtake each other.
    travelling: Vec<RestoreOrder>,
    /// The sales that a preview has listed as discarded.
    shown: BTreeSet<u64>,
    executed: BTreeSet<u64>,
}

impl Site {
    fn change(&mut self, id: u64, cause: PointCause, next: Data) {
        self.points.push(RestorePoint {
            files: files(self.data.is_migrated),
            files_after: files(next.is_migrated),
            data_after: Some(next.fingerprint()),
            digest: self.data.fingerprint(),
            ..point(id, cause, &[], &[])
        });
        self.snapshots.insert(id, std::mem::replace(&mut self.data, next));
    }

    fn preview(&self, order: &RestoreOrder) -> Result<RestorePreview, RestoreState> {
        let applied = files(self.data.is_migrated);
        let point =
            self.restores.target(order, &instance(), (&applied, &reverted()), &self.points)?;
        Ok(point.preview(self.data.fingerprint(), Vec::new(), false))
    }

    fn order(&mut self, id: u64, action: RestoreAction, is_reachable: bool) {
        let mut order = order(id, action, files(true));
        if is_reachable && let Ok(preview) = self.preview(&order) {
            self.shown.extend(&self.data.sales - &self.snapshots[&preview.point].sales);
            order.confirmed.push(preview.token);
        }
        self.travelling.push(order);
    }

    fn execute(&mut self, now: u64, leader: u8, crashes: bool) {
        let Some(order) = self.restores.open(&instance()).pop().cloned() else { return };
        let state = match self.preview(&order) {
            Ok(preview) if may_discard(&order, &preview) => {
                assert!(self.executed.insert(order.id), "an order was executed twice");
                self.change(now, PointCause::Order, self.snapshots[&preview.point].clone());
                assert_eq!(self.data.is_migrated, order.action == RestoreAction::Reinstate);
                RestoreState::Restored
            }
            Ok(preview) => RestoreState::Unconfirmed(preview),
            Err(state) => state,
        };
        if !crashes {
            let mut report = self.restores.report(&instance());
            report.states.insert(order.id, state);
            let at = Hlc { millis: now, counter: 0 };
            self.restores
                .reports
                .entry(instance())
                .or_default()
                .insert(NodeId::from_bytes([leader; 32]), (at, report));
        }
    }
}

proptest! {
    #[test]
    fn an_order_runs_once_and_discards_no_sale_that_nobody_was_shown(
        steps in prop::collection::vec((0..10_u8, 0..3_u8, any::<bool>()), 0..120),
    ) {
        let mut site = Site::default();
        let mut sold = BTreeSet::new();
        for ((step, pick, flag), now) in steps.into_iter().zip(1..) {
            match step {
                0 => {
                    site.data.sales.insert(now);
                    sold.insert(now);
                }
                1 if !site.data.is_migrated && site.restores.check_run(&instance(), &files(true), &reverted()).is_ok() => {
                    site.change(now, PointCause::Migration, Data { is_migrated: true, ..site.data.clone() });
                }
                2 => site.order(now, RestoreAction::Withdraw, flag),
                3 => site.order(now, RestoreAction::Reinstate, flag),
                4 | 5 if !site.travelling.is_empty() => {
                    let order = site.travelling.remove(usize::from(pick) % site.travelling.len());
                    site.restores.orders.insert((order.id, order.store.clone()), order);
                }
                6 if flag && pick == 0 => drop(site.points.pop()),
                _ => site.execute(now, pick, flag),
            }
            prop_assert!((&sold - &site.data.sales).is_subset(&site.shown));
        }
    }
}

#[test]
fn points_are_limited_by_cause_and_outlast_their_time_for_an_open_order() {
    let mut site = Site::default();
    site.change(1, PointCause::Migration, Data::default());
    (2..=7).for_each(|id| site.change(id, PointCause::Restore, Data::default()));
    let obsolete = |days: u64, has_open_order| -> Vec<u64> {
        let now = UnixMillis(days * 86_400_000);
        let all = site.points.iter();
        all.filter(|one| one.is_obsolete(&site.points, now, has_open_order))
            .map(|one| one.id)
            .collect()
    };
    assert_eq!(obsolete(29, false), [2]);
    assert_eq!(obsolete(31, true), [2]);
    assert_eq!(obsolete(31, false).len(), 7);
}

#[test]
fn the_stores_of_one_command_count_together_and_one_changed_file_corrects_them() {
    let mut shop = order(1, RestoreAction::Withdraw, named(&["2a"]));
    shop.together.insert("stock".parse().unwrap());
    shop.added.insert("stock".parse().unwrap(), named(&["5a"]));
    let stock = RestoreOrder {
        store: "chain/stock".parse().unwrap(),
        files: named(&["5a"]),
        ..shop.clone()
    };
    assert!(Restores::of_orders(std::slice::from_ref(&shop), &[]).open(&instance()).is_empty());

    let restores = Restores::of_orders(&[shop.clone(), stock], &[]);
    assert_eq!(restores.groups(&reverted(), &cell("hq"))[0].members.len(), 2);
    restores.check_declare(&shop.store, &version(&["2a"], &["5a"])).unwrap_err();
    restores.check_run(&instance(), &shop.files, &reverted()).unwrap_err();

    let corrected = version(&["2a"], &["5b"]);
    restores.check_declare(&shop.store, &corrected).unwrap();
    restores.check_run(&instance(), &shop.files, &corrected).unwrap();
}

#[test]
fn a_withdrawal_leaves_none_of_its_files_even_if_they_ran_one_by_one() {
    let order = order(9, RestoreAction::Withdraw, named(&["3", "4"]));
    let points = [
        point(1, PointCause::Migration, &[], &["3"]),
        point(2, PointCause::Migration, &["3"], &["3", "4"]),
    ];
    let target = |applied: &[&str], points: &[RestorePoint]| {
        Restores::default()
            .target(&order, &instance(), (&named(applied), &reverted()), points)
            .map(|point| point.id)
    };

    assert_eq!(target(&["3", "4"], &points), Ok(1));
    assert_eq!(target(&["3"], &points[..1]), Ok(1));
    assert_eq!(target(&["3", "4"], &points[1..]), Err(RestoreState::NoPoint));
}

#[test]
fn an_undo_skips_the_mixture_that_an_interrupted_restore_has_left() {
    let source = Digest::of(b"earlier");
    for cause in [PointCause::Restore, PointCause::Order] {
        let mut points = vec![point(1, cause, &["2"], &[])];
        assert_eq!(RestorePoint::next_cause(&points, cause, source, None), cause);

        points[0].unfinished = Some(source);
        assert_eq!(
            RestorePoint::next_cause(&points, cause, Digest::of(b"undo"), Some(1)),
            PointCause::Partial
        );
        points.push(point(2, RestorePoint::next_cause(&points, cause, source, None), &["2"], &[]));
        assert_eq!(RestorePoint::before_last_restore(&points), points.first());
        let undo = order(3, RestoreAction::Reinstate, named(&["2"]));
        assert_eq!(
            Restores::default().target(&undo, &instance(), (&named(&[]), &reverted()), &points),
            Ok(&points[0])
        );

        // The repetition has finished.
        assert_eq!(RestorePoint::next_cause(&points, cause, source, None), cause);
    }
}

#[test]
fn messages_are_sent_again_only_after_a_preview_that_says_so() {
    let data = Digest::of(b"unchanged");
    let point =
        RestorePoint { data_after: Some(data), ..point(1, PointCause::Migration, &[], &["2"]) };
    let [quiet, resending] = [false, true].map(|resends| point.preview(data, Vec::new(), resends));
    let mut order = order(2, RestoreAction::Withdraw, named(&["2"]));
    assert!(may_discard(&order, &quiet));

    order.confirmed.push(quiet.token);
    assert!(!may_discard(&order, &resending));
    order.confirmed.push(resending.token);
    assert!(may_discard(&order, &resending));
}

#[test]
fn an_order_ends_with_its_store_or_with_an_undo_of_an_earlier_version() {
    let orders = [order(1, RestoreAction::Withdraw, named(&["2"]))];
    let deletion =
        StoreDeletion { store: instance().store, site: at("north").site, next: Incarnation(1) };
    let restores = Restores::of_orders(&orders, &[deletion]);
    assert!(restores.open(&at("north")).is_empty());
    assert_eq!(restores.open(&at("south")).len(), 1);

    let orders = [
        RestoreOrder { version: 3, ..order(1, RestoreAction::Reinstate, named(&["3"])) },
        order(2, RestoreAction::Withdraw, named(&["2"])),
    ];
    assert_eq!(Restores::of_orders(&orders, &[]).open(&instance()), [&orders[1]]);
}

#[test]
fn only_a_site_reports_for_its_store_and_only_the_home_for_a_shared_one() {
    let keys = [1, 2].map(|seed| SigningKey::from_seed([seed; 32]).unwrap());
    let [ship, south] = keys.each_ref().map(|key| NodeId::from_bytes(key.public()));
    let signer =
        |node| Some(Signer { node, labels: cell(if node == ship { "ship" } else { "south" }) });
    let mut app = reverted();
    app.providers.values_mut().for_each(|spec| spec.node = Some(ship));
    let declared = Record::sign(
        &keys[0],
        RecordKey::App(app.name.clone()),
        Hlc::default(),
        RecordBody::of_app(app.clone()),
    )
    .unwrap();

    for instance in [at("ship"), instance()] {
        let report = |key, about, state| {
            let report = RestoreReport {
                instance: instance.clone(),
                states: [(1, state)].into(),
                warnings: None,
            };
            let body = RestoreReports { stores: vec![report] }.to_body();
            Record::sign(key, RestoreReports::key(about), Hlc::default(), body)
        };
        let mut restores =
            Restores::of_orders(&[order(1, RestoreAction::Withdraw, files(true))], &[]);
        for record in [
            report(&keys[0], ship, RestoreState::NoPoint),
            report(&keys[1], south, RestoreState::Restored),
            report(&keys[1], ship, RestoreState::Restored),
        ] {
            restores.add_reports(&record.unwrap(), signer, |_| Some(&declared));
        }
        assert_eq!(restores.report(&instance).states[&1], RestoreState::NoPoint);

        let spec = &app.providers[&instance.store.name];
        assert!(may_have_served(&instance, spec, &signer(ship).unwrap(), &cell("hq")));
        assert!(!may_have_served(&instance, spec, &signer(south).unwrap(), &cell("hq")));
    }
}

#[test]
fn a_restore_that_was_undone_never_hides_the_point_of_a_migration() {
    let mut points = vec![
        point(1, PointCause::Migration, &[], &["2"]),
        point(2, PointCause::Restore, &[], &[]),
        point(3, PointCause::Migration, &[], &["2"]),
        RestorePoint { returns_to: Some(2), ..point(4, PointCause::Restore, &[], &[]) },
    ];
    points.extend((5..10).map(|id| point(id, PointCause::Restore, &[], &[])));
    assert!(points.iter().all(|one| !one.is_obsolete(&points, UnixMillis(10), false)));

    let order = order(10, RestoreAction::Withdraw, named(&["2"]));
    let found =
        Restores::default().target(&order, &instance(), (&order.files, &reverted()), &points);
    assert_eq!(found, Ok(&points[0]));
}

#[test]
fn the_correction_of_a_version_admits_the_unchanged_files_of_its_undone_successor() {
    let store = instance().store;
    let third = RestoreOrder { version: 3, ..order(1, RestoreAction::Withdraw, named(&["3"])) };
    let second = RestoreOrder {
        successors: [3].into(),
        ..order(2, RestoreAction::Withdraw, named(&["2a"]))
    };
    let original = version(&["2a", "3"], &[]);
    let corrected = version(&["2b", "3"], &[]);
    let mut orders = vec![third, second];

    let restores = Restores::of_orders(&orders, &[]);
    restores.check_declare(&store, &original).unwrap_err();
    restores.check_declare(&store, &corrected).unwrap();
    restores.check_run(&instance(), &named(&["2b", "3"]), &corrected).unwrap();
    assert!(restores.may_correct(&store, &original, &corrected));
    assert!(!restores.is_withdrawn(&corrected, &cell("hq")));

    // Bringing version 2 back does not bring version 3 back.
    orders.push(order(3, RestoreAction::Reinstate, named(&["2a"])));
    let restores = Restores::of_orders(&orders, &[]);
    restores.check_declare(&store, &version(&["2a"], &[])).unwrap();
    restores.check_declare(&store, &original).unwrap_err();
}

/// `app` with a component `web` that has this `code`.
fn with_code(mut app: App, code: u8) -> App {
    let spec = ComponentSpec { digest: Digest::of(&[code]), ..component() };
    app.components.insert("web".parse().unwrap(), spec);
    app
}

#[test]
fn a_restore_waits_only_for_the_changed_parts_of_its_own_site() {
    let mut withdrawn = with_code(version(&["2"], &[]), 2);
    let mut next = with_code(reverted(), 1);
    for (app, code) in [(&mut withdrawn, 2), (&mut next, 1)] {
        let printer = ComponentSpec { per: Some("cell".into()), ..component() };
        let till = ComponentSpec { digest: Digest::of(&[code]), ..printer.clone() };
        app.components.insert("printer".parse().unwrap(), printer);
        app.components.insert("till".parse().unwrap(), till);
    }

    let checked = |instance| -> Vec<String> {
        let parts = parts_to_check(&next, Some(&withdrawn), &instance);
        parts.iter().map(|(name, _)| name.to_string()).collect()
    };
    assert_eq!(checked(at("ship")), ["till"]);
    assert_eq!(checked(instance()), ["web", "shop"]);
}

#[test]
fn only_withdrawn_code_stops_before_its_replacement_and_only_once_its_data_goes() {
    let web: ComponentId = "chain/web".parse().unwrap();
    let mut code = WithdrawnCode::default();
    let mut stops = |serving: &App, declared: &App, state| {
        let key = SigningKey::from_seed([1; 32]).unwrap();
        let body = RecordBody::of_app(declared.clone());
        let record =
            Record::sign(&key, RecordKey::App(web.app.clone()), Hlc::default(), body).unwrap();
        let mut replicas = ReplicaTable::default();
        replicas.serving.insert(web.clone(), serving.components[&web.name].clone().into());

        let mut restores =
            Restores::of_orders(&[order(1, RestoreAction::Withdraw, named(&["2"]))], &[]);
        let report =
            RestoreReport { instance: instance(), states: [(1, state)].into(), warnings: None };
        restores
            .reports
            .insert(instance(), [(record.version.writer, (Hlc::default(), report))].into());
        code.stops(&DesiredState::new([&record]), &replicas, &restores)
    };

    let withdrawn = with_code(version(&["2"], &[]), 2);
    let revert = with_code(reverted(), 1);
    assert_eq!(stops(&withdrawn, &withdrawn, RestoreState::Paused), []);
    assert_eq!(stops(&withdrawn, &revert, RestoreState::NoPoint), []);
    assert_eq!(
        stops(&withdrawn, &revert, RestoreState::Restored),
        [ReconcileAction::Stop(web.clone())]
    );
    assert_eq!(stops(&revert, &revert, RestoreState::Restored), []);
    assert_eq!(stops(&revert, &with_code(reverted(), 3), RestoreState::Restored), []);
}

#[test]
fn the_reruns_of_a_migration_displace_only_each_other() {
    let mut points = vec![
        point(1, PointCause::Migration, &[], &["1"]),
        point(2, PointCause::Migration, &["1"], &["1", "2"]),
    ];
    for id in [10, 20, 30, 40, 50, 60] {
        points.push(point(id, PointCause::Restore, &[], &[]));
        points.push(point(id + 1, PointCause::Migration, &["1"], &["1", "2"]));
        points.push(RestorePoint {
            returns_to: Some(id),
            ..point(id + 2, PointCause::Restore, &[], &[])
        });
    }
    let obsolete = points.iter().filter(|one| one.is_obsolete(&points, UnixMillis(99), false));
    assert_eq!(obsolete.map(|one| one.id).collect::<Vec<_>>(), [11]);
}

#[test]
fn the_data_tells_which_run_of_a_migration_it_descends_from() {
    let mut points = vec![
        point(1_500, PointCause::Migration, &[], &["2"]),
        point(5_100, PointCause::Restore, &["2"], &[]),
        point(5_500, PointCause::Migration, &[], &["2"]),
    ];
    points.extend((9_000..9_005).map(|id| point(id, PointCause::Restore, &["2"], &["2"])));
    assert!(points.iter().all(|one| !one.is_obsolete(&points, UnixMillis(9_999), false)));

    let order = order(1, RestoreAction::Withdraw, named(&["2"]));
    for (applied, expected) in [(1_000, 1_500), (5_000, 5_500), (99_000, 5_500)] {
        let own =
            RestorePoint::without_other_runs(&points, &[("2".into(), UnixMillis(applied))].into());
        let found =
            Restores::default().target(&order, &instance(), (&order.files, &reverted()), &own);
        assert_eq!(found.unwrap().id, expected);
    }
}

#[test]
fn the_point_of_a_reinstatement_counts_only_for_the_reinstated_version() {
    let orders = [
        order(1, RestoreAction::Withdraw, named(&["2"])),
        order(2, RestoreAction::Reinstate, named(&["2"])),
    ];
    let points = [
        point(1, PointCause::Migration, &[], &["2"]),
        point(2, PointCause::Migration, &["2"], &["2", "3"]),
        RestorePoint { order: Some(1), ..point(3, PointCause::Order, &["2", "3"], &[]) },
        RestorePoint { order: Some(2), ..point(4, PointCause::Order, &[], &["2", "3"]) },
    ];
    for (file, expected) in [("2", 4), ("3", 2)] {
        let order = order(9, RestoreAction::Withdraw, named(&[file]));
        let found = Restores::of_orders(&orders, &[]).target(
            &order,
            &instance(),
            (&named(&["2", "3"]), &reverted()),
            &points,
        );
        assert_eq!(found.unwrap().id, expected);
    }
}

#[test]
fn the_restore_of_a_shared_store_stops_no_site_that_does_not_use_it() {
    let mut app = with_code(version(&["2"], &[]), 2);
    assert!(concerns(&instance(), &app, &cell("north")));

    app.components.values_mut().for_each(|spec| spec.per = Some("cell".into()));
    assert!(!concerns(&instance(), &app, &cell("north")));
    assert!(concerns(&at("north"), &app, &cell("north")));
}
