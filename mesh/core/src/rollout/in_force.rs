//! The parts of an app with two versions that are in force on one node.
//!
//! A node takes a component in two steps. When it is its turn, it starts the new version and probes
//! it. Only after the probe do the component's new links, routes, subscriptions and timers count
//! there, so the instance that still serves never gets them early.

use std::collections::{BTreeMap, BTreeSet};

use wattle_contracts::id::LocalName;
use wattle_contracts::manifest::Process;
use wattle_contracts::record::{
    App, ComponentSpec, Hlc, ProviderKind, ProviderSpec, SiteInputs, Update,
};
use wattle_contracts::trust::UnixMillis;

use super::{Outcome, StartupProbe};

/// An app with a current or finished update, as one node runs it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InForce {
    /// The app.
    pub app: App,
    /// The state of its update.
    pub outcome: Outcome,
    /// The components on trial that stay at the previous version here.
    pub former: BTreeSet<LocalName>,
    /// The components whose new version has yet to pass its probe here.
    pub pending: BTreeSet<LocalName>,
    /// The pending components whose previous version serves meanwhile, and is started if it does not run.
    pub fallbacks: BTreeSet<LocalName>,
    /// The components that run here whatever the load and the placement are, because they are on trial here.
    pub pinned: BTreeSet<LocalName>,
    /// The check that each component must pass before a start of it serves.
    pub checks: BTreeMap<LocalName, StartupCheck>,
    /// The versions of this node's unit, if the app has sites. All other fields then refer to these.
    pub site: Option<SiteVersions>,
}

/// The versions of an app with sites that concern one node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SiteVersions {
    /// The version that the node's unit tries or has tried last, with the update from the one that it ran before.
    pub tried: App,
    /// The time at which that version was declared.
    pub at: Hlc,
    /// The time at which the site last changed the time zone of one of its timers; 0 if it never has.
    pub zones_at: UnixMillis,
    /// The versions that other units run, each with only its links and routes to shared parts.
    pub others: Vec<App>,
}

/// A probe that a start must pass.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StartupCheck {
    /// The probe.
    pub probe: StartupProbe,
    /// The id of the update that waits for the result. The component is then started even if it
    /// runs as declared, and a pass is reported to
    /// [`Rollouts::handle_passed`](super::Rollouts::handle_passed).
    pub update: Option<String>,
}

/// The components of the new version that have to prove themselves.
pub fn on_trial<'a>(
    app: &'a App,
    update: &'a Update,
) -> impl Iterator<Item = (&'a LocalName, &'a ComponentSpec)> {
    app.components.iter().filter(|(name, spec)| {
        update.affected.contains(*name)
            || update.previous.components.get(*name).is_none_or(|before| !runs_alike(before, spec))
    })
}

/// Whether any component on trial is to run. Otherwise no node could finish the update.
pub fn needs_trial(app: &App, update: &Update) -> bool {
    on_trial(app, update).any(|(_, spec)| spec.max_replicas() > 0)
}

/// Whether two specs differ only in their labels and replica counts.
pub(super) fn runs_alike(one: &ComponentSpec, other: &ComponentSpec) -> bool {
    let ComponentSpec { replicas, on, .. } = other;
    ComponentSpec { replicas: *replicas, on: on.clone(), ..one.clone() } == *other
}

/// The previous version, with its stores where they are now.
pub fn before(app: &App, update: &Update) -> App {
    with_homes(&update.previous, app)
}

/// Another `version` of `app`, with its stores where `app` has them, and replicated as there.
pub(super) fn with_homes(version: &App, app: &App) -> App {
    let mut before = version.alone();
    for (name, provider) in &mut before.providers {
        let home = app.providers.get(name).and_then(|provider| provider.node);
        provider.node = home.or(provider.node);
        if let Some(next) = app.providers.get(name).filter(|next| next.kind == provider.kind) {
            provider.replication.clone_from(&next.replication);
        }
    }
    before
}

/// The progress of one node with one component on trial.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Step {
    /// It is this node's turn, or was.
    pub(super) has_turn: bool,
    /// The new version has passed its probe here.
    pub(super) has_passed: bool,
    /// It has proven itself on some node.
    pub(super) is_proven_anywhere: bool,
    /// The previous version ran here when the update began.
    pub(super) is_held: bool,
    /// The previous version failed its probe here.
    pub(super) is_previous_rejected: bool,
    /// The update waits for the final probe of it.
    pub(super) is_probed_again: bool,
}

impl InForce {
    /// The new version alone, as on a node that has finished the update.
    pub fn finished(app: &App) -> Self {
        Self {
            app: app.alone(),
            outcome: Outcome::Done,
            former: BTreeSet::new(),
            pending: BTreeSet::new(),
            fallbacks: BTreeSet::new(),
            pinned: BTreeSet::new(),
            checks: BTreeMap::new(),
            site: None,
        }
    }

    /// The parts in force on a node that has taken `steps`, one for each component on trial. A
    /// `bystander` runs none of them.
    pub(super) fn new(
        app: &App,
        update: &Update,
        outcome: Outcome,
        steps: &BTreeMap<&LocalName, Step>,
        is_bystander: bool,
    ) -> Self {
        let mut this = Self { outcome, ..Self::finished(app) };
        for (name, step) in steps {
            this.add(app, update, name, *step);
        }
        match this.outcome {
            Outcome::Done if this.fallbacks.is_empty() => {}
            Outcome::WentBack(_) => this.app = before(app, update),
            _ => this.app = this.mixture(app, &before(app, update), steps, is_bystander),
        }
        this
    }

