//! Fetches artifacts from the nodes that hold them. One node of a cell fetches a file from another cell, and its
//! neighbours get it from that node.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::time::{Instant, sleep, timeout, timeout_at};
use wattle_contracts::artifact::MAX_ARTIFACT;
use wattle_contracts::id::{ComponentId, Digest, NodeId, PublisherKey};
use wattle_contracts::record::RecordKey;
use wattle_mesh_net::{Artifact, ArtifactClaim, FetchError, Mesh, NodeView, View};
use wattle_node_storage::state::ArtifactStore;

/// Timeout for a holder's first byte, and its minimum rate in bytes per second. A slower holder is skipped for the
/// next one.
const FIRST_BYTE_TIMEOUT: Duration = Duration::from_secs(20);
const MIN_BYTES_PER_SECOND: u64 = 16 * 1024;

/// Maximum wait for other nodes to announce their artifacts.
const HOLDER_WAIT: Duration = Duration::from_secs(3);

/// Interval at which nodes that may soon have an artifact are asked again.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Timeout for a neighbour to respond whether it has an artifact.
const NEIGHBOUR_TIMEOUT: Duration = Duration::from_secs(2);

/// Maximum wait for a neighbour that is fetching an artifact, after which this node fetches it too.
const NEIGHBOUR_WAIT: Duration = Duration::from_secs(15 * 60);

/// Maximum number of nodes that are asked on a guess, besides bridges. A bridge knows the holders in its cell, unless
/// it runs an older release.
const MAX_BLIND_GUESSES: usize = 16;

/// A failure to fetch an artifact.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ArtifactFetchError {
    /// No reachable node holds the artifact.
    #[error("no reachable node holds {0}")]
    NoHolder(Digest),
    /// The holder refused the request, or it could not be sent.
    #[error(transparent)]
    Request(#[from] FetchError),
    /// The transfer broke off or was too slow.
    #[error("fetching {digest} from {holder} failed: {why}")]
    Transfer { digest: Digest, holder: NodeId, why: String },
    /// The artifact failed verification, or could not be saved.
    #[error("{0}")]
    Store(String),
}

/// The number of failed fetches from each node. Nodes that have failed are tried last.
#[derive(Debug, Default)]
pub(crate) struct FailedSources(Mutex<BTreeMap<NodeId, u32>>);

impl FailedSources {
    fn count(&self, node: NodeId) -> u32 {
        self.counts().get(&node).copied().unwrap_or(0)
    }

    /// Counts a failure of `node`, and forgets the nodes that are no longer `known`.
    fn note(&self, node: NodeId, known: impl Fn(NodeId) -> bool) {
        let mut counts = self.counts();
        counts.retain(|node, _| known(*node));
        let count = counts.entry(node).or_default();
        *count = count.saturating_add(1);
    }

    fn forget(&self, node: NodeId) {
        self.counts().remove(&node);
    }

