//! `wattle test`.

mod access;
mod calls;

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use clap::Args;
use futures::StreamExt as _;
use wattle_contracts::manifest::Manifest;
use wattle_node_api::{Client, LogLine};
use wattle_project::{Project, TestCommand};

use self::access::{NodeAccess, URL_VARIABLE};
use self::calls::Calls;
use crate::dev::{Ended, NodeValues, Session, TemporaryNode};
use crate::output::print;
use crate::{build, logs};

/// Timeout for the node to compile, migrate and start the app.
const DEPLOY_TIMEOUT: Duration = Duration::from_secs(30 * 60);

/// The number of log lines that are shown after a failure.
const SHOWN_LINES: usize = 100;

/// Build a project's app, deploy it on a temporary node, and run the project's tests against it.
#[derive(Args)]
pub(super) struct Test {
    /// The project, or a folder in it.
    #[arg(value_name = "FOLDER", default_value = ".")]
    folder: PathBuf,
    #[command(flatten)]
    values: NodeValues,
    /// The command that runs the tests, in FOLDER. Default: in each source folder, cargo test, npm test,
    /// python3 -m unittest, go test or make test. A test must reach a component: through the HTTP gateway in
    /// WATTLE_TEST_URL, or with a `wattle` command, which goes to the temporary node.
    #[arg(last = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

impl Test {
    pub(super) async fn run(self) -> Result<()> {
        let project = Project::find(&self.folder)?;
        let work = async |node: &TemporaryNode| {
            let tested = self.deploy_and_test(&project, node).await;
            if tested.is_err() {
                show_logs(&node.client).await;
            }
            tested
        };
        // Test data must not reach the collector that the environment may name.
        let flags = ["--http", "127.0.0.1:0", "--otlp", "off"];
        let ended = TemporaryNode::run("test", &flags, &self.values, work).await?;
        ensure!(ended == Ended::Finished, "the tests were interrupted");
        print("all tests passed\n")
    }

    async fn deploy_and_test(&self, project: &Project, node: &TemporaryNode) -> Result<()> {
        let mut session = Session::new(project, node);
        session.build(project).await?;
        let deployed = tokio::time::timeout(DEPLOY_TIMEOUT, session.deploy(project)).await;
        let minutes = DEPLOY_TIMEOUT.as_secs() / 60;
        let manifest =
            deployed.with_context(|| format!("the app did not start in {minutes} min"))??;

        let commands = self.commands(project)?;
        ensure!(!commands.is_empty(), "no source folder has tests. {}", advice(&manifest));
        let access = NodeAccess::open(node).await?;
        let mut calls = Calls::from_now(&node.client).await?;
        let failures = calls.during(run_all(commands, &access, project.folder())).await??;
        // Timers and services cause calls without any test, and a service works without getting any.
        let has_service = manifest.components.values().any(|component| component.service);
        let may_be_reached = access.is_used() || manifest.timers.is_empty() && !has_service;
        let is_reached = may_be_reached && (has_service || calls.any().await?);
        print(&calls.summary())?;

        ensure!(failures.is_empty(), "{}", failures.join("; "));
        if !is_reached {
            bail!(
                "no test reached a component, so nothing shows that the app works on a node. {}",
                advice(&manifest)
            );
        }
        Ok(())
    }

    fn commands(&self, project: &Project) -> Result<Vec<TestCommand>> {
        let Some((program, arguments)) = self.command.split_first() else {
            return Ok(TestCommand::of(project));
        };
        let start = self.folder.canonicalize()?;
        let folder = if start.is_dir() { &start } else { project.folder() };
        Ok(vec![TestCommand::new(folder, program, arguments)])
    }
}

/// Runs the commands one after the other, and describes those that have failed.
async fn run_all(
    commands: Vec<TestCommand>,
    access: &NodeAccess,
    root: &Path,
) -> Result<Vec<String>> {
    let mut failures = Vec::new();
    for command in commands {
        let shown = match command.folder.strip_prefix(root).unwrap_or(&command.folder) {
            folder if folder.as_os_str().is_empty() => format!("`{command}`"),
            folder => format!("`{command}` in {}", folder.display()),
        };
        eprintln!("running {shown}");
        let environment = access.environment();
        match build::on_thread(move || environment.run(&command)).await? {
            Ok(status) if status.success() => {}
            Ok(status) => failures.push(format!("{shown} failed ({status})")),
            Err(why) => failures.push(format!("can't run {shown}: {why}")),
        }
    }
    Ok(failures)
}

/// Says how a test reaches this app, with a command that does.
fn advice(manifest: &Manifest) -> String {
    let route = manifest.http.iter().find(|route| route.host.is_none() && !route.is_pattern);
    let subjects = manifest.subscriptions.iter().flat_map(|one| &one.subjects).next();
    let example = match (route, subjects) {
        (Some(route), _) => format!("sh -c 'curl -fsS \"${URL_VARIABLE}{}\"'", route.path),
        (None, Some(subjects)) => {
            let subject = subjects.as_str().replace(['*', '>'], "test");
            format!("wattle message publish {subject} hello")
        }
        (None, None) => {
            let component = manifest.components.keys().next().map_or("NAME", |name| name.as_str());
            format!("wattle app call {}/{component} FUNCTION", manifest.app)
        }
    };
    format!(
        "Add a test that sends a request to ${URL_VARIABLE} or runs a `wattle` command, or name a \
         command that does: wattle test -- {example}"
    )
}

async fn show_logs(client: &Client) {
    let path = format!("/v1/logs?lines={SHOWN_LINES}&follow=false");
    // The failure itself matters more than one to read the log.
    let Ok(lines) = client.lines::<LogLine>(&path).await else { return };
    let lines: Vec<_> = lines.collect().await;
    if !lines.is_empty() {
        eprintln!("the end of the components' log:");
    }
    lines.iter().flatten().for_each(|line| eprintln!("  {}", logs::text(line)));
}
