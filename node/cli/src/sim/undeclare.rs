//! Converts a declared app back into a manifest, including its overrides.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use wattle_contracts::id::{
    ComponentId, Digest, LabelCondition as _, LabelSelector, Labels, LocalName, NodeId,
};
use wattle_contracts::manifest::Manifest;
use wattle_contracts::record::{App, LinkOptions, LinkSpec, ProviderSpec, ValuePlace};
use wattle_node_api::{ConfigInfo, LinkInfo};

use crate::deploy::manifest_of;

/// The state of the mesh around the app.
pub(super) struct Around<'a> {
    /// The links in effect, including overrides.
    pub(super) links: &'a [LinkInfo],
    /// The configuration values in effect.
    pub(super) values: &'a [ConfigInfo],
    /// The nodes and their labels.
    pub(super) nodes: &'a BTreeMap<NodeId, Labels>,
    /// The node's folder of signed components.
    pub(super) artifacts: &'a Path,
}

/// The manifest, and notes about its differences from the real mesh.
pub(super) fn undeclare(app: &App, around: &Around<'_>) -> (Manifest, Vec<String>) {
    let mut notes = Vec::new();
    let id = |name: &LocalName| ComponentId::new(app.name.clone(), name.clone());
    let mut manifest = manifest_of(app);
    for ((name, component), spec) in manifest.components.iter_mut().zip(app.components.values()) {
        let id = id(name);
        let values = around.values.iter().filter(|value| value.component == id);
        let said = values.filter(|value| {
            value.from_node.is_none() && value.from_label.is_none() && value.from_site.is_none()
        });
        component.config = said.map(|value| (value.name.clone(), value.value.clone())).collect();
        // An override takes precedence over a node's value.
        component.from_node.config.retain(|name, _| !component.config.contains_key(name.as_str()));
        component.from_node.labels.retain(|name, _| !component.config.contains_key(name.as_str()));
        manifest.site.uses.retain(|one| {
            !matches!(&one.place, ValuePlace::Config { component: of, name: key }
                if of == name && component.config.contains_key(key.as_str()))
        });
        component.wasm = file_of(&id, spec.digest, around, &mut notes);
        let adapters = spec.artifacts().skip(1);
        component.adapters =
            adapters.map(|(digest, _)| file_of(&id, digest, around, &mut notes)).collect();
    }
    for ((name, provider), spec) in manifest.providers.iter_mut().zip(app.providers.values()) {
        provider.on = provider_on(&id(name), spec, around, &mut notes);
        if let Some((declared, signed)) = provider.migrations.as_mut().zip(spec.migrations.as_ref())
        {
            declared.path = file_of(&id(name), signed.digest, around, &mut notes);
        }
    }
    manifest.links = links(app, around, &mut notes);
    (manifest, notes)
}

/// The path of a component's file, which a rehearsal needs to run it (`--wasm`).
fn file_of(
    id: &ComponentId,
    digest: Digest,
    around: &Around<'_>,
    notes: &mut Vec<String>,
) -> PathBuf {
    let held = around.artifacts.join(format!("{}.wasm", digest.hex()));
    if held.is_file() {
        return held;
    }
    notes.push(format!(
        "the queried node does not hold the file of `{id}` ({digest}); without `--wasm` it is \
         not needed"
    ));
    PathBuf::from(format!("{}.wasm", id.name))
}

/// A store without replicas stays where it is: its home is named by the labels that only that node carries.
fn provider_on(
    id: &ComponentId,
    spec: &ProviderSpec,
    around: &Around<'_>,
    notes: &mut Vec<String>,
) -> LabelSelector {
    let Some(home) = spec.node.filter(|_| spec.replication.is_none()) else {
        return spec.on.clone();
    };
    let Some(labels) = around.nodes.get(&home) else {
        notes.push(format!(
            "`{id}` is kept on {}, which has left; here another node keeps it",
            home.short()
        ));
        return kept_if_carried(spec, around);
    };
    let carries = |other: &Labels| labels.iter().all(|(key, value)| other.get(key) == Some(value));
    if around.nodes.values().filter(|other| carries(other)).count() == 1 {
        return labels.clone().into();
    }
    notes.push(format!(
        "`{id}` is kept on {}, whose labels other nodes have too; here it may be any of them",
        home.short()
    ));
    labels.clone().into()
}

/// The labels that a provider requires, if any node has them.
fn kept_if_carried(spec: &ProviderSpec, around: &Around<'_>) -> LabelSelector {
    let carries = |of: &Labels| spec.on.matches(of);
    if spec.writers.is_some() || around.nodes.values().any(carries) {
        spec.on.clone()
    } else {
        LabelSelector::new()
    }
}

