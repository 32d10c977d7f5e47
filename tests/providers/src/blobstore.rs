//! The same operations on every blob store: a component must not notice which one it has.

pub(crate) mod s3;

use std::path::Path;
use std::sync::Arc;

use BlobReply::{Container, Data, Done, Exists, Objects};
use bytes::Bytes;
use futures::{StreamExt as _, stream};
use wattle_contracts::provider::{BlobOperation as Op, BlobReply, BlobRequest, ObjectId};
use wattle_node_providers::backends::{Service, Settings};
use wattle_node_providers::blobstore::{Containers, MemoryContainers, handle};
use wattle_runtime::{BlobAnswer, BlobData};

use crate::backends::{FILES, NamedBackend};
use crate::conformance_table;
use crate::majority::Majority;

/// A blob store under test: a backend, or a component.
pub(crate) trait BlobStore {
    async fn handle(
        &self,
        request: BlobRequest,
        data: Option<BlobData>,
    ) -> Result<BlobAnswer, String>;
}

impl BlobStore for dyn Containers + '_ {
    async fn handle(
        &self,
        request: BlobRequest,
        data: Option<BlobData>,
    ) -> Result<BlobAnswer, String> {
        handle(self, request, data).await.map_err(|error| error.to_string())
    }
}

/// Opens the containers of a provider on a backend, as a node does.
pub(crate) fn containers(
    kind: &NamedBackend,
    files: &Path,
    settings: &Settings,
) -> Arc<dyn Containers> {
    match kind.open(&"shop/photos".parse().unwrap(), files, settings).unwrap() {
        Service::Blobs(containers) => containers,
        _ => panic!("{} serves another contract", kind.name),
    }
}

/// A stream of several parts in which byte number `i` is `i % 251`.
pub(crate) fn data(size: usize) -> BlobData {
    // Whole periods: each part begins where the pattern begins.
    let pattern: Bytes = (0..400).flat_map(|_| 0..251).collect();
    let parts = (0..size).step_by(pattern.len()).map(move |begin| {
        let length = pattern.len().min(size - begin);
        Ok(pattern.slice(..length))
    });
    stream::iter(parts).boxed()
}

async fn ask(
    containers: &(impl BlobStore + ?Sized),
    container: &str,
    operation: Op,
) -> Result<BlobReply, String> {
    let request = BlobRequest { container: container.into(), operation };
    request.check().map_err(|why| why.to_string())?;
    match containers.handle(request, None).await? {
        BlobAnswer { reply: Objects(mut names, next), data: Some(more) } => {
            let lines = more.map(|part| part.unwrap().to_vec()).concat().await;
            names.extend(String::from_utf8(lines).unwrap().lines().map(str::to_owned));
            Ok(Objects(names, next))
        }
        answer => Ok(answer.reply),
    }
}

pub(crate) async fn write(
    containers: &(impl BlobStore + ?Sized),
    object: &str,
    data: BlobData,
) -> Result<BlobReply, String> {
    let operation = Op::WriteData(object.into());
    let request = BlobRequest { container: "photos".into(), operation };
    Ok(containers.handle(request, Some(data)).await?.reply)
}

/// The bytes from `start` to `end`, both included.
pub(crate) async fn read(
    containers: &(impl BlobStore + ?Sized),
    object: &str,
    (start, end): (u64, u64),
) -> Result<Vec<u8>, String> {
    let operation = Op::GetData { object: object.into(), start, end };
    let request = BlobRequest { container: "photos".into(), operation };
    let answer = containers.handle(request, None).await?;
    let mut bytes = Vec::new();
    let mut data = answer.data.unwrap();
    while let Some(part) = data.next().await {
        bytes.extend_from_slice(&part?);
    }
    assert_eq!(answer.reply, Data(bytes.len() as u64));
    Ok(bytes)
}

async fn whole(containers: &(impl BlobStore + ?Sized), object: &str) -> Result<Vec<u8>, String> {
    read(containers, object, (0, u64::MAX)).await
}

/// The names of all objects, sorted.
pub(crate) async fn names(containers: &(impl BlobStore + ?Sized), container: &str) -> Vec<String> {
    let (mut names, mut from) = (Vec::new(), None);
    loop {
        let page = ask(containers, container, Op::ListObjects(from)).await.unwrap();
        let Objects(some, next) = page else { panic!("a list has names: {page:?}") };
        names.extend(some);
        from = next;
        if from.is_none() {
            names.sort();
            return names;
        }
    }
}

