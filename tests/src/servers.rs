//! Third-party servers on this machine. Tests and benchmarks start every one of them through [`Server`].
//!
//! The submodules have the command lines of servers that several tests use.

pub mod garage;
pub mod modbus;
pub mod mosquitto;
pub mod nats;
pub mod nginx;
mod postgres;
pub mod redis;
mod tinyproxy;

use std::env;
use std::fmt::Display;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use rustix::process::Signal;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

pub use self::postgres::Postgres;
pub use self::tinyproxy::Tinyproxy;
use crate::network::Place;
use crate::ports;
use crate::process::Process;
use crate::requirement::left_out;

/// Timeout for a server to become ready. Only one that hangs uses it up, so it allows for a very busy machine.
const READY_TIMEOUT: Duration = Duration::from_secs(180);

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A running server, which is killed on drop. If the test fails, it prints its log and whether it was still running.
///
/// Drop it before its folder, which has the log.
#[derive(Debug)]
pub struct Server {
    name: String,
    command: Command,
    log: PathBuf,
    ports: Vec<u16>,
    kill_signal: Signal,
    process: Mutex<Process>,
}

impl Server {
    /// Runs `command` in `folder`, and waits until it accepts connections on the loopback interface at all of `ports`.
    /// Its output goes to the file `NAME.log` there.
    ///
    /// Every port of the server must come from [`ports::tcp`], including those that it would otherwise derive from
    /// another one. The server must stay in the foreground.
    pub async fn start(name: &str, command: Command, folder: &Path, ports: &[u16]) -> Self {
        Self::start_with(Signal::KILL, name, command, folder, ports).await
    }

    /// [`Self::start`] in a place of a test network, where any `port` is free. The server must listen on that place's address.
    pub async fn start_at(
        place: &Place,
        name: &str,
        command: &Command,
        folder: &Path,
        port: u16,
    ) -> Self {
        let mut inside = place.command(Path::new(command.get_program()));
        inside.args(command.get_args());
        inside.envs(command.get_envs().filter_map(|(name, value)| Some((name, value?))));

        let server = Self::start(name, inside, folder, &[]).await;
        let connect = async || place.tcp_socket().connect((place.address(), port).into()).await;
        server.until(&format!("listen on port {port}"), connect).await;
        server
    }

    /// [`Self::start`] for a server that needs `kill_signal` in order to end its own children.
    async fn start_with(
        kill_signal: Signal,
        name: &str,
        mut command: Command,
        folder: &Path,
        ports: &[u16],
    ) -> Self {
        for port in ports {
            assert!(ports::is_reserved(*port), "the port {port} of {name} is not from `ports`");
        }

        // Servers write crash dumps and other files into their working directory.
        command.current_dir(folder);
        let log = folder.join(format!("{name}.log"));
        let process = Mutex::new(Process::start_server(&mut command, &log, kill_signal));
        let server =
            Self { name: name.into(), command, log, ports: ports.into(), kill_signal, process };

        server.until_listening(ports).await;
        server
    }

    /// The first of its ports.
    pub fn port(&self) -> u16 {
        self.ports[0]
    }

    /// Its output, across restarts.
    pub fn log(&self) -> String {
        self.process().log()
    }

    /// Stops it like a crash.
    pub fn stop(&mut self) {
        self.process().kill();
    }

    /// Stops it if it is running, starts it with the same command, and waits until it accepts connections.
    pub async fn restart(&mut self) {
        self.stop();
        let process = Process::start_server(&mut self.command, &self.log, self.kill_signal);
        *self.process() = process;
        self.until_listening(&self.ports).await;
    }

    /// Waits until it accepts connections at all of `ports`.
    pub async fn until_listening(&self, ports: &[u16]) {
        for &port in ports {
            let connect = async || TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await;
            self.until(&format!("listen on port {port}"), connect).await;
        }
    }

    /// Polls `probe` until it succeeds. `goal` is a verb, such as "accept the login".
    ///
    /// # Panics
    ///
    /// With the server's state and log: as soon as it has exited, or after a timeout.
    pub async fn until<T, E: Display>(
        &self,
        goal: &str,
        probe: impl AsyncFnMut() -> Result<T, E>,
    ) -> T {
        self.until_within(READY_TIMEOUT, goal, probe).await
    }

