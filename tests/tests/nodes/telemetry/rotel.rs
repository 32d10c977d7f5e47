//! Rotel, a third-party collector. It prints the spans that it receives, as OpenTelemetry's own collector does.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;

use wattle_tests::requirement::left_out;
use wattle_tests::servers::Server;
use wattle_tests::{TestMesh, command, paths, ports};

pub(super) struct Rotel {
    address: SocketAddr,
    server: Server,
}

/// The printed fields of a span.
#[derive(Debug)]
pub(super) struct PrintedSpan {
    /// The `service.instance.id` of its resource.
    pub(super) instance: String,
    pub(super) trace: String,
    pub(super) id: String,
    /// Empty for the root span.
    pub(super) parent: String,
}

impl Rotel {
    /// The program, if this machine has one that starts. If not, reports `test` as skipped.
    pub(super) async fn program(test: &str) -> Option<PathBuf> {
        let mut programs = paths::tools().into_iter().map(|tool| tool.join("rotel/rotel-agent"));
        let Some(program) = programs.find(|program| program.is_file()) else {
            left_out(test, "this machine has no rotel; `cargo xtask setup` may install it");
            return None;
        };
        // It needs the shared library of the Python for which it was installed.
        let mut version = tokio::process::Command::new(&program);
        version.arg("--version");
        let answer = command::run(version).await;
        if answer.code != Some(0) {
            left_out(test, &format!("rotel does not start here: {}", answer.stderr.trim()));
            return None;
        }
        Some(program)
    }

    pub(super) async fn start(program: &Path, mesh: &TestMesh) -> Self {
        let address = ports::tcp();
        let mut command = Command::new(program);
        command.args(["start", "--exporter", "blackhole"]);
        command.args(["--debug-log", "traces", "--debug-log-verbosity", "detailed"]);
        command.args(["--otlp-http-endpoint", &address.to_string()]);
        command.args(["--otlp-grpc-endpoint", &ports::tcp().to_string()]);
        let server = Server::start("rotel", command, mesh.folder(), &[address.port()]).await;
        Self { address, server }
    }

    pub(super) fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// All spans so far. Their resource is printed before them, and of each span its trace, its parent and then its id.
    pub(super) fn spans(&self) -> Vec<PrintedSpan> {
        let log = self.server.log();
        let (mut instance, mut trace, mut parent) = ("", "", "");
        let mut spans = Vec::new();
        for (name, value) in log.lines().filter_map(|line| line.split_once(':')) {
            let value = value.trim();
            match name.trim() {
                "-> service.instance.id" => {
                    let text = value.strip_prefix("Str(").and_then(|text| text.strip_suffix(')'));
                    instance = text.unwrap_or(value);
                }
                "Trace ID" => trace = value,
                "Parent ID" => parent = value,
                "ID" => spans.push(PrintedSpan {
                    instance: instance.into(),
                    trace: trace.into(),
                    id: value.into(),
                    parent: parent.into(),
                }),
                _ => {}
            }
        }
        spans
    }
}
