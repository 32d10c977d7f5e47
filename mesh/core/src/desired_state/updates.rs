//! The apps with two versions, as they apply on this node. Each component runs in one version here,
//! and exchanges calls with nodes that run the other.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use wattle_contracts::id::{AppName, ComponentId, Digest, Labels, LocalName};
use wattle_contracts::record::{
    App, ComponentSpec, Declaration, Hlc, Link, LinkKey, Update, Version,
};
use wattle_contracts::trust::UnixMillis;

use super::{ConfigOverrides, DesiredState, artifacts_of};
use crate::links::Links;
use crate::rollout::{InForce, Outcome, SiteVersions, StartupCheck, before, on_trial};
use crate::routes::Routes;

/// An app with a current or finished update.
#[derive(Debug)]
pub struct AppUpdate {
    /// The app with both versions, as its record declares it.
    pub declared: App,
    /// The state of the update; in this node's unit, if the app has sites.
    pub outcome: Outcome,
    /// The versions of this node's unit, if the app has sites.
    site: Option<SiteVersions>,
    /// The components that run here in the previous version.
    former: BTreeSet<LocalName>,
    /// The components that have to prove themselves.
    on_trial: BTreeSet<LocalName>,
    /// The components whose new version has yet to pass its probe here.
    pending: BTreeSet<LocalName>,
    /// The previous versions that serve in the meantime.
    fallbacks: BTreeMap<LocalName, ComponentSpec>,
    pinned: BTreeSet<LocalName>,
    checks: BTreeMap<LocalName, StartupCheck>,
}

/// The links and routes of either the previous or the new version of all such apps, which other
/// nodes may be using.
#[derive(Debug, Default)]
pub(super) struct OtherVersion {
    pub(super) links: Links,
    pub(super) routes: Routes,
}

impl AppUpdate {
    /// Splits `in_force` into the update and the app that applies on this node.
    pub(super) fn new(declared: &App, in_force: InForce) -> (Self, App) {
        let InForce { app, outcome, former, pending, fallbacks, pinned, checks, site } = in_force;
        let tried = site.as_ref().map_or(declared, |site| &site.tried);
        let previous = tried.update.iter().flat_map(|update| &update.previous.components);
        let fallbacks = previous.filter(|(name, _)| fallbacks.contains(*name));
        let fallbacks = fallbacks.map(|(name, spec)| (name.clone(), spec.clone())).collect();
        let on_trial = tried.update.iter().flat_map(|update| on_trial(tried, update));
        let on_trial = on_trial.map(|(name, _)| name.clone()).collect();
        let declared = declared.clone();
        (
            Self { declared, outcome, site, former, on_trial, pending, fallbacks, pinned, checks },
            app,
        )
    }

    /// Applies the configuration overrides to the fallbacks, and confines them to the site of `labels`.
    pub(super) fn configure(&mut self, settings: &mut ConfigOverrides, labels: &Labels) {
        let components = std::mem::take(&mut self.fallbacks);
        let mut app = App { components, ..App::new(self.declared.name.clone()) };
        settings.lay_over(&mut app);
        crate::sites::localize(&mut app, labels);
        self.fallbacks = app.components;
    }

    /// Whether this node may exchange calls with nodes that run the other version.
    pub(super) fn is_mixed(&self) -> bool {
        self.outcome.is_mixed() || !self.fallbacks.is_empty() || !self.of_other_units().is_empty()
    }

    /// The update: the previous version, and the checks that the new one must pass. In an app with sites, it is the
    /// one of this node's unit.
    pub fn update(&self) -> Option<&Update> {
        self.tried().update.as_deref()
    }

    /// The new version on this node, with its update. A site that is held back has an earlier one than `declared`.
    pub fn tried(&self) -> &App {
        self.site.as_ref().map_or(&self.declared, |site| &site.tried)
    }

    /// The versions to which this node's unit may switch in a maintenance window. Their files are fetched beforehand.
    pub fn upcoming(&self) -> Vec<&App> {
        let update = self.declared.update.as_deref().filter(|one| one.policy.window.is_some());
        let (Some(update), Some(site)) = (update, &self.site) else { return Vec::new() };
        // A unit that is further behind takes the last released version while the newest is held back.
        let released = (site.at < update.since).then_some(&*update.previous);
        [&self.declared].into_iter().chain(released).collect()
    }

    /// The time of the declaration that this node runs `component` by, unless that is the current record.
    pub(super) fn declared_at(&self, component: &LocalName) -> Option<Hlc> {
        let is_rolled_back = self.site.is_some() && matches!(self.outcome, Outcome::WentBack(_));
        if is_rolled_back || !self.takes(component) {
            return self.update().map(|update| update.since);
        }
        self.site.as_ref().map(|site| site.at)
    }

    /// The time at which the node's site last changed the time zone of a timer, if the app has sites.
    pub fn zones_at(&self) -> Option<UnixMillis> {
        self.site.as_ref().map(|site| site.zones_at)
    }

    fn of_other_units(&self) -> &[App] {
        self.site.as_ref().map_or(&[], |site| &site.others)
    }

    /// The versions whose links and routes other nodes may be using.
    pub(super) fn other_versions(&self) -> Vec<App> {
        let is_updating = self.outcome.is_mixed() || !self.fallbacks.is_empty();
        let update = self.update().filter(|_| is_updating);
        let own = update.map(|update| [before(self.tried(), update), self.tried().alone()]);
        own.into_iter().flatten().chain(self.of_other_units().iter().cloned()).collect()
    }

    /// Whether a component is to run here in the new version.
    pub fn takes(&self, component: &LocalName) -> bool {
        !self.former.contains(component)
    }

