//! The calls that carry messages between nodes.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use wattle_contracts::call::{CallHeader, CallRoute, Encoding, Source, TraceContext};
use wattle_contracts::id::{AppName, ComponentId, ContractId, NodeId};
use wattle_contracts::message::{Delivery, GroupSite, Stamp};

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

const LIVE_FUNCTION: &str = "handle-live";
const REQUEST_FUNCTION: &str = "handle-request";

/// The kinds of calls between messengers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MessageCall {
    /// Durable messages, or the question of a log.
    Delivery,
    /// A live message or a request.
    Live(LiveFunction),
}

/// The function of a call with a live message or a request. Written `NAME[!][@APP][:LABEL=VALUE]`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LiveFunction {
    /// Whether the sender waits for a reply.
    pub is_request: bool,
    /// Whether the call is signed if it is relayed, which the `!` stands for. Needs 0.4 at both ends.
    pub is_signed: bool,
    /// The app through whose provider the message was published. Needs 0.4 at both ends.
    pub app: Option<AppName>,
    /// The site of a per-site subscriber.
    pub site: Option<GroupSite>,
}

impl MessageCall {
    /// The kind of a call of `function`.
    pub fn of(function: &str) -> Option<Self> {
        if matches!(function, DELIVERY_FUNCTION | WRAPPED_DELIVERY_FUNCTION) {
            return Some(Self::Delivery);
        }

        let (rest, site) = match function.split_once(':') {
            Some((rest, site)) => (rest, Some(site.parse().ok()?)),
            None => (function, None),
        };
        let (name, app) = match rest.split_once('@') {
            Some((name, app)) => (name, Some(app.parse().ok()?)),
            None => (rest, None),
        };
        let (name, is_signed) = name.strip_suffix('!').map_or((name, false), |name| (name, true));
        let is_request = name == REQUEST_FUNCTION;
        let function = LiveFunction { is_request, is_signed, app, site };
        (is_request || name == LIVE_FUNCTION).then_some(Self::Live(function))
    }

    /// Whether a relayed call of this kind has its caller's signature in its header.
    pub fn has_call_proof(&self) -> bool {
        match self {
            // Its payload is signed.
            Self::Delivery => false,
            Self::Live(function) => function.is_signed,
        }
    }
}

impl fmt::Display for LiveFunction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.is_request { REQUEST_FUNCTION } else { LIVE_FUNCTION })?;
        if self.is_signed {
            f.write_str("!")?;
        }
        if let Some(app) = &self.app {
            write!(f, "@{app}")?;
        }
        self.site.as_ref().map_or(Ok(()), |site| write!(f, ":{site}"))
    }
}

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
        // The node may have joined, or gone back to 0.3, since the messages were stored.
        if self.envelopes.is_empty() {
            messages.iter_mut().for_each(|(_, body)| Stamp::remove_formers(body));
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

#[cfg(test)]
mod tests {
    use wattle_contracts::message::{Envelope, Formers, MessageId};

    use super::*;

    #[test]
    fn only_a_node_that_reads_envelopes_gets_former_groups() {
        let node = NodeId::from_bytes([1; 32]);
        let id = MessageId { publisher: node, sequence: 1 };
        let stamped = Stamp { id, floor: 0, deadline: None, is_again: false }.wrap(b"tea");
        let formers =
            Formers { groups: vec!["chain/books".parse().unwrap()], ..Formers::default() };
        let stored = Stamp::wrap_formers(&formers, stamped.clone());
        let delivered = |envelopes| {
            let sending = Sending {
                group: "chain/ledger".parse().unwrap(),
                node,
                subject: "sales.new".parse().unwrap(),
                sequences: vec![1],
                floor: 0,
                on_behalf: None,
                envelopes,
                asks: None,
            };
            sending.delivery(node, node, vec![(1, stored.clone())]).messages
        };

        assert_eq!(delivered(Vec::new()), [(1, stamped)]);
        assert_eq!(delivered(vec![Envelope::default()]), [(1, stored.clone())]);
    }
}
