//! The location and the settings of a model.

use std::path::{Component, Path, PathBuf};

use wattle_contracts::id::Digest;
use wattle_contracts::manifest::ModelFolder;
use wattle_node_providers::backends::{Setting, Settings};
use wattle_node_providers::error::{BackendError, InvalidValue};

use super::folder::Folder;
use crate::settings::number_in;

pub(super) const MODEL: &str = ModelFolder::MODEL;
const NAME: &str = ModelFolder::NAME;
const FILE: &str = "file";
const POOLING: &str = "pooling";
const THREADS: &str = "threads";
const TRUNCATE: &str = "truncate";

pub(super) const SETTINGS: &[Setting] = &[
    Setting {
        name: MODEL,
        check: |folder| match folder.parse::<Digest>() {
            Ok(_) => Ok(()),
            Err(_) => absolute(folder).map(drop),
        },
    },
    Setting { name: NAME, check: |name| parse_name(name).map(drop) },
    Setting { name: FILE, check: |file| parse_file(file).map(drop) },
    Setting { name: POOLING, check: |name| Pooling::of(name).map(drop) },
    Setting { name: THREADS, check: |count| threads(count).map(drop) },
    Setting { name: TRUNCATE, check: |text| parse_bool(text).map(drop) },
];

/// Maximum number of threads for one model.
const MAX_THREADS: usize = 256;

/// The method that combines the vectors of a text's tokens into the text's vector.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Pooling {
    /// Their mean.
    Mean,
    /// The vector of the first token, which represents the whole text.
    Cls,
}

impl Pooling {
    fn of(name: &str) -> Result<Self, InvalidValue> {
        match name {
            "mean" => Ok(Self::Mean),
            "cls" => Ok(Self::Cls),
            _ => Err(InvalidValue::expected("\"mean\" or \"cls\"")),
        }
    }
}

/// The folder of a model, as `huggingface-cli download` and `optimum-cli export onnx` leave it.
#[derive(Debug, Clone)]
pub(super) struct ModelFiles {
    folder: PathBuf,
    name: String,
    /// The graph's file in the folder; `None` for the default.
    pub(super) file: Option<String>,
    /// `None` to use the method in the model's own files.
    pub(super) pooling: Option<Pooling>,
    pub(super) threads: usize,
    /// Whether texts that are too long are truncated instead of refused.
    pub(super) truncate: bool,
}

impl ModelFiles {
    pub(super) fn new(settings: &Settings) -> Result<Self, InvalidValue> {
        let folder = settings.get(MODEL).map_or("", String::as_str);
        let set = |name: &str| settings.get(name).map(String::as_str);
        let half = || std::thread::available_parallelism().map_or(1, |all| all.get().div_ceil(2));
        let folder = absolute(folder)?;
        let own = folder.file_name().unwrap_or_default().to_string_lossy().into_owned();
        Ok(Self {
            folder,
            name: parse_name(set(NAME).unwrap_or(&own))?,
            file: set(FILE).map(parse_file).transpose()?,
            pooling: set(POOLING).map(Pooling::of).transpose()?,
            // Leave the other half of the cores to components.
            threads: set(THREADS).map(threads).transpose()?.unwrap_or_else(half),
            truncate: set(TRUNCATE).map(parse_bool).transpose()?.unwrap_or_default(),
        })
    }

    /// The model's name.
    pub(super) fn name(&self) -> &str {
        &self.name
    }

    /// Opens the model's files.
    pub(super) fn open(&self) -> Result<Folder, BackendError> {
        Folder::open(&self.folder)
    }
}

fn absolute(folder: &str) -> Result<PathBuf, InvalidValue> {
    let path = Path::new(folder);
    if path.is_absolute() && path.file_name().is_some() {
        Ok(path.to_owned())
    } else {
        Err(InvalidValue::expected(
            "the folder of a model, as an absolute path: \"/srv/models/all-MiniLM-L6-v2\"",
        ))
    }
}

fn parse_name(name: &str) -> Result<String, InvalidValue> {
    if name.trim().is_empty() {
        Err(InvalidValue::expected("the name by which components select the model"))
    } else {
        Ok(name.trim().to_owned())
    }
}

fn parse_file(file: &str) -> Result<String, InvalidValue> {
    let path = Path::new(file);
    let is_onnx = path.extension().is_some_and(|end| end.eq_ignore_ascii_case("onnx"));
    if is_onnx && path.components().all(|part| matches!(part, Component::Normal(_))) {
        Ok(file.to_owned())
    } else {
        Err(InvalidValue::expected("a file in the model's folder: \"onnx/model.onnx\""))
    }
}

fn threads(count: &str) -> Result<usize, InvalidValue> {
    number_in(count, 1..=MAX_THREADS)
}

fn parse_bool(text: &str) -> Result<bool, InvalidValue> {
    text.parse().map_err(|_| InvalidValue::expected("true or false"))
}