/// Runs the whole suite on a blob store that has no containers.
pub(crate) async fn conforms(containers: &(impl BlobStore + ?Sized), name: &str) {
    let say = async |container: &str, operation| ask(containers, container, operation).await;
    // Containers.
    assert_eq!(say("photos", Op::ContainerExists).await.unwrap(), Exists(false), "{name}");
    for operation in [
        Op::GetContainer,
        Op::ContainerInfo,
        Op::Clear,
        Op::ListObjects(None),
        Op::HasObject("a".into()),
        Op::DeleteObject("a".into()),
    ] {
        let why = say("photos", operation.clone()).await.unwrap_err();
        assert!(why.contains("no container `photos`"), "{name}: {operation:?}: {why}");
    }
    let why = write(containers, "a", data(1)).await.unwrap_err();
    assert!(why.contains("no container `photos`"), "{name}: {why}");
    for container in ["photos", "photos", "photos-2"] {
        assert_eq!(say(container, Op::CreateContainer).await.unwrap(), Done, "{name}");
    }
    assert_eq!(say("photos", Op::ContainerExists).await.unwrap(), Exists(true), "{name}");
    assert!(matches!(say("photos", Op::ContainerInfo).await.unwrap(), Container(_)), "{name}");
    assert!(names(containers, "photos").await.is_empty(), "{name}");

    // Objects, with names that have a special meaning in a path, a query or a pattern.
    let odd = ["a/b", "a//b/", "A/B", "*?%2e#&+ =é", "'; --", &"x".repeat(960)];
    for (length, object) in odd.into_iter().enumerate() {
        write(containers, object, data(length)).await.unwrap();
        assert_eq!(whole(containers, object).await.unwrap().len(), length, "{name}: {object}");
        assert_eq!(say("photos", Op::HasObject(object.into())).await.unwrap(), Exists(true));
        assert_eq!(say("photos-2", Op::HasObject(object.into())).await.unwrap(), Exists(false));
    }
    let mut sorted = odd.map(str::to_owned);
    sorted.sort();
    assert_eq!(names(containers, "photos").await, sorted, "{name}");
    assert!(names(containers, "photos-2").await.is_empty(), "{name}");
    ranges(containers, name).await;
    copies(containers, name).await;

    // An interrupted write changes nothing.
    let broken = data(300_000).chain(stream::iter([Err("the component is gone".to_owned())]));
    let why = write(containers, "a/b", broken.boxed()).await.unwrap_err();
    assert!(why.contains("the component is gone"), "{name}: {why}");
    assert!(whole(containers, "a/b").await.unwrap().is_empty(), "{name}");

    let some = vec!["a/b".into(), "nothing".into(), "A/B".into()];
    assert_eq!(say("photos", Op::DeleteObjects(some)).await.unwrap(), Done, "{name}");
    let why = whole(containers, "a/b").await.unwrap_err();
    assert!(why.contains("`photos` has no object `a/b`"), "{name}: {why}");
    say("photos", Op::ObjectInfo("a/b".into())).await.unwrap_err();
    assert_eq!(say("photos", Op::Clear).await.unwrap(), Done, "{name}");
    assert!(names(containers, "photos").await.is_empty(), "{name}");
    let differences = differences(containers).await;
    for container in ["photos", "photos", "photos-2"] {
        assert_eq!(say(container, Op::DeleteContainer).await.unwrap(), Done, "{name}");
        assert_eq!(say(container, Op::ContainerExists).await.unwrap(), Exists(false), "{name}");
    }
    conformance_table::passed("wasi:blobstore", name, &differences);
}

/// Records the behaviour in which backends may differ. It leaves objects in the container.
async fn differences(containers: &(impl BlobStore + ?Sized)) -> [&'static str; 2] {
    for number in (0..50).rev() {
        write(containers, &format!("{number:02}"), data(1)).await.unwrap();
    }
    let made = ask(containers, "photos", Op::ContainerInfo).await.unwrap();
    let listed = ask(containers, "photos", Op::ListObjects(None)).await.unwrap();
    let is_sorted = matches!(listed, Objects(names, _) if names.is_sorted());
    [
        if made == Container(0) { "0" } else { "known" },
        if is_sorted { "by name" } else { "not by name" },
    ]
}

