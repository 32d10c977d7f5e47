//! Stops the running build commands.
//!
//! They stay in the terminal's process group, so that they can prompt for a password and receive Ctrl-C. Their
//! descendants are therefore looked up in `/proc`.

use std::fs;
use std::io::{self, ErrorKind};
use std::process::{Child, Command};
use std::sync::{Mutex, MutexGuard, PoisonError};

use rustix::process::{Pid, Signal, kill_process};

/// The running commands, or `None` after [`stop_builds`].
static RUNNING: Mutex<Option<Vec<Pid>>> = Mutex::new(Some(Vec::new()));

/// Lists a command as running until it is dropped.
pub(super) struct RunningCommand(Pid);

impl RunningCommand {
    pub(super) fn spawn(command: &mut Command) -> io::Result<(Child, Self)> {
        let mut running = running();
        let running = running.as_mut().ok_or(ErrorKind::Interrupted)?;
        let child = command.spawn()?;
        let id = Pid::from_child(&child);
        running.push(id);
        Ok((child, Self(id)))
    }
}

impl Drop for RunningCommand {
    fn drop(&mut self) {
        if let Some(running) = running().as_mut() {
            running.retain(|id| *id != self.0);
        }
    }
}

/// Terminates this process's builds with their descendants, and refuses further ones. Call it before exiting.
pub fn stop_builds() {
    let (mut left, mut paused) = (running().take().unwrap_or_default(), Vec::new());
    while let Some(id) = left.pop() {
        // A paused process starts no further children.
        let _ = kill_process(id, Signal::STOP);
        left.extend(children(id));
        paused.push(id);
    }
    for signal in [Signal::TERM, Signal::CONT] {
        paused.iter().for_each(|id| _ = kill_process(*id, signal));
    }
}

fn running() -> MutexGuard<'static, Option<Vec<Pid>>> {
    RUNNING.lock().unwrap_or_else(PoisonError::into_inner)
}

fn children(parent: Pid) -> impl Iterator<Item = Pid> {
    let pid = |text: &str| Pid::from_raw(text.trim().parse().ok()?);
    fs::read_dir("/proc").into_iter().flatten().flatten().filter_map(move |entry| {
        let id = pid(entry.file_name().to_str()?)?;
        let status = fs::read_to_string(entry.path().join("status")).ok()?;
        (pid(status.lines().find_map(|line| line.strip_prefix("PPid:"))?)? == parent).then_some(id)
    })
}
