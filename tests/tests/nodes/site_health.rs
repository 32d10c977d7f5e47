//! The state of each shop as its tills and its line fail, from the office and from the shop itself.

use serde_json::{Value, json};
use wattle_tests::http::served;
use wattle_tests::manifest::ManifestText;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, TestNode, Up};

/// Waits until the app's health has this summary on `node`, and returns its sites by name.
async fn says(node: &TestNode, summary: &str) -> Value {
    eventually(summary, PATIENCE, async || {
        let health = node.api("/v1/apps").await["apps"][0]["health"].take();
        holds(health["summary"] == summary, &health)?;
        let sites = health["sites"].as_array().unwrap().iter();
        Ok(sites.map(|site| (site["name"].as_str().unwrap().to_owned(), site.clone())).collect())
    })
    .await
}

fn has(text: &str, parts: &[&str]) {
    let missing: Vec<_> = parts.iter().filter(|part| !text.contains(**part)).collect();
    assert!(missing.is_empty(), "no {missing:?} in\n{text}");
}

#[tokio::test]
async fn serving_failing_and_no_contact_are_kept_apart() {
    let mesh = TestMesh::new().await;
    let node = |name: &str, cell| mesh.node(name).args(["--name", name]).label("cell", cell).http();
    let till = |name, cell| node(name, cell).label("role", "till");
    // An office that runs nothing is the hub only if it is the oldest cell.
    let mut office = node("office", "hq").start().await;
    let nodes =
        [till("n1", "north"), till("n2", "north"), till("s1", "south"), till("s2", "south")];
    let [n1, n2, s1, s2] = Up::start_all(nodes).await;
    office.sees(&[&n1, &n2, &s1, &s2], PATIENCE).await;
    let per_shop = "on = { role = \"till\" }\nper = \"cell\"";
    let app = ManifestText::of_example("counter")
        .with("replicas = 1", &format!("replicas = \"all\"\n{per_shop}"))
        .with("[provider.counts]", &format!("[provider.counts]\n{per_shop}"));
    office.apply(&app.write(&mesh, "app.toml").await).await.ok();
    let sites = says(&office, "serves at both sites").await;
    assert_eq!(sites["north"]["versions"], json!([1]));
    has(&office.verb(["apps"]).await.ok(), &["serves at both sites", "role=till per cell", "4/4"]);
    let survive = office.verb(["survive"]).await.ok();
    has(
        &survive,
        &["Any one machine may fail, except one machine at each of 2 sites", "north and south"],
    );
    has(
        &office.verb(["survive", "--cut", "cell=north"]).await.ok(),
        &["at north\n  counter/counter goes on"],
    );
    has(&office.verb(["survive", "--cut", "cell=west"]).await.refused(), &["cell=west"]);

    // North loses the till without the data, and south the one with it.
    let home_first = |mut tills: [TestNode; 2], site: &str| {
        tills.sort_by_key(|till| sites[site]["stores"]["counts"] != till.id());
        tills
    };
    let [north, mut spare] = home_first([n1, n2], "north");
    let [mut data, mut south] = home_first([s1, s2], "south");
    spare.kill();
    data.kill();
    let lost = [
        format!("{} can't be reached", spare.name()),
        format!("is on {}, which can't", data.name()),
    ];
    eventually("both tills are missed", PATIENCE, async || {
        let status = office.verb(["status", "counter", "--json"]).await.ok();
        holds(lost.iter().all(|part| status.contains(part)), status)
    })
    .await;
    let sites = says(&office, "fails at south").await;
    assert_eq!(
        (&sites["north"]["state"], &sites["north"]["needs_attention"]),
        (&json!("serving"), &json!(true))
    );
    let survive = office.verb(["survive"]).await.ok();
    assert!(survive.starts_with("Right now, counter fails at south. "), "{survive}");

    south.kill();
    says(&office, "serves at north; no contact with south").await;
    let status = office.verb(["status", "counter", "--cell", "south"]).await.ok();
    has(&status, &["no contact since ", ", when it ran version 1", "ran it at the last contact"]);
    has(&office.verb(["why", "counter/counter"]).await.ok(), &["is at south: no contact since "]);
    has(&office.verb(["status", "counter", "--cell", "west"]).await.refused(), &["north", "south"]);

    office.kill();
    // Whether it also names south depends on what it heard before it became a leaf.
    eventually("the shop misses the office", PATIENCE, async || {
        let status = north.verb(["status", "counter"]).await.ok();
        holds(status.contains("counter serves at north; no contact with hq"), status)
    })
    .await;
    assert_eq!(served(north.http().await, "a", "/").await.number(), 1);
}
