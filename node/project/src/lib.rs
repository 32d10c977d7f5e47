//! App projects: creating one from a template, finding it, and building its components.
//!
//! This crate also converts manifests of other systems.
//!
//! It knows neither the mesh nor the runtime: its output is an unsigned file.

mod add;
mod component;
mod embedded;
mod error;
mod import;
mod language;
mod line_table;
mod part;
mod process;
mod sources;
mod superseded;
mod template;
mod test_command;
mod toolchain;
mod wit;

use std::path::{Path, PathBuf};

pub use add::{
    AddError, Added, AddedComponent, Addition, Capability, NewComponent, add, add_component,
};
pub use component::{NotAComponent, componentize};
pub use error::{BuildError, ProjectError, UnknownName};
pub use import::{ImportOptions, Imported, import};
pub use language::Language;
pub use part::{BuildLine, Built, Part};
pub use process::{report_commands_to, stop_commands, stop_reported_commands};
pub use template::{Created, Template, create};
pub use test_command::TestCommand;
pub use wit::Interfaces;

use wattle_contracts::manifest::{MAX_TEXT_FILE, Manifest, as_toml, decode, read_limited};

/// The file name of a project's manifest.
pub const MANIFEST: &str = "app.toml";

/// An app's folder, as its manifest describes it.
#[derive(Debug, Clone)]
pub struct Project {
    /// The manifest, as an absolute path.
    pub manifest: PathBuf,
    /// The components that are built here. Those whose manifest entry has no `source` are not among them.
    pub parts: Vec<Part>,
    /// The folders of its SQL migrations.
    pub migrations: Vec<PathBuf>,
}

impl Project {
    /// The project that `start` is in: the manifest of that folder, or else of the nearest one above it.
    pub fn find(start: &Path) -> Result<Self, ProjectError> {
        let unreadable = |path: &Path| {
            let path = path.to_path_buf();
            move |why| ProjectError::Unreadable { path, why }
        };
        let start = start.canonicalize().map_err(unreadable(start))?;
        if !start.is_dir() && !start.ends_with(MANIFEST) {
            return Err(ProjectError::NotAFolder { path: start });
        }
        let manifest = start
            .ancestors()
            .map(|folder| folder.join(MANIFEST))
            .find(|path| path.is_file())
            .ok_or_else(|| ProjectError::NotFound { start: start.clone() })?;
        let bytes =
            std::fs::File::open(&manifest).and_then(|file| read_limited(file, MAX_TEXT_FILE));
        let bytes = bytes.map_err(unreadable(&manifest))?;
        let name = manifest.display().to_string();
        let parsed = Manifest::parse(&name, &as_toml(&decode(&name, &bytes)?))?;
        let folder = manifest.parent().unwrap_or(Path::new("/"));
        let parts = parsed
            .components
            .iter()
            .filter_map(|(name, component)| Part::declared(folder, name, component).transpose())
            .collect::<Result<_, _>>()?;
        let migrations = parsed.providers.values().filter_map(|one| one.migrations.as_ref());
        let migrations = migrations.map(|one| folder.join(&one.path)).collect();
        Ok(Self { manifest, parts, migrations })
    }

    /// The folder of its manifest.
    pub fn folder(&self) -> &Path {
        self.manifest.parent().unwrap_or(Path::new("/"))
    }

    /// The input files and folders of a part's build, where a folder includes its contents. Build outputs are excluded.
    pub fn sources(&self, part: &Part) -> Vec<PathBuf> {
        sources::of(part, &self.parts)
    }
}
