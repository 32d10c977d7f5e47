//! The applications of wasmCloud 1 (`wadm.yaml`).

mod providers;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde::Deserialize;
use serde_json::Value;
use wattle_contracts::id::{LinkName, LocalName};
use wattle_contracts::record::{ComponentSpec, LinkOptions, LinkSpec};

use self::providers::ToProvider;
use super::draft::{image_location, named};
use super::yaml::{Map, shaped, texts};
use super::{Draft, ImportError, parsed};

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
    properties: Map,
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
    /// The older spellings of `source.config` and `target.config`.
    #[serde(default)]
    source_config: Vec<Config>,
    #[serde(default)]
    target_config: Vec<Config>,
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
    secrets: Vec<Secret>,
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
    requirements: Map,
}

pub(super) fn import(application: &Value, folder: &Path) -> Result<Draft, ImportError> {
    let application: Application = shaped(application, "the wasmCloud 1 application")?;
    let mut draft = Draft::new(&application.metadata.name, folder)?;
    let parts = application.spec.components;
    let mut names = BTreeMap::new();
    for part in &parts {
        if part.properties.image.is_empty() {
            draft.notes.push(format!(
                "`{}` has no `image`: if it belongs to another app, link it with `wattle app link put`",
                part.name
            ));
        } else if matches!(part.kind.as_str(), "component" | "actor") {
            names.insert(part.name.clone(), component(&mut draft, part)?);
        }
    }
    for part in &parts {
        for one in part.traits.iter().filter(|one| one.kind == "link") {
            let link = shaped(&one.properties, format!("a link of `{}`", part.name))?;
            match names.get(&part.name) {
                Some(from) => link_out(&mut draft, from, &link, &names, &parts)?,
                None => link_in(&mut draft, part, &link)?,
            }
        }
    }
    Ok(draft)
}

fn component(draft: &mut Draft, part: &Part) -> Result<LocalName, ImportError> {
    let (image, wasm) = (&part.properties.image, image_location(&part.properties.image));
    let name = draft.add_component(&part.name, wasm.clone())?;
    if image.starts_with("file://") && !draft.folder.join(&wasm).exists() {
        draft.note(&name, format!("build {} before you deploy, or set `build`", wasm.display()));
    }
    draft.component(&name)?.config = values(draft, &name, &part.properties.config).collect();
    for secret in &part.properties.secrets {
        draft.note_secret(&name, &secret.name);
    }
    let mut labels = BTreeSet::new();
    for one in &part.traits {
        match one.kind.as_str() {
            "link" => {}
            kind @ ("spreadscaler" | "daemonscaler") => {
                let scaler: Option<Scaler> =
                    shaped(&one.properties, format!("a spread of `{name}`"))?;
                let spreads = scaler.into_iter().flat_map(|scaler| scaler.spread);
                labels.extend(spreads.map(|spread| texts(draft, &name, &spread.requirements)));
                if kind == "daemonscaler" {
                    draft.component(&name)?.replicas = ComponentSpec::ALL_REPLICAS;
                }
            }
            kind => draft.note(&name, format!("its trait `{kind}` is left out")),
        }
    }
    if labels.len() > 1 {
        draft.note(&name, "its spread is left out: set `on`, `spread` and `replicas`");
    } else if let Some(labels) = labels.pop_first() {
        draft.component(&name)?.on = labels.into();
    }
    Ok(name)
}

