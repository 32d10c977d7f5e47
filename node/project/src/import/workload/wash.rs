//! The `.wash/config.yaml` of a wasmCloud 2 project, with the meaning that it has for `wash dev`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde::Deserialize;
use serde_json::Value;
use wattle_contracts::id::LocalName;
use wattle_contracts::record::Grant;

use super::interfaces::{HTTP_CLIENTS, HTTP_HANDLERS, InterfaceNames, MESSAGE_HANDLER};
use super::{ConfigSources, HostInterface, Resources, allow_hosts, declare_service, provider};
use crate::import::draft::image_location;
use crate::import::wadm::subscribe;
use crate::import::yaml::{Map, shaped, texts};
use crate::import::{Draft, ImportError, servers};

/// Keys of `dev` that only concern the development loop, or that another note covers.
const SILENT: &[&str] = &["command", "component_path", "wasi_keyvalue_path", "wasi_blobstore_path"];

#[derive(Deserialize, Default)]
#[serde(default)]
struct Config {
    build: Build,
    dev: Dev,
    workload: Resources,
    configs: BTreeMap<String, ConfigSource>,
    #[serde(flatten)]
    rest: Map,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct Build {
    command: Option<String>,
    env: Map,
    component_path: Option<PathBuf>,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct Dev {
    components: Vec<Sidecar>,
    host_interfaces: Vec<HostInterface>,
    service: bool,
    service_file: Option<PathBuf>,
    service_image: Option<String>,
    wasi_keyvalue_redis_url: Option<String>,
    postgres_url: Option<String>,
    #[serde(flatten)]
    rest: Map,
}

/// A component beside the project's main one.
#[derive(Deserialize)]
struct Sidecar {
    name: String,
    file: Option<PathBuf>,
    image: Option<String>,
    #[serde(flatten)]
    resources: Resources,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct ConfigSource {
    inline: Map,
    #[serde(flatten)]
    rest: Map,
}

/// A component of the new manifest.
struct Member<'a> {
    name: LocalName,
    resources: &'a Resources,
    interfaces: InterfaceNames,
}

/// Converts the configuration that is in `folder`. Its paths are relative to the project, which contains `.wash`.
pub(in crate::import) fn import(config: &Value, folder: &Path) -> Result<Draft, ImportError> {
    let config: Config = shaped(config, "the configuration of wash")?;
    let wasm = config.build.component_path.as_ref().ok_or(ImportError::NotWasmCloud)?;
    let folder = folder.canonicalize().unwrap_or_else(|_| folder.into());
    let project = folder.parent().filter(|_| folder.ends_with(".wash")).unwrap_or(&folder);
    let mut draft =
        Draft::new(&project.file_name().unwrap_or_default().to_string_lossy(), project)?;
    draft.note_keys("the project", &config.rest, &["version", "new", "wit", "secrets"]);
    draft.note_keys("`dev`", &config.dev.rest, SILENT);
    let mut sources = ConfigSources::new();
    for (name, source) in &config.configs {
        draft.note_keys(format!("the configuration `{name}`"), &source.rest, &[]);
        sources.insert(name.clone(), source.inline.clone());
    }
    let members = config.add_components(&mut draft, wasm)?;
    for member in &members {
        config.configure(&mut draft, member, &sources)?;
        config.link(&mut draft, member, &members)?;
    }
    Ok(draft)
}

impl Config {
    fn add_components(
        &self,
        draft: &mut Draft,
        wasm: &Path,
    ) -> Result<Vec<Member<'_>>, ImportError> {
        let name = wasm.file_stem().unwrap_or_default().to_string_lossy().replace('_', "-");
        let name = draft.add_component(&name, wasm.into())?;
        if let Some(command) = &self.build.command {
            let export = |(key, value): (String, String)| {
                format!("export {key}='{}'; ", value.replace('\'', r"'\''"))
            };
            let exports: String =
                texts(draft, &name, &self.build.env).into_iter().map(export).collect();
            let main = draft.component(&name)?;
            (main.source, main.build) = (Some(".".into()), Some(exports + command));
        }
        if self.dev.service {
            declare_service(draft, &name)?;
        }
        let interfaces = self.interfaces(draft, &name, None)?;
        let mut members = vec![Member { name, resources: &self.workload, interfaces }];
        for Sidecar { name, file, image, resources } in &self.dev.components {
            let wasm = file.clone().or(image.as_deref().map(image_location)).ok_or_else(|| {
                ImportError::Unreadable(format!("`{name}`"), "expected `file` or `image`".into())
            })?;
            let name = draft.add_component(name, wasm)?;
            let interfaces = self.interfaces(draft, &name, Some(resources))?;
            members.push(Member { name, resources, interfaces });
        }
        let image = self.dev.service_image.as_deref().map(image_location);
        if let Some(wasm) = self.dev.service_file.clone().or(image) {
            let name = draft.add_component(&format!("{}-service", draft.manifest.app), wasm)?;
            declare_service(draft, &name)?;
            // The handlers in wit/ are those of the main component.
            let mut interfaces = self.interfaces(draft, &name, Some(&self.workload))?;
            interfaces.exports.clear();
            members.push(Member { name, resources: &self.workload, interfaces });
        }
        Ok(members)
    }

    /// The interfaces of a component, or an estimate if it has not been built.
    fn interfaces(
        &self,
        draft: &mut Draft,
        name: &LocalName,
        sidecar: Option<&Resources>,
    ) -> Result<InterfaceNames, ImportError> {
        let wasm = draft.component(name)?.wasm.clone();
        if let Some(built) = InterfaceNames::of_component(&draft.folder.join(wasm)) {
            return Ok(built);
        }
        draft.note(
            name,
            "its file is not here yet, so its links and routes are estimated from wit/: for exact \
             ones, run `wash build` and import again",
        );
        let mut names = InterfaceNames::of_worlds(&draft.folder.join("wit"));
        // With several components, it is unknown which world belongs to which.
        if !self.dev.components.is_empty() {
            names.exports.clear();
        }
        if sidecar.unwrap_or(&self.workload).config.contains_key("subscriptions") {
            names.exports.insert(MESSAGE_HANDLER.into());
        }
        // HTTP libraries bring their own world.
        if sidecar.is_none() && names.exports.is_empty() && !self.dev.service {
            names.exports.extend(HTTP_HANDLERS.map(String::from));
        }
        Ok(names)
    }

    /// Converts a component's configuration, and the events that it handles.
    fn configure(
        &self,
        draft: &mut Draft,
        member: &Member<'_>,
        sources: &ConfigSources,
    ) -> Result<(), ImportError> {
        let Member { name, resources, interfaces } = member;
        let mut subscriptions = None;
        for interface in &self.dev.host_interfaces {
            let (contract, mut values) =
                (interface.contract(), interface.settings.values(draft, name, sources));
            match contract.as_str() {
                "wasi:config" => draft.component(name)?.config.append(&mut values),
                "wasmcloud:messaging" => subscriptions = values.remove("subscriptions"),
                _ => {}
            }
            draft.note_keys(format!("`{contract}`"), &values, &[]);
        }
        self.workload.configure(draft, name, sources)?;
        resources.configure(draft, name, sources)?;
        if HTTP_HANDLERS.iter().any(|one| interfaces.exports.contains(*one)) {
            draft.route(name, None, "/");
        }
        if interfaces.exports.contains(MESSAGE_HANDLER) {
            let own = draft.component(name)?.config.get("subscriptions").cloned();
            subscribe(draft, name, own.or(subscriptions).as_deref())?;
        }
        Ok(())
    }

    /// Links each import of a component to another component or to a provider.
    fn link(
        &self,
        draft: &mut Draft,
        member: &Member<'_>,
        members: &[Member<'_>],
    ) -> Result<(), ImportError> {
        let Member { name, resources, interfaces } = member;
        match resources.allowed_hosts.as_ref().or(self.workload.allowed_hosts.as_ref()) {
            Some(hosts) => allow_hosts(draft, name, hosts)?,
            None if HTTP_CLIENTS.iter().any(|one| interfaces.imports.contains(*one)) => {
                draft.internet(name, ["*".into()].into())?;
            }
            None => {}
        }
        for import in interfaces.imports.iter().filter(|one| !one.ends_with("/types")) {
            let mut others = members.iter().filter(|other| other.name != *name);
            if let Some(other) = others.find(|other| other.interfaces.exports.contains(import)) {
                let uses = &mut draft.component(name)?.uses;
                if !uses.contains(&other.name) {
                    uses.push(other.name.clone());
                }
                continue;
            }
            let to = match (import.split('/').next().unwrap_or_default(), &self.dev) {
                ("wasi:keyvalue", Dev { wasi_keyvalue_redis_url: Some(url), .. }) => {
                    Some(servers::redis(draft, "store", url, "{bucket}:")?)
                }
                ("wasmcloud:postgres", Dev { postgres_url: Some(url), .. }) => {
                    Some(servers::postgres(draft, "postgres", servers::postgres_address(url))?)
                }
                (package, _) => provider(draft, name, package, None)?,
            };
            if let Some(to) = to {
                draft.link(name, to, Grant::default())?;
            }
        }
        Ok(())
    }
}
