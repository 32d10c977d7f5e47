//! The number of replicas follows the load: none without calls, and one more when the running ones are saturated.

use wattle_tests::http::{HttpConnection, Pieces, get};
use wattle_tests::manifest::ManifestText;
use wattle_tests::node::meet;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, Up};

const MANIFEST: &str = r#"app = "site"

[component.streamer]
wasm = "streamer.wasm"
replicas = "0..2"
scaling = { cooldown = "1s" }
spread = "name"
limits = { concurrency = 1 }

[[http]]
component = "streamer"
"#;

#[tokio::test]
async fn replicas_come_with_the_load_and_the_first_request_wakes_a_component() {
    let mesh = TestMesh::new().await;
    let [near, far] = Up::start_all([mesh.node("near").http(), mesh.node("far").http()]).await;
    meet(&[&near, &far], PATIENCE).await;
    near.apply(&ManifestText::new(MANIFEST).write(&mesh, "app.toml").await).await.ok();
    near.sees_running("site/streamer", &[]).await;
    far.sees_running("site/streamer", &[]).await;
    eventually("the reason is known", PATIENCE, async || {
        let why = near.verb(["why", "site/streamer"]).await.ok();
        holds(why.contains("runs on 0 of 0..2 nodes; nobody calls it"), why)
    })
    .await;

    // One of the two starts it; the other one, at least, is a gateway that has to ask for that.
    let (near_http, far_http) = (near.http().await, far.http().await);
    let (one, other) =
        tokio::join!(get(near_http, "a", "/bytes/3"), get(far_http, "a", "/events/0"));
    assert!(one.status == 200 || other.status == 200, "{one:?} {other:?}");
    for answer in [one, other] {
        // It handles one request at a time.
        let refused = (503, Some("overloaded"));
        let got = (answer.status, answer.error.as_deref());
        assert!(got == (200, None) || got == refused, "{answer:?}");
    }

    // A request that goes on for as long as its body does.
    let (body, pieces) = Pieces::new();
    body.send("x".into()).await.unwrap();
    let mut connection = HttpConnection::open(near_http).await;
    let response = connection.send("POST", "a", "/", pieces).await;
    assert_eq!(response.status(), 200);
    let replicas = async |wanted: std::ops::RangeInclusive<usize>| {
        eventually(&format!("it runs on {wanted:?} nodes"), PATIENCE, async || {
            // Requests with idle bodies time out.
            let _ = body.try_send("x".into());
            let apps = near.apps().await;
            let running = apps.component("site/streamer").unwrap().running.len();
            holds(wanted.contains(&running), apps)
        })
        .await;
    };
    replicas(2..=2).await;
    let table = near.verb(["apps"]).await.ok();
    assert!(table.contains("2 of 0..2, busy "), "{table}");
    // Whichever node is full, the other one answers.
    eventually("there is room again", PATIENCE, async || {
        let answer = get(near_http, "a", "/bytes/3").await;
        holds(answer.status == 200, answer)
    })
    .await;

    drop(response);
    drop(connection);
    replicas(0..=1).await;
}
