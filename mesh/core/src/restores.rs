//! Decides when a site carries out the undo of a migration.
//!
//! An order names migration files, and says whether a store is to have them. The node that serves the store at a site
//! replaces its data with a [restore point](RestorePoint), but only if that discards nothing unseen: the app has not
//! written since, or the operator has confirmed a preview of exactly this data. The node decides that while writers wait.
//!
//! An order takes effect once. The replacement itself changes which files the store has, so a node that has crashed before
//! its report finds nothing left to do. After any node's report, no node of the site looks at the order again.
//!
//! Until then the site keeps the version of the app that fits its schema, so its stores are restored [together](RestoreGroup).
//! They wait until the next version [can start](Startability), since the withdrawn one [stops](WithdrawnCode) with the restore.
//!
//! Bounds: one order for each command of an operator, and one record of reports for each node.

mod group;
mod points;
mod start_check;
mod trust;
mod withdrawn_code;

use std::collections::{BTreeMap, BTreeSet};

use wattle_contracts::id::{ComponentId, Labels, LocalName, NodeId};
use wattle_contracts::record::{
    App, Hlc, Migration, Record, RestoreAction, RestoreOrder, RestorePreview, RestoreReport,
    RestoreState, RestoreWarning, StoreDeletion, StoreInstance,
};

pub use self::group::{Readiness, RestoreGroup};
pub use self::points::{PointCause, RestorePoint};
pub use self::start_check::{Startability, parts_to_check};
pub use self::trust::{Signer, may_have_served};
pub use self::withdrawn_code::WithdrawnCode;
use crate::desired_state::Target;
use crate::stores::Deletions;

/// Maximum number of commands whose orders a declaration names.
const MAX_EXPECTED: usize = 16;

/// The orders and reports among a node's records.
#[derive(Debug, Clone, Default)]
pub struct Restores {
    orders: BTreeMap<(u64, ComponentId), RestoreOrder>,
    deletions: Deletions,
    /// The reports that count, by their writers.
    reports: BTreeMap<StoreInstance, BTreeMap<NodeId, (Hlc, RestoreReport)>>,
}

/// The refusal to run or to declare migrations.
#[derive(Debug, thiserror::Error)]
#[error(
    "the migration {paths} was withdrawn: correct it, or bring it back with: wattle store restore {store} {scope} --before-version {version} --undo"
)]
pub struct WithdrawnMigration {
    store: ComponentId,
    scope: String,
    version: u64,
    paths: String,
    /// Whether the data that has them is about to be reinstated.
    pub is_temporary: bool,
}

