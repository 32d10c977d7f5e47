//! The peers known from the previous run, so that a restarted node can reconnect by itself.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use libp2p::Multiaddr;
use serde::{Deserialize, Serialize};
use wattle_contracts::id::NodeId;

use super::{canonical, first_of_each};
use crate::replace_file::replace_file;

/// Maximum size of the file, in bytes.
const MAX_FILE: u64 = 4 * 1024 * 1024;

/// Maximum number of addresses saved per peer and transport.
const MAX_ADDRESSES: usize = 8;

/// A peer and its last known addresses.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Entry {
    node: NodeId,
    addresses: Vec<Multiaddr>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
struct Content {
    peers: Vec<Entry>,
}

/// `peers.json` in the node's data folder.
#[derive(Debug)]
pub(crate) struct PeersFile {
    path: PathBuf,
    limit: usize,
    written: Vec<u8>,
}

impl PeersFile {
    /// The file in `data`, for at most `limit` peers.
    pub(crate) fn new(data: &Path, limit: usize) -> Self {
        Self { path: data.join("peers.json"), limit, written: Vec::new() }
    }

    /// Loads the saved peers. An unreadable file is logged and treated as empty.
    pub(crate) fn read(&self) -> Vec<(NodeId, Vec<Multiaddr>)> {
        let content = match self.try_read() {
            Ok(content) => content,
            Err(error) if error.kind() == io::ErrorKind::NotFound => Content::default(),
            Err(error) => {
                let path = self.path.display();
                tracing::warn!(%path, %error, "failed to read the saved peers; continuing without them");
                Content::default()
            }
        };
        let peers = content.peers.into_iter().take(self.limit);
        peers
            .map(|peer| {
                let addresses = peer.addresses.iter().filter_map(canonical).collect::<Vec<_>>();
                (peer.node, first_of_each(&addresses, MAX_ADDRESSES))
            })
            .collect()
    }

    /// Saves `peers`, unless they are unchanged.
    pub(crate) fn write(
        &mut self,
        peers: impl IntoIterator<Item = (NodeId, Vec<Multiaddr>)>,
    ) -> io::Result<()> {
        let peers = peers.into_iter().take(self.limit).map(|(node, addresses)| Entry {
            node,
            addresses: first_of_each(&addresses, MAX_ADDRESSES),
        });
        let text = serde_json::to_vec_pretty(&Content { peers: peers.collect() })?;
        if text == self.written {
            return Ok(());
        }
        replace_file(&self.path, &text)?;
        self.written = text;
        Ok(())
    }

    fn try_read(&self) -> io::Result<Content> {
        let mut text = Vec::new();
        File::open(&self.path)?.take(MAX_FILE).read_to_end(&mut text)?;
        Ok(serde_json::from_slice(&text)?)
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn peer(number: u8) -> (NodeId, Vec<Multiaddr>) {
        let address = format!("/ip4/10.0.0.{number}/udp/1/quic-v1").parse().unwrap();
        (NodeId::from_bytes([number; 32]), vec![address])
    }

    #[test]
    fn written_peers_are_read_back() {
        let folder = tempfile::tempdir().unwrap();
        let mut file = PeersFile::new(folder.path(), 2);
        assert!(file.read().is_empty());
        file.write([peer(1), peer(2), peer(3)]).unwrap();
        assert_eq!(file.read(), [peer(1), peer(2)]);
    }

    #[test]
    fn a_damaged_file_is_treated_as_missing() {
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join("peers.json"), b"{\"peers\": [").unwrap();
        assert!(PeersFile::new(folder.path(), 2).read().is_empty());
    }
}
