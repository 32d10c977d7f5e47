//! The same operations on a real server of the protocol.

use std::path::Path;
use std::sync::Arc;

use wattle_node_providers::blobstore::Containers;
use wattle_tests::requirement::left_out;
use wattle_tests::servers::garage::{ACCESS_KEY, Garage, SECRET_KEY, program};

use crate::backends::S3;
use crate::blobstore::{conforms, containers, data, names, read, write};

fn containers_of(server: &Garage, more: &[(&str, &str)]) -> Arc<dyn Containers> {
    let endpoint = format!("http://127.0.0.1:{}", server.port);
    let login = [("access_key", ACCESS_KEY), ("secret_key", SECRET_KEY)];
    let place = [("endpoint", endpoint.as_str()), ("region", "garage")];
    let settings = place.iter().chain(&login).chain(more);
    let settings = settings.map(|(name, value)| ((*name).into(), (*value).into())).collect();
    containers(&S3, Path::new("/nowhere"), &settings)
}

#[tokio::test]
async fn garage_passes_the_conformance_suite_with_buckets_and_within_one() {
    let Some(program) = program() else {
        return left_out("blob stores on a real server of S3", "this machine has no garage");
    };
    let folder = tempfile::tempdir().unwrap();
    let server = Garage::start(&program, folder.path()).await;
    let buckets = containers_of(&server, &[]);
    buckets.check().await.unwrap();
    conforms(&*buckets, "`s3`: Garage, a bucket for each container").await;

    let shared = containers_of(&server, &[("bucket", "shop")]);
    assert!(shared.check().await.unwrap_err().to_string().contains("NoSuchBucket"));
    server.admin("bucket create shop");
    server.admin("bucket allow --read --write shop --key shop");
    conforms(&*shared, "`s3`: Garage, all in one bucket").await;

    let size = super::PART * 2 + 1;
    shared.create("photos").await.unwrap();
    write(&*shared, "long", data(size)).await.unwrap();
    let end = read(&*shared, "long", (size as u64 - 3, u64::MAX)).await.unwrap();
    assert_eq!(end, [size - 3, size - 2, size - 1].map(|at| (at % 251) as u8));
    let why =
        containers_of(&server, &[("secret_key", "other")]).check().await.unwrap_err().to_string();
    assert!(why.contains("signature") && !why.contains("other"), "{why}");
    let why =
        containers_of(&server, &[("access_key", "GK0")]).check().await.unwrap_err().to_string();
    assert!(why.contains("No such key"), "{why}");

    // The right to write is needed after a write, or if the key has had it. Checking it creates nothing.
    let [idle, reader] = [(); 2].map(|()| containers_of(&server, &[("bucket", "shop")]));
    shared.check().await.unwrap();
    idle.check().await.unwrap();
    assert_eq!(names(&*shared, "photos").await, ["long"]);
    assert_eq!(idle.created_at("wattle").await.unwrap(), None);
    server.admin("bucket deny --write shop --key shop");
    reader.check().await.unwrap();
    reader.check().await.unwrap();
    write(&*reader, "new", data(1)).await.unwrap_err();
    for containers in [&shared, &idle, &reader] {
        let why = containers.check().await.unwrap_err().to_string();
        assert!(why.contains("may not write to the bucket `shop`"), "{why}");
    }
    server.admin("bucket allow --write shop --key shop");
    shared.check().await.unwrap();
}
