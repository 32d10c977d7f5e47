//! HTTP requests with a buffered response, for rehearsals, which have no background tasks or timers.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use bytes::Bytes;
use http::{Request, Response, StatusCode};
use http_body::Body as _;
use tokio::sync::oneshot;
use wasmtime_wasi_http::p2::body::HyperOutgoingBody;
use wattle_contracts::call::{CallError, ErrorKind};

use super::{Begun, Head};
use crate::actor::{Actor, Shared};
use crate::host_services::CallContext;
use crate::http_body::HttpBody;

impl Actor {
    /// Passes a request to the component, and returns the complete response once the component has
    /// returned. A body larger than `most` bytes is an error. Spawns nothing and reads no clock:
    /// the polling caller enforces the timeout.
    pub async fn http_whole(
        &self,
        context: CallContext,
        mut request: Request<HttpBody>,
        most: usize,
    ) -> Result<Response<Bytes>, CallError> {
        if !self.route_as_spin(&context, &mut request) {
            let mut response = Response::new(Bytes::new());
            *response.status_mut() = StatusCode::NOT_FOUND;
            return Ok(response);
        }
        let trace = context.trace;
        let counter = self.shared.outcomes.of_request(&request);
        let Begun { mut guest, head, .. } = self.begin(context, request)?;
        let mut buffer = ResponseBuffer { head: Some(head), response: None, most };
        let answer = poll_fn(|context| {
            let waiting = Arc::new(Waiting::new(context.waker().clone()));
            let waker = Waker::from(Arc::clone(&waiting));
            loop {
                waiting.woken.store(false, Ordering::Relaxed);
                match guest.as_mut().poll(&mut Context::from_waker(&waker)) {
                    Poll::Ready(Err(error)) => return Poll::Ready(Err(error)),
                    Poll::Ready(Ok(())) => return Poll::Ready(buffer.end(&self.shared)),
                    // The component yielded, and is ready to continue.
                    Poll::Pending if waiting.woken.load(Ordering::Relaxed) => break,
                    Poll::Pending => {}
                }
                match buffer.take(&self.shared) {
                    Err(error) => return Poll::Ready(Err(error)),
                    // The component may have been waiting for this data to be consumed.
                    Ok(true) => {}
                    Ok(false) => break,
                }
            }
            waiting.passes_on.store(true, Ordering::Relaxed);
            if waiting.woken.load(Ordering::Relaxed) {
                context.waker().wake_by_ref();
            }
            Poll::Pending
        });
        let answered = answer.await;
        counter.inspect(|counter| counter.add_response(answered.as_ref().map(Response::status)));
        let response = answered.map_err(|error| self.shared.failed(trace, "http", error))?;
        self.shared.calls.answered(response.status());
        Ok(response)
    }
}

/// A waker that distinguishes a yielding component from a blocked one. Consuming the body during a
/// poll also wakes the component, and those wake-ups must not reach the outer task.
struct Waiting {
    woken: AtomicBool,
    passes_on: AtomicBool,
    outer: Waker,
}

impl Waiting {
    fn new(outer: Waker) -> Self {
        Self { woken: AtomicBool::new(false), passes_on: AtomicBool::new(false), outer }
    }
}

impl Wake for Waiting {
    fn wake(self: Arc<Self>) {
        self.woken.store(true, Ordering::Relaxed);
        if self.passes_on.load(Ordering::Relaxed) {
            self.outer.wake_by_ref();
        }
    }
}

/// The response received so far.
struct ResponseBuffer {
    head: Option<oneshot::Receiver<Head>>,
    response: Option<(Response<HyperOutgoingBody>, Vec<u8>)>,
    most: usize,
}

impl ResponseBuffer {
    /// Consumes the available data. Returns false if there was none.
    fn take(&mut self, actor: &Shared) -> Result<bool, CallError> {
        let mut took = false;
        // A component that has sent no head may still trap, which gives a better error.
        let sent = self.head.as_mut().and_then(|head| head.try_recv().ok());
        if let Some(head) = sent {
            self.head = None;
            self.response = Some((actor.response(head)?, Vec::new()));
            took = true;
        }
        let Some((response, bytes)) = &mut self.response else { return Ok(took) };
        let mut context = Context::from_waker(Waker::noop());
        while !response.body().is_end_stream() {
            match Pin::new(response.body_mut()).poll_frame(&mut context) {
                Poll::Pending | Poll::Ready(None) => break,
                Poll::Ready(Some(Err(error))) => {
                    let message = format!("{} aborted its response: {error}", actor.id);
                    return Err(CallError::new(ErrorKind::Trapped, message));
                }
                Poll::Ready(Some(Ok(frame))) => {
                    took = true;
                    bytes.extend_from_slice(&frame.into_data().unwrap_or_default());
                }
            }
            if bytes.len() > self.most {
                let (id, most) = (&actor.id, self.most);
                let message = format!("{id} responded with a body of more than {most} bytes");
                return Err(CallError::new(ErrorKind::Internal, message));
            }
        }
        Ok(took)
    }

    /// Completes the response after the component has returned.
    fn end(&mut self, actor: &Shared) -> Result<Response<Bytes>, CallError> {
        while self.take(actor)? {}
        let (response, bytes) = self.response.take().ok_or_else(|| actor.no_response())?;
        Ok(response.map(|_| bytes.into()))
    }
}
