//! One durable consumer of a provider, and the requests that read, create and delete it.

use std::time::Duration;

use async_nats::jetstream::ErrorCode;
use async_nats::jetstream::consumer::{AckPolicy, Config, DeliverPolicy, Info};
use serde::de::IgnoredAny;
use serde_json::{Value, json};
use wattle_contracts::id::{Digest, SubjectPattern};

use super::handled::{Handled, intersection};
use crate::nats::connection::Connection;
use crate::nats::error::Error;

/// Time after which the server redelivers a message whose node neither acknowledges it nor reports progress.
const ACKNOWLEDGE_TIMEOUT: Duration = Duration::from_secs(30);
/// Time after which the server deletes a consumer that no node uses.
const MAX_ABSENCE: Duration = Duration::from_secs(7 * 24 * 3600);
/// Number of characters of a filter's digest in a consumer's name.
const DIGEST_LENGTH: usize = 12;

/// The possible names of the consumer of `filter`. The second is for a successor with the filter of its predecessor.
pub(super) fn names(session: &str, filter: &SubjectPattern) -> [String; 2] {
    let digest = Digest::of(filter.as_str().as_bytes()).hex();
    let name = format!("{session}_{}", digest.chars().take(DIGEST_LENGTH).collect::<String>());
    [name.clone(), format!("{name}_2")]
}

/// A consumer's state at one moment.
#[derive(Debug, Clone)]
pub(super) struct Consumer {
    pub(super) stream: String,
    pub(super) name: String,
    pub(super) filter: SubjectPattern,
    /// The messages that it skips. `None` if version 0.2 created it.
    pub(super) inherited: Option<Handled>,
    /// The sequence number up to which everything is acknowledged.
    pub(super) position: u64,
    /// The number of messages that are undelivered or unacknowledged.
    pub(super) backlog: u64,
    /// The number of deliveries so far.
    pub(super) deliveries: u64,
    /// Whether a node waits for messages from it.
    pub(super) is_pulled: bool,
    /// The server's limit for the messages of one pull.
    pub(super) max_batch: Option<usize>,
}

impl Consumer {
    fn new(info: Info, filter: &SubjectPattern) -> Self {
        let acknowledged =
            if info.num_ack_pending == 0 { &info.delivered } else { &info.ack_floor };
        Self {
            position: acknowledged.stream_sequence,
            stream: info.stream_name,
            name: info.name,
            filter: filter.clone(),
            inherited: info.config.description.as_deref().and_then(Handled::from_description),
            backlog: info.num_pending + info.num_ack_pending as u64,
            deliveries: info.delivered.consumer_sequence,
            is_pulled: info.num_waiting > 0,
            max_batch: usize::try_from(info.config.max_batch).ok().filter(|most| *most > 0),
        }
    }

    pub(super) async fn read(
        connection: &Connection,
        stream: &str,
        name: &str,
        filter: &SubjectPattern,
    ) -> Result<Option<Self>, Error> {
        match connection.api(&format!("CONSUMER.INFO.{stream}.{name}"), Value::Null).await {
            Ok(info) => Ok(Some(Self::new(info, filter))),
            Err(error) if error.is(ErrorCode::CONSUMER_NOT_FOUND) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Creates a consumer that begins after the `inherited` messages, unless another node just did.
    pub(super) async fn create(
        connection: &Connection,
        stream: &str,
        name: &str,
        filter: &SubjectPattern,
        inherited: &Handled,
    ) -> Result<Self, Error> {
        let config = Config {
            durable_name: Some(name.to_owned()),
            description: Some(inherited.description()),
            filter_subject: filter.to_string(),
            deliver_policy: match inherited.start() {
                // A work queue allows no other policy.
                1 => DeliverPolicy::All,
                start_sequence => DeliverPolicy::ByStartSequence { start_sequence },
            },
            ack_policy: AckPolicy::Explicit,
            ack_wait: ACKNOWLEDGE_TIMEOUT,
            inactive_threshold: MAX_ABSENCE,
            ..Config::default()
        };
        let operation = format!("CONSUMER.CREATE.{stream}.{name}.{filter}");
        match connection.api(&operation, json!({ "stream_name": stream, "config": config })).await {
            Ok(info) => Ok(Self::new(info, filter)),
            Err(error @ Error::JetStream(_)) => {
                Self::read(connection, stream, name, filter).await?.ok_or(error)
            }
            Err(error) => Err(error),
        }
    }

    pub(super) async fn delete(&self, connection: &Connection) -> Result<(), Error> {
        let operation = format!("CONSUMER.DELETE.{}.{}", self.stream, self.name);
        match connection.api::<IgnoredAny>(&operation, Value::Null).await {
            Err(error) if !error.is(ErrorCode::CONSUMER_NOT_FOUND) => Err(error),
            _ => Ok(()),
        }
    }

    pub(super) fn overlaps(&self, filter: &SubjectPattern) -> bool {
        intersection(self.filter.as_str(), filter.as_str()).is_some()
    }

    /// The messages that were handled through this consumer or its predecessors.
    pub(super) fn handled(&self) -> Handled {
        self.inherited.clone().unwrap_or_default().advanced(self.filter.as_str(), self.position)
    }
}