impl Restores {
    /// The orders in `records`, without [reports](Self::add_reports).
    pub fn of<'a>(records: impl IntoIterator<Item = &'a Record>) -> Self {
        let mut orders = Vec::new();
        let mut deletions = Vec::new();
        for record in records {
            orders.extend(RestoreOrder::of(record));
            deletions.extend(StoreDeletion::of(&record.key));
        }
        Self::of_orders(&orders, &deletions)
    }

    /// These orders, without reports. Those of one command count once they are all there.
    pub fn of_orders(orders: &[RestoreOrder], deletions: &[StoreDeletion]) -> Self {
        let known: BTreeSet<_> =
            orders.iter().map(|one| (one.id, &one.store.app, &one.store.name)).collect();
        let complete = orders.iter().filter(|order| {
            order.together.iter().all(|name| known.contains(&(order.id, &order.store.app, name)))
        });
        Self {
            orders: complete
                .map(|order| ((order.id, order.store.clone()), order.clone()))
                .collect(),
            deletions: deletions.to_vec().into(),
            reports: BTreeMap::new(),
        }
    }

    /// All orders, oldest first.
    pub fn orders(&self) -> impl DoubleEndedIterator<Item = &RestoreOrder> {
        self.orders.values()
    }

    /// The deletions of stores, which end their orders.
    pub fn deletions(&self) -> &Deletions {
        &self.deletions
    }

    /// The orders that were given to `instance` since it was last deleted, oldest first.
    pub fn given_to(&self, instance: &StoreInstance) -> Vec<&RestoreOrder> {
        let incarnation = self.deletions.incarnation(instance);
        self.orders()
            .filter(|order| order.covers(instance) && order.incarnation >= incarnation)
            .collect()
    }

    /// The orders that count for `instance`, newest first. Without a site, they are those for all sites.
    pub fn standing(&self, instance: &StoreInstance) -> Vec<&RestoreOrder> {
        let given = self.given_to(instance);
        let stands = |order: &&RestoreOrder| {
            !given.iter().any(|other| supersedes(other, order)) && !is_included(order, &given)
        };
        given.iter().rev().copied().filter(stands).collect()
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
        let states = self
            .reports_on(instance)
            .filter_map(|(at, report)| Some((report.states.get(&order.id)?, *at)));
        let rank = |state: &RestoreState| match state {
            RestoreState::NoStore => 0,
            RestoreState::Unneeded => 2,
            RestoreState::Restored => 3,
            _ => 1,
        };
        states.max_by_key(|(state, at)| (rank(state), *at)).map(|(state, _)| state)
    }

    /// The reports of all nodes about `instance` as one.
    pub fn report(&self, instance: &StoreInstance) -> RestoreReport {
        let orders = self.given_to(instance).into_iter();
        let states =
            orders.filter_map(|order| Some((order.id, self.state(order, instance)?.clone())));
        let findings = self
            .reports_on(instance)
            .filter_map(|(at, report)| Some((at, report.warnings.as_ref()?)));
        let warnings = findings.max_by_key(|(at, _)| **at).map(|(_, warnings)| warnings.clone());
        RestoreReport { instance: instance.clone(), states: states.collect(), warnings }
    }

    /// Whether any node has a warning about `instance` on record, which may be outdated.
    pub fn has_warnings(&self, instance: &StoreInstance) -> bool {
        self.reports_on(instance)
            .any(|(_, report)| report.warnings.iter().any(|all| !all.is_empty()))
    }

    /// The instances about which any node has reported.
    pub fn reported(&self) -> impl Iterator<Item = &StoreInstance> {
        self.reports.keys()
    }

    /// The one of `points` to which `order` takes `instance`, whose databases have the migrations `applied`; or else the
    /// order's state. `declared` is the app's newest version.
    pub fn target<'p>(
        &self,
        order: &RestoreOrder,
        instance: &StoreInstance,
        (applied, declared): (&BTreeMap<String, String>, &App),
        points: &'p [RestorePoint],
    ) -> Result<&'p RestorePoint, RestoreState> {
        let count = |files: &BTreeMap<String, String>| {
            order.files.iter().filter(|file| Migration::is_among(*file, files)).count()
        };
        let mut whole = RestorePoint::ancestors(points, instance);
        whole.retain(|point| !self.is_of_other_version(point, order, declared));
        let whole = whole.into_iter();

        // After a crash or a failed version, a store may have only some of the files.
        let found = match order.action {
            RestoreAction::Withdraw if has_withdrawn(order, applied, declared) => whole
                .filter(|point| {
                    !has_withdrawn(order, &point.files, declared)
                        && has_withdrawn(order, &point.files_after, declared)
                })
                .max_by_key(|point| point.id),
            RestoreAction::Reinstate if count(applied) < order.files.len() => {
                let withdrawals =
                    whole.filter(|point| count(&point.files) > count(&point.files_after));
                match withdrawals.max_by_key(|point| point.id) {
                    Some(point) if count(&point.files) > count(applied) => Some(point),
                    None if self.has_withdrawn_data(order, instance) => None,
                    // It never had the missing migrations, and runs them with the update.
                    _ => return Err(RestoreState::Unneeded),
                }
            }
            _ => return Err(RestoreState::Unneeded),
        };
        found.ok_or(RestoreState::NoPoint)?.usable()
    }

    /// The withdrawals that `instance` has carried out.
    pub fn withdrawals(&self, instance: &StoreInstance) -> Vec<&RestoreOrder> {
        let mut done = self.standing(instance);
        done.retain(|order| {
            order.action == RestoreAction::Withdraw
                && self.state(order, instance).is_some_and(RestoreState::is_done)
        });
        done
    }

    /// A warning for each of those whose migrations are `applied` again.
    pub fn returned(
        &self,
        instance: &StoreInstance,
        applied: &BTreeMap<String, String>,
        declared: &App,
    ) -> Vec<RestoreWarning> {
        let orders = self.withdrawals(instance).into_iter();
        let returned = orders.filter(|order| has_withdrawn(order, applied, declared));
        returned.map(|order| RestoreWarning::Returned { version: order.version }).collect()
    }

    /// Whether the site of a node with `labels` must keep its version instead of `app`, because its data is not restored yet.
    pub fn holds_version(&self, app: &App, labels: &Labels) -> bool {
        let instances = self.instances(app, labels);
        instances.iter().filter(|instance| instance.site.is_some()).any(|instance| {
            let mut open = self.open(instance).into_iter();
            open.any(|order| {
                fits(order, app) && self.state(order, instance) != Some(&RestoreState::NoStore)
            })
        })
    }

    /// The ids of the last orders whose data the version `app` fits, for its declaration.
    pub fn expected_by(&self, app: &App) -> BTreeSet<u64> {
        let expected = self.orders().filter(|order| {
            order.store.app == app.name
                && order.action != RestoreAction::KeepData
                && fits(order, app)
        });
        let ids: BTreeSet<u64> = expected.map(|order| order.id).collect();
        ids.into_iter().rev().take(MAX_EXPECTED).collect()
    }

    /// Whether the declaration of `app` names an order that has not arrived.
    pub fn lacks_order(&self, app: &App) -> bool {
        let plan = app.update.as_ref().and_then(|update| update.sites.as_ref());
        let is_known =
            |id: &u64| self.orders().any(|order| order.id == *id && order.store.app == app.name);
        plan.is_some_and(|plan| !plan.restores.iter().all(is_known))
    }

    /// Whether the data of a node with `labels` has lost migrations of the version `app`, or is just losing them.
    pub fn has_undone(&self, app: &App, labels: &Labels) -> bool {
        let has_acted = |state: &RestoreState| state.is_done() || *state == RestoreState::Paused;
        let instances = self.instances(app, labels);
        instances.iter().filter(|instance| concerns(instance, app, labels)).any(|instance| {
            self.standing(instance).into_iter().any(|order| {
                order.action == RestoreAction::Withdraw
                    && order.is_declared_by(app)
                    && self.state(order, instance).is_some_and(has_acted)
            })
        })
    }

    /// Whether the version `app` has migrations that are withdrawn at the site of a node with `labels`.
    pub fn is_withdrawn(&self, app: &App, labels: &Labels) -> bool {
        let instances = self.instances(app, labels);
        let mut orders = instances.iter().flat_map(|instance| self.standing(instance));
        orders.any(|order| order.action == RestoreAction::Withdraw && order.is_declared_by(app))
    }

    /// Checks that `instance` may be migrated to `files`. `declared` is the app's newest version.
    pub fn check_run(
        &self,
        instance: &StoreInstance,
        files: &BTreeMap<String, String>,
        declared: &App,
    ) -> Result<(), WithdrawnMigration> {
        // Migrations that ran anew would pass for the data that is about to be reinstated.
        let is_awaited = |order: &RestoreOrder| {
            self.has_withdrawn_data(order, instance)
                && !self.state(order, instance).is_some_and(RestoreState::is_done)
                && fits(order, declared)
                && order.files.iter().any(|file| Migration::is_among(file, files))
        };
        refuse(self.standing(instance).into_iter().find(|order| match order.action {
            RestoreAction::Withdraw => has_withdrawn(order, files, declared),
            RestoreAction::Reinstate => is_awaited(order),
            RestoreAction::KeepData => false,
        }))
    }

    /// Checks that the migrations which `app` declares for `store` may run at some site.
    pub fn check_declare(&self, store: &ComponentId, app: &App) -> Result<(), WithdrawnMigration> {
        refuse(self.forbidding(store, app))
    }

    /// The order that has withdrawn the version `app` from `store` at all sites.
    pub fn forbidding(&self, store: &ComponentId, app: &App) -> Option<&RestoreOrder> {
        let is_reinstated = |order: &RestoreOrder| {
            let mut later =
                self.orders().filter(|one| one.store.app == store.app && one.id > order.id);
            later.any(|one| one.added == order.added && one.action == RestoreAction::Reinstate)
        };
        let everywhere = StoreInstance { store: store.clone(), site: None };
        let given = self.given_to(&everywhere);
        given.iter().copied().find(|order| {
            order.action == RestoreAction::Withdraw
                && order.is_declared_by(app)
                && !is_reinstated(order)
                && !is_included(order, &given)
        })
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

    fn reports_on(
        &self,
        instance: &StoreInstance,
    ) -> impl Iterator<Item = &(Hlc, RestoreReport)> + use<'_> {
        self.reports.get(instance).into_iter().flat_map(BTreeMap::values)
    }

    /// Whether `point` was taken for the order of another version, and so has other data than `order` asks for.
    fn is_of_other_version(
        &self,
        point: &RestorePoint,
        order: &RestoreOrder,
        declared: &App,
    ) -> bool {
        let Some(id) = point.order else { return false };
        let cause = self.orders.get(&(id, order.store.clone()));
        if order.action == RestoreAction::Withdraw {
            // Before the reinstatement of an earlier version, the data lacked more than these files.
            return cause.is_none_or(|cause| !has_withdrawn(order, &cause.files, declared));
        }

        // The undo of a correction or of a successor may have taken the same files from this store.
        cause.is_some_and(|cause| {
            cause.action == RestoreAction::Withdraw
                && cause.added != order.added
                && !cause.successors.contains(&order.version)
        })
    }

    /// Whether an order about the migrations of `order` has replaced the data of `instance`.
    fn has_withdrawn_data(&self, order: &RestoreOrder, instance: &StoreInstance) -> bool {
        self.given_to(instance).into_iter().any(|earlier| {
            earlier.has_subject_of(order)
                && self.state(earlier, instance) == Some(&RestoreState::Restored)
        })
    }

    /// The stores of `app` that have orders, as a node with `labels` uses them.
    fn instances(&self, app: &App, labels: &Labels) -> BTreeSet<StoreInstance> {
        let instance = |order: &RestoreOrder| {
            let per = app.providers.get(&order.store.name)?.per.as_deref();
            StoreInstance::of(order.store.clone(), per, labels)
        };
        self.orders().filter(|order| order.store.app == app.name).filter_map(instance).collect()
    }
}

