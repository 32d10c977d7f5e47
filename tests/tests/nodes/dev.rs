//! `wattle dev` and `wattle deploy`: from an edit to the changed response.

use std::ffi::OsStr;
use std::fs;
use std::time::Duration;

use tokio::sync::watch;
use wattle_tests::TestMesh;
use wattle_tests::command;
use wattle_tests::http::{HttpConnection, get, served};
use wattle_tests::project::TestProject;
use wattle_tests::wait::{PATIENCE, eventually, holds};

#[tokio::test]
async fn an_edit_answers_at_the_same_url_and_no_request_fails_meanwhile() {
    let project = TestProject::new("first");
    let mut dev = project.dev();
    let address = dev.address().await;
    assert_eq!(served(address, "any.example", "/").await.text, "first\n");

    let (stop, stopped) = watch::channel(());
    let client = tokio::spawn(async move {
        let (mut connection, mut answers) = (HttpConnection::open(address).await, Vec::new());
        while !stopped.has_changed().unwrap_or(true) {
            let answer = connection.get("any.example", "/").await;
            assert_eq!(answer.status, 200, "{answer:?}");
            if answers.last() != Some(&answer.text) {
                answers.push(answer.text);
            }
        }
        answers
    });
    let answers = async |word: &str| {
        eventually(&format!("it answers {word}"), PATIENCE, async || {
            let answer = get(address, "any.example", "/").await;
            holds(answer.text.trim() == word, answer)
        })
        .await;
    };
    project.edit("other");
    answers("other").await;
    project.break_build();
    let said = dev.says("hello keeps running the previous version").await;
    assert!(said.contains("cp: "), "the tool's own message comes first: {said}");
    answers("other").await;
    project.edit("third");
    answers("third").await;
    stop.send(()).unwrap();
    assert_eq!(client.await.unwrap(), ["first\n", "other\n", "third\n"]);

    dev.process.interrupt();
    let status = dev.process.end(Duration::from_secs(20)).await;
    assert!(status.success(), "{status}");
    let left: Vec<_> = fs::read_dir(project.temporary()).unwrap().collect();
    assert!(left.is_empty(), "{left:?}");
}

#[tokio::test]
async fn the_node_of_a_dev_that_was_killed_ends_too() {
    let project = TestProject::new("first");
    let mut dev = project.dev();
    let address = dev.address().await;
    dev.process.kill();
    eventually("nobody serves the app any more", PATIENCE, async || {
        let connected = tokio::net::TcpStream::connect(address).await;
        holds(connected.is_err(), connected)
    })
    .await;
}

#[tokio::test]
async fn deploy_reports_its_changes_and_the_url_of_the_app() {
    let mesh = TestMesh::new().await;
    let node = mesh.node("a").http().label("role", "compute").start().await;
    let project = TestProject::new("first");
    let deploy = async |flags: &[&str]| {
        let mut command = node.command(["deploy"]);
        command.args(flags).current_dir(project.folder()).env("XDG_CONFIG_HOME", mesh.folder());
        command::run(command).await
    };
    let refused = deploy(&[]).await.refused_in_one_line();
    let (_, trust) = refused.split_once("wattle publisher add ").expect("it says what to do");
    let trust = ["publisher", "add"].into_iter().chain(trust.split_whitespace());
    node.verb(trust).await.ok();

    let said = deploy(&[]).await.ok();
    let address = node.http().await;
    for part in ["hello is new", "+ component hello", "+ route /", &format!("http://{address}/")] {
        assert!(said.contains(part), "no `{part}` in\n{said}");
    }
    assert_eq!(served(address, "any.example", "/").await.text, "first\n");
    let said = deploy(&[]).await.ok();
    assert!(said.contains("hello is declared like this already"), "{said}");

    project.edit("other");
    let said = deploy(&["--dry-run"]).await.ok();
    assert!(said.contains("~ component hello") && said.contains("code: "), "{said}");
    assert_eq!(get(address, "any.example", "/").await.text, "first\n");
    deploy(&[]).await.ok();
    assert_eq!(get(address, "any.example", "/").await.text, "other\n");
}

#[tokio::test]
async fn dev_and_deploy_outside_a_project_fail_with_one_line() {
    let folder = tempfile::tempdir().unwrap();
    for verb in ["dev", "deploy"] {
        let args = [OsStr::new(verb), folder.path().as_os_str()];
        let said = command::wattle(args).await.refused_in_one_line();
        assert!(said.contains("app.toml") && said.contains("wattle new"), "{said}");
    }
}
