//! The health check of a bucket: it can be read, and written if the app needs that.

use std::sync::atomic::{AtomicBool, Ordering};

use async_nats::header;
use async_nats::jetstream::ErrorCode;
use bytes::Bytes;

use super::bucket::{Bucket, deletion};
use super::failure::Failure;
use crate::nats::jetstream::StreamInfo;

/// A key that no component can name.
const PROBE_KEY: &str = "=health";

/// Whether a bucket that cannot be written counts as failing. An app that only reads may have a read-only one.
#[derive(Default)]
pub(super) struct Writes {
    /// The app has tried to write, or a check has found the bucket writable.
    are_needed: AtomicBool,
    /// A check has found it read-only. Testing that again and again would fill the server's log.
    were_refused: AtomicBool,
}

impl Writes {
    pub(super) fn note_needed(&self) {
        self.are_needed.store(true, Ordering::Relaxed);
    }

    fn are_needed(&self) -> bool {
        self.are_needed.load(Ordering::Relaxed)
    }
}

impl Bucket {
    pub(super) async fn check(&self, writes: &Writes) -> Result<(), Failure> {
        let subject = format!("{}{PROBE_KEY}", self.prefix);
        let tests_write = writes.are_needed() || !writes.were_refused.load(Ordering::Relaxed);
        let write =
            async { if tests_write { Some(self.test_write(&subject).await) } else { None } };
        let (stream, read, written) = tokio::join!(
            self.connection.stream_info(&self.stream),
            self.last_message(&subject),
            write,
        );
        let stream = stream?;
        check_history(&stream)?;
        read?;
        let refusal = match written {
            None => return Ok(()),
            Some(Ok(())) if stream.is_full() => Failure::Full(self.stream.clone()),
            Some(Ok(())) => {
                writes.note_needed();
                return Ok(());
            }
            Some(Err(Failure::NoBucket)) if stream.config.mirror.is_some() => Failure::Mirror,
            Some(Err(failure)) if failure.spoils_connection() => return Err(failure),
            Some(Err(failure)) => failure,
        };
        writes.were_refused.store(true, Ordering::Relaxed);
        if writes.are_needed() { Err(refusal) } else { Ok(()) }
    }

    /// Sends a write that the stream rejects only after the permissions, its leader and its seal have let it pass.
    async fn test_write(&self, subject: &str) -> Result<(), Failure> {
        let mut headers = deletion();
        headers.insert(header::NATS_EXPECTED_STREAM, format!("not_{}", self.stream));
        match self.publish(subject, headers, Bytes::new()).await {
            Err(Failure::Request(error)) if error.is(ErrorCode::STREAM_NOT_MATCH) => Ok(()),
            written => written.map(drop),
        }
    }
}

/// Checks that the stream keeps one value of each key.
pub(super) fn check_history(stream: &StreamInfo) -> Result<(), Failure> {
    match stream.config.max_messages_per_subject {
        1 => Ok(()),
        history => Err(Failure::History { stream: stream.config.name.clone(), history }),
    }
}
