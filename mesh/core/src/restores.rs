//! Decides when a site carries out the undo of a migration.
//!
//! An order names migration files, and says whether a store is to have them. The node that serves the store at a site
//! replaces its data with a [restore point](RestorePoint), but only if that discards nothing unseen: the app has not
//! written since, or the operator has confirmed a preview of exactly this data. The node decides that while writers wait.
//!
//! An order takes effect once. The replacement itself changes which files the store has, so a node that has crashed before
//! its report finds nothing left to do. After any node's report, no node of the site looks at the order again.
//!
//! Until then the site keeps the version of the app that fits its schema.
//!
//! Bounds: one order for each command of an operator, and one record of reports for each node.

mod points;

use std::collections::{BTreeMap, BTreeSet};

use wattle_contracts::id::{ComponentId, Labels, NodeId};
use wattle_contracts::record::{
    App, Hlc, Migration, Record, RecordKey, RestoreAction, RestoreOrder, RestorePreview,
    RestoreReport, RestoreReports, RestoreState, StoreInstance,
};

pub use self::points::{PointCause, RestorePoint};

/// The orders and reports among a node's records.
#[derive(Debug, Clone, Default)]
pub struct Restores {
    orders: BTreeMap<(u64, ComponentId), RestoreOrder>,
    reports: BTreeMap<NodeId, (Hlc, Vec<RestoreReport>)>,
}

/// The refusal to run or to declare migrations.
#[derive(Debug, thiserror::Error)]
#[error(
    "the migration {paths} was withdrawn: correct it, or bring it back with: wattle store restore {store} --undo"
)]
pub struct WithdrawnMigration {
    store: ComponentId,
    paths: String,
}

