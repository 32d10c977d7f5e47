//! The dashboard (`wattle ui`), in a browser.

use serde_json::json;
use wattle_tests::browser::{self, Browser};
use wattle_tests::http::get;
use wattle_tests::manifest::ManifestText;
use wattle_tests::node::meet;
use wattle_tests::ui::Ui;
use wattle_tests::wait::PATIENCE;
use wattle_tests::wire::Wires;
use wattle_tests::{TestMesh, Up, requirement};

const MANIFEST: &str = r#"app = "bad"

[component.misbehave]
wasm = "misbehave.wasm"
on = { name = "far" }
"#;

/// Runs a script if it is interpreted as markup.
const MARKUP: &str = "<img src=x onerror=document.body.remove()>";

#[tokio::test]
async fn the_dashboard_shows_the_state_of_the_mesh_and_escapes_foreign_text() {
    let mesh = TestMesh::new().await;
    let near = mesh.node("near").label("note", MARKUP).args(["--name", "near"]);
    let far = mesh.node("far").args(["--name", "far"]);
    let [near, far] = Up::start_all([near, far]).await;
    meet(&[&near, &far], PATIENCE).await;
    let manifest = ManifestText::new(MANIFEST).write(&mesh, "app.toml").await;
    near.run(&manifest, "bad/misbehave", &far).await;
    near.call("bad/misbehave", "panic", &json!(MARKUP).to_string()).await.unwrap_err();

    let mut ui = Ui::start(&near);
    let link = ui.link().await;
    let (page, _) = link.split_once('#').unwrap();
    let address = page.trim_start_matches("http://").trim_end_matches('/');

    // Requests without the link, and from host names rebound to this address.
    let at = address.parse().unwrap();
    assert_eq!(get(at, address, "/summary").await.status, 401);
    assert_eq!(get(at, "evil.example", "/").await.status, 421);

    if requirement::programs("the page in a browser", &[browser::PROGRAM]) {
        look(&link, page, near.id()).await;
        // The link has been used.
        let next = ui.link().await;
        assert!(next.contains(page) && !next.contains(&link), "{next}");
    }

    ui.stop().await;
}

async fn look(link: &str, page: &str, near: &str) {
    let mut browser = Browser::start().await;
    browser.look(1200, "light").await;
    browser.open(link).await;
    browser.shows("document.querySelector('h1.good')?.textContent", "The app bad serves.").await;
    browser.shows("document.querySelectorAll('.map .node:not(.away)').length", 2).await;
    let light = browser.value("getComputedStyle(document.body).backgroundColor").await;
    browser.picture("light").await;
    browser.look(1200, "dark").await;
    browser.picture("dark").await;
    browser.look(360, "dark").await;
    browser.shows("document.documentElement.scrollWidth <= innerWidth", true).await;
    browser.picture("phone").await;
    assert_ne!(browser.value("getComputedStyle(document.body).backgroundColor").await, light);

    let node = format!("#/nodes/{near}");
    for (place, shown) in [
        (node.as_str(), ".facts"),
        ("#/logs/bad", ".log"),
        ("#/apps/bad", ".commands"),
        ("#/messages", "h1 + .quiet"),
        ("#/audit", "tbody"),
        ("#/nodes", "tbody"),
    ] {
        let expected = match place {
            "#/apps/bad" => "wattle app rm bad --data",
            "#/messages" => "Durable messages",
            "#/audit" => "started",
            _ => MARKUP,
        };
        browser.value(&format!("location.hash = {}", json!(place))).await;
        let is_shown =
            format!("document.querySelector('{shown}')?.textContent.includes({})", json!(expected));
        browser.shows(&is_shown, true).await;
        // Nothing of it became an element, and nothing is wider than the screen.
        browser.shows("document.querySelectorAll('img, script:not([src])').length", 0).await;
        browser.shows("document.documentElement.scrollWidth <= innerWidth", true).await;
    }
    // The call from one node to the other.
    browser.value(&format!("location.hash = {}", json!(node))).await;
    let calls = "[...document.querySelectorAll('tbody tr')].some((row) => row.textContent.startsWith('nearfar'))";
    browser.shows(calls, true).await;
    browser.value("history.back()").await;
    browser.shows("document.querySelector('h1').textContent", "Nodes").await;

    let elsewhere = browser.requests().iter().filter(|url| !url.starts_with(page));
    assert_eq!(elsewhere.collect::<Vec<_>>(), Vec::<&String>::new());
    browser.close().await;
}

#[tokio::test]
async fn the_dashboard_of_a_partitioned_node_shows_the_partition_and_fits_large_meshes() {
    let test = "the_dashboard_of_a_partitioned_node_shows_the_partition_and_fits_large_meshes";
    if !requirement::programs(test, &[browser::PROGRAM]) {
        return;
    }
    let (mesh, network) = (TestMesh::new().await, Wires::default());
    let wires = [network.string().await, network.string().await, network.string().await];
    let node = |name: &str, wire| mesh.node(name).behind(wire).args(["--name", name]);
    let nodes = [node("ship", &wires[0]), node("port", &wires[1]), node("office", &wires[2])];
    let [ship, port, office] = Up::start_all(nodes).await;
    meet(&[&ship, &port, &office], PATIENCE).await;
    let (mut ui, mut browser) = (Ui::start(&ship), Browser::start().await);
    browser.look(1200, "light").await;
    browser.open(&ui.link().await).await;
    let count = |what: &str| format!("document.querySelectorAll('{what}').length");
    browser.shows(&count(".map .node:not(.away)"), 3).await;

    network.cut_off(&wires[0]);
    browser.shows(&count(".map .node:not(.away)"), 1).await;
    browser.shows("document.body.textContent.includes(\"port can't be reached\")", true).await;
    browser.picture("cut").await;
    network.heal();
    browser.shows(&count(".map .node:not(.away)"), 3).await;

    browser.pretend_many_nodes().await;
    browser.shows("document.documentElement.scrollWidth <= innerWidth", true).await;
    browser.picture("200-nodes").await;

    // Many sites are a list, with the troubled ones first.
    browser.pretend_many_sites().await;
    browser.shows(&count(".map, img"), 0).await;
    let rows = "[...document.querySelectorAll('.sites tbody tr')].slice(0, 5)\
                .map((row) => `${row.cells[0].textContent} ${row.querySelector('.state').lastChild.data}`)";
    let warning = |site: &str| format!("{site} serving, with a warning");
    let first = json!([
        "shop-87 failing",
        "shop-42 no contact",
        warning("shop-9"),
        warning("shop-63"),
        "hq (here) serving"
    ]);
    browser.shows(rows, first).await;
    browser.picture("100-sites").await;
    browser.look(360, "dark").await;
    browser.value("location.hash = '#/?filter=no contact'").await;
    browser.shows(rows, json!(["shop-42 no contact"])).await;
    browser.shows("document.documentElement.scrollWidth <= innerWidth", true).await;
    browser.close().await;
    ui.stop().await;
}
