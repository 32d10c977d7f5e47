//! The applications of wasmCloud 1 (`wadm.yaml`).

mod providers;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde::Deserialize;
use serde_json::Value;
use wattle_contracts::id::{ContractId, LinkName, LocalName};
use wattle_contracts::record::{HttpRoute, LinkOptions, LinkSpec};

use self::providers::ToProvider;
use super::{Draft, ImportError, Imported, download_path, named, parsed};

#[derive(Deserialize)]
struct Application {
    metadata: Metadata,
    spec: Spec,
}

#[derive(Deserialize)]
struct Metadata {
    name: String,
}

#[derive(Deserialize)]
struct Spec {
    components: Vec<Part>,
}

/// A component or a provider.
#[derive(Deserialize)]
struct Part {
    name: String,
    #[serde(rename = "type")]
    kind: String,
    properties: Properties,
    #[serde(default)]
    traits: Vec<Trait>,
}

#[derive(Deserialize)]
struct Properties {
    #[serde(default)]
    image: String,
    #[serde(default)]
    config: Vec<Config>,
    #[serde(default)]
    secrets: Vec<Secret>,
}

#[derive(Deserialize)]
struct Config {
    name: String,
    #[serde(default)]
    properties: BTreeMap<String, Value>,
}

#[derive(Deserialize)]
struct Secret {
    name: String,
}

#[derive(Deserialize)]
struct Trait {
    #[serde(rename = "type")]
    kind: String,
    #[serde(default)]
    properties: Value,
}

#[derive(Deserialize)]
struct WadmLink {
    target: End,
    #[serde(default)]
    source: Configured,
    namespace: String,
    package: String,
    #[serde(default)]
    interfaces: Vec<String>,
    #[serde(default)]
    name: Option<String>,
}

/// The target of a link.
#[derive(Deserialize)]
#[serde(untagged)]
enum End {
    Name(String),
    Configured {
        name: String,
        #[serde(flatten)]
        with: Configured,
    },
}

#[derive(Deserialize, Default)]
struct Configured {
    #[serde(default)]
    config: Vec<Config>,
}

#[derive(Deserialize)]
struct Scaler {
    #[serde(default)]
    spread: Vec<Spread>,
}

#[derive(Deserialize)]
struct Spread {
    #[serde(default)]
    requirements: BTreeMap<String, String>,
}

pub(super) fn import(application: Value) -> Result<Imported, ImportError> {
    let application: Application = serde_json::from_value(application).map_err(|error| {
        ImportError::Unreadable("this is not a wasmCloud 1 application".into(), error)
    })?;
    let mut draft = Draft::new(&application.metadata.name)?;
    let parts = application.spec.components;
    let (components, providers): (Vec<_>, Vec<_>) =
        parts.into_iter().partition(|part| part.kind == "component");
    let mut names = BTreeMap::new();
    for part in &components {
        names.insert(part.name.clone(), component(&mut draft, part)?);
    }
    let images: BTreeMap<&str, &str> =
        providers.iter().map(|part| (&*part.name, &*part.properties.image)).collect();
    for part in components.iter().chain(&providers) {
        for one in part.traits.iter().filter(|one| one.kind == "link") {
            let link: WadmLink =
                serde_json::from_value(one.properties.clone()).map_err(|error| {
                    ImportError::Unreadable(
                        format!("a link of `{}` can't be read", part.name),
                        error,
                    )
                })?;
            match names.get(&part.name) {
                Some(from) => link_out(&mut draft, from, link, &names, &images)?,
                None => link_in(&mut draft, &part.name, link, &names),
            }
        }
    }
    draft.note("files", "sign each component: wattle sign FILE");
    Ok(draft.finish())
}

