//! The setting for metered links, as its user sees it.

use wattle_tests::TestMesh;
use wattle_tests::wait::{PATIENCE, eventually, holds};

#[tokio::test]
async fn a_site_is_warned_until_all_of_its_nodes_are_metered() {
    let mesh = TestMesh::new().await;
    let office = mesh.node("office").label("cell", "hq").start().await;
    let till = |name: &str| mesh.node(name).args(["--name", name]).label("cell", "north");
    let _one = till("till-1").args(["--metered"]).start().await;
    let mut two = till("till-2").start().await;
    eventually("the office warns of the second till", PATIENCE, async || {
        let table = office.verb(["nodes"]).await.ok();
        holds(
            table.contains("if till-2 shares the metered link") && !table.contains("wattle."),
            table,
        )
    })
    .await;

    let findings = office.verb(["doctor"]).await.stdout;
    assert!(findings.contains("to do: if till-2 shares the metered link"), "{findings}");

    two.stop(PATIENCE).await;
    let settings = two.data().join("wattle.toml");
    let before = std::fs::read_to_string(&settings).unwrap_or_default();
    std::fs::write(&settings, format!("metered = true\n{before}")).unwrap();
    two.restart().await;
    eventually("both tills are metered", PATIENCE, async || {
        let reply: serde_json::Value = office.verb(["nodes", "--json"]).await.json();
        let nodes = reply["nodes"].as_array().unwrap().iter();
        let metered = nodes.filter(|it| it["metered_link"] == true && it["standing"] == "alive");
        holds(metered.count() == 2 && reply.get("link_warnings").is_none(), &reply)
    })
    .await;
}
