//! A member that an each-side store does not select.

use wattle_contracts::call::{Encoding, ErrorKind, Source};
use wattle_tests::TestMesh;
use wattle_tests::manifest::ManifestText;

use crate::liar::Liar;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_without_the_labels_of_an_each_side_store_exchanges_no_data() {
    const STORE: &str = "counter/counts";
    let mesh = TestMesh::new().await;
    let node = mesh.node("till").label("role", "till").start().await;
    let store = "[provider.counts]\nreplicas = \"all\"\nduring_partition = \"each-side\"\non = { role = \"till\" }";
    let app = ManifestText::of_example("counter").with("[provider.counts]", store);
    node.apply(&app.write(&mesh, "app.toml").await).await.ok();
    let liar = Liar::join(&mesh, "liar", &node).await;
    liar.knows(&node, 1).await;
    let ask = async |request: &[u8]| {
        let (source, route) =
            (Source::Component(STORE.parse().unwrap()), (STORE, "wattle:node/each-side", "merge"));
        liar.call(&node, source, route, Encoding::Message, request.to_vec(), None).await
    };
    let (status, greeting, pull) = ([0], [2, 0, 0, 0], [3, 0, 100, 0]);
    ask(&status).await.unwrap();
    for request in [&greeting[..], &pull] {
        assert_eq!(ask(request).await.unwrap_err().kind, ErrorKind::NotAllowed);
    }
}
