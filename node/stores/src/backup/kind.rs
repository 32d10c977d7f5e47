//! The kinds of files in a data folder, and the check of a copy of each.

use std::path::Path;

use anyhow::{Result, ensure};
use wattle_contracts::id::{Digest, NodeId};
use wattle_contracts::key::SigningKey;
use wattle_node_local::data_dir::{self, CERTIFICATE, NODE_KEY, PROVIDERS};
use wattle_node_local::input::credential_file;
use wattle_node_providers::backends::StoreFile;
use wattle_node_storage::state::check_database_copy;

/// The node's database in a data folder.
pub(super) const DATABASE: &str = "state.redb";

#[derive(Clone, Copy)]
pub(super) enum Kind {
    Database,
    /// A file of an embedded backend.
    Store(StoreFile),
    /// A component file, with the digest in its name.
    Artifact(Digest),
    Key,
    Certificate,
    /// A part of the audit log or of the components' log, or a note that a component file is unused.
    Note,
    Other,
}

impl Kind {
    /// The kind of the file at `path` in a data folder.
    pub(super) fn of(path: &Path) -> Self {
        let digest = |hex: &str| format!("sha256:{hex}").parse::<Digest>().ok();
        let parts: Vec<&str> = path.iter().map(|part| part.to_str().unwrap_or_default()).collect();
        match *parts.as_slice() {
            [DATABASE] => Self::Database,
            [NODE_KEY] | ["former", _, NODE_KEY] => Self::Key,
            [CERTIFICATE] => Self::Certificate,
            [PROVIDERS, _, _, _, ref names @ ..] => {
                StoreFile::of(names).map_or(Self::Other, Self::Store)
            }
            ["artifacts", name] if name.ends_with(".set-aside") => Self::Note,
            ["artifacts", name] => {
                name.strip_suffix(".wasm").and_then(digest).map_or(Self::Other, Self::Artifact)
            }
            ["audit" | "logs", name] if name.contains(".log") => Self::Note,
            _ => Self::Other,
        }
    }

    /// Checks the content of `copy`, a file of this kind that is not in use.
    pub(super) fn check(self, copy: &Path) -> Result<()> {
        match self {
            Self::Database => check_database_copy(copy)?,
            Self::Store(file) => file.check_copy(copy)?,
            Self::Artifact(named) => {
                let is_intact = super::files::has_digest(copy, named);
                ensure!(is_intact, "its content does not match the digest in its name");
            }
            Self::Key => _ = node_of_key(copy)?,
            Self::Certificate => _ = data_dir::certificate_in(&credential_file(copy)?)?,
            Self::Note | Self::Other => {}
        }
        Ok(())
    }

    /// The advice for a damaged file of this kind in a node's data folder.
    pub(super) fn remedy(self) -> &'static str {
        match self {
            Self::Artifact(_) => "delete it, and the node fetches it again when it is needed",
            Self::Database | Self::Store(_) => "run wattle store check",
            _ => "restore it from a backup",
        }
    }
}

/// The node whose key is in `file`. Ignores the file's mode, which a USB stick may not keep.
pub(super) fn node_of_key(file: &Path) -> Result<NodeId> {
    Ok(data_dir::node_id(&SigningKey::from_text(&credential_file(file)?)?))
}