async fn ranges(containers: &(impl BlobStore + ?Sized), name: &str) {
    write(containers, "long", data(300_000)).await.unwrap();
    let all = whole(containers, "long").await.unwrap();
    assert_eq!(all.len(), 300_000, "{name}");
    assert!(all.iter().enumerate().all(|(at, byte)| usize::from(*byte) == at % 251), "{name}");
    let info = ask(containers, "photos", Op::ObjectInfo("long".into())).await.unwrap();
    let BlobReply::Object(info) = info else { panic!("{name}: {info:?}") };
    assert_eq!(info.size, 300_000, "{name}");
    // The time is plausible, allowing for a wrong clock.
    assert!((1_700_000_000..10_000_000_000).contains(&info.created_at), "{name}: {info:?}");
    for (range, length) in
        [((0, 0), 1), ((7, 9), 3), ((299_999, u64::MAX), 1), ((300_000, 300_001), 0)]
    {
        let part = read(containers, "long", range).await.unwrap();
        let begin = usize::try_from(range.0).unwrap();
        assert!(part == all[begin..begin + length], "{name}: {range:?}");
    }
    let why = read(containers, "long", (300_001, 300_002)).await.unwrap_err();
    assert!(why.contains("has 300000 bytes"), "{name}: {why}");
    ask(containers, "photos", Op::DeleteObject("long".into())).await.unwrap();
}

async fn copies(containers: &(impl BlobStore + ?Sized), name: &str) {
    let to = |container: &str, object: &str| ObjectId {
        container: container.into(),
        object: object.into(),
    };
    let copy = |object: &str, to| Op::CopyObject { object: object.into(), to };
    let moved = |object: &str, to| Op::MoveObject { object: object.into(), to };
    let ask = async |operation| ask(containers, "photos", operation).await;
    write(containers, "one é", data(1_000)).await.unwrap();
    assert_eq!(ask(copy("one é", to("photos-2", "two"))).await.unwrap(), Done, "{name}");
    assert_eq!(names(containers, "photos-2").await, ["two"], "{name}");
    // An object can also be moved onto itself.
    assert_eq!(ask(moved("one é", to("photos", "one é"))).await.unwrap(), Done, "{name}");
    assert_eq!(ask(moved("one é", to("photos", "1"))).await.unwrap(), Done, "{name}");
    assert_eq!(whole(containers, "1").await.unwrap().len(), 1_000, "{name}");
    whole(containers, "one é").await.unwrap_err();
    for operation in [copy("no", to("photos", "x")), moved("no", to("photos", "no"))] {
        let why = ask(operation).await.unwrap_err();
        assert!(why.contains("no object `no`"), "{name}: {why}");
    }
    let why = ask(copy("1", to("films", "1"))).await.unwrap_err();
    assert!(why.contains("no container `films`"), "{name}: {why}");
    ask(Op::DeleteObject("1".into())).await.unwrap();
}

#[tokio::test]
async fn files_pass_the_blob_store_conformance_suite() {
    let folder = tempfile::tempdir().unwrap();
    let root = folder.path().join("shop/photos");
    conforms(&*containers(&FILES, &root, &Settings::new()), "`files`").await;
    assert_eq!(root.join(".tmp").read_dir().unwrap().count(), 0, "no draft is left behind");
}

#[tokio::test]
async fn containers_in_memory_pass_the_conformance_suite() {
    let mut containers = MemoryContainers::default();
    containers.now = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs();
    conforms(&containers as &dyn Containers, "memory").await;
}

#[tokio::test]
async fn files_in_majority_mode_pass_the_conformance_suite() {
    let folder = tempfile::tempdir().unwrap();
    let replica =
        |name: &str| wattle_node_providers::blobstore::replica(&folder.path().join(name)).unwrap();
    let (replicas, Service::Blobs(containers)) = Majority::start(replica).await else {
        panic!("it serves another contract")
    };
    conforms(&*containers, "`files`, `majority`").await;
    replicas.agrees().await;
}
