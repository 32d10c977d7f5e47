//! Measures the waits in writing an app and adding a machine, excluding compile time.

use std::net::SocketAddr;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use wattle_tests::TestMesh;
use wattle_tests::http::{HttpConnection, served};
use wattle_tests::manifest::ManifestText;
use wattle_tests::project::TestProject;

use crate::commands::Options;
use crate::places;
use crate::report::Report;
use crate::statistics::median;

/// The interval for polling a response that is expected to change.
const LOOK_INTERVAL: Duration = Duration::from_millis(2);

const APP: &str = r#"app = "bench"

[component.hello]
wasm = "hello.wasm"
on = { name = "first" }

[[http]]
component = "hello"
"#;

pub(crate) async fn measure(options: &Options, report: &mut Report) -> Result<()> {
    eprintln!("first steps");
    report.print("`wattle new`", millis(&new_project(options.pick(30, 3))?));
    report.print(
        "`wattle dev`, from an edit to the new answer",
        millis(&edits(options.pick(30, 3)).await),
    );
    report.print(
        "a new node, from `wattle up --invite` until it serves an app of another node",
        millis(&joins(options.pick(10, 1)).await),
    );
    Ok(())
}

fn new_project(rounds: usize) -> Result<Vec<Duration>> {
    let (folder, wattle) = (tempfile::tempdir()?, places::wattle()?);
    let once = |round: usize| {
        let begun = Instant::now();
        let mut command = Command::new(&wattle);
        let output =
            command.arg("new").arg(format!("hello{round}")).current_dir(&folder).output()?;
        let took = begun.elapsed();
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        Ok(took)
    };
    (0..rounds).map(once).collect()
}

/// The build is a copy of a finished component.
async fn edits(rounds: usize) -> Vec<Duration> {
    let project = TestProject::new("first");
    let dev = project.dev();
    let address = dev.address().await;
    served(address, "bench", "/").await;
    let mut times = Vec::new();
    for word in ["other", "third"].into_iter().cycle().take(rounds) {
        let begun = Instant::now();
        project.edit(word);
        until_answered(address, word).await;
        times.push(begun.elapsed());
        // Start editing once everything is idle.
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    times
}

async fn until_answered(address: SocketAddr, word: &str) {
    let mut connection = HttpConnection::open(address).await;
    while connection.get("bench", "/").await.text.trim() != word {
        tokio::time::sleep(LOOK_INTERVAL).await;
    }
}

async fn joins(rounds: usize) -> Vec<Duration> {
    let mesh = TestMesh::new().await;
    let first = mesh.node("first").http().start().await;
    let app = ManifestText::new(APP).write(&mesh, "app.toml").await;
    first.run(&app, "bench/hello", &first).await;
    let mut times = Vec::new();
    for round in 0..rounds {
        let invite = mesh.invite(["--uses", "1"]).await;
        let begun = Instant::now();
        let new = mesh.node(&format!("new{round}")).invited(&invite.token).http().start().await;
        served(new.http().await, "bench", "/").await;
        times.push(begun.elapsed());
    }
    times
}

/// `median 12 ms, longest 15 ms`
fn millis(times: &[Duration]) -> String {
    let millis: Vec<f64> = times.iter().map(|time| time.as_secs_f64() * 1e3).collect();
    let longest = millis.iter().copied().fold(0.0, f64::max);
    format!("median {:.0} ms, longest {longest:.0} ms", median(&millis))
}
