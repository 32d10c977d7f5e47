//! Declaring an app: validation, and the choices that are made only once.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use wattle_contracts::id::{AppName, ComponentId, LocalName, NodeId};
use wattle_contracts::manifest::{ComponentInterfaces, Manifest, ManifestComponent, ManifestError};
use wattle_contracts::record::{
    App, Hlc, ImportSpec, ProviderKind, RecordBody, RecordKey, Version,
};
use wattle_contracts::wire::RELEASE_0_4;
use wattle_contracts::wire::reasons::Reason;
use wattle_mesh_core::app_versions::is_same_version;
use wattle_mesh_core::authorization::sockets::SOCKETS;
use wattle_mesh_core::cells::hub_limit::TooManyHubs;
use wattle_mesh_core::declare::Preconditions;
use wattle_mesh_core::links::Links;
use wattle_mesh_core::outbox::{grant_warning, receiver_warnings};
use wattle_mesh_core::stores::keep_groups;
use wattle_node_api::ApplyRequest;
use wattle_node_api::from_manifest::{self, ArtifactProperties};
use wattle_node_backends::{check_site_settings, shared_data_warnings};
use wattle_node_base::change_error::Notes;
use wattle_runtime::{Actor, ActorConfig, Component, Interface, is_host_contract};

use super::downgrade::VERSION_NOT_KEPT;
use super::release_gate::ReleaseError;
use super::stores::StoreChangeError;
use super::{Deployer, Signer, unserved};
use crate::apps::link_check;
use crate::artifacts::{Adapters, check_provider_file, file_named_by, limits, load};

