//! The Kubernetes resources of wasmCloud 2. All workloads of a file become one app.

use std::collections::BTreeMap;
use std::path::Path;

use serde::Deserialize;
use serde_json::Value;
use wattle_contracts::id::{LinkName, LocalName};
use wattle_contracts::record::Grant;

use super::{ConfigSources, HostInterface, Resources, allow_hosts, declare_service, provider};
use crate::import::draft::{image_location, named};
use crate::import::wadm::subscribe;
use crate::import::yaml::{Map, shaped};
use crate::import::{Draft, ImportError};

#[derive(Deserialize, Default)]
#[serde(default, rename_all = "camelCase")]
struct Workload {
    host_selector: BTreeMap<String, String>,
    components: Vec<Component>,
    host_interfaces: Vec<HostInterface>,
    service: Option<Component>,
    #[serde(flatten)]
    rest: Map,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Component {
    /// A service has none.
    name: Option<String>,
    image: String,
    #[serde(default)]
    local_resources: Resources,
    #[serde(flatten)]
    rest: Map,
}

pub(in crate::import) fn import(documents: &[Value], folder: &Path) -> Result<Draft, ImportError> {
    let first =
        documents.iter().find(|one| spec(one).is_some()).ok_or(ImportError::NotWasmCloud)?;
    let mut draft = Draft::new(text(first, "/metadata/name"), folder)?;
    let (mut workloads, mut sources) = (Vec::new(), ConfigSources::new());
    for document in documents {
        let (kind, name) = (text(document, "/kind"), text(document, "/metadata/name"));
        let what = format!("the {kind} `{name}`");
        match (kind, spec(document), document.get("data")) {
            (_, Some(spec), _) => {
                let workload: Workload = shaped(spec, &what)?;
                draft.note_keys(&what, &workload.rest, &["kubernetes"]);
                let names = workload.add(&mut draft, document, documents)?;
                workloads.push((workload, names));
            }
            ("ConfigMap", _, Some(data)) => drop(sources.insert(name.into(), shaped(data, what)?)),
            ("Artifact", ..) => {}
            _ => draft.notes.push(format!("{what} is left out")),
        }
    }
    for (workload, names) in &workloads {
        for (at, (component, name)) in workload.members().zip(names).enumerate() {
            let resources = &component.local_resources;
            for interface in &workload.host_interfaces {
                bind(&mut draft, name, at == 0, resources, interface, &sources)?;
            }
            resources.configure(&mut draft, name, &sources)?;
            allow_hosts(&mut draft, name, resources.allowed_hosts.as_deref().unwrap_or_default())?;
        }
    }
    Ok(draft)
}

impl Workload {
    /// Its components, and then its service.
    fn members(&self) -> impl Iterator<Item = &Component> {
        self.components.iter().chain(&self.service)
    }

    /// Adds the members of the workload in `document`, and returns their names.
    fn add(
        &self,
        draft: &mut Draft,
        document: &Value,
        all: &[Value],
    ) -> Result<Vec<LocalName>, ImportError> {
        let replicas = document.pointer("/spec/replicas").map(|count| shaped(count, "`replicas`"));
        let replicas: u32 = replicas.transpose()?.unwrap_or(1);
        let mut labels = self.host_selector.clone();
        // Every host of a standard installation has this label.
        labels.retain(|key, value| key != "hostgroup" || value != "default");
        let mut names = Vec::new();
        let unnamed = format!("{}-service", text(document, "/metadata/name"));
        for component in self.members() {
            let image = image_location(image(&component.image, document, all)?);
            let name = draft.add_component(component.name.as_ref().unwrap_or(&unnamed), image)?;
            let declared = draft.component(&name)?;
            (declared.replicas, declared.on) = (replicas.max(1), labels.clone().into());
            match replicas {
                0 => draft.note(&name, "it has one replica instead of none"),
                1 => {}
                _ => draft.note(
                    &name,
                    format!("each of its {replicas} replicas needs a node of its own"),
                ),
            }
            draft.note_keys(format!("component `{name}`"), &component.rest, &["imagePullPolicy"]);
            names.push(name);
        }
        if let Some([first, _, ..]) = names.get(..self.components.len()) {
            draft.note(first, "it gets the workload's routes and subscriptions, because it is listed first. If one \
                 component calls another, add the callee to its `uses`");
        }
        if let Some(name) = names.get(self.components.len()) {
            declare_service(draft, name)?;
        }
        Ok(names)
    }
}

/// Converts a host interface for one component. The manifest doesn't say which one exports a handler.
fn bind(
    draft: &mut Draft,
    component: &LocalName,
    is_first: bool,
    resources: &Resources,
    interface: &HostInterface,
    sources: &ConfigSources,
) -> Result<(), ImportError> {
    let (contract, mut settings) =
        (interface.contract(), interface.settings.values(draft, component, sources));
    let has_handler =
        interface.interfaces.iter().any(|one| one == "handler" || one == "incoming-handler");
    let setting = |key: &str| settings.get(key).map(String::as_str);
    match contract.as_str() {
        "wasi:config" => draft.component(component)?.config.append(&mut settings),
        "wasi:http" if has_handler && is_first => {
            draft.route(component, setting("host"), "/");
            let aliases = setting("host-aliases").unwrap_or_default().split(',').map(str::trim);
            for alias in aliases.filter(|alias| !alias.is_empty()) {
                draft.route(component, Some(alias), "/");
            }
        }
        "wasmcloud:messaging" if has_handler => {
            let own = resources.config.get("subscriptions").and_then(Value::as_str);
            if is_first || own.is_some() {
                subscribe(draft, component, own.or(setting("subscriptions")))?;
            }
        }
        _ => {}
    }
    draft.note_keys(format!("`{contract}`"), &settings, &["host", "host-aliases", "subscriptions"]);
    let name = interface.name.as_ref().map(|name| named(name, "a link", &mut draft.notes));
    let name: Option<LinkName> = name.transpose()?;
    match provider(draft, component, &contract, name.as_ref().map(LinkName::as_str))? {
        Some(to) => draft.named_link(component, name.unwrap_or_default(), to, Grant::default()),
        None => Ok(()),
    }
}

/// Resolves a reference to an `Artifact` resource.
fn image<'a>(image: &'a str, workload: &Value, all: &'a [Value]) -> Result<&'a str, ImportError> {
    let Some(alias) = image.strip_prefix("artifact://") else { return Ok(image) };
    let aliases = workload.pointer("/spec/artifacts").and_then(Value::as_array);
    let entry = aliases.into_iter().flatten().find(|one| text(one, "/name") == alias);
    let name = entry.map_or(alias, |one| text(one, "/artifactFrom/name"));
    let artifact = all
        .iter()
        .find(|one| text(one, "/kind") == "Artifact" && text(one, "/metadata/name") == name);
    artifact.map(|one| text(one, "/spec/image")).ok_or_else(|| {
        ImportError::Unreadable(
            format!("`{image}`"),
            format!("add the Artifact `{name}` to this file"),
        )
    })
}

/// The workload that a resource declares.
fn spec(document: &Value) -> Option<&Value> {
    match text(document, "/kind") {
        "Workload" => document.get("spec"),
        "WorkloadDeployment" | "WorkloadReplicaSet" => document.pointer("/spec/template/spec"),
        _ => None,
    }
}

fn text<'a>(value: &'a Value, pointer: &str) -> &'a str {
    value.pointer(pointer).and_then(Value::as_str).unwrap_or_default()
}