/// The app's links in effect: overrides take precedence over its own links.
fn links(app: &App, around: &Around<'_>, notes: &mut Vec<String>) -> Vec<LinkSpec> {
    let own = around.links.iter().filter(|link| link.from.app == app.name);
    let mut all = Vec::new();
    for link in own {
        let LinkInfo { from, contract, to, .. } = link;
        let has = |name: &LocalName| {
            app.components.contains_key(name) || app.providers.contains_key(name)
        };
        if to.app != app.name || !has(&to.name) || !app.components.contains_key(&from.name) {
            notes.push(format!(
                "the link from `{from}` for `{contract}` to `{to}` is an override, which a \
                 manifest can't express; it is omitted here"
            ));
            continue;
        }
        all.push(in_manifest(link, app.providers.contains_key(&to.name)));
    }
    all
}

/// A link in the form of a manifest.
pub(super) fn in_manifest(link: &LinkInfo, leads_to_provider: bool) -> LinkSpec {
    let mut options = link.options.clone();
    if leads_to_provider {
        // Calls to a provider are never retried.
        options = LinkOptions { idempotent: Vec::new(), hedge_millis: None, ..options };
    }
    LinkSpec {
        from: link.from.name.clone(),
        contract: link.contract.clone(),
        name: link.name.clone(),
        to: link.to.name.clone(),
        options,
    }
}

#[cfg(test)]
mod tests {
    use wattle_contracts::id::PublisherKey;
    use wattle_contracts::record::{ComponentSpec, ConfigKey, LimitSpec, ProviderKind};
    use wattle_node_api::SettingOrigin;

    use super::*;

    fn app() -> App {
        let mut app = App::new("shop".parse().unwrap());
        let spec = ComponentSpec {
            digest: Digest::of(b"web"),
            publisher: PublisherKey::from_bytes([0; 32]),
            size: 3,
            exports: Vec::new(),
            imports: Vec::new(),
            replicas: 2,
            on: Default::default(),
            config: BTreeMap::new(),
            limits: LimitSpec::default(),
            adapters: Vec::new(),
            from_node: Default::default(),
            range: None,
            spread: None,
            service: false,
            per: None,
        };
        app.components.insert("web".parse().unwrap(), spec);
        let db = ProviderSpec {
            kind: ProviderKind::KeyValue,
            node: Some(NodeId::from_bytes([1; 32])),
            on: Default::default(),
            per: None,
            migrations: None,
            queue: Default::default(),
            retain_millis: None,
            outbox: None,
            replication: None,
            writers: None,
            office_copy: false,
            followers: None,
        };
        app.providers.insert("db".parse().unwrap(), db);
        app
    }

    fn link(to: &str) -> LinkInfo {
        LinkInfo {
            from: "shop/web".parse().unwrap(),
            contract: "wasi:keyvalue".parse().unwrap(),
            name: Default::default(),
            to: to.parse().unwrap(),
            options: LinkOptions { idempotent: vec!["get".into()], ..LinkOptions::default() },
            origin: SettingOrigin::Record,
            writer: NodeId::from_bytes([1; 32]),
            at: 0,
            instead_of: None,
            served_by: Vec::new(),
        }
    }

    #[test]
    fn a_manifest_reflects_the_current_state_and_a_store_stays_on_its_node() {
        let of = |site: &str| Labels::from([("site".to_string(), site.to_string())]);
        let nodes = [1, 2].map(|n| (NodeId::from_bytes([n; 32]), of(&format!("s{n}"))));
        let key: ConfigKey = "shop/web/colour".parse().unwrap();
        let value = ConfigInfo {
            component: key.component.clone(),
            name: "colour".into(),
            value: "red".into(),
            from_node: None,
            from_label: None,
            from_site: None,
            origin: SettingOrigin::Record,
            writer: NodeId::from_bytes([1; 32]),
            at: 0,
            instead_of: None,
        };
        let around = Around {
            links: &[link("shop/db"), link("other/db")],
            values: &[value],
            nodes: &nodes.into(),
            artifacts: Path::new("/nowhere"),
        };
        let (manifest, notes) = undeclare(&app(), &around);
        let web = &manifest.components[&"web".parse::<LocalName>().unwrap()];
        assert_eq!((web.replicas, web.config["colour"].as_str()), (2, "red"));
        assert_eq!(manifest.providers.values().next().unwrap().on, of("s1").into());
        assert_eq!(manifest.links.len(), 1);
        assert!(manifest.links[0].options.idempotent.is_empty());
        assert_eq!(notes.len(), 2, "{notes:?}");
        assert!(notes[0].contains("does not hold the file of `shop/web`"));
        assert!(notes[1].contains("to `other/db` is an override"));
        // The result is a valid manifest.
        Manifest::parse("m.toml", &manifest.to_string()).unwrap();
    }
}
