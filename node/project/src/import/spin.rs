//! `spin.toml`, in both of its versions.

mod cron;
mod files;
mod migrations;
mod outbound;
mod schema;
#[cfg(test)]
mod tests;
mod triggers;
mod variables;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use toml::Value;
use wattle_contracts::artifact::MAX_ARTIFACT;
use wattle_contracts::id::{ConfigName, LocalName};
use wattle_contracts::manifest::MAX_TEXT_FILE;
use wattle_contracts::record::Grant;

pub(super) use self::schema::App;
use self::schema::{Build, Commands, Component, Source};
use self::variables::{Unset, Variables};
use super::draft::numbered;
use super::{Draft, ImportError, ImportOptions, read};
use crate::superseded::SupersededSdk;

/// Component settings that don't affect how it runs, or that another note covers.
const SILENT: &[&str] = &["description", "targets", "tool", "dependencies_inherit_configuration"];

pub(super) fn import(
    mut app: App,
    folder: &Path,
    options: &ImportOptions,
) -> Result<Draft, ImportError> {
    let mut draft = Draft::new(&app.application.name, folder)?;
    draft.note_keys("the app", &app.rest, &["spin_manifest_version", "$schema"]);
    let mut components = Vec::new();
    for (name, component) in take_components(&mut app)? {
        components.push((draft.add_component(&name, PathBuf::new())?, component));
    }
    let variables = Variables::new(app.variables, &options.variables)?;
    let base = app.application.trigger.get("http").map_or("", |http| &http.base);
    for (kind, all) in &app.triggers {
        for trigger in all {
            triggers::convert(&mut draft, kind, trigger, base, &variables)?;
        }
    }
    for (name, component) in &components {
        code(&mut draft, name, component)?;
        configuration(&mut draft, name, component, &variables)?;
        draft.component(name)?.files = files::folder(&mut draft, name, component);
        draft.note_keys(format!("component `{name}`"), &component.rest, SILENT);
    }
    databases(&mut draft, &components, options)?;
    for (name, component) in &components {
        outbound::link(&mut draft, name, component, &variables)?;
    }
    Ok(draft)
}

/// All components with their names. Those that are declared in a trigger are replaced by their name there.
fn take_components(app: &mut App) -> Result<Vec<(String, Component)>, ImportError> {
    let mut components = Vec::from_iter(std::mem::take(&mut app.components));
    for (kind, all) in &mut app.triggers {
        for (trigger, number) in all.iter_mut().zip(1..) {
            let Some(inline) = trigger.component.take_if(|one| !one.is_str()) else { continue };
            let name = match &trigger.id {
                Some(id) => id.clone(),
                None => numbered(&format!("{kind}-component"), number)?.to_string(),
            };
            let component = inline.try_into().map_err(|why: toml::de::Error| {
                let why = why.to_string().trim().replace('\n', " ");
                ImportError::Unreadable(format!("the component `{name}`"), why)
            })?;
            trigger.component = Some(Value::String(name.clone()));
            components.push((name, component));
        }
    }
    Ok(components)
}

/// Converts a component's source, build command and dependencies.
fn code(draft: &mut Draft, name: &LocalName, component: &Component) -> Result<(), ImportError> {
    draft.component(name)?.wasm = location(draft, name, &component.source);
    if let Some(Build { command, workdir }) = &component.build {
        let command = match command {
            Commands::One(command) => command.clone(),
            Commands::Several(all) => {
                // Spin runs each in a shell of its own.
                let isolated = |one: &String| {
                    if one.contains(['&', ';', '|']) { format!("({one})") } else { one.clone() }
                };
                all.iter().map(isolated).collect::<Vec<_>>().join(" && ")
            }
        };
        let workdir = workdir.as_deref().filter(|path| !path.is_empty()).unwrap_or(".");
        match component.source {
            _ if command.trim().is_empty() => {}
            Source::Path(_) => {
                if command.split([' ', '=']).any(|word| word == "wasm32-wasi") {
                    draft.note(
                        name,
                        "Rust 1.84 and later have no target `wasm32-wasi`: with those, change it \
                         to `wasm32-wasip1` in `build` and `wasm`",
                    );
                }
                let declared = draft.component(name)?;
                (declared.source, declared.build) = (Some(workdir.into()), Some(command));
            }
            _ => draft.note(name, format!("a remote component has no `build`: run `{command}` in {workdir} before you deploy")),
        }
    }
    check_sdk(draft, name)?;
    for (import, dependency) in &component.dependencies {
        let text = |key| dependency.get(key).and_then(Value::as_str);
        let source = match (text("path"), text("component")) {
            (Some(path), _) => Some(Source::Path(path.into())),
            (_, Some(other)) => {
                let other = draft.name_of(other)?;
                draft.note(
                    name,
                    format!("it calls `{other}` over a link, with that component's own grants"),
                );
                push_new(&mut draft.component(name)?.uses, other);
                continue;
            }
            _ => dependency.clone().try_into().ok().filter(|_| dependency.is_table()),
        };
        let Some(source) = source.filter(|_| text("export").is_none()) else {
            draft.note(name, format!("`{import}` = {dependency} is left out: add a component that exports it to `adapters`"));
            continue;
        };
        let adapter = location(draft, name, &source);
        push_new(&mut draft.component(name)?.adapters, adapter);
        draft
            .note(name, "its dependencies are `adapters`, which share its configuration and links");
    }
    Ok(())
}

