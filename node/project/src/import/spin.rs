//! `spin.toml`, in both of its versions.

#[path = "spin/files.rs"]
mod files;

use std::collections::BTreeMap;
use std::path::PathBuf;

use toml::{Table, Value};
use wattle_contracts::id::{ConfigName, LocalName};
use wattle_contracts::record::HttpRoute;

use super::outbound_host::outbound_host;
use super::{Draft, ImportError, Imported, download_path, named};

/// Component settings that don't affect how it runs.
const SILENT: &[&str] = &["description", "targets", "tool"];

/// The bucket in which the adapter for `fermyon:spin/redis` has its keys.
const REDIS_BUCKET: &str = "redis";

/// Spin's component settings that have no equivalent, each with an explanation.
const NO_MATCH: &[(&str, &str)] = &[
    ("ai_models", "add a provider of `wattle:inference` that has them, and link it"),
    (
        "dependencies_inherit_configuration",
        "an adapter always shares its component's configuration",
    ),
    ("exclude_files", "a component gets all files in its folder except hidden ones"),
    ("profile", "a manifest has no profiles: the settings outside this table were used"),
];

pub(super) fn import(mut manifest: Table) -> Result<Imported, ImportError> {
    let App { name, variables, components, triggers } = match manifest.remove("application") {
        Some(Value::Table(details)) => read_v2(details, manifest),
        _ => read_v1(manifest),
    };
    let mut draft = Draft::new(&name)?;
    for (name, component) in components {
        self::component(&mut draft, &name, component, &variables)?;
    }
    for (kind, trigger) in triggers {
        self::trigger(&mut draft, &kind, trigger, &variables)?;
    }
    let is_unsigned = draft.manifest.components.values().any(|one| one.build.is_none());
    let folders = draft.manifest.components.values().filter_map(|one| one.files.clone());
    for folder in folders.filter(|_| is_unsigned).collect::<Vec<_>>() {
        draft.note(
            "files",
            format!("sign its folder of files, too: wattle sign {}", folder.display()),
        );
    }
    if is_unsigned {
        draft.note("files", "sign each component: wattle sign FILE");
    }
    Ok(draft.finish())
}

/// The contents common to both manifest versions.
struct App {
    name: String,
    variables: BTreeMap<String, Variable>,
    /// The components with their names.
    components: Vec<(String, Table)>,
    /// The triggers with their kinds.
    triggers: Vec<(String, Table)>,
}

/// An application variable.
struct Variable {
    default: Option<String>,
    is_secret: bool,
}

/// Reads version 2: components keyed by name, with separate triggers.
fn read_v2(mut details: Table, mut manifest: Table) -> App {
    let base = |kind: &str| {
        let trigger = details.get("trigger")?.get(kind)?;
        trigger.get("base")?.as_str().map(str::to_owned)
    };
    let mut triggers = Vec::new();
    for (kind, all) in table(&mut manifest, "trigger") {
        let base = base(&kind);
        let Value::Array(all) = all else { continue };
        for mut trigger in all.into_iter().filter_map(as_table) {
            prefix_route(base.as_deref(), &mut trigger);
            triggers.push((kind.clone(), trigger));
        }
    }
    let components = table(&mut manifest, "component").into_iter();
    App {
        name: text(&mut details, "name").unwrap_or_default(),
        variables: variables(&mut manifest),
        components: components.filter_map(|(name, one)| Some((name, as_table(one)?))).collect(),
        triggers,
    }
}

/// Version 1: a list of components, each with its trigger, all of one kind.
fn read_v1(mut manifest: Table) -> App {
    let mut common = table(&mut manifest, "trigger");
    let kind = text(&mut common, "type").unwrap_or_default();
    let base = text(&mut common, "base");
    let (mut components, mut triggers) = (Vec::new(), Vec::new());
    let all = match manifest.remove("component") {
        Some(Value::Array(all)) => all,
        _ => Vec::new(),
    };
    for mut component in all.into_iter().filter_map(as_table) {
        let name = text(&mut component, "id").unwrap_or_default();
        let mut trigger = table(&mut component, "trigger");
        prefix_route(base.as_deref(), &mut trigger);
        trigger.insert("component".into(), Value::String(name.clone()));
        triggers.push((kind.clone(), trigger));
        if let Some(config) = component.remove("config") {
            component.insert("variables".into(), config);
        }
        components.push((name, component));
    }
    let name = text(&mut manifest, "name").unwrap_or_default();
    App { name, variables: variables(&mut manifest), components, triggers }
}

/// Prefixes a trigger's route with the app's base path.
fn prefix_route(base: Option<&str>, trigger: &mut Table) {
    let base = base.unwrap_or("").trim_end_matches('/');
    if let Some(Value::String(route)) = trigger.get_mut("route") {
        *route = format!("{base}/{}", route.trim_start_matches('/'));
    }
}

