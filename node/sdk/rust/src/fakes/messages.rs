//! A broker that records messages, and passes requests to the test's responders.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use super::{Service, outbox, reach, with};
use crate::messages::{ALREADY_REPLIED, Message, MessageId, NO_REQUEST};
use crate::{Error, ErrorKind, Result};

type Responder = Rc<dyn Fn(Message) -> Result<()>>;

#[derive(Default)]
pub(crate) struct Broker {
    pub(crate) published: Vec<Message>,
    pub(crate) responders: BTreeMap<String, Responder>,
    pub(crate) has_outbox: bool,
    /// The reply to each request that is being handled, innermost last.
    replies: Vec<Option<Vec<u8>>>,
    sequence: u64,
}

impl Broker {
    pub(super) fn next_id(&mut self) -> MessageId {
        self.sequence += 1;
        MessageId { publisher: "test".into(), sequence: self.sequence }
    }
}

pub(crate) fn publish(subject: &str, body: &[u8]) -> Result<()> {
    let message = accept(subject, body)?;
    with(|state| state.broker.published.push(message));
    Ok(())
}

pub(crate) fn publish_durable(subject: &str, body: &[u8]) -> Result<MessageId> {
    let message = accept(subject, body)?;
    let id = with(|state| state.broker.next_id());
    outbox::stage(Message { id: Some(id.clone()), ..message })?;
    Ok(id)
}

pub(crate) fn request(subject: &str, body: &[u8], _timeout: Duration) -> Result<Vec<u8>> {
    let message = accept(subject, body)?;
    let failed =
        |why: &str| Error::new(ErrorKind::Unavailable, format!("no reply on `{subject}`: {why}"));
    let responder = with(|state| state.broker.responders.get(subject).cloned());
    let responder = responder.ok_or_else(|| failed("add a handler with `testing::respond`"))?;
    with(|state| state.broker.replies.push(None));
    let handled = responder(message);
    with(|state| state.broker.replies.pop().flatten()).ok_or_else(|| match handled {
        Ok(()) => failed("the handler returned without one"),
        Err(error) => failed(&error.to_string()),
    })
}

pub(crate) fn is_request() -> bool {
    with(|state| !state.broker.replies.is_empty())
}

pub(crate) fn reply(body: &[u8]) -> Result<()> {
    with(|state| match state.broker.replies.last_mut() {
        None => Err(Error::invalid(NO_REQUEST)),
        Some(Some(_)) => Err(Error::invalid(ALREADY_REPLIED)),
        Some(slot) => {
            *slot = Some(body.into());
            Ok(())
        }
    })
}

pub(super) fn accept(subject: &str, body: &[u8]) -> Result<Message> {
    reach(Service::Messages)?;
    let is_token = |token: &str| {
        !token.is_empty() && token.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c))
    };
    if !subject.split('.').all(is_token) {
        return Err(Error::invalid(format!(
            "`{subject}` is not a subject: use letters, digits, `-` and `_`, separated by dots"
        )));
    }
    Ok(Message::new(subject, body))
}
