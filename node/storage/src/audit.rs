//! This node's audit log: a hash chain of admissions, refusals, changes and runs.
//!
//! One thread writes; the tasks that report events never wait for it. Other nodes witness the log's head, so that
//! truncation is detected (`witness`). The office keeps copies of the logs of other sites (`copy`).

mod copy;
mod excerpt;
mod files;
mod keep;
mod member_throttle;
mod read;
mod segment;
mod throttle;
mod witness;
mod writer;

pub use copy::{AuditArrival, AuditCopy};
pub use excerpt::Excerpt;
pub use files::Folder;
pub use read::{AuditLine, AuditReport, cross_check};
pub use witness::witness;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{SyncSender, TrySendError, sync_channel};
use std::thread::JoinHandle;
use std::time::Instant;

use anyhow::{Context as _, Result};
use parking_lot::Mutex;
use tokio::sync::watch;
use wattle_contracts::audit::{AuditEvent, Head};
use wattle_contracts::id::NodeId;
use wattle_contracts::key::SigningKey;
use wattle_mesh_net::WallClock;

use keep::Keep;
use member_throttle::MemberThrottle;
use writer::Writer;

/// Capacity of the write queue, in entries. Any excess is counted as lost.
const QUEUE: usize = 4096;

/// A handle on this node's audit log.
#[derive(Debug)]
pub struct Audit {
    queue: SyncSender<WriterCommand>,
    limit: u64,
    lost: Arc<AtomicU64>,
    members: Arc<Mutex<MemberThrottle>>,
    head: watch::Receiver<Head>,
    /// The heads of other nodes' logs when this node last ran.
    witnessed: BTreeMap<NodeId, Head>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

/// A command for the writer.
#[derive(Debug)]
enum WriterCommand {
    Happened(AuditEvent),
    /// Flush and sign, then drop the sender.
    Sync(SyncSender<()>),
    /// Flush, sign and exit.
    End,
}

impl Audit {
    /// Opens the log in `folder`, and checks the end of it. At most `limit` bytes of it are kept.
    pub fn open(
        folder: Folder,
        key: Arc<SigningKey>,
        clock: WallClock,
        limit: u64,
    ) -> Result<Arc<Self>> {
        let (mut keep, opened) = Keep::open(folder, key, limit)?;
        // Record these first, before the node signs its new head.
        if let Err(error) = begin(&mut keep, clock, &opened.problems) {
            tracing::error!("the audit log can't be written: {error:#}");
        }
        let (queue, told) = sync_channel(QUEUE);
        let (shown, head) = watch::channel(keep.head());
        let lost = Arc::new(AtomicU64::new(0));
        let members = Arc::new(Mutex::new(MemberThrottle::default()));
        let writer = Writer::new(keep, clock, lost.clone(), members.clone(), shown);
        let thread = std::thread::Builder::new()
            .name("audit".into())
            .spawn(move || writer.run(&told))
            .context("can't start the thread that writes the audit log")?;
        let (witnessed, thread) = (opened.witnessed, Mutex::new(Some(thread)));
        Ok(Arc::new(Self { queue, limit, lost, members, head, witnessed, thread }))
    }

    /// Records an event. Never waits for the disk.
    pub fn note(&self, mut event: AuditEvent) {
        // This comes before the queue, which a flood would fill at the cost of other events.
        if let Some(member) = member_throttle::member_behind(&event)
            && !self.members.lock().admits(Instant::now(), member, &mut event)
        {
            return;
        }

        match self.queue.try_send(WriterCommand::Happened(event)) {
            Ok(()) => {}
            Err(TrySendError::Full(_) | TrySendError::Disconnected(_)) => {
                self.lost.fetch_add(1, Ordering::Relaxed);
            }
        }
    }

    /// Blocks until the writer has tried to sync and sign all earlier events.
    pub fn sync(&self) {
        let (sender, done) = sync_channel(0);
        if self.queue.send(WriterCommand::Sync(sender)).is_ok() {
            _ = done.recv();
        }
    }

    /// The size limit of the log, in bytes.
    pub fn limit(&self) -> u64 {
        self.limit
    }

    /// Watches the head of the log. Checkpoints and entries about the heads of other logs don't move it.
    pub fn head(&self) -> watch::Receiver<Head> {
        self.head.clone()
    }

    /// The heads of other nodes' logs when this node last ran.
    pub(crate) fn witnessed(&self) -> &BTreeMap<NodeId, Head> {
        &self.witnessed
    }

    /// Flushes and closes the log. Later events are lost.
    pub fn close(&self) {
        let thread = self.thread.lock().take();
        if let Some(thread) = thread
            && self.queue.send(WriterCommand::End).is_ok()
            && thread.join().is_err()
        {
            tracing::error!("the thread that writes the audit log failed");
        }
    }
}

/// Records the problems that were found when the log was opened.
fn begin(keep: &mut Keep, clock: WallClock, problems: &[String]) -> Result<()> {
    for why in problems {
        tracing::error!(why, "the audit log has changed since this node last wrote it");
    }
    let damaged = problems.iter().map(|why| AuditEvent::Damaged { why: why.clone() });
    let damaged: Vec<AuditEvent> = damaged.collect();
    if !damaged.is_empty() {
        keep.add(clock.now(), &damaged)?;
    }
    keep.sync()
}

impl wattle_mesh_net::AuditSink for Audit {
    fn note(&self, event: AuditEvent) {
        Audit::note(self, event);
    }
}

#[cfg(test)]
mod tests;
