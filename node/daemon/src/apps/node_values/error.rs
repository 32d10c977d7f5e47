//! Errors of node values. None of them contains a value.

use std::io;
use std::path::PathBuf;

use wattle_contracts::id::{AppName, ConfigName, NodeValueName};

/// A node value that can't be provided.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NodeValueError {
    /// The app is not listed as a reader of the value.
    #[error(
        "this node does not let app `{app}` read its value `{name}`; to allow it, add the flag: \
         wattle up --values-for {app}"
    )]
    NotAllowed { app: AppName, name: NodeValueName },
    /// No source has the value; `how` explains how to set it.
    #[error("this node has no value `{name}`; {how}")]
    Missing { name: NodeValueName, how: String },
    /// A file can't be read.
    #[error("can't read {}: {why}", .path.display())]
    Unreadable { path: PathBuf, why: FileError },
    /// The value is not text.
    #[error(transparent)]
    NotText(#[from] NotText),
    /// The value for this configuration key failed.
    #[error("its configuration value `{0}`: {1}")]
    Config(ConfigName, Box<NodeValueError>),
    /// The value for this secret failed.
    #[error("its secret `{0}`: {1}")]
    Secret(ConfigName, Box<NodeValueError>),
}

/// An unreadable file with values.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FileError {
    /// Reading it failed.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// It is not text.
    #[error(transparent)]
    NotText(#[from] NotText),
    /// The line with this number is malformed or ambiguous.
    #[error("line {0}: {1}")]
    Line(usize, &'static str),
}

/// Bytes that are not text in a known encoding.
#[derive(Debug, thiserror::Error)]
#[error("it is not valid UTF-8; save it as UTF-8")]
pub(crate) struct NotText;
