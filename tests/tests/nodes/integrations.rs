//! The CAN example, and quick checks of `examples/integrations`. `cargo xtask integrations` runs the real tools.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use serde_json::Value;
use wattle_tests::command::wattle;
use wattle_tests::manifest::ManifestText;
use wattle_tests::requirement::programs;
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, paths};

fn read(path: &str) -> String {
    fs::read_to_string(paths::in_repository(path)).unwrap()
}

fn integration(path: &str) -> String {
    read(&format!("examples/integrations/{path}"))
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_ascii_alphanumeric() && !"-_".contains(c))
}

#[tokio::test]
async fn the_can_example_stores_the_signals_of_a_log() {
    if !programs("the_can_example_stores_the_signals_of_a_log", &["python3"]) {
        return;
    }
    let mesh = TestMesh::new().await;
    fs::create_dir(mesh.folder().join("sql")).unwrap();
    let [program, log, _] = ["can_bus.py", "engine.log", "sql/001_readings.sql"]
        .map(|file| mesh.write(file, read(&format!("examples/can-bus/{file}"))));
    // The providers of a node that runs as root have another user.
    fs::set_permissions(mesh.folder(), Permissions::from_mode(0o711)).unwrap();
    fs::set_permissions(&log, Permissions::from_mode(0o644)).unwrap();
    mesh.publisher().sign_beside(&program).await;
    mesh.publisher().sign_beside(&mesh.folder().join("sql")).await;
    let node = mesh.node("a").args(["--allow-processes", mesh.publisher().public()]).start().await;
    let manifest =
        ManifestText::of_example("can-bus").with("/var/tmp/engine.log", log.to_str().unwrap());
    node.apply(&manifest.write(&mesh, "app.toml").await).await.ok();

    let query = "SELECT printf('%s %g %g', signal, lowest, highest) FROM readings ORDER BY signal";
    let expected = ["coolant_celsius 80 82", "engine_rpm 650 1800", "oil_kpa 240 400"];
    eventually("all signals are stored", PATIENCE, async || {
        let rows = node.verb(["sql", "engine/readings", query, "--csv"]).await.ok();
        holds(rows.lines().skip(1).eq(expected), &rows)
    })
    .await;
}

#[test]
fn the_can_provider_passes_its_unit_tests() {
    if !programs("the_can_provider_passes_its_unit_tests", &["python3"]) {
        return;
    }
    let mut python = Command::new("python3");
    python.args(["-B", "-m", "unittest", "test_can_bus"]);
    python.env("PYTHONPATH", paths::in_repository("node/provider-sdk/python"));
    let output = python.current_dir(paths::in_repository("examples/can-bus")).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn the_grafana_dashboard_uses_only_documented_metrics() {
    let reference = read("docs/reference/metrics.md");
    let dashboard: Value = serde_json::from_str(&integration("grafana/wattle.json")).unwrap();
    let text = dashboard.to_string();
    let metrics: Vec<_> = words(&text).filter_map(|word| word.strip_prefix("wattle_")).collect();
    assert!(metrics.len() > 10, "{metrics:?}");
    for metric in metrics {
        let (name, kind) = match metric.rsplit_once('_') {
            Some((name, "total")) => (name, "| counter |"),
            Some((name, "bucket")) => (name, "| histogram |"),
            _ => (metric, "| gauge |"),
        };
        let names = reference.lines().filter_map(|row| Some(row.split_once(kind)?.0));
        assert!(names.flat_map(words).any(|word| word == name), "{metric}");
    }
}

#[tokio::test]
async fn the_deployment_files_use_only_existing_flags() {
    for (file, start, verb) in [
        ("ansible/roles/wattle/tasks/main.yml", "wattle ", "up"),
        ("compose/compose.yaml", "command: [", "up"),
        ("fluentd/plugin/in_wattle.rb", "%w[", "logs"),
        ("github-actions/deploy.yml", "wattle ", "deploy"),
        ("github-actions/deploy.yml", "wattle access ", "token"),
        ("helm/wattle/templates/daemonset.yaml", "args: [", "up"),
        ("terraform/main.tf", "wattle ", "deploy"),
    ] {
        let (text, start) = (integration(file), format!("{start}{verb}"));
        let commands = text.lines().filter_map(|line| Some(line.split_once(&start)?.1));
        let flags: Vec<_> = commands.flat_map(words).filter(|it| it.starts_with("--")).collect();
        assert!(!flags.is_empty(), "{file} has no `{start}`");
        let help = wattle([verb, "--help"]).await.ok();
        for flag in flags {
            assert!(words(&help).any(|word| word == flag), "{file}: {verb} {flag}");
        }
    }
}

#[test]
fn the_chart_and_the_compose_file_name_the_image_of_this_version() {
    let version = env!("CARGO_PKG_VERSION");
    assert!(integration("helm/wattle/Chart.yaml").contains(&format!("appVersion: \"{version}\"")));
    assert!(integration("compose/compose.yaml").contains(&format!("localhost/wattle:{version}}}")));
}
