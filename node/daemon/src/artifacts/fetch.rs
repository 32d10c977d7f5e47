//! Fetches artifacts from the nodes that hold them. One node of a cell fetches a file from another cell, and its
//! neighbours get it from that node.

use std::time::Duration;

use futures::future::BoxFuture;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout};
use wattle_contracts::artifact::MAX_ARTIFACT;
use wattle_contracts::id::{ComponentId, Digest, NodeId, PublisherKey};
use wattle_contracts::record::{Record, RecordKey};
use wattle_mesh_core::desired_state::artifacts_of;
use wattle_mesh_net::{
    Artifact, ArtifactClaim, FetchError, Mesh, RecordSnapshot, TransferKey, WantedArtifact,
};
use wattle_node_storage::state::{ArtifactStore, StoreArtifactError};

use super::holders::{FailedSources, HOLDER_WAIT, Holders};

/// Timeout for a holder's response on a local network.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);

/// Time for which an interrupted transfer is tried again before it fails, and the pause between the attempts. Meanwhile
/// the neighbours keep waiting for this node.
const RESUME_TIME: Duration = Duration::from_secs(90);
const RESUME_INTERVAL: Duration = Duration::from_secs(1);

/// Interval at which nodes that may soon have an artifact are asked again.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Timeout for a neighbour to respond whether it has an artifact.
const NEIGHBOUR_TIMEOUT: Duration = Duration::from_secs(2);

/// Maximum wait for a neighbour whose fetch shows no progress, after which this node fetches the artifact too.
const NEIGHBOUR_WAIT: Duration = Duration::from_secs(15 * 60);

/// A failure to fetch an artifact.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ArtifactFetchError {
    /// No reachable node holds the artifact.
    #[error("no reachable node holds {0}")]
    NoHolder(Digest),
    /// The holder refused the request, or it could not be sent.
    #[error(transparent)]
    Request(FetchError),
    /// The holder did not respond.
    #[error("fetching {digest} from {holder} failed: no response within {patience:.0?}")]
    Timeout { digest: Digest, holder: NodeId, patience: Duration },
    /// The transfer broke off, or its data was wrong.
    #[error(transparent)]
    Transfer(FetchError),
    /// The artifact failed verification, or could not be saved.
    #[error(transparent)]
    Store(#[from] StoreArtifactError),
    /// The app was removed meanwhile.
    #[error("{0} is no longer fetched, because its app was removed")]
    Cancelled(Digest),
}

/// Fetches an artifact of a component from any node that holds it. One of `publishers` must have signed it. Dropping
/// the future stops the transfer, and a later call continues it.
pub(crate) async fn fetch(
    artifacts: &ArtifactStore,
    mesh: &Mesh,
    failed_sources: &FailedSources,
    id: &ComponentId,
    digest: Digest,
    publishers: &[PublisherKey],
) -> Result<(), ArtifactFetchError> {
    // Boxed with its type erased, which keeps the futures of all callers shallow.
    let fetched: BoxFuture<'_, Result<(), ArtifactFetchError>> = Box::pin(async {
        let claim = mesh.claim_artifact(digest).await;
        // Another task may have fetched it meanwhile.
        if artifacts.holds(digest) {
            return Ok(());
        }
        let wanted = wanted(artifacts, mesh, id, digest).await?;
        Download { artifacts, mesh, failed_sources, id, wanted, publishers, claim }.run().await
    });
    tokio::select! {
        fetched = fetched => fetched,
        () = app_removed(mesh, id) => Err(ArtifactFetchError::Cancelled(digest)),
    }
}

/// Completes when the app of `id` is removed; never if it is not declared now.
async fn app_removed(mesh: &Mesh, id: &ComponentId) {
    let (mut records, key) = (mesh.watch_records(), RecordKey::App(id.app.clone()));
    let is_declared = |records: &RecordSnapshot| records.get(&key).and_then(Record::app).is_some();
    if !is_declared(&mesh.records()) || records.wait_for(|now| !is_declared(now)).await.is_err() {
        return std::future::pending().await;
    }
    // The scheduler cancels its starts first, so that they report no failure.
    sleep(POLL_INTERVAL).await;
}

