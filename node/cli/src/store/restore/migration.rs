//! Withdraws or reinstates the migrations of a version: declares the orders, reverts the app, and waits for the sites.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use futures::{StreamExt as _, stream};
use http::Method;
use tokio::time::sleep;
use wattle_contracts::id::ComponentId;
use wattle_contracts::record::{
    App, Migration, RestoreAction, RestoreOrder, RestoreState, StoreInstance,
};
use wattle_mesh_core::restores::Readiness;
use wattle_node_api::PointRequest;
use wattle_node_api::signing::Asked;
use wattle_node_local::timestamp;

use super::overview::{SiteOutcome, instances_of, repetition, reported, withdrawal};
use super::subject::{Subject, version_for};
use super::{CONCURRENT_SITES, PointRestore};
use crate::apply::refused_migrations;
use crate::output::print;
use crate::{revert, versions};

/// Interval between two reads of the sites' reports.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The orders of one command.
struct Orders {
    /// Each with the instances that it is given to. That of the named store is the first.
    all: Vec<(RestoreOrder, Vec<StoreInstance>)>,
    /// A sentence for each migrated store that gets none.
    omissions: Vec<String>,
}

impl Orders {
    fn named(&self) -> Result<&RestoreOrder> {
        self.all.first().map(|(order, _)| order).context("no store is selected")
    }

    fn addressed(&self) -> impl Iterator<Item = (&RestoreOrder, &StoreInstance)> {
        self.all
            .iter()
            .flat_map(|(order, instances)| instances.iter().map(move |instance| (order, instance)))
    }

    fn files(&self) -> String {
        let each =
            self.all.iter().map(|(order, _)| format!("{} of `{}`", order.paths(), order.store));
        each.collect::<Vec<_>>().join(" and ")
    }
}

impl PointRestore {
    pub(super) async fn before_version(&self, version: u64) -> Result<()> {
        let store = &self.scope.store;
        let earlier = self.restores.orders().rfind(|order| {
            order.store == *store
                && order.version == version
                && order.action != RestoreAction::KeepData
        });
        let subject = match earlier {
            // A ship may report after the version has left the app's history.
            Some(order) => Subject::of_version(&self.history, store, version)
                .ok()
                .filter(|subject| subject.added == order.added)
                .unwrap_or_else(|| Subject::of_order(&self.history, order)),
            None if self.args.keep_data => Subject::of_store(&self.history, store, version)?,
            None => Subject::of_version(&self.history, store, version)?,
        };
        if !self.args.keep_data {
            let orders = self.orders(RestoreAction::Withdraw, subject)?;
            for (order, _) in &orders.all {
                self.check_uncorrected(order, earlier.is_some())?;
            }
            return self.carry_out(orders).await;
        }

        let orders = self.orders(RestoreAction::KeepData, subject)?;
        let plan = format!(
            "{}: no data changes. A database that has applied {} keeps that, and skips a corrected file of the same name.",
            self.scope,
            orders.files()
        );
        if self.approve(&plan, &[])? {
            self.declare(&orders).await?;
            self.finish(&[], Some(orders.named()?))?;
        }
        Ok(())
    }

    /// Refuses to withdraw a file that some sites have in its original and others in a corrected form.
    fn check_uncorrected(&self, order: &RestoreOrder, is_repeated: bool) -> Result<()> {
        let declared = self.declared()?;
        let everywhere = StoreInstance { store: order.store.clone(), site: None };
        let is_corrected = self.restores.given_to(&everywhere).into_iter().any(|kept| {
            kept.action == RestoreAction::KeepData
                && kept.files.keys().any(|path| order.files.contains_key(path))
                && !kept.is_declared_by(&declared)
        });
        ensure!(
            !is_corrected,
            "that migration was corrected with --keep-data, so the sites have different files, and nothing was changed: \
             repair the data with a new migration"
        );

        let present = declared.migration_files(&order.store.name);
        let has_some = order.files.iter().any(|file| Migration::is_among(file, present));
        ensure!(
            is_repeated || !has_some || order.is_declared_by(&declared),
            "a later version has changed some migrations of version {}, and kept others, so nothing was changed: name that \
             version; see: wattle app history {}",
            order.version,
            declared.name
        );
        Ok(())
    }

    /// The last order to change the data of all selected sites.
    pub(super) fn last_order(&self) -> Option<&RestoreOrder> {
        self.restores
            .given_to(&self.scope)
            .into_iter()
            .rfind(|order| order.action != RestoreAction::KeepData)
    }

