//! The guest `chat` in Chromium.

use wattle_tests::browser::{self, Browser};
use wattle_tests::manifest::ManifestText;
use wattle_tests::node::meet;
use wattle_tests::wait::PATIENCE;
use wattle_tests::{TestMesh, Up, requirement};

const LINES: &str = "[...document.querySelectorAll('li')].map((line) => line.textContent)";
const STATUS: &str = "document.querySelector('output')?.value";

async fn say(browser: &mut Browser, text: &str) {
    let script = format!(
        "document.querySelector('input').value = '{text}'; document.querySelector('button').click()"
    );
    browser.value(&script).await;
}

#[tokio::test]
async fn browsers_on_two_nodes_chat_through_an_update() {
    if !requirement::programs("browsers_on_two_nodes_chat_through_an_update", &[browser::PROGRAM]) {
        return;
    }
    let mesh = TestMesh::new().await;
    let [a, mut b] = Up::start_all(["a", "b"].map(|name| mesh.node(name).http())).await;
    meet(&[&a, &b], PATIENCE).await;
    let app = ManifestText::of_example("chat").with("replicas = 1", "replicas = 2");
    a.apply(&app.clone().write(&mesh, "1.toml").await).await.ok();
    b.sees_running("chat/chat", &[&a, &b]).await;
    let (mut kitchen, mut bar) = (Browser::start().await, Browser::start().await);
    for (browser, node, name) in [(&mut kitchen, &a, "kitchen"), (&mut bar, &b, "bar")] {
        browser.open(&format!("http://{}/?name={name}", node.http().await)).await;
        browser.shows(STATUS, format!("Connected as {name}")).await;
    }
    // A reconnection would add lines.
    let lines = [
        "kitchen has joined",
        "bar has joined",
        "kitchen says: <b>soup</b> is ready",
        "bar shouts: coming",
        "kitchen shouts: thanks",
        "bar has left",
    ];
    say(&mut kitchen, "<b>soup</b> is ready").await;
    bar.shows(LINES, &lines[1..3]).await;

    a.apply(&app.with("\"says\"", "\"shouts\"").write(&mesh, "2.toml").await).await.ok();
    say(&mut bar, "coming").await;
    kitchen.shows(LINES, &lines[..4]).await;
    say(&mut kitchen, "thanks").await;
    bar.shows(LINES, &lines[1..5]).await;

    assert!(b.stop(PATIENCE).await.success());
    bar.shows(STATUS, "Reconnecting: the node is stopping").await;
    kitchen.shows(LINES, &lines[..]).await;
    kitchen.picture("chat").await;
    tokio::join!(kitchen.close(), bar.close());
}
