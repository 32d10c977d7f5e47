//! The operations of a key-value store on JetStream.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

use async_nats::jetstream::ErrorCode;
use async_nats::jetstream::message::StreamMessage;
use async_nats::jetstream::stream::RawMessage;
use async_nats::{HeaderMap, header};
use bytes::Bytes;
use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::json;
use wattle_contracts::provider::{
    KeyValueOperation as Op, KeyValueReply, KeyValueRequest, StoredValue, ValueChange,
};

use super::expiry::{EXPIRES, deadline, has_expired, now_millis};
use super::failure::Failure;
use super::name;
use crate::keyvalue::sweep::Sweep;
use crate::nats::connection::{Connection, REQUEST_TIMEOUT};
use crate::nats::error::Error;

/// The header that marks a key as deleted, and its values for a deleted and a written key.
const OPERATION: &str = "KV-Operation";
const DELETED: &str = "DEL";
const WRITTEN: &str = "PUT";
/// The header that newer servers write instead, for expired keys.
const REASON: &str = "Nats-Marker-Reason";

/// Maximum length of a key's subject, in bytes. With the rest of a protocol line, this stays below the server's
/// default `max_control_line` of 4,096. The server closes a connection that exceeds that limit.
const MAX_SUBJECT: usize = 3_900;
/// Maximum number of keys of one request that are read or written concurrently.
const KEYS_AT_ONCE: usize = 32;

/// A bucket of JetStream, over one connection.
pub(super) struct Bucket {
    pub(super) connection: Connection,
    /// The name of its stream.
    pub(super) stream: String,
    /// The prefix of its subjects.
    pub(super) prefix: String,
    /// Set when new requests need another connection. Those in progress keep this one.
    is_retired: AtomicBool,
    pub(super) sweep: Sweep<Option<u64>>,
}

/// The latest entry of a key.
#[derive(Default)]
struct Entry {
    /// 0 if the key has no entry.
    revision: u64,
    /// None if the key was deleted, or has expired.
    value: Option<Bytes>,
    expires_at_millis: Option<u64>,
}

impl Bucket {
    pub(super) fn new(connection: Connection, name: &str) -> Self {
        let (stream, prefix) = (format!("KV_{name}"), format!("$KV.{name}."));
        Self {
            connection,
            stream,
            prefix,
            is_retired: AtomicBool::new(false),
            sweep: Sweep::default(),
        }
    }

    pub(super) fn is_usable(&self) -> bool {
        !self.is_retired.load(Ordering::Relaxed) && !self.connection.has_ended()
    }

    /// Retires the connection if `failure` calls for a new one.
    pub(super) fn note(&self, failure: &Failure) {
        if failure.spoils_connection() {
            self.is_retired.store(true, Ordering::Relaxed);
        }
    }

    pub(super) async fn run(&self, request: &KeyValueRequest) -> Result<KeyValueReply, Failure> {
        let at = |key: &String| self.subject(&request.bucket, key);
        let done = KeyValueReply::Done;
        match &request.operation {
            Op::Open => Ok(done),
            Op::Get(key) => {
                let value = self.entry(&at(key)?).await?.value;
                Ok(KeyValueReply::Value(value.map(Vec::from)))
            }
            Op::Set(key, value) => {
                self.write(&at(key)?, value, None, None).await?;
                Ok(done)
            }
            Op::Delete(key) => {
                self.delete(&at(key)?).await?;
                Ok(done)
            }
            Op::Exists(key) => {
                Ok(KeyValueReply::Exists(self.entry(&at(key)?).await?.value.is_some()))
            }
            Op::ListKeys(cursor) => self.list(&request.bucket, *cursor).await,
            Op::SetExpiring { key, value, ttl_millis } => {
                self.write(&at(key)?, value, Some(now_millis() + ttl_millis), None).await?;
                Ok(done)
            }
            Op::Increment(key, _)
            | Op::Decrement(key, _)
            | Op::Swap { key, .. }
            | Op::Expire { key, .. }
            | Op::TimeToLive(key) => self.update(&at(key)?, &request.operation).await,
            Op::GetMany(keys) => {
                let subjects = keys.iter().map(at).collect::<Result<Vec<_>, _>>()?;
                let values = self.read(&subjects).await?;
                let pairs = keys.iter().zip(values);
                let pairs = pairs.map(|(key, value)| Some((key.clone(), Vec::from(value?))));
                Ok(KeyValueReply::Values(pairs.collect()))
            }
            Op::SetMany(pairs) => {
                // Write each key once. The last value wins.
                let pairs = pairs.iter().map(|(key, value)| Ok((at(key)?, value.as_slice())));
                let pairs = pairs.collect::<Result<BTreeMap<_, _>, Failure>>()?;
                let written =
                    pairs.iter().map(|(subject, value)| self.write(subject, value, None, None));
                let written: Vec<_> = written.collect();
                let written = stream::iter(written).buffer_unordered(KEYS_AT_ONCE);
                written.try_for_each(|_| async { Ok(()) }).await?;
                Ok(done)
            }
            Op::DeleteMany(keys) => {
                let subjects = keys.iter().map(at).collect::<Result<Vec<_>, _>>()?;
                let deleted: Vec<_> = subjects.iter().map(|subject| self.delete(subject)).collect();
                let deleted = stream::iter(deleted).buffer_unordered(KEYS_AT_ONCE);
                deleted.try_for_each(|()| async { Ok(()) }).await?;
                Ok(done)
            }
        }
    }

