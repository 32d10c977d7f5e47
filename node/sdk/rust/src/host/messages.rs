//! `wattle:messaging` and `wattle:requests`.

use std::time::Duration;

pub use handler::exports::wattle::messaging::incoming_handler::{Guest, Message};
pub(crate) use responder::is_request;

use super::wattle::messaging::producer;
use super::wattle::requests::{requester, responder};
use crate::messages::{ALREADY_REPLIED, MessageId, NO_REQUEST};
use crate::{Error, ErrorKind, Result};

pub mod handler {
    wit_bindgen::generate!({ path: "wit/wattle-messaging-0.1.0", world: "handler", pub_export_macro: true });
}

impl From<Message> for crate::messages::Message {
    fn from(Message { subject, body, id }: Message) -> Self {
        let id = id.map(|id| MessageId { publisher: id.publisher, sequence: id.sequence });
        Self { subject, body, id }
    }
}

pub(crate) fn publish(subject: &str, body: &[u8]) -> Result<()> {
    producer::publish(subject, body).map_err(convert)
}

pub(crate) fn publish_durable(subject: &str, body: &[u8]) -> Result<MessageId> {
    let id = producer::publish_durable(subject, body).map_err(convert)?;
    Ok(MessageId { publisher: id.publisher, sequence: id.sequence })
}

pub(crate) fn request(subject: &str, body: &[u8], timeout: Duration) -> Result<Vec<u8>> {
    use requester::Error as Case;
    let millis = timeout.as_millis().try_into().unwrap_or(u32::MAX);
    requester::request(subject, body, millis).map_err(|error| match error {
        Case::BadSubject(why) => Error::invalid(why),
        Case::NotAllowed(why) => Error::new(ErrorKind::Refused, why),
        Case::TooLarge(why) => Error::new(ErrorKind::TooLarge, why),
        Case::Busy(why) => Error::new(ErrorKind::Busy, why),
        Case::NoResponders(why) | Case::Timeout(why) | Case::NoReply(why) => {
            Error::new(ErrorKind::Unavailable, why)
        }
        Case::Other(why) => Error::other(why),
    })
}

pub(crate) fn reply(body: &[u8]) -> Result<()> {
    responder::reply(body).map_err(|error| match error {
        responder::Error::NoRequest => Error::invalid(NO_REQUEST),
        responder::Error::AlreadyReplied => Error::invalid(ALREADY_REPLIED),
        responder::Error::TooLarge => {
            Error::new(ErrorKind::TooLarge, "the reply exceeds the size limit of a message")
        }
    })
}

fn convert(error: producer::Error) -> Error {
    match error {
        producer::Error::BadSubject(why) => Error::invalid(why),
        producer::Error::NotAllowed(why) => Error::new(ErrorKind::Refused, why),
        producer::Error::TooLarge(why) => Error::new(ErrorKind::TooLarge, why),
        producer::Error::Full(why) => Error::new(ErrorKind::Busy, why),
        producer::Error::Other(why) => Error::other(why),
    }
}
