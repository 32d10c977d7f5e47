//! The dashboard (`wattle ui`), in a browser.

use std::time::Duration;

use serde_json::{Value, json};
use wattle_tests::browser::{self, Browser};
use wattle_tests::http::get;
use wattle_tests::manifest::ManifestText;
use wattle_tests::node::meet;
use wattle_tests::ui::Ui;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::wire::Wires;
use wattle_tests::{TestMesh, Up, requirement};

/// The time for which a site must be silent before that problem has begun.
const SILENCE_HOLD: Duration = Duration::from_secs(20);

const MANIFEST: &str = r#"app = "bad"

[component.misbehave]
wasm = "misbehave.wasm"
on = { name = "far" }
"#;

const SHOP: &str = r#"app = "shop"

[component.counter]
wasm = "counter.wasm"
on = { cell = "north" }
per = "cell"
config = { bucket = "visits" }
uses = ["counts"]

[provider.counts]
contract = "wasi:keyvalue"
on = { cell = "north" }
per = "cell"
history = { on = { cell = "hq" } }
"#;

/// Whether no foreign text became an element, and nothing is wider than the screen.
const IS_SOUND: &str = "document.querySelectorAll('img, script:not([src])').length === 0 \
                        && document.documentElement.scrollWidth <= screen.width";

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
        browser.shows(IS_SOUND, true).await;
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

    look_at_many_sites(&mut browser).await;
    browser.close().await;
    ui.stop().await;
}

async fn look_at_many_sites(browser: &mut Browser) {
    browser.pretend_many_sites().await;
    let worst_first = json!([
        "chain/till fails at shop-87",
        "no contact with shop-901 and 99 more like it",
        format!("chain has a failed update at {MARKUP}"),
    ]);
    browser.shows(&texts("h1 + p + .problems .sentence"), worst_first).await;
    let copied = "document.querySelector('.problems button').dataset.copy";
    browser.shows(copied, "wattle status chain --site 'line=a; b' --data '/a b'").await;
    let rollout =
        json!(["1 site: München", "100 sites: shop-901", "shop-1", "\"0 2 * * *\" for 3h"]);
    let firsts = format!("{}.map((text) => text.split(',')[0])", texts(".rollout dd"));
    browser.shows(&firsts, rollout).await;
    browser.shows("document.body.textContent.includes('a raw error')", false).await;
    browser.picture("1000-sites").await;

    browser.look(390, "dark").await;
    browser.shows(IS_SOUND, true).await;
    let targets = "[...document.querySelectorAll('button, input, nav a, .links a')]";
    browser.shows(&format!("{targets}.every((one) => one.offsetHeight >= 44)"), true).await;

    browser.value("location.hash = '#/sites'").await;
    let first = format!("{}.slice(0, 3)", texts(".sites tbody th"));
    browser.shows(&first, json!(["shop-87", "shop-901", "shop-902"])).await;
    browser.shows(IS_SOUND, true).await;

    // The error is on the site's page, folded.
    browser.value("location.hash = '#/sites/shop-87'").await;
    let error = json!([format!("a raw error: {MARKUP}")]);
    browser.shows(&texts("[aria-label=Apps] details:not([open]) code"), error).await;
    browser.shows(IS_SOUND, true).await;

    for (words, kind, found) in [
        ("munchen", "Sites", "München"),
        ("till-2 shop-1000", "Machines", "till-2 (shop-1000)"),
        ("chain", "Apps", "chain"),
        ("app-failing", "Problems", "chain/till fails at shop-87"),
    ] {
        browser.value(&format!("location.hash = '#/search?q={words}'")).await;
        let results = texts(&format!("[aria-label={kind}] :is(tbody th, .sentence)"));
        browser.shows(&results, json!([found])).await;
        browser.shows(IS_SOUND, true).await;
    }
}

#[tokio::test]
async fn a_site_has_a_page_and_only_that_page_asks_over_its_metered_line() {
    let test = "a_site_has_a_page_and_only_that_page_asks_over_its_metered_line";
    if !requirement::programs(test, &[browser::PROGRAM]) {
        return;
    }
    let mesh = TestMesh::new().await;
    let office = mesh.node("office").label("cell", "hq").args(["--name", "office"]);
    let till = mesh.node("till").label("cell", "north").args(["--name", "till", "--metered"]);
    let [office, mut till] = Up::start_all([office, till]).await;
    meet(&[&office, &till], PATIENCE).await;
    let manifest = ManifestText::new(SHOP).write(&mesh, "app.toml").await;
    office
        .verb(["site", "set", "north", &format!("greeting={MARKUP}"), "--allow-unknown"])
        .await
        .ok();
    office.run(&manifest, "shop/counter", &till).await;
    // The site's page shows the stores as they were when it was opened, for half a minute.
    eventually("the office has tried to restore the history", PATIENCE, async || {
        let history = office.verb(["store", "history", "shop/counts", "--site", "north"]).await;
        holds(history.stdout.contains("trial restore passed"), history)
    })
    .await;

    let mut ui = Ui::start(&office);
    let mut browser = Browser::start().await;
    browser.look(390, "light").await;
    browser.open(&ui.link().await).await;
    browser.shows(&texts("h1.good"), json!(["The app shop serves."])).await;
    let is_about_site = |url: &String| url.contains("/site/");
    assert!(!browser.requests().iter().any(is_about_site));

    // To the site's page by keyboard alone, typed faster than the browser draws.
    browser.hold_frames().await;
    for key in ["/", "n", "o", "r", "Enter"] {
        browser.press(key).await;
    }
    browser.release_frames().await;
    browser.shows(&texts("h1"), json!(["Search"])).await;
    browser
        .shows("location.hash + ' ' + document.activeElement.hash", "#/search?q=nor #/sites/north")
        .await;
    browser.press("Enter").await;
    browser.shows("location.hash", "#/sites/north").await;

    let has = |section: &str, text: &str| {
        format!(
            "document.querySelector('[aria-label={section}]')?.textContent.includes({})",
            json!(text)
        )
    };
    for (section, text) in [
        ("Apps", "serving"),
        ("Machines", env!("CARGO_PKG_VERSION")),
        ("Machines", "iB free"),
        ("Values", MARKUP),
        ("Stores", "shop/counts"),
        ("Stores", "on office; trial restore passed"),
        ("Backlog", "No message waits there"),
        ("Timeline", "Version 1 of shop was declared"),
        ("Timeline", "Audit log: admitted till"),
    ] {
        browser.shows(&has(section, text), true).await;
    }
    browser.shows(IS_SOUND, true).await;
    assert!(browser.requests().iter().any(is_about_site));
    browser.picture("site").await;

    till.kill();
    browser
        .shows_within(PATIENCE + SILENCE_HOLD, &has("Timeline", "Began: no contact with"), true)
        .await;
    browser.value("location.hash = '#/'").await;
    browser.shows(&texts("h1.unknown"), json!(["No contact with north."])).await;
    browser.shows(&texts(".problems .sentence"), json!(["no contact with north"])).await;

    office.verb(["alert", "silence", "site-silent/north", "--until", "2100-01-01"]).await.ok();
    browser.shows(&texts("h1.silenced ~ .problems .state"), json!(["–silenced"])).await;

    till.restart().await;
    browser.shows("document.querySelectorAll('h1.good').length", 1).await;
    browser.close().await;
    ui.stop().await;
}

/// An expression for the texts of the elements that `selector` matches.
fn texts(selector: &str) -> String {
    format!(
        "[...document.querySelectorAll({})].map((one) => one.textContent)",
        Value::from(selector)
    )
}
