//! Builds an app from its manifest and the properties that only a node can supply. The declaring node does this, and
//! the signing operator repeats it to verify the node's draft.

use std::collections::BTreeMap;

use wattle_contracts::id::{ContractId, Digest, LocalName, NodeId, PublisherKey};
use wattle_contracts::manifest::Manifest;
use wattle_contracts::record::{AdapterSpec, App, ComponentSpec, ImportSpec, ProviderSpec};

use crate::AppFiles;

/// The properties that a node reads from a component's artifact.
pub struct ArtifactProperties {
    /// The digest of the artifact.
    pub digest: Digest,
    /// The key that signed it.
    pub publisher: PublisherKey,
    /// Its size in bytes.
    pub size: u64,
    /// The contracts that it exports.
    pub exports: Vec<ContractId>,
    /// The contracts and functions that it imports.
    pub imports: Vec<ImportSpec>,
    /// The adapters that it is composed with.
    pub adapters: Vec<AdapterSpec>,
}

/// Builds the app of a manifest from the given components and store homes.
pub fn app(
    manifest: &Manifest,
    mut components: BTreeMap<LocalName, ArtifactProperties>,
    homes: &BTreeMap<LocalName, NodeId>,
) -> App {
    let components = manifest.components.iter().filter_map(|(name, declared)| {
        let found = components.remove(name)?;
        let spec = ComponentSpec {
            digest: found.digest,
            publisher: found.publisher,
            size: found.size,
            exports: found.exports,
            imports: found.imports,
            replicas: declared.replicas,
            on: declared.on.clone(),
            config: declared.config.clone(),
            limits: declared.limits.clone(),
            adapters: found.adapters,
            from_node: declared.from_node.clone(),
            range: declared.range.clone(),
            spread: declared.spread.clone(),
            service: declared.service,
            per: declared.per.clone(),
        };
        Some((name.clone(), spec))
    });
    let providers = manifest.providers.iter().map(|(name, declared)| {
        let node = homes.get(name).copied().filter(|_| declared.kind.is_stateful());
        (
            name.clone(),
            ProviderSpec {
                kind: declared.kind.clone(),
                node,
                on: declared.on.clone(),
                per: declared.per.clone(),
                migrations: declared.migrations.as_ref().and_then(|one| one.signed.clone()),
                queue: declared.queue,
                retain_millis: declared.retain_millis,
                outbox: declared.outbox.clone(),
                replication: declared.replication.clone(),
                writers: declared.writers.clone(),
                office_copy: declared.office_copy,
                followers: declared.followers.clone(),
            },
        )
    });
    App {
        name: manifest.app.clone(),
        components: components.collect(),
        providers: providers.collect(),
        links: manifest.links.clone(),
        http: manifest.http.clone(),
        subscriptions: manifest.subscriptions.clone(),
        bridges: manifest.bridges.clone(),
        private: manifest.private,
        gateway: manifest.gateway.clone(),
        timers: manifest.timers.clone(),
        site: manifest.site.clone(),
        update: None,
    }
}

/// Whether the node's draft `said` matches `manifest` and these files. The node is trusted for the contents of the
/// components, the homes of new stores, and which stores remain groups.
/// Any other adapters must be built into this version of Wattle.
pub(crate) fn is_declared(
    said: &App,
    manifest: &Manifest,
    files: &AppFiles,
    is_built_in: fn(&Digest) -> bool,
) -> bool {
    let adapters = said.components.values().flat_map(|component| &component.adapters);
    let mut built_in = adapters.filter(|adapter| adapter.publisher.is_none());
    built_in.all(|one| is_built_in(&one.digest)) && is_of_manifest(said, manifest, files)
}

/// Whether `said` is the app of `manifest` with these files, whatever adapters a node has added from its own.
pub fn is_of_manifest(said: &App, manifest: &Manifest, files: &AppFiles) -> bool {
    if AppFiles::of(said) != *files {
        return false;
    }
    let components = files.artifacts.iter().map(|(name, digest)| {
        let spec = said.components.get(name)?;
        let found = ArtifactProperties {
            digest: *digest,
            publisher: spec.publisher,
            size: spec.size,
            exports: spec.exports.clone(),
            imports: spec.imports.clone(),
            adapters: spec.adapters.clone(),
        };
        Some((name.clone(), found))
    });
    let homes = said.providers.iter().filter_map(|(name, spec)| Some((name.clone(), spec.node?)));
    let components: Option<BTreeMap<LocalName, ArtifactProperties>> = components.collect();

    let mut stated = said.clone();
    for spec in stated.providers.values_mut() {
        spec.replication = spec.stated_replication();
    }
    components.is_some_and(|components| app(manifest, components, &homes.collect()) == stated)
}

#[cfg(test)]
mod tests {
    use wattle_contracts::record::Replication;

    use super::*;

    const MANIFEST: &str = "app = \"shop\"\n[component.till]\nwasm = \"till.wasm\"\n\
        config = { currency = \"EUR\" }\n[provider.carts]\ncontract = \"wasi:keyvalue\"\n\
        [[link]]\nfrom = \"till\"\ncontract = \"wasi:keyvalue\"\nto = \"carts\"\n";

    #[test]
    fn an_app_that_differs_from_its_manifest_is_detected() {
        let manifest = Manifest::parse("app.toml", MANIFEST).unwrap();
        let till: LocalName = "till".parse().unwrap();
        let own = AdapterSpec {
            digest: Digest::of(b"own"),
            publisher: Some(PublisherKey::from_bytes([1; 32])),
        };
        let files = AppFiles {
            artifacts: BTreeMap::from([(till.clone(), Digest::of(b"till"))]),
            adapters: BTreeMap::from([(till.clone(), vec![own.digest])]),
        };
        let found = ArtifactProperties {
            digest: Digest::of(b"till"),
            publisher: PublisherKey::from_bytes([1; 32]),
            size: 4,
            exports: Vec::new(),
            imports: Vec::new(),
            adapters: vec![own.clone()],
        };
        let homes = BTreeMap::from([("carts".parse().unwrap(), NodeId::from_bytes([2; 32]))]);
        let honest = app(&manifest, BTreeMap::from([(till.clone(), found)]), &homes);
        assert!(is_declared(&honest, &manifest, &files, |_| false));
        for replicas in [1, 3] {
            let mut group = honest.clone();
            for spec in group.providers.values_mut() {
                spec.replication = Some(Box::new(Replication { replicas, ..Replication::IMPLIED }));
            }
            assert_eq!(is_declared(&group, &manifest, &files, |_| false), replicas == 1);
        }
        let changes: [fn(&mut App); 10] = [
            |app| app.name = "bank".parse().unwrap(),
            |app| app.components.values_mut().for_each(|one| one.digest = Digest::of(b"other")),
            |app| app.components.values_mut().for_each(|one| one.config.clear()),
            |app| app.components.clear(),
            |app| app.components.values_mut().for_each(|one| one.adapters.clear()),
            |app| {
                let other = AdapterSpec { digest: Digest::of(b"other"), publisher: None };
                app.components.values_mut().for_each(|one| one.adapters.push(other.clone()));
            },
            |app| app.links[0].to = "thief".parse().unwrap(),
            |app| app.links.clear(),
            |app| app.providers.clear(),
            |app| _ = app.site.declared.insert("plc".parse().unwrap(), None),
        ];
        for (at, change) in changes.into_iter().enumerate() {
            let mut other = honest.clone();
            change(&mut other);
            assert!(!is_declared(&other, &manifest, &files, |_| false), "change {at}");
        }
    }
}
