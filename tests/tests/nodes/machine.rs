//! A machine with a network namespace and a clock of its own, whose node runs in the background.

use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use wattle_tests::clock::Clock;
use wattle_tests::command::{self, Answer};
use wattle_tests::network::Place;
use wattle_tests::paths;
use wattle_tests::wait::{PATIENCE, eventually, holds};

/// Number of lines of a node's log that a failure shows.
const LOG_LINES: usize = 40;

/// Timeout of a request, which a partition would otherwise hold up for long.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

pub(super) struct Machine {
    pub(super) name: &'static str,
    pub(super) place: Place,
    pub(super) clock: Clock,
    /// The value of `HTTPS_PROXY`.
    pub(super) proxy: Option<String>,
    home: PathBuf,
    /// The home folder with the admin's keys, which every command but `wattle up` uses.
    pub(super) admin_home: PathBuf,
    node: Option<Pid>,
}

/// A response of the guest `till`.
#[derive(Debug)]
pub(super) struct Response {
    /// 0 if there was none in time.
    pub(super) status: u16,
    /// `None` if the gateway responded by itself.
    pub(super) version: Option<u32>,
    pub(super) text: String,
}

impl Machine {
    pub(super) fn new(folder: &Path, name: &'static str, admin: &str, place: Place) -> Self {
        let home = folder.join(name);
        fs::create_dir_all(&home).unwrap();
        let clock = Clock::new(folder, name);
        Self { name, place, clock, proxy: None, home, admin_home: folder.join(admin), node: None }
    }

    pub(super) fn data(&self) -> PathBuf {
        self.home.join("data")
    }

    pub(super) fn backup(&self) -> PathBuf {
        self.home.join("backup")
    }

    /// Runs a command that needs no node.
    pub(super) async fn run(&self, args: &[&str]) -> Answer {
        command::run(self.prepare(Command::new(paths::wattle()), &self.admin_home, args).into())
            .await
    }

    /// Runs a command on this machine's node.
    pub(super) async fn wattle(&self, args: &[&str]) -> Answer {
        self.run(&[args, &["--data", self.data().to_str().unwrap()]].concat()).await
    }

    /// Runs `wattle up -d`, and returns what it printed.
    pub(super) async fn up(&mut self, flags: &[&str]) -> String {
        let data = self.data();
        let args = [&["up", "-d", "--data", data.to_str().unwrap()], flags].concat();
        let up = self.prepare(self.place.command(&paths::wattle()), &self.home, &args);
        self.start(up).await
    }

    /// Runs the setup script of a new site from `stick`, and returns what it printed.
    pub(super) async fn set_up(&mut self, stick: &str, code: &str) -> String {
        let (script, data) = (format!("{stick}/wattle/setup"), self.data());
        let args = [script.as_str(), "--code", code, "--data", data.to_str().unwrap()];
        let mut setup = self.prepare(self.place.command(Path::new("sh")), &self.home, &args);
        setup.env("PREFIX", &self.home);
        self.start(setup).await
    }

    /// Runs a command that starts the node.
    async fn start(&mut self, command: Command) -> String {
        let answer = command::run(command.into()).await;
        // Also after a failure, which may leave the node running.
        if let Ok(socket) = tokio::net::UnixStream::connect(self.data().join("api.sock")).await {
            self.node = socket.peer_cred().unwrap().pid().and_then(Pid::from_raw);
        }
        answer.ok()
    }

    /// Ends the node with a signal, and waits until it is gone.
    pub(super) async fn stop(&mut self, signal: Signal) {
        let node = self.node.take().unwrap();
        kill_process(node, signal).expect("the node has not ended by itself");
        eventually("the node ends", PATIENCE, async || {
            let status = fs::read_to_string(format!("/proc/{node}/status")).unwrap_or_default();
            let is_zombie = status.contains("State:\tZ") && status.contains("Threads:\t1\n");
            holds(status.is_empty() || is_zombie, status)
        })
        .await;
    }

    /// Freezes the node.
    pub(super) fn pause(&self) {
        kill_process(self.node.unwrap(), Signal::STOP).unwrap();
    }

    /// The bytes that the node has sent to its disk, as the kernel counts them.
    pub(super) fn written_bytes(&self) -> u64 {
        let counts = fs::read_to_string(format!("/proc/{}/io", self.node.unwrap())).unwrap();
        counts.lines().find_map(|line| line.strip_prefix("write_bytes: ")).unwrap().parse().unwrap()
    }

    /// Sends a request to the guest `till` through the gateway of this machine.
    pub(super) async fn get(&self, app: &str, path: &str) -> Response {
        let (status, body) = self.request("GET", app, path).await;
        let (first, text) = body.split_once(' ').unwrap_or_default();
        let version = first.parse().ok();
        let text = if version.is_some() { text } else { &body };
        Response { status, version, text: text.into() }
    }

    /// Sends a request to the gateway of this machine. Returns the status, which is 0 after a timeout, and the body.
    pub(super) async fn request(&self, method: &str, host: &str, path: &str) -> (u16, String) {
        self.request_with(method, path, &format!("host: {host}")).await
    }

    /// The same with these lines of `headers`.
    pub(super) async fn request_with(
        &self,
        method: &str,
        path: &str,
        headers: &str,
    ) -> (u16, String) {
        self.request_within(REQUEST_TIMEOUT, method, path, headers).await
    }

    /// The same with another `timeout`.
    pub(super) async fn request_within(
        &self,
        timeout: Duration,
        method: &str,
        path: &str,
        headers: &str,
    ) -> (u16, String) {
        let process = format!("/proc/{}/ns/net", self.node.unwrap());
        assert!(Path::new(&process).exists(), "the node has ended by itself");
        let mut response = String::new();
        let exchange = async {
            let socket = self.place.tcp_socket();
            let mut stream = socket.connect((Ipv4Addr::LOCALHOST, 8080).into()).await?;
            stream
                .write_all(
                    format!("{method} {path} HTTP/1.0\r\n{headers}\r\ncontent-length: 0\r\n\r\n")
                        .as_bytes(),
                )
                .await?;
            stream.read_to_string(&mut response).await
        };
        if !matches!(tokio::time::timeout(timeout, exchange).await, Ok(Ok(1..))) {
            return (0, response);
        }
        let (head, body) = response.split_once("\r\n\r\n").unwrap();
        (head.split(' ').nth(1).unwrap().parse().unwrap(), body.into())
    }

    fn prepare(&self, mut command: Command, home: &Path, args: &[&str]) -> Command {
        command.args(args).current_dir(home).env_clear().env("PATH", "/usr/sbin:/usr/bin:/bin");
        command.env("HOME", home).env("XDG_RUNTIME_DIR", &self.home);
        command.envs(self.proxy.iter().map(|url| ("HTTPS_PROXY", url)));
        self.clock.apply_to(&mut command);
        command
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        if let Some(node) = self.node {
            let _ = kill_process(node, Signal::KILL);
        }
        if std::thread::panicking() {
            let log = fs::read_to_string(self.data().join("node.log")).unwrap_or_default();
            let lines: Vec<&str> = log.lines().collect();
            let end = lines[lines.len().saturating_sub(LOG_LINES)..].join("\n");
            eprintln!("--- the end of the log of {}\n{end}\n---", self.name);
        }
    }
}
