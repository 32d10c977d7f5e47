//! Projects from `wattle new` build into components that behave the same in every language.

mod sdk;

use std::env;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use http_body_util::BodyExt as _;
use hyper::header::{CONTENT_LENGTH, CONTENT_TYPE};
use tokio::process::Command;
use wattle_tests::http::{HttpConnection, Pieces, get};
use wattle_tests::requirement::{left_out, opted_in};
use wattle_tests::wait::{eventually, holds, within};
use wattle_tests::{TestMesh, TestNode, paths};

/// Timeout for a toolchain with an empty cache, and for a node that compiles a language's whole engine.
const PATIENCE: Duration = Duration::from_secs(900);

/// Enables all templates of the languages whose components contain an engine or a large runtime. Each takes about a minute of
/// processor time to build and compile, so only one per language runs by default.
const WITH_ENGINES: &str = "WATTLE_TEST_ENGINES";

/// Creates, builds, signs and applies a project on its own node.
async fn applied(template: &str, language: &str) -> (TestNode, TestMesh) {
    let mesh = TestMesh::new().await;
    // A node compiles at a low priority, which takes minutes for an engine on a busy machine.
    let node = mesh.node("a").http().args(["--compile-time", "600"]).start().await;
    let project = mesh.folder().join("hello");
    let project = project.to_str().unwrap();
    run(&["new", "--template", template, "--language", language, project]).await;
    if language == "python" {
        let install = "python3 -m venv .venv && .venv/bin/pip install -r requirements.txt";
        let mut shell = Command::new("sh");
        shell.args(["-c", install]).current_dir(project);
        to_its_end(shell).await;
    }
    run(&["build", project]).await;
    for built in std::fs::read_dir(Path::new(project).join("build")).unwrap() {
        let component = built.unwrap().path();
        if component.extension().is_some_and(|extension| extension == "wasm") {
            mesh.publisher().sign(&component, &component).await;
        }
    }
    // A second build produces the same file, and keeps the signature.
    if language == "rust" {
        assert!(run(&["build", project]).await.contains("unchanged"));
    }
    let data = node.data().to_str().unwrap();
    run(&["apply", "--data", data, &format!("{project}/app.toml")]).await;
    (node, mesh)
}

/// Creates a service, and checks the responses that are the same in every language.
async fn is_served(language: &str) {
    let (node, _mesh) = applied("http", language).await;
    let long = "x".repeat(10_000);
    for (name, greeted) in [("", "world"), (" Zoë \n", "Zoë"), (&*long, &*long)] {
        assert_eq!(ask(&node, name).await, format!("Hello, {greeted}!\n"), "{language}");
    }
}

/// Creates a service with a store, and sends it requests.
async fn counts_visits(language: &str) {
    let (node, _mesh) = applied("http-keyvalue", language).await;
    let address = node.http().await;
    for said in ["This is the first visit to /tea.\n", "/tea was visited 2 times.\n"] {
        assert_eq!(get(address, "localhost", "/tea?hot").await.text, said, "{language}");
    }
}

/// Creates a component that handles messages, and publishes one.
async fn handles_messages(language: &str) {
    let (node, _mesh) = applied("messages", language).await;
    node.verb(["publish", "notes.tea", " is ready\n", "--durable"]).await.ok();
    eventually("the message is handled", PATIENCE, async || {
        let said = node.verb(["logs", "hello"]).await.ok();
        holds(said.contains("tea: is ready"), said)
    })
    .await;
}

/// Creates two components, and sends a request to the one that calls the other.
async fn calls_each_other(language: &str) {
    let (node, _mesh) = applied("calls", language).await;
    for (name, greeted) in [("", "world"), (" Zoë \n", "Zoë")] {
        assert_eq!(ask(&node, name).await, format!("Hello, {greeted}!\n"), "{language}");
    }
}

/// Checks that the project of every template works.
async fn works(language: &str) {
    is_served(language).await;
    counts_visits(language).await;
    handles_messages(language).await;
    calls_each_other(language).await;
}

