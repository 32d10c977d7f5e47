//! Runs `age` or `tar` as a part of a pipeline.

use std::io::{self, ErrorKind, Read as _};
use std::os::unix::process::ExitStatusExt as _;
use std::process::{Child, ChildStderr, ChildStdin, Command, Stdio};
use std::thread::{self, JoinHandle};

use anyhow::{Context as _, Result, bail};
use rustix::process::Signal;

/// Maximum size of a program's error message, in bytes.
const MAX_MESSAGE_BYTES: u64 = 1024;

/// A running program, which is ended if the command fails first.
pub(crate) struct Program {
    name: String,
    child: Child,
    /// The reader of its standard error.
    errors: Option<JoinHandle<Vec<u8>>>,
}

/// The failure of a program whose reader has exited, and knows the cause.
#[derive(Debug, thiserror::Error)]
#[error("the reader of its output has exited")]
pub(crate) struct OutputClosed;

impl Program {
    pub(crate) fn start(command: &mut Command) -> Result<Self> {
        let name = command.get_program().display().to_string();

        match command.stderr(Stdio::piped()).spawn() {
            Ok(mut child) => {
                let errors = child.stderr.take().map(|pipe| thread::spawn(|| read_message(pipe)));
                Ok(Self { name, child, errors })
            }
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

        let message = self.errors.take().and_then(|reader| reader.join().ok()).unwrap_or_default();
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

/// Returns the start of `pipe`, and discards the rest, since a full pipe would block the program.
fn read_message(mut pipe: ChildStderr) -> Vec<u8> {
    let mut message = Vec::new();
    _ = pipe.by_ref().take(MAX_MESSAGE_BYTES).read_to_end(&mut message);
    _ = io::copy(&mut pipe, &mut io::sink());
    message
}
