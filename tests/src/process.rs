//! A process that is killed on drop, and prints its log if the test fails.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

use crate::wait;

/// Number of log lines shown.
const SHOWN: usize = 60;

/// A running process. It is only ever killed by its own id.
#[derive(Debug)]
pub struct Process {
    child: Child,
    log: PathBuf,
    /// The signal that ends it at once.
    kill_signal: Signal,
}

impl Process {
    /// Starts `command`, and appends its standard error to the file `log`.
    pub fn start(mut command: Command, log: &Path) -> Self {
        Self::spawn(command.stdout(Stdio::null()), log, Signal::KILL)
    }

    /// Like [`Self::start`], for a server: the log has its standard output too, and `kill_signal` ends it.
    pub(crate) fn start_server(command: &mut Command, log: &Path, kill_signal: Signal) -> Self {
        Self::spawn(command.stdout(open_log(log)), log, kill_signal)
    }

    fn spawn(command: &mut Command, log: &Path, kill_signal: Signal) -> Self {
        command.stdin(Stdio::null()).stderr(open_log(log));
        let child = command.spawn().unwrap_or_else(|error| panic!("{command:?}: {error}"));
        Self { child, log: log.into(), kill_signal }
    }

    /// Its id.
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// The exit status, if it has exited.
    pub fn ended(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().expect("a child can be waited for")
    }

    /// Asks it to end.
    pub fn terminate(&self) {
        self.signal(Signal::TERM);
    }

    /// Ends it as Ctrl-C does.
    pub fn interrupt(&self) {
        self.signal(Signal::INT);
    }

    /// Freezes it with SIGSTOP.
    pub fn pause(&self) {
        self.signal(Signal::STOP);
    }

    /// Undoes [`Self::pause`].
    pub fn resume(&self) {
        self.signal(Signal::CONT);
    }

    /// Waits up to `within` for the exit status.
    pub async fn end(&mut self, within: Duration) -> ExitStatus {
        wait::eventually("the process ends", within, async || {
            self.ended().ok_or_else(|| "it is still there".into())
        })
        .await
    }

    /// Ends it at once, like a crash.
    pub fn kill(&mut self) {
        // The id of a process that was waited for may belong to another one.
        if self.ended().is_none() {
            self.signal(self.kill_signal);
            let _ = self.child.wait();
        }
    }

    /// Everything that it and its predecessors wrote to the log.
    pub fn log(&self) -> String {
        String::from_utf8_lossy(&fs::read(&self.log).unwrap_or_default()).into_owned()
    }

    /// Its state and the end of its log, for the output of a failed test.
    pub(crate) fn report(&mut self) -> String {
        let state = match self.ended() {
            Some(status) => format!("has ended ({status})"),
            None => "is still running".into(),
        };

        let log = self.log();
        let lines: Vec<&str> = log.lines().collect();
        let shown = lines[lines.len().saturating_sub(SHOWN)..].join("\n");
        format!("--- the end of {}, whose process {state}\n{shown}\n---", self.log.display())
    }

    pub(crate) fn signal(&self, signal: Signal) {
        let id = i32::try_from(self.child.id()).ok().and_then(Pid::from_raw);
        // An error means that it has already exited. Its id is not reused until it is waited for.
        let _ = kill_process(id.expect("a child has an id"), signal);
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", self.report());
        }
        self.kill();
    }
}

/// The processes that the process `id` has started, and that have not been waited for.
pub fn children_of(id: u32) -> Vec<Pid> {
    let threads = fs::read_dir(format!("/proc/{id}/task")).into_iter().flatten();
    let lists = threads.filter_map(|it| fs::read_to_string(it.ok()?.path().join("children")).ok());
    let ids: String = lists.collect();
    ids.split_whitespace().filter_map(|id| Pid::from_raw(id.parse().ok()?)).collect()
}

fn open_log(log: &Path) -> File {
    let file = File::options().create(true).append(true).open(log);
    file.unwrap_or_else(|error| panic!("{}: {error}", log.display()))
}
