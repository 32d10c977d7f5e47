//! Standard output and error of a component, line by line to the node's log.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};

use bytes::Bytes;
use tokio::io::AsyncWrite;
use wasmtime_wasi::async_trait;
use wasmtime_wasi::cli::{IsTerminal, StdoutStream};
use wasmtime_wasi::p2::{OutputStream, Pollable, StreamResult};
use wattle_contracts::call::TraceContext;

use crate::actor::Shared;
use crate::host_services::LogLevel;
use crate::output_gate::OutputGate;

/// Length at which an unterminated line is split, in bytes.
const MAX_LINE: usize = 8 << 10;

/// Maximum size of one write, in bytes.
const MAX_WRITE: usize = 64 << 10;

/// The trace of an instance's current call. A reused instance keeps its streams.
pub(crate) type CurrentTrace = Arc<Mutex<TraceContext>>;

/// A stream whose lines become log lines. An unterminated last line is logged when the last clone is dropped.
#[derive(Clone)]
pub(crate) struct LogStream {
    line: Arc<Mutex<Line>>,
}

impl LogStream {
    pub(crate) fn new(
        actor: Arc<Shared>,
        gate: Arc<OutputGate>,
        trace: CurrentTrace,
        level: LogLevel,
        name: &'static str,
    ) -> Self {
        let line = Line { actor, gate, trace, level, name, text: Vec::new() };
        Self { line: Arc::new(Mutex::new(line)) }
    }

    fn append(&self, bytes: &[u8]) {
        // The text is still usable after a panic elsewhere.
        self.line.lock().unwrap_or_else(PoisonError::into_inner).append(bytes);
    }
}

struct Line {
    actor: Arc<Shared>,
    gate: Arc<OutputGate>,
    trace: CurrentTrace,
    level: LogLevel,
    name: &'static str,
    text: Vec<u8>,
}

impl Line {
    fn append(&mut self, bytes: &[u8]) {
        for part in bytes.split_inclusive(|byte| *byte == b'\n') {
            let (part, complete) = match part.strip_suffix(b"\n") {
                Some(part) => (part, true),
                None => (part, false),
            };
            for piece in part.chunks(MAX_LINE) {
                if self.text.len() + piece.len() > MAX_LINE {
                    self.end();
                }
                self.text.extend_from_slice(piece);
            }
            if complete {
                self.end();
            }
        }
    }

    /// Logs the line, even if it is empty, because it may separate others.
    fn end(&mut self) {
        let text = String::from_utf8_lossy(&self.text);
        let trace = *self.trace.lock().unwrap_or_else(PoisonError::into_inner);
        let text = text.strip_suffix('\r').unwrap_or(&text);
        self.gate.log(&self.actor, (trace, self.level), self.name, text);
        self.text.clear();
    }
}

impl Drop for Line {
    fn drop(&mut self) {
        if !self.text.is_empty() {
            self.end();
        }
    }
}

impl IsTerminal for LogStream {
    fn is_terminal(&self) -> bool {
        false
    }
}

impl StdoutStream for LogStream {
    fn async_stream(&self) -> Box<dyn AsyncWrite + Send + Sync> {
        Box::new(self.clone())
    }

    fn p2_stream(&self) -> Box<dyn OutputStream> {
        Box::new(self.clone())
    }
}

/// The stream interface that WASI 0.3 writes to.
impl AsyncWrite for LogStream {
    fn poll_write(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.append(bytes);
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

impl OutputStream for LogStream {
    fn write(&mut self, bytes: Bytes) -> StreamResult<()> {
        self.append(&bytes);
        Ok(())
    }

    fn flush(&mut self) -> StreamResult<()> {
        Ok(())
    }

    fn check_write(&mut self) -> StreamResult<usize> {
        Ok(MAX_WRITE)
    }
}

#[async_trait]
impl Pollable for LogStream {
    async fn ready(&mut self) {}
}
