//! The S3 backend against a mock server.

mod garage;
mod server;

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream;
use wattle_contracts::provider::ObjectId;
use wattle_node_providers::blobstore::Containers;
use wattle_tests::authority::TestAuthority;
use wattle_tests::wait::{PATIENCE, eventually, holds};

use self::server::{ACCESS_KEY, Kept, REGION, SECRET_KEY};
use crate::backends::S3;
use crate::blobstore::{conforms, containers, data, names, read, write};
use crate::test_server::TestServer;

/// The size of a part of the backend's multipart uploads.
const PART: usize = 8 << 20;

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
    containers(&S3, Path::new("/nowhere"), &settings)
}

#[tokio::test]
async fn s3_passes_the_conformance_suite_with_buckets_and_within_one() {
    let server = server::start().await;
    conforms(&*opened(&server, &[]), "`s3`: a mock, a bucket for each container").await;
    assert!(server.kept.lock().unwrap().buckets.is_empty(), "they were made and are gone");

    let shared = opened(&server, &[("bucket", "shop")]);
    assert!(shared.check().await.unwrap_err().to_string().contains("NoSuchBucket"));
    server.kept.lock().unwrap().buckets.insert("shop".into(), Default::default());
    shared.check().await.unwrap();
    conforms(&*shared, "`s3`: a mock, all in one bucket").await;
    assert!(server.kept.lock().unwrap().buckets["shop"].is_empty());
}

#[tokio::test]
async fn objects_of_other_programs_are_listed_completely_or_not_at_all() {
    let server = server::start().await;
    let containers = opened(&server, &[("bucket", "shop")]);
    let store = |other: &str| {
        let keys = ["photos/a", other, "photos/", "bills/b"];
        let objects = keys.map(|key| (key.to_owned(), Bytes::from("x")));
        server.kept.lock().unwrap().buckets.insert("shop".into(), objects.into());
    };
    for key in ["photos/../bills/b", "photos/a\nb", &format!("photos/{}", "x".repeat(961))] {
        store(key);
        let why = containers.list("photos", None).await.unwrap_err().to_string();
        assert!(why.contains("can't list `photos` completely"), "{why}");
        containers.clear("photos").await.unwrap_err();
        assert_eq!(server.kept.lock().unwrap().buckets["shop"].len(), 4);
    }
    store("photos/b <&+> %41");
    assert_eq!(names(&*containers, "photos").await, ["a", "b <&+> %41"]);
    containers.clear("photos").await.unwrap();
    assert_eq!(server.kept.lock().unwrap().buckets["shop"].len(), 2);
}

#[tokio::test]
async fn a_long_object_is_uploaded_in_parts_which_are_removed_on_failure() {
    let server = server::start().await;
    let containers = opened(&server, &[]);
    containers.create("photos").await.unwrap();
    for size in [PART, PART * 2 + 1] {
        // The first request finds the server busy.
        server.kept.lock().unwrap().busy = 1;
        write(&*containers, "long", data(size)).await.unwrap();
        assert_eq!(server.kept.lock().unwrap().buckets["photos"]["long"].len(), size);
        let end = size as u64 - 3;
        assert_eq!(read(&*containers, "long", (end, u64::MAX)).await.unwrap().len(), 3);
    }
    let gone = stream::iter([Err("the component is gone".to_owned())]);
    write(&*containers, "other", data(PART * 2).chain(gone).boxed()).await.unwrap_err();
    eventually("the parts are removed", PATIENCE, async || {
        let uploads = server.kept.lock().unwrap().uploads.len();
        holds(uploads == 0, uploads)
    })
    .await;
    assert_eq!(names(&*containers, "photos").await, ["long"]);
}

#[tokio::test]
async fn wrong_keys_are_reported_when_the_provider_is_declared() {
    let server = server::start().await;
    opened(&server, &[]).check().await.unwrap();
    let why = opened(&server, &[("secret_key", "other")]).check().await.unwrap_err().to_string();
    assert!(why.contains("SignatureDoesNotMatch") && !why.contains("other"), "{why}");
}

/// A server with the object `a` in the container `photos` of the bucket `shop`.
async fn with_one_object() -> (TestServer<Kept>, Arc<dyn Containers>) {
    let server = server::start().await;
    let objects = [("photos/a".to_owned(), Bytes::from("abc"))];
    server.kept.lock().unwrap().buckets.insert("shop".into(), objects.into());
    let containers = opened(&server, &[("bucket", "shop")]);
    containers.create("photos").await.unwrap();
    (server, containers)
}

