//! Updates site by site: a pilot, `--only`, a site without contact, a rollback at one site, and maintenance windows.

use std::ffi::OsStr;
use std::time::{SystemTime, UNIX_EPOCH};

use wattle_tests::http::served;
use wattle_tests::manifest::ManifestText;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, TestNode, Up};

/// The counter in each shop. It may only use the bucket `visits`, and responds with 503 otherwise.
fn counter(version: u32, bucket: &str) -> ManifestText {
    let per = "on = { role = \"till\" }\nper = \"cell\"";
    ManifestText::of_example("counter")
        .with(
            "{ bucket = \"visits\" }",
            &format!("{{ bucket = {bucket}, version = \"{version}\" }}"),
        )
        .with("[component.counter]", &format!("[component.counter]\n{per}"))
        .with("[provider.counts]", &format!("[provider.counts]\n{per}"))
        .with("to = \"counts\"", "to = \"counts\"\nbuckets = [\"visits\"]")
        .and("\n[update]\nprobe = \"/peek\"\nfirst = { cell = \"north\" }\n")
}

/// Waits until the update has these states at the sites, which are sorted by name. A site without contact has a `?`.
async fn reaches(office: &TestNode, states: &str) {
    eventually(&format!("the sites are {states}"), PATIENCE, async || {
        let apps = office.api("/v1/apps").await;
        let sites = apps["apps"][0]["update"]["sites"]["sites"].as_array().cloned();
        let state = |site: &serde_json::Value| {
            let mark = if site["reachable"] == true { "" } else { "?" };
            format!("{}{mark}", site["state"].as_str().unwrap())
        };
        let seen = sites.iter().flatten().map(state).collect::<Vec<_>>().join(" ");
        holds(seen == states, apps["apps"][0]["update"].to_string())
    })
    .await;
}