/// The service's response for `name`.
async fn ask(node: &TestNode, name: &str) -> String {
    let (pieces, body) = Pieces::new();
    pieces.try_send(name.to_owned().into()).unwrap();
    drop(pieces);
    let mut connection = HttpConnection::open(node.http().await).await;
    let (head, body) = connection.send("POST", "localhost", "/", body).await.into_parts();
    let text = body.collect().await.unwrap().to_bytes();
    assert_eq!(head.status, 200, "{text:?}");
    assert_eq!(head.headers[CONTENT_TYPE], "text/plain; charset=utf-8");
    assert_eq!(head.headers[CONTENT_LENGTH], text.len().to_string());
    String::from_utf8(text.to_vec()).unwrap()
}

/// Runs `wattle` with the toolchains that `cargo xtask setup` has fetched, and returns its output.
async fn run(args: &[&str]) -> String {
    run_in(Path::new("."), args).await
}

async fn run_in(folder: &Path, args: &[&str]) -> String {
    let mut wattle = Command::new(paths::wattle());
    wattle.args(args).current_dir(folder).env("PATH", path());
    // Cargo keeps the compiled dependencies of projects in Rust for the next run.
    wattle.env("CARGO_BUILD_BUILD_DIR", Path::new(env!("CARGO_TARGET_TMPDIR")).join("projects"));
    to_its_end(wattle).await
}

pub(crate) async fn to_its_end(mut command: Command) -> String {
    command.stdin(Stdio::null()).kill_on_drop(true);
    // The tests' build settings must not affect a user's project.
    for name in ["RUSTC_WORKSPACE_WRAPPER", "CLIPPY_ARGS", "CARGO_TARGET_DIR", "RUSTFLAGS"] {
        command.env_remove(name);
    }
    let output = within("it ends", PATIENCE, command.output()).await.unwrap();
    let (said, why) =
        (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "{command:?}: {}\n{said}{why}", output.status);
    said.into_owned()
}

pub(crate) fn path() -> std::ffi::OsString {
    let tools = paths::tools().into_iter();
    let programs = tools.flat_map(|folder| [folder.join("go/bin"), folder.join("ziglang")]);
    let programs = programs.chain([paths::in_repository("target/tools/node/bin")]);
    let usual = env::var_os("PATH").unwrap_or_default();
    let places: Vec<PathBuf> = programs.chain(env::split_paths(&usual)).collect();
    env::join_paths(places).unwrap()
}

/// Whether one of these programs is installed. If not, reports `test` as skipped.
pub(crate) fn has(test: &str, programs: &[&str]) -> bool {
    let places: Vec<PathBuf> = env::split_paths(&path()).collect();
    let found = programs.iter().any(|name| places.iter().any(|place| place.join(name).is_file()));
    if !found {
        let names = programs.join(" or ");
        left_out(test, &format!("this machine has no {names}; `cargo xtask setup` may install it"));
    }
    found
}

#[tokio::test]
async fn a_new_service_in_rust_is_built_and_served() {
    is_served("rust").await;
}

/// The other templates compile the generator of the SDK's bindings.
#[tokio::test]
async fn new_projects_in_rust_are_built_and_work() {
    if opted_in("new_projects_in_rust_are_built_and_work", WITH_ENGINES) {
        works("rust").await;
    }
}

#[tokio::test]
async fn a_new_service_in_go_is_built_and_served() {
    if has("a_new_service_in_go_is_built_and_served", &["go"]) {
        is_served("go").await;
    }
}

#[tokio::test]
async fn a_new_service_in_javascript_is_built_and_served() {
    if has("a_new_service_in_javascript_is_built_and_served", &["npm"]) {
        is_served("javascript").await;
    }
}

#[tokio::test]
async fn a_new_service_in_python_is_built_and_served() {
    if has("a_new_service_in_python_is_built_and_served", &["python3"]) {
        is_served("python").await;
    }
}

/// Its compiler takes a minute of two processors for each of them.
#[tokio::test]
async fn new_projects_in_go_are_built_and_work() {
    let test = "new_projects_in_go_are_built_and_work";
    if opted_in(test, WITH_ENGINES) && has(test, &["go"]) {
        works("go").await;
    }
}

