//! HTTP requests into a component, streaming both ways.

mod handler;
mod spin_headers;
mod whole;

use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};

use bytes::Bytes;
use http::header::HOST;
use http::{HeaderValue, Request, Response, StatusCode};
use http_body::{Body, Frame, SizeHint};
use http_body_util::BodyExt as _;
use tokio::sync::oneshot;
use wasmtime_wasi_http::p2::bindings::http::types::ErrorCode;
use wasmtime_wasi_http::p2::body::HyperOutgoingBody;
use wattle_contracts::call::{CallError, ErrorKind, TraceContext};
use wattle_runtime_wasi::http::Head;

pub(super) use self::handler::Handler;
pub(super) use self::spin_headers::SpinRoutes;
use super::{Actor, Shared};
use crate::deadline::{Client, MovingDeadline};
use crate::host::REQUEST_HANDLER;
use crate::host_services::CallContext;
use crate::http_body::{BodyError, HttpBody};
use crate::http_heads::is_grpc;
use crate::output_gate::{GatedBody, OutputGate};
use crate::trap;

impl Actor {
    /// Passes a request to the component, and returns once it has set the response head. The body
    /// streams while the component keeps running, with the call's time limit as its idle timeout.
    /// Dropping the future earlier stops the component. Dropping the body closes the stream that it
    /// writes to.
    pub async fn http(
        &self,
        context: CallContext,
        mut request: Request<HttpBody>,
    ) -> Result<Response<HttpBody>, CallError> {
        if !self.route_as_spin(&context, &mut request) {
            let mut response = Response::new(HttpBody::empty());
            *response.status_mut() = StatusCode::NOT_FOUND;
            return Ok(response);
        }
        let trace = context.trace;
        let counter = self.shared.outcomes.of_request(&request);
        let begun = self.begin(context, request)?;
        let response = self.answer(begun, trace).await;
        counter.inspect(|counter| counter.add_response(response.as_ref().map(Response::status)));
        let response = response.map_err(|error| self.shared.failed(trace, "http", error))?;
        self.shared.calls.answered(response.status());
        Ok(response)
    }

    /// Sets Spin's headers if the component has Spin's routes. Returns false if none of those matches.
    fn route_as_spin(&self, context: &CallContext, request: &mut Request<HttpBody>) -> bool {
        self.spin_routes.as_ref().is_none_or(|routes| routes.set_headers(&context.source, request))
    }

    async fn answer(
        &self,
        begun: Begun,
        trace: TraceContext,
    ) -> Result<Response<HttpBody>, CallError> {
        let Begun { mut guest, mut head, broken, deadline, gate } = begun;
        // Poll the component first. Most have written the whole response when they return, and then
        // need no background task.
        let first = deadline.limit(async {
            let event = tokio::select! {
                biased;
                ended = &mut guest => Event::Ended(ended),
                head = &mut head => Event::Head(head),
            };
            gate.wait().pass().await.map(|()| event)
        });
        let first = first.await.map_err(|_| self.shared.deadline_error())??;

        let streaming = |body| {
            let body = Streaming { body, broken: broken.clone(), moving: deadline.clone() };
            HttpBody::new(GatedBody::new(body, gate.clone()))
        };
        match first {
            Event::Ended(Err(error)) => match head.try_recv() {
                // Send the partial response, which fails where the component did.
                Ok(Ok(response)) => {
                    self.shared.failed(trace, "http", error);
                    Ok(response.map(streaming))
                }
                _ => Err(error),
            },
            Event::Ended(Ok(())) => {
                let head = head.try_recv().map_err(|_| self.shared.no_response())?;
                // A reused instance may have kept the body, and write to it in a later call.
                let response = self.shared.response(head)?;
                Ok(response.map(|body| HttpBody::new(GatedBody::new(body, gate))))
            }
            Event::Head(Err(_)) => match deadline.limit(guest).await {
                // The component dropped the response outparam, possibly because it trapped.
                Ok(ended) => Err(ended.err().unwrap_or_else(|| self.shared.no_response())),
                Err(_) => Err(self.shared.deadline_error()),
            },
            Event::Head(Ok(head)) => {
                let response = self.shared.response(head)?;
                let is_grpc = is_grpc(response.headers());
                deadline.set_client(if is_grpc { Client::Watched } else { Client::Unwatched });
                self.finish_in_background(guest, trace, broken.clone(), deadline.clone());
                Ok(response.map(streaming))
            }
        }
    }

    /// Keeps the component running after its response has begun.
    fn finish_in_background(
        &self,
        mut guest: Guest,
        trace: TraceContext,
        broken: Arc<OnceLock<CallError>>,
        deadline: Arc<MovingDeadline>,
    ) {
        let shared = self.shared.clone();
        self.component.engine().spawn_background(async move {
            let error = match deadline.limit_component(&mut guest).await {
                Ok(Ok(())) => return,
                Ok(Err(error)) => error,
                Err(_) => shared.deadline_error(),
            };
            // Only the body's reader and the log still need the outcome.
            let _ = broken.set(shared.failed(trace, "http", error));
        });
    }

