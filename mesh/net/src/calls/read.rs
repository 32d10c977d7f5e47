//! The reading half of a link.

use std::future::poll_fn;
use std::io;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Waker};

use bytes::Bytes;
use futures::FutureExt as _;
use wattle_contracts::call::{CallError, CallHeader, ErrorKind};
use wattle_contracts::wire::{Frame, FrameHead, Side, WireError};
use wattle_mesh_core::mux::{Event, Violation};

use super::codec::Decoder;
use super::inbox::Inbox;
use super::link::{Arriving, FRAMES_PER_WRITE, InCall, PeerLink};
use super::serve::{Job, serve};
use super::signal::Signal;
use crate::service::Reply;

/// Size of one read, in bytes.
const READ_BYTES: usize = 64 * 1024;

/// Size of the frames after which the task yields, in bytes, and what each counts besides its payload. The compressed frames of
/// one read can expand to a gigabyte.
const BYTES_PER_TURN: usize = 4 << 20;
const FRAME_COST: usize = 4096;

/// Why a stream ended.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Ended {
    #[error("the peer closed it")]
    Closed,
    #[error("{0}")]
    Lost(io::Error),
    #[error("the peer closed it in the middle of a frame")]
    CutShort,
    #[error("{0}")]
    Malformed(#[from] WireError),
    #[error("{0}")]
    Violation(#[from] Violation),
}

impl Ended {
    /// Whether the peer sent something that no honest peer sends.
    pub(crate) fn is_fault(&self) -> bool {
        matches!(self, Ended::CutShort | Ended::Malformed(_) | Ended::Violation(_))
    }
}

/// Reads until the stream ends.
pub(super) async fn run(link: &Arc<PeerLink>) -> Ended {
    let mut decoder = Decoder::new(Arc::clone(&link.line));
    let mut scratch = vec![0; READ_BYTES];
    let mut jobs = Vec::new();
    let mut budget = BYTES_PER_TURN;
    loop {
        let read = match poll_fn(|cx| link.stream.poll_read(cx, &mut scratch)).await {
            Ok(read) => read,
            Err(error) => return Ended::Lost(error),
        };
        if read == 0 {
            return if decoder.is_between_frames() { Ended::Closed } else { Ended::CutShort };
        }
        decoder.buffer().extend_from_slice(scratch.get(..read).unwrap_or_default());
        loop {
            if let Err(ended) = take_some(link, &mut decoder, &mut jobs, &mut budget) {
                return ended;
            }
            for (begun, job) in jobs.drain(..).enumerate() {
                // Let QUIC's task send the responses so far, so that the peer can process them meanwhile.
                if begun > 0 && begun % FRAMES_PER_WRITE == 0 {
                    tokio::task::yield_now().await;
                }
                begin(job);
            }
            if budget > 0 {
                break;
            }
            tokio::task::yield_now().await;
            budget = BYTES_PER_TURN;
        }
    }
}

/// Polls a call inline, and spawns a task only if it has to wait. Short calls never do.
fn begin(job: Job) {
    // A panic fails only this call, with an error response, and leaves the stream open.
    let mut serving = Box::pin(AssertUnwindSafe(serve(job)).catch_unwind());
    if serving.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending() {
        tokio::spawn(serving);
    }
}

/// Processes complete frames while `budget` lasts, and adds the new calls among them to `jobs`.
fn take_some(
    link: &Arc<PeerLink>,
    decoder: &mut Decoder,
    jobs: &mut Vec<Job>,
    budget: &mut usize,
) -> Result<(), Ended> {
    while *budget > 0
        && let Some(frame) = decoder.next_frame()?
    {
        *budget = budget.saturating_sub(FRAME_COST + frame.payload.len());
        jobs.extend(take(link, frame)?);
    }
    // No other task would flush the rejections that were just queued.
    if link.mux().has_outgoing() {
        link.flush();
    }
    Ok(())
}

/// Processes one frame. Returns the job if it is a new call.
fn take(link: &Arc<PeerLink>, frame: Frame) -> Result<Option<Job>, Violation> {
    let mut accepted = None;
    let has_body = matches!(frame.head, FrameHead::Call { streams: true, .. });
    let accept = |_: u64, _: &CallHeader| {
        let server = Arc::new(Signal::default());
        let inbox = has_body.then(Arc::<Inbox>::default);
        accepted = Some((server.clone(), inbox.clone()));
        InCall { server, inbox }
    };
    let mut mux = link.mux();
    match mux.receive(frame, accept)? {
        Event::Call { call, header, payload, .. } => {
            drop(mux);
            return Ok(accepted
                .and_then(|(server, inbox)| admit(link, call, *header, payload, server, inbox)));
        }
        Event::RequestData { handle, payload, last, .. } => {
            if let Some(inbox) = &handle.inbox {
                inbox.push(payload);
                if last {
                    inbox.end(Ok(()));
                }
            }
        }
        Event::ReplyRoom { handle, .. } => handle.server.room(),
        Event::RequestRoom { handle, .. } => {
            if let Some(sender) = &handle.sender {
                sender.room();
            }
        }
        Event::RequestUnwanted { handle, .. } => {
            if let Some(sender) = handle.sender.take() {
                sender.gone();
            }
        }
        Event::Reply { mut handle, payload, .. } => {
            if let Some(answer) = handle.answer.take() {
                let _ = answer.send(Ok(Reply { payload, body: None }));
            }
        }
        Event::ReplyStarts { call, handle, payload } => {
            let inbox = Arc::<Inbox>::default();
            handle.inbox = Some(inbox.clone());
            let answer = handle.answer.take();
            // The caller may be gone. The body is then dropped, which needs the lock to tell the
            // peer to stop.
            drop(mux);
            let arriving = Arriving { link: link.clone(), call, side: Side::Caller, inbox };
            let reply = Reply { payload, body: Some(arriving.into_body()) };
            if let Some(answer) = answer {
                let _ = answer.send(Ok(reply));
            }
        }
        Event::ReplyData { handle, payload, .. } => {
            if let Some(inbox) = &handle.inbox {
                inbox.push(payload);
            }
        }
        Event::ReplyEnds { handle, payload, .. } => {
            if let Some(inbox) = &handle.inbox {
                inbox.push(payload);
                inbox.end(Ok(()));
            }
        }
        Event::Failed { handle, error, .. } => handle.fail(error),
        Event::Cancelled { handle, .. } => drop(handle),
        Event::Draining => tracing::debug!(peer = %link.peer, "the peer is draining"),
        Event::Nothing => {}
    }
    Ok(None)
}

/// Accepts a peer's call, if its arguments fit in that peer's memory budget.
fn admit(
    link: &Arc<PeerLink>,
    call: u64,
    header: CallHeader,
    payload: Bytes,
    server: Arc<Signal>,
    inbox: Option<Arc<Inbox>>,
) -> Option<Job> {
    let size = payload.len();
    let held = link.held.fetch_add(size, Ordering::Relaxed);
    if held + size > link.config.held_bytes {
        link.held.fetch_sub(size, Ordering::Relaxed);
        let text = "calls from that node have reached their memory limit for arguments; the call \
             was not begun";
        let error = CallError::new(ErrorKind::Overloaded, text);
        // The call may have been cancelled meanwhile.
        let _ = link.mux().fail(call, error);
        return None;
    }
    Some(Job { link: link.clone(), call, header, payload, server, inbox })
}
