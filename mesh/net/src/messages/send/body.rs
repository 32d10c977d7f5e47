//! Reads the body of a queued message for an operator.

use wattle_contracts::message::{DeliveryStop, MessageId, Stamp};
use wattle_mesh_core::outbox::{HeldMessage, MessageError, Sending};

use crate::StoreError;
use crate::messages::{ChangeError, Messenger};

impl Messenger {
    /// The body of `message` as it was published, with its id if it is from a log.
    pub async fn body(
        &self,
        message: &HeldMessage,
    ) -> Result<(Option<MessageId>, Vec<u8>), ChangeError> {
        let sending = Sending {
            group: message.group.clone(),
            node: self.me(),
            subject: message.subject.clone(),
            sequences: vec![message.sequence],
            floor: 0,
            on_behalf: None,
            envelopes: Vec::new(),
            asks: None,
        };
        let bodies = self.bodies(&sending, 1).await.map_err(|reply| match reply.stopped {
            Some(DeliveryStop::Busy(why) | DeliveryStop::Failed(why)) => StoreError(why).into(),
            _ => ChangeError::from(MessageError::Gone),
        })?;

        let (stamp, body) = Stamp::split(bodies.first().ok_or(MessageError::Gone)?);
        Ok((stamp.map(|stamp| stamp.shown_id(self.inner.mesh.first(self.me()))), body.to_vec()))
    }
}