    /// The components that run here whatever the load and the placement are.
    pub fn pinned(&self) -> impl Iterator<Item = ComponentId> {
        self.pinned.iter().map(|name| ComponentId::new(self.declared.name.clone(), name.clone()))
    }
}

/// Both versions of the apps in `updates` whose nodes don't all run the same. `overrides` take
/// precedence over the links of either.
pub(super) fn other_versions<'a>(
    updates: impl Iterator<Item = (&'a AppUpdate, Version)>,
    overrides: &[(&LinkKey, &Link, Version)],
) -> Vec<OtherVersion> {
    // A table holds at most one version of each app.
    let mut all = BTreeMap::<usize, Vec<_>>::new();
    for (one, version) in updates {
        for (at, app) in one.other_versions().into_iter().enumerate() {
            all.entry(at).or_default().push((app, version));
        }
    }
    let tables = all.into_values().map(|apps| {
        let apps = || apps.iter().map(|(app, version)| (app, *version));
        let links = Links::new(apps(), overrides.iter().copied());
        OtherVersion { links, routes: Routes::new(apps()) }
    });
    tables.collect()
}

impl DesiredState {
    /// Whether any version of its app that is in force, or is about to be, declares `store` as an embedded store.
    pub fn declares_store(&self, store: &ComponentId) -> bool {
        let update = self.update(&store.app);
        let others = update.map(AppUpdate::other_versions).unwrap_or_default();
        let coming = update.filter(|it| !it.outcome.is_abandoned()).map(|it| &it.declared);
        let mut versions = self.unlocalized(&store.app).into_iter().chain(coming).chain(&others);
        versions
            .any(|app| app.providers.get(&store.name).is_some_and(|spec| spec.kind.is_stateful()))
    }

    /// The update of an app, if it has two versions.
    pub fn update(&self, app: &AppName) -> Option<&AppUpdate> {
        self.updates.get(app).map(Arc::as_ref)
    }

    /// The apps that have two versions.
    pub fn updates(&self) -> impl Iterator<Item = &AppUpdate> {
        self.updates.values().map(Arc::as_ref)
    }

    /// The check that a start of `id` must pass before it serves.
    pub fn startup_check(&self, id: &ComponentId) -> Option<&StartupCheck> {
        self.update(&id.app)?.checks.get(&id.name)
    }

    /// The id of the update that waits for `id` to pass its startup check here.
    pub fn awaiting_update(&self, id: &ComponentId) -> Option<&str> {
        self.startup_check(id)?.update.as_deref()
    }

    /// Whether the new version of `id` has yet to pass its probe here.
    pub fn is_pending(&self, id: &ComponentId) -> bool {
        self.update(&id.app).is_some_and(|update| update.pending.contains(&id.name))
    }

    /// The previous version of `id`, if that serves until the new one has passed its probe.
    pub fn fallback(&self, id: &ComponentId) -> Option<&ComponentSpec> {
        self.update(&id.app)?.fallbacks.get(&id.name)
    }

    /// The declaration of the version of `id` that serves while the new one is pending.
    pub fn fallback_declaration(&self, id: &ComponentId) -> Option<Declaration> {
        self.fallback(id)?;
        let since = self.update(&id.app)?.update()?.since;
        Some(Declaration { app: since, ..self.declaration(id)? })
    }

    /// The declaration that nodes report when they run the target version of `id`.
    pub fn wanted_declaration(&self, id: &ComponentId) -> Option<Declaration> {
        let own = self.declaration(id)?;
        match self.update(&id.app) {
            Some(update) if update.outcome.is_mixed() => {
                let at = update.site.as_ref().map(|site| site.at);
                Some(Declaration { app: at.or(self.version(&id.app).map(|one| one.at))?, ..own })
            }
            _ => Some(own),
        }
    }

    /// Whether `id` has to prove itself, so that some nodes run one version of it, and some the other.
    pub fn is_on_trial(&self, id: &ComponentId) -> bool {
        self.update(&id.app)
            .is_some_and(|update| update.outcome.is_mixed() && update.on_trial.contains(&id.name))
    }

    /// The declaration of `id` whose nodes are preferred for calls; `None` during an update, when
    /// both versions are equal.
    pub fn preferred_declaration(&self, id: &ComponentId) -> Option<Declaration> {
        self.declaration(id).filter(|_| !self.is_on_trial(id))
    }

    /// Whether a node that reports the declaration `said` for `id` runs an accepted version.
    pub fn accepts(&self, id: &ComponentId, said: &Declaration) -> bool {
        let Some(own) = self.declaration(id) else { return false };
        // Each site runs the version that works there, for any length of time.
        if self.update(&id.app).is_some_and(|update| update.site.is_some()) {
            return own.config == said.config && said.app != Hlc::default();
        }
        let update = self.update(&id.app).filter(|_| self.is_on_trial(id));
        let since = update.and_then(AppUpdate::update).map(|update| update.since);
        let new = update.and_then(|_| self.version(&id.app)).map(|version| version.at);
        own == *said || (own.config == said.config && [since, new].contains(&Some(said.app)))
    }

    /// The artifacts of both versions of an app.
    pub(super) fn artifacts_of_both(&self, app: &AppName) -> impl Iterator<Item = Digest> {
        self.update(app).into_iter().flat_map(|one| {
            let former = one.update().into_iter().flat_map(|update| artifacts_of(&update.previous));
            let released = one.declared.update.iter().flat_map(|one| artifacts_of(&one.previous));
            artifacts_of(&one.declared)
                .chain(artifacts_of(one.tried()))
                .chain(former)
                .chain(released)
        })
    }
}
