//! Starts the process of a provider, within its limits.

use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream as StdUnixStream;
use std::process::Stdio;

use rustix::process::{Pid, Signal, kill_process_group};
use tokio::net::UnixStream;
use tokio::process::{Child, Command};

use super::Program;
use super::files::Files;
use super::output::follow;

/// The search path for other programs, such as a script's interpreter.
const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// A shell script that sets the limits and then executes the program. Setting them from outside needs a privilege that
/// containers lack. Core dumps are disabled, since the memory contains secrets.
const LIMITED: &str = r#"ulimit -c 0 && ulimit -d "$0" && exec "$@""#;

/// A process and its descendants. Dropping this kills them.
pub(super) struct Running {
    child: Child,
    id: Pid,
}

/// Starts the process with one end of a socket as its standard input, and returns the other end.
pub(super) fn launch(program: &Program, files: &Files) -> io::Result<(Running, UnixStream)> {
    let (ours, theirs) = StdUnixStream::pair()?;
    ours.set_nonblocking(true)?;
    let mut command = Command::new("/bin/sh");
    command
        .args(["-c", LIMITED, &(program.process.memory_bytes / 1024).to_string()])
        .arg(&files.program)
        .args(&program.process.arguments)
        .current_dir(&files.folder)
        // The process must not inherit the node's environment.
        .env_clear()
        .envs([("PATH", PATH), ("LANG", "C.UTF-8")])
        .env("HOME", &files.folder)
        .stdin(Stdio::from(OwnedFd::from(theirs)))
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .process_group(0)
        .kill_on_drop(true);
    if let Some(user) = files.user {
        command.uid(user).gid(user);
    }
    let mut child = command.spawn()?;
    let id = child.id().and_then(|id| Pid::from_raw(i32::try_from(id).ok()?));
    let id = id.ok_or_else(|| io::Error::other("it exited immediately"))?;
    if let Some(output) = child.stdout.take() {
        tokio::spawn(follow(output, program.log.clone(), ("info", "stdout")));
    }
    if let Some(output) = child.stderr.take() {
        tokio::spawn(follow(output, program.log.clone(), ("warn", "stderr")));
    }
    Ok((Running { child, id }, UnixStream::from_std(ours)?))
}

impl Running {
    pub(crate) fn id(&self) -> i32 {
        self.id.as_raw_nonzero().get()
    }

    /// Kills the process group, and returns the exit status as text.
    pub(crate) async fn end(mut self) -> String {
        self.kill();
        match self.child.wait().await {
            Ok(status) => status.to_string(),
            Err(error) => error.to_string(),
        }
    }

    fn kill(&self) {
        // An error means that no process is left. The id can't be reused until the child is reaped.
        if self.child.id().is_some() {
            let _ = kill_process_group(self.id, Signal::KILL);
        }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.kill();
    }
}
