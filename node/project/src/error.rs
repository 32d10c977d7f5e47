//! Errors of projects and builds, worded for the app's developer.

use std::io;
use std::path::PathBuf;

use wattle_contracts::manifest::ManifestError;

use crate::{Language, MANIFEST, Template};

/// An error from finding, reading or creating a project.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ProjectError {
    /// There is no manifest in this folder or any parent.
    #[error(
        "there is no {MANIFEST} in {} or above it. Change to a project's folder, or create one: \
         wattle new NAME",
        .start.display()
    )]
    NotFound {
        /// The folder in which the search started.
        start: PathBuf,
    },
    /// A file other than the project's manifest was named.
    #[error(
        "{} is a file: expected a project's folder, or its {MANIFEST}. To declare another manifest: \
         wattle app apply FILE",
        .path.display()
    )]
    NotAFolder {
        /// The file.
        path: PathBuf,
    },
    /// The manifest is invalid.
    #[error(transparent)]
    Manifest(#[from] ManifestError),
    /// A file can't be read.
    #[error("can't read {}: {why}", .path.display())]
    Unreadable {
        /// The path of the file.
        path: PathBuf,
        /// The I/O error.
        why: io::Error,
    },
    /// The language of a component's source folder is not recognized.
    #[error(
        "can't detect the language of `{component}` in {}. Set its build command in {MANIFEST}: \
         [component.{component}] build = \"COMMAND\"",
        .folder.display()
    )]
    UnknownLanguage {
        /// The component.
        component: String,
        /// The folder of its source.
        folder: PathBuf,
    },
    /// The folder for a new project is not empty.
    #[error("{} already exists and is not empty. Choose another name, or empty it first", .folder.display())]
    Occupied {
        /// The folder.
        folder: PathBuf,
    },
    /// The folder's name is not a valid app name.
    #[error("{why}. Try: wattle new {like}")]
    Name {
        /// The reason that the name is invalid.
        why: wattle_contracts::id::IdError,
        /// A similar, valid name.
        like: String,
    },
    /// The template is not available in this language.
    #[error("there is no template `{template}` in {language}; it is available in {}", .languages.join(", "))]
    NoTemplate {
        /// The requested template.
        template: Template,
        /// The requested language.
        language: Language,
        /// The languages that have it.
        languages: Vec<String>,
    },
    /// A file can't be written.
    #[error("can't write {}: {why}", .path.display())]
    Unwritable {
        /// The path of the file.
        path: PathBuf,
        /// The I/O error.
        why: io::Error,
    },
}

/// An unknown language or template, with the list of known ones.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("expected one of {0}")]
pub struct UnknownName(pub(crate) String);

/// An error from building a component.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BuildError {
    /// A tool is missing, or too old.
    #[error("{what}. Install it: {install}")]
    Tool {
        /// A description of the problem.
        what: String,
        /// The command that installs the tool.
        install: String,
    },
    /// The tool failed.
    #[error("`{command}` failed ({status})")]
    Failed {
        /// The command, abbreviated.
        command: String,
        /// The exit status.
        status: String,
        /// The last lines of its output, which the caller has already received line by line.
        output: Vec<String>,
    },
    /// The build succeeded, but produced no component.
    #[error("the build produced no component: {why}")]
    NoComponent {
        /// A description of the problem with the output.
        why: String,
    },
    /// Several cargo targets could be the component.
    #[error(
        "`{component}` could be built from several targets ({}). Set `source` to the folder of one \
         package and `default-run` in its Cargo.toml, or name the component like its target",
        .targets.join(", ")
    )]
    SeveralTargets {
        /// The component.
        component: String,
        /// The names of the targets.
        targets: Vec<String>,
    },
    /// A file can't be read or written.
    #[error("{}: {why}", .path.display())]
    File {
        /// The path of the file.
        path: PathBuf,
        /// The I/O error.
        why: io::Error,
    },
}