    /// Fails if one of the `silent` sites has carried out `order`, and so may have had a later restore that the operator means.
    pub(super) fn check_is_last(&self, order: &RestoreOrder, silent: &[SiteOutcome]) -> Result<()> {
        let is_done = |site: &&SiteOutcome| {
            self.last_report(order, &site.instance).is_some_and(|state| state.is_done())
        };
        let Some(site) = silent.iter().find(is_done) else { return Ok(()) };
        let (verb, flag) = if order.action == RestoreAction::Withdraw {
            ("reinstate", " --undo")
        } else {
            ("withdraw", "")
        };
        bail!(
            "nothing was changed, because the last restore of {} is unknown: {}. To {verb} {}: {}{flag}",
            site.instance,
            site.error.as_deref().unwrap_or_default(),
            order.paths(),
            withdrawal(&self.scope, order.version)
        )
    }

    /// Undoes the withdrawal of `version`.
    pub(super) async fn reinstate(&self, version: u64) -> Result<()> {
        let mut given = self.restores.given_to(&self.scope).into_iter();
        let order =
            given.rfind(|one| one.version == version && one.action == RestoreAction::Withdraw);
        let order = order.with_context(|| format!("version {version} was not undone for {}; an undo at one site needs the same --site", self.scope))?;
        self.carry_out(
            self.orders(RestoreAction::Reinstate, Subject::of_order(&self.history, order))?,
        )
        .await
    }

    /// Orders the opposite of `last`. If that is an undo which a site has not carried out, it is confirmed instead.
    pub(super) async fn undo_order(&self, last: &RestoreOrder) -> Result<()> {
        let mut orders =
            self.orders(RestoreAction::Reinstate, Subject::of_order(&self.history, last))?;
        let is_finished = orders.addressed().all(|(order, instance)| {
            self.last_report(order, instance).is_some_and(|state| state.is_done())
        });
        if last.action == RestoreAction::Reinstate && is_finished {
            orders.all.iter_mut().for_each(|(order, _)| order.action = RestoreAction::Withdraw);
        }
        self.carry_out(orders).await
    }

    async fn carry_out(&self, mut orders: Orders) -> Result<()> {
        ensure!(!self.instances.is_empty(), "`{}` has no site yet", self.scope.store);
        let named = orders.named()?.clone();
        let version = version_for(&self.history, &named)?;
        self.check_predecessors(&orders)?;
        if let Some(to) = version {
            self.check_revert(&orders, to).await?;
        }
        let mut sites = self.preview(&orders).await?;

        let verb = if named.action == RestoreAction::Withdraw { "withdraws" } else { "reinstates" };
        let revert =
            version.map(|to| format!(", and takes {} to its version {to}", named.store.app));
        let mut plan =
            vec![format!("This {verb} {}{}.", orders.files(), revert.unwrap_or_default())];
        plan.extend(orders.omissions.clone());
        if sites.iter().any(|site| site.state.is_none()) {
            plan.push("A site without a preview is restored later, or waits for a confirmation if it would lose writes.".into());
        }
        if !self.approve(&plan.join("\n"), &sites)? {
            return Ok(());
        }

        for (order, _) in &mut orders.all {
            let mut tokens = BTreeSet::new();
            for site in sites.iter().filter(|site| site.instance.store == order.store) {
                tokens.extend(site.preview().map(|preview| preview.token));
                // An earlier confirmation may still be on its way, or wait for another store. This order takes its place.
                if site.error.is_some() && site.preview().is_none() {
                    tokens.extend(
                        self.same_order(order, &site.instance)
                            .into_iter()
                            .flat_map(|same| same.confirmed.clone()),
                    );
                }
            }
            order.confirmed = tokens.into_iter().collect();
            order.reverts_to = version;
        }
        self.declare(&orders).await?;

        self.follow(&named, version, &mut sites).await
    }

    /// Refuses to reinstate data that has the migrations of an earlier version, which are still withdrawn at its site.
    fn check_predecessors(&self, orders: &Orders) -> Result<()> {
        let reinstated =
            orders.addressed().filter(|(order, _)| order.action == RestoreAction::Reinstate);
        for (order, instance) in reinstated {
            let earlier = self.restores.standing(instance).into_iter().find(|one| {
                one.action == RestoreAction::Withdraw
                    && one.successors.contains(&order.version)
                    && !one.has_subject_of(order)
            });
            if let Some(earlier) = earlier {
                let site = self.scope.site.clone().or(earlier.site.clone());
                bail!(
                    "nothing was changed, because version {} builds on {}, which is withdrawn too. First run: {} --undo",
                    order.version,
                    earlier.paths(),
                    withdrawal(
                        &StoreInstance { store: earlier.store.clone(), site },
                        earlier.version
                    )
                );
            }
        }
        Ok(())
    }

