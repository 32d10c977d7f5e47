//! Deletes the provider's consumers from streams that an earlier manifest named.

use std::collections::BTreeSet;

use async_nats::jetstream::ErrorCode;
use tokio::time::sleep;
use wattle_contracts::id::SubjectPattern;

use super::RETRY_INTERVAL;
use super::consumer::{Consumer, names};
use crate::nats::connection::Connection;
use crate::nats::error::Error;

/// Deletes the consumers of `session` for `filters` from `streams`, each once no node uses it.
pub(in crate::messaging::nats) async fn leave_streams(
    connection: &Connection,
    streams: BTreeSet<String>,
    session: String,
    filters: BTreeSet<SubjectPattern>,
) {
    for stream in streams {
        loop {
            match leave(connection, &stream, &session, &filters).await {
                Ok(true) => break,
                Ok(false) => {}
                Err(error) if error.is_outage() => {}
                Err(error) if error.is(ErrorCode::STREAM_NOT_FOUND) => break,
                Err(error) => {
                    tracing::warn!(stream, %error, "failed to delete old consumers on NATS; they expire after a week");
                    break;
                }
            }
            sleep(RETRY_INTERVAL).await;
        }
    }
}

/// Returns whether no consumer is left.
async fn leave(
    connection: &Connection,
    stream: &str,
    session: &str,
    filters: &BTreeSet<SubjectPattern>,
) -> Result<bool, Error> {
    let mut is_done = true;
    for filter in filters {
        for name in names(session, filter) {
            match Consumer::read(connection, stream, &name, filter).await? {
                Some(consumer) if consumer.is_pulled => is_done = false,
                Some(consumer) => consumer.delete(connection).await?,
                None => {}
            }
        }
    }
    Ok(is_done)
}
