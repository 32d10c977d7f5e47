//! Signals from the reader task to a call's task: capacity is available, or the call has ended.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::atomic::{AtomicU8, Ordering};
use std::task::Poll;

use futures::task::AtomicWaker;

const ROOM: u8 = 1;
const GONE: u8 = 2;

/// A signal with one receiver and any number of senders.
#[derive(Debug, Default)]
pub(super) struct Signal {
    state: AtomicU8,
    waker: AtomicWaker,
}

/// The call has ended, and its result is no longer needed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct CallOver;

impl Signal {
    pub(super) fn room(&self) {
        self.tell(ROOM);
    }

    pub(super) fn gone(&self) {
        self.tell(GONE);
    }

    fn tell(&self, what: u8) {
        self.state.fetch_or(what, Ordering::AcqRel);
        self.waker.wake();
    }

    /// Waits until capacity has been signalled since the last wait, or the call has ended.
    pub(super) async fn wait(&self) -> Result<(), CallOver> {
        poll_fn(|cx| {
            self.waker.register(cx.waker());
            match self.state.fetch_and(!ROOM, Ordering::AcqRel) {
                state if state & GONE != 0 => Poll::Ready(Err(CallOver)),
                state if state & ROOM != 0 => Poll::Ready(Ok(())),
                _ => Poll::Pending,
            }
        })
        .await
    }

    /// Runs `work`, and cancels it if the call ends.
    pub(super) async fn or_over<T>(&self, work: impl Future<Output = T>) -> Result<T, CallOver> {
        let mut work = pin!(work);
        poll_fn(|cx| {
            if let Poll::Ready(done) = work.as_mut().poll(cx) {
                return Poll::Ready(Ok(done));
            }
            self.waker.register(cx.waker());
            match self.state.load(Ordering::Acquire) & GONE {
                0 => Poll::Pending,
                _ => Poll::Ready(Err(CallOver)),
            }
        })
        .await
    }
}