    /// Sorts one component on trial into the sets.
    fn add(&mut self, app: &App, update: &Update, name: &LocalName, step: Step) {
        let has_previous = update.previous.components.contains_key(name);
        let (is_under_way, is_done) =
            (self.outcome == Outcome::UnderWay, self.outcome == Outcome::Done);
        let is_taken = match self.outcome {
            Outcome::Done => true,
            Outcome::WentBack(_) => false,
            Outcome::UnderWay | Outcome::Stopped(_) => step.has_turn || !has_previous,
        };
        let mut check = |version: &App, update_id| {
            let probe = StartupProbe::of(version, &update.policy, name);
            self.checks.insert(name.clone(), StartupCheck { probe, update: update_id });
        };
        if !is_taken {
            if step.is_previous_rejected {
                check(&update.previous, None);
            }
            self.former.extend(has_previous.then(|| name.clone()));
            return;
        }
        if !step.has_passed || (is_under_way && step.is_probed_again) {
            check(app, Some(update.id.clone()));
        }
        if !step.has_passed {
            self.pending.insert(name.clone());
            if has_previous && (!is_done || step.is_held) && !step.is_previous_rejected {
                self.fallbacks.insert(name.clone());
            }
        }
        let is_scaled = app.components.get(name).is_some_and(|spec| spec.range.is_some());
        if is_under_way && step.has_turn && (is_scaled || update.is_paused || update.is_staged()) {
            self.pinned.insert(name.clone());
        }
    }

    /// Both versions side by side. Parts that only one of them has are always included: another node may need them.
    fn mixture(
        &self,
        new: &App,
        old: &App,
        steps: &BTreeMap<&LocalName, Step>,
        is_bystander: bool,
    ) -> App {
        let is_done = self.outcome == Outcome::Done;
        let is_added = |name: &LocalName| !old.components.contains_key(name);
        let is_routed = |name: &LocalName| new.http.iter().any(|route| route.component == *name);
        let has_switched = |step: &Step| step.has_turn && step.has_passed;
        let leads = steps.iter().any(|(name, step)| {
            (!is_added(name) || is_routed(name))
                && (has_switched(step) || is_done)
                && !self.fallbacks.contains(*name)
        });
        // No route leads to an added component before that has answered its probe.
        let targets_serve = steps.iter().all(|(name, step)| {
            !is_added(name) || !is_routed(name) || has_switched(step) || step.is_proven_anywhere
        });
        let has_new_wiring = |name: &LocalName| match steps.get(name) {
            Some(_) if is_added(name) => true,
            Some(_) if is_done => !self.fallbacks.contains(name),
            Some(step) => has_switched(step),
            None => leads && new.components.contains_key(name),
        };

        let mut components = old.components.clone();
        let is_new = |name: &LocalName| match steps.get(name) {
            Some(_) => !self.former.contains(name),
            None => leads,
        };
        let taken = new.components.iter().filter(|(name, _)| is_new(name));
        components.extend(taken.map(|(name, spec)| (name.clone(), spec.clone())));

        let has_begun = steps.iter().any(|(name, step)| step.has_turn && !is_added(name));
        let mut providers = old.providers.clone();
        for (name, spec) in &new.providers {
            let is_taken = providers.get(name).is_none_or(|before| {
                leads
                    // A node has one process for a provider, so the probe can't have its own.
                    || (has_begun && is_process(spec))
                    // The new version is tried against this provider from other nodes.
                    || (is_bystander && is_remote(before) && is_remote(spec))
            });
            if is_taken {
                providers.insert(name.clone(), spec.clone());
            }
        }

        let mut timers = sides(&new.timers, &old.timers, |one| has_new_wiring(&one.component));
        let mut names = BTreeSet::new();
        timers.retain(|timer| names.insert(timer.name.clone()));
        let has_new_routes = (leads && targets_serve) || old.http.is_empty();
        App {
            name: new.name.clone(),
            components,
            providers,
            links: sides(&new.links, &old.links, |link| has_new_wiring(&link.from)),
            http: if has_new_routes { new.http.clone() } else { old.http.clone() },
            subscriptions: sides(&new.subscriptions, &old.subscriptions, |one| {
                has_new_wiring(&one.component)
            }),
            bridges: if leads { new.bridges.clone() } else { old.bridges.clone() },
            private: new.private,
            gateway: if has_new_routes { new.gateway.clone() } else { old.gateway.clone() },
            timers,
            site: SiteInputs {
                unserved: &new.site.unserved | &old.site.unserved,
                ..new.site.clone()
            },
            update: None,
        }
    }
}

/// The items of `new` for which `is_new` holds, then those of `old` for which it does not.
fn sides<T: Clone>(new: &[T], old: &[T], is_new: impl Fn(&T) -> bool) -> Vec<T> {
    let (new, old) = (new.iter().filter(|one| is_new(one)), old.iter().filter(|one| !is_new(one)));
    new.chain(old).cloned().collect()
}

fn is_process(provider: &ProviderSpec) -> bool {
    matches!(&provider.kind, ProviderKind::Backend(backend) if backend.name == Process::BACKEND)
}

/// Whether only some nodes serve a provider, and none of them holds its state.
fn is_remote(provider: &ProviderSpec) -> bool {
    !provider.on.is_empty() && !provider.kind.is_stateful()
}
