use std::path::Path;
use std::time::Instant;

use super::super::test_server::TestServer;
use super::server::{self, ACCESS_KEY, Kept, REGION, SECRET_KEY};
use super::*;
use crate::providers::backends::blob_conformance::{
    conforms, containers, data, names, read, write,
};

/// The containers on `server`, with more settings.
fn opened(server: &TestServer<Kept>, more: &[(&str, &str)]) -> Arc<dyn Containers> {
    let settings = [
        ("endpoint", server.url.as_str()),
        ("region", REGION),
        ("access_key", ACCESS_KEY),
        ("secret_key", SECRET_KEY),
    ];
    let settings = settings.iter().chain(more);
    let settings = settings.map(|(name, value)| ((*name).into(), (*value).into())).collect();
    containers(&KIND, Path::new("/nowhere"), &settings)
}

#[tokio::test]
async fn s3_answers_as_every_blob_store_does_with_buckets_and_within_one() {
    let server = server::start().await;
    conforms(&*opened(&server, &[]), "`s3`: a mock, a bucket for each container").await;
    assert!(server.kept.lock().unwrap().buckets.is_empty(), "they were made and are gone");

    let shared = opened(&server, &[("bucket", "shop")]);
    assert!(shared.check().await.unwrap_err().contains("NoSuchBucket"));
    server.kept.lock().unwrap().buckets.insert("shop".into(), Default::default());
    shared.check().await.unwrap();
    conforms(&*shared, "`s3`: a mock, all in one bucket").await;
    assert!(server.kept.lock().unwrap().buckets["shop"].is_empty());
}

#[tokio::test]
async fn what_others_have_written_is_there_but_for_names_that_lead_elsewhere() {
    let server = server::start().await;
    let keys = ["photos/a", "photos/../bills/b", "photos/", "bills/b"];
    let objects = keys.map(|key| (key.to_owned(), Bytes::from("x")));
    server.kept.lock().unwrap().buckets.insert("shop".into(), objects.into());
    let containers = opened(&server, &[("bucket", "shop")]);
    assert_eq!(names(&*containers, "photos").await, ["a"]);
    containers.clear("photos").await.unwrap();
    assert_eq!(server.kept.lock().unwrap().buckets["shop"].len(), 3);
}

#[tokio::test]
async fn a_long_object_goes_in_parts_which_are_gone_when_it_breaks_off() {
    let server = server::start().await;
    let containers = opened(&server, &[]);
    containers.create("photos").await.unwrap();
    for size in [upload::PART, upload::PART * 2 + 1] {
        // The first request finds the server busy.
        server.kept.lock().unwrap().busy = 1;
        write(&*containers, "long", data(size)).await.unwrap();
        assert_eq!(server.kept.lock().unwrap().buckets["photos"]["long"].len(), size);
        let end = size as u64 - 3;
        assert_eq!(read(&*containers, "long", (end, u64::MAX)).await.unwrap().len(), 3);
    }
    let gone = stream::iter([Err("the component is gone".to_owned())]);
    write(&*containers, "other", data(upload::PART * 2).chain(gone).boxed()).await.unwrap_err();
    let begun = Instant::now();
    while !server.kept.lock().unwrap().uploads.is_empty() {
        assert!(begun.elapsed().as_secs() < 10, "the parts stay");
        tokio::task::yield_now().await;
    }
    assert_eq!(names(&*containers, "photos").await, ["long"]);
}

#[tokio::test]
async fn wrong_keys_are_told_when_the_provider_is_declared() {
    let server = server::start().await;
    opened(&server, &[]).check().await.unwrap();
    let why = opened(&server, &[("secret_key", "other")]).check().await.unwrap_err();
    assert!(why.contains("SignatureDoesNotMatch") && !why.contains("other"), "{why}");
}
