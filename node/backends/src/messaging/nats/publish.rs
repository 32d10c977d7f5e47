//! Publishing, and the distinction between a refused message and an outage.

use std::pin::pin;
use std::time::Duration;

use async_nats::jetstream::ErrorCode;
use async_nats::jetstream::stream::{Config, DiscardPolicy, RetentionPolicy};
use async_nats::{HeaderMap, header};
use serde::Deserialize;
use serde_json::json;
use tokio::time::sleep;
use wattle_node_providers::messaging::Outgoing;

use crate::messaging::MARK;
use crate::nats::connection::Connection;
use crate::nats::error::{Error, PermissionViolation};

/// Timeout for the acknowledgement of a durable message.
const ACKNOWLEDGEMENT_TIMEOUT: Duration = Duration::from_secs(10);
/// Time without an acknowledgement after which the subject's stream is looked up.
const LOOKUP_DELAY: Duration = Duration::from_secs(3);

/// The reason why the server does not have a message.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NatsPublishError {
    #[error(
        "no stream takes `{0}`, so nothing would store the message: add one in JetStream (nats stream add), or publish \
         live messages"
    )]
    NoStream(String),
    #[error("the stream `{0}` does not acknowledge messages: nats stream edit {0} --ack")]
    NoAcknowledgements(String),
    #[error("the stream that takes `{0}` is unavailable")]
    Unavailable(String),
    #[error("the stream `{0}` will never have room for this message: {1}. Raise its limits")]
    NoRoom(String, Error),
    #[error(transparent)]
    Request(#[from] Error),
}

impl NatsPublishError {
    /// Whether the message is not at fault, so that no try counts.
    pub(crate) fn is_outage(&self) -> bool {
        match self {
            Self::NoStream(_) | Self::NoAcknowledgements(_) | Self::NoRoom(..) => false,
            Self::Unavailable(_) => true,
            Self::Request(error) => error.is_outage(),
        }
    }
}

pub(crate) async fn publish(
    connection: &Connection,
    message: Outgoing,
) -> Result<(), NatsPublishError> {
    let Outgoing { subject, body, id, mark } = message;
    let (subject, size) = (subject.as_str(), body.len());
    let mut headers = HeaderMap::new();
    if let Some(mark) = mark {
        headers.insert(MARK, mark);
    }
    let Some(id) = id else {
        // The denial of a live message arrives too late for that message, but it fails the following ones.
        if connection.was_denied(subject) {
            return Err(Error::Denied(PermissionViolation::Publish(subject.to_owned())).into());
        }
        return Ok(connection.send(subject, headers, body).await?);
    };
    // A stream ignores a repetition within its duplicate window.
    headers.insert(header::NATS_MESSAGE_ID, id.to_string());
    let mut stored = pin!(connection.store(subject, headers, body, ACKNOWLEDGEMENT_TIMEOUT));
    // If a plain subscriber listens to the subject, the server does not report a missing stream, and stays silent.
    let silence = async {
        sleep(LOOKUP_DELAY).await;
        explain_silence(connection, subject).await
    };
    let stored = tokio::select! {
        biased;
        stored = &mut stored => stored,
        error = silence => if error.is_outage() { stored.await } else { return Err(error) },
    };
    match stored {
        Ok(_) => Ok(()),
        Err(Error::NoResponders) => Err(explain_silence(connection, subject).await),
        Err(error) if error.is(ErrorCode::STREAM_STORE_FAILED) => {
            Err(match stream_of(connection, subject).await {
                Ok(Some(stream)) if never_has_room(&stream, size) => {
                    NatsPublishError::NoRoom(stream.name, error)
                }
                _ => error.into(),
            })
        }
        Err(error) => Err(error.into()),
    }
}

/// Finds out why no stream responded to a message.
async fn explain_silence(connection: &Connection, subject: &str) -> NatsPublishError {
    match stream_of(connection, subject).await {
        Ok(Some(stream)) if stream.no_ack => NatsPublishError::NoAcknowledgements(stream.name),
        // Its cluster is electing a leader, or the link to it is slow.
        Ok(Some(_)) => NatsPublishError::Unavailable(subject.to_owned()),
        // The link to the domain is down.
        Err(Error::NoResponders) if connection.domain_prefix().is_some() => {
            NatsPublishError::Unavailable(subject.to_owned())
        }
        Err(error) if error.is_outage() => error.into(),
        // An error proves that the server is reachable: it has no JetStream, or this user may not query it.
        Ok(None) | Err(_) => NatsPublishError::NoStream(subject.to_owned()),
    }
}

/// The configuration of the stream that takes `subject`.
async fn stream_of(connection: &Connection, subject: &str) -> Result<Option<Config>, Error> {
    #[derive(Deserialize)]
    struct Names {
        streams: Option<Vec<String>>,
    }
    let names: Names = connection.api("STREAM.NAMES", json!({ "subject": subject })).await?;
    let Some(name) = names.streams.into_iter().flatten().next() else { return Ok(None) };
    match connection.stream_info(&name).await {
        Ok(stream) => Ok(Some(stream.config)),
        Err(Error::Denied(_)) => Ok(Some(Config { name, ..Config::default() })),
        Err(error) => Err(error),
    }
}

/// Whether waiting is futile after `stream` failed to store a body of `size` bytes. A stream that consumers or `max_age`
/// empty applies backpressure, and one that discards old messages has a fault of its storage.
fn never_has_room(stream: &Config, size: usize) -> bool {
    /// Upper bound of a stored message's subject, headers and framing, in bytes.
    const OVERHEAD: usize = 512;
    let is_too_large =
        usize::try_from(stream.max_bytes).is_ok_and(|most| most > 0 && size + OVERHEAD > most);
    let is_limited =
        stream.max_bytes > 0 || stream.max_messages > 0 || stream.discard_new_per_subject;
    let never_empties = stream.retention == RetentionPolicy::Limits && stream.max_age.is_zero();
    is_too_large || (stream.discard == DiscardPolicy::New && is_limited && never_empties)
}
