//! The signals that stop a node, or a command that runs beside one.

use std::io;
use std::time::Duration;

use tokio::signal::unix::{Signal, SignalKind, signal};
use wattle_node_local::system::ignores_hangup;

/// The name of the signal that ends a drain early if it comes again.
pub(super) const INTERRUPT: &str = "SIGINT";

/// Time for a runtime to pick up a signal that has arrived.
const PICKUP_TIME: Duration = Duration::from_millis(10);

/// The handlers of SIGINT, SIGTERM and SIGHUP.
pub struct StopSignals {
    interrupt: Signal,
    terminate: Signal,
    /// A process that was started with nohup keeps running.
    hangup: Option<Signal>,
    was_interrupted: bool,
}

impl StopSignals {
    /// Installs the handlers. Call it within a runtime.
    pub fn new() -> io::Result<Self> {
        Ok(Self {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
            hangup: if ignores_hangup() { None } else { Some(signal(SignalKind::hangup())?) },
            was_interrupted: false,
        })
    }

    /// Waits for a signal, and returns its name.
    pub async fn next(&mut self) -> &'static str {
        tokio::select! {
            _ = self.interrupt.recv() => INTERRUPT,
            _ = self.terminate.recv() => "SIGTERM",
            Some(()) = async { self.hangup.as_mut()?.recv().await } => "SIGHUP",
        }
    }

    /// Waits for SIGINT.
    pub(super) async fn interrupted(&mut self) {
        self.interrupt.recv().await;
        self.was_interrupted = true;
    }

    /// Whether a signal has come that [`Self::next`] has not returned. Call it outside a runtime, before a restart.
    pub(super) fn is_pending(&mut self) -> io::Result<bool> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let next = runtime.block_on(async { tokio::time::timeout(PICKUP_TIME, self.next()).await });
        Ok(self.was_interrupted || next.is_ok())
    }
}
