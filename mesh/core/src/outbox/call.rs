//! The calls that carry messages between nodes.

use std::sync::Arc;
use std::time::Duration;

use wattle_contracts::call::{CallHeader, CallRoute, Encoding, Source, TraceContext};
use wattle_contracts::id::{ComponentId, ContractId, NodeId};
use wattle_contracts::message::Delivery;

use super::Sending;

/// The contract under which messages travel.
pub const CONTRACT: &str = "wattle:messaging/incoming-handler";
/// The function under which durable messages travel.
pub const DELIVERY_FUNCTION: &str = "handle";
/// The function for those in envelopes. A node of 0.3 refuses it, rather than pass an envelope to a handler.
pub const WRAPPED_DELIVERY_FUNCTION: &str = "handle-wrapped";
/// Timeout for the answer to a question of a log.
pub const QUESTION_TIMEOUT: Duration = Duration::from_secs(30);
/// Timeout for the reply to a delivery. A handler may take minutes.
pub const DELIVERY_TIMEOUT: Duration = Duration::from_secs(300);

/// The header of a call that brings messages for `target`. Their contract is [`CONTRACT`].
pub fn call_header(
    contract: ContractId,
    target: &ComponentId,
    function: &str,
    time_left: Duration,
) -> CallHeader {
    CallHeader {
        time_left,
        trace: TraceContext::default(),
        route: Arc::new(CallRoute {
            source: Source::Messages,
            target: target.clone(),
            contract,
            function: function.into(),
            encoding: Encoding::Message,
        }),
        hops: 1,
        relay: None,
    }
}

impl Sending {
    /// Builds the delivery of these messages from the node `publisher`, whose original id is
    /// `first`. Messages that came in a bundle keep the id and the sequences of their own publisher.
    pub fn delivery(
        &self,
        publisher: NodeId,
        first: NodeId,
        mut messages: Vec<(u64, Vec<u8>)>,
    ) -> Delivery {
        let (mut first, mut floor) = (first, self.floor);
        if let Some(origin) = &self.on_behalf {
            (first, floor) = (origin.publisher, origin.floor);
            messages.iter_mut().zip(&origin.sequences).for_each(|(one, theirs)| one.0 = *theirs);
        }
        for ((_, body), envelope) in messages.iter_mut().zip(&self.envelopes) {
            *body = envelope.wrap(std::mem::take(body));
        }
        Delivery {
            publisher,
            first: Some(first).filter(|first| *first != publisher),
            group: self.group.clone(),
            floor,
            subject: self.subject.clone(),
            messages,
            proof: None,
        }
    }
}