    /// Prepares the component's handling of a request. Nothing runs until it is polled.
    fn begin(&self, context: CallContext, request: Request<HttpBody>) -> Result<Begun, CallError> {
        let Some(handler) = &self.handler else {
            let message = format!("{} does not export {REQUEST_HANDLER}", self.id());
            return Err(CallError::new(ErrorKind::NotLinked, message));
        };
        let in_flight = self.shared.enter()?;
        let mut seat = self.instances.seat(&self.shared, context)?;
        if self.component.answers_once() {
            seat.end_after_call();
        }
        let longest = self.shared.limits.streaming;
        let deadline = seat.state()?.deadline();
        let deadline =
            Arc::new(MovingDeadline::new(deadline, longest, self.shared.retired.clone()));
        seat.state_mut()?.end_by(deadline.clone());
        let mut request = request;
        if !request.body().is_end_stream() {
            let moving = deadline.clone();
            request = request.map(|body| {
                HttpBody::new(body.map_frame(move |frame| {
                    moving.put_off();
                    frame
                }))
            });
        }
        if request.uri().authority().is_none() && !request.headers().contains_key(HOST) {
            // HTTP/1.0 does not require a host, but components expect one.
            request.headers_mut().insert(HOST, HeaderValue::from_static("localhost"));
        }
        let (set, head) = oneshot::channel::<Head>();
        let accepted = handler.accept(seat.store.data_mut(), request, set).map_err(|error| {
            let message = format!("failed to pass the request to {}: {error:#}", self.id());
            CallError::new(ErrorKind::Internal, message)
        })?;

        let (interface, instances) = (handler.interface(), self.instances.clone());
        let (actor, broken) = (self.shared.clone(), Arc::new(OnceLock::new()));
        let gate = seat.state()?.gate().clone();
        let guest: Guest = Box::pin({
            let broken = broken.clone();
            async move {
                // Drop the instance first, so that a free concurrency slot implies a free instance.
                let (_in_flight, mut seat) = (in_flight, seat);
                let called = async {
                    let instance = seat.instance(instances.pre()).await?;
                    let gate = seat.watch_gate()?;
                    let returned = accepted.handle(&mut seat.store, &instance).await;
                    gate.wait().pass().await?;
                    returned
                };
                let called = called.await;
                if let Some(fuel) = instances.used(&seat) {
                    actor.host_services.used(fuel);
                }
                match called {
                    Ok(()) => {
                        instances.give_back(seat);
                        Ok(())
                    }
                    // Its instance is not used again.
                    Err(error) if trap::is_clean_exit(&error) => Ok(()),
                    Err(error) => {
                        let error = seat.failure(interface, &error);
                        // Set the error before the store is dropped, which closes the body's channel.
                        let _ = broken.set(error.clone());
                        Err(error)
                    }
                }
            }
        });
        Ok(Begun { guest, head, broken, deadline, gate })
    }
}

/// The future in which the component handles a request.
type Guest = Pin<Box<dyn Future<Output = Result<(), CallError>> + Send>>;

/// A started request.
struct Begun {
    guest: Guest,
    head: oneshot::Receiver<Head>,
    /// The component's error, once it has failed.
    broken: Arc<OnceLock<CallError>>,
    deadline: Arc<MovingDeadline>,
    gate: Arc<OutputGate>,
}

enum Event {
    Ended(Result<(), CallError>),
    Head(Result<Head, oneshot::error::RecvError>),
}

impl Shared {
    fn response(&self, head: Head) -> Result<Response<HyperOutgoingBody>, CallError> {
        head.map_err(|code| {
            let message = match code {
                ErrorCode::InternalError(Some(why)) => {
                    format!("{} returned an error: {why}", self.id)
                }
                code => format!("{} responded with the error {code:?}", self.id),
            };
            CallError::new(ErrorKind::Trapped, message)
        })
    }

    fn no_response(&self) -> CallError {
        let message = format!("{} returned without a response", self.id);
        CallError::new(ErrorKind::Trapped, message)
    }
}

/// A body whose component is still running. If the component fails, the body must fail too, instead
/// of looking complete.
struct Streaming {
    body: HyperOutgoingBody,
    broken: Arc<OnceLock<CallError>>,
    moving: Arc<MovingDeadline>,
}

impl Drop for Streaming {
    fn drop(&mut self) {
        self.moving.set_client(Client::None);
    }
}

impl Body for Streaming {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let polled = Pin::new(&mut self.body).poll_frame(context);
        self.moving.set_awaited(polled.is_pending());
        polled.map(|frame| match (frame, self.broken.get()) {
            (Some(Ok(frame)), _) => {
                self.moving.put_off();
                Some(Ok(frame))
            }
            (_, Some(error)) => Some(Err(BodyError::new(error.to_string()))),
            (Some(Err(error)), None) => Some(Err(BodyError::new(error.to_string()))),
            (None, None) => None,
        })
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