impl Restores {
    /// The orders and reports in `records`.
    pub fn of<'a>(records: impl IntoIterator<Item = &'a Record>) -> Self {
        let mut all = Self::default();
        for record in records {
            all.add(record);
        }
        all
    }

    /// These orders, without reports.
    pub fn of_orders(orders: &[RestoreOrder]) -> Self {
        let orders = orders.iter().map(|order| ((order.id, order.store.clone()), order.clone()));
        Self { orders: orders.collect(), reports: BTreeMap::new() }
    }

    /// Reads a record, and returns whether it is an order or a report.
    pub fn add(&mut self, record: &Record) -> bool {
        if let Some(order) = RestoreOrder::of(record) {
            self.orders.insert((order.id, order.store.clone()), order);
            return true;
        }
        let Some(reports) = RestoreReports::of(record) else { return false };
        self.reports.insert(record.version.writer, (record.version.at, reports.stores));
        true
    }

    /// Forgets the order of `key`, if there is one, because its record is gone.
    pub fn remove(&mut self, key: &RecordKey) {
        self.orders.retain(|_, order| order.to_record().0 != *key);
    }

    /// All orders, oldest first.
    pub fn orders(&self) -> impl DoubleEndedIterator<Item = &RestoreOrder> {
        self.orders.values()
    }

    /// The orders that count for `instance`, newest first. Without a site, they are those for all sites.
    pub fn standing(&self, instance: &StoreInstance) -> Vec<&RestoreOrder> {
        let mut standing: Vec<&RestoreOrder> = Vec::new();
        for order in self.orders().rev().filter(|order| order.covers(instance)) {
            if standing.iter().all(|later| later.files != order.files) {
                standing.push(order);
            }
        }
        standing
    }

    /// Those of them that `instance` has yet to carry out.
    pub fn open(&self, instance: &StoreInstance) -> Vec<&RestoreOrder> {
        let mut open = self.standing(instance);
        open.retain(|order| {
            order.action != RestoreAction::KeepData
                && !self.state(order, instance).is_some_and(RestoreState::is_done)
        });
        open
    }

    /// The state of `order` at `instance`. A report that it is done counts before any later one.
    pub fn state(&self, order: &RestoreOrder, instance: &StoreInstance) -> Option<&RestoreState> {
        let states = self.reports.values().filter_map(|(at, reports)| {
            let report = reports.iter().find(|report| report.instance == *instance)?;
            Some((report.states.get(&order.id)?, *at))
        });
        let rank = |state: &RestoreState| match state {
            RestoreState::NoStore => 0,
            RestoreState::Unconfirmed(_) | RestoreState::NoPoint | RestoreState::Failed(_) => 1,
            RestoreState::Unneeded => 2,
            RestoreState::Restored => 3,
        };
        states.max_by_key(|(state, at)| (rank(state), *at)).map(|(state, _)| state)
    }

    /// The reports of all nodes about `instance` as one.
    pub fn report(&self, instance: &StoreInstance) -> RestoreReport {
        let orders = self.orders().filter(|order| order.covers(instance));
        let states =
            orders.filter_map(|order| Some((order.id, self.state(order, instance)?.clone())));
        RestoreReport { instance: instance.clone(), states: states.collect() }
    }

    /// The instances about which any node has reported, with repetitions.
    pub fn reported(&self) -> impl Iterator<Item = &StoreInstance> {
        self.reports.values().flat_map(|(_, reports)| reports).map(|report| &report.instance)
    }

    /// The one of `points` to which `order` takes `instance`, whose databases have the migrations `applied`; or else the
    /// order's state.
    pub fn target<'p>(
        &self,
        order: &RestoreOrder,
        instance: &StoreInstance,
        applied: &BTreeMap<String, String>,
        points: &'p [RestorePoint],
    ) -> Result<&'p RestorePoint, RestoreState> {
        let is_wanted = order.action == RestoreAction::Reinstate;
        // A crash may have left only some of the databases restored.
        let is_as_ordered = if is_wanted {
            count_among(order, applied) == order.files.len()
        } else {
            !order.is_among(applied)
        };
        if order.action == RestoreAction::KeepData || is_as_ordered {
            return Err(RestoreState::Unneeded);
        }

        let fitting = points.iter().filter(|point| {
            point.instance == *instance
                && order.is_among(&point.files) == is_wanted
                && order.is_among(&point.files_after) != is_wanted
        });
        let has_gone_back = self.orders().any(|earlier| {
            earlier.covers(instance)
                && earlier.files == order.files
                && self.state(earlier, instance) == Some(&RestoreState::Restored)
        });
        // For the same reason, or after a failed version, a point may have some of the files.
        let wanted_files = if is_wanted { order.files.len() } else { 0 };
        match fitting
            .max_by_key(|point| (count_among(order, &point.files) == wanted_files, point.id))
        {
            Some(point) => Ok(point),
            // It never had the migrations, and runs them with the update.
            None if is_wanted && !has_gone_back => Err(RestoreState::Unneeded),
            None => Err(RestoreState::NoPoint),
        }
    }

    /// Whether the site of a node with `labels` must keep its version of `app`, because its data has yet to go back.
    pub fn holds_version(&self, app: &App, labels: &Labels) -> bool {
        self.awaited(app, labels) > 0
    }

    /// The number of orders that the site of a node with `labels` has to carry out before it may take the version `app`.
    pub fn awaited(&self, app: &App, labels: &Labels) -> usize {
        let count = |instance: &StoreInstance| {
            let open = self.open(instance).into_iter().filter(|order| fits(order, app));
            open.filter(|order| self.state(order, instance) != Some(&RestoreState::NoStore)).count()
        };
        self.instances(app, labels).iter().map(count).sum()
    }

    /// Whether the version `app` has migrations that are withdrawn at the site of a node with `labels`.
    pub fn is_withdrawn(&self, app: &App, labels: &Labels) -> bool {
        let instances = self.instances(app, labels);
        let mut orders = instances.iter().flat_map(|instance| self.standing(instance));
        orders.any(|order| order.action == RestoreAction::Withdraw && order.is_declared_by(app))
    }

    /// Checks that `instance` may be migrated to `files`.
    pub fn check_run(
        &self,
        instance: &StoreInstance,
        files: &BTreeMap<String, String>,
    ) -> Result<(), WithdrawnMigration> {
        let mut orders = self.standing(instance).into_iter();
        refuse(orders.find(|one| one.action == RestoreAction::Withdraw && one.is_among(files)))
    }

    /// Checks that the migrations which `app` declares for `store` may run at some site.
    pub fn check_declare(&self, store: &ComponentId, app: &App) -> Result<(), WithdrawnMigration> {
        let is_reinstated = |order: &RestoreOrder| {
            let mut later = self.orders().filter(|one| one.store == *store && one.id > order.id);
            later.any(|one| one.files == order.files && one.action == RestoreAction::Reinstate)
        };
        refuse(self.orders().filter(|order| order.store == *store && order.site.is_none()).find(
            |order| {
                order.action == RestoreAction::Withdraw
                    && order.is_declared_by(app)
                    && !is_reinstated(order)
            },
        ))
    }

    /// Whether the version `next` may differ from the migrations that the version `app` has for `store`.
    pub fn may_correct(&self, store: &ComponentId, app: &App, next: &App) -> bool {
        let mut orders =
            self.standing(&StoreInstance { store: store.clone(), site: None }).into_iter();
        orders.any(|order| {
            order.action != RestoreAction::Reinstate
                && order.is_declared_by(app)
                && !order.is_declared_by(next)
        })
    }

    /// The paths and checksums of the files that `instance` keeps in place of their corrections.
    pub fn kept_files(&self, instance: &StoreInstance) -> Vec<(String, String)> {
        let orders = self.standing(instance).into_iter();
        let kept = orders.filter(|order| order.action == RestoreAction::KeepData);
        kept.flat_map(|order| order.files.clone()).collect()
    }

    /// The per-site stores of `app` that have orders, as a node with `labels` uses them.
    fn instances(&self, app: &App, labels: &Labels) -> BTreeSet<StoreInstance> {
        let instance = |order: &RestoreOrder| {
            let per = app.providers.get(&order.store.name)?.per.as_deref()?;
            StoreInstance::of(order.store.clone(), Some(per), labels)
        };
        self.orders().filter(|order| order.store.app == app.name).filter_map(instance).collect()
    }
}

/// Whether `order` may discard what `preview` lists. No write may happen between the preview and the replacement.
///
/// Unless it `is_alone` among the [awaited](Restores::awaited) orders, it needs a confirmation: another one may keep the site
/// at a version that does not fit the restored data.
pub fn may_discard(order: &RestoreOrder, preview: &RestorePreview, is_alone: bool) -> bool {
    (is_alone && !preview.has_writes) || order.confirmed.contains(&preview.token)
}

/// Whether the `declared` version of the app fits the data that `order` leads to.
pub fn fits(order: &RestoreOrder, declared: &App) -> bool {
    order.is_declared_by(declared) == (order.action == RestoreAction::Reinstate)
}

/// The number of the migrations of `order` that `files` include.
fn count_among(order: &RestoreOrder, files: &BTreeMap<String, String>) -> usize {
    let known: BTreeSet<_> =
        files.iter().map(|(path, sum)| (Migration::place(path), sum)).collect();
    order.files.iter().filter(|(path, sum)| known.contains(&(Migration::place(path), *sum))).count()
}

fn refuse(order: Option<&RestoreOrder>) -> Result<(), WithdrawnMigration> {
    order.map_or(Ok(()), |order| {
        Err(WithdrawnMigration { store: order.store.clone(), paths: order.paths() })
    })
}

#[cfg(test)]
mod tests;
