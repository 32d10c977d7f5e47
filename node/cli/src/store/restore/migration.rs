//! Withdraws or reinstates the migrations of a version: declares the order, reverts the app, and waits for the sites.

use std::collections::BTreeMap;
use std::pin::pin;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use futures::future::{Either, select};
use http::Method;
use tokio::time::{sleep, timeout};
use wattle_contracts::record::{
    App, Migration, RestoreAction, RestoreOrder, RestoreState, VersionHealth,
};
use wattle_mesh_core::app_versions::is_same_version;
use wattle_mesh_core::restores::{Restores, fits};
use wattle_node_api::signing::Asked;
use wattle_node_api::{GoBack, VersionInfo};
use wattle_node_local::timestamp;

use super::GoingBack;
use super::overview::{SiteOutcome, reported};
use crate::output::print;
use crate::{revert, versions};

/// Interval between two reads of the sites' reports.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Time that the revert still gets once a site has reported that it waits.
const DECLARE_TIME: Duration = Duration::from_secs(10);

impl GoingBack {
    pub(super) async fn before_version(&self, version: u64) -> Result<()> {
        // A ship may report after the version has left the app's history.
        let files = match self.orders().rfind(|order| order.version == version) {
            Some(order) => order.files.clone(),
            None => self.added_by(version)?,
        };
        if !self.args.keep_data {
            self.check_uncorrected(&files)?;
            return self.carry_out(self.order(RestoreAction::Withdraw, version, files)).await;
        }

        let order = self.order(RestoreAction::KeepData, version, files);
        let plan = format!(
            "{}: no data changes. A database that has applied {} keeps that, and skips a corrected file of the same name.",
            self.scope,
            order.paths()
        );
        if self.approve(&plan, &[])? {
            self.declare(&order).await?;
            self.finish(&[], Some(&order))?;
        }
        Ok(())
    }

    /// Refuses to withdraw a file that some sites have in its original and others in a corrected form.
    fn check_uncorrected(&self, files: &BTreeMap<String, String>) -> Result<()> {
        let declared = versions::current(&self.history)?;
        let mut kept =
            self.orders().filter(|one| one.action == RestoreAction::KeepData && one.site.is_none());
        let is_corrected = kept.any(|order| {
            order.files.keys().any(|path| files.contains_key(path))
                && !declared.as_ref().is_some_and(|app| order.is_declared_by(app))
        });
        ensure!(
            !is_corrected,
            "that migration was corrected with --keep-data, so the sites have different files, and nothing was changed: \
             repair the data with a new migration"
        );
        Ok(())
    }

    /// The last order to change the data of all selected sites.
    pub(super) fn last_order(&self) -> Option<&RestoreOrder> {
        self.orders()
            .rfind(|order| order.covers(&self.scope) && order.action != RestoreAction::KeepData)
    }

    /// Orders the opposite of `last`. If that is an undo which a site has not carried out, it is confirmed instead.
    pub(super) async fn undo_order(&self, last: &RestoreOrder) -> Result<()> {
        let is_unfinished = self.sites.iter().any(|site| {
            let site = SiteOutcome { site: site.clone(), state: None, error: None };
            !self.last_report(last, &site).is_some_and(|state| state.is_done())
        });
        let action = if last.action == RestoreAction::Withdraw || is_unfinished {
            RestoreAction::Reinstate
        } else {
            RestoreAction::Withdraw
        };
        self.carry_out(self.order(action, last.version, last.files.clone())).await
    }