/// Refuses a component of a superseded SDK. A built file decides; before the first build, the sources do. `deploy`
/// checks the files that it builds or downloads.
fn check_sdk(draft: &mut Draft, name: &LocalName) -> Result<(), ImportError> {
    let folder = draft.folder.clone();
    let component = draft.component(name)?;
    let has_route = component.config.contains_key(ConfigName::SPIN_ROUTES);
    let sources = component.source.as_ref().zip(component.build.as_ref());
    let sources = sources.and_then(|(source, command)| {
        SupersededSdk::of_sources(command, |file| {
            String::from_utf8(read(&folder.join(source).join(file), MAX_TEXT_FILE)?).ok()
        })
    });
    let sdk = match read(&folder.join(&component.wasm), MAX_ARTIFACT) {
        Some(file) => SupersededSdk::of(&file).map(|sdk| sdk.named_by(sources)),
        None => sources.filter(|_| has_route),
    };
    match sdk {
        // Some of these also export a Redis handler that nodes can call.
        Some(sdk) if has_route || !sdk.has_types => Err(ImportError::Superseded(name.clone(), sdk)),
        _ => Ok(()),
    }
}

fn location(draft: &mut Draft, name: &LocalName, source: &Source) -> PathBuf {
    match source {
        Source::Path(path) => path.into(),
        Source::Url { url, digest } => format!("{url}#{digest}").into(),
        Source::Package { registry: Some(registry), package, version } => {
            let tag = version.trim_start_matches('=').replace('+', "_");
            let reference = format!("oci://{registry}/{}:{tag}", package.replace(':', "/"));
            draft.note(
                name,
                format!(
                    "`{package}` is fetched from {reference}: correct that if the registry maps \
                     packages elsewhere, or the version is a range"
                ),
            );
            reference.into()
        }
        Source::Package { registry: None, package, version } => {
            let file = format!("{}.wasm", package.replace(':', "-"));
            draft.note(
                name,
                format!("`{package}` names no registry: download its version {version} to {file}"),
            );
            file.into()
        }
    }
}

/// Converts a component's variables and environment.
fn configuration(
    draft: &mut Draft,
    name: &LocalName,
    component: &Component,
    variables: &Variables,
) -> Result<(), ImportError> {
    for (key, template) in &component.variables {
        match variables.expand(template) {
            Ok(value) => drop(draft.component(name)?.config.insert(key.clone(), value)),
            Err(Unset::Secret(_)) => {
                draft.note_secret(name, key);
                if !variables::is_one_variable(template) {
                    draft.note(name, format!("the secret `{key}` is the whole text `{template}`"));
                }
            }
            Err(why) => draft.note(name, format!("`{key}` is left out: {why}")),
        }
    }
    for (key, value) in &component.environment {
        let key = format!("{}{key}", ConfigName::ENVIRONMENT);
        draft.component(name)?.config.insert(key, value.clone());
    }
    if !component.ai_models.is_empty() {
        let models = component.ai_models.join(", ");
        draft.note(
            name,
            format!(
                "`ai_models` is left out: link a provider of `wattle:inference` that has {models}"
            ),
        );
    }
    Ok(())
}

/// Declares the app's SQLite databases, with their migrations.
fn databases(
    draft: &mut Draft,
    components: &[(LocalName, Component)],
    options: &ImportOptions,
) -> Result<(), ImportError> {
    let users = || components.iter().filter(|(_, one)| !one.sqlite_databases.is_empty());
    let labels: BTreeSet<&str> =
        users().flat_map(|(_, one)| &one.sqlite_databases).map(String::as_str).collect();
    if let Some((_, label)) = options.sqlite.iter().find(|(_, label)| !labels.contains(&**label)) {
        return Err(ImportError::UnknownDatabase(label.clone()));
    }
    if labels.is_empty() {
        return Ok(());
    }
    let provider = draft.store("databases", "wattle:sql")?;
    for (name, component) in users() {
        let grant = Grant { databases: component.sqlite_databases.clone(), ..Grant::default() };
        draft.link(name, provider.clone(), grant)?;
    }
    migrations::add(draft, &provider, &labels, &options.sqlite)
}

fn push_new<T: PartialEq>(list: &mut Vec<T>, item: T) {
    if !list.contains(&item) {
        list.push(item);
    }
}
