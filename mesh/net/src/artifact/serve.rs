//! Responds to a peer's request for an artifact.

use std::io;
use std::sync::Arc;

use wattle_contracts::id::{Digest, NodeId};
use wattle_mesh_core::transfers::TransferKey;

use super::messages::Response;
use super::{ArtifactExchange, ArtifactStream, CHUNK_BYTES, read_range};
use crate::service::ArtifactSource;

impl ArtifactExchange {
    /// Serves the artifact that the peer requests on this stream, locally or by forwarding to its holder.
    pub(crate) async fn serve(self: Arc<Self>, peer: NodeId, stream: ArtifactStream) {
        if let Err(error) = self.respond(peer, stream).await {
            tracing::debug!(%peer, %error, "failed to serve an artifact completely");
        }
    }

    async fn respond(&self, peer: NodeId, mut stream: ArtifactStream) -> io::Result<()> {
        let request = stream.read_request().await?;
        let (digest, is_for_me) = (request.digest, request.holder == self.me);
        // Before the disk is checked, since a fetch may end in between.
        let is_pending = is_for_me
            && self.cell_directory.is_near(peer)
            && self.fetches.handle_request(peer, digest);
        if let Some(file) = self.service.artifact(digest).await {
            match request.resume {
                Some(resume) => self.send_segments(stream, file, resume).await?,
                None => send_whole(stream, file).await?,
            }
            self.metrics.artifacts_served.one();
            return Ok(());
        }
        if is_pending {
            return stream.refuse(self.pending(digest)).await;
        }
        let named = (!is_for_me).then_some(request.holder);
        match self.service.artifact_holder(peer, digest).or(named) {
            Some(holder) => self.forward(peer, stream, request, holder).await,
            None => stream.refuse(Response::NotHere).await,
        }
    }

    /// The progress of this node's own fetch.
    fn pending(&self, digest: Digest) -> Response {
        let own =
            self.transfers.all().into_iter().find(|it| it.what == TransferKey::Artifact(digest));
        let (done, total) = own.map_or((0, 0), |own| (own.done, own.total));
        let [done, total] = [done, total].map(|bytes| u32::try_from(bytes).unwrap_or(u32::MAX));
        Response::Pending { done, total }
    }
}

/// Tells the peer that it has too many concurrent fetches.
pub(crate) async fn serve_busy(mut stream: ArtifactStream) {
    if stream.read_request().await.is_ok() {
        let _ = stream.refuse(Response::Busy).await;
    }
}

async fn send_whole(mut stream: ArtifactStream, mut file: ArtifactSource) -> io::Result<()> {
    stream.respond(Response::Whole { size: file.size }).await?;
    let mut chunk = Vec::new();
    for start in (0..file.size).step_by(CHUNK_BYTES) {
        chunk.clear();
        let range = start..file.size.min(start + CHUNK_BYTES as u64);
        read_range(&mut *file.reader, range, &mut chunk).await?;
        stream.write(&chunk).await?;
    }
    stream.close().await
}
