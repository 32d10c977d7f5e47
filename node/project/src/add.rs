//! Adds components to a project, and capabilities to a component: to its world, the manifest and its dependencies.

mod capability;
mod cargo;
mod component;
mod edits;
mod manifest;
mod npm;
mod python;
#[cfg(test)]
mod tests;
mod toml_file;
mod world;

use std::path::{Path, PathBuf};

pub use capability::Capability;
pub use component::{AddedComponent, NewComponent, add_component};
use edits::Edits;
use wattle_contracts::id::{AppName, LocalName};
use wattle_contracts::manifest::json_schema;

use crate::template::SCHEMA_FILE;
use crate::{Language, Part, Project, ProjectError};

/// The arguments of [`add`].
#[derive(Debug, Clone, Default)]
pub struct Addition {
    /// The capabilities to add.
    pub capabilities: Vec<Capability>,
    /// The component. The default is the only one, or the one whose source has the starting folder.
    pub component: Option<LocalName>,
    /// The provider to use or create. By default, it is named after the capability.
    pub provider: Option<LocalName>,
    /// The hosts and ports that outgoing requests or sockets may reach.
    pub hosts: Vec<String>,
}

/// The result of [`add`].
#[derive(Debug, Clone)]
pub struct Added {
    /// The app.
    pub app: AppName,
    /// The component.
    pub component: LocalName,
    /// Its language.
    pub language: Language,
    /// The files and copied folders that have changed, relative to the project.
    pub changed: Vec<PathBuf>,
}

/// An error from [`add`]. Only a failed write can leave some files changed, and a second run completes those.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum AddError {
    /// The project can't be read or written.
    #[error(transparent)]
    Project(#[from] ProjectError),
    /// The project builds no component.
    #[error(
        "no component has a source to edit. Set its folder in app.toml: [component.NAME] source = \".\""
    )]
    NoSource,
    /// The component is ambiguous, or not among those with a source.
    #[error("choose a component with --component; those with a source are {}", .0.join(", "))]
    Component(Vec<String>),
    /// The provider's name is in use for something else.
    #[error(
        "`{name}` exists, but is not a provider of `{contract}`. Choose another name with --provider"
    )]
    NameTaken {
        /// The name.
        name: String,
        /// The contract that is needed.
        contract: &'static str,
    },
    /// Outgoing requests or sockets lack their hosts, or hosts are given for something else.
    #[error(
        "--host goes with `http` (outgoing requests) or `sockets`, which both need it, as in `wattle \
         add http --host erp.example` or `wattle add sockets --host db.example:5432`"
    )]
    Hosts,
    /// A provider is named, but none is needed.
    #[error("these capabilities have no provider: leave out --provider")]
    NoProvider,
    /// A new component can't have this name.
    #[error("can't add the component `{name}`: {why}. Choose another name")]
    UnusableName {
        /// The name.
        name: String,
        /// The reason.
        why: String,
    },
    /// The template is not that of a single component.
    #[error("the template `calls` has two components; choose http, http-keyvalue or messages")]
    TwoComponents,
    /// A file is malformed, or would be after the edit.
    #[error("can't edit {}, so nothing was changed: {why}", .path.display())]
    Uneditable {
        /// The file.
        path: PathBuf,
        /// The problem.
        why: String,
    },
}

fn uneditable(path: &Path, why: impl ToString) -> AddError {
    AddError::Uneditable { path: path.into(), why: why.to_string() }
}

/// Edits the project that `start` is in. Whatever is already there stays as it is, except for the copies of the SDK and the schema.
pub fn add(start: &Path, addition: &Addition) -> Result<Added, AddError> {
    let project = Project::find(start)?;
    let root = project.folder();
    let part = choose(&project, start, addition.component.as_ref())?;
    let capabilities = addition.capabilities.as_slice();
    let has_sql =
        capabilities.iter().any(|one| matches!(one, Capability::Sql | Capability::Outbox));
    let interfaces = part.interfaces();
    let restored = if part.language == Language::Rust && !capabilities.contains(&Capability::Wit) {
        interfaces.replace_links()
    } else {
        interfaces.restore_packages(part.language)
    };
    let is_restored = restored.map_err(|why| uneditable(&interfaces.folder, why))?;
    let mut edits = Edits::default();
    let app = manifest::edit(&mut edits, &project.manifest, part, addition)?.app;
    if part.language == Language::Rust {
        // The SDK brings the world.
        cargo::edit(&mut edits, root, part, capabilities)?;
        if capabilities.contains(&Capability::Wit) {
            world::copy_all(&mut edits, part, capabilities);
        }
    } else {
        let worlds = world::edit(&mut edits, part, capabilities)?;
        match part.language {
            Language::TypeScript | Language::JavaScript => {
                let has_passwords = capabilities.contains(&Capability::Passwords);
                npm::edit(&mut edits, part, has_sql, has_passwords)?;
            }
            Language::Python => python::edit(&mut edits, part, &worlds)?,
            _ => {}
        }
    }
    let mut changed = write(edits, &project)?;
    let deps = interfaces.folder.strip_prefix(root).unwrap_or(&interfaces.folder).join("deps");
    if is_restored && !changed.contains(&deps) {
        changed.push(deps);
    }
    Ok(Added { app, component: part.component.clone(), language: part.language, changed })
}

/// Writes the edits, and returns the changed paths relative to the project.
fn write(mut edits: Edits, project: &Project) -> Result<Vec<PathBuf>, AddError> {
    let root = project.folder();
    // The schema of an older version may lack the keys that were just added.
    if edits.read(&project.manifest)?.starts_with(&format!("#:schema ./{SCHEMA_FILE}\n")) {
        edits.set(&root.join(SCHEMA_FILE), &json_schema());
    }
    Ok(edits.write()?.iter().map(|path| path.strip_prefix(root).unwrap_or(path).into()).collect())
}

fn choose<'a>(
    project: &'a Project,
    start: &Path,
    name: Option<&LocalName>,
) -> Result<&'a Part, AddError> {
    let start = start.canonicalize().unwrap_or_default();
    // One component's folder may contain another's.
    let folders = project.parts.iter().map(|part| &part.folder);
    let innermost = folders.filter(|folder| start.starts_with(folder)).max();
    let mut matching = project.parts.iter().filter(|part| match name {
        Some(name) => part.component == *name,
        None => project.parts.len() == 1 || innermost == Some(&part.folder),
    });
    match (matching.next(), matching.next()) {
        (Some(part), None) => Ok(part),
        _ if project.parts.is_empty() => Err(AddError::NoSource),
        _ => Err(AddError::Component(
            project.parts.iter().map(|part| part.component.to_string()).collect(),
        )),
    }
}
