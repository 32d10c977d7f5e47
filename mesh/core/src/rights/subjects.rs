//! The stores and timers of which a member's reports may speak: those of its site, and the shared ones that its bound labels
//! select it for.

use wattle_contracts::id::{LabelSelector, LocalName, NodeId};
use wattle_contracts::record::{App, ProviderSpec, StoreInstance, TimerRuns};

use super::{BoundLabels, Rights};

impl BoundLabels {
    /// Whether `on` may select the member.
    pub fn may_match(&self, on: &LabelSelector) -> bool {
        on.iter().all(|(label, values)| values.iter().any(|value| self.may_have(label, value)))
    }

    /// Whether the member may have the data of `instance`. `app` is the store's app, if that is declared.
    pub fn may_hold(&self, instance: &StoreInstance, app: Option<&App>) -> bool {
        let specs = || versions(app).filter_map(|app| app.providers.get(&instance.store.name));
        let breaks_ties = |spec: &ProviderSpec| {
            let tiebreaker = spec.replication.as_ref().and_then(|it| it.tiebreaker.as_ref());
            tiebreaker.is_some_and(|on| self.may_match(on))
        };

        let shared_stores = || specs().filter(|spec| spec.per.is_none() && spec.kind.is_stateful());

        let is_selected = match &instance.site {
            // `on` does not count at a site, which may run a version that the records no longer have.
            Some(site) => self.may_have(&site.label, &site.value),
            // Another version may use the name for something that all sites run.
            None if shared_stores().next().is_some() => {
                shared_stores().any(|spec| self.may_match(&spec.on))
            }
            // The data of a removed store may be anywhere, and nobody uses it.
            None => specs().next().is_none() || specs().any(|spec| self.may_match(&spec.on)),
        };
        is_selected || specs().any(breaks_ties)
    }
}

impl Rights {
    /// Whether the mesh is hardened, and `node` acts only for its own site.
    pub fn is_confined(&self, node: NodeId) -> bool {
        self.is_hardened() && !self.is_central(node)
    }

    /// Whether the reports of `node` on `instance` count. `app` is the store's app, if that is declared.
    pub fn may_report_on(&self, node: NodeId, instance: &StoreInstance, app: Option<&App>) -> bool {
        !self.is_confined(node) || self.bound_labels(node).may_hold(instance, app)
    }

    /// Whether the reports of `node` on a shared store will count once that is declared with `on`. Until then, anybody's do.
    pub fn will_have_say(&self, node: NodeId, on: &LabelSelector) -> bool {
        !self.is_confined(node) || self.bound_labels(node).may_match(on)
    }

    /// Removes the runs of the timers that `node` can't have run. Returns whether the report is unchanged.
    pub fn confine_runs(&self, node: NodeId, runs: &mut TimerRuns, app: Option<&App>) -> bool {
        let bound = self.bound_labels(node);
        if !runs.sites.iter().all(|(label, value)| bound.may_have(label, value)) {
            runs.sites.clear();
            runs.timers.clear();
            return false;
        }
        if !self.is_confined(node) {
            return true;
        }

        let may_run = |name: &LocalName| {
            let specs = versions(app).filter_map(|app| {
                let timer = app.timers.iter().find(|timer| timer.name == *name)?;
                app.components.get(&timer.component)
            });
            let mut specs = specs.peekable();
            // A site may still run a version with other timers.
            specs.peek().is_none()
                || specs.any(|spec| spec.per.is_some() || bound.may_match(&spec.on))
        };
        let before = runs.timers.len();
        runs.timers.retain(|name, _| may_run(name));
        runs.timers.len() == before
    }
}

fn versions(app: Option<&App>) -> impl Iterator<Item = &App> {
    app.into_iter().flat_map(App::with_previous)
}
