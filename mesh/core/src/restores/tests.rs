use std::collections::BTreeSet;

use proptest::prelude::*;
use wattle_contracts::id::Digest;
use wattle_contracts::store_identity::Incarnation;
use wattle_contracts::trust::UnixMillis;

use super::*;

fn instance() -> StoreInstance {
    StoreInstance { store: "chain/shop".parse().unwrap(), site: None }
}

fn files(is_migrated: bool) -> BTreeMap<String, String> {
    is_migrated.then(|| ("002.sql".into(), "harmful".into())).into_iter().collect()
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
            id,
            instance: instance(),
            incarnation: Incarnation(0),
            taken_at: UnixMillis(id),
            cause,
            files: files(self.data.is_migrated),
            files_after: files(next.is_migrated),
            data_after: Some(next.fingerprint()),
            digest: self.data.fingerprint(),
            size: 0,
        });
        self.snapshots.insert(id, std::mem::replace(&mut self.data, next));
    }

    fn preview(&self, order: &RestoreOrder) -> Result<RestorePreview, RestoreState> {
        let applied = files(self.data.is_migrated);
        let point = self.restores.target(order, &instance(), &applied, &self.points)?;
        Ok(point.preview(self.data.fingerprint(), Vec::new()))
    }

    fn order(&mut self, id: u64, action: RestoreAction, is_reachable: bool) {
        let mut order = RestoreOrder {
            store: instance().store,
            id,
            site: None,
            action,
            version: 2,
            files: files(true),
            confirmed: Vec::new(),
        };
        if is_reachable && let Ok(preview) = self.preview(&order) {
            self.shown.extend(&self.data.sales - &self.snapshots[&preview.point].sales);
            order.confirmed.push(preview.token);
        }
        self.travelling.push(order);
    }

    fn execute(&mut self, now: u64, leader: u8, crashes: bool) {
        let Some(order) = self.restores.open(&instance()).pop().cloned() else { return };
        let state = match self.preview(&order) {
            Ok(preview) if may_discard(&order, &preview, true) => {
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
            self.restores.reports.insert(NodeId::from_bytes([leader; 32]), (at, vec![report]));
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
                1 if !site.data.is_migrated && site.restores.check_run(&instance(), &files(true)).is_ok() => {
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
