//! The desired state: the apps, links, routes and publishers that the records declare, as one node
//! sees them. It is read on each call, and replaced when a record changes.

mod closed;
mod elected;
mod messages;
mod offline;
mod replaced_links;
mod settings;
mod updates;

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

use wattle_contracts::call::{CallError, ErrorKind};
use wattle_contracts::id::{
    AppName, ComponentId, ContractId, Digest, LabelSelector, Labels, LocalName, NodeId,
};
use wattle_contracts::manifest::{ModelFolder, Process};
use wattle_contracts::record::{
    App, ComponentSpec, Declaration, Hardening, HttpRoute, ProviderKind, ProviderSpec, Record,
    RecordBody, RecordKey, StoreDeletion, Version,
};

use crate::homes::{ElectedStore, HomeDirectory, HomeDirectoryBuilder};
use crate::links::{Import, ImportTarget, Links};
use crate::offline::OfflineSites;
use crate::outbox::MessageGrants;
use crate::publishers::Publishers;
use crate::reservations::Reservations;
use crate::rollout::InForce;
use crate::roster::{ClosedSites, SiteTitles};
use crate::routes::Routes;
use crate::routing::{CallTarget, carries};
use crate::sites::{self, OwnSite};
use crate::stores::Deletions;
use crate::time::Time;
use replaced_links::ReplacedLinks;
pub use settings::{ConfigOverrides, OverrideValue};
pub use updates::AppUpdate;
use updates::OtherVersion;

/// Everything that is declared.
#[derive(Debug, Default)]
pub struct DesiredState {
    /// The labels of the node for which it was built.
    labels: Labels,
    /// The apps, each with the version of its record. Their components have the effective
    /// configuration, including overrides.
    apps: BTreeMap<AppName, (Arc<App>, Version)>,
    /// The apps that depend on the node's labels, as they were before they were localized.
    unlocalized: BTreeMap<AppName, Arc<App>>,
    links: Links,
    settings: ConfigOverrides,
    publishers: Publishers,
    offline_sites: OfflineSites,
    closed_sites: ClosedSites,
    site_titles: SiteTitles,
    hardening: Option<Hardening>,
    routes: Routes,
    reservations: Reservations,
    /// Built for the first message.
    message_grants: OnceLock<MessageGrants>,
    /// The apps whose record also holds a previous version.
    updates: BTreeMap<AppName, Arc<AppUpdate>>,
    /// Both versions of the apps whose nodes don't all run the same one.
    other_versions: Vec<OtherVersion>,
    replaced: ReplacedLinks,
    /// The node for which it was built, if it is for one node.
    me: Option<NodeId>,
    homes: Arc<HomeDirectory>,
    deletions: Deletions,
    elected: BTreeMap<AppName, Vec<ElectedStore>>,
}

/// The declaration behind a name within an app.
pub enum Target<'a> {
    /// A component.
    Component(&'a ComponentSpec),
    /// A provider.
    Provider(&'a ProviderSpec),
}

impl<'a> Target<'a> {
    /// The component or provider `name` of `app`.
    pub fn of(app: &'a App, name: &LocalName) -> Option<Self> {
        let component = app.components.get(name).map(Self::Component);
        component.or_else(|| app.providers.get(name).map(Self::Provider))
    }

    /// The labels that its nodes carry.
    pub fn on(&self) -> &'a LabelSelector {
        match self {
            Self::Component(spec) => &spec.on,
            Self::Provider(spec) => &spec.on,
        }
    }

    /// The label that defines its sites, if it has an instance for each.
    pub fn per(&self) -> Option<&'a str> {
        match self {
            Self::Component(spec) => spec.per.as_deref(),
            Self::Provider(spec) => spec.per.as_deref(),
        }
    }

    /// Whether a node with `labels` may run it: `on` selects the node, and the node has a site if it needs one.
    pub fn may_run_on(&self, labels: &Labels) -> bool {
        carries(labels, self.on()) && self.per().is_none_or(|label| labels.contains_key(label))
    }

    /// The site of the instance, if this is a localized declaration.
    pub fn site(&self) -> OwnSite<'a> {
        OwnSite::of(self.per(), self.on())
    }
}