fn script(server: &TestServer<Kept>, responses: &[(u16, &str)]) {
    let responses = responses.iter().map(|(status, text)| (*status, (*text).to_owned()));
    server.kept.lock().unwrap().scripted = responses.collect();
}

const ERROR: &str = "<Error><Code>InternalError</Code><Message>Try again.</Message></Error>";
const LISTING: &str = "<ListBucketResult xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\">";

#[tokio::test]
async fn an_incomplete_listing_fails() {
    let (server, containers) = with_one_object().await;
    let page = |content: &str| format!("{LISTING}{content}</ListBucketResult>");
    let token = "<IsTruncated>true</IsTruncated><NextContinuationToken>t</NextContinuationToken>";
    for (body, reason) in [
        (ERROR.to_owned(), "InternalError: Try again."),
        (String::new(), "no complete"),
        (format!("{LISTING}<Contents><Key>photos/a</Key></Contents>"), "no complete"),
        (page("<IsTruncated>true</IsTruncated>"), "continuation_token"),
        (page(token), "repeats its continuation token"),
        (page("<Contents><Key>photos%2Fa</Key></Contents>"), "without the requested prefix"),
    ] {
        script(&server, &[(200, &body)]);
        let why = containers.list("photos", Some("t".into())).await.unwrap_err().to_string();
        assert!(why.contains(reason), "{body}: {why}");
    }

    // An empty first page does not mean that the container is missing.
    server.kept.lock().unwrap().buckets.get_mut("shop").unwrap().remove("photos/");
    script(&server, &[(200, &page(&token.replace(">t<", ">a<")))]);
    assert_eq!(containers.created_at("photos").await.unwrap(), Some(0));
}

#[tokio::test]
async fn the_status_200_alone_is_not_success() {
    let (server, containers) = with_one_object().await;
    let to = ObjectId { container: "photos".into(), object: "b".into() };
    for (body, reason) in [(ERROR, "Try again."), ("  ", "no complete")] {
        script(&server, &[(200, body)]);
        let why = containers.copy("photos", "a", &to).await.unwrap_err().to_string();
        assert!(why.contains(reason), "{why}");
    }
    script(&server, &[(200, "abc")]);
    let why = read(&*containers, "a", (1, 1)).await.unwrap_err();
    assert!(why.contains("ignored the requested range"), "{why}");

    // A web server at the wrong address is not a server without buckets.
    script(&server, &[(404, "<html>Not found</html>")]);
    assert!(opened(&server, &[]).check().await.unwrap_err().to_string().contains("404"));
}

#[tokio::test]
async fn a_write_whose_outcome_is_unknown_is_not_repeated_and_a_read_is() {
    let (server, containers) = with_one_object().await;
    script(&server, &[(504, "")]);
    let why = write(&*containers, "a", data(1)).await.unwrap_err();
    assert!(why.contains("may or may not"), "{why}");
    script(&server, &[(504, "")]);
    assert_eq!(read(&*containers, "a", (0, u64::MAX)).await.unwrap(), b"abc");
    script(&server, &[(503, ""), (500, ERROR)]);
    write(&*containers, "a", data(1)).await.unwrap();
}

#[tokio::test]
async fn a_session_token_and_a_client_certificate_log_in() {
    let authority = TestAuthority::new();
    let server = TestServer::start_with(Some(authority.acceptor()), server::answer).await;
    server.kept.lock().unwrap().token = Some("FwoG/+token==");
    let all = [&authority.settings()[..], &[("session_token", "FwoG/+token==")]].concat();
    let containers = opened(&server, &all);
    containers.create("photos").await.unwrap();
    write(&*containers, "a", data(3)).await.unwrap();
    containers.check().await.unwrap();
    let check = async |settings: &[(&str, &str)]| {
        opened(&server, settings).check().await.unwrap_err().to_string()
    };
    let (no_token, no_certificate, no_authority) =
        tokio::join!(check(&all[..3]), check(&all[..1]), check(&all[1..]));
    assert!(no_token.contains("InvalidToken"), "{no_token}");
    assert!(!no_certificate.contains("InvalidToken"), "{no_certificate}");
    assert!(no_authority.contains("UnknownIssuer"), "{no_authority}");
}