fn component(draft: &mut Draft, part: &Part) -> Result<LocalName, ImportError> {
    let file = part.properties.image.strip_prefix("file://").map(Path::new);
    let wasm = match file {
        Some(file) => file.strip_prefix(".").unwrap_or(file).to_path_buf(),
        None => download_path(&part.name),
    };
    let name = draft.component(&part.name, wasm.clone())?;
    let about = format!("component `{name}`");
    if file.is_none() {
        let (wasm, image) = (wasm.display(), &part.properties.image);
        draft.note(&about, format!("download its file to {wasm}; it is from {image}"));
    }
    let config = values(draft, &about, &part.properties.config);
    for Secret { name: secret } in &part.properties.secrets {
        let id = format!("{}/{name}", draft.manifest.app);
        draft.note(&about, format!("`{secret}` is a secret: wattle secret put {id} {secret}"));
    }
    let mut labels = BTreeSet::new();
    for one in &part.traits {
        match one.kind.as_str() {
            "link" => {}
            "spreadscaler" => {
                let scaler: Scaler =
                    serde_json::from_value(one.properties.clone()).map_err(|error| {
                        ImportError::Unreadable(
                            format!("a spread of `{name}` can't be read"),
                            error,
                        )
                    })?;
                labels.extend(scaler.spread.into_iter().map(|spread| spread.requirements));
            }
            kind => draft.note(
                &about,
                format!("`{kind}` is left out: use `replicas` to set the number of nodes"),
            ),
        }
    }
    if let Some(component) = draft.manifest.components.get_mut(&name) {
        component.config = config;
        if labels.len() == 1 {
            component.on = labels.pop_first().unwrap_or_default().into();
        }
    }
    if labels.len() > 1 {
        draft
            .note(&about, "its spread is left out: `on` takes one set of labels for all its nodes");
    }
    Ok(name)
}

/// Converts a link from a component.
fn link_out(
    draft: &mut Draft,
    from: &LocalName,
    link: WadmLink,
    components: &BTreeMap<String, LocalName>,
    images: &BTreeMap<&str, &str>,
) -> Result<(), ImportError> {
    let about = format!("component `{from}`");
    let (target, config) = match link.target {
        End::Name(name) => (name, Vec::new()),
        End::Configured { name, with } => (name, with.config),
    };
    let contract = format!("{}:{}", link.namespace, link.package);
    let name = link.name.map(|name| named::<LinkName>(&name, "a link", &mut draft.notes));
    let name = name.transpose()?.unwrap_or_default();
    if let Some(to) = components.get(&target) {
        let (from, contract): (_, ContractId) = (from.clone(), parsed(&contract)?);
        let is_known = |other: &LinkSpec| {
            (&other.from, &other.contract, &other.name) == (&from, &contract, &name)
        };
        if !draft.manifest.links.iter().any(is_known) {
            let (to, options) = (to.clone(), LinkOptions::default());
            draft.manifest.links.push(LinkSpec { from, contract, name, to, options });
        }
        return Ok(());
    }
    let settings = values(draft, &about, &config);
    let image = images.get(target.as_str()).copied().unwrap_or_default();
    let target = named(&target, "a provider", &mut draft.notes)?;
    providers::link(draft, ToProvider { from, name, target, image, contract, settings })
}

/// Converts a link from a provider to a component.
fn link_in(
    draft: &mut Draft,
    provider: &str,
    link: WadmLink,
    components: &BTreeMap<String, LocalName>,
) {
    let (End::Name(target) | End::Configured { name: target, .. }) = link.target;
    let Some(component) = components.get(&target).cloned() else { return };
    let about = format!("component `{component}`");
    let contract = format!("{}:{}", link.namespace, link.package);
    if contract == "wasmcloud:messaging" {
        let settings = values(draft, &about, &link.source.config);
        return providers::subscribe(draft, component, &settings);
    }
    if contract != "wasi:http" {
        let interfaces = link.interfaces.join(", ");
        let what =
            format!("the link from `{provider}` for `{contract}` ({interfaces}) is left out");
        draft.note(about, format!("{what}: Wattle has no equivalent"));
        return;
    }
    let settings = values(draft, &about, &link.source.config);
    let address = settings.get("address").map_or("0.0.0.0:8080", String::as_str);
    draft.note(&about, format!("to serve HTTP, start a node with: wattle up --http {address}"));
    let (host, path) = (settings.get("host").cloned(), settings.get("path").cloned());
    draft.manifest.http.push(HttpRoute {
        host,
        path: path.unwrap_or_else(|| "/".into()),
        component,
        on: Default::default(),
        is_pattern: false,
    });
}

/// Merges the values of some configurations, with a note for each one that wasmCloud stores elsewhere.
fn values(draft: &mut Draft, about: &str, configs: &[Config]) -> BTreeMap<String, String> {
    for Config { name, .. } in configs.iter().filter(|config| config.properties.is_empty()) {
        draft.note(
            about,
            format!("the values of `{name}` are not in this file: write them into the manifest"),
        );
    }
    let values = configs.iter().flat_map(|config| &config.properties);
    let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    values.map(|(name, value)| (name.clone(), text(value))).collect()
}

#[cfg(test)]
#[path = "wadm/tests.rs"]
mod tests;