/// Prepares the partial file, and lists the bases for a patch: earlier versions of the component, then the newest files.
async fn wanted(
    artifacts: &ArtifactStore,
    mesh: &Mesh,
    id: &ComponentId,
    digest: Digest,
) -> Result<WantedArtifact, StoreArtifactError> {
    let mut related = Vec::new();
    for version in mesh.records().versions(&id.app).earlier.iter().rev() {
        let Some(app) = version.record.as_deref().and_then(Record::app) else { continue };
        match app.components.get(&id.name) {
            Some(component) => related.push(component.digest),
            None => related.extend(artifacts_of(app)),
        }
    }
    on_disk(artifacts, move |artifacts| {
        let partial = artifacts.begin_partial(digest).map_err(StoreArtifactError::Disk)?;
        let mut bases = artifacts.newest();
        bases.sort_by_key(|base| related.iter().position(|it| it == base).unwrap_or(usize::MAX));
        Ok(WantedArtifact { digest, limit: MAX_ARTIFACT as u64, partial, bases })
    })
    .await
}

async fn on_disk<T: Send + 'static>(
    artifacts: &ArtifactStore,
    work: impl FnOnce(ArtifactStore) -> Result<T, StoreArtifactError> + Send + 'static,
) -> Result<T, StoreArtifactError> {
    let artifacts = artifacts.clone();
    let done = spawn_blocking(move || work(artifacts)).await;
    done.map_err(|error| StoreArtifactError::Disk(error.into()))?
}

/// The fetch of one artifact.
struct Download<'a> {
    artifacts: &'a ArtifactStore,
    mesh: &'a Mesh,
    failed_sources: &'a FailedSources,
    id: &'a ComponentId,
    wanted: WantedArtifact,
    publishers: &'a [PublisherKey],
    claim: ArtifactClaim,
}

