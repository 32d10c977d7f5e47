//! The files of a model: in a folder of this machine, or in the signed file in which they came with their app.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use rten::ModelOptions;
use serde::de::DeserializeOwned;
use wattle_contracts::artifact;
use wattle_contracts::id::Digest;
use wattle_contracts::manifest::ModelFolder;
use wattle_node_providers::error::BackendError;
use wattle_runtime::free_memory;

pub(super) enum Folder {
    OnDisk(PathBuf),
    Signed(BTreeMap<String, Vec<u8>>),
}

impl Folder {
    /// Opens the folder or signed file at `path`.
    pub(super) fn open(path: &Path) -> Result<Self, BackendError> {
        if !path.is_file() {
            return Ok(Self::OnDisk(path.to_owned()));
        }
        let file = fs::read(path).map_err(|error| unreadable(path, &error))?;
        // It was verified when the provider was opened, which may be long ago. The file is named after its digest.
        let is_intact = path.file_stem().is_some_and(|name| *name == *Digest::of(&file).hex());
        let files = artifact::files(&file).filter(|_| is_intact);
        let files = files.ok_or_else(|| {
            BackendError::Damaged(format!("{} is damaged", path.display()).into())
        })?;
        let files = files.into_iter().map(|(name, file)| (name.to_owned(), file.to_vec()));
        Ok(Self::Signed(files.collect()))
    }

    /// Loads the model's graph from `file`, or else from the first of the exporters' usual paths that exists.
    pub(super) fn graph(&self, file: Option<&str>) -> Result<rten::Model, BackendError> {
        let all = file.map_or(ModelFolder::GRAPHS.to_vec(), |file| vec![file]);
        let name = all.iter().find(|name| self.size(name).is_some()).ok_or_else(|| {
            BackendError::Misconfigured(
                format!("{} has no model on this node: expected {}", self.name(), all.join(", "))
                    .into(),
            )
        })?;
        let data = ModelFolder::DATA.map(|end| format!("{name}{end}"));
        let parts = data.iter().map(String::as_str).chain([*name]);
        fits_memory(parts.filter_map(|part| self.size(part)).sum())?;
        let loaded = match self {
            Self::OnDisk(folder) => rten::Model::load_file(folder.join(name)),
            Self::Signed(files) => {
                let mut options = ModelOptions::with_all_ops();
                for name in &data {
                    // The graph refers to it by a path relative to its own folder.
                    let own = name.rsplit('/').next().unwrap_or(name);
                    if let Some(numbers) = files.get(name) {
                        options.external_data(own, numbers.clone());
                    }
                }
                options.load(files.get(*name).cloned().unwrap_or_default())
            }
        };
        loaded.map_err(|error| {
            BackendError::Unsupported(format!("{name} of {}: {error}", self.name()).into())
        })
    }

    /// The text of a file.
    pub(super) fn text(&self, file: &str) -> Result<Cow<'_, str>, BackendError> {
        match self {
            Self::OnDisk(folder) => {
                let path = folder.join(file);
                let text = fs::read_to_string(&path);
                text.map(Cow::Owned).map_err(|error| unreadable(&path, &error))
            }
            Self::Signed(files) => {
                let text = files.get(file).and_then(|file| str::from_utf8(file).ok());
                text.map(Cow::Borrowed).ok_or_else(|| {
                    BackendError::Misconfigured(format!("{} has no {file}", self.name()).into())
                })
            }
        }
    }

    /// Parses a JSON file.
    pub(super) fn json<T: DeserializeOwned>(&self, file: &str) -> Result<T, BackendError> {
        serde_json::from_str(&self.text(file)?).map_err(|error| {
            BackendError::Unsupported(
                format!("can't read {file} of {}: {error}", self.name()).into(),
            )
        })
    }

    /// Parses an optional JSON file. Returns the default if it is missing.
    pub(super) fn json_if_there<T: DeserializeOwned + Default>(
        &self,
        file: &str,
    ) -> Result<T, BackendError> {
        if self.size(file).is_some() { self.json(file) } else { Ok(T::default()) }
    }

    /// The size of a file in bytes, if it exists.
    fn size(&self, file: &str) -> Option<u64> {
        match self {
            Self::OnDisk(folder) => {
                let about = fs::metadata(folder.join(file)).ok();
                about.filter(fs::Metadata::is_file).map(|about| about.len())
            }
            Self::Signed(files) => files.get(file).map(|file| file.len() as u64),
        }
    }

    /// The folder's name in errors.
    fn name(&self) -> String {
        match self {
            Self::OnDisk(folder) => folder.display().to_string(),
            Self::Signed(_) => "the signed model".into(),
        }
    }
}

fn unreadable(path: &Path, error: &std::io::Error) -> BackendError {
    BackendError::Misconfigured(format!("can't read {}: {error}", path.display()).into())
}

/// Refuses a model that does not fit into memory, for which the system would kill the node or other processes.
fn fits_memory(size: u64) -> Result<(), BackendError> {
    // Loading needs two copies: the file, and its layout for the processor.
    let needed = size.saturating_mul(2);
    match free_memory() {
        Some(free) if free < needed => Err(BackendError::Full(
            format!(
                "the model needs {} MiB of memory while it is loaded, and this node has {} MiB \
                 free",
                needed >> 20,
                free >> 20
            )
            .into(),
        )),
        _ => Ok(()),
    }
}