impl DesiredState {
    /// The state that `records` declare, ignoring the previous versions of apps.
    pub fn new<'a>(records: impl IntoIterator<Item = &'a Record>) -> Self {
        Self::with_updates(records, &Labels::new(), |_| None)
    }

    /// The state that `records` declare for a node with `labels`, which define its sites. For an app with two versions, `in_force` returns the parts
    /// that apply on this node.
    pub fn with_updates<'a>(
        records: impl IntoIterator<Item = &'a Record>,
        labels: &Labels,
        in_force: impl Fn(&App) -> Option<InForce>,
    ) -> Self {
        Self::of_node(None, records, labels, in_force)
    }

    /// Like [`Self::with_updates`], for the node `me`. If a store has two homes, that node keeps the one that it had.
    pub fn of_node<'a>(
        me: Option<NodeId>,
        records: impl IntoIterator<Item = &'a Record>,
        labels: &Labels,
        in_force: impl Fn(&App) -> Option<InForce>,
    ) -> Self {
        Self::of_apps(me, records, labels, in_force, None)
    }

    /// Like [`Self::of_node`], with `only` these apps.
    fn of_apps<'a>(
        me: Option<NodeId>,
        records: impl IntoIterator<Item = &'a Record>,
        labels: &Labels,
        in_force: impl Fn(&App) -> Option<InForce>,
        only: Option<&BTreeSet<AppName>>,
    ) -> Self {
        let mut claims = HomeDirectoryBuilder::default();
        let (mut apps, mut links) = (BTreeMap::new(), Vec::new());
        let mut updates: BTreeMap<AppName, AppUpdate> = BTreeMap::new();
        let mut settings = ConfigOverrides::default();
        let mut publishers = Vec::new();
        let mut offline_sites = OfflineSites::default();
        let mut closed_sites = ClosedSites::default();
        let mut site_titles = SiteTitles::default();
        let mut hardening = None;
        let mut deletions = Deletions::default();
        let mut followed = BTreeMap::new();
        let mut unlocalized = BTreeMap::new();
        let mut declarations = Vec::new();
        for record in records {
            claims.add(record);
            if only.zip(app_of(&record.key)).is_some_and(|(only, app)| !only.contains(app)) {
                continue;
            }

            let version = record.version;
            if let Some(app) = record.app() {
                declarations.push(record);
                deletions.extend(record.preceding_deletions().iter().cloned());
                let mut app = match in_force(app) {
                    Some(in_force) => {
                        let (update, in_force) = AppUpdate::new(app, in_force);
                        updates.insert(app.name.clone(), update);
                        in_force
                    }
                    None => app.clone(),
                };
                if sites::depends_on_labels(&app) {
                    unlocalized.insert(app.name.clone(), Arc::new(app.clone()));
                }
                sites::localize(&mut app, labels);
                apps.insert(app.name.clone(), (app, version));
                continue;
            }
            offline_sites.add(record);
            closed_sites.add(record);
            site_titles.add(record);
            hardening = Hardening::of(record).or(hardening);
            deletions.extend(StoreDeletion::of(&record.key));
            match (&record.key, &record.body) {
                (RecordKey::Link(key), RecordBody::Link(link)) => {
                    links.push((&**key, &**link, version))
                }
                (RecordKey::Config(key), RecordBody::Config(config)) => {
                    settings.insert(key, config, version);
                }
                (RecordKey::Publisher(key), RecordBody::Publisher(publisher)) => {
                    publishers.push((*key, &**publisher, version));
                }
                (RecordKey::NodeKeyRotation(former), RecordBody::NodeKeyRotation(by)) => {
                    followed.insert(*former, by.rotation.body.successor);
                }
                _ => {}
            }
        }
        if closed_sites.covers(labels) {
            apps.values_mut().for_each(|(app, _)| closed::stop_timers(app));
        }
        move_homes(&mut apps, &followed);
        let has_elected = |app: &App| app.providers.values().any(ProviderSpec::is_elected);
        let mut all =
            apps.values().map(|(app, _)| app).chain(updates.values().map(|one| &one.declared));
        let is_needed = claims.has_claims() || all.any(has_elected);
        let homes = Arc::new(if is_needed { claims.build(me) } else { HomeDirectory::default() });
        let elected = apps.iter_mut().map(|(name, (app, _))| {
            let update = updates.get(name).filter(|update| update.outcome.is_mixed());
            let declared = update.map(AppUpdate::tried);
            (name.clone(), elected::set_homes(app, declared, (me, labels), &homes))
        });
        let elected = elected.filter(|(_, stores)| !stores.is_empty()).collect();
        let overrides = links.clone();
        let links = Links::new(apps.values().map(|(app, version)| (app, *version)), links);
        updates.values_mut().for_each(|update| update.configure(&mut settings, labels));
        let updates: BTreeMap<AppName, Arc<AppUpdate>> =
            updates.into_iter().map(|(name, update)| (name, Arc::new(update))).collect();
        for (app, _) in apps.values_mut() {
            settings.lay_over(app);
        }
        let reservations = Reservations::new(declarations);
        let routes = Routes::new(apps.values().map(|(app, version)| (app, *version)));
        let routes = routes.within(&reservations);
        let publishers = Publishers::new(publishers);
        let versions = updates.iter().filter_map(|(name, update)| {
            let (_, version) = apps.get(name)?;
            Some((&**update, *version))
        });
        let other_versions = updates::other_versions(versions, &overrides);
        let replaced = ReplacedLinks::default();
        let shared = |(name, (app, version))| (name, (Arc::new(app), version));
        let apps = apps.into_iter().map(shared).collect();
        let labels = labels.clone();
        Self {
            labels,
            apps,
            unlocalized,
            links,
            settings,
            publishers,
            offline_sites,
            closed_sites,
            site_titles,
            hardening,
            routes,
            reservations,
            message_grants: OnceLock::new(),
            updates,
            other_versions,
            replaced,
            me,
            homes,
            deletions,
            elected,
        }
    }

    /// Makes this the successor of `before` at `now`. Calls along the links that it replaces get a grace period.
    pub fn after(mut self, before: &Self, now: Time) -> Self {
        self.replaced = before.replaced.next((&before.links, &self.links), |_| true, now);
        self
    }

    /// The successor of this state at `now`, if `records` differ only for the apps in `changed`.
    /// The other apps are not read again, so the cost of a change hardly depends on their number.
    pub fn with_changed<'a>(
        &self,
        mut changed: BTreeSet<AppName>,
        records: impl IntoIterator<Item = &'a Record>,
        in_force: impl Fn(&App) -> Option<InForce>,
        now: Time,
    ) -> Self {
        // Apps with two versions share their tables.
        let mixed = self.updates.iter().filter(|(_, update)| update.is_mixed());
        changed.extend(mixed.map(|(name, _)| name.clone()));
        let mut declarations: Vec<&Record> = Vec::new();
        let records = records
            .into_iter()
            .inspect(|record| declarations.extend(record.app().map(|_| *record)));
        let mut read = Self::of_apps(self.me, records, &self.labels, in_force, Some(&changed));
        read.deletions.extend(declarations.iter().flat_map(|it| it.preceding_deletions()).cloned());
        let reservations = Reservations::new(declarations);

        let apps = with_replaced(&self.apps, |name| changed.contains(name), read.apps);
        let links = self.links.with_replaced(&changed, read.links);
        let is_changed = |id: &ComponentId| changed.contains(&id.app);
        Self {
            routes: Routes::new(apps.values().map(|(app, version)| (&**app, *version)))
                .within(&reservations),
            reservations,
            replaced: self.replaced.next((&self.links, &links), is_changed, now),
            settings: self.settings.with_replaced(&changed, read.settings),
            updates: with_replaced(&self.updates, |name| changed.contains(name), read.updates),
            unlocalized: with_replaced(
                &self.unlocalized,
                |name| changed.contains(name),
                read.unlocalized,
            ),
            elected: with_replaced(&self.elected, |name| changed.contains(name), read.elected),
            homes: if read.homes.is_empty() { Arc::clone(&self.homes) } else { read.homes },
            apps,
            links,
            ..read
        }
    }

    /// The end of the grace period in which calls may still reach `target` along replaced links.
    pub fn is_called_until(&self, target: &ComponentId, now: Time) -> Option<Time> {
        self.replaced.lead_to(target).filter(|until| now < *until)
    }

    /// The number of links that lead to `target`.
    pub fn links_to(&self, target: &ComponentId) -> usize {
        self.links.iter().filter(|(_, _, link)| link.to == *target).count()
    }

    /// The labels of the node for which it was built, which define the sites of its per-site instances.
    pub fn labels(&self) -> &Labels {
        &self.labels
    }

    /// The deletions of stores that are recorded, or that a declaration names.
    pub fn deletions(&self) -> &Deletions {
        &self.deletions
    }

    /// The sites that are closed.
    pub fn closed_sites(&self) -> &ClosedSites {
        &self.closed_sites
    }

    /// The settings of the mesh, if it is hardened.
    pub fn hardening(&self) -> Option<&Hardening> {
        self.hardening.as_ref()
    }

    /// The names of the sites.
    pub fn site_titles(&self) -> &SiteTitles {
        &self.site_titles
    }

    /// The declared apps, by name.
    pub fn apps(&self) -> impl Iterator<Item = &App> {
        self.apps.values().map(|(app, _)| &**app)
    }

    /// The app with this name, if it is declared.
    pub fn app(&self, name: &AppName) -> Option<&App> {
        self.apps.get(name).map(|(app, _)| &**app)
    }

    /// Like [`Self::app`], for a caller that keeps it.
    pub(crate) fn shared_app(&self, name: &AppName) -> Option<Arc<App>> {
        self.apps.get(name).map(|(app, _)| Arc::clone(app))
    }

    /// Another version of an app as it would run here, with this node's labels and the overrides.
    pub fn localized(&self, mut app: App) -> App {
        sites::localize(&mut app, &self.labels);
        self.settings.clone().lay_over(&mut app);
        app
    }

    /// The app with the `on` and the labels of its manifest, which cover all sites. Only [`Self::app`] is certain to
    /// have the overrides and the current homes.
    pub fn unlocalized(&self, name: &AppName) -> Option<&App> {
        self.unlocalized.get(name).map(Arc::as_ref).or_else(|| self.app(name))
    }

    /// The artifacts of its components, with those of their adapters, and the programs and models of its providers.
    pub fn artifacts(&self) -> BTreeSet<Digest> {
        let both = self.apps.keys().flat_map(|name| self.artifacts_of_both(name));
        self.apps().flat_map(artifacts_of).chain(both).collect()
    }

    /// The artifacts that this state needs and `next` does not, because their app has a newer
    /// record. An app that is merely missing, perhaps because its record can't be read, still needs
    /// its artifacts. `stored` returns the version of a record.
    pub fn artifacts_replaced_by(
        &self,
        next: &Self,
        stored: impl Fn(&RecordKey) -> Option<Version>,
    ) -> Vec<Digest> {
        let is_replaced = |(name, (_, version)): &(&AppName, &(Arc<App>, Version))| {
            next.version(name) != Some(*version)
                && stored(&RecordKey::App((*name).clone())).is_some_and(|stored| stored > *version)
        };
        let replaced = self.apps.iter().filter(is_replaced);
        let before = replaced
            .flat_map(|(name, (app, _))| artifacts_of(app).chain(self.artifacts_of_both(name)));
        let needed = LazyCell::new(|| next.artifacts());
        before.filter(|digest| !needed.contains(digest)).collect()
    }

    /// The version of an app's record.
    pub fn version(&self, name: &AppName) -> Option<Version> {
        self.apps.get(name).map(|(_, version)| *version)
    }

    /// The current declaration of `id`. It changes with its app and its configuration.
    pub fn declaration(&self, id: &ComponentId) -> Option<Declaration> {
        let version = self.version(&id.app)?;
        let since = self.update(&id.app).and_then(|update| update.declared_at(&id.name));
        Some(Declaration { app: since.unwrap_or(version.at), config: self.settings.hash(id) })
    }

    /// The links of all apps.
    pub fn links(&self) -> &Links {
        &self.links
    }

    /// The publishers whose components may run.
    pub fn publishers(&self) -> &Publishers {
        &self.publishers
    }

    /// The configuration overrides.
    pub fn settings(&self) -> &ConfigOverrides {
        &self.settings
    }

    /// The component or provider `id`.
    pub fn target(&self, id: &ComponentId) -> Result<Target<'_>, CallError> {
        let not_linked = |message: String| CallError::new(ErrorKind::NotLinked, message);
        let app = self
            .app(&id.app)
            .ok_or_else(|| not_linked(format!("no app `{}` is declared in this mesh", id.app)))?;
        Target::of(app, &id.name).ok_or_else(|| {
            not_linked(format!("app `{}` has no component or provider `{}`", id.app, id.name))
        })
    }

    /// The component or provider `id`, as routing needs it.
    pub fn call_target<'a>(&'a self, id: &'a ComponentId) -> Result<CallTarget<'a>, CallError> {
        let target = self.target(id)?;
        let provider = match target {
            Target::Component(_) => None,
            Target::Provider(spec) => Some(spec),
        };
        let hosts = self.hardening().and_then(|_| self.hosts_of(id));
        Ok(CallTarget { id, provider, site: target.site(), hosts })
    }

    /// The `on` of the component `id` in the version in force, in the newest one, and in the one before that.
    fn hosts_of<'a>(&'a self, id: &ComponentId) -> Option<[&'a LabelSelector; 3]> {
        let on = |app: &'a App| Some(&app.components.get(&id.name)?.on);
        let in_force = on(self.app(&id.app)?)?;
        let newest = self.update(&id.app).map(|update| &update.declared);
        let previous = newest.and_then(|app| on(&app.update.as_ref()?.previous));
        Some([in_force, newest.and_then(on).unwrap_or(in_force), previous.unwrap_or(in_force)])
    }

    /// The digest of the version in which the component `id` is to run on this node.
    pub fn digest(&self, id: &ComponentId) -> Option<Digest> {
        self.app(&id.app)?.components.get(&id.name).map(|spec| spec.digest)
    }

    /// The links of `source`'s import of `contract`.
    pub fn import(
        &self,
        source: &ComponentId,
        contract: &ContractId,
    ) -> Result<&Import, CallError> {
        let others = || self.other_versions.iter().find_map(|one| one.links.get(source, contract));
        self.links.get(source, contract).or_else(others).ok_or_else(|| {
            let named = contract.unversioned();
            let message = format!(
                "`{source}` imports `{contract}`, and that import has no link; add a [[link]] \
                 with from = \"{}\" and contract = \"{named}\" to the app, or run: wattle app link \
                 put {source} {named} TARGET",
                source.name,
            );
            CallError::new(ErrorKind::NotLinked, message)
        })
    }

    /// The links by which `source` may call `contract` of `target`, each with its contract as it is
    /// written.
    pub fn links_between<'t, 'a>(
        &'t self,
        source: &'a ComponentId,
        contract: &'a ContractId,
        target: &ComponentId,
        now: Time,
    ) -> impl Iterator<Item = (&'t ContractId, &'t ImportTarget)> + use<'t, 'a> {
        let others = self.other_versions.iter().map(|one| &one.links);
        let imports = [&self.links].into_iter().chain(others);
        let imports = imports.filter_map(move |links| links.get(source, contract));
        let links = imports
            .flat_map(|import| import.targets().iter().map(move |link| (import.contract(), link)));
        let target = target.clone();
        links
            .chain(self.replaced.of(source, contract, now))
            .filter(move |(_, link)| link.to == target)
    }

    /// Whether an HTTP route leads to `target` from a gateway with these labels.
    pub fn answers_http(&self, target: &ComponentId, gateway: &Labels) -> bool {
        let others = self.other_versions.iter().map(|one| &one.routes);
        [&self.routes].into_iter().chain(others).any(|routes| routes.lead_to(target, gateway))
    }

    /// The component that answers a request for `path` at `host` on this node's gateway. A route to a per-site
    /// component counts only if its site has a node for it: this one, or `any_node` that is known, reachable or not.
    pub fn route(
        &self,
        host: &str,
        path: &str,
        any_node: impl Fn(&LabelSelector) -> bool,
    ) -> Option<&ComponentId> {
        self.declared_route(host, path, any_node).map(|(_, component)| component)
    }

    /// Like [`Self::route`], with the declaration of the route.
    pub fn declared_route(
        &self,
        host: &str,
        path: &str,
        any_node: impl Fn(&LabelSelector) -> bool,
    ) -> Option<(&HttpRoute, &ComponentId)> {
        self.routes
            .find_on(&self.labels, host, path, any_node)
            .filter(|_| !self.is_in_closed_site())
    }
}