/// Whether `order` may discard what `preview` lists. No write may happen between the preview and the replacement.
pub fn may_discard(order: &RestoreOrder, preview: &RestorePreview) -> bool {
    !(preview.has_writes || preview.resends) || order.confirmed.contains(&preview.token)
}

/// Whether the `declared` version of the app fits the data that `order` leads to.
pub fn fits(order: &RestoreOrder, declared: &App) -> bool {
    order.is_declared_by(declared) == (order.action == RestoreAction::Reinstate)
}

/// Whether `files` include one that `order` withdraws. A `declared` correction admits those that it has left unchanged.
fn has_withdrawn(order: &RestoreOrder, files: &BTreeMap<String, String>, declared: &App) -> bool {
    let admitted = fits(order, declared).then(|| declared.migration_files(&order.store.name));
    order.files.iter().any(|file| {
        Migration::is_among(file, files)
            && !admitted.is_some_and(|admitted| Migration::is_among(file, admitted))
    })
}

/// Whether the restore of `instance` concerns the components of `app` on a node with `labels`. A shared store does not wait
/// until those of a site can start, so it must not stop them unless they use it.
fn concerns(instance: &StoreInstance, app: &App, labels: &Labels) -> bool {
    instance.site.is_some()
        || app.components.iter().any(|(name, spec)| {
            Target::Component(spec).may_run_on(labels)
                && (spec.per.is_none() || uses_store(app, name, instance))
        })
}

