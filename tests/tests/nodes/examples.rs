//! The projects in `examples`.

use std::env;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use wattle_contracts::manifest::Manifest;
use wattle_tests::http::{get, served};
use wattle_tests::paths;
use wattle_tests::process::Process;
use wattle_tests::requirement::left_out;
use wattle_tests::wait::eventually;

/// Timeout of the first build, in which zig may have to compile its C library.
const BUILD_TIMEOUT: Duration = Duration::from_secs(600);

/// The entries of `folder`, or none if it does not exist.
fn entries(folder: &Path) -> Vec<PathBuf> {
    fs::read_dir(folder).into_iter().flatten().map(|entry| entry.unwrap().path()).collect()
}

fn examples() -> Vec<PathBuf> {
    let mut folders = entries(&paths::in_repository("examples"));
    folders.retain(|folder| folder.is_dir() && !folder.ends_with("integrations"));
    assert!(folders.len() >= 8, "{folders:?}");
    folders
}

#[test]
fn every_component_of_an_example_has_its_source_in_the_example() {
    for example in examples() {
        let text = fs::read_to_string(example.join("app.toml")).unwrap();
        let manifest = Manifest::parse("app.toml", &text).unwrap();
        for (name, component) in &manifest.components {
            let context = format!("{}: component `{name}`", example.display());
            let source = example.join(component.source.as_ref().expect(&context));
            // A component in Python has its main module at the top of its folder.
            let is_python = source.join(format!("{name}.py")).is_file();
            let has_source = is_python || !entries(&source.join("src")).is_empty();
            assert!(has_source, "{context} has no source");
            let source = source.canonicalize().unwrap();
            assert!(source.starts_with(example.canonicalize().unwrap()), "{context}");
            assert!(component.wasm.starts_with("build"), "{context}");
        }
    }
}

#[test]
fn the_examples_link_to_the_contracts_instead_of_copying_them() {
    for package in examples().iter().flat_map(|example| entries(&example.join("wit/deps"))) {
        let original = paths::in_repository("contracts/wit").join(package.file_name().unwrap());
        assert_eq!(package.canonicalize().unwrap(), original.canonicalize().unwrap());
    }
}

/// Uses the example in C, which builds fastest. `cargo xtask guests` compiles the others.
#[tokio::test]
async fn a_copy_of_an_example_runs_with_wattle_dev_in_its_folder() {
    let tools = paths::tools().into_iter().map(|folder| folder.join("ziglang"));
    let usual = env::var_os("PATH").unwrap_or_default();
    let path: Vec<PathBuf> = tools.chain(env::split_paths(&usual)).collect();
    if !path.iter().any(|folder| folder.join("zig").is_file() || folder.join("clang").is_file()) {
        let test = "a_copy_of_an_example_runs_with_wattle_dev_in_its_folder";
        left_out(test, "this machine has no zig or clang; `cargo xtask guests` installs one");
        return;
    }
    let folder = tempfile::Builder::new().prefix("wattle-").tempdir().unwrap();
    let project = folder.path().join("counter-c");
    let mut copy = Command::new("cp");
    copy.arg("-R").arg(paths::in_repository("examples/counter-c")).arg(&project);
    assert!(copy.status().unwrap().success());

    assert!(!project.join("wit/deps/wasi-io-0.2.12").exists(), "the copy's links dangle");

    // `Process` logs only standard error.
    let mut command = Command::new("sh");
    command.args(["-c", "exec \"$0\" dev >&2"]).arg(paths::wattle());
    command.current_dir(&project).env("PATH", env::join_paths(path).unwrap());
    command.env("TMPDIR", folder.path()).env_remove("WATTLE_LOG").env_remove("WATTLE_DATA");
    let mut dev = Process::start(command, &folder.path().join("dev.log"));
    let address = eventually("`wattle dev` prints its URL", BUILD_TIMEOUT, async || {
        let log = dev.log();
        let mut hosts = log.split("http://").skip(1).filter_map(|url| url.split('/').next());
        hosts.find_map(|host| host.parse::<SocketAddr>().ok()).ok_or_else(|| log.clone())
    })
    .await;

    assert_eq!(served(address, "localhost", "/").await.number(), 1);
    assert_eq!(get(address, "localhost", "/").await.number(), 2);
    dev.interrupt();
    let status = dev.end(Duration::from_secs(20)).await;
    assert!(status.success(), "{status}");
}
