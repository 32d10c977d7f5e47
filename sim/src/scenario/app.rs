//! Converts a manifest into a declared app and chooses the homes of its stores, as a real node does, but
//! without compiling components.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::{Path, PathBuf};

use wattle_contracts::artifact::MAX_ARTIFACT;
use wattle_contracts::id::{AppName, ComponentId, Digest, LocalName, PublisherKey};
use wattle_contracts::manifest::{Manifest, UsesError, is_url, read_limited};
use wattle_contracts::record::{
    App, ComponentSpec, ProviderKind, ProviderSpec, ReplicaRange, ReplicationMode,
};
use wattle_mesh_core::placement::{Candidate, choose_home};
use wattle_mesh_core::sites::{ValueProblem, check_values};

use super::Download;
use crate::simulated_mesh::{NodePlan, SimulatedMesh};

/// An app that does not fit its scenario.
#[derive(Debug, thiserror::Error)]
pub(super) enum AppError {
    /// No node can be the home of this store.
    #[error("no node of this scenario has the labels that `{0}` requires")]
    NoHome(ComponentId),
    /// The app reads no value of this name.
    #[error(
        "no component of `{0}` has `{1}` as a node value in its configuration, and [site] does not declare it; \
         simulated secrets equal their names"
    )]
    UnusedValue(AppName, String),
    /// A site's value does not fit its use.
    #[error(transparent)]
    InvalidValue(#[from] ValueProblem),
    /// The interfaces of a component are unknown.
    #[error(
        "`uses` links components by their interfaces, and those of `{0}` can't be read: {1}; build it first"
    )]
    NoInterfaces(LocalName, String),
    /// An entry of `uses` does not fit.
    #[error(transparent)]
    Uses(#[from] UsesError),
}

/// Turns the components in each `uses` into links. Only their files in `folder` are read, also for stubs.
pub(super) fn link_used(
    manifest: &mut Manifest,
    folder: &Path,
    download: &Download<'_>,
) -> Result<(), AppError> {
    let (linked, mut interfaces) = (manifest.users_and_used(), BTreeMap::new());
    for (name, component) in manifest.components.iter().filter(|(name, _)| linked.contains(*name)) {
        let read = |path: &PathBuf| {
            let file = if is_url(path) { download(path) } else { Ok(folder.join(path)) };
            let bytes = file.and_then(File::open).and_then(|file| read_limited(file, MAX_ARTIFACT));
            bytes.map_err(|why| {
                AppError::NoInterfaces(name.clone(), format!("{}: {why}", path.display()))
            })
        };
        let adapters = component.adapters.iter().map(read).collect::<Result<Vec<_>, _>>()?;
        let adapters: Vec<&[u8]> = adapters.iter().map(Vec::as_slice).collect();
        let found = wattle_runtime::interfaces_of(&read(&component.wasm)?, &adapters);
        let found = found.map_err(|why| AppError::NoInterfaces(name.clone(), why.to_string()))?;
        interfaces.insert(name.clone(), found);
    }
    Ok(manifest.link_used(&interfaces)?)
}

/// Keeps the brokers that have a script. The messages to and from any other stay in the mesh.
pub(super) fn with_scripted_brokers(
    declared: Manifest,
    is_scripted: impl Fn(&ComponentId) -> bool,
) -> Manifest {
    let mut manifest = declared.clone().without_brokers();
    let stays =
        |name: &LocalName| is_scripted(&ComponentId::new(declared.app.clone(), name.clone()));

    manifest.providers.extend(declared.providers.into_iter().filter(|(name, _)| stays(name)));
    manifest.bridges.extend(declared.bridges.into_iter().filter(|bridge| stays(&bridge.provider)));
    for (kept, subscription) in manifest.subscriptions.iter_mut().zip(declared.subscriptions) {
        kept.provider = subscription.provider.filter(stays);
    }
    manifest
}

