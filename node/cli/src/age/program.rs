//! Runs `age` or `tar` as a part of a pipeline.

use std::fs::File;
use std::io::ErrorKind;
use std::os::unix::fs::FileExt as _;
use std::os::unix::process::ExitStatusExt as _;
use std::process::{Child, ChildStdin, Command};

use anyhow::{Context as _, Result, bail};
use rustix::process::Signal;

/// Maximum size of a program's error message, in bytes.
const MAX_MESSAGE_BYTES: usize = 1024;

/// A running program, which is ended if the command fails first.
pub(crate) struct Program {
    name: String,
    child: Child,
    /// Its standard error. A pipe could fill up, and block it.
    errors: File,
}

/// The failure of a program whose reader has exited, and knows the cause.
#[derive(Debug, thiserror::Error)]
#[error("the reader of its output has exited")]
pub(crate) struct OutputClosed;

impl Program {
    pub(crate) fn start(command: &mut Command) -> Result<Self> {
        let name = command.get_program().display().to_string();
        let errors = tempfile::tempfile().context("can't create a temporary file")?;

        match command.stderr(errors.try_clone()?).spawn() {
            Ok(child) => Ok(Self { name, child, errors }),
            Err(error) if error.kind() == ErrorKind::NotFound => {
                bail!(
                    "encrypted backups need the program `{name}`: install it (apt install {name})"
                )
            }
            Err(error) => Err(error).with_context(|| format!("can't start {name}")),
        }
    }

    /// Takes the pipe to its standard input.
    pub(crate) fn input(&mut self) -> Result<ChildStdin> {
        self.child.stdin.take().with_context(|| format!("{} has no standard input", self.name))
    }

    /// Waits for its successful exit.
    pub(crate) fn finish(mut self) -> Result<()> {
        let status = self.child.wait()?;
        if status.success() {
            return Ok(());
        }
        if status.signal() == Some(Signal::PIPE.as_raw()) {
            return Err(OutputClosed.into());
        }

        let mut message = vec![0; MAX_MESSAGE_BYTES];
        let size = self.errors.read_at(&mut message, 0)?;
        message.truncate(size);
        match String::from_utf8_lossy(&message).lines().next() {
            Some(line) => bail!("{line}"),
            None => bail!("{} has failed ({status})", self.name),
        }
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        _ = self.child.kill();
        _ = self.child.wait();
    }
}
