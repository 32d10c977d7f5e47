//! The parts of JetStream's API that both contracts use.

use std::time::Duration;

use async_nats::jetstream::stream::{Config, DiscardPolicy};
use async_nats::{HeaderMap, Message};
use bytes::Bytes;
use serde::Deserialize;
use serde_json::Value;

use super::connection::Connection;
use super::error::Error;

/// The response to `STREAM.INFO` and `STREAM.CREATE`.
#[derive(Deserialize)]
pub(crate) struct StreamInfo {
    pub(crate) config: Config,
    /// A time in RFC 3339.
    created: String,
    pub(crate) state: StreamState,
}

#[derive(Deserialize)]
pub(crate) struct StreamState {
    messages: u64,
    bytes: u64,
    pub(crate) last_seq: u64,
}

impl StreamInfo {
    /// Distinguishes this stream from an earlier one of its name: the second of its creation. A restart of the server may
    /// change the fraction.
    pub(crate) fn incarnation(&self) -> &str {
        self.created.split(['.', 'Z']).next().unwrap_or_default()
    }

    /// Whether its limits leave no room for another message of average size.
    pub(crate) fn is_full(&self) -> bool {
        let StreamState { messages, bytes, .. } = self.state;
        let exceeds = |used: u64, limit: i64| u64::try_from(limit).is_ok_and(|l| l > 0 && used > l);
        let average = bytes.checked_div(messages).unwrap_or(0);
        self.config.discard == DiscardPolicy::New
            && (exceeds(messages + 1, self.config.max_messages)
                || exceeds(bytes + average, self.config.max_bytes))
    }
}

/// The position of a message that a consumer delivered.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct DeliveryPosition {
    pub(crate) stream_sequence: u64,
    pub(crate) consumer_sequence: u64,
    /// The number of messages that the consumer has after this one.
    pub(crate) pending: u64,
}

impl DeliveryPosition {
    pub(crate) fn of(message: &Message) -> Result<Self, Error> {
        let delivery = message.reply.as_deref().and_then(Self::parse);
        delivery.ok_or_else(|| Error::Unexpected("a message without a sequence number".into()))
    }

    /// Parses `$JS.ACK.[DOMAIN.ACCOUNT.]STREAM.CONSUMER.COUNT.SEQUENCE.SEQUENCE.TIME.PENDING`.
    fn parse(reply: &str) -> Option<Self> {
        let tokens = reply.strip_prefix("$JS.ACK.")?.split('.');
        let skipped = if tokens.clone().count() == 7 { 3 } else { 5 };
        let mut numbers = tokens.skip(skipped).map(|token| token.parse().ok());
        Some(Self {
            stream_sequence: numbers.next()??,
            consumer_sequence: numbers.next()??,
            pending: numbers.nth(1)??,
        })
    }
}

/// The error for a status message that ends a pull.
pub(crate) fn pull_error(status: &Message) -> Error {
    let code = status.status.map_or(0, |code| code.as_u16());
    let description = status.description.as_deref().unwrap_or_default();
    Error::Unexpected(format!("{description} (status {code})"))
}

impl Connection {
    pub(crate) async fn stream_info(&self, name: &str) -> Result<StreamInfo, Error> {
        self.api(&format!("STREAM.INFO.{name}"), Value::Null).await
    }

    /// Publishes to a stream, and returns the message's sequence number there.
    pub(crate) async fn store(
        &self,
        subject: &str,
        headers: HeaderMap,
        body: Bytes,
        timeout: Duration,
    ) -> Result<u64, Error> {
        #[derive(Deserialize)]
        struct Acknowledgement {
            #[serde(rename = "stream")]
            _stream: String,
            seq: u64,
        }
        Ok(self.request::<Acknowledgement>(subject, headers, body, timeout).await?.seq)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn both_forms_of_an_acknowledgement_subject_are_read(
            numbers in any::<[u64; 3]>(),
            other in "(\\$JS\\.ACK\\.)?[0-9a.]{0,30}",
        ) {
            let [stream_sequence, consumer_sequence, pending] = numbers;
            let expected = Some(DeliveryPosition { stream_sequence, consumer_sequence, pending });
            let rest = format!("S.c.1.{stream_sequence}.{consumer_sequence}.99.{pending}");
            for reply in [rest.clone(), format!("hub.A.{rest}"), format!("_.A.{rest}.x")] {
                prop_assert_eq!(&DeliveryPosition::parse(&format!("$JS.ACK.{reply}")), &expected);
            }
            prop_assert!(DeliveryPosition::parse(&other).is_none() || other.split('.').count() >= 9);
        }
    }
}