    async fn carry_out(&self, mut order: RestoreOrder) -> Result<()> {
        ensure!(!self.sites.is_empty(), "`{}` has no site yet", order.store);
        let version = self.version_for(&order)?;
        let mut sites = self.ask_all(&GoBack::PreviewOrder(Box::new(order.clone()))).await;
        for site in &mut sites {
            let Some(why) = &site.error else { continue };
            ensure!(self.spec.per.is_some(), "nothing was changed: {why}");
            site.state = self.last_report(&order, site);
        }
        if sites.iter().all(|site| site.state == Some(RestoreState::NoPoint)) {
            bail!("nothing was changed, because {} {}", self.scope, RestoreState::NoPoint);
        }

        let verb = if order.action == RestoreAction::Withdraw { "withdraws" } else { "reinstates" };
        let revert =
            version.map(|to| format!(", and takes {} to its version {to}", order.store.app));
        let plan = format!("This {verb} {}{}.", order.paths(), revert.unwrap_or_default());
        if !self.approve(&plan, &sites)? {
            return Ok(());
        }
        order.confirmed = sites.iter().filter_map(|site| Some(site.preview()?.token)).collect();
        // An earlier confirmation may still be on its way, and this order takes its place.
        for site in sites.iter().filter(|site| site.state.is_none()) {
            let earlier = self.same_order(&order, site).map(|same| same.confirmed);
            order.confirmed.extend(earlier.unwrap_or_default());
            order.confirmed.sort_unstable();
            order.confirmed.dedup();
        }
        self.declare(&order).await?;

        let reverted = self.follow(&order, version, &mut sites).await;
        let finished = self.finish(&sites, Some(&order));
        reverted.and(finished)
    }

    /// Takes the app to `version`, and waits for the reports of the reachable `sites`.
    async fn follow(
        &self,
        order: &RestoreOrder,
        version: Option<u64>,
        sites: &mut [SiteOutcome],
    ) -> Result<()> {
        let waits = sites.iter().any(|site| site.error.is_none());
        sites.iter_mut().for_each(|site| site.state = None);
        let revert = pin!(async {
            let Some(to) = version else { return Ok(()) };
            let reverted =
                revert::with_data(self.node(), &self.history, to, order.site.as_ref(), waits).await;
            let applied = reverted.with_context(|| format!(
                "the order is in force, but the app is not at version {to} everywhere; see: wattle status {}",
                order.store.app
            ))?;
            // The update of one site would be reported as paused.
            if self.node().json || order.site.is_some() { Ok(()) } else { print(&applied.text()) }
        });
        let reports = pin!(self.await_reports(order, sites));

        // No site holds its version back for a shared store, so its data goes first.
        if self.spec.per.is_none() {
            return if reports.await? { revert.await } else { Ok(()) };
        }
        match select(revert, reports).await {
            Either::Left((reverted, reports)) => {
                reverted?;
                reports.await.map(drop)
            }
            Either::Right((Ok(true), revert)) => revert.await,
            // A site that waits keeps its version, so the update would not end.
            Either::Right((reports, revert)) => {
                timeout(DECLARE_TIME, revert).await.unwrap_or(Ok(()))?;
                reports.map(drop)
            }
        }
    }