    fn counts(&self) -> MutexGuard<'_, BTreeMap<NodeId, u32>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Waits at most [`HOLDER_WAIT`] until a reachable node holds an artifact: a record arrives before the gossip about
/// the holders of its files.
pub(crate) async fn wait_for_holder(mesh: &Mesh, id: &ComponentId, digest: Digest) {
    let mut view = mesh.watch_view();
    let held = async {
        loop {
            view.mark_unchanged();
            if holders(mesh, &mesh.view(), id, digest).next().is_some()
                || view.changed().await.is_err()
            {
                return;
            }
        }
    };
    // If there is no holder, the fetch reports that.
    let _ = timeout(HOLDER_WAIT, held).await;
}

/// Fetches an artifact of a component from any node that holds it. One of `publishers` must have signed it.
pub(crate) async fn fetch(
    artifacts: &ArtifactStore,
    mesh: &Mesh,
    failed_sources: &FailedSources,
    id: &ComponentId,
    digest: Digest,
    publishers: &[PublisherKey],
) -> Result<(), ArtifactFetchError> {
    let claim = mesh.claim_artifact(digest).await;
    // Another task may have fetched it meanwhile.
    if artifacts.holds(digest) {
        return Ok(());
    }
    let download = Download { artifacts, mesh, failed_sources, id, digest, publishers };
    let mut why = ArtifactFetchError::NoHolder(digest);
    if download.ask_holders(Holders::Near, &mut why).await {
        return Ok(());
    }
    if download.sorted(Holders::Remote).is_empty() {
        return Err(why);
    }
    if download.await_turn(&claim).await {
        return Ok(());
    }
    // The bridges of another cell hear of its holders later than the record arrives here.
    let until = Instant::now() + HOLDER_WAIT;
    while !download.ask_holders(Holders::Remote, &mut why).await {
        if Instant::now() >= until {
            return Err(why);
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// The reachable nodes that may provide an artifact, and whether that is only a guess.
fn holders<'a>(
    mesh: &Mesh,
    view: &'a View,
    id: &'a ComponentId,
    digest: Digest,
) -> impl Iterator<Item = (&'a NodeView, bool)> {
    // A node that signed the app held its files then. An operator's key is no node's.
    let version = mesh.records().get(&RecordKey::App(id.app.clone())).map(|record| record.version);
    let cell = view.node(mesh.node_id()).map(|me| &me.cell);
    view.others().filter(|other| other.is_reachable()).filter_map(move |other| {
        // The summary of another cell lists what its nodes run, and not their files.
        let is_remote = Some(&other.cell) != cell;
        let runs = other.runs.components.get(id).filter(|_| is_remote).map(|runs| runs.app);
        let holds = other.runs.artifacts.contains(&digest)
            || version
                .is_some_and(|version| version.writer == other.id || runs == Some(version.at));
        (holds || is_remote).then_some((other, !holds))
    })
}

/// The holders in this cell, or those in others.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Holders {
    Near,
    Remote,
}

/// The fetch of one artifact.
struct Download<'a> {
    artifacts: &'a ArtifactStore,
    mesh: &'a Mesh,
    failed_sources: &'a FailedSources,
    id: &'a ComponentId,
    digest: Digest,
    publishers: &'a [PublisherKey],
}

impl Download<'_> {
    /// The nodes to ask in order, each with whether it is only a guess. Those that failed before are last.
    fn sorted(&self, which: Holders) -> Vec<(NodeId, bool)> {
        let view = self.mesh.view();
        let cell = view.node(self.mesh.node_id()).map(|me| &me.cell);
        let mut nodes: Vec<_> = holders(self.mesh, &view, self.id, self.digest)
            .filter(|(other, _)| (Some(&other.cell) == cell) == (which == Holders::Near))
            .map(|(other, is_guess)| {
                let is_blind = is_guess && !other.bridge;
                let detour = (!other.connected, other.via.is_some());
                (self.failed_sources.count(other.id), is_guess, detour, is_blind, other.id)
            })
            .collect();
        nodes.sort_unstable();
        let mut blind = 0;
        nodes.retain(|(.., is_blind, _)| {
            blind += usize::from(*is_blind);
            !is_blind || blind <= MAX_BLIND_GUESSES
        });
        nodes.into_iter().map(|(_, is_guess, .., node)| (node, is_guess)).collect()
    }

    /// Tries each holder once, and returns whether the artifact is here now. If not, `why` has the last failure.
    async fn ask_holders(&self, which: Holders, why: &mut ArtifactFetchError) -> bool {
        for (holder, is_guess) in self.sorted(which) {
            let fetched = match self.request(holder, FIRST_BYTE_TIMEOUT).await {
                Ok(source) => self.keep(holder, source).await,
                Err(error) => Err(error),
            };
            let Err(error) = fetched else {
                self.failed_sources.forget(holder);
                return true;
            };
            let view = self.mesh.view();
            self.failed_sources.note(holder, |node| view.node(node).is_some());
            if is_guess && matches!(error, ArtifactFetchError::Request(_)) {
                tracing::debug!(%holder, error = error.to_string(), "failed to fetch the artifact from another cell");
            } else {
                *why = error;
            }
        }
        false
    }