    fn subject(&self, bucket: &str, key: &str) -> Result<String, Failure> {
        let subject = format!("{}{}", self.prefix, name::of_key(bucket, key));
        if subject.len() <= MAX_SUBJECT {
            Ok(subject)
        } else {
            Err(Failure::TooLong {
                size: subject.len() - self.prefix.len(),
                most: MAX_SUBJECT - self.prefix.len(),
            })
        }
    }

    /// Reads a key from the bucket's leader. Another server may not have this component's latest write yet.
    async fn entry(&self, subject: &str) -> Result<Entry, Failure> {
        let Some(message) = self.last_message(subject).await? else { return Ok(Entry::default()) };
        // Another program may have written a larger value.
        let most = KeyValueRequest::MAX_VALUE;
        if message.payload.len() > most {
            return Err(Failure::Refused(format!("the value has more than {most} bytes")));
        }
        let is_gone = is_deletion(&message.headers) || has_expired(&message.headers);
        let (value, expires_at_millis) =
            ((!is_gone).then_some(message.payload), deadline(&message.headers));
        Ok(Entry { revision: message.sequence, value, expires_at_millis })
    }

    pub(super) async fn last_message(
        &self,
        subject: &str,
    ) -> Result<Option<StreamMessage>, Failure> {
        #[derive(Deserialize)]
        struct Found {
            message: RawMessage,
        }
        let operation = format!("STREAM.MSG.GET.{}", self.stream);
        match self.connection.api(&operation, json!({ "last_by_subj": subject })).await {
            Ok(Found { message }) => match StreamMessage::try_from(message) {
                Ok(message) => Ok(Some(message)),
                Err(error) => Err(Error::Unexpected(error.to_string()).into()),
            },
            Err(error) if error.is(ErrorCode::NO_MESSAGE_FOUND) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    async fn read(&self, subjects: &[String]) -> Result<Vec<Option<Bytes>>, Failure> {
        let entries: Vec<_> = subjects.iter().map(|subject| self.entry(subject)).collect();
        let mut entries = stream::iter(entries).buffered(KEYS_AT_ONCE);
        let (mut values, mut total) = (Vec::with_capacity(subjects.len()), 0);
        while let Some(entry) = entries.next().await {
            let value = entry?.value;
            total += value.as_ref().map_or(0, Bytes::len);
            KeyValueRequest::check_values(total)
                .map_err(|why| Failure::Refused(why.to_string()))?;
            values.push(value);
        }
        Ok(values)
    }

    /// Writes a value. With `instead_of`, the write succeeds only if the key has that revision.
    async fn write(
        &self,
        subject: &str,
        value: &[u8],
        expires_at_millis: Option<u64>,
        instead_of: Option<u64>,
    ) -> Result<u64, Failure> {
        let mut headers = HeaderMap::new();
        if let Some(at_millis) = expires_at_millis {
            headers.insert(EXPIRES, at_millis.to_string());
        }
        if let Some(revision) = instead_of {
            headers.insert(header::NATS_EXPECTED_LAST_SUBJECT_SEQUENCE, revision.to_string());
        }
        self.publish(subject, headers, Bytes::copy_from_slice(value)).await
    }

    /// Returns the revision of the message.
    pub(super) async fn publish(
        &self,
        subject: &str,
        headers: HeaderMap,
        body: Bytes,
    ) -> Result<u64, Failure> {
        // Leaf nodes do not forward a bucket's subjects to another domain.
        let subject = format!("{}{subject}", self.connection.domain_prefix().unwrap_or_default());
        match self.connection.store(&subject, headers, body, REQUEST_TIMEOUT).await {
            Err(Error::NoResponders) => Err(Failure::NoBucket),
            stored => Ok(stored?),
        }
    }

    async fn delete(&self, subject: &str) -> Result<(), Failure> {
        let revision = self.publish(subject, deletion(), Bytes::new()).await?;
        // Watchers of the key have been notified. The marker would stay for as long as the bucket.
        if let Err(error) = self.purge(subject, revision).await {
            tracing::debug!(%error, "failed to purge the marker of a deleted key");
        }
        Ok(())
    }

    /// Removes the message of a key, unless it is newer than `revision`.
    pub(super) async fn purge(&self, subject: &str, revision: u64) -> Result<(), Failure> {
        let operation = format!("STREAM.PURGE.{}", self.stream);
        let request = json!({ "filter": subject, "seq": revision + 1 });
        self.connection.api::<IgnoredAny>(&operation, request).await?;
        Ok(())
    }

    /// Executes an operation that depends on the current entry of its key.
    async fn update(&self, subject: &str, operation: &Op) -> Result<KeyValueReply, Failure> {
        loop {
            let Entry { revision, value, expires_at_millis } = self.entry(subject).await?;
            let current = value.map(|value| StoredValue { value: value.into(), expires_at_millis });
            let (reply, change) = operation.clone().apply(current, now_millis());
            let ValueChange::Put(next) = change else { return Ok(reply) };
            match self.write(subject, &next.value, next.expires_at_millis, Some(revision)).await {
                // Another client won the race, so retry. One of the competing writes always succeeds.
                Err(Failure::Changed) => {}
                outcome => return outcome.map(|_| reply),
            }
        }
    }
}

/// The headers of a message that deletes its key.
pub(super) fn deletion() -> HeaderMap {
    let mut headers = HeaderMap::new();
    headers.insert(OPERATION, DELETED);
    headers
}

/// Whether a message marks its key as deleted.
pub(super) fn is_deletion(headers: &HeaderMap) -> bool {
    let is_other = headers.get(OPERATION).is_some_and(|operation| operation.as_str() != WRITTEN);
    is_other || headers.get(REASON).is_some()
}