    /// Updates `sites` until the reachable ones have reported, and returns whether all of those are done.
    async fn await_reports(&self, order: &RestoreOrder, sites: &mut [SiteOutcome]) -> Result<bool> {
        let client = self.node().client()?;
        let until = Instant::now() + self.args.wait;
        loop {
            let history = versions::of(&client, &order.store.app).await?;
            for site in sites.iter_mut() {
                site.state = reported(&history, order, &self.instance(site));
            }
            let mut reachable = sites.iter().filter(|site| site.error.is_none());
            if reachable.clone().all(|site| site.state.is_some()) || Instant::now() >= until {
                return Ok(reachable.all(SiteOutcome::is_done));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn declare(&self, order: &RestoreOrder) -> Result<()> {
        let path = format!("/v1/stores/{}/restore", order.store);
        let asked = Asked::records([order.to_record()]);
        self.node().client()?.declare::<RestoreOrder>(Method::POST, &path, order, &asked).await?;
        Ok(())
    }

    fn order(
        &self,
        action: RestoreAction,
        version: u64,
        files: BTreeMap<String, String>,
    ) -> RestoreOrder {
        RestoreOrder {
            store: self.scope.store.clone(),
            id: self
                .orders()
                .map(|one| one.id.saturating_add(1))
                .fold(timestamp::now().0, u64::max),
            site: self.scope.site.clone(),
            action,
            version,
            files,
            confirmed: Vec::new(),
        }
    }

    /// The store's orders, oldest first.
    fn orders(&self) -> impl DoubleEndedIterator<Item = &RestoreOrder> {
        self.history.restore_orders.iter().filter(|order| order.store == self.scope.store)
    }

    /// The report of `site` on its standing order, if that asks for the same as `order`.
    fn last_report(&self, order: &RestoreOrder, site: &SiteOutcome) -> Option<RestoreState> {
        reported(&self.history, &self.same_order(order, site)?, &self.instance(site))
    }

    fn same_order(&self, order: &RestoreOrder, site: &SiteOutcome) -> Option<RestoreOrder> {
        let instance = self.instance(site);
        let orders = Restores::of_orders(&self.history.restore_orders);
        let mut standing = orders.standing(&instance).into_iter();
        standing.find(|one| one.files == order.files && one.action == order.action).cloned()
    }

    /// The migrations that `version` has, and the working version before it has not.
    fn added_by(&self, version: u64) -> Result<BTreeMap<String, String>> {
        let store = &self.scope.store;
        let see = format!("see: wattle app history {}", store.app);
        let files = |app: &App| {
            let spec = app.providers.get(&store.name)?;
            Some(spec.migrations.as_ref().map(|all| all.files.clone()).unwrap_or_default())
        };
        let Some((_, app)) = self.newest(|info, _| info.number == version)? else {
            bail!("`{}` has no version {version}, or no longer keeps it; {see}", store.app);
        };
        let before = self.newest(|info, _| info.number < version && has_worked(info))?;
        let before = before.and_then(|(_, app)| files(&app));
        ensure!(
            before.is_some() || self.args.keep_data,
            "no version before {version} that has `{store}` is kept, so there is none to go back to; {see}"
        );

        let mut added = files(&app).unwrap_or_default();
        added.retain(|path, checksum| {
            let mut earlier = before.iter().flatten();
            !earlier.any(|(old, same)| {
                same == checksum && Migration::place(old) == Migration::place(path)
            })
        });
        ensure!(!added.is_empty(), "version {version} has added no migration to `{store}`; {see}");
        Ok(added)
    }

    /// The version that fits the data after `order`, unless the selected sites get one already.
    fn version_for(&self, order: &RestoreOrder) -> Result<Option<u64>> {
        let is_withdrawn = order.action == RestoreAction::Withdraw;
        let target = self.newest(|info, app| {
            fits(order, app) && (!is_withdrawn || (info.number < order.version && has_worked(info)))
        })?;
        if let Some(declared) = versions::current(&self.history)?.filter(|app| fits(order, app)) {
            // The same command may have reverted another site alone.
            let is_confined =
                declared.update.as_ref().is_some_and(|update| !update.only.is_empty());
            let again = target.filter(|(_, app)| is_confined && is_same_version(app, &declared));
            return Ok(again.map(|(number, _)| number));
        }
        let (number, _) = target.with_context(|| {
            format!(
                "no version that fits the restored data is kept; see: wattle app history {}",
                order.store.app
            )
        })?;
        Ok(Some(number))
    }

    /// The newest kept version that `is_wanted`, with its number.
    fn newest(&self, is_wanted: impl Fn(&VersionInfo, &App) -> bool) -> Result<Option<(u64, App)>> {
        for info in &self.history.versions {
            if let Some(app) = versions::app_of(info)?.filter(|app| is_wanted(info, app)) {
                return Ok(Some((info.number, app)));
            }
        }
        Ok(None)
    }
}

fn has_worked(version: &VersionInfo) -> bool {
    version.health != Some(VersionHealth::Failed)
}