    async fn until_within<T, E: Display>(
        &self,
        within: Duration,
        goal: &str,
        mut probe: impl AsyncFnMut() -> Result<T, E>,
    ) -> T {
        let mut last_error = "none".to_owned();
        let probes = async {
            loop {
                match probe().await {
                    Ok(value) => return value,
                    Err(error) => last_error = error.to_string(),
                }
                sleep(POLL_INTERVAL).await;
            }
        };
        // It runs beside the probes, since one of them may hang.
        let exit = async {
            while self.process().ended().is_none() {
                sleep(POLL_INTERVAL).await;
            }
        };

        let failure = tokio::select! {
            biased;
            () = exit => format!("exited before it could {goal}"),
            outcome = timeout(within, probes) => match outcome {
                Ok(value) => return value,
                Err(_) => format!("did not {goal} within {within:?}"),
            },
        };
        let report = self.process().report();
        panic!("{} {failure}; last error: {last_error}\n{report}", self.name);
    }

    fn process(&self) -> MutexGuard<'_, Process> {
        self.process.lock().unwrap()
    }
}

/// Finds an installed program. Debian installs servers outside a normal user's `PATH`.
pub fn program(name: &str) -> Option<PathBuf> {
    let path = env::var_os("PATH").unwrap_or_default();
    let folders = env::split_paths(&path).chain(["/usr/local/sbin".into(), "/usr/sbin".into()]);
    folders.map(|folder| folder.join(name)).find(|program| program.is_file())
}

/// Whether [`program`] finds `name`. If not, reports `test` as skipped.
pub fn is_installed(test: &str, name: &str) -> bool {
    let is_found = program(name).is_some();
    if !is_found {
        left_out(test, &format!("this machine has no {name}; `cargo xtask setup` installs it"));
    }
    is_found
}

/// A command for a program that must be installed.
pub fn command(name: &str) -> Command {
    Command::new(program(name).unwrap_or_else(|| panic!("this machine has no {name}")))
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::future::pending;
    use std::net::TcpListener;

    use super::*;

    fn script(text: &str) -> Command {
        let mut command = Command::new("sh");
        command.args(["-c", text]);
        command
    }

    /// The message with which `test` panics.
    async fn failure(test: impl Future<Output = ()> + 'static) -> String {
        let tasks = tokio::task::LocalSet::new();
        let error = tasks.run_until(tasks.spawn_local(test)).await.unwrap_err();
        *error.into_panic().downcast().unwrap()
    }

    #[tokio::test]
    async fn a_server_that_exits_at_once_is_reported_with_its_status_and_log() {
        let message = failure(async {
            let folder = tempfile::tempdir().unwrap();
            let command = script("echo booting; echo port in use >&2; exit 3");
            Server::start("broker", command, folder.path(), &[ports::tcp().port()]).await;
        })
        .await;

        for part in ["broker exited before it could listen", "status: 3", "booting\nport in use"] {
            assert!(message.contains(part), "{message}");
        }
    }

    #[tokio::test]
    async fn an_exit_after_a_restart_is_noticed_while_a_probe_hangs() {
        let message = failure(async {
            let folder = tempfile::tempdir().unwrap();
            let command = script("[ -e lock ] && echo locked && exit 4; : >lock; exec sleep 600");
            let mut server = Server::start("broker", command, folder.path(), &[]).await;
            // The file also shows that the folder is its working directory.
            server.until("lock", async || folder.path().join("lock").metadata()).await;

            server.restart().await;
            server.until("respond", async || pending::<Result<(), Infallible>>().await).await;
        })
        .await;

        for part in ["exited before it could respond", "status: 4", "\nlocked\n"] {
            assert!(message.contains(part), "{message}");
        }
    }

    #[tokio::test]
    async fn a_timeout_shows_the_log_and_that_the_server_still_runs() {
        let message = failure(async {
            let folder = tempfile::tempdir().unwrap();
            let command = script("echo loading; exec sleep 600");
            let server = Server::start("broker", command, folder.path(), &[]).await;
            server.until("log", async || server.log().find("loading").ok_or("no line")).await;

            server.until_within(Duration::ZERO, "respond", async || Err::<(), _>("refused")).await;
        })
        .await;

        for part in ["did not respond", "last error: refused", "still running", "loading"] {
            assert!(message.contains(part), "{message}");
        }
    }

    #[tokio::test]
    #[should_panic(expected = "is not from `ports`")]
    async fn a_port_that_another_socket_could_take_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        Server::start("broker", script("exit 0"), folder.path(), &[port]).await;
    }
}