/// Why an app is not declared. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ApplyError {
    /// The manifest is wrong.
    #[error(transparent)]
    Manifest(#[from] ManifestError),
    /// The manifest is valid, but a component can't work.
    #[error("{}component `{component}`: {why}", Reason::InManifest { file, line: *line, column: *column })]
    Component { file: String, line: usize, column: usize, component: LocalName, why: String },
    /// No node could serve a provider as it is declared.
    #[error("{}provider `{provider}`: {why}", Reason::InManifest { file, line: *line, column: *column })]
    Provider { file: String, line: usize, column: usize, provider: LocalName, why: String },
    /// Another app answers these requests.
    #[error(
        "the route `{route}` belongs to app `{other}`: choose another host or path, or take it over with --take-over"
    )]
    RouteTaken { route: String, other: AppName },
    /// It conflicts with a private app, or is private and conflicts with another.
    #[error(transparent)]
    Private(#[from] wattle_mesh_core::reservations::PrivacyConflict),
    /// It would cut an app off from its data.
    #[error(transparent)]
    Store(#[from] StoreChangeError),
    /// A node or the command line is too old for it.
    #[error(transparent)]
    Release(#[from] ReleaseError),
    /// The app is not at the version that the operator expected.
    #[error(
        "`{app}` is not at version {expected}, so nothing was changed: {now}. To see the changes: \
         wattle app history {app}"
    )]
    Changed {
        app: AppName,
        /// The version that was asked for; 0 for none.
        expected: u64,
        /// The author and time of the last change.
        now: String,
    },
    /// There are no versions to compare.
    #[error(
        "app versions are not tracked yet, so nothing was changed: these nodes can't read them: \
         {}; update them, or revoke those that are gone for good", listed(.0)
    )]
    NotCounted(Vec<NodeId>),
    /// The operator asked for a guard that the change can't have.
    #[error(
        "this change can't be probed, paused or rolled back, so nothing was changed: {0}; to apply it anyway, use --at-once"
    )]
    Unguarded(super::update::Unguarded),
    /// No site could get a certificate for it.
    #[error(transparent)]
    Https(#[from] super::https::HttpsError),
    /// Too many cells would have to connect to each other.
    #[error(transparent)]
    Hubs(#[from] TooManyHubs),
    /// `--only`, or `first` with `--pause`, selects no node.
    #[error(
        "no node that this one knows has the labels {0}, so nothing was changed; see `wattle node \
         ls` (only a central site, such as the office, knows all sites)"
    )]
    NoSuchSite(wattle_contracts::id::LabelSelector),
    /// The label `cell` has the name of a site instead of its id.
    #[error(
        "cell={name} selects no node, so nothing was changed: that is the name of a site, and \
         labels have its id; write cell={id}"
    )]
    SiteByName { name: String, id: wattle_contracts::id::CellName },
    /// `first` selects an offline site.
    #[error(transparent)]
    OfflinePilot(#[from] wattle_mesh_core::offline::OfflinePilot),
    /// This node can't judge the change yet.
    #[error("nothing was changed, since {0}")]
    AwaitsSite(#[from] wattle_mesh_core::sites::AwaitsSite),
    /// No app has this name.
    #[error("no app `{0}` is declared in this mesh")]
    NoSuchApp(AppName),
    /// This node failed.
    #[error("{0}")]
    Node(String),
}

impl Deployer {
    /// Declares an app, or declares it again. The notes report the effect on its stores and secrets.
    ///
    /// Connecting to its backends uses the app's secrets, so that is done only if the caller `has_rights_to` the app.
    pub(crate) async fn apply(
        &self,
        signer: &Signer,
        request: &ApplyRequest,
        has_rights_to: impl Fn(&AppName) -> bool,
    ) -> Result<(App, Notes), ApplyError> {
        let mut manifest = Manifest::parse(&request.file, &request.manifest)?;
        let preconditions = Preconditions {
            app: manifest.app.clone(),
            if_version: request.if_version,
            take_over: request.take_over,
        };
        self.check_preconditions(&preconditions, &manifest.http).await?;
        let desired = self.refresher.fresh_desired_state();

        let mut loaded = BTreeMap::new();
        for (name, declared) in &manifest.components {
            let fail = |why: String| failed(request, name, declared, why);
            let digest = request.files.artifacts.get(name).copied().ok_or_else(|| {
                fail(format!("its file {} was not uploaded", declared.wasm.display()))
            })?;
            let id = ComponentId::new(manifest.app.clone(), name.clone());
            let publishers = self.policy.publishers();
            let adapters = request.files.adapters_of(name).to_vec();
            let files = adapters.iter().copied().chain([digest]);
            self.loader.fetch_missing(&id, files).await.map_err(|error| fail(error.to_string()))?;
            let adapters = Adapters::Chosen(adapters);
            let found = load(&self.loader, &id, digest, &publishers, adapters).await;
            let found = found.map_err(|error| fail(error.to_string()))?;
            loaded.insert(name.clone(), (digest, found));
        }
        let interfaces = loaded.iter().map(|(name, (_, found))| {
            let contracts =
                |all: &[Interface]| all.iter().map(|one| one.contract.clone()).collect();
            let (imports, exports) = (found.component.imports(), found.component.exports());
            (
                name.clone(),
                ComponentInterfaces { imports: contracts(imports), exports: contracts(exports) },
            )
        });
        if let Err(why) = manifest.link_used(&interfaces.collect())
            && let Some(declared) = manifest.components.get(why.component())
        {
            return Err(failed(request, why.component(), declared, why.to_string()));
        }
        for link in &manifest.links {
            let declared = manifest.components.get(&link.from);
            if let (Some(declared), Some((_, to))) = (declared, loaded.get(&link.to)) {
                let (contract, exports) = (&link.contract, to.component.exports());
                link_check::check_granted(contract, &link.to, exports, &link.options)
                    .map_err(|why| failed(request, &link.from, declared, why.to_string()))?;
            }
        }
        let found = loaded.iter().map(|(name, (digest, found))| {
            let found = ArtifactProperties {
                digest: *digest,
                publisher: found.publisher,
                size: found.size,
                exports: found.component.exports().iter().map(|i| i.contract.clone()).collect(),
                imports: link_check::imports(&found.component),
                adapters: found.adapters.clone(),
            };
            (name.clone(), found)
        });
        let mut notes = Notes::new();
        for (name, declared) in &manifest.providers {
            let (line, column) = declared.position;
            let id = ComponentId::new(manifest.app.clone(), name.clone());
            let checked = async {
                if let ProviderKind::Backend(backend) = &declared.kind {
                    let fetched = self.loader.fetch_missing(&id, file_named_by(backend)).await;
                    fetched.map_err(|error| error.to_string())?;
                    let checked = check_provider_file(&self.loader, &id, backend).await;
                    checked.map_err(|error| error.to_string())?;
                }
                check_site_settings(&manifest.site, name, &declared.kind)
                    .map_err(|error| error.to_string())?;
                let escapes = self.check_escapes(&manifest, name).await;
                let escapes = escapes.map_err(|error| error.to_string())?;
                let checked = self.check_provider_settings(&id, &declared.kind).await;
                checked.map(|notes| [escapes, notes].concat()).map_err(|error| error.to_string())
            };
            notes.extend(checked.await.map_err(|why| ApplyError::Provider {
                file: request.file.clone(),
                line,
                column,
                provider: name.clone(),
                why,
            })?);
        }
        let providers = manifest.providers.iter().map(|(name, declared)| (name, &declared.kind));
        notes.extend(shared_data_warnings(&manifest.app, providers, desired.apps()));
        // An earlier command line would take implied replication or a deletion in its drafts for a forgery.
        let signs_0_4 = !signer.is_operator() || request.reads >= RELEASE_0_4;
        let stores = self.plan_stores(&manifest, request, signs_0_4, &mut notes).await?;
        let mut app = from_manifest::app(&manifest, found.collect(), &stores.homes);
        if signs_0_4 {
            keep_groups(&mut app, self.state.desired().app(&manifest.app), |name| {
                stores.groups.contains(name)
            });
        }
        self.check_site_ids(&app, &manifest.update, request)?;
        self.check_releases(&app, &manifest.update, request).await?;
        let links = self.links_with(&app);
        for (name, declared) in &manifest.components {
            let Some((_, found)) = loaded.get(name) else { continue };
            let actor = self
                .check_component(&app, &links, name, &found.component)
                .map_err(|why| failed(request, name, declared, why))?;
            if actor.component().needs_release_0_4() {
                let what = "a component with the HTTP handler of Spin 2, or with many or large parts, needs";
                self.check_members_read(RELEASE_0_4, what).await?;
            }
            if actor.needs_release_0_3() {
                self.check_members("this app has a component whose interfaces need").await?;
            }
            notes.extend(unserved::warnings(&actor, &app, &links));
        }
        self.check_hubs(&app)?;
        self.check_https(&app)?;
        self.check_migrations(&app, &manifest, request).await?;
        if has_rights_to(&app.name) {
            self.check_servers(&app, &manifest, request).await?;
        }
        notes.extend(self.check_stores_for_apply(&app, request).await?);
        notes.extend(self.writer_warnings(&app));
        notes.extend(self.secrets.earlier_secrets(&app));
        notes.extend(self.offline_warnings(desired.offline_sites(), [&app]));
        for earlier in desired.app(&app.name).into_iter().flat_map(|earlier| &earlier.timers) {
            notes.extend(app.timers.iter().filter_map(|timer| timer.change_from(earlier)));
        }
        notes.extend(self.providers.left_at_brokers(&app.name, Some(&app)));
        notes.extend(self.lost_receivers(&app.name, Some(&app)));
        // Loading its components may have taken minutes.
        let _one_by_one = self.declaring.lock().await;
        self.check_preconditions(&preconditions, &app.http).await?;
        self.check_privacy(&app)?;
        signer.require(preconditions);
        let (app, unguarded) = self.updating(signer, app, &manifest.update, request).await?;
        notes.extend(unguarded);
        let mut deletions = stores.deletions;
        if request.new_stores && signs_0_4 {
            deletions.extend(self.dropped_deletions(&app, &mut notes).await);
        }
        let body = self.body_after_deletions(signer, &app, &deletions);
        if !(request.at_once && self.allows_downgrade_after(&body)) {
            self.keep_version(signer, &app.name, Some(&app)).await;
        } else if self.state.desired().app(&app.name).is_some_and(|old| !is_same_version(old, &app))
        {
            notes.push(VERSION_NOT_KEPT.into());
        }
        // The app's record names these, and its stores wait for them.
        for deletion in &deletions {
            let (key, body) = deletion.to_record();
            self.put(signer, key, body).await?;
        }
        self.put(signer, RecordKey::App(app.name.clone()), body).await?;
        Ok((app, notes))
    }

    /// Refuses an app with a provider whose server can never work, such as a Redis Cluster.
    async fn check_servers(
        &self,
        app: &App,
        manifest: &Manifest,
        request: &ApplyRequest,
    ) -> Result<(), ApplyError> {
        // The server of a backend with a setting from each site is not known here.
        let shared =
            app.providers.iter().filter(|(name, _)| app.site.settings_of(name).next().is_none());
        let checks = shared.map(|(name, spec)| async move {
            let id = ComponentId::new(app.name.clone(), name.clone());
            self.providers.preflight(&id, spec).await.map_err(|why| {
                let declared = manifest.providers.get(name);
                let (line, column) = declared.map(|declared| declared.position).unwrap_or_default();
                let (file, provider) = (request.file.clone(), name.clone());
                ApplyError::Provider { file, line, column, provider, why: why.to_string() }
            })
        });
        futures::future::try_join_all(checks).await.map(drop)
    }

    /// Removes an app. The notes report the data that stays.
    pub(crate) async fn remove(
        &self,
        signer: &Signer,
        name: &AppName,
    ) -> Result<Notes, ApplyError> {
        if self.state.desired().app(name).is_none() {
            return Err(ApplyError::NoSuchApp(name.clone()));
        }
        let _one_by_one = self.declaring.lock().await;
        let mut notes = self.check_stores_for_removal(name)?;
        notes.extend(self.overrides_left_by(name));
        notes.extend(self.providers.left_at_brokers(name, None));
        notes.extend(self.lost_receivers(name, None));
        self.keep_version(signer, name, None).await;
        self.put(signer, RecordKey::App(name.clone()), RecordBody::Tombstone).await?;
        Ok(notes)
    }

    /// Warnings about messages that lose their receiver if `next` replaces the app `name`, or that is removed.
    fn lost_receivers(&self, name: &AppName, next: Option<&App>) -> Notes {
        let desired = self.state.desired();
        let Some(before) = desired.unlocalized(name) else { return Notes::new() };
        let mut notes = receiver_warnings(before, next, desired.apps());
        notes.extend(desired.hardening().and_then(|_| grant_warning(before, next)));
        notes
    }

    /// The links of `app` and all overrides, as they are once it is declared.
    pub(super) fn links_with(&self, app: &App) -> Links {
        let records = self.state.mesh().map(|mesh| mesh.records()).unwrap_or_default();
        let overrides = records.iter().filter_map(|record| match (&record.key, &record.body) {
            (RecordKey::Link(key), RecordBody::Link(link)) => {
                Some((&**key, &**link, record.version))
            }
            _ => None,
        });
        // Precedence between links does not depend on their versions.
        let unsigned = Version { at: Hlc::default(), writer: self.state.id() };
        Links::new([(app, unsigned)], overrides)
    }

    /// Checks that a component fits its links, routes, subscriptions and timers, and binds its imports.
    fn check_component(
        &self,
        app: &App,
        links: &Links,
        name: &LocalName,
        component: &Component,
    ) -> Result<Arc<Actor>, String> {
        let id = ComponentId::new(app.name.clone(), name.clone());
        for ImportSpec { contract, .. } in &link_check::imports(component) {
            let import = links.get(&id, contract).filter(|_| !link_check::needs_no_link(contract));
            let Some(import) = import else { continue };
            // Overrides were checked when they were put, and may be another app's.
            for target in import.targets().iter().filter(|target| target.to.app == app.name) {
                let Some(found) = app.components.get(&target.to.name) else {
                    if contract.namespace() == "wasi" && !is_host_contract(contract) {
                        let provider = &target.to.name;
                        return Err(format!(
                            "it imports `{contract}`, which provider `{provider}` does not serve"
                        ));
                    }
                    continue;
                };
                if !found.exports.iter().any(|export| export.serves(contract)) {
                    return Err(format!(
                        "it imports `{contract}` and is linked to `{}`, which does not export it; \
                         the app declares {}",
                        target.to.name,
                        offers(app)
                    ));
                }
            }
        }
        let spec =
            app.components.get(name).ok_or_else(|| "it is missing from the app".to_string())?;
        for link in app.links.iter().filter(|link| link.from == *name) {
            let covered = link_check::covered(&spec.imports, &link.contract);
            link_check::check_functions(&id, &link.contract, &covered, &link.options)
                .map_err(|error| error.to_string())?;
        }
        for route in app.http.iter().filter(|route| route.component == *name) {
            if !component.answers_http() && !spec.handles_websockets() {
                if spec.exports.iter().any(|export| *export == *"fermyon:spin/inbound-http") {
                    return Err(
                        "it was built with an SDK for Spin 1, whose `fermyon:spin/inbound-http` \
                                nodes don't call: build it with a current SDK"
                            .into(),
                    );
                }
                return Err(format!(
                    "it has the HTTP route `{}`, but does not export `wasi:http/incoming-handler` or \
                     `wattle:websocket/handler`",
                    route.path
                ));
            }
        }
        let mut senders =
            app.links.iter().filter(|link| link.to == *name && link.contract.is_http_handler());
        if let Some(link) = senders.next().filter(|_| !component.answers_http()) {
            return Err(format!(
                "`{}` is linked to it for HTTP requests, but it does not export `wasi:http/incoming-handler`",
                link.from
            ));
        }
        for subscription in app.subscriptions.iter().filter(|spec| spec.component == *name) {
            let handles = |i: &Interface| {
                i.contract.unversioned().to_string() == crate::calls::messaging::HANDLER
            };
            if !component.exports().iter().any(handles) {
                let first = subscription.subjects.first().map(ToString::to_string);
                return Err(format!(
                    "it is subscribed to `{}`, but does not export \
                     `wattle:messaging/incoming-handler`",
                    first.unwrap_or_default()
                ));
            }
        }
        if links.get(&id, &SOCKETS).is_some() {
            self.policy
                .may_use_sockets(&self.state.desired(), &id, spec)
                .map_err(|why| why.to_string())?;
        }
        for timer in app.timers.iter().filter(|spec| spec.component == *name) {
            let handles =
                |i: &Interface| i.contract.unversioned().to_string() == crate::timers::HANDLER;
            if !component.exports().iter().any(handles) {
                return Err(format!(
                    "it has the timer `{}`, but does not export `wattle:timers/handler`",
                    timer.name
                ));
            }
        }
        // The runtime reports any other import that it can't bind.
        let config =
            ActorConfig { id: id.clone(), config: spec.config.clone(), limits: limits(spec) };
        let host_services = Arc::new(self.host_services.clone());
        let actor =
            Actor::new(component, config, host_services).map_err(|error| error.to_string())?;
        if spec.service && !actor.is_program() {
            return Err(
                "it has `service = true`, but does not export `wasi:cli/run`: build it as a \
                        program with a `main` function, or remove that key"
                    .into(),
            );
        }
        let is_component =
            |to: &ComponentId| to.app == app.name && app.components.contains_key(&to.name);
        for import in actor.unsupported_imports() {
            let targets = links.get(&id, &import.contract).map(|linked| linked.targets());
            if targets.is_some_and(|all| all.iter().any(|target| is_component(&target.to))) {
                return Err(format!("its link can't carry its import {import}"));
            }
        }
        Ok(actor)
    }
}

/// Maximum number of nodes named in an error.
const MAX_NAMED_NODES: usize = 8;

pub(super) fn listed(nodes: &[NodeId]) -> String {
    let named = nodes.iter().take(MAX_NAMED_NODES).map(|node| node.short());
    let named = named.collect::<Vec<_>>().join(", ");
    match nodes.len().saturating_sub(MAX_NAMED_NODES) {
        0 => named,
        more => format!("{named} and {more} more"),
    }
}

/// Lists an app's components and providers for an error message.
pub(super) fn offers(app: &App) -> String {
    let components = app.components.iter().map(|(name, spec)| {
        let exports: Vec<String> = spec.exports.iter().map(|e| format!("`{e}`")).collect();
        format!("component `{name}` with {}", exports.join(", "))
    });
    let providers = app
        .providers
        .iter()
        .map(|(name, spec)| format!("provider `{name}` with `{}`", spec.kind.contract()));
    components.chain(providers).collect::<Vec<_>>().join("; ")
}

fn failed(
    request: &ApplyRequest,
    component: &LocalName,
    declared: &ManifestComponent,
    why: String,
) -> ApplyError {
    let (line, column) = declared.position;
    ApplyError::Component {
        file: Path::new(&request.file).display().to_string(),
        line,
        column,
        component: component.clone(),
        why,
    }
}