    /// Waits until it is this node's turn to fetch the artifact from another cell. Returns true if a neighbour has
    /// provided it instead.
    async fn await_turn(&self, claim: &ArtifactClaim) -> bool {
        let (until, mut awaited) = (Instant::now() + NEIGHBOUR_WAIT, None);
        while Instant::now() < until {
            let mut neighbours = self.neighbours();
            let first = awaited.take();
            neighbours.sort_by_key(|node| Some(*node) != first);
            for neighbour in neighbours {
                match self.request(neighbour, NEIGHBOUR_TIMEOUT).await {
                    Ok(source) => match self.keep(neighbour, source).await {
                        Ok(()) => return true,
                        Err(error) => {
                            tracing::debug!(%neighbour, error = error.to_string(), "failed to fetch the artifact from a neighbour");
                        }
                    },
                    Err(ArtifactFetchError::Request(
                        FetchError::Pending(_) | FetchError::Overloaded(_),
                    )) => {
                        awaited = Some(neighbour);
                        break;
                    }
                    Err(_) => {}
                }
            }
            if awaited.is_none() && claim.take_turn() {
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

    async fn request(
        &self,
        holder: NodeId,
        patience: Duration,
    ) -> Result<Artifact, ArtifactFetchError> {
        let digest = self.digest;
        let source =
            timeout(patience, self.mesh.fetch_artifact(holder, digest, MAX_ARTIFACT as u64));
        let why = || format!("no response within {patience:?}");
        Ok(source.await.map_err(|_| ArtifactFetchError::Transfer {
            digest,
            holder,
            why: why(),
        })??)
    }

    /// Reads, verifies and saves the artifact.
    async fn keep(&self, holder: NodeId, source: Artifact) -> Result<(), ArtifactFetchError> {
        let digest = self.digest;
        let failed = |why| ArtifactFetchError::Transfer { digest, holder, why };
        let bytes = read_in_time(source).await.map_err(failed)?;
        let (artifacts, publishers) = (self.artifacts.clone(), self.publishers.to_vec());
        let keep = move || artifacts.put(digest, &bytes, &publishers).map(drop);
        tokio::task::spawn_blocking(keep)
            .await
            .map_err(|error| ArtifactFetchError::Store(error.to_string()))?
            .map_err(|error| ArtifactFetchError::Store(error.to_string()))
    }
}

/// Reads to the end, and fails if the rate drops below [`MIN_BYTES_PER_SECOND`].
async fn read_in_time(mut source: impl AsyncRead + Unpin) -> Result<Vec<u8>, String> {
    let begun = Instant::now();
    let mut bytes = Vec::new();
    loop {
        let allowed =
            FIRST_BYTE_TIMEOUT + Duration::from_secs(bytes.len() as u64 / MIN_BYTES_PER_SECOND);
        let read = timeout_at(begun + allowed, source.read_buf(&mut bytes)).await;
        match read {
            Ok(Ok(0)) => return Ok(bytes),
            Ok(Ok(_)) => {}
            Ok(Err(error)) => return Err(error.to_string()),
            Err(_) => {
                let (count, elapsed) = (bytes.len(), begun.elapsed());
                return Err(format!("only {count} bytes arrived in {elapsed:.0?}"));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt as _;

    use super::*;

    /// Reads from a source that sends `bytes` once per second, `seconds` times.
    async fn read_slowly(bytes: usize, seconds: usize) -> Result<Vec<u8>, String> {
        let (mut sender, receiver) = tokio::io::duplex(1 << 20);
        tokio::spawn(async move {
            for _ in 0..seconds {
                if sender.write_all(&vec![7; bytes]).await.is_err() {
                    return;
                }
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
        });
        read_in_time(receiver).await
    }

    #[tokio::test(start_paused = true)]
    async fn a_trickling_peer_is_abandoned_and_a_slow_link_is_not() {
        let begun = Instant::now();
        let why = read_slowly(1, 100_000).await.unwrap_err();
        assert!(why.contains("bytes arrived in"), "{why}");
        assert!(
            begun.elapsed() < FIRST_BYTE_TIMEOUT + Duration::from_secs(2),
            "{:?}",
            begun.elapsed()
        );
        let slow = MIN_BYTES_PER_SECOND as usize;
        assert_eq!(read_slowly(slow, 300).await.map(|bytes| bytes.len()), Ok(300 * slow));
    }

    #[test]
    fn a_failed_peer_is_tried_last_until_it_succeeds() {
        let [one, two] = [1, 2].map(|byte| NodeId::from_bytes([byte; 32]));
        let failed_sources = FailedSources::default();
        failed_sources.note(one, |_| true);
        failed_sources.note(one, |_| true);
        assert_eq!((failed_sources.count(one), failed_sources.count(two)), (2, 0));
        failed_sources.note(two, |node| node == two);
        assert_eq!(
            (failed_sources.count(one), failed_sources.count(two)),
            (0, 1),
            "the one is gone"
        );
        failed_sources.forget(two);
        assert_eq!(failed_sources.count(two), 0);
    }
}