impl Download<'_> {
    /// Makes attempts for as long as they get further.
    async fn run(self) -> Result<(), ArtifactFetchError> {
        let digest = self.wanted.digest;
        let mut furthest = self.artifacts.partial_size(digest);
        let (mut until, mut has_turn) = (Instant::now(), false);
        loop {
            let mut why = ArtifactFetchError::NoHolder(digest);
            if self.attempt(&mut has_turn, &mut why).await {
                return Ok(());
            }
            let bytes = self.artifacts.partial_size(digest);
            let is_final = matches!(
                why,
                ArtifactFetchError::Store(_)
                    | ArtifactFetchError::Request(FetchError::Wrong { .. })
                    | ArtifactFetchError::Transfer(
                        FetchError::Wrong { .. } | FetchError::Disk { .. }
                    )
            );
            if is_final || (bytes <= furthest && Instant::now() >= until) {
                return Err(why);
            }
            if bytes > furthest {
                tracing::info!(%digest, bytes, why = why.to_string(), "a transfer was interrupted; resuming it");
                (furthest, until) = (bytes, Instant::now() + RESUME_TIME);
            }
            sleep(RESUME_INTERVAL).await;
        }
    }

    /// Tries this cell, then the others. Returns whether the artifact is here now. If not, `why` has the last failure.
    async fn attempt(&self, has_turn: &mut bool, why: &mut ArtifactFetchError) -> bool {
        if self.ask_holders(Holders::Near, why).await {
            return true;
        }
        if self.sorted(Holders::Remote).is_empty() {
            return false;
        }
        if !std::mem::replace(has_turn, true) && self.await_turn().await {
            return true;
        }
        // The bridges of another cell hear of its holders later than the record arrives here.
        let until = Instant::now() + HOLDER_WAIT;
        while !self.ask_holders(Holders::Remote, why).await {
            if Instant::now() >= until {
                return false;
            }
            sleep(POLL_INTERVAL).await;
        }
        true
    }

    fn sorted(&self, which: Holders) -> Vec<(NodeId, bool)> {
        which.sorted(self.mesh, self.failed_sources, self.id, self.wanted.digest)
    }

    /// Tries each holder once, and returns whether the artifact is here now. If not, `why` has the last failure.
    async fn ask_holders(&self, which: Holders, why: &mut ArtifactFetchError) -> bool {
        for (holder, is_guess) in self.sorted(which) {
            let Err(error) = self.fetch_from(holder, RESPONSE_TIMEOUT).await else {
                self.failed_sources.forget(holder);
                return true;
            };
            let view = self.mesh.view();
            self.failed_sources.note(holder, |node| view.node(node).is_some());
            match error {
                ArtifactFetchError::Request(error)
                    if is_guess && !matches!(error, FetchError::Wrong { .. }) =>
                {
                    tracing::debug!(%holder, error = error.to_string(), "failed to fetch the artifact from another site");
                }
                error => *why = error,
            }
        }
        false
    }

    /// Waits until it is this node's turn to fetch the artifact from another cell. Returns true if a neighbour has
    /// provided it instead. Meanwhile, that neighbour's progress is reported as this node's.
    async fn await_turn(&self) -> bool {
        let (mut until, mut awaited) = (Instant::now() + NEIGHBOUR_WAIT, None);
        let (mut furthest, mut progress) = (0, None);
        while Instant::now() < until {
            let mut neighbours = self.neighbours();
            let first = awaited.take();
            neighbours.sort_by_key(|node| Some(*node) != first);
            for neighbour in neighbours {
                let (done, total) = match self.fetch_from(neighbour, NEIGHBOUR_TIMEOUT).await {
                    Ok(()) => return true,
                    Err(ArtifactFetchError::Request(FetchError::Pending {
                        done, total, ..
                    })) => (done, total),
                    Err(ArtifactFetchError::Request(FetchError::Overloaded(_))) => (0, 0),
                    Err(error) => {
                        tracing::debug!(%neighbour, error = error.to_string(), "failed to fetch the artifact from a neighbour");
                        continue;
                    }
                };
                if done > furthest {
                    (furthest, until) = (done, Instant::now() + NEIGHBOUR_WAIT);
                    let what = TransferKey::Artifact(self.wanted.digest);
                    let begin = || self.mesh.begin_transfer(what, neighbour, total);
                    progress.get_or_insert_with(begin).set(done);
                }
                awaited = Some(neighbour);
                break;
            }
            if awaited.is_none() && self.claim.take_turn() {
                break;
            }
            sleep(POLL_INTERVAL).await;
        }
        false
    }

    /// The live nodes of this cell with a direct connection.
    fn neighbours(&self) -> Vec<NodeId> {
        let view = self.mesh.view();
        let cell = view.node(self.mesh.node_id()).map(|me| &me.cell);
        let direct = view.alive().filter(|other| other.connected && other.via.is_none());
        direct.filter(|other| Some(&other.cell) == cell).map(|other| other.id).collect()
    }

    /// Receives, verifies and saves the artifact. `patience` is the timeout of the response on a local network.
    async fn fetch_from(
        &self,
        holder: NodeId,
        patience: Duration,
    ) -> Result<(), ArtifactFetchError> {
        let mut received = self.request(holder, patience).await?.receive().await;
        // The base or the earlier bytes may have been at fault.
        if matches!(received, Err(FetchError::Wrong { pause: Duration::ZERO, .. })) {
            received = self.request(holder, patience).await?.receive().await;
        }
        received.map_err(ArtifactFetchError::Transfer)?;
        let (digest, publishers) = (self.wanted.digest, self.publishers.to_vec());
        Ok(on_disk(self.artifacts, move |store| store.finish_partial(digest, &publishers)).await?)
    }

    async fn request(
        &self,
        holder: NodeId,
        patience: Duration,
    ) -> Result<Artifact, ArtifactFetchError> {
        let (digest, patience) = (self.wanted.digest, self.mesh.timeout(holder, patience));
        let response = timeout(patience, self.mesh.fetch_artifact(holder, &self.wanted)).await;
        let response =
            response.map_err(|_| ArtifactFetchError::Timeout { digest, holder, patience })?;
        response.map_err(ArtifactFetchError::Request)
    }
}
