//! One query to the stores of all sites.

use serde_json::{Value, json};
use wattle_tests::command::Answer;
use wattle_tests::manifest::ManifestText;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, TestNode, Up};

/// The office has a copy of `shop`, and none of `notes`.
const STORES: &str = r#"app = "chain"

[provider.shop]
contract = "wattle:sql"
on = { role = "till" }
per = "cell"
replicas = 2
tiebreaker = { cell = "hq" }

[provider.notes]
contract = "wattle:sql"
on = { role = "till" }
per = "cell"
"#;

const NO_DISCOVERY: [&str; 3] = ["--no-mdns", "--host-directory", "off"];

const SALES: &str = "SELECT * FROM sales";
const BOTH: &str = "site,cents\nnorth,100\nsouth,250\n";

async fn ask(office: &TestNode, store: &str, script: &str, format: &str) -> Answer {
    office.verb(["sql", store, "--all-sites", script, format]).await
}

#[tokio::test]
async fn every_site_answers_or_is_read_from_its_copy_or_is_named() {
    let mesh = TestMesh::new().await;
    let office = mesh.node("office").label("cell", "hq").discovery(NO_DISCOVERY).start().await;
    let address = office.nodes().await.get(office.id()).unwrap().addresses[0].clone();
    let till = |(name, cell)| {
        let up = mesh.node(name).label("cell", cell).label("role", "till");
        up.discovery(NO_DISCOVERY).args(["--join", &address])
    };
    let tills = [("north-1", "north"), ("south-1", "south"), ("south-2", "south")];
    let [_north, mut south_1, mut south_2] = Up::start_all(tills.map(till)).await;
    let manifest = ManifestText::new(STORES).write(&mesh, "app.toml").await;
    office.verb(["apply", "--wait", "0", manifest.to_str().unwrap()]).await.ok();

    for store in ["chain/shop", "chain/notes"] {
        for (site, cents) in [("north", 100), ("south", 250)] {
            let script = format!("CREATE TABLE IF NOT EXISTS sales AS SELECT {cents} AS cents");
            eventually("the site sells", PATIENCE, async || {
                let answer = office.verb(["sql", store, "--site", site, &script]).await;
                holds(answer.code == Some(0), answer.stderr)
            })
            .await;
        }
    }
    eventually("the tiebreaker has the sale", PATIENCE, async || {
        let stores = office.api("/v1/stores?store=chain/shop&site=cell%3Dsouth").await;
        let members = stores[0]["replication"]["members"].as_array().cloned().unwrap_or_default();
        let is_current = |one: &&Value| one["lag"] == 0 && one["voter"] == true;
        holds(members.iter().filter(is_current).count() == 3, stores)
    })
    .await;

    for store in ["chain/shop", "chain/notes"] {
        let why =
            ask(&office, store, "WITH a AS (SELECT 1) DELETE FROM sales", "--csv").await.refused();
        assert!(why.contains("missing: north, south:") && why.contains("may only read"), "{why}");
        assert_eq!(ask(&office, store, SALES, "--csv").await.ok(), BOTH);
    }

    office.verb(["sql", "chain/notes", "--site", "north", "ALTER TABLE sales ADD tax"]).await.ok();
    let why = ask(&office, "chain/notes", SALES, "--csv").await.refused();
    assert!(
        why.contains("missing: south: the columns are (cents) instead of (cents, tax)"),
        "{why}"
    );
    assert_eq!(ask(&office, "chain/notes", "SELECT cents FROM sales", "--csv").await.ok(), BOTH);

    // The office still takes the tills for alive.
    south_1.kill();
    south_2.kill();
    let (copied, lacking) = tokio::join!(
        ask(&office, "chain/shop", SALES, "--json"),
        ask(&office, "chain/notes", "SELECT cents FROM sales", "--csv")
    );
    assert!(copied.stderr.contains("south: from the office's copy, taken"), "{}", copied.stderr);
    let copied: Value = copied.json();
    assert_eq!(copied["results"][0]["rows"], json!([["north", 100], ["south", 250]]));
    assert_eq!(copied["sites"][0]["state"], "answered");
    assert!(copied["sites"][1]["office_copy"]["age_ms"].is_u64(), "{copied}");

    assert_eq!((lacking.code, &*lacking.stdout), (Some(1), "site,cents\nnorth,100\n"));
    assert!(lacking.stderr.contains("missing: south:"), "{}", lacking.stderr);

    let why = office
        .verb(["store", "copy", "chain/shop", "chain/notes", "--site", "south"])
        .await
        .refused();
    assert!(why.contains("nothing was copied"), "{why}");
}
