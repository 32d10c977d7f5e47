//! Supervises a provider's process: starts it, checks its health, restarts it, and drains it.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::UnixStream;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use wattle_contracts::manifest::Process;
use wattle_provider::protocol::{self, FullGreeting, Request, Welcome};

use super::Program;
use super::backoff::Backoff;
use super::client::ProcessStatus;
use super::connection::{Connection, Gone, greet, write_frames};
use super::files::{Files, prepare};
use super::launch::{Running, launch};

/// Interval between health checks.
const HEALTH_INTERVAL: Duration = Duration::from_secs(5);

/// Timeout of a health check. A program that handles requests one by one may have others queued before it.
const HEALTH_TIMEOUT: Duration = Duration::from_secs(30);

/// Timeout for a stopping process to finish its requests.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// Time for a process to exit by itself after its connection closes, so that its own exit status is known.
const EXIT_TIME: Duration = Duration::from_millis(50);

pub(crate) struct Supervisor {
    program: Arc<Program>,
    root: PathBuf,
    state: watch::Sender<ProcessStatus>,
    /// Cancelled when the process is no longer needed.
    stop: CancellationToken,
}

/// The reason why a process has ended.
enum End {
    /// It is no longer needed.
    Drained,
    Failed(String),
}

impl Supervisor {
    pub(crate) fn new(
        program: Program,
        root: PathBuf,
        state: watch::Sender<ProcessStatus>,
        stop: CancellationToken,
    ) -> Self {
        Self { program: Arc::new(program), root, state, stop }
    }

    /// Returns once the process is no longer needed and has exited.
    pub(crate) async fn run(self) {
        let mut backoff = Backoff::new();
        while !self.stop.is_cancelled() {
            let begun = Instant::now();
            self.state.send_replace(ProcessStatus::Starting);
            let End::Failed(why) = self.run_once().await else { return };
            let wait = backoff.after(begun.elapsed());
            self.log("error", &format!("{why}; restarting it in {wait:?}"));
            let provider = &self.program.provider;
            tracing::warn!(%provider, why, "a provider's process has exited");
            self.state.send_replace(ProcessStatus::Ended(why, Instant::now() + wait));
            tokio::select! {
                () = sleep(wait) => {}
                () = self.stop.cancelled() => {}
            }
        }
    }

    async fn run_once(&self) -> End {
        let (running, socket, folder) = match self.start().await {
            Ok(started) => started,
            Err(why) => return End::Failed(format!("failed to start it: {why}")),
        };
        let (mut reader, mut writer) = socket.into_split();
        let welcome = self.welcome(folder);
        let greeted = tokio::select! {
            greeted = greet(&mut reader, &mut writer, &welcome) => greeted,
            () = self.stop.cancelled() => return End::Drained,
        };
        let (requests, features) = match greeted {
            Ok(FullGreeting { greeting, features }) => (greeting.requests, features),
            Err(error) => return self.ended(running, &error.to_string()).await,
        };
        self.log("info", &format!("started as process {}", running.id()));
        let (connection, mut frames) = Connection::new(requests, features);
        let connection = Arc::new(connection);
        self.state.send_replace(ProcessStatus::Ready(Arc::clone(&connection)));
        let why = tokio::select! {
            why = connection.listen(reader) => Some(why),
            why = write_frames(writer, &mut frames) => Some(why),
            why = self.watch_health(&connection) => Some(why),
            () = self.drained(&connection) => None,
        };
        connection.close();
        match why.filter(|_| !self.stop.is_cancelled()) {
            Some(why) => self.ended(running, &why).await,
            None => {
                // It exits by itself after its last response. Anything that remains is killed.
                sleep(EXIT_TIME).await;
                let how = running.end().await;
                self.log("info", &format!("stopped ({how})"));
                End::Drained
            }
        }
    }

    /// Starts the process, and returns it with the node's end of its socket and its data folder. This runs off the
    /// mesh's thread, since writing the program and forking a process as large as a node take a while.
    async fn start(&self) -> Result<(Running, UnixStream, PathBuf), String> {
        let (root, program) = (self.root.clone(), Arc::clone(&self.program));
        let start = move || -> Result<_, String> {
            let files = prepare(&root, &program)
                .map_err(|error| format!("failed to write its files: {error}"))?;
            let (running, socket) =
                launch(&program, &files).map_err(|error| refused(&files, &error))?;
            Ok((running, socket, files.folder))
        };
        tokio::task::spawn_blocking(start).await.map_err(|error| error.to_string())?
    }

    fn welcome(&self, folder: PathBuf) -> Welcome {
        let program = &self.program;
        let own = program.settings.iter().filter(|(name, _)| !is_node_setting(name));
        Welcome {
            protocol: protocol::VERSION,
            contract: program.process.contract.name().into(),
            provider: program.provider.to_string(),
            settings: own.map(|(name, value)| (name.clone(), value.clone())).collect(),
            folder: folder.to_string_lossy().into_owned(),
        }
    }

    /// Returns when the process stops responding to health checks. An error that it reports is only logged, since a
    /// restart would not fix it.
    async fn watch_health(&self, connection: &Connection) -> String {
        let mut last_error = None;
        loop {
            sleep(HEALTH_INTERVAL).await;
            match timeout(HEALTH_TIMEOUT, connection.ask_at_once(Request::Health, &[])).await {
                Ok(Ok((answer, _))) => {
                    if let Some(why) =
                        answer.error.as_deref().filter(|_| answer.error != last_error)
                    {
                        self.log("warn", &format!("not healthy: {why}"));
                    }
                    last_error = answer.error;
                }
                // The reader or the writer reports the reason.
                Ok(Err(Gone)) => std::future::pending().await,
                Err(_) => {
                    return format!(
                        "it did not respond to a health check within {HEALTH_TIMEOUT:?}"
                    );
                }
            }
        }
    }

    /// Waits until the process is no longer needed, and then until it has finished its requests.
    async fn drained(&self, connection: &Connection) {
        self.stop.cancelled().await;
        let drained = timeout(DRAIN_TIMEOUT, connection.ask_at_once(Request::Drain, &[])).await;
        if drained.is_err() {
            self.log("warn", &format!("it did not finish within {DRAIN_TIMEOUT:?}; killing it"));
        }
    }

    async fn ended(&self, running: Running, why: &str) -> End {
        sleep(EXIT_TIME).await;
        let how = running.end().await;
        End::Failed(format!("{why} ({how})"))
    }

    fn log(&self, level: &str, line: &str) {
        (self.program.log)(level, "wattle", line);
    }
}

fn refused(files: &Files, error: &io::Error) -> String {
    let program = files.program.display();
    match files.user {
        Some(user) => {
            format!("{program}, as user {user}, who must be able to traverse its folders: {error}")
        }
        None => format!("{program}: {error}"),
    }
}

/// Whether a setting is meant for the node, and not for the program.
fn is_node_setting(setting: &str) -> bool {
    Process::SETTINGS.contains(&setting)
}
