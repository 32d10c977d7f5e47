//! The workloads of wasmCloud 2. Its Kubernetes resources and `.wash/config.yaml` share the settings here.

mod interfaces;
pub(super) mod kubernetes;
#[cfg(test)]
mod tests;
pub(super) mod wash;

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use serde_json::Value;
use wattle_contracts::id::{ConfigName, LocalName};

use super::host::AllowedHost;
use super::yaml::{Map, texts};
use super::{Draft, ImportError, servers};

/// The packages that need no link, or whose link follows from other settings.
const WITHOUT_PROVIDER: &[&str] = &[
    "wasi:cli",
    "wasi:clocks",
    "wasi:config",
    "wasi:filesystem",
    "wasi:http",
    "wasi:io",
    "wasi:logging",
    "wasi:random",
    "wasi:sockets",
    "wasmcloud:secrets",
];

/// The values of each named configuration, such as a ConfigMap.
type ConfigSources = BTreeMap<String, Map>;

/// A component's configuration and grants.
#[derive(Deserialize, Default)]
#[serde(default, rename_all = "camelCase")]
struct Resources {
    environment: ConfigLayer,
    config: Map,
    allowed_hosts: Option<Vec<String>>,
    #[serde(flatten)]
    rest: Map,
}

/// Values, and references to more. A reference is a name, or an object with a `name`.
#[derive(Deserialize, Default)]
#[serde(default, rename_all = "camelCase")]
struct ConfigLayer {
    config: Map,
    config_from: Vec<Value>,
    secret_from: Vec<Value>,
}

/// A package that the host provides or calls.
#[derive(Deserialize)]
struct HostInterface {
    namespace: String,
    package: String,
    name: Option<String>,
    #[serde(default)]
    interfaces: Vec<String>,
    #[serde(flatten)]
    settings: ConfigLayer,
}

impl HostInterface {
    fn contract(&self) -> String {
        format!("{}:{}", self.namespace, self.package)
    }
}

impl Resources {
    /// Adds the configuration and the environment to a component.
    fn configure(
        &self,
        draft: &mut Draft,
        name: &LocalName,
        sources: &ConfigSources,
    ) -> Result<(), ImportError> {
        let mut config = texts(draft, name, &self.config);
        // wasmCloud also serves the environment through `wasi:config`.
        for (key, value) in self.environment.values(draft, name, sources) {
            config.insert(format!("{}{key}", ConfigName::ENVIRONMENT), value.clone());
            config.insert(key, value);
        }
        draft.component(name)?.config.extend(config);
        draft.note_keys(format!("component `{name}`"), &self.rest, &["pullPolicy"]);
        Ok(())
    }
}

impl ConfigLayer {
    fn values(
        &self,
        draft: &mut Draft,
        about: &LocalName,
        sources: &ConfigSources,
    ) -> BTreeMap<String, String> {
        fn name(reference: &Value) -> &str {
            reference.get("name").unwrap_or(reference).as_str().unwrap_or_default()
        }
        let mut values = texts(draft, about, &self.config);
        for name in self.config_from.iter().map(name) {
            match sources.get(name) {
                Some(more) => values.extend(texts(draft, about, more)),
                None => draft.note(
                    about,
                    format!(
                        "the values of `{name}` are not in this file: write them into the manifest"
                    ),
                ),
            }
        }
        for name in self.secret_from.iter().map(name) {
            draft.note(about, format!("the secret `{name}` is left out: add its keys to `config` as {{ from_node = \"NAME\" }}"));
        }
        values
    }
}

/// Makes a component the service of its workload.
fn declare_service(draft: &mut Draft, name: &LocalName) -> Result<(), ImportError> {
    draft.component(name)?.service = true;
    draft.note(
        name,
        "it runs as a service, which can't listen on a socket: if other components connect to it, export its \
         function and call that over a link. To let it connect to hosts, list them in a `wasi:sockets` provider",
    );
    Ok(())
}

/// Allows a component to send requests to its `allowedHosts`.
fn allow_hosts(draft: &mut Draft, name: &LocalName, allowed: &[String]) -> Result<(), ImportError> {
    let mut hosts = BTreeSet::new();
    for entry in allowed {
        match AllowedHost::new(entry).for_http() {
            Ok(more) => hosts.extend(more),
            Err(why) => draft.note(name, format!("the host `{entry}` is left out: {why}")),
        }
    }
    draft.internet(name, hosts)
}

/// Declares the default provider of a package that the component `from` imports, if it needs one.
fn provider(
    draft: &mut Draft,
    from: &LocalName,
    package: &str,
    name: Option<&str>,
) -> Result<Option<LocalName>, ImportError> {
    Ok(Some(match package {
        "wasi:keyvalue" => draft.store(name.unwrap_or("store"), package)?,
        "wasi:blobstore" => draft.store(name.unwrap_or("blobs"), package)?,
        "wasmcloud:messaging" => draft.messages(name.unwrap_or("messages"))?,
        "wasmcloud:postgres" => servers::postgres(draft, name.unwrap_or("postgres"), None)?,
        _ => {
            if !WITHOUT_PROVIDER.contains(&package) {
                draft.note(
                    from,
                    format!("`{package}` is not linked: nodes have no provider for it"),
                );
            }
            return Ok(None);
        }
    }))
}
