//! Persists the protocol version that each member last reported, because a member may be offline
//! for a long time.

use std::fs;
use std::io;
use std::path::Path;
use std::sync::{Mutex, PoisonError};

use wattle_contracts::id::NodeId;
use wattle_mesh_core::versions::Versions;

use crate::BackgroundFile;

/// The oldest protocol version of any member, as recorded in the data folder `data`.
pub fn oldest_known_version(data: &Path) -> Option<u16> {
    let file = VersionsFile::open(Some(data));
    file.versions.into_inner().unwrap_or_else(PoisonError::into_inner).oldest()
}

/// `versions` in the node's data folder: a line for each node.
#[derive(Debug)]
pub(super) struct VersionsFile {
    file: Option<BackgroundFile>,
    versions: Mutex<Versions>,
}

impl VersionsFile {
    /// Loads the saved versions. If they can't be read, other nodes count as old until they report again.
    pub(super) fn open(data: Option<&Path>) -> Self {
        let path = data.map(|data| data.join("versions"));
        let text = match path.as_deref().map(fs::read_to_string) {
            Some(Ok(text)) => text,
            Some(Err(error)) if error.kind() != io::ErrorKind::NotFound => {
                tracing::warn!(%error, "failed to load the peers' protocol versions");
                String::new()
            }
            _ => String::new(),
        };
        let versions = Mutex::new(Versions::from_text(&text));
        Self { file: path.map(BackgroundFile::new), versions }
    }

    /// Blocks until the recorded versions are written.
    pub(super) fn flush(&self) {
        self.file.iter().for_each(BackgroundFile::flush);
    }

    /// Records reported versions, and drops those of non-members.
    pub(super) fn hear(
        &self,
        said: impl IntoIterator<Item = (NodeId, u16)>,
        is_member: impl Fn(NodeId) -> bool,
    ) {
        let mut versions = self.versions.lock().unwrap_or_else(PoisonError::into_inner);
        // This runs on every change in the mesh, and there is usually nothing new.
        let is_news = |(node, version): &(NodeId, u16)| {
            versions.said(*node) != Some(*version) && is_member(*node)
        };
        let news: Vec<(NodeId, u16)> = said.into_iter().filter(is_news).collect();
        if news.is_empty() {
            return;
        }
        for (node, version) in news {
            versions.hear(node, version);
        }
        versions.retain(is_member);
        if let Some(file) = &self.file {
            file.save(versions.to_text());
        }
    }

    pub(super) fn of(&self, node: NodeId) -> u16 {
        self.versions.lock().unwrap_or_else(PoisonError::into_inner).of(node)
    }

    pub(super) fn has_reported(&self, node: NodeId) -> bool {
        self.versions.lock().unwrap_or_else(PoisonError::into_inner).said(node).is_some()
    }

    pub(super) fn behind(
        &self,
        version: u16,
        members: impl IntoIterator<Item = NodeId>,
    ) -> Vec<NodeId> {
        self.versions.lock().unwrap_or_else(PoisonError::into_inner).behind(version, members)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_version_of_a_node_is_remembered_while_it_is_unreachable() {
        let folder = tempfile::tempdir().unwrap();
        let (one, other) = (NodeId::from_bytes([1; 32]), NodeId::from_bytes([2; 32]));
        let file = VersionsFile::open(Some(folder.path()));
        file.hear([(one, 7), (other, 7)], |node| node == one);
        file.flush();
        let again = VersionsFile::open(Some(folder.path()));
        assert_eq!(again.behind(7, [one, other]), [other]);
    }
}
