//! The start of an update: the version to roll back to, and the components that go on trial.

use std::collections::{BTreeMap, BTreeSet};

use wattle_contracts::id::{AppName, ComponentId, Digest, LocalName, NodeId};
use wattle_contracts::record::{
    App, ComponentSpec, ProviderSpec, Record, RecordBody, Update, UpdatePolicy,
};
use wattle_contracts::trust::UnixMillis;
use wattle_contracts::wire;

use super::in_force::runs_alike;
use super::pilots::confined;
use super::trial::{Placed, first_wave};
use super::{Outcome, Rollouts, before, needs_trial};

/// Number of digest characters in the id of an update.
const ID_LENGTH: usize = 16;

impl Rollouts {
    /// The update from what `record` declares to `app`; `None` if the change gives no component anything to prove.
    /// Declaring the same app again resumes its update with a new deadline, or pauses it.
    pub fn begin(
        &self,
        record: &Record,
        app: &App,
        policy: &UpdatePolicy,
        is_paused: bool,
        now: UnixMillis,
    ) -> Option<Update> {
        let deadline = deadline(policy, now);
        // A removed app rolls back to nothing, not to the version that an operator removed.
        let removed = App::new(app.name.clone());
        let declared = record.app().unwrap_or(&removed);
        let known = declared.update.as_deref().filter(|update| update.sites.is_none());
        let known = known.map(|update| (update, self.outcome(&app.name, update)));
        let is_same = declared.alone() == *app;
        // A version that has not proven itself is nothing to roll back to.
        let (previous, since) = match known {
            Some((update, Outcome::UnderWay)) if is_same => {
                let (policy, canaries) = (policy.clone(), BTreeMap::new());
                return Some(Update { policy, deadline, is_paused, canaries, ..update.clone() });
            }
            // Nodes that missed the update still need its probe and the previous version, and so does the judging of its
            // handlers, which a pipeline's repeated deployment must not end.
            Some((update, Outcome::Done))
                if is_same && (policy.probe.is_some() || *policy == update.policy) =>
            {
                return Some(Update { policy: policy.clone(), ..update.clone() });
            }
            Some((update, outcome)) if outcome != Outcome::Done => {
                (before(declared, update), update.since)
            }
            _ => (declared.alone(), record.version.at),
        };
        let is_strict = is_paused || *policy != UpdatePolicy::default();
        let mut affected = affected(&previous, app, policy, is_strict);
        // A return to the previous version needs no trial, unless a node would then start what has failed there.
        if policy.probe.is_some() {
            affected.extend(
                app.components
                    .keys()
                    .filter(|name| {
                        let version = app.component_version(name);
                        version == previous.component_version(name)
                            && self.is_rejected(&app.name, version)
                    })
                    .cloned(),
            );
        }
        let update = Update::new(new_id(app, now), previous, since, policy.clone(), deadline);
        Some(Update { is_paused, affected, ..update }).filter(|update| needs_trial(app, update))
    }

    /// Whether this version of a component has failed to start on any node.
    fn is_rejected(&self, app: &AppName, version: Option<String>) -> bool {
        let mut verdicts = self.verdicts.of_app(app).map(|(_, verdict)| verdict);
        version.is_some_and(|version| verdicts.any(|verdict| verdict.rejected.contains(&version)))
    }

    /// The nodes to which a pause confines `update`: those that have proven a component, or else
    /// its first wave. They are written into the record, so that no restart or partition moves the
    /// pause to other nodes.
    pub fn canaries(
        &self,
        app: &App,
        update: &Update,
        placed: impl Fn(&ComponentId, &ComponentSpec) -> Vec<NodeId>,
    ) -> BTreeMap<LocalName, BTreeSet<NodeId>> {
        let placed = match self.confinement(app, update) {
            Some(within) => confined(app, update, within, &placed),
            None => Placed::all(app, update, placed).collect(),
        };
        let chosen = placed.into_iter().map(|Placed { name, nodes, .. }| {
            let mut canaries: BTreeSet<NodeId> = self.proven_on(&app.name, update, name).collect();
            if canaries.is_empty() {
                canaries.extend(nodes.iter().take(first_wave(nodes.len(), &update.policy)));
            }
            (name.clone(), canaries)
        });
        chosen.filter(|(_, canaries)| !canaries.is_empty()).collect()
    }
}

/// The deadline of an update that begins `now`.
pub(super) fn deadline(policy: &UpdatePolicy, now: UnixMillis) -> UnixMillis {
    let time = u64::try_from(policy.time().as_millis()).unwrap_or(u64::MAX);
    UnixMillis(now.0.saturating_add(time))
}

/// The id of an update to `app` that begins `now`.
pub(super) fn new_id(app: &App, now: UnixMillis) -> String {
    let text = wire::encode(&(RecordBody::of_app(app.clone()), now)).unwrap_or_default();
    Digest::of(&text).hex().chars().take(ID_LENGTH).collect()
}

/// The components that go on trial although their code and configuration are unchanged. A new placement counts only if
/// `is_strict`: without a policy there is nothing to check beyond the start, which a moved component awaits anyway.
pub(super) fn affected(
    old: &App,
    new: &App,
    policy: &UpdatePolicy,
    is_strict: bool,
) -> BTreeSet<LocalName> {
    if without_homes(old) == without_homes(new) {
        return BTreeSet::new();
    }
    let is_affected = |(name, spec): &(&LocalName, &ComponentSpec)| {
        old.components.get(*name).is_some_and(|before| {
            runs_alike(before, spec)
                && (policy.probed_of(&new.http, name).is_some()
                    || (is_strict && before != *spec)
                    || wiring(old, name) != wiring(new, name))
        })
    };
    new.components.iter().filter(is_affected).map(|(name, _)| name.clone()).collect()
}

fn without_homes(app: &App) -> App {
    let mut app = app.alone();
    app.providers.values_mut().for_each(|provider| provider.node = None);
    app
}

/// The parts of `app` that lead to or from a component.
fn wiring(app: &App, name: &LocalName) -> App {
    let mut app =
        App { components: BTreeMap::new(), bridges: Vec::new(), gateway: None, ..app.alone() };
    app.links.retain(|link| link.from == *name);
    app.http.retain(|route| route.component == *name);
    app.subscriptions.retain(|subscription| subscription.component == *name);
    app.timers.retain(|timer| timer.component == *name);
    let is_used = |provider: &LocalName, _: &mut ProviderSpec| {
        app.links.iter().any(|link| link.to == *provider)
            || app.subscriptions.iter().any(|one| one.provider.as_ref() == Some(provider))
    };
    app.providers.retain(is_used);
    without_homes(&app)
}
