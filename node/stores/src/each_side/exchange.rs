//! The calling end of the exchanges with another replica.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use tokio::time::sleep;
use wattle_contracts::call::{CallError, ErrorKind};
use wattle_contracts::id::NodeId;
use wattle_mesh_core::merge::{Difference, Part, Summary, Vector};
use wattle_node_base::bulk::BulkTransfer;
use wattle_node_base::lock;
use wattle_node_providers::each_side::{MergingBlobs, Stored};
use wattle_node_providers::error::BackendError;

use super::protocol::{Request, Response, ask, download, unexpected};
use super::replica::LocalReplica;

/// Maximum number of blobs that one pull fetches at once.
const MAX_FETCHES: usize = 8;

/// Interval between two checks that a download is still needed.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// A transfer from a node.
type Source = (NodeId, Arc<BulkTransfer>);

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
        self.check_source(node, &theirs.vector)?;
        Ok(theirs)
    }

    /// Fetches and merges the writes of `node`, which has announced those in `promised`.
    pub(super) async fn pull(self: &Arc<Self>, node: NodeId, promised: &Vector) -> Result<()> {
        let source = self.source(node)?;
        let (difference, mut part, is_resumed) = match self.resume(&source, promised).await? {
            Some((difference, part)) => (difference, part, true),
            None => {
                let request = Request::Pull(self.summary()?.vector, source.1.packing());
                let (Response::Part { difference: Some(difference), next }, rows) =
                    self.download(&source, &request).await?
                else {
                    bail!(unexpected());
                };
                (difference, Part { from: String::new(), next, rows }, false)
            }
        };
        self.check_source(node, &difference.vector)?;

        let is_long = part.next.is_some() || difference.is_whole || is_resumed;
        let staging = is_long.then(|| self.staging.try_lock()).transpose();
        let _staging = staging.context("the changes of another replica are being received")?;
        loop {
            if let Some(blobs) = &self.blobs {
                let new = part.new_values(&difference)?;
                let new: Vec<_> = new.iter().filter_map(|value| Stored::of(value)).collect();
                // An object that is lost must not keep all others from merging.
                if self.fetch_from(&source, blobs, new).await? > 0 {
                    blobs.request_audit();
                }
            }
            // A source that is losing its right could keep a transfer open.
            self.check_supplier(node)?;
            let next = part.next.clone();
            let receive = self.receive(difference.clone(), part);
            let Some(from) = next else { break receive.await? };
            let (received, next) = tokio::join!(receive, self.part(&source, &difference, from));
            received?;
            part = next?.context("the transfer has expired")?;
        }
        ensure!(
            is_resumed || difference.vector.includes(promised),
            "it has lost writes that it had announced"
        );
        Ok(())
    }

    async fn receive(&self, difference: Difference, part: Part) -> Result<()> {
        let _merging = self.merging.read().await;
        self.store.receive(difference, part).await.inspect_err(|error| self.not_stored(error))
    }

    /// The difference of an interrupted pull with its next part, if `source` can still provide that.
    async fn resume(
        &self,
        source: &Source,
        promised: &Vector,
    ) -> Result<Option<(Difference, Part)>> {
        let is_idle = self.staging.try_lock().is_ok();
        let known = self.snapshot()?.read(|step| step.resumable())?;
        let known =
            known.filter(|(difference, _)| is_idle && promised.includes(&difference.vector));
        let Some((difference, from)) = known else { return Ok(None) };
        Ok(self.part(source, &difference, from).await?.map(|part| (difference, part)))
    }

    /// The part of `difference` at the cursor `from`, unless `source` no longer has that difference.
    async fn part(
        &self,
        source: &Source,
        difference: &Difference,
        from: String,
    ) -> Result<Option<Part>> {
        let (difference, packing) = (difference.clone(), source.1.packing());
        let request = Request::Continue { difference, from: from.clone(), packing };
        match self.download(source, &request).await? {
            (Response::Part { next, .. }, rows) => Ok(Some(Part { from, next, rows })),
            (Response::NoBytes, _) => Ok(None),
            _ => bail!(unexpected()),
        }
    }

    /// Fetches those of the blobs `wanted` that this replica lacks. Returns the number of those that `node` lacks too.
    pub(super) async fn fetch_all(
        self: &Arc<Self>,
        node: NodeId,
        blobs: &Arc<MergingBlobs>,
        wanted: Vec<Stored>,
    ) -> Result<usize> {
        self.fetch_from(&self.source(node)?, blobs, wanted).await
    }

    async fn fetch_from(
        self: &Arc<Self>,
        source: &Source,
        blobs: &Arc<MergingBlobs>,
        wanted: Vec<Stored>,
    ) -> Result<usize> {
        let fetches: Vec<_> = wanted
            .into_iter()
            .map(|stored| Arc::clone(self).fetch(source.clone(), Arc::clone(blobs), stored))
            .collect();
        let found: Vec<bool> =
            stream::iter(fetches).buffer_unordered(MAX_FETCHES).try_collect().await?;
        Ok(found.into_iter().filter(|is_found| !is_found).count())
    }

    async fn fetch(
        self: Arc<Self>,
        source: Source,
        blobs: Arc<MergingBlobs>,
        stored: Stored,
    ) -> Result<bool> {
        if blobs.has_bytes(stored).await? {
            return Ok(true);
        }
        let Some(first) = self.bytes(&source, stored, 0).await? else { return Ok(false) };
        let rest = stream::try_unfold(
            (Arc::clone(&self), source, first.len() as u64),
            move |(this, source, start)| async move {
                if start >= stored.info.size {
                    return Ok::<_, String>(None);
                }
                let bytes = this
                    .bytes(&source, stored, start)
                    .await
                    .map_err(|error| format!("{error:#}"))?;
                let bytes = bytes.ok_or_else(|| "the blob was deleted meanwhile".to_owned())?;
                let next = start + bytes.len() as u64;
                Ok(Some((bytes, (this, source, next))))
            },
        );
        let is_interrupted = Arc::new(AtomicBool::new(false));
        let flag = Arc::clone(&is_interrupted);
        let rest = rest.map_err(move |why: String| {
            flag.store(true, Ordering::Relaxed);
            why
        });
        let kept = blobs.keep_bytes(stored, stream::iter([Ok(first)]).chain(rest).boxed()).await;
        let is_source_at_fault =
            is_interrupted.load(Ordering::Relaxed) || matches!(kept, Err(BackendError::Damaged(_)));
        if kept.is_err() && !is_source_at_fault {
            lock(&self.peers).write_failed();
        }
        kept?;
        Ok(true)
    }

    /// A part of a blob, if `source` has it.
    async fn bytes(&self, source: &Source, stored: Stored, start: u64) -> Result<Option<Bytes>> {
        let left = stored.info.size.saturating_sub(start);
        let request = Request::Bytes { stored, start, packing: source.1.packing() };
        match self.download(source, &request).await? {
            (Response::Bytes, bytes) if (left.min(1)..=left).contains(&(bytes.len() as u64)) => {
                Ok(Some(bytes))
            }
            (Response::NoBytes, _) => Ok(None),
            _ => bail!(unexpected()),
        }
    }

    /// Begins a transfer. All data that this replica gets over a line passes here.
    fn source(&self, node: NodeId) -> Result<Source> {
        self.check_supplier(node)?;
        Ok((node, Arc::new(BulkTransfer::begin(&self.state, &self.instance.store, node, 0)?)))
    }

    async fn download(
        &self,
        (node, transfer): &Source,
        request: &Request,
    ) -> Result<(Response, Bytes), CallError> {
        let cancelled = async {
            sleep(CHECK_INTERVAL).await;
            while self.plan().layout.as_ref().is_some_and(|it| it.is_chosen || !it.is_surplus) {
                sleep(CHECK_INTERVAL).await;
            }
        };
        tokio::select! {
            outcome = download(&self.state, (*node, &**transfer), &self.instance.store, request) => outcome,
            () = cancelled => Err(CallError::new(ErrorKind::Cancelled, "this node no longer needs a replica")),
        }
    }
}
