//! Tracks the requests of one connection for its watchdogs: the last one's start time and HTTP version, and whether
//! its client still waits.

use std::sync::{Mutex, PoisonError};

use http::Version;
use tokio::sync::Notify;
use tokio::time::Instant;

/// The state of a connection's requests.
#[derive(Debug, Default)]
pub(super) struct Requests {
    last: Mutex<Option<LastRequest>>,
    begun: Notify,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct LastRequest {
    pub(super) begun: Instant,
    pub(super) version: Version,
    is_answered: bool,
}

impl Requests {
    /// Records the start of a request.
    pub(super) fn begin(&self, version: Version) {
        let last = LastRequest { begun: Instant::now(), version, is_answered: false };
        *self.last.lock().unwrap_or_else(PoisonError::into_inner) = Some(last);
        self.begun.notify_waiters();
    }

    /// Records the start of a response. With HTTP/2 it may belong to another request.
    pub(super) fn answer(&self) {
        if let Some(last) = &mut *self.last.lock().unwrap_or_else(PoisonError::into_inner) {
            last.is_answered = true;
        }
    }

    pub(super) fn last(&self) -> Option<LastRequest> {
        *self.last.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The HTTP version of the request that waits for a response, if any.
    pub(super) fn waiting(&self) -> Option<Version> {
        self.last().filter(|last| !last.is_answered).map(|last| last.version)
    }

    /// Waits until a request is pending, and returns its HTTP version.
    pub(super) async fn next_waiting(&self) -> Version {
        loop {
            // Subscribe before checking, so that no request is missed.
            let begun = self.begun.notified();
            if let Some(version) = self.waiting() {
                return version;
            }
            begun.await;
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn a_client_waits_until_it_is_answered() {
        let requests = Requests::default();
        let mut next = Box::pin(requests.next_waiting());
        assert!(next.as_mut().now_or_never().is_none());
        requests.begin(Version::HTTP_10);
        assert_eq!(next.await, Version::HTTP_10);
        assert_eq!(requests.next_waiting().await, Version::HTTP_10);
        requests.answer();
        assert!(requests.next_waiting().now_or_never().is_none());
        assert_eq!(requests.last().map(|last| last.version), Some(Version::HTTP_10));
    }
}
