//! The task of one WebSocket. It reads a message, calls the component and writes the replies, without waking another
//! thread if the component runs on this node.

use std::sync::Arc;
use std::time::Duration;

use hyper::upgrade::OnUpgrade;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use wattle_contracts::call::{CallError, ErrorKind, Source};
use wattle_contracts::id::ComponentId;
use wattle_contracts::websocket::{WebSocketEvent, WebSocketEventKind};
use wattle_runtime::CallContext;

use super::WebSocketServer;
use super::read_budget::MeteredSocket;
use super::transport::ClientTransport;
use crate::gateway::clients::Client;
use crate::websockets::{CloseCause, Registration};

/// Timeout for a client to read its remaining messages and the close frame.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(30);

/// The same while the node stops.
const CLOSE_TIMEOUT_AT_STOP: Duration = Duration::from_secs(1);

/// The first and the longest pause before an event is offered again to an overloaded component.
const MIN_BACKOFF: Duration = Duration::from_millis(2);
const MAX_BACKOFF: Duration = Duration::from_millis(100);

/// Interval at which an event that has waited for long checks whether its connection is closing.
const CLOSE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// An accepted connection.
pub(super) struct Session {
    pub(super) server: Arc<WebSocketServer>,
    pub(super) target: ComponentId,
    /// The state with which the component accepted it.
    pub(super) state: String,
    pub(super) registration: Registration,
    pub(super) _slot: Client,
}

impl Session {
    /// Serves the connection until it has closed. Calls are boxed, so that an idle connection holds no memory for them.
    pub(super) async fn run(self, upgrade: OnUpgrade) {
        let queue = &*self.registration.queue;
        let Ok(Ok(stream)) = timeout(self.server.timeout, upgrade).await else {
            queue.abort(CloseCause::Lost);
            return Box::pin(self.report_close(&CloseCause::Lost)).await;
        };
        let socket = MeteredSocket::new(stream, Arc::clone(&self.registration.app.read_budget));
        let mut transport = ClientTransport::new(socket, queue, self.server.idle).await;
        let cause = loop {
            let call = match transport.receive().await {
                Ok(message) => Box::pin(self.deliver(WebSocketEventKind::Message(message))),
                Err(cause) => break cause,
            };
            if let Err(error) = transport.write_during(call).await {
                self.warn(format_args!("closed, since `on-message` failed: {error}"));
                queue.close(match error.kind {
                    ErrorKind::Unreachable | ErrorKind::Overloaded => {
                        CloseCause::HandlerUnavailable
                    }
                    _ => CloseCause::HandlerFailed,
                });
            }
        };
        Box::pin(async { tokio::join!(self.close(transport), self.report_close(&cause)) }).await;
    }

    async fn close(&self, transport: ClientTransport<'_>) {
        let stopped = async {
            self.server.state.stopping().cancelled().await;
            sleep(CLOSE_TIMEOUT_AT_STOP).await;
        };
        tokio::select! {
            _ = timeout(CLOSE_TIMEOUT, transport.close()) => {}
            () = stopped => {}
        }
    }

    async fn report_close(&self, cause: &CloseCause) {
        let status = cause.status();
        if cause.is_violation() {
            self.warn(format_args!("closed with code {}: {}", status.code, status.reason));
        }
        if *cause != CloseCause::RouteRemoved
            && let Err(error) = self.deliver(WebSocketEventKind::Close(status)).await
        {
            self.warn(format_args!("`on-close` failed: {error}"));
        }
    }

    /// Calls the component. An overloaded one has not started the call, so the event waits for it. Only the events of a
    /// connection that is closing have a time limit for that.
    async fn deliver(&self, kind: WebSocketEventKind) -> Result<(), CallError> {
        let Registration { id, app, queue } = &self.registration;
        let event = WebSocketEvent { connection: (**id).into(), state: self.state.clone(), kind };
        let latest_start = Instant::now() + self.server.timeout;
        let is_too_late = || Instant::now() >= latest_start && queue.close_cause().is_some();
        let give_up = async {
            sleep_until(latest_start).await;
            while !is_too_late() {
                sleep(CLOSE_CHECK_INTERVAL).await;
            }
        };
        let _permit = tokio::select! {
            biased;
            permit = app.calls.acquire() => permit,
            () = give_up => {
                let why = "the app is busy with its other connections";
                return Err(CallError::new(ErrorKind::Overloaded, why));
            }
        };

        let mut backoff = MIN_BACKOFF;
        loop {
            let context = CallContext::new(Source::Gateway, Instant::now() + self.server.timeout);
            match self.server.router.websocket_event(context, &self.target, &event).await {
                Err(error) if error.kind == ErrorKind::Overloaded && !is_too_late() => {}
                outcome => return outcome.map(drop),
            }
            sleep(backoff).await;
            backoff = (2 * backoff).min(MAX_BACKOFF);
        }
    }

    fn warn(&self, what: std::fmt::Arguments<'_>) {
        let message = format!("connection {}: {what}", self.registration.id);
        self.server.router.log_websocket(&self.target, &message);
    }
}