/// Whether `part` of `app` has a link to the store of `instance`.
fn uses_store(app: &App, part: &LocalName, instance: &StoreInstance) -> bool {
    app.links.iter().any(|link| link.from == *part && link.to == instance.store.name)
}

/// Whether `later` takes the place of `order` at a site that has both.
fn supersedes(later: &RestoreOrder, order: &RestoreOrder) -> bool {
    let undoes_more = later.action == RestoreAction::Withdraw
        && order.action == RestoreAction::Reinstate
        && later.version < order.version;
    later.id > order.id && (later.has_subject_of(order) || undoes_more)
}

/// Whether `order` withdraws a version whose predecessor was withdrawn later, by another of the `given` orders. That one then
/// counts for both, so its correction may keep the files of this one.
fn is_included(order: &RestoreOrder, given: &[&RestoreOrder]) -> bool {
    let is_reinstated = |wider: &RestoreOrder| {
        given.iter().any(|one| one.action == RestoreAction::Reinstate && supersedes(one, wider))
    };
    order.action == RestoreAction::Withdraw
        && given.iter().any(|wider| {
            wider.action == RestoreAction::Withdraw
                && wider.id > order.id
                && wider.successors.contains(&order.version)
                && !is_reinstated(wider)
        })
}

fn refuse(order: Option<&RestoreOrder>) -> Result<(), WithdrawnMigration> {
    let Some(order) = order else { return Ok(()) };
    let scope = order.site.as_ref().map_or("--all-sites".into(), |site| format!("--site {site}"));
    Err(WithdrawnMigration {
        store: order.store.clone(),
        scope,
        version: order.version,
        paths: order.paths(),
        is_temporary: order.action == RestoreAction::Reinstate,
    })
}

#[cfg(test)]
mod tests;
