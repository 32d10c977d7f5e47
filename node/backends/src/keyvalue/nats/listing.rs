//! Lists the keys of one bucket, or of all.
//!
//! A key's position in the stream is that of its last write, and a cursor is such a position. So a listing needs no
//! state on any node, and concurrent writes and deletions don't move the other keys.

use std::time::Duration;

use async_nats::StatusCode;
use async_nats::jetstream::consumer::{AckPolicy, Config, DeliverPolicy, Info};
use futures::StreamExt as _;
use serde::de::IgnoredAny;
use serde_json::{Value, json};
use tokio::time::sleep;
use wattle_contracts::provider::{KeyValueReply, KeyValueRequest};

use super::bucket::{Bucket, is_deletion};
use super::expiry::has_expired;
use super::failure::Failure;
use super::{KeyPage, name};
use crate::keyvalue::UnnamableKey;
use crate::nats::connection::REQUEST_TIMEOUT;
use crate::nats::error::Error;
use crate::nats::jetstream::{DeliveryPosition, pull_error};

/// Time after which the server deletes the consumer of an abandoned listing.
const MAX_ABSENCE: Duration = Duration::from_secs(30);

/// A part of the stream.
#[derive(Default)]
pub(super) struct Page {
    /// The keys, each with its bucket.
    keys: Vec<(String, String)>,
    /// The subject and revision of each key that has expired.
    pub(super) expired: Vec<(String, u64)>,
    /// The sequence number at which the next page begins.
    pub(super) next: Option<u64>,
}

impl Bucket {
    /// A page of a bucket's keys.
    pub(super) async fn list(
        &self,
        bucket: &str,
        cursor: Option<u64>,
    ) -> Result<KeyValueReply, Failure> {
        let Page { keys, next, .. } = self.page(&name::of_bucket(bucket), cursor).await?;
        // A cursor never lies beyond the end of the stream that it came from.
        if let Some(cursor) = cursor.filter(|_| keys.is_empty())
            && cursor > self.connection.stream_info(&self.stream).await?.state.last_seq
        {
            return Err(Failure::ListingOutdated);
        }
        let mut keys: Vec<String> = keys.into_iter().map(|(_, key)| key).collect();
        // A bucket that fits on one page is listed as the embedded store lists it.
        keys.sort_unstable();
        Ok(KeyValueReply::Keys(keys, next))
    }

    /// A page of all keys. Its cursor names the stream's incarnation, since positions mean nothing in another one.
    pub(super) async fn all_keys(&self, from: Option<&str>) -> Result<KeyPage, Failure> {
        let from = from.map(|from| {
            let (first, incarnation) = from.split_once('@')?;
            Some((first.parse::<u64>().ok()?, incarnation))
        });
        let from = from.map(|from| from.ok_or(Failure::ListingOutdated)).transpose()?;
        let stream = self.connection.stream_info(&self.stream).await?;
        if let Some((first, incarnation)) = from
            && (incarnation != stream.incarnation() || first > stream.state.last_seq)
        {
            return Err(Failure::ListingOutdated);
        }
        let Page { keys, next, .. } = self.page("", from.map(|(first, _)| first)).await?;
        Ok(KeyPage { keys, next: next.map(|next| format!("{next}@{}", stream.incarnation())) })
    }

    /// Keys whose names begin with `start`, from the sequence number `first` on.
    pub(super) async fn page(&self, start: &str, first: Option<u64>) -> Result<Page, Failure> {
        let config = Config {
            // Sequence numbers begin at 1.
            deliver_policy: DeliverPolicy::ByStartSequence {
                start_sequence: first.unwrap_or(0).max(1),
            },
            ack_policy: AckPolicy::None,
            filter_subject: format!("{}{start}>", self.prefix),
            headers_only: true,
            memory_storage: true,
            inactive_threshold: MAX_ABSENCE,
            ..Config::default()
        };
        let Self { connection, stream, .. } = self;
        let request = json!({ "stream_name": stream, "config": config });
        let consumer: Info = connection.api(&format!("CONSUMER.CREATE.{stream}"), request).await?;
        let page = if consumer.num_pending == 0 {
            Ok(Page::default())
        } else {
            self.fetch(&consumer).await
        };
        if !page.as_ref().is_err_and(Failure::spoils_connection) {
            let operation = format!("CONSUMER.DELETE.{stream}.{}", consumer.name);
            if let Err(error) = connection.api::<IgnoredAny>(&operation, Value::Null).await {
                tracing::debug!(%error, "failed to delete the consumer of a listing, which will expire");
            }
        }
        page
    }

    /// Reads one page from `consumer`. Only the server decides when a listing ends: the library's `fetch` also ends
    /// without an error after a timeout, and does not notice a lost message.
    async fn fetch(&self, consumer: &Info) -> Result<Page, Failure> {
        let connection = &self.connection;
        let mut denials = connection.denials();
        let (inbox, mut responses) = connection.inbox()?;
        let pull = format!("CONSUMER.MSG.NEXT.{}.{}", self.stream, consumer.name);
        let pull = connection.api_subject(&pull);
        let limit = usize::try_from(consumer.config.max_batch).ok().filter(|limit| *limit > 0);
        let batch = limit.unwrap_or(usize::MAX).min(KeyValueRequest::MAX_KEYS);
        connection.pull(&pull, &inbox, json!({ "batch": batch, "no_wait": true })).await?;
        let Page { mut keys, mut expired, mut next } = Page::default();
        for expected in (1..).take(batch) {
            let message = tokio::select! {
                Some(message) = responses.next() => Ok(message),
                denial = denials.next(|denial| denial.subject() == pull || denial.subject() == inbox) => {
                    Err(Error::Denied(denial))
                }
                error = connection.ended() => Err(error),
                () = sleep(REQUEST_TIMEOUT) => Err(Error::Timeout(REQUEST_TIMEOUT)),
            }?;
            match message.status {
                None => {}
                // The remaining keys were deleted meanwhile.
                Some(StatusCode::NOT_FOUND) => break,
                // The page ends early, and `next` continues it.
                Some(StatusCode::TIMEOUT) if next.is_some() => break,
                Some(_) => return Err(pull_error(&message).into()),
            }
            let delivery = DeliveryPosition::of(&message)?;
            if delivery.consumer_sequence != expected {
                return Err(Failure::ListingIncomplete);
            }
            if message.headers.as_ref().is_some_and(has_expired) {
                expired.push((message.subject.to_string(), delivery.stream_sequence));
            } else if !message.headers.as_ref().is_some_and(is_deletion) {
                let key = message.subject.strip_prefix(&*self.prefix).and_then(listed);
                keys.extend(key.transpose().map_err(|error| Failure::Refused(error.to_string()))?);
            }
            next = (delivery.pending > 0).then_some(delivery.stream_sequence + 1);
            if next.is_none() {
                break;
            }
        }
        Ok(Page { keys, expired, next })
    }
}

/// The bucket and key of a name. `None` if it is in no bucket, and so not in this store.
fn listed(name: &str) -> Option<Result<(String, String), UnnamableKey>> {
    name::read(name).map(Ok).or_else(|| {
        let (bucket, key) = name.split_once('.')?;
        let (bucket, _) = name::read(&format!("{bucket}.key"))?;
        Some(Err(UnnamableKey::new(&bucket, key.as_bytes())))
    })
}
