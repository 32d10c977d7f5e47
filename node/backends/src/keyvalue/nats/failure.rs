//! Failures of key-value operations on JetStream.

use async_nats::jetstream::ErrorCode;
use wattle_node_providers::error::{BackendError, Variant};

use crate::nats::error::Error;

#[derive(Debug, thiserror::Error)]
pub(super) enum Failure {
    /// Every store refuses this request.
    #[error("{0}")]
    Refused(String),
    /// The bucket was deleted, or has no leader at the moment. Nothing was done.
    #[error("no server currently has the bucket")]
    NoBucket,
    #[error(
        "the bucket `{bucket}` does not exist, and creating it failed: {error}. nats kv add {bucket} \
         --replicas={replicas} creates it"
    )]
    NotCreated { bucket: String, replicas: usize, error: Error },
    #[error(
        "the bucket keeps {history} values for each key, so a listing would include \
         deleted keys; to keep one, run: nats stream edit {stream} \
         --max-msgs-per-subject=1"
    )]
    History { stream: String, history: i64 },
    #[error("the bucket is a read-only mirror: set `bucket` and `domain` to those of its origin")]
    Mirror,
    #[error("the bucket is full: delete keys, or raise its limits with nats stream edit {0}")]
    Full(String),
    /// The key has another value now. Nothing was done.
    #[error("the key was changed at the same time")]
    Changed,
    #[error(
        "the key is too long: it has {size} bytes on NATS, where an escaped byte takes 3, and the limit is {most}"
    )]
    TooLong { size: usize, most: usize },
    #[error(
        "the cursor does not belong to this bucket, which may have been replaced: begin the listing again"
    )]
    ListingOutdated,
    #[error("a part of the listing was lost in transit: begin it again")]
    ListingIncomplete,
    #[error(transparent)]
    Request(Error),
}

impl Failure {
    /// Whether later requests need a new connection, which also creates a missing bucket.
    pub(super) fn spoils_connection(&self) -> bool {
        matches!(self, Self::NoBucket | Self::Request(Error::Lost(_) | Error::Timeout(_)))
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        if error.is(ErrorCode::STREAM_NOT_FOUND) {
            Self::NoBucket
        } else if error.is(ErrorCode::STREAM_WRONG_LAST_SEQUENCE) {
            Self::Changed
        } else {
            Self::Request(error)
        }
    }
}

impl From<Failure> for BackendError {
    fn from(failure: Failure) -> Self {
        let variant: Variant = match &failure {
            Failure::NotCreated { error, .. } | Failure::Request(error) => error.variant(),
            Failure::NoBucket | Failure::ListingIncomplete => Self::Unreachable,
            Failure::History { .. } | Failure::Mirror => Self::Misconfigured,
            Failure::Full(_) => Self::Full,
            Failure::Refused(_)
            | Failure::Changed
            | Failure::TooLong { .. }
            | Failure::ListingOutdated => Self::Rejected,
        };
        variant(failure.into())
    }
}