    /// Fails if version `to` would be refused once the `orders` are in force, as after a correction of its migrations.
    async fn check_revert(&self, orders: &Orders, to: u64) -> Result<()> {
        let mut history = versions::of(&self.node().client()?, &self.scope.store.app).await?;
        history.restore_orders.extend(orders.all.iter().map(|(order, _)| order.clone()));
        let (_, app) = revert::with_data(self.node(), &history, to, None, false)?;
        ensure!(
            refused_migrations(&app, &history)?.is_empty(),
            "nothing was changed, because the migrations of version {to} are withdrawn or were corrected since. First undo the \
             version that corrected them, with --all-sites; see: wattle app history {}",
            self.scope.store.app
        );
        Ok(())
    }

    /// The preview of each store at each site, or its last report. Fails if the orders could restore nothing.
    async fn preview(&self, orders: &Orders) -> Result<Vec<SiteOutcome>> {
        let ask = async |(order, instance): (&RestoreOrder, &StoreInstance)| {
            let mut site =
                self.ask(instance, None, PointRequest::PreviewOrder(Box::new(order.clone()))).await;
            if site.error.is_some() {
                site.state = self.last_report(order, instance);
            }
            site
        };
        let sites: Vec<_> =
            stream::iter(orders.addressed()).map(ask).buffered(CONCURRENT_SITES).collect().await;

        let lacks_point = |site: &&SiteOutcome| {
            matches!(site.state, Some(RestoreState::NoPoint | RestoreState::NotKept(_)))
        };
        let stuck: BTreeSet<_> =
            sites.iter().filter(lacks_point).map(|site| &site.instance.site).collect();
        // All sites depend on a shared store.
        let is_futile =
            stuck.contains(&None) || sites.iter().all(|site| stuck.contains(&site.instance.site));
        for site in &sites {
            match (&site.state, &site.error) {
                (_, Some(why)) if site.instance.site.is_none() => {
                    bail!("nothing was changed: {why}")
                }
                (Some(state), _) if is_futile && lacks_point(&site) => {
                    bail!("nothing was changed, because {} {state}", site.instance)
                }
                _ => {}
            }
        }
        Ok(sites)
    }

    /// Takes the app to `version`, and prints the reports of the `sites` on the orders with the id of `order`.
    async fn follow(
        &self,
        order: &RestoreOrder,
        version: Option<u64>,
        sites: &mut [SiteOutcome],
    ) -> Result<()> {
        let Some(to) = version else {
            self.await_reports(order, sites, have_settled).await?;
            self.finish(sites, Some(order))?;
            return self.await_switch(order).await;
        };
        let node = self.node();
        let client = node.client()?;
        let waits = sites.iter().any(|site| site.error.is_none());
        let (declare, app) =
            revert::with_data(node, &self.history, to, order.site.as_ref(), waits)?;
        let unreverted = || {
            format!(
                "the app was not reverted, so no data is restored; to try again: {}",
                repetition(&self.scope, order)
            )
        };

        // No site holds its version back for a shared store, so the revert is declared while that store's writers wait.
        let is_decided = |sites: &[SiteOutcome]| {
            matches!(shared_readiness(sites), Readiness::Blocked | Readiness::Paused)
        };
        self.await_reports(order, sites, is_decided).await?;
        if shared_readiness(sites) != Readiness::Paused {
            return self.finish(sites, Some(order)).with_context(unreverted);
        }
        let submitted = declare.submit(node, &client, &app).await.with_context(unreverted)?;

        self.await_reports(order, sites, have_settled).await?;
        // A site that waits keeps its version, so the update would not end.
        if sites.iter().any(|site| site.error.is_none() && !site.is_done()) {
            return self.finish(sites, Some(order));
        }
        let applied = declare.watch(node, &client, &app, submitted).await;
        // The update of one site would be reported as paused.
        if let Ok(applied) = &applied
            && !node.json
            && order.site.is_none()
        {
            print(&applied.text())?;
        }

        let finished = self.finish(sites, Some(order));
        applied.with_context(|| {
            format!(
                "version {to} does not run everywhere yet; see: wattle status {}",
                order.store.app
            )
        })?;
        finished
    }

