//! Converts manifests of other systems to Wattle's format, and reports every change of meaning.

mod draft;
mod host;
mod servers;
mod spin;
#[cfg(test)]
mod testing;
mod wadm;
mod workload;
mod yaml;

use std::collections::BTreeMap;
use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::{fs, io};

use serde_json::Value;
use toml::Table;
use wattle_contracts::id::LocalName;
use wattle_contracts::manifest::{Manifest, ManifestError, Text, as_toml, decode, read_limited};
use wattle_contracts::redact::redact;

use self::draft::Draft;
use crate::superseded::SupersededSdk;

/// The folder, beside the manifest, for files that need a different layout in Wattle.
const COPIES: &str = "imported";

/// Settings of a Spin app that are arguments of `spin up`, and so are not in its manifest.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ImportOptions {
    /// The values of application variables.
    pub variables: BTreeMap<String, String>,
    /// SQL files in the order in which they run, each with its database. If empty, the app's folder is searched.
    pub sqlite: Vec<(PathBuf, String)>,
}

/// A Wattle manifest converted from another system's.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Imported {
    /// The manifest.
    pub manifest: Manifest,
    /// Notes on changes of meaning, and on the remaining manual steps.
    pub notes: Vec<String>,
    /// The new folders that the manifest refers to.
    copies: BTreeMap<PathBuf, FileCopies>,
}

/// The source of each file of a new folder, by its path in that folder.
type FileCopies = BTreeMap<PathBuf, PathBuf>;

impl Imported {
    /// Creates the new folders that the manifest refers to. Each is created completely or not at all.
    pub fn copy_files(&self) -> io::Result<()> {
        for (folder, files) in &self.copies {
            let parent = folder.parent().unwrap_or(folder);
            fs::create_dir_all(parent)?;
            let staged = tempfile::tempdir_in(parent)?;
            for (path, source) in files {
                let path = staged.path().join(path);
                fs::create_dir_all(path.parent().unwrap_or(&path))?;
                fs::copy(source, path).map_err(|error| {
                    io::Error::new(error.kind(), format!("{}: {error}", source.display()))
                })?;
            }
            fs::rename(staged.path(), folder)?;
        }
        Ok(())
    }
}

/// A manifest of another system that can't be converted.
#[derive(Debug, thiserror::Error)]
enum ImportError {
    /// A part of the manifest has the wrong shape.
    #[error("{0} can't be read: {1}")]
    Unreadable(String, String),
    /// A name, contract or subject is invalid.
    #[error("{0}")]
    Invalid(String),
    #[error("{what} `{text}` needs a name with letters from a to z: {why}")]
    Name { what: String, text: String, why: String },
    #[error("two components are called `{0}`: rename one")]
    DuplicateComponent(LocalName),
    #[error("the component `{0}` is used, but not declared")]
    UnknownComponent(String),
    #[error("the component `{0}` can't run: {1}")]
    Superseded(LocalName, SupersededSdk),
    #[error("--variable {0}: the manifest declares no such variable")]
    UnknownVariable(String),
    #[error("--sqlite: no component has the database `{0}` in its `sqlite_databases`")]
    UnknownDatabase(String),
    #[error("--variable and --sqlite apply only to Spin manifests")]
    NotSpin,
    #[error("the file has several applications: import each from a file of its own")]
    SeveralApplications,
    #[error(
        "expected a wasmCloud 1 `Application`, a wasmCloud 2 `WorkloadDeployment` or `Workload`, \
         or a .wash/config.yaml with `build.component_path`"
    )]
    NotWasmCloud,
    #[error("nodes have no embedded provider of `{0}`")]
    NotEmbedded(String),
}

/// Converts the manifest at the path `file`, whose content is `bytes`. Reads the app's other files, and changes none.
pub fn import(
    file: &str,
    bytes: &[u8],
    options: &ImportOptions,
) -> Result<Imported, ManifestError> {
    let text = decode(file, bytes)?;
    let path = Path::new(file);
    let folder = path.parent().filter(|folder| *folder != Path::new("")).unwrap_or(Path::new("."));
    let extension = path.extension().map(|end| end.to_ascii_lowercase());
    let draft = if extension.is_some_and(|end| end == "yaml" || end == "yml" || end == "json") {
        of_yaml(Text { file, text: &text }, folder, options)
    } else {
        of_toml(Text { file, text: &as_toml(&text) }, folder, options)
    };
    let mut imported = draft?.finish();
    // Parse the output again to normalize it; routes, for instance, have several spellings. Each route is parsed
    // alone, since a conflict between two is for the user to resolve in the new manifest.
    let reparsed = |manifest: &Manifest| {
        let at = Text { file, text: &text };
        Manifest::parse(file, &manifest.to_string()).map_err(|error| {
            at.error(0..0, format!("the converted manifest is invalid: {}", error.message))
        })
    };
    let routes = std::mem::take(&mut imported.manifest.http);
    let mut manifest = reparsed(&imported.manifest)?;
    for route in routes {
        imported.manifest.http = vec![route];
        manifest.http.extend(reparsed(&imported.manifest)?.http);
    }
    for route in &manifest.http {
        if let Some(first) = route.shadowed_by(&manifest.http) {
            imported.notes.push(format!(
                "component `{}`: its route `{}` is the same as that of `{}`, which `wattle app apply` \
                 refuses: give one of them another `path` or `host`",
                route.component, route.path, first.component
            ));
        }
    }
    let notes = imported.notes.iter().map(|note| redact(note).into_owned()).collect();
    Ok(Imported { manifest, notes, copies: imported.copies })
}

fn of_toml(at: Text<'_>, folder: &Path, options: &ImportOptions) -> Result<Draft, ManifestError> {
    let located =
        |error: toml::de::Error| at.error(error.span().unwrap_or(0..0), error.message().trim());
    let table: Table = toml::from_str(at.text).map_err(located)?;
    if !["spin_manifest_version", "spin_version"].iter().any(|key| table.contains_key(*key)) {
        let message = "this is not a Spin manifest: it has no `spin_manifest_version`. For \
                       wasmCloud, import the app's YAML file";
        return Err(at.error(0..0, message));
    }
    let app = spin::App::parse(at.text, &table).map_err(located)?;
    spin::import(app, folder, options).map_err(|why| at.error(0..0, why))
}

fn of_yaml(at: Text<'_>, folder: &Path, options: &ImportOptions) -> Result<Draft, ManifestError> {
    let documents = yaml::documents(at)?;
    let is_application = |one: &&Value| {
        one.pointer("/spec/components").is_some()
            && one.get("kind").is_none_or(|kind| kind != "Workload")
    };
    let applications: Vec<&Value> = documents.iter().filter(is_application).collect();
    let draft = match (applications.as_slice(), documents.as_slice()) {
        _ if *options != ImportOptions::default() => Err(ImportError::NotSpin),
        ([application], _) => wadm::import(application, folder),
        ([], [config]) if config.get("kind").is_none() => workload::wash::import(config, folder),
        ([], _) => workload::kubernetes::import(&documents, folder),
        _ => Err(ImportError::SeveralApplications),
    };
    draft.map_err(|why| at.error(0..0, why))
}

fn read(path: &Path, max: usize) -> Option<Vec<u8>> {
    path.is_file().then(|| read_limited(fs::File::open(path).ok()?, max).ok())?
}

fn parsed<T: FromStr<Err: Display>>(text: &str) -> Result<T, ImportError> {
    text.parse().map_err(|error: T::Err| ImportError::Invalid(error.to_string()))
}