/// The app that records of this key are a part of.
pub fn app_of(key: &RecordKey) -> Option<&AppName> {
    match key {
        RecordKey::App(name) => Some(name),
        RecordKey::Link(key) => Some(&key.from.app),
        RecordKey::Config(key) => Some(&key.component.app),
        _ => None,
    }
}

/// A copy of `all` in which `others` take the place of the replaced entries.
fn with_replaced<K: Ord + Clone, V: Clone>(
    all: &BTreeMap<K, V>,
    is_replaced: impl Fn(&K) -> bool,
    others: BTreeMap<K, V>,
) -> BTreeMap<K, V> {
    let mut all = all.clone();
    all.retain(|key, _| !is_replaced(key));
    all.extend(others);
    all
}

/// The artifacts of an app's components, with those of their adapters, and the files of its providers.
pub fn artifacts_of(app: &App) -> impl Iterator<Item = Digest> {
    let components = app.components.values().flat_map(ComponentSpec::artifacts);
    let files = app.providers.values().filter_map(|provider| match &provider.kind {
        ProviderKind::Backend(backend) => match Process::of(backend) {
            Some(process) => process.ok()?.digest(),
            None => ModelFolder::digest(backend),
        },
        _ => None,
    });
    let migrations =
        app.providers.values().filter_map(|spec| Some(spec.migrations.as_ref()?.digest));
    components.map(|(digest, _)| digest).chain(files).chain(migrations)
}

/// Makes each store follow the key rotations of its home node.
fn move_homes(apps: &mut BTreeMap<AppName, (App, Version)>, followed: &BTreeMap<NodeId, NodeId>) {
    let providers = apps.values_mut().flat_map(|(app, _)| app.providers.values_mut());
    for home in providers.filter_map(|provider| provider.node.as_mut()) {
        let next = |node: &NodeId| followed.get(node).copied();
        // The number of key rotations bounds the length of any chain.
        let names = std::iter::successors(Some(*home), next).take(followed.len() + 1);
        *home = names.last().unwrap_or(*home);
    }
}

#[cfg(test)]
pub(crate) mod tests;
