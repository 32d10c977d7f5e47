//! Declarations on a disk that is full in the middle of a write.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write as _;

use wattle_tests::disk::SmallDisk;
use wattle_tests::http::HttpConnection;
use wattle_tests::manifest::ManifestText;
use wattle_tests::requirement::mounts;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, TestNode};

/// Nearly the maximum size of a value.
const LARGE: usize = 60_000;

/// The values that the node lists, by name.
async fn shown(node: &TestNode) -> BTreeMap<String, String> {
    let values = node.config().await.values;
    values.into_iter().map(|value| (value.name, value.value)).collect()
}

#[tokio::test]
async fn a_declaration_that_does_not_fit_is_refused_and_no_acknowledged_one_is_lost() {
    let test = "a_declaration_that_does_not_fit_is_refused_and_no_acknowledged_one_is_lost";
    if !mounts(test) {
        return;
    }
    let mesh = TestMesh::new().await;
    let disk = SmallDisk::new(&mesh, "filling", 32 * 1024);
    // The log shares the disk with the data, as after `wattle up -d`.
    let log = disk.folder().join("node.log");
    std::os::unix::fs::symlink(&log, mesh.folder().join("a.log")).unwrap();
    let mut node = mesh.node("a").data(disk.folder().join("a")).start().await;
    let counter = ManifestText::of_example("counter").write(&mesh, "counter.toml").await;
    node.run(&counter, "counter/counter", &node).await;
    let put = async |node: &TestNode, name: &str, value: &str| {
        node.verb(["config", "put", "counter/counter", &format!("{name}={value}")]).await
    };
    let mut acknowledged = shown(&node).await;
    let letter = |number: u8| String::from(char::from(b'a' + number)).repeat(LARGE);
    for number in 0..5 {
        let name = format!("before-{number}");
        put(&node, &name, &letter(number)).await.ok();
        acknowledged.insert(name, letter(number));
    }

    disk.fill();
    let mut log = File::options().append(true).open(log).unwrap();
    while log.write_all(b"\n").is_ok() {}
    let mut refused = 0;
    for number in 0..100 {
        let (name, value) = (format!("full-{number}"), letter(number % 26));
        let answer = put(&node, &name, &value).await;
        match answer.code {
            Some(0) => drop(acknowledged.insert(name, value)),
            _ => {
                let said = answer.refused_in_one_line();
                let is_clear =
                    said.contains("No space left") || said.contains("the disk has failed");
                assert!(is_clear, "{said}");
                refused += 1;
            }
        }
        // Some fit into space that the file has already allocated.
        if refused == 5 {
            break;
        }
    }
    assert_eq!(refused, 5);
    eventually("what was acknowledged is shown, and nothing else", PATIENCE, async || {
        let shown = shown(&node).await;
        holds(shown == acknowledged, shown.keys())
    })
    .await;

    disk.empty();
    eventually("there is room again", PATIENCE, async || {
        let answer = put(&node, "after", "1").await;
        holds(answer.code == Some(0), answer)
    })
    .await;
    acknowledged.insert("after".into(), "1".into());
    node.kill();
    node.restart().await;
    assert_eq!(shown(&node).await, acknowledged);
}

/// Stores leave a reserve of a twentieth of a small disk: 1.6 MiB of this one.
#[tokio::test]
async fn component_data_leaves_room_for_the_writes_of_the_node() {
    let test = "component_data_leaves_room_for_the_writes_of_the_node";
    if !mounts(test) {
        return;
    }
    let mesh = TestMesh::new().await;
    let disk = SmallDisk::new(&mesh, "nearly", 32 * 1024);
    let node = mesh.node("a").http().data(disk.folder().join("a")).start().await;
    let counter = ManifestText::of_example("counter").write(&mesh, "counter.toml").await;
    node.run(&counter, "counter/counter", &node).await;
    let mut connection = HttpConnection::open(node.http().await).await;
    assert_eq!(connection.get("a", "/").await.number(), 1);

    disk.fill_but(1024);
    // The node checks the free space once a second.
    let mut stored = 1;
    eventually("nothing more is stored", PATIENCE, async || {
        let answer = connection.get("a", "/").await;
        if answer.status == 200 {
            stored = answer.number();
        }
        holds(answer.status == 503, answer)
    })
    .await;
    // Stored data is readable, and declarations are still persisted.
    assert_eq!(connection.get("a", "/peek").await.number(), stored);
    node.verb(["config", "put", "counter/counter", "declared=1"]).await.ok();
    assert_eq!(shown(&node).await.get("declared").map(String::as_str), Some("1"));

    disk.empty();
    eventually("the count goes on", PATIENCE, async || {
        let answer = connection.get("a", "/").await;
        holds(answer.status == 200, &answer)?;
        assert_eq!(answer.number(), stored + 1);
        Ok(())
    })
    .await;
}
