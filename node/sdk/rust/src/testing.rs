//! Sets up and inspects the fakes. They belong to the current thread, so each test has its own, and starts empty.
//!
//! The fakes don't read the manifest, and enforce neither its grants nor a node's size limits.

#[cfg(feature = "sql")]
mod migrations;

use std::fmt::Display;
use std::mem::take;
use std::rc::Rc;
use std::time::Duration;

#[cfg(feature = "sql")]
pub use migrations::migrate;

use crate::fakes::outbox::Handling;
use crate::fakes::with;
use crate::http::{self, IntoResponse, Request};
use crate::log::Level;
use crate::messages::{Message, Outcome};
use crate::{Error, Result, websockets};

/// A service that can have an outage.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Service {
    /// All buckets.
    KeyValue,
    /// All databases.
    Sql,
    /// All containers.
    Blobs,
    /// Publishing and requests.
    Messages,
}

/// Sets a value of the component's `config`.
pub fn set_config(name: &str, value: impl Display) {
    let value = value.to_string();
    with(|state| state.config.insert(name.into(), value));
}

/// Sets a secret.
pub fn set_secret(name: &str, value: impl Into<Vec<u8>>) {
    with(|state| state.secrets.insert(name.into(), value.into()));
}

/// Starts or ends an outage, during which the service's operations fail.
pub fn set_available(service: Service, is_available: bool) {
    with(
        |state| {
            if is_available {
                state.outages.remove(&service)
            } else {
                state.outages.insert(service)
            }
        },
    );
}

/// Advances the clock by which keys and messages expire, and scheduled messages become due. It stands still otherwise.
pub fn advance(time: Duration) {
    with(|state| {
        state.now += time;
        state.catch_up();
    });
}

/// Makes durable messages commit and roll back with the open transaction, as `outbox` in the manifest does. Messages to
/// one site and scheduled messages need it.
pub fn use_outbox() {
    with(|state| state.broker.has_outbox = true);
}

/// Takes the messages that were published since the last call.
pub fn published() -> Vec<Message> {
    with(|state| take(&mut state.broker.published))
}

/// Takes the messages that were sent to one site since the last call, each with that site.
pub fn sent() -> Vec<(String, Message)> {
    with(|state| {
        let new = state.outbox.sent().filter(|sent| !sent.is_taken);
        let taken = new.map(|sent| {
            sent.is_taken = true;
            (sent.site.clone(), sent.message.clone())
        });
        taken.collect()
    })
}

/// Sets the app from which the messages of `deliver` come.
pub fn set_origin_app(app: &str) {
    with(|state| state.outbox.origin_app = Some(app.into()));
}

/// Passes a message from the site `origin` to a handler. The outcome is `Handled`, `Parked` after a rejection, or
/// `Waiting` after any other error. If the message is one of [`sent`], its sender sees that outcome too. If it has
/// expired, the handler is not called.
pub fn deliver<E>(
    handler: impl FnOnce(Message) -> Result<(), E>,
    message: Message,
    origin: &str,
) -> Outcome {
    let id = message.id.clone();
    let has_expired = with(|state| {
        state.outbox.sent().any(|sent| sent.message.id == id && sent.outcome == Outcome::Expired)
    });
    if has_expired {
        return Outcome::Expired;
    }

    with(|state| state.outbox.handling = Some(Handling { origin: origin.into(), rejection: None }));
    let is_handled = handler(message).is_ok();
    with(|state| {
        let outcome = match state.outbox.handling.take().and_then(|handling| handling.rejection) {
            Some(why) => Outcome::Parked(why),
            None if is_handled => Outcome::Handled,
            None => Outcome::Waiting,
        };
        let sent = state.outbox.sent().find(|sent| sent.message.id == id);
        if let Some(sent) = sent {
            sent.outcome = outcome.clone();
        }
        outcome
    })
}

/// Takes the messages that were sent to a WebSocket since the last call.
pub fn received(connection: &websockets::Connection) -> Vec<websockets::Message> {
    with(|state| take(&mut state.clients.entry(connection.0.clone()).or_default().received))
}

/// Takes the lines that were logged since the last call.
pub fn logged() -> Vec<(Level, String)> {
    with(|state| take(&mut state.log))
}

/// Passes the requests on `subject` to a message handler.
pub fn respond<E: Display>(subject: &str, handler: impl Fn(Message) -> Result<(), E> + 'static) {
    let responder = Rc::new(move |message| handler(message).map_err(Error::other));
    with(|state| state.broker.responders.insert(subject.into(), responder));
}

/// Sends a request to an HTTP handler whose response is text.
pub fn request<R: IntoResponse>(
    handler: impl FnOnce(Request) -> R,
    method: &str,
    uri: &str,
    body: impl Into<Vec<u8>>,
) -> Result<::http::Response<String>> {
    let request = ::http::Request::builder().method(method).uri(uri).body(body.into());
    let (head, body) = http::respond(request.map_err(Error::other)?, handler).into_parts();
    let text = String::from_utf8(body)
        .map_err(|_| Error::invalid("the response is not UTF-8: call the handler directly"))?;
    Ok(::http::Response::from_parts(head, text))
}
