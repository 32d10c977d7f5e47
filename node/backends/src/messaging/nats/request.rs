//! Request and reply on core NATS, in both directions.

use std::sync::Arc;
use std::time::Duration;

use async_nats::{HeaderMap, Subject};
use bytes::Bytes;
use wattle_contracts::message::{MAX_BODY, MessageRequestError, RequestFailure};
use wattle_node_providers::messaging::{Outgoing, SendReply};

use crate::messaging::MARK;
use crate::nats::connection::Connection;
use crate::nats::error::{Error, PermissionViolation};

/// Sends a request, and waits for the first reply.
pub(super) async fn send(
    connection: &Connection,
    message: Outgoing,
    timeout: Duration,
) -> Result<Bytes, MessageRequestError> {
    let mut headers = HeaderMap::new();
    if let Some(mark) = message.mark {
        headers.insert(MARK, mark);
    }
    let reply =
        connection.request_bytes(message.subject.as_str(), headers, message.body, timeout).await;
    let reply = reply.map_err(|error| match error {
        Error::NoResponders => RequestFailure::NoSubscribers.because("nothing subscribes to it"),
        Error::Timeout(_) => RequestFailure::Timeout.because(error),
        Error::Denied(PermissionViolation::Publish(_)) => RequestFailure::NotAllowed.because(error),
        Error::TooLarge { .. } => RequestFailure::TooLarge.because(error),
        _ => RequestFailure::Failed.because(error),
    })?;
    if reply.len() > MAX_BODY {
        let why =
            format!("the reply has {} bytes, but at most {MAX_BODY} are allowed", reply.len());
        return Err(RequestFailure::Failed.because(why));
    }
    Ok(reply)
}

/// Replies to `inbox` while the session lasts. A waiting request does not keep its connection open.
pub(super) fn reply_to(connection: &Arc<Connection>, inbox: Subject) -> SendReply {
    let connection = Arc::downgrade(connection);
    Box::new(move |body| {
        let (connection, inbox) = (connection.upgrade(), inbox.clone());
        Box::pin(async move {
            if let Some(connection) = connection
                && let Err(error) = connection.send(&inbox, HeaderMap::new(), body).await
            {
                tracing::debug!(%error, "a reply to a NATS request was lost");
            }
        })
    })
}
