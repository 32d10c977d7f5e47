//! `wattle:websocket`.

use handler::exports::wattle::websocket::handler::{Acceptance, Guest, Refusal, Request};
use handler::wattle::websocket::connections as wit;

use crate::http::{IntoResponse as _, bad_request, header};
use crate::websockets::{Connection, Delivery, Handler, Handshake, Message};
use crate::{Error, ErrorKind, Result};

pub mod handler {
    wit_bindgen::generate!({ path: "wit/wattle-websocket-0.1.0", world: "server", pub_export_macro: true });
}

impl<T: Handler> Guest for T {
    fn on_open(id: String, opening: Request) -> Result<Acceptance, Refusal> {
        let mut request = ::http::Request::get(opening.path_with_query);
        for (name, value) in opening.headers {
            if header::SEC_WEBSOCKET_PROTOCOL != name.as_str() {
                request = request.header(name, value);
            }
        }
        for protocol in opening.protocols {
            request = request.header(header::SEC_WEBSOCKET_PROTOCOL, protocol);
        }
        let request = request.body(Vec::new()).map_err(|why| bad_request("head", why));
        match request.and_then(|request| T::open(&Connection(id), request)) {
            Ok(Handshake::Accept { state, protocol }) => Ok(Acceptance { state, protocol }),
            Ok(Handshake::Refuse(status, reason)) => {
                Err(Refusal { status: status.as_u16(), reason })
            }
            Err(error) => {
                let (head, body) = error.into_response().into_parts();
                Err(Refusal {
                    status: head.status.as_u16(),
                    reason: String::from_utf8_lossy(&body).into(),
                })
            }
        }
    }

    fn on_message(id: String, state: String, message: wit::Message) -> Result<(), String> {
        let message = match message {
            wit::Message::Text(text) => Message::Text(text),
            wit::Message::Binary(bytes) => Message::Binary(bytes),
        };
        T::message(&Connection(id), &state, message).map_err(|error| error.to_string())
    }

    fn on_close(id: String, state: String, code: u16, reason: String) -> Result<(), String> {
        T::close(&Connection(id), &state, code, &reason).map_err(|error| error.to_string())
    }
}

pub(crate) fn send(id: &str, message: Message) -> Result<()> {
    wit::send(id, &lower(message)).map_err(convert)
}

pub(crate) fn close(id: &str, code: u16, reason: &str) -> Result<()> {
    wit::close(id, code, reason).map_err(convert)
}

pub(crate) fn join(id: &str, group: &str) -> Result<()> {
    wit::join(id, group).map_err(convert)
}

pub(crate) fn leave(id: &str, group: &str) -> Result<()> {
    wit::leave(id, group).map_err(convert)
}

pub(crate) fn broadcast(group: &str, message: Message) -> Result<Delivery> {
    let sent = wit::broadcast(group, &lower(message)).map_err(convert)?;
    Ok(Delivery { connections: sent.connections, missed_gateways: sent.missed_gateways })
}

fn lower(message: Message) -> wit::Message {
    match message {
        Message::Text(text) => wit::Message::Text(text),
        Message::Binary(bytes) => wit::Message::Binary(bytes),
    }
}

fn convert(error: wit::Error) -> Error {
    match error {
        wit::Error::Closed => Error::new(ErrorKind::NotFound, "the connection is closed"),
        wit::Error::Invalid(why) => Error::invalid(why),
        wit::Error::Unavailable(why) => Error::new(ErrorKind::Unavailable, why),
    }
}
