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
        let mut is_last = false;
        while !is_last {
            // The last request begins after the stop, so that it meets the last version.
            is_last = stopped.has_changed().unwrap_or(true);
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
    let (_, trust) =
        refused.split_once("wattle access publisher add ").expect("it says what to do");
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

#[tokio::test]
async fn dev_ignores_link_loops_and_pipes_and_watches_well_known() {
    let project = TestProject::new("first");
    let mut setup = std::process::Command::new("sh");
    let script = "mkdir a b a/.well-known && ln -s ../a b/a && ln -s ../a b/c && ln -s ../b a/b && \
                  ln -s .. up && ln -s self self && mkfifo pipe";
    setup.args(["-c", script]).current_dir(project.folder().join("src"));
    assert!(setup.status().unwrap().success());
    let dev = project.dev();
    dev.address().await;
    project.write("src/a/.well-known/security.txt", "new");
    dev.says("src/a/.well-known/security.txt was edited").await;
}

#[tokio::test]
async fn dev_watches_the_folder_that_contains_the_component() {
    let project = TestProject::new("first");
    let source = project.folder().join("src");
    fs::create_dir(source.join("web")).unwrap();
    fs::rename(source.join("component"), source.join("web/code")).unwrap();
    let build = "source = 'src'\nwasm = 'src/web/a.wasm'\nbuild = 'cp web/code web/a.wasm'";
    let route = "[[http]]\ncomponent = 'hello'";
    project.write("app.toml", format!("app = 'hello'\n[component.hello]\n{build}\n{route}"));
    let dev = project.dev();
    let address = dev.address().await;
    // Made elsewhere, so that the only change in this project is below `web`.
    let other = TestProject::new("other");
    project.write("src/web/code", fs::read(other.folder().join("src/component")).unwrap());
    let said = dev.says("hello is new").await;
    assert_eq!(said.matches("building hello").count(), 2, "{said}");
    assert_eq!(served(address, "any.example", "/").await.text, "other\n");
}

#[tokio::test]
async fn a_terminated_dev_stops_its_build() {
    let project = TestProject::new("first");
    let build = "source = 'src'\nbuild = 'sleep 120 & echo $! >../pid; echo PID $((1 + 1)); wait'";
    project.write("app.toml", format!("app = 'hello'\n[component.hello]\n{build}"));
    let mut dev = project.dev();
    dev.says("PID 2").await;
    let id = fs::read_to_string(project.folder().join("pid")).unwrap();
    let program = || fs::read_link(format!("/proc/{}/exe", id.trim()));
    assert!(program().is_ok());
    dev.process.terminate();
    dev.process.end(PATIENCE).await;
    eventually("the build ends", PATIENCE, async || holds(program().is_err(), program())).await;
}

#[tokio::test]
async fn a_handlers_error_is_logged_as_it_was_returned() {
    let project = TestProject::new("first");
    project.write("src/component", fs::read(wattle_tests::paths::guest("streamer")).unwrap());
    let dev = project.dev();
    assert_eq!(get(dev.address().await, "any.example", "/error").await.status, 500);
    dev.says("[http] hello/hello returned an error: no \"tea\"\n").await;
}

#[tokio::test]
async fn another_manifest_is_not_taken_for_the_one_beside_it() {
    let project = TestProject::new("first");
    project.write("staging.toml", "");
    let other = project.folder().join("staging.toml");
    let error = command::wattle([OsStr::new("build"), other.as_os_str()]).await.refused();
    assert!(error.contains("staging.toml is a file"), "{error}");
}

#[tokio::test]
async fn new_accepts_an_empty_repository() {
    let folder = tempfile::tempdir().unwrap();
    let project = folder.path().join("hello");
    fs::create_dir_all(project.join(".git")).unwrap();
    let new = async || command::wattle([OsStr::new("new"), project.as_os_str()]).await;
    new().await.ok();
    assert!(new().await.refused().contains("not empty"));
}

#[tokio::test]
async fn a_panic_in_a_cargo_workspace_is_logged_with_its_own_frames() {
    let project = TestProject::new("first");
    let package = |name| format!("[package]\nname = '{name}'\nedition = '2021'\n");
    let tool = package("tool") + "default-run = 'serve'\n[dependencies]\ncommon.path = '../common'";
    let common = "pub fn price(item: usize) -> u8 {\n    [1, 2][item]\n}";
    let serve =
        "fn main() {\n    println!(\"{}\", common::price(std::env::args().count() + 2));\n}";
    for (name, content) in [
        ("app.toml", "app = 'shop'\n[component.tool]\nsource = 'tool'"),
        ("Cargo.toml", "workspace.members = ['tool', 'common']\nprofile.release.strip = true"),
        ("common/Cargo.toml", &package("common")),
        ("common/src/lib.rs", common),
        ("tool/Cargo.toml", &tool),
        ("tool/src/bin/serve.rs", serve),
        ("tool/src/main.rs", "compile_error!(\"this helper is not for WebAssembly\");"),
    ] {
        fs::create_dir_all(project.folder().join(name).parent().unwrap()).unwrap();
        project.write(name, content);
    }
    let frames = "at common::price (common/src/lib.rs:3) < serve::main (tool/src/bin/serve.rs:2)\n";
    let dev = project.dev();
    let said = dev.says("Press Ctrl-C").await;
    let data = said.split_once("WATTLE_DATA=").unwrap().1.lines().next().unwrap();
    project.write("common/src/lib.rs", format!("\n{common}"));
    dev.says("shop is new").await;
    let run = async |data: &str| {
        let answer = command::wattle(["run", "--data", data, "shop/tool"]).await;
        assert!(answer.stderr.contains("index out of bounds"), "{answer:?}");
    };
    run(data).await;
    dev.says(frames).await;

    // A mesh's node compiles in another process.
    let built = project.folder().join("build/tool.wasm");
    assert!(fs::metadata(&built).unwrap().len() < 150_000, "it has no debug information");
    let mesh = TestMesh::new().await;
    let node = mesh.node("a").start().await;
    mesh.publisher().sign(&built, &built).await;
    node.apply(&project.folder().join("app.toml")).await.ok();
    run(node.data().to_str().unwrap()).await;
    eventually("the frames are logged", PATIENCE, async || {
        let logged = node.verb(["logs", "shop"]).await.ok();
        holds(logged.contains(frames), logged)
    })
    .await;
}
