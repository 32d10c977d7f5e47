//! Reads and writes stores through the guest `teller`, whose app has a host of the same name, and through commands.

use wattle_tests::TestNode;
use wattle_tests::http::{get, served};
use wattle_tests::wait::{PATIENCE, eventually, holds};

/// Asserts the first successful response to each path.
pub(super) async fn reads(node: &TestNode, app: &str, expected: &[(&str, &str)]) {
    let address = node.http().await;
    for (path, text) in expected {
        let answer = served(address, app, path).await;
        assert_eq!(answer.text.trim(), *text, "{app}{path} on {}", node.name());
    }
}

/// Waits until each path has the expected response.
pub(super) async fn comes_to_read(node: &TestNode, app: &str, expected: &[(&str, &str)]) {
    let address = node.http().await;
    for (path, text) in expected {
        eventually(&format!("{app}{path} is {text} on {}", node.name()), PATIENCE, async || {
            let answer = get(address, app, path).await;
            holds(answer.text.trim() == *text, answer)
        })
        .await;
    }
}

/// Requests each path exactly once, and asserts success.
pub(super) async fn writes(node: &TestNode, app: &str, paths: &[&str]) {
    let address = node.http().await;
    for path in paths {
        let answer = get(address, app, path).await;
        assert_eq!(answer.status, 200, "{app}{path} on {}: {answer:?}", node.name());
    }
}

/// Waits until the last line of a command's output is `expected`.
pub(super) async fn prints(node: &TestNode, command: &[&str], expected: &str) {
    eventually(&format!("{command:?} prints {expected}"), PATIENCE, async || {
        let answer = node.verb(command).await;
        holds(answer.stdout.lines().last() == Some(expected), answer)
    })
    .await;
}

/// Waits until exactly `stores` are replicated, and each of their replicas has all writes.
pub(super) async fn are_replicated(node: &TestNode, stores: &[&str]) {
    eventually(&format!("{stores:?} have all their replicas"), PATIENCE, async || {
        let listed = node.api("/v1/stores").await;
        let mut names = Vec::new();
        let mut are_complete = true;
        for store in listed.as_array().unwrap() {
            let replication = &store["replication"];
            let Some(members) = replication["members"].as_array() else { continue };
            let lags =
                members.iter().any(|member| member["lag"].as_u64().is_some_and(|lag| lag > 0));
            names.push(store["store"].as_str().unwrap());
            are_complete &= replication["complete"] == true && !lags;
        }

        names.sort_unstable();
        holds(names == stores && are_complete, &listed)
    })
    .await;
}