    /// Updates the states of `sites` until they `suffice`, or the operator's time is up.
    async fn await_reports(
        &self,
        order: &RestoreOrder,
        sites: &mut [SiteOutcome],
        suffice: fn(&[SiteOutcome]) -> bool,
    ) -> Result<()> {
        let client = self.node().client()?;
        let until = Instant::now() + self.args.wait;
        loop {
            let history = versions::of(&client, &order.store.app).await?;
            for site in sites.iter_mut() {
                site.state = reported(&history, order, &site.instance);
            }
            if suffice(sites) || Instant::now() >= until {
                return Ok(());
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn declare(&self, orders: &Orders) -> Result<()> {
        let client = self.node().client()?;
        for (order, _) in &orders.all {
            let path = format!("/v1/stores/{}/restore", order.store);
            let asked = Asked::records([order.to_record()]);
            client.declare::<RestoreOrder>(Method::POST, &path, order, &asked).await?;
        }
        Ok(())
    }

    /// An order for each store of `subject` that belongs to the selected sites.
    fn orders(&self, action: RestoreAction, subject: Subject) -> Result<Orders> {
        let declared = self.declared()?;
        let site = &self.scope.site;
        let id = self
            .restores
            .orders()
            .map(|one| one.id.saturating_add(1))
            .fold(timestamp::now().0, u64::max);
        let mut orders = Orders { all: Vec::new(), omissions: Vec::new() };
        for (name, files) in subject.files {
            let Some(spec) = declared.providers.get(&name) else { continue };
            let store = ComponentId::new(declared.name.clone(), name);
            let instances = match site {
                _ if store == self.scope.store => self.instances.clone(),
                _ if !spec.kind.is_stateful() => {
                    orders
                        .omissions
                        .push(format!("`{store}` stays as it is, because it is not embedded."));
                    continue;
                }
                Some(_) if spec.per != self.spec.per => {
                    orders
                        .omissions
                        .push(format!("`{store}` stays as it is, because other sites use it too."));
                    continue;
                }
                Some(_) => vec![StoreInstance { store: store.clone(), site: site.clone() }],
                None if spec.per.is_some() && (!self.args.all_sites || self.nodes.partial) => {
                    bail!(
                        "`{store}` was migrated too, at each site, so nothing was changed: run the command with --all-sites, at a \
                     central site such as the office"
                    )
                }
                None => instances_of(&store, spec, &self.nodes),
            };

            let deletions = self.history.store_deletions.iter().filter(|one| one.store == store);
            let order = RestoreOrder {
                incarnation: deletions.map(|one| one.next).max().unwrap_or_default(),
                store,
                id,
                together: BTreeSet::new(),
                site: site.clone(),
                action,
                version: subject.version,
                successors: subject.successors.clone(),
                reverts_to: None,
                added: subject.added.clone(),
                files,
                confirmed: Vec::new(),
            };
            orders.all.push((order, instances));
        }

        let together: BTreeSet<_> =
            orders.all.iter().map(|(order, _)| order.store.name.clone()).collect();
        orders.all.iter_mut().for_each(|(order, _)| order.together.clone_from(&together));
        orders.all.sort_by_key(|(order, _)| order.store != self.scope.store);
        Ok(orders)
    }

    /// The report of `instance` on its standing order, if that asks for the same as `order`.
    fn last_report(&self, order: &RestoreOrder, instance: &StoreInstance) -> Option<RestoreState> {
        reported(&self.history, self.same_order(order, instance)?, instance)
    }

    fn same_order(&self, order: &RestoreOrder, instance: &StoreInstance) -> Option<&RestoreOrder> {
        let mut standing = self.restores.standing(instance).into_iter();
        standing.find(|one| one.has_subject_of(order) && one.action == order.action)
    }

    fn declared(&self) -> Result<App> {
        versions::current(&self.history)?.context("the app is not declared")
    }
}

fn shared_readiness(sites: &[SiteOutcome]) -> Readiness {
    let shared = sites.iter().filter(|site| site.instance.site.is_none());
    Readiness::of(shared.map(|site| site.state.as_ref()))
}

/// Whether each store is done or can't go on: it, or another one of its site, is unreachable or needs an operator.
fn have_settled(sites: &[SiteOutcome]) -> bool {
    let is_stuck = |site: &&SiteOutcome| {
        site.error.is_some() || site.state.as_ref().is_some_and(RestoreState::is_blocked)
    };
    let stuck: BTreeSet<_> =
        sites.iter().filter(is_stuck).map(|site| &site.instance.site).collect();
    let mut reachable = sites.iter().filter(|site| site.error.is_none());
    reachable
        .all(|site| site.is_done() || (site.state.is_some() && stuck.contains(&site.instance.site)))
}
