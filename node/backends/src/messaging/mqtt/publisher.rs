//! Publishing, and telling a refused message from an unreachable broker.
//!
//! A broker may refuse a message by closing the connection, which in MQTT 3.1.1 is the only way. The messages in flight
//! then become suspects. A suspect is next sent alone, after a ping has shown that the broker accepted everything before
//! it. If the connection closes again, the message is refused.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::RwLock;
use tokio::time::{Instant, timeout};
use wattle_contracts::message::MessageId;
use wattle_node_providers::messaging::NotPublished;

use super::client::{Client, Request};
use super::encode::packet_size;
use super::error::{Error, Reason};
use super::packet::Message;

/// The timeout of publishing one message.
const PUBLISH_TIMEOUT: Duration = Duration::from_secs(10);
/// The time for which a message that closed the connection is refused without being sent. Otherwise each of its tries
/// would interrupt all other messages.
const QUARANTINE: Duration = Duration::from_secs(60);
/// The maximum number of remembered suspects.
const MAX_SUSPECTS: usize = 1024;

#[derive(Default)]
pub(super) struct Publisher {
    suspects: Mutex<HashMap<MessageId, Suspect>>,
    /// Held exclusively while a suspect is in flight.
    turn: RwLock<()>,
}

#[derive(Clone)]
struct Suspect {
    since: Instant,
    /// The error, if the connection closed while only this message was in flight.
    refusal: Option<NotPublished>,
}

impl Publisher {
    /// Publishes with QoS 1 if the message has an id, and otherwise with QoS 0.
    pub(super) async fn publish(
        &self,
        client: &Client,
        message: Message,
        id: Option<MessageId>,
    ) -> Result<(), NotPublished> {
        check_limits(client, &message, id.is_some())?;
        let published = async {
            let Some(id) = id else {
                let _turn = self.turn.read().await;
                return client.publish_live(message).await.map_err(|error| away(client, &error));
            };
            self.publish_durable(client, message, id).await
        };
        let published = timeout(PUBLISH_TIMEOUT, published).await;
        published.unwrap_or_else(|_| Err(away(client, &Error::Timeout(PUBLISH_TIMEOUT))))
    }

    async fn publish_durable(
        &self,
        client: &Client,
        message: Message,
        id: MessageId,
    ) -> Result<(), NotPublished> {
        let suspect = self.suspects.lock().get(&id).cloned();
        let (topic, bytes) = (message.topic.clone(), message.body.len());
        let is_alone = suspect.is_some();
        let response = match suspect {
            Some(Suspect { since, refusal: Some(refusal) }) if since.elapsed() < QUARANTINE => {
                return Err(refusal);
            }
            Some(_) => self.publish_alone(client, message).await,
            None => {
                let _turn = self.turn.read().await;
                client.publish_durable(message).await
            }
        };
        let at = &client.at;
        let reason = match response {
            Ok(reason) => reason,
            Err(error) if error.may_be_refusal() => {
                let reason = if let Error::Disconnected(reason) = *error {
                    reason
                } else {
                    Reason::UNSPECIFIED
                };
                let refusal = is_alone.then(|| {
                    NotPublished::Refused(format!(
                        "{at} closes the connection when it receives this message of {bytes} bytes for `{topic}` \
                         ({reason}); check its size limit and the user's permissions"
                    ))
                });
                self.suspect(id, refusal.clone());
                return Err(refusal.unwrap_or_else(|| away(client, &error)));
            }
            Err(error) => return Err(away(client, &error)),
        };
        if is_alone {
            self.suspects.lock().remove(&id);
        }
        if reason.is_success() {
            Ok(())
        } else if reason.is_transient() {
            Err(NotPublished::Away(format!("{at} accepts no message now ({reason})")))
        } else {
            Err(NotPublished::Refused(format!(
                "{at} refused the message of {bytes} bytes for `{topic}` ({reason})"
            )))
        }
    }

    async fn publish_alone(&self, client: &Client, message: Message) -> Result<Reason, Arc<Error>> {
        let _turn = self.turn.write().await;
        client.request(Request::Ping).wait().await?;
        client.publish_durable(message).await
    }

    fn suspect(&self, id: MessageId, refusal: Option<NotPublished>) {
        let mut suspects = self.suspects.lock();
        if suspects.len() >= MAX_SUSPECTS
            && let Some(oldest) =
                suspects.iter().min_by_key(|(_, suspect)| suspect.since).map(|(id, _)| *id)
        {
            suspects.remove(&oldest);
        }
        suspects.insert(id, Suspect { since: Instant::now(), refusal });
    }
}

fn away(client: &Client, error: &Error) -> NotPublished {
    NotPublished::Away(format!("{}: {error}", client.at))
}

/// Refuses a message for which the broker is known to close the connection.
fn check_limits(client: &Client, message: &Message, is_durable: bool) -> Result<(), NotPublished> {
    let limits = client.limits;
    let exceeds = |max: &u32| packet_size(is_durable.then_some(1), message) > *max as usize;
    let why = if let Some(max) = limits.max_packet.filter(exceeds) {
        format!(
            "accepts packets of at most {max} bytes, and this message has a body of {}",
            message.body.len()
        )
    } else if message.topic.is_empty() || message.topic.contains(char::is_control) {
        "accepts no topic that is empty or has a control character".into()
    } else if is_durable && limits.lacks_qos_1 {
        "does not support QoS 1, which durable messages need".into()
    } else if message.is_retained && limits.lacks_retain {
        "does not support retained messages; change the setting `retain`".into()
    } else {
        return Ok(());
    };
    Err(NotPublished::Refused(format!("{} {why}", client.at)))
}
