//! Tells whether an app runs again after its data was restored.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use tokio::time::sleep;
use wattle_contracts::record::{RestoreAction, RestoreOrder, StoreInstance, StoreSite};
use wattle_contracts::wire::reasons::Reason;
use wattle_mesh_core::app_versions::is_same_version;
use wattle_node_api::{AppInfo, AppsReply, HealthState, HistoryReply, VersionInfo};

use super::PointRestore;
use super::migration::POLL_INTERVAL;
use super::overview::{reported, withdrawal};
use super::status::is_selected;
use super::subject::working_version;
use crate::versions;

/// Time for which an app may fail after a restore, while its parts start together.
const FAILURE_PATIENCE: Duration = Duration::from_secs(15);

impl PointRestore {
    /// Waits until the selected sites serve again after the withdrawal `order`, with a version that was declared before.
    pub(super) async fn await_switch(&self, order: &RestoreOrder) -> Result<()> {
        if order.action != RestoreAction::Withdraw {
            return Ok(());
        }
        let client = self.node().client()?;
        let name = &order.store.app;
        let users = self
            .nodes
            .nodes
            .iter()
            .filter(|node| self.instances.iter().any(|one| one.is_used_by(&node.labels)));
        let users: Vec<_> = users.map(|node| node.id).collect();
        let withdrawn = self.history.versions.iter().filter(|info| is_withdrawn(info, order));
        let withdrawn: Vec<_> = withdrawn.map(|info| info.number).collect();

        let begun = Instant::now();
        let mut failing_since = None;
        loop {
            let reply: AppsReply = client.get("/v1/apps").await?;
            let app =
                reply.apps.iter().find(|app| app.name == *name).context("the app was removed")?;
            let sites = app.health.iter().flat_map(|health| &health.sites);
            let mut is_failing = false;
            let mut is_switching = false;
            for site in sites.filter(|site| site.nodes.iter().any(|node| users.contains(node))) {
                match site.state {
                    HealthState::Failing => is_failing = true,
                    HealthState::Starting => is_switching = true,
                    HealthState::Serving => {
                        is_switching |= site.versions.iter().any(|one| withdrawn.contains(one))
                    }
                    _ => {}
                }
            }
            if !is_failing && !is_switching {
                return Ok(());
            }

            failing_since = is_failing.then(|| failing_since.unwrap_or_else(Instant::now));
            ensure!(
                begun.elapsed() < self.args.wait
                    && failing_since.is_none_or(|since| since.elapsed() < FAILURE_PATIENCE),
                "the data is restored, but {name} does not run on it; see: wattle status {name}"
            );
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// A line for each site, of all or `only` of one, at which no version of `app` has started since its data was restored.
pub(crate) fn stopped(
    history: &HistoryReply,
    app: &AppInfo,
    only: Option<&StoreSite>,
) -> Vec<String> {
    let restores = history.restores();
    let instances = history.restore_reports.iter().map(|report| &report.instance);
    let mut lines = BTreeMap::new();
    for instance in instances.filter(|instance| is_selected(instance, only)) {
        let order = restores.standing(instance).into_iter().find(|order| {
            order.action == RestoreAction::Withdraw
                && reported(history, order, instance).is_some_and(|state| state.is_done())
        });
        if let Some(order) = order
            && let Some(why) = failure(history, app, instance, order)
        {
            let remedy = remedy(history, instance, order);
            lines.entry(&instance.site).or_insert(format!(
                "{instance}: restored, but the next version can't start ({why}), and the withdrawn one is stopped; fix that, \
                 or {remedy}"
            ));
        }
    }
    lines.into_values().collect()
}

/// The reason why the version that follows `order` does not start at the site of `instance`.
fn failure<'a>(
    history: &HistoryReply,
    app: &'a AppInfo,
    instance: &StoreInstance,
    order: &RestoreOrder,
) -> Option<&'a str> {
    if let Some(all) = app.update.as_ref().and_then(|update| update.sites.as_ref()) {
        let mut units = all.sites.iter().filter(|unit| {
            instance.site.as_ref().is_none_or(|site| unit.name.as_ref() == Some(&site.value))
        });
        return units.find_map(|unit| Reason::AfterRestore.detail_in(unit.why.as_ref()?));
    }

    let replaced = history.versions.iter().find(|info| !info.is_current)?;
    let mut down = app.components.iter().filter(|component| component.running.is_empty());
    let why = down.find_map(|component| component.failing.values().next())?;
    is_withdrawn(replaced, order).then_some(why.as_str())
}

/// The way back to a version that has worked at the site of `instance`.
fn remedy(history: &HistoryReply, instance: &StoreInstance, order: &RestoreOrder) -> String {
    let declared = versions::current(history).ok().flatten();
    match working_version(history, order).ok().flatten().zip(declared) {
        Some(((_, working), declared)) if is_same_version(&working, &declared) => {
            format!("take the restore back: {} --undo", withdrawal(instance, order.version))
        }
        Some(((number, _), _)) => {
            let only = instance.site.as_ref().map(|site| format!(" --only {site}"));
            format!(
                "run: wattle app revert {} {number}{}",
                order.store.app,
                only.unwrap_or_default()
            )
        }
        None => "deploy a version that starts".into(),
    }
}

fn is_withdrawn(version: &VersionInfo, order: &RestoreOrder) -> bool {
    versions::app_of(version).ok().flatten().is_some_and(|app| order.is_declared_by(&app))
}