/// The versions that run at `site`, once `node` reports any. Other sites are listed too while they have no contact.
async fn versions_at(node: &TestNode, site: &str) -> Vec<serde_json::Value> {
    eventually("the site reports a version", PATIENCE, async || {
        let apps = node.api("/v1/apps").await;
        let mut sites = apps["apps"][0]["health"]["sites"].as_array().into_iter().flatten();
        let found = sites.find(|one| one["name"] == site);
        let versions = found.and_then(|one| one["versions"].as_array().cloned());
        versions.filter(|all| !all.is_empty()).ok_or_else(|| apps.to_string())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_site_proves_a_version_after_the_pilot_and_rolls_back_to_its_own() {
    let mesh = TestMesh::new().await;
    let office = mesh.node("office").label("cell", "hq").start().await;
    let first = counter(1, "\"visits\"").write(&mesh, "1.toml").await;
    let said = office.apply(&first).await.ok();
    assert!(
        said.starts_with("declared") && said.contains("waits for nodes with role=till"),
        "{said}"
    );

    let till = |cell, bucket| {
        mesh.node(cell).label("cell", cell).label("role", "till").label("bucket", bucket).http()
    };
    let [_north, mut south] =
        Up::start_all([till("north", "visits"), till("south", "others")]).await;
    reaches(&office, "done done").await;

    assert!(south.stop(PATIENCE).await.success());
    reaches(&office, "done done?").await;
    let second = counter(2, "\"visits\"").write(&mesh, "2.toml").await;
    let only =
        |site| [OsStr::new("apply"), second.as_os_str(), OsStr::new("--only"), OsStr::new(site)];
    assert!(office.verb(only("cell=west")).await.refused().contains("cell=west"));
    let absent_pilot = counter(2, "\"visits\"").with("cell = \"north\"", "cell = \"west\"");
    absent_pilot.write(&mesh, "absent.toml").await;
    assert!(mesh.run(&office, "apply absent.toml --pause").await.refused().contains("cell=west"));
    let said = office.verb(only("cell=north")).await.ok();
    assert!(said.contains("1 of 2 sites keep their version"), "{said}");
    let said = office.apply(&second).await.ok();
    assert!(said.contains("south: no contact") && said.contains("takes version 2 when"), "{said}");

    // The third version works only where the label names the granted bucket.
    let third = counter(3, "{ from_label = \"bucket\" }").write(&mesh, "3.toml").await;
    office.apply(&third).await.ok();
    south.restart().await;
    reaches(&office, "done went-back").await;
    south.kill();
    south.restart().await;
    served(south.http().await, "a", "/tea").await;
    let status = office.verb(["history", "counter"]).await.ok();
    assert!(status.contains("version 3, current at some sites only"), "{status}");
    assert_eq!(versions_at(&south, "south").await, [1]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_site_switches_only_in_its_own_window_or_when_it_is_told_to() {
    let mesh = TestMesh::new().await;
    let office = mesh.node("office").label("cell", "hq").start().await;
    let till = |cell| mesh.node(cell).label("cell", cell).label("role", "till").http();
    let [_north, mut south] = Up::start_all([till("north"), till("south")]).await;

    // The window has just opened in UTC, which north uses. It opens in Honolulu ten hours later.
    let hour = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs() / 3600 % 24;
    let window = format!("window = {{ cron = \"0 {hour} * * *\", for = \"3h\" }}\n");
    let version = async |number: u32| {
        let manifest = counter(number, "\"visits\"").and(&window);
        manifest.write(&mesh, &format!("{number}.toml")).await
    };
    let first = version(1).await;
    office.apply(&first).await.ok();
    reaches(&office, "done done").await;
    office.verb(["site", "set", "south", "zone=Pacific/Honolulu"]).await.ok();
    eventually("south has its time zone", PATIENCE, async || {
        let sites = south.api("/v1/sites").await.to_string();
        holds(sites.contains("Honolulu"), sites)
    })
    .await;

    let second = version(2).await;
    let time = format!("{hour:02}:00 Pacific/Honolulu");
    let said = office.apply(&second).await.ok();
    assert!(said.starts_with("declared") && said.contains(&time), "{said}");
    reaches(&office, "done scheduled").await;
    let status = office.verb(["status", "counter"]).await.ok();
    assert!(status.contains(&time), "{status}");

    south.kill();
    south.restart().await;
    served(south.http().await, "a", "/tea").await;
    assert_eq!(versions_at(&south, "south").await, [1]);
    reaches(&office, "done scheduled").await;

    office.verb(["site", "rename", "south", "Süd", "--yes"]).await.ok();
    let by_name = counter(9, "\"visits\"").with("cell = \"north\"", "cell = \"Süd\"");
    let why = office.apply(&by_name.write(&mesh, "by-name.toml").await).await.refused();
    assert!(why.contains("write cell=south"), "{why}");
    let now = ["apply", second.to_str().unwrap(), "--now", "--site", "Süd"];
    assert!(office.verb(now).await.ok().starts_with("applied"));
    reaches(&office, "done done").await;
    assert!(office.verb(["revert", "counter"]).await.ok().contains("applied counter"));
    let audit = office.verb(["audit", "query", "--what", "window-overridden", "--json"]).await.ok();
    assert!(audit.contains("window-overridden"), "{audit}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_site_waits_for_a_required_value_and_rolls_a_bad_one_back() {
    let mesh = TestMesh::new().await;
    let office = mesh.node("office").label("cell", "hq").start().await;
    let till = |cell| mesh.node(cell).label("cell", cell).label("role", "till").http();
    let [_north, mut south] = Up::start_all([till("north"), till("south")]).await;
    let version = async |number: u32| {
        let manifest = counter(number, "{ from_site = \"bucket\" }");
        let manifest = manifest.and("[site]\nbucket = { required = true }\n");
        manifest.write(&mesh, &format!("{number}.toml")).await
    };
    let set = async |site: &str, bucket: &str| {
        office.verb(["site", "set", site, &format!("bucket={bucket}")]).await.ok();
    };

    let first = version(1).await;
    office.apply(&first).await.ok();
    reaches(&office, "lacks-values lacks-values").await;
    set("north", "visits").await;
    let said = office.apply(&first).await.ok();
    let advice = "wattle site set south bucket=VALUE";
    assert!(said.starts_with("declared") && said.contains(advice), "{said}");
    eventually("south is waiting", PATIENCE, async || {
        let status = office.verb(["status", "counter"]).await.stdout;
        holds(status.contains("waiting for values at south") && status.contains(advice), status)
    })
    .await;

    set("south", "visits").await;
    reaches(&office, "done done").await;

    // The probe fails with any other bucket, also at the pilot.
    set("north", "others").await;
    set("south", "others").await;
    reaches(&office, "values-went-back values-went-back").await;
    let status = office.verb(["status", "counter"]).await.stdout;
    assert!(status.contains("values were rolled back") && status.contains("503"), "{status}");
    south.kill();
    south.restart().await;
    served(south.http().await, "a", "/tea").await;

    set("south", "visits").await;
    let said = office.apply(&version(2).await).await.ok();
    assert!(said.contains("north runs version 2 with its previous values"), "{said}");
    reaches(&office, "values-went-back done").await;
}
