//! `wattle:messaging@0.2.0`. It has its own bindings, since a second version would rename those of the first.

use std::time::{Duration, UNIX_EPOCH};

pub(crate) use delivery::{origin, origin_app};

use self::wattle::messaging::{delivery, outbox};
use crate::messages::{Destination, MessageId, NO_MESSAGE, Outcome, Time};
use crate::{Error, ErrorKind, Result};

wit_bindgen::generate!({ path: "wit-draft2/wattle-messaging-0.2.0", world: "imports" });

pub(crate) fn send(to: Destination, subject: &str, body: &[u8]) -> Result<MessageId> {
    let id = outbox::send(&lower_destination(to), subject, body).map_err(convert)?;
    Ok(MessageId { publisher: id.publisher, sequence: id.sequence })
}

pub(crate) fn outcome(id: &MessageId) -> Result<Outcome> {
    use outbox::MessageOutcome as Case;
    let id = outbox::MessageId { publisher: id.publisher.clone(), sequence: id.sequence };
    Ok(match outbox::outcome(&id).map_err(convert)? {
        Case::Waiting => Outcome::Waiting,
        Case::Handled => Outcome::Handled,
        Case::Parked(why) => Outcome::Parked(why),
        Case::Expired => Outcome::Expired,
        Case::Dropped => Outcome::Dropped,
        Case::Unknown => Outcome::Unknown,
    })
}

pub(crate) fn schedule(
    key: &str,
    due: Time,
    subject: &str,
    body: &[u8],
    to: Option<Destination>,
) -> Result<()> {
    let to = to.map(lower_destination);
    outbox::schedule(key, lower_time(due), subject, body, to.as_ref()).map_err(convert)
}

pub(crate) fn cancel(key: &str) -> Result<bool> {
    outbox::cancel(key).map_err(convert)
}

pub(crate) fn reject(reason: &str) -> Result<()> {
    delivery::reject(reason).map_err(|delivery::Error::NoMessage| Error::invalid(NO_MESSAGE))
}

fn lower_destination(Destination { site, deadline }: Destination) -> outbox::Destination {
    outbox::Destination { site, deadline: deadline.map(lower_time) }
}

/// Rounds up, so that nothing happens early.
fn lower_time(time: Time) -> outbox::Time {
    let millis =
        |time: Duration| time.as_nanos().div_ceil(1_000_000).try_into().unwrap_or(u64::MAX);
    match time {
        Time::At(time) => outbox::Time::At(time.duration_since(UNIX_EPOCH).map_or(0, millis)),
        Time::After(delay) => outbox::Time::After(millis(delay)),
    }
}

fn convert(error: outbox::Error) -> Error {
    use outbox::Error as Case;
    match error {
        Case::BadSubject(why) | Case::Invalid(why) => Error::invalid(why),
        Case::NotAllowed(why) => Error::new(ErrorKind::Refused, why),
        Case::TooLarge(why) => Error::new(ErrorKind::TooLarge, why),
        Case::Full(why) => Error::new(ErrorKind::Busy, why),
        Case::NoOutbox(why) => Error::new(ErrorKind::NotFound, why),
        Case::Unavailable(why) => Error::new(ErrorKind::Unavailable, why),
        Case::Other(why) => Error::other(why),
    }
}
