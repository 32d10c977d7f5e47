//! The preview and the outcome of a restore.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use serde::Serialize;
use serde_json::json;
use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::record::{
    ProviderSpec, RestoreAction, RestoreOrder, RestorePreview, RestoreState, StoreInstance,
    StoreSite,
};
use wattle_mesh_core::sites::nodes_by_site;
use wattle_node_api::{HistoryReply, NodesReply};

use super::PointRestore;
use crate::deploy::{confirm, is_interactive};
use crate::output::{print, print_json, print_outcome, rfc3339, shown};

/// The last that is known about one store at one site.
#[derive(Serialize)]
pub(super) struct SiteOutcome {
    #[serde(flatten)]
    pub(super) instance: StoreInstance,
    pub(super) state: Option<RestoreState>,
    /// The reason why it has not responded. A state is then that of its last report.
    pub(super) error: Option<String>,
    /// The replica of an each-side store that has responded.
    #[serde(skip)]
    pub(super) replica: Option<NodeId>,
}

impl SiteOutcome {
    pub(super) fn failed(instance: &StoreInstance, error: &anyhow::Error) -> Self {
        Self {
            instance: instance.clone(),
            state: None,
            error: Some(format!("{error:#}")),
            replica: None,
        }
    }

    pub(super) fn preview(&self) -> Option<&RestorePreview> {
        match &self.state {
            Some(RestoreState::Unconfirmed(preview)) => Some(preview),
            _ => None,
        }
    }

    pub(super) fn is_done(&self) -> bool {
        self.state.as_ref().is_some_and(RestoreState::is_done)
    }

    fn preview_lines(&self) -> Vec<String> {
        let instance = &self.instance;
        if let (None, Some(why)) = (&self.state, &self.error) {
            return vec![format!("{instance}: no preview: {why}")];
        }
        let Some(preview) = self.preview() else { return vec![self.line(None)] };

        let source = if self.error.is_some() { " (as last reported)" } else { "" };
        let effect = match (preview.discards.is_empty(), preview.has_writes) {
            (true, _) => "Nothing has changed since then.",
            (false, true) => "These later changes will be lost:",
            (false, false) => "The app has written nothing since. Only this is undone:",
        };
        let time = rfc3339(preview.taken_at.0);
        let head = format!("{instance}{source} will be restored to {time}. {effect}");
        [head].into_iter().chain(preview.discards.iter().map(|line| format!("  {line}"))).collect()
    }

    /// Its state, with the next step for `order`.
    fn line(&self, order: Option<&RestoreOrder>) -> String {
        if let Some(order) = order.filter(|_| !self.is_done()) {
            return advice(&self.instance, self.state.as_ref(), order);
        }
        let state = match &self.state {
            Some(RestoreState::Unconfirmed(_)) => Some(
                "not restored, because it has newer writes than the preview: repeat the command"
                    .into(),
            ),
            state => state.as_ref().map(ToString::to_string),
        };
        format!("{}: {}", self.instance, state.or(self.error.clone()).unwrap_or_default())
    }
}