/// Converts a link from a component.
fn link_out(
    draft: &mut Draft,
    from: &LocalName,
    link: &WadmLink,
    components: &BTreeMap<String, LocalName>,
    parts: &[Part],
) -> Result<(), ImportError> {
    let (target, with) = match &link.target {
        End::Name(name) => (name, &Configured::default()),
        End::Configured { name, with } => (name, with),
    };
    let contract = format!("{}:{}", link.namespace, link.package);
    let name = link.name.as_ref().map(|name| named::<LinkName>(name, "a link", &mut draft.notes));
    let name = name.transpose()?.unwrap_or_default();
    if let Some(to) = components.get(target).cloned() {
        let (from, contract) = (from.clone(), parsed(&contract)?);
        draft.add_link(LinkSpec { from, contract, name, to, options: LinkOptions::default() });
        return Ok(());
    }
    let provider = parts.iter().find(|part| part.name == *target).map(|part| &part.properties);
    for Secret { name } in provider.iter().flat_map(|one| &one.secrets).chain(&with.secrets) {
        draft.note(from, format!("the secret `{name}` of its link to `{target}` is left out"));
    }
    let defaults = provider.iter().flat_map(|one| &one.config);
    let settings = settings(draft, from, defaults.chain(&link.target_config).chain(&with.config));
    let image = provider.map_or("", |one| &one.image);
    let target = named(target, "a provider", &mut draft.notes)?;
    providers::link(draft, ToProvider { from, name, target, image, contract, settings })
}

/// Converts a link from a provider to a component.
fn link_in(draft: &mut Draft, provider: &Part, link: &WadmLink) -> Result<(), ImportError> {
    let (End::Name(target) | End::Configured { name: target, .. }) = &link.target;
    let Ok(component) = &draft.name_of(target) else {
        draft.notes.push(format!("the link from `{}` to `{target}` is left out", provider.name));
        return Ok(());
    };
    let configs = [&provider.properties.config, &link.source_config, &link.source.config];
    let settings = settings(draft, component, configs.into_iter().flatten());
    let setting = |key: &str| settings.get(key).map(String::as_str);
    match format!("{}:{}", link.namespace, link.package).as_str() {
        "wasmcloud:messaging" => subscribe(draft, component, setting("subscriptions"))?,
        "wasi:http" => {
            let address =
                setting("address").or(setting("default_address")).unwrap_or("0.0.0.0:8000");
            draft.note(
                component,
                format!("to serve HTTP, start a node with: wattle up --http {address}"),
            );
            draft.route(component, setting("host"), setting("path").unwrap_or("/"));
            let known = ["address", "default_address", "routing_mode", "host", "path"];
            draft.note_keys(format!("the route of `{component}`"), &settings, &known);
        }
        contract => {
            let (provider, interfaces) = (&provider.name, link.interfaces.join(", "));
            draft.note(component, format!("the link from `{provider}` for `{contract}` ({interfaces}) is left out: Wattle has \
                     no equivalent"));
        }
    }
    Ok(())
}

/// Subscribes a component to the subjects in wasmCloud's setting `subscriptions`.
pub(super) fn subscribe(
    draft: &mut Draft,
    component: &LocalName,
    subscriptions: Option<&str>,
) -> Result<(), ImportError> {
    let all = subscriptions.unwrap_or_default().trim();
    if all.is_empty() {
        draft.note(component, "list the subjects of its messages in [[subscribe]]");
    }
    for one in all.split(',').filter(|one| !one.trim().is_empty()) {
        let (subject, group) = one.split_once('|').unwrap_or((one, ""));
        if !group.is_empty() {
            draft.note(component, format!("it has a group of its own instead of `{group}`"));
        }
        draft.subscribe(component, subject.trim())?;
    }
    Ok(())
}

/// The merged settings of a provider, which ignores the letter case of their keys.
fn settings<'a>(
    draft: &mut Draft,
    about: &LocalName,
    configs: impl IntoIterator<Item = &'a Config>,
) -> BTreeMap<String, String> {
    values(draft, about, configs).map(|(key, value)| (key.to_lowercase(), value)).collect()
}

/// The values of some configurations in order, with a note for each one that wasmCloud stores elsewhere.
fn values<'a>(
    draft: &mut Draft,
    about: &LocalName,
    configs: impl IntoIterator<Item = &'a Config>,
) -> impl Iterator<Item = (String, String)> {
    configs.into_iter().flat_map(move |Config { name, properties }| {
        if properties.is_empty() {
            draft.note(
                about,
                format!(
                    "the values of `{name}` are not in this file: write them into the manifest"
                ),
            );
        }
        texts(draft, about, properties)
    })
}
