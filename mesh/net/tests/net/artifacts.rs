//! Artifact transfer between nodes.

use std::fs;
use std::sync::Arc;

use bytes::Bytes;
use rand::rngs::SmallRng;
use rand::{Rng as _, SeedableRng as _};
use wattle_contracts::id::Digest;
use wattle_mesh_net::{FetchError, Mesh, TrafficKind, WantedArtifact, WrongData};

use crate::common::*;

/// An artifact to fetch into a temporary folder.
pub(crate) struct Download {
    wanted: WantedArtifact,
    _folder: tempfile::TempDir,
}

impl Download {
    pub(crate) fn of(digest: Digest) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let (limit, partial) = (64 * 1024 * 1024, folder.path().join("partial"));
        Self {
            wanted: WantedArtifact { digest, limit, partial, bases: Vec::new() },
            _folder: folder,
        }
    }

    pub(crate) async fn fetch(&self, to: &Mesh, from: &Mesh) -> Result<Vec<u8>, FetchError> {
        to.fetch_artifact(from.node_id(), &self.wanted).await?.receive().await?;
        Ok(fs::read(&self.wanted.partial).unwrap())
    }
}

/// Bytes that can't be compressed.
fn noise(size: usize) -> Vec<u8> {
    let mut bytes = vec![0; size];
    SmallRng::seed_from_u64(size as u64).fill_bytes(&mut bytes);
    bytes
}

fn hold(service: &Echo, bytes: &[u8]) -> Digest {
    let digest = Digest::of(bytes);
    service.artifacts.lock().unwrap().insert(digest, Bytes::copy_from_slice(bytes));
    digest
}

/// A fetcher and a holder, each with its service.
async fn fetcher_and_holder(world: &World) -> [(Mesh, Arc<Echo>); 2] {
    let [own, theirs] = [(); 2].map(|()| Arc::<Echo>::default());
    let two = Mesh::start(world.config(2), Arc::<Disk>::default(), theirs.clone()).await.unwrap();
    let one =
        Mesh::start(world.joining(1, &two), Arc::<Disk>::default(), own.clone()).await.unwrap();
    all_connected(&[&one, &two]).await;
    [(one, own), (two, theirs)]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_artifact_is_fetched_while_calls_go_on() {
    let world = World::new();
    let (one, two, service) = pair(&world).await;
    let bytes = noise(10 * 1024 * 1024);
    let file = Download::of(hold(&service, &bytes));
    let (to, from) = (one.clone(), two.clone());
    let fetch = tokio::spawn(async move { file.fetch(&to, &from).await.unwrap() });
    while !fetch.is_finished() {
        one.call(two.node_id(), header("echo"), "x".into(), None).await.unwrap();
    }
    assert!(fetch.await.unwrap() == bytes);
    eventually("both count it", || {
        one.metrics().artifacts_fetched == 1 && two.metrics().artifacts_served == 1
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_missing_bytes_travel_and_they_are_compressed() {
    let world = World::new();
    let [(one, own), (two, theirs)] = fetcher_and_holder(&world).await;
    let received = || one.traffic()[&two.node_id()].of(TrafficKind::Files).received;
    let cost = async |file: &Download, expected: &[u8]| {
        let before = received();
        assert!(file.fetch(&one, &two).await.unwrap() == expected);
        received() - before
    };

    let repetitive = noise(1000).repeat(1000);
    assert!(cost(&Download::of(hold(&theirs, &repetitive)), &repetitive).await < 5_000);

    let old = noise(7_000_000);
    let file = Download::of(hold(&theirs, &old));
    fs::write(&file.wanted.partial, &old[..6_900_001]).unwrap();
    assert!((99_999..101_000).contains(&cost(&file, &old).await));
    assert!(cost(&file, &old).await < 100);

    let new = [&old[..1000], &noise(2000), &old[1000..5_000_000], &old[5_500_000..]].concat();
    let mut file = Download::of(hold(&theirs, &new));
    file.wanted.bases = vec![hold(&own, b"only here"), hold(&own, &repetitive), hold(&own, &old)];
    let patch = cost(&file, &new).await;
    assert!(patch < 10_000, "{patch}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wrong_base_or_partial_file_is_discarded_and_the_next_attempt_succeeds() {
    let world = World::new();
    let [(one, own), (two, theirs)] = fetcher_and_holder(&world).await;
    let old = noise(300_000);
    let new = [&old[..], b"more"].concat();
    let mut patched = Download::of(hold(&theirs, &new));
    patched.wanted.bases = vec![hold(&theirs, &old)];
    own.forged.lock().unwrap().insert(Digest::of(&old), vec![0; old.len()].into());
    let resumed = Download::of(Digest::of(&new));
    fs::write(&resumed.wanted.partial, [0; 1000]).unwrap();
    for (file, cause) in [(patched, "a patch can't be applied"), (resumed, "match its digest")] {
        let error = file.fetch(&one, &two).await.unwrap_err().to_string();
        assert!(error.contains(cause) && !file.wanted.partial.exists(), "{error}");
        assert!(file.fetch(&one, &two).await.unwrap() == new);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn missing_oversized_and_forged_artifacts_get_distinct_errors() {
    let world = World::new();
    let (one, two, service) = pair(&world).await;
    let bytes = noise(1000);
    let mut file = Download::of(Digest::of(&bytes));
    assert!(matches!(file.fetch(&one, &two).await, Err(FetchError::NotFound { .. })));
    let digest = hold(&service, &bytes);
    file.wanted.limit = 999;
    assert!(matches!(file.fetch(&one, &two).await, Err(FetchError::TooLarge { size: 1000, .. })));
    let fetched = one.fetch_artifact(world.config(9).node(), &file.wanted).await;
    assert!(matches!(fetched, Err(FetchError::Unreachable(_))));

    service.forged.lock().unwrap().insert(digest, Bytes::from(vec![0; 999]));
    for _ in 0..2 {
        let fetched = file.fetch(&one, &two).await;
        assert!(matches!(fetched, Err(FetchError::Wrong { why: WrongData::Digest, .. })));
        assert!(!file.wanted.partial.exists());
    }
    // It is not even asked for a while.
    let fetched = one.fetch_artifact(two.node_id(), &file.wanted).await;
    assert!(matches!(fetched, Err(FetchError::Wrong { .. })), "{fetched:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn too_many_concurrent_fetches_get_an_error_until_one_is_dropped() {
    let world = World::new();
    let service = Arc::<Echo>::default();
    let mut config = world.config(2);
    config.limits.artifacts_out = 1;
    let two = Mesh::start(config, Arc::<Disk>::default(), service.clone()).await.unwrap();
    let one = start(world.joining(1, &two)).await;
    all_connected(&[&one, &two]).await;
    let file = Download::of(hold(&service, &noise(100_000)));
    // Not received, so it stays in flight.
    let first = one.fetch_artifact(two.node_id(), &file.wanted).await.unwrap();
    let second = one.fetch_artifact(two.node_id(), &file.wanted).await;
    assert!(matches!(second, Err(FetchError::Overloaded(_))), "{second:?}");
    drop(first);
    while let Err(error) = file.fetch(&one, &two).await {
        assert!(matches!(error, FetchError::Overloaded(_)), "{error}");
    }
}