impl PointRestore {
    /// Shows the previews of `sites` below the `plan`, and returns whether to go on.
    pub(super) fn approve(&self, plan: &str, sites: &[SiteOutcome]) -> Result<bool> {
        let previews = sites.iter().flat_map(SiteOutcome::preview_lines);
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

    /// Prints the outcome, and fails unless all `sites` are restored.
    pub(super) fn finish(&self, sites: &[SiteOutcome], order: Option<&RestoreOrder>) -> Result<()> {
        let store = &self.scope.store;
        let lines = sites.iter().map(|site| shown(&site.line(order)) + "\n");
        let count = |only_open: bool| {
            let counted = sites.iter().filter(|site| !only_open || !site.is_done());
            counted.map(|site| &site.instance.site).collect::<BTreeSet<_>>().len()
        };
        let open = count(true);
        let outcome = json!({ "store": store, "done": open == 0, "sites": sites });
        // The error of a single site is that of the command.
        let is_refused = order.is_none() && matches!(sites, [SiteOutcome { error: Some(_), .. }]);
        let text: String = lines.filter(|_| !is_refused).collect();
        print_outcome(self.node().json, &outcome, &text)?;

        let place = match sites {
            [SiteOutcome { error: Some(why), .. }] if is_refused => {
                format!(": {}", shown(why))
            }
            _ if count(false) == 1 => String::new(),
            _ => format!(" at {open} of {} sites", count(false)),
        };
        let advice = match order {
            Some(_) => format!("; the order stays in force; see: wattle status {}", store.app),
            None if sites.len() > 1 => "; repeat the command for each of them, with --site".into(),
            None => String::new(),
        };
        ensure!(open == 0, "`{store}` is not restored{place}{advice}");
        Ok(())
    }
}

/// The state of `order` that the store's node has reported for `instance`.
pub(super) fn reported(
    history: &HistoryReply,
    order: &RestoreOrder,
    instance: &StoreInstance,
) -> Option<RestoreState> {
    let report = history.restore_reports.iter().find(|report| report.instance == *instance)?;
    report.states.get(&order.id).cloned()
}

/// The `state` of an `order` that `instance` has not carried out, with the next step.
pub(super) fn advice(
    instance: &StoreInstance,
    state: Option<&RestoreState>,
    order: &RestoreOrder,
) -> String {
    match state {
        None => format!(
            "{instance}: has not reported yet, and keeps its version. It is restored once the command reaches the node that \
             serves it, unless it has newer writes"
        ),
        Some(state @ (RestoreState::NoPoint | RestoreState::NotKept(_))) => {
            format!(
                "{instance}: {state}; to go on with its data: {} --keep-data",
                withdrawal(instance, order.version)
            )
        }
        Some(state @ RestoreState::Unstartable(_)) => {
            format!("{instance}: {state}; fix that, or deploy a version that starts")
        }
        Some(state) if state.is_blocked() => {
            format!("{instance}: {state}; to review and confirm: {}", repetition(instance, order))
        }
        Some(state) => format!("{instance}: {state}"),
    }
}

/// The command that gives `order` to `instance` again; without a site, to all sites.
pub(super) fn repetition(instance: &StoreInstance, order: &RestoreOrder) -> String {
    match order.action {
        RestoreAction::Reinstate => format!("{} --undo", withdrawal(instance, order.version)),
        RestoreAction::Withdraw | RestoreAction::KeepData => withdrawal(instance, order.version),
    }
}

/// The command that undoes `version` there.
pub(super) fn withdrawal(instance: &StoreInstance, version: u64) -> String {
    format!("{} --before-version {version}", command(instance))
}

/// The flag that selects the site of `instance`, after a space; empty if it has none.
pub(super) fn site_flag(instance: &StoreInstance) -> String {
    instance.site.as_ref().map(|site| format!(" --site {site}")).unwrap_or_default()
}

/// The instances that `nodes` have of `store` at the open sites; one if it has no sites.
pub(super) fn instances_of(
    store: &ComponentId,
    spec: &ProviderSpec,
    nodes: &NodesReply,
) -> Vec<StoreInstance> {
    let at = |site| StoreInstance { store: store.clone(), site };
    let Some(label) = &spec.per else { return vec![at(None)] };
    let open = nodes.nodes.iter().filter(|node| !nodes.closed_sites.contains(&node.cell));
    let sites = nodes_by_site(label, &spec.on, open.map(|node| ((), &node.labels)));
    sites
        .into_keys()
        .map(|value| at(Some(StoreSite { label: label.clone(), value: value.into() })))
        .collect()
}

fn command(instance: &StoreInstance) -> String {
    let scope = if instance.site.is_some() { site_flag(instance) } else { " --all-sites".into() };
    format!("wattle store restore {}{scope}", instance.store)
}
