//! The calling end of the exchanges with another replica.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use tokio::time::sleep;
use wattle_contracts::call::{CallError, ErrorKind};
use wattle_contracts::id::NodeId;
use wattle_mesh_core::merge::{Part, Summary, Vector};
use wattle_node_providers::each_side::{MergingBlobs, Stored};

use super::protocol::{Request, Response, ask, unexpected};
use super::replica::LocalReplica;

/// The number of times that a transfer in progress is resumed after an outage, and the pause before each.
const MAX_RESUMES: u32 = 20;
const RESUME_PAUSE: Duration = Duration::from_millis(250);

/// Maximum number of blobs that one pull fetches at once.
const MAX_FETCHES: usize = 8;

impl LocalReplica {
    pub(super) async fn ask(
        &self,
        node: NodeId,
        request: &Request,
    ) -> Result<(Response, Bytes), CallError> {
        ask(&self.state, node, &self.instance.store, request).await
    }

    /// Tells `node` the summary of this replica, and returns that node's, which must have the data.
    pub(super) async fn greet(&self, node: NodeId) -> Result<Summary> {
        let (Response::Summary(theirs), _) =
            self.ask(node, &Request::Greet(self.summary().unwrap_or_default())).await?
        else {
            bail!(unexpected());
        };
        ensure!(theirs.checksum.is_some(), "it is in the middle of a copy or a merge");
        Ok(theirs)
    }

    /// Fetches and merges the writes of `node`, which has announced those in `promised`.
    pub(super) async fn pull(self: &Arc<Self>, node: NodeId, promised: &Vector) -> Result<()> {
        let base = self.summary()?.vector;
        let (Response::Part { difference: Some(difference), next }, rows) =
            self.ask(node, &Request::Pull(base)).await?
        else {
            bail!(unexpected());
        };
        let staging =
            (next.is_some() || difference.is_whole).then(|| self.staging.try_lock()).transpose();
        let _staging = staging.context("the changes of another replica are being received")?;
        let mut part = Part { from: String::new(), next, rows };
        loop {
            if let Some(blobs) = &self.blobs {
                let new = part.new_values(&difference)?;
                let new: Vec<_> = new.iter().filter_map(|value| Stored::of(value)).collect();
                // An object that is lost must not keep all others from merging.
                if self.fetch_all(node, blobs, new).await? > 0 {
                    blobs.request_audit();
                }
            }
            let next = part.next.clone();
            let receive = self.store.receive(difference.clone(), part);
            let Some(from) = next else { break receive.await? };
            let request = Request::Continue { id: difference.id, from: from.clone() };
            let (received, response) = tokio::join!(receive, self.ask_resuming(node, &request));
            received?;
            let (Response::Part { next, .. }, rows) = response? else { bail!(unexpected()) };
            part = Part { from, next, rows };
        }
        ensure!(difference.vector.includes(promised), "it has lost writes that it had announced");
        Ok(())
    }

    /// Fetches those of the blobs `wanted` that this replica lacks. Returns the number of those that `node` lacks too.
    pub(super) async fn fetch_all(
        self: &Arc<Self>,
        node: NodeId,
        blobs: &Arc<MergingBlobs>,
        wanted: Vec<Stored>,
    ) -> Result<usize> {
        let fetches: Vec<_> = wanted
            .into_iter()
            .map(|stored| Arc::clone(self).fetch(node, Arc::clone(blobs), stored))
            .collect();
        let found: Vec<bool> =
            stream::iter(fetches).buffer_unordered(MAX_FETCHES).try_collect().await?;
        Ok(found.into_iter().filter(|is_found| !is_found).count())
    }

    async fn fetch(
        self: Arc<Self>,
        node: NodeId,
        blobs: Arc<MergingBlobs>,
        stored: Stored,
    ) -> Result<bool> {
        if blobs.has_bytes(stored).await? {
            return Ok(true);
        }
        let Some(first) = self.bytes(node, stored, 0).await? else { return Ok(false) };
        let rest =
            stream::try_unfold((self, first.len() as u64), move |(this, start)| async move {
                if start >= stored.info.size {
                    return Ok::<_, String>(None);
                }
                let bytes =
                    this.bytes(node, stored, start).await.map_err(|error| format!("{error:#}"))?;
                let bytes = bytes.ok_or_else(|| "the blob was deleted meanwhile".to_owned())?;
                let next = start + bytes.len() as u64;
                Ok(Some((bytes, (this, next))))
            });
        blobs.keep_bytes(stored, stream::iter([Ok(first)]).chain(rest).boxed()).await?;
        Ok(true)
    }

    /// A part of a blob, if `node` has it.
    async fn bytes(&self, node: NodeId, stored: Stored, start: u64) -> Result<Option<Bytes>> {
        let left = stored.info.size.saturating_sub(start);
        match self.ask_resuming(node, &Request::Bytes { stored, start }).await? {
            (Response::Bytes, bytes) if (left.min(1)..=left).contains(&(bytes.len() as u64)) => {
                Ok(Some(bytes))
            }
            (Response::NoBytes, _) => Ok(None),
            _ => bail!(unexpected()),
        }
    }

    /// Repeats `request` during a short outage, so that a long transfer does not start over.
    async fn ask_resuming(
        &self,
        node: NodeId,
        request: &Request,
    ) -> Result<(Response, Bytes), CallError> {
        for _ in 0..MAX_RESUMES {
            match self.ask(node, request).await {
                Err(error) if error.kind == ErrorKind::Unreachable => sleep(RESUME_PAUSE).await,
                outcome => return outcome,
            }
        }
        self.ask(node, request).await
    }
}