fn variables(manifest: &mut Table) -> BTreeMap<String, Variable> {
    let all = table(manifest, "variables").into_iter();
    let one = |(name, variable)| {
        let mut variable = as_table(variable)?;
        let is_secret = variable.get("secret").and_then(Value::as_bool).unwrap_or(false);
        Some((name, Variable { default: text(&mut variable, "default"), is_secret }))
    };
    all.filter_map(one).collect()
}

fn component(
    draft: &mut Draft,
    spin_name: &str,
    mut settings: Table,
    variables: &BTreeMap<String, Variable>,
) -> Result<LocalName, ImportError> {
    let source = settings.remove("source");
    let wasm = match &source {
        Some(Value::String(path)) => PathBuf::from(path),
        _ => download_path(spin_name),
    };
    let name = draft.component(spin_name, wasm.clone())?;
    let about = format!("component `{name}`");
    if let Some(Value::Table(source)) = source {
        let (file, source) = (wasm.display(), Value::Table(source));
        draft.note(&about, format!("download its file to {file}; it is from {source}"));
    }
    build(draft, &name, table(&mut settings, "build"));
    for (variable, value) in table(&mut settings, "variables") {
        let Value::String(value) = value else { continue };
        match resolved(&value, variables) {
            Ok(value) => {
                let component = draft.manifest.components.get_mut(&name);
                component.map(|component| component.config.insert(variable, value));
            }
            Err(Unset { is_secret: true }) => {
                let id = format!("{}/{name}", draft.manifest.app);
                let command =
                    format!("`{variable}` is a secret: wattle secret put {id} {variable}");
                draft.note(&about, command);
            }
            Err(Unset { is_secret: false }) => {
                draft.note(
                    &about,
                    format!(
                        "`{variable}` has no value: set one in its `config`, or use \
                         {{ from_node = \"{variable}\" }} to read it from the node"
                    ),
                );
            }
        }
    }
    files_and_environment(draft, &name, &mut settings);
    let (mut hosts, mut buckets) = (Vec::new(), texts(&mut settings, "key_value_stores"));
    let mut publishes = false;
    for key in ["allowed_outbound_hosts", "allowed_http_hosts"] {
        for host in texts(&mut settings, key) {
            let instead = match host.split_once("://") {
                Some(("redis" | "rediss", _)) => {
                    if !buckets.iter().any(|bucket| bucket == REDIS_BUCKET) {
                        buckets.push(REDIS_BUCKET.into());
                    }
                    Some(
                        "the app's store; to keep it in Redis, give the provider `store` the \
                         backend `redis`",
                    )
                }
                Some(("mqtt" | "mqtts", _)) => Some(
                    "the mesh; to publish to a broker, give the provider `messages` the backend \
                     `mqtt`",
                ),
                _ => None,
            };
            if let Some(instead) = instead {
                publishes = true;
                draft.note(&about, format!("instead of `{host}` it uses {instead}"));
                continue;
            }
            match outbound_host(&host) {
                Ok(host) if hosts.contains(&host) => {}
                Ok(host) => hosts.push(host),
                Err(why) => draft.note(&about, format!("`{host}` of `{key}` is left out: {why}")),
            }
        }
    }
    draft.internet(&name, hosts)?;
    draft.buckets(&name, buckets)?;
    if publishes {
        draft.messages(&name)?;
    }
    draft.databases(&name, texts(&mut settings, "sqlite_databases"))?;
    dependencies(draft, &name, table(&mut settings, "dependencies"));
    for (key, _) in settings.iter().filter(|(key, _)| !SILENT.contains(&key.as_str())) {
        let known = NO_MATCH.iter().find(|(known, _)| known == key);
        let why = known.map_or("Wattle has no equivalent", |(_, why)| why);
        draft.note(&about, format!("`{key}` is left out: {why}"));
    }
    Ok(name)
}

/// The files of a component, and its environment.
fn files_and_environment(draft: &mut Draft, name: &LocalName, settings: &mut Table) {
    let folder = settings.remove("files").map_or(Ok(None), |all| files::folder(&all));
    let folder = folder.unwrap_or_else(|why| {
        draft.note(format!("component `{name}`"), format!("`files` is left out: {why}"));
        None
    });
    let Some(component) = draft.manifest.components.get_mut(name) else { return };
    component.files = folder;
    for (variable, value) in table(settings, "environment") {
        let Value::String(value) = value else { continue };
        component.config.insert(format!("{}{variable}", ConfigName::ENVIRONMENT), value);
    }
}