/// The app, with the homes of its stores among these nodes.
pub(super) fn declared(manifest: Manifest, nodes: &[NodePlan]) -> Result<App, AppError> {
    let manifest = manifest.with_stand_ins();
    let ids = SimulatedMesh::ids_of(nodes.len());
    let candidates: Vec<Candidate<'_>> = nodes
        .iter()
        .zip(ids)
        .map(|(plan, node)| Candidate { node, labels: &plan.labels })
        .collect();
    let mut components = BTreeMap::new();
    for (name, component) in manifest.components {
        let path = component.wasm.display().to_string();
        // Real node values are not available, so the name is used as the value unless the scenario sets one.
        let mut config = component.config;
        let of_node = component.from_node.config.iter();
        config.extend(of_node.map(|(name, of)| (name.to_string(), of.to_string())));
        let spec = ComponentSpec {
            per: component.per,
            digest: Digest::of(path.as_bytes()),
            publisher: PublisherKey::from_bytes([0; 32]),
            size: 0,
            exports: Vec::new(),
            imports: Vec::new(),
            replicas: component.replicas,
            on: component.on,
            config,
            limits: component.limits,
            adapters: Vec::new(),
            from_node: component.from_node,
            // Only calls wake a component here, and a scenario's load needs its caller to run, so keep at
            // least one replica.
            range: component.range.map(|range| ReplicaRange { min: range.fixed(), ..range }),
            spread: component.spread,
            service: component.service,
        };
        components.insert(name, spec);
    }
    let mut providers = BTreeMap::new();
    for (name, provider) in manifest.providers {
        let id = ComponentId::new(manifest.app.clone(), name.clone());
        // External backends are not simulated: use an embedded store instead.
        let kind = match provider.kind {
            kind if kind.is_key_value() => ProviderKind::KeyValue,
            kind if kind.is_blob_store() => ProviderKind::embedded(kind.contract()).unwrap_or(kind),
            kind => kind,
        };
        let mode = provider.replication.as_ref().map(|replication| replication.mode);
        let has_home = provider.per.is_none() && mode != Some(ReplicationMode::EachSide);
        let node = if kind.is_stateful() && has_home {
            Some(
                choose_home(&id, &provider.on, &candidates)
                    .ok_or_else(|| AppError::NoHome(id.clone()))?,
            )
        } else {
            None
        };
        let migrations = provider.migrations.and_then(|declared| declared.signed);
        providers.insert(
            name,
            ProviderSpec {
                kind,
                node,
                on: provider.on,
                per: provider.per,
                migrations,
                queue: provider.queue,
                retain_millis: provider.retain_millis,
                outbox: provider.outbox,
                replication: provider.replication.clone(),
                writers: provider.writers.clone(),
                office_copy: provider.office_copy,
                followers: provider.followers.clone(),
            },
        );
    }
    Ok(App {
        name: manifest.app,
        components,
        providers,
        links: manifest.links,
        http: manifest.http,
        subscriptions: manifest.subscriptions,
        bridges: manifest.bridges,
        private: manifest.private,
        gateway: manifest.gateway,
        timers: manifest.timers,
        site: manifest.site,
        update: None,
    })
}

/// Gives every node and every site `value` under `name`.
pub(super) fn set_value(app: &mut App, name: &str, value: &str) -> Result<(), AppError> {
    let mut is_read = false;
    for spec in app.components.values_mut() {
        let read = spec.from_node.config.iter().filter(|(_, of)| of.as_str() == name);
        for (config, _) in read {
            spec.config.insert(config.to_string(), value.to_owned());
            is_read = true;
        }
    }

    if let Some(declared) = app.site.declared.keys().find(|one| one.as_str() == name).cloned() {
        let values = [(declared.clone(), value.to_owned())].into();
        check_values([&*app], &values).pop().map_or(Ok(()), Err)?;
        app.site.declared.insert(declared, Some(value.to_owned()));
        is_read = true;
    }
    if is_read { Ok(()) } else { Err(AppError::UnusedValue(app.name.clone(), name.into())) }
}
