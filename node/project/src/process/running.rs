//! Stops the running commands of builds and tests.
//!
//! Builds stay in the terminal's process group, so that they can prompt for a password and receive Ctrl-C. Their
//! descendants are therefore looked up in `/proc`. A test leads a process group, which also has its orphans.

use std::io::{self, BufRead, ErrorKind, Write as _};
use std::process::{Child, ChildStdin, Command};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use std::{fs, mem, thread};

use rustix::process::{Pid, Signal, kill_process, kill_process_group, test_kill_process_group};

/// Time for a process group to exit before it is killed.
const GRACE_TIME: Duration = Duration::from_secs(3);

/// Interval between two checks whether it has.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

static RUNNING: Mutex<Running> =
    Mutex::new(Running { commands: Vec::new(), is_stopped: false, watchdog: None });

struct Running {
    commands: Vec<Pid>,
    is_stopped: bool,
    watchdog: Option<ChildStdin>,
}

impl Running {
    /// Writes the ids of all commands as one line.
    fn report(&mut self) {
        let ids: String = self.commands.iter().map(|id| format!("{id} ")).collect();
        if let Some(watchdog) = &mut self.watchdog {
            // A build needs no watchdog.
            let _ = watchdog.write_all((ids + "\n").as_bytes());
        }
    }
}

/// Lists a command as running until it is dropped.
pub(crate) struct RunningCommand(Pid);

impl RunningCommand {
    pub(crate) fn spawn(command: &mut Command) -> io::Result<(Child, Self)> {
        let mut running = running();
        if running.is_stopped {
            return Err(ErrorKind::Interrupted.into());
        }
        let child = command.spawn()?;
        let id = Pid::from_child(&child);
        running.commands.push(id);
        running.report();
        Ok((child, Self(id)))
    }

    /// Stops what is left of its process group.
    pub(crate) fn stop_group(self) {
        stop_groups(&[self.0]);
    }
}

impl Drop for RunningCommand {
    fn drop(&mut self) {
        let mut running = running();
        running.commands.retain(|id| *id != self.0);
        running.report();
    }
}

/// Terminates this process's builds and tests with their descendants, and refuses further ones. Call it before exiting.
pub fn stop_commands() {
    let commands = {
        let mut running = running();
        running.is_stopped = true;
        mem::take(&mut running.commands)
    };
    stop(&commands);
    running().report();
}

/// Reports the running commands to a process that calls [`stop_reported_commands`]. `None` closes the pipe.
pub fn report_commands_to(watchdog: Option<ChildStdin>) {
    running().watchdog = watchdog;
}

/// Waits for the end of another process's reports. Then stops the commands that it has left, and the process `also`.
pub fn stop_reported_commands(reports: impl BufRead, also: Option<Pid>) {
    let last = reports.lines().map_while(Result::ok).last().unwrap_or_default();
    stop(&Vec::from_iter(last.split_whitespace().filter_map(pid).chain(also)));
}

fn stop(commands: &[Pid]) {
    let (mut left, mut paused) = (commands.to_vec(), Vec::new());
    while let Some(id) = left.pop() {
        // A paused process starts no further children.
        let _ = kill_process(id, Signal::STOP);
        left.extend(children(id));
        paused.push(id);
    }
    for signal in [Signal::TERM, Signal::CONT] {
        paused.iter().for_each(|id| _ = kill_process(*id, signal));
    }
    stop_groups(commands);
}

/// Stops the process groups of those commands that lead one.
fn stop_groups(commands: &[Pid]) {
    let send = |signal| commands.iter().for_each(|id| _ = kill_process_group(*id, signal));
    send(Signal::TERM);
    let begun = Instant::now();
    while commands.iter().any(|id| test_kill_process_group(*id).is_ok()) {
        if begun.elapsed() > GRACE_TIME {
            return send(Signal::KILL);
        }
        thread::sleep(POLL_INTERVAL);
    }
}

fn running() -> MutexGuard<'static, Running> {
    RUNNING.lock().unwrap_or_else(PoisonError::into_inner)
}

fn pid(text: &str) -> Option<Pid> {
    Pid::from_raw(text.trim().parse().ok().filter(|id| *id > 0)?)
}

fn children(parent: Pid) -> impl Iterator<Item = Pid> {
    fs::read_dir("/proc").into_iter().flatten().flatten().filter_map(move |entry| {
        let id = pid(entry.file_name().to_str()?)?;
        let status = fs::read_to_string(entry.path().join("status")).ok()?;
        (pid(status.lines().find_map(|line| line.strip_prefix("PPid:"))?)? == parent).then_some(id)
    })
}