#[tokio::test]
async fn new_projects_in_c_are_built_and_work() {
    if has("new_projects_in_c_are_built_and_work", &["zig", "clang"]) {
        works("c").await;
    }
}

#[tokio::test]
async fn new_projects_in_assemblyscript_are_built_and_work() {
    if has("new_projects_in_assemblyscript_are_built_and_work", &["npm"]) {
        works("assemblyscript").await;
    }
}

#[tokio::test]
async fn new_projects_in_typescript_and_javascript_are_built_and_work() {
    let test = "new_projects_in_typescript_and_javascript_are_built_and_work";
    if opted_in(test, WITH_ENGINES) && has(test, &["npm"]) {
        works("typescript").await;
        works("javascript").await;
    }
}

#[tokio::test]
async fn new_projects_in_python_are_built_and_work() {
    let test = "new_projects_in_python_are_built_and_work";
    if opted_in(test, WITH_ENGINES) && has(test, &["python3"]) {
        works("python").await;
    }
}

#[tokio::test]
async fn a_project_in_typescript_python_and_rust_passes_its_tests_on_a_node() {
    let test = "a_project_in_typescript_python_and_rust_passes_its_tests_on_a_node";
    if !(opted_in(test, WITH_ENGINES) && has(test, &["npm"]) && has(test, &["python3"])) {
        return;
    }
    let folder = tempfile::tempdir().unwrap();
    run_in(folder.path(), &["new", "plant", "--lang", "typescript"]).await;
    let project = folder.path().join("plant");
    run_in(&project, &["add", "component", "analysis", "--lang", "python"]).await;
    run_in(&project, &["add", "component", "plc", "--lang", "rust"]).await;
    run_in(&project, &["add", "sql", "--component", "analysis"]).await;
    let install = "python3 -m venv .venv && .venv/bin/pip install -r analysis/requirements.txt";
    let mut shell = Command::new("sh");
    shell.args(["-c", install]).current_dir(&project);
    to_its_end(shell).await;

    let said = run_in(&project, &["test"]).await;
    for component in ["service", "analysis", "plc"] {
        assert!(said.contains(&format!("plant/{component} got 1 call\n")), "{said}");
    }
}

/// Runs `wattle test` in a new project, which succeeds only if a test reaches a component.
async fn passes_its_tests(template: &str, language: &str) {
    let folder = tempfile::tempdir().unwrap();
    run_in(folder.path(), &["new", "hello", "--template", template, "--lang", language]).await;
    let project = folder.path().join("hello");
    if language == "python" {
        let install = "python3 -m venv .venv && .venv/bin/pip install -r requirements.txt";
        let mut shell = Command::new("sh");
        shell.args(["-c", install]).current_dir(&project);
        to_its_end(shell).await;
    }
    // A repository need not keep the packages that Wattle has.
    if language != "rust" {
        std::fs::remove_dir_all(project.join("wit/deps")).unwrap();
    }
    assert!(run_in(&project, &["test"]).await.ends_with("all tests passed\n"));
}

#[tokio::test]
async fn new_projects_in_c_pass_their_tests_on_a_node() {
    let test = "new_projects_in_c_pass_their_tests_on_a_node";
    if has(test, &["zig", "clang"]) && has(test, &["make"]) && has(test, &["curl"]) {
        for template in ["http", "http-keyvalue", "messages", "calls"] {
            passes_its_tests(template, "c").await;
        }
    }
}

#[tokio::test]
async fn new_projects_in_other_languages_pass_their_tests_on_a_node() {
    let test = "new_projects_in_other_languages_pass_their_tests_on_a_node";
    if opted_in(test, WITH_ENGINES) && ["go", "npm", "python3"].iter().all(|one| has(test, &[one]))
    {
        for language in ["go", "assemblyscript", "rust", "typescript", "python"] {
            passes_its_tests("messages", language).await;
        }
        for (template, language) in
            [("calls", "go"), ("http-keyvalue", "go"), ("calls", "assemblyscript")]
        {
            passes_its_tests(template, language).await;
        }
    }
}
