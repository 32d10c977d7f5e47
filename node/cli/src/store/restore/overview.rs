//! The preview and the outcome of going back, and the unfinished orders in `wattle status`.

use anyhow::{Result, ensure};
use serde::Serialize;
use serde_json::json;
use wattle_contracts::id::Labels;
use wattle_contracts::record::{
    ProviderSpec, RestoreAction, RestoreOrder, RestorePreview, RestoreState, StoreInstance,
    StoreSite,
};
use wattle_mesh_core::restores::{Restores, fits};
use wattle_mesh_core::sites::nodes_by_site;
use wattle_node_api::{HistoryReply, NodesReply};

use super::GoingBack;
use crate::deploy::{confirm, is_interactive};
use crate::output::{print, print_json, print_outcome, rfc3339, shown};
use crate::versions;

/// The last that is known about one site.
#[derive(Serialize)]
pub(super) struct SiteOutcome {
    pub(super) site: Option<StoreSite>,
    pub(super) state: Option<RestoreState>,
    /// The reason why it has not responded. A state is then that of its last report.
    pub(super) error: Option<String>,
}

impl SiteOutcome {
    pub(super) fn preview(&self) -> Option<&RestorePreview> {
        match &self.state {
            Some(RestoreState::Unconfirmed(preview)) => Some(preview),
            _ => None,
        }
    }

    pub(super) fn is_done(&self) -> bool {
        self.state.as_ref().is_some_and(RestoreState::is_done)
    }

    fn preview_lines(&self, title: &str) -> Vec<String> {
        if let (None, Some(why)) = (&self.state, &self.error) {
            return vec![format!(
                "{title}: no preview, so only an earlier confirmation of its writes counts ({why})"
            )];
        }
        let Some(preview) = self.preview() else { return vec![self.line(title, None)] };
        let source = if self.error.is_some() { ", by its last report" } else { "" };
        let what = match (preview.discards.is_empty(), preview.has_writes) {
            (true, _) => "no row, key or object differs",
            (false, true) => {
                "this discards these changes, which include writes of apps or operators:"
            }
            (false, false) => "this discards these changes, after which nothing was written:",
        };
        let head = format!("{title}{source}: back to {}; {what}", rfc3339(preview.taken_at.0));
        [head].into_iter().chain(preview.discards.iter().map(|line| format!("  {line}"))).collect()
    }

    /// Its state, with the next step for `order`.
    fn line(&self, title: &str, order: Option<&RestoreOrder>) -> String {
        let Some(order) = order.filter(|_| !self.is_done()) else {
            let state = self.state.as_ref().map(ToString::to_string);
            return format!("{title}: {}", state.or(self.error.clone()).unwrap_or_default());
        };

        let site = self.site.as_ref().map(|site| format!(" --site {site}")).unwrap_or_default();
        let command = format!("wattle store restore {}{site}", order.store);
        let before = format!("{command} --before-version {}", order.version);
        let again = match order.action {
            RestoreAction::Reinstate => format!("{command} --undo"),
            RestoreAction::Withdraw | RestoreAction::KeepData => before.clone(),
        };
        match &self.state {
            None => format!(
                "{title}: has not reported yet; it goes back when the order arrives, unless it has newer writes"
            ),
            Some(state @ RestoreState::NoPoint) => {
                format!("{title}: {state}; to go on with its data: {before} --keep-data")
            }
            Some(state) => format!("{title}: {state}; to review and confirm: {again}"),
        }
    }
}

impl GoingBack {
    /// Shows the previews of `sites` below the `plan`, and returns whether to go on.
    pub(super) fn approve(&self, plan: &str, sites: &[SiteOutcome]) -> Result<bool> {
        let previews = sites.iter().flat_map(|site| site.preview_lines(&self.title(site)));
        let lines = plan.lines().map(str::to_owned).chain(previews);
        let text: String = lines.map(|line| shown(&line) + "\n").collect();
        if !self.node().json {
            print(&text)?;
        } else if self.args.dry_run {
            print_json(&json!({ "store": self.scope.store, "done": false, "sites": sites }))?;
        } else {
            eprint!("{text}");
        }

        if !self.args.yes && !self.args.dry_run {
            ensure!(is_interactive(), "nothing was changed: to confirm this, add --yes");
            confirm()?;
        }
        Ok(!self.args.dry_run)
    }