/// The command that builds a component, in the folder in which Spin runs it.
fn build(draft: &mut Draft, name: &LocalName, mut build: Table) {
    let command = match build.remove("command") {
        Some(Value::String(command)) => command,
        Some(Value::Array(all)) => {
            all.iter().filter_map(Value::as_str).collect::<Vec<_>>().join(" && ")
        }
        _ => return,
    };
    if let Some(component) = draft.manifest.components.get_mut(name) {
        component.source = Some(text(&mut build, "workdir").unwrap_or_else(|| ".".into()).into());
        component.build = Some(command);
    }
}

/// Converts a component's dependencies to adapters, if they are local files.
fn dependencies(draft: &mut Draft, name: &LocalName, dependencies: Table) {
    for (import, dependency) in dependencies {
        let path = dependency.get("path").and_then(Value::as_str).map(PathBuf::from);
        match (path, draft.manifest.components.get_mut(name)) {
            (Some(path), Some(component)) if !component.adapters.contains(&path) => {
                component.adapters.push(path);
            }
            (Some(_), _) => {}
            (None, _) => {
                let what = format!(
                    "`{import}` comes from {dependency}: add its signed file to `adapters`, or \
                     link it"
                );
                draft.note(format!("component `{name}`"), what);
            }
        }
    }
}

fn trigger(
    draft: &mut Draft,
    kind: &str,
    mut trigger: Table,
    variables: &BTreeMap<String, Variable>,
) -> Result<(), ImportError> {
    let component: LocalName = match trigger.remove("component") {
        Some(Value::String(name)) => named(&name, "a component", &mut Vec::new())?,
        // The component may be defined inline.
        Some(Value::Table(settings)) => {
            let name = text(&mut trigger, "id").unwrap_or_else(|| format!("{kind}-component"));
            self::component(draft, &name, settings, variables)?
        }
        _ => return Ok(()),
    };
    if kind != "http" {
        let settings = Value::Table(trigger);
        let what = "nodes have no trigger of this kind; to receive messages, use [[subscribe]]";
        draft.note(
            format!("component `{component}`"),
            format!("`{kind}` {settings} is left out: {what}"),
        );
        return Ok(());
    }
    // A private route is reachable only through links.
    let Some(route) = text(&mut trigger, "route") else { return Ok(()) };
    let fixed = route.split('/').take_while(|part| !part.starts_with(':') && *part != "...");
    let path = fixed.collect::<Vec<_>>().join("/");
    let path = if path.is_empty() { "/".to_owned() } else { path };
    let is_same = |below: &str| below.trim_end_matches('/') == path.trim_end_matches('/');
    if !route.strip_suffix("...").is_some_and(is_same) {
        let what = format!(
            "it receives all requests below `{path}`, and responds with 404 unless they match \
                 `{route}`"
        );
        draft.note(format!("component `{component}`"), what);
    }
    if let Some(declared) = draft.manifest.components.get_mut(&component) {
        let routes = declared.config.entry(ConfigName::SPIN_ROUTES.into()).or_default();
        *routes = format!("{routes} {route}").trim_start().to_owned();
    }
    let is_there = |other: &HttpRoute| other.component == component && other.path == path;
    if !draft.manifest.http.iter().any(is_there) {
        draft.route(component, path);
    }
    Ok(())
}

/// A variable of the app that has no value in the manifest.
struct Unset {
    is_secret: bool,
}

/// Expands `{{ name }}` in a component's variable with the app's variables.
fn resolved(template: &str, variables: &BTreeMap<String, Variable>) -> Result<String, Unset> {
    let (mut out, mut rest) = (String::new(), template);
    while let Some((before, after)) = rest.split_once("{{") {
        let Some((name, after)) = after.split_once("}}") else { break };
        let variable = variables.get(name.trim());
        let is_secret = variable.is_some_and(|variable| variable.is_secret);
        let value = variable.and_then(|variable| variable.default.as_deref());
        out += before;
        out += value.filter(|_| !is_secret).ok_or(Unset { is_secret })?;
        rest = after;
    }
    Ok(out + rest)
}

fn as_table(value: Value) -> Option<Table> {
    match value {
        Value::Table(table) => Some(table),
        _ => None,
    }
}

fn table(from: &mut Table, key: &str) -> Table {
    from.remove(key).and_then(as_table).unwrap_or_default()
}

fn text(from: &mut Table, key: &str) -> Option<String> {
    match from.remove(key) {
        Some(Value::String(text)) => Some(text),
        _ => None,
    }
}

fn texts(from: &mut Table, key: &str) -> Vec<String> {
    let Some(Value::Array(all)) = from.remove(key) else { return Vec::new() };
    all.into_iter().filter_map(|one| one.as_str().map(str::to_owned)).collect()
}

#[cfg(test)]
#[path = "spin/tests.rs"]
mod tests;
