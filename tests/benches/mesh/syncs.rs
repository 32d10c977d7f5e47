//! Counts the syncs of a node with `strace`.

use std::io::{BufRead as _, BufReader};
use std::process::{Child, Command, Stdio};

use anyhow::{Context as _, Result, ensure};
use rustix::process::{Pid, Signal, kill_process};

use crate::node::Node;

/// A running trace.
pub(crate) struct SyncTrace {
    tracer: Child,
    output: tempfile::NamedTempFile,
}

impl SyncTrace {
    /// Attaches to all threads of `node`. That needs root on most systems.
    pub(crate) fn start(node: &Node) -> Result<Self> {
        let output = tempfile::NamedTempFile::new()?;
        let tracer = Command::new("strace")
            .args(["-f", "-e", "trace=fsync,fdatasync", "-p", &node.process_id().to_string(), "-o"])
            .arg(output.path())
            .stderr(Stdio::piped())
            .spawn()
            .context("strace is not installed")?;
        let mut trace = Self { tracer, output };

        let mut first = String::new();
        let errors = trace.tracer.stderr.as_mut().context("strace has no output")?;
        BufReader::new(errors).read_line(&mut first)?;
        ensure!(first.contains("attached"), "strace can't attach to the node");
        Ok(trace)
    }

    /// Ends the trace, and returns the number of syncs.
    pub(crate) fn count(mut self) -> Result<usize> {
        kill_process(Pid::from_child(&self.tracer), Signal::INT)?;
        self.tracer.wait()?;
        Ok(std::fs::read_to_string(self.output.path())?.matches("sync(").count())
    }
}

impl Drop for SyncTrace {
    fn drop(&mut self) {
        _ = self.tracer.kill();
        _ = self.tracer.wait();
    }
}