    /// Prints the outcome, and fails unless all `sites` have gone back.
    pub(super) fn finish(&self, sites: &[SiteOutcome], order: Option<&RestoreOrder>) -> Result<()> {
        let store = &self.scope.store;
        let lines = sites.iter().map(|site| shown(&site.line(&self.title(site), order)) + "\n");
        let open = sites.iter().filter(|site| !site.is_done()).count();
        let outcome = json!({ "store": store, "done": open == 0, "sites": sites });
        print_outcome(self.node().json, &outcome, &lines.collect::<String>())?;

        let place = match sites {
            [SiteOutcome { error: Some(why), .. }] if order.is_none() => {
                format!(": {}", shown(why))
            }
            [_] => String::new(),
            _ => format!(" at {open} of {} sites", sites.len()),
        };
        let advice = match order {
            Some(_) => format!("; the order stays in force; see: wattle status {}", store.app),
            None if sites.len() > 1 => "; repeat the command for each of them, with --site".into(),
            None => String::new(),
        };
        ensure!(open == 0, "`{store}` has not gone back{place}{advice}");
        Ok(())
    }

    pub(super) fn instance(&self, site: &SiteOutcome) -> StoreInstance {
        StoreInstance { store: self.scope.store.clone(), site: site.site.clone() }
    }

    fn title(&self, site: &SiteOutcome) -> String {
        self.instance(site).to_string()
    }
}

/// The state of `order` that the store's node has reported for `instance`.
pub(super) fn reported(
    history: &HistoryReply,
    order: &RestoreOrder,
    instance: &StoreInstance,
) -> Option<RestoreState> {
    let report = history.restore_reports.iter().find(|report| report.instance == *instance)?;
    report.states.get(&order.id).filter(|state| **state != RestoreState::NoStore).cloned()
}

/// A line for each order of an app that a site has not carried out, of all or `only` of one.
pub(crate) fn unfinished(
    history: &HistoryReply,
    nodes: &NodesReply,
    only: Option<&StoreSite>,
) -> Vec<String> {
    let Ok(Some(app)) = versions::current(history) else { return Vec::new() };
    let orders = Restores::of_orders(&history.restore_orders);
    let mut lines = Vec::new();
    for (name, spec) in app.providers.iter().filter(|(_, spec)| spec.kind.is_stateful()) {
        let Some(any) = orders.orders().find(|order| order.store.name == *name) else { continue };
        let newest =
            orders.orders().rfind(|order| order.store == any.store && order.site.is_none());
        if let Some(order) = newest.filter(|_| orders.check_declare(&any.store, &app).is_err()) {
            let RestoreOrder { store, version, .. } = order;
            lines.push(format!(
                "the app still has a withdrawn migration; to revert it: wattle store restore {store} --all-sites --before-version {version}"
            ));
        }
        for site in sites_of(spec, nodes) {
            if only.zip(site.as_ref()).is_some_and(|(only, site)| only != site) {
                continue;
            }
            let instance = StoreInstance { store: any.store.clone(), site: site.clone() };
            for order in orders.open(&instance) {
                let state = reported(history, order, &instance);
                let outcome = SiteOutcome { site: site.clone(), state, error: None };
                if outcome.state.is_none() && !fits(order, &app) {
                    lines.push(format!("{instance}: can't go back, because the app's version does not fit; repeat the restore"));
                } else if !outcome.is_done() {
                    lines.push(outcome.line(&instance.to_string(), Some(order)));
                }
            }
        }
    }
    lines
}

/// The reason why the site of a node with `labels` does not carry out an order, if it has reported one.
pub(crate) fn obstacle(history: &HistoryReply, labels: &Labels) -> Option<String> {
    let orders = Restores::of_orders(&history.restore_orders);
    let instances = history.restore_reports.iter().map(|report| &report.instance);
    instances.filter(|instance| instance.is_used_by(labels)).find_map(|instance| {
        orders.open(instance).into_iter().find_map(|order| {
            let state = reported(history, order, instance).filter(|state| !state.is_done())?;
            let site = SiteOutcome { site: instance.site.clone(), state: Some(state), error: None };
            Some(site.line(&instance.to_string(), Some(order)))
        })
    })
}

/// The open sites at which `nodes` have the store `spec`; one entry if it has no sites.
pub(super) fn sites_of(spec: &ProviderSpec, nodes: &NodesReply) -> Vec<Option<StoreSite>> {
    let Some(label) = &spec.per else { return vec![None] };
    let open = nodes.nodes.iter().filter(|node| !nodes.closed_sites.contains(&node.cell));
    let sites = nodes_by_site(label, &spec.on, open.map(|node| ((), &node.labels)));
    sites
        .into_keys()
        .map(|value| Some(StoreSite { label: label.clone(), value: value.into() }))
        .collect()
}
