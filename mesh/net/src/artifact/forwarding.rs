//! Forwards artifacts between two nodes that can't reach each other.
//!
//! A request is forwarded to the holder itself, or along the route between cells. The
//! limits of both sides apply, and only one chunk is buffered here.

use std::io;
use std::sync::Arc;

use futures::{AsyncReadExt as _, AsyncWriteExt as _};
use libp2p::Stream;
use tokio::sync::mpsc;
use wattle_contracts::id::{Digest, NodeId};

use super::{
    CHUNK_BYTES, Fetches, HERE, UNREACHABLE, head, open, refuse, send_request, with_timeout,
};
use crate::cell_directory::CellDirectory;
use crate::driver::Command;
use crate::metrics::Metrics;
use crate::peers::{PeerRoute, Peers};

/// Forwards artifact requests to other nodes.
#[derive(Debug, Clone)]
pub(crate) struct ArtifactForwarder {
    pub(crate) me: NodeId,
    /// Weak, so that the mesh stops when its last handle is dropped.
    pub(crate) commands: mpsc::WeakSender<Command>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) cell_directory: Arc<CellDirectory>,
    pub(crate) fetches: Arc<Fetches>,
}

impl ArtifactForwarder {
    /// Fetches an artifact from `holder`, for the `peer` on `stream`.
    pub(super) async fn pass_on(
        &self,
        peer: NodeId,
        stream: &mut Stream,
        digest: Digest,
        holder: NodeId,
    ) -> io::Result<()> {
        let Some(mut source) = self.open(self.next_hop(peer, holder)).await else {
            return refuse(stream, UNREACHABLE).await;
        };
        let (status, size) = match with_timeout(send_request(&mut source, digest, holder)).await {
            Ok(answer) => answer,
            Err(error) => {
                tracing::debug!(%holder, %error, "failed to forward an artifact");
                return refuse(stream, UNREACHABLE).await;
            }
        };
        if status != HERE {
            return refuse(stream, status).await;
        }
        with_timeout(stream.write_all(&head(HERE, size))).await?;
        let mut left = size;
        let mut chunk = vec![0; CHUNK_BYTES];
        while left > 0 {
            let most = usize::try_from(left).unwrap_or(CHUNK_BYTES).min(CHUNK_BYTES);
            let read = with_timeout(source.read(chunk.get_mut(..most).unwrap_or_default())).await?;
            if read == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            with_timeout(stream.write_all(chunk.get(..read).unwrap_or_default())).await?;
            left = left.saturating_sub(read as u64);
        }
        with_timeout(stream.close()).await?;
        self.metrics.artifacts_relayed.one();
        Ok(())
    }

    /// The node to which a request of `peer` is forwarded.
    fn next_hop(&self, peer: NodeId, holder: NodeId) -> NodeId {
        let is_near = |node| self.cell_directory.is_near(node);
        match self.peers.route(holder) {
            Some(PeerRoute::Through(link))
                if link.peer() != peer && !(is_near(peer) && is_near(link.peer())) =>
            {
                link.peer()
            }
            _ => holder,
        }
    }

    async fn open(&self, holder: NodeId) -> Option<Stream> {
        let commands = self.commands.upgrade()?;
        match with_timeout(async { Ok(open(&commands, holder).await) }).await.ok()? {
            Ok(stream) => Some(stream),
            Err(why) => {
                tracing::debug!(%holder, why = why.to_string(), "failed to open a stream to forward an artifact");
                None
            }
        }
    }
}
