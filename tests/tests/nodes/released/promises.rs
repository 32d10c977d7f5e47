//! The promises of `docs/upgrade.md` to the command lines and data folders of released versions.

use std::ffi::OsStr;
use std::path::Path;

use wattle_tests::command::{self, Answer};
use wattle_tests::http::served;
use wattle_tests::manifest::ManifestText;
use wattle_tests::{TestMesh, TestNode};

use super::{V0_1, V0_2};

/// The notice of the command after which version 0.1 can't open the data folder.
const NOTICE: &str = "a downgrade to Wattle 0.1 is no longer possible";

/// The counter, with a bucket for each version.
async fn counter(mesh: &TestMesh, version: u32) -> String {
    let text = ManifestText::of_example("counter").with("\"visits\"", &format!("\"v{version}\""));
    text.write(mesh, "counter.toml").await.display().to_string()
}

/// Runs a command of another version's `program` on `node`.
async fn run(program: &Path, node: &TestNode, key: &Path, args: &[&str]) -> Answer {
    let mut command = tokio::process::Command::new(program);
    command.args(args).arg("--data").arg(node.data()).arg("--operator-key").arg(key);
    command::run(command).await
}

#[tokio::test]
async fn released_command_lines_update_an_app_in_a_mesh_with_operators() {
    let test = "released_command_lines_update_an_app_in_a_mesh_with_operators";
    let mesh = TestMesh::new().await;
    let node = mesh.node("a").http().start().await;
    let key = mesh.admin(&node).await;
    let mut version = 0;
    for release in [V0_1, V0_2, V0_1] {
        let Some(program) = release.binary(test, mesh.folder()) else { return };
        for _ in 0..2 {
            version += 1;
            run(&program, &node, &key, &["apply", &counter(&mesh, version).await]).await.ok();
            // Each version counts from the start.
            assert_eq!(served(node.http().await, "any", "/").await.number(), 1, "{release:?}");
        }
    }
}

#[tokio::test]
async fn an_at_once_update_allows_a_downgrade_and_the_command_that_ends_this_warns() {
    for (has_admin, last) in [(false, "rm"), (true, "apply")] {
        let mesh = TestMesh::new().await;
        let node = mesh.node("a").start().await;
        let key = if has_admin { Some(mesh.admin(&node).await) } else { None };
        let verb = async |args: &[&str]| {
            let key = key.iter().flat_map(|key| [OsStr::new("--operator-key"), key.as_os_str()]);
            let answer = node.verb(args.iter().map(OsStr::new).chain(key)).await;
            assert_eq!(answer.code, Some(0), "{answer:#?}");
            answer
        };
        let can_downgrade = || node.data().join("lock").is_file();

        verb(&["apply", &counter(&mesh, 1).await]).await;
        let answer = verb(&["apply", &counter(&mesh, 2).await, "--at-once"]).await;
        assert!(answer.stdout.contains("the previous version is not kept"), "{answer:#?}");
        assert!(can_downgrade() && !answer.stderr.contains(NOTICE), "{answer:#?}");

        let manifest = counter(&mesh, 3).await;
        let answer = verb(&[last, if last == "rm" { "counter" } else { &manifest }]).await;
        assert!(!can_downgrade() && answer.stderr.contains(NOTICE), "{answer:#?}");
        let answer = verb(&["apply", &counter(&mesh, 4).await, "--at-once"]).await;
        assert!(!answer.stderr.contains(NOTICE), "{answer:#?}");
        assert!(!answer.stdout.contains("not kept"), "{answer:#?}");
    }
}
