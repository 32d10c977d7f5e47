//! Forwards artifacts between two nodes that can't reach each other.
//!
//! A request is forwarded to the holder itself, or along the route between cells. The
//! limits of both sides apply, and only one chunk is buffered here. Credit passes from end to end.

use std::io;
use std::pin::pin;

use futures::{AsyncReadExt as _, AsyncWriteExt as _};
use wattle_contracts::id::NodeId;

use super::messages::{Request, Response};
use super::{ArtifactExchange, ArtifactStream, CHUNK_BYTES, within, write};
use crate::peers::PeerRoute;

/// Size of the buffer for grants of credit, in bytes.
const GRANT_BUFFER_BYTES: usize = 256;

impl ArtifactExchange {
    /// Passes the request of `peer` on to `holder`, and connects the two streams.
    pub(super) async fn forward(
        &self,
        peer: NodeId,
        mut stream: ArtifactStream,
        request: Request,
        holder: NodeId,
    ) -> io::Result<()> {
        let asked = async {
            let opened = self.open(self.next_hop(peer, holder)).await;
            let mut source = opened.map_err(io::Error::other)?;
            let response = source.request(&Request { holder, ..request }).await?;
            io::Result::Ok((source, response))
        };
        match asked.await {
            Ok((source, response @ (Response::Whole { .. } | Response::Segments { .. }))) => {
                stream.respond(response).await?;
                self.connect(stream, source).await
            }
            Ok((_, refusal)) => stream.refuse(refusal).await,
            Err(error) => {
                tracing::debug!(%holder, %error, "failed to forward an artifact");
                stream.refuse(Response::Unreachable).await
            }
        }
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

    /// Copies the file one way and the credit the other, until the fetcher leaves.
    async fn connect(&self, fetcher: ArtifactStream, source: ArtifactStream) -> io::Result<()> {
        let timeout = fetcher.timeout.max(source.timeout);
        let (mut from_fetcher, mut to_fetcher) = fetcher.io.split();
        let (mut from_source, mut to_source) = source.io.split();
        let mut credit = pin!(async {
            let mut grants = [0; GRANT_BUFFER_BYTES];
            while let Ok(read @ 1..) = from_fetcher.read(&mut grants).await {
                // A source that has sent everything may be gone.
                let _ =
                    write(&mut to_source, grants.get(..read).unwrap_or_default(), timeout).await;
            }
        });
        let file = async {
            let mut chunk = vec![0; CHUNK_BYTES];
            while let read @ 1.. = within(timeout, from_source.read(&mut chunk)).await? {
                write(&mut to_fetcher, chunk.get(..read).unwrap_or_default(), timeout).await?;
            }
            within(timeout, to_fetcher.close()).await
        };
        self.metrics.artifacts_relayed.one();
        tokio::select! {
            () = &mut credit => return Ok(()),
            copied = file => copied?,
        }
        let _ = tokio::time::timeout(timeout, credit).await;
        Ok(())
    }
}
