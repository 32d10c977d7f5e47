//! The per-connection handler, which requests streams and hands them to the behaviour.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::future::{Ready, ready};
use std::task::{Context, Poll};
use std::time::Duration;

use libp2p::core::upgrade::{InboundUpgrade, OutboundUpgrade, UpgradeInfo};
use libp2p::swarm::SubstreamProtocol;
use libp2p::swarm::handler::{
    ConnectionEvent, ConnectionHandler, ConnectionHandlerEvent, DialUpgradeError,
    FullyNegotiatedInbound, FullyNegotiatedOutbound,
};
use libp2p::{Stream, StreamProtocol};
use tokio::sync::oneshot;
use wattle_contracts::wire::VERSION;

use super::{Kind, Opened, StreamError};

/// Maximum number of queued stream requests per connection. Further requests fail.
const MAX_ORDERS: usize = 32;

/// Timeout of the negotiation of a stream. It suits the longest round trip, since keep-alives detect a dead peer.
const NEGOTIATION_TIMEOUT: Duration = Duration::from_secs(70);

/// A request to open an artifact stream, with the channel for the result.
#[derive(Debug)]
pub(crate) struct Order(pub(super) oneshot::Sender<Opened>);

/// An event from the handler to the behaviour.
#[derive(Debug)]
pub(crate) enum Out {
    Opened(Kind, u16, Stream),
    Failed(Kind, String),
}

/// The purpose of an outbound stream.
#[derive(Debug)]
pub(crate) enum Wanted {
    Permanent(Kind),
    Artifact(oneshot::Sender<Opened>),
}

impl Wanted {
    fn kind(&self) -> Kind {
        match self {
            Wanted::Permanent(kind) => *kind,
            Wanted::Artifact(_) => Kind::Artifact,
        }
    }
}

/// The upgrade that accepts any of our stream protocols, or requests one.
#[derive(Debug, Clone)]
pub(crate) struct Protocols(Vec<Kind>);

impl UpgradeInfo for Protocols {
    type Info = StreamProtocol;
    type InfoIter = std::vec::IntoIter<StreamProtocol>;

    fn protocol_info(&self) -> Self::InfoIter {
        let protocols = self.0.iter().flat_map(|kind| kind.protocols());
        protocols.map(|(protocol, _)| protocol).collect::<Vec<_>>().into_iter()
    }
}

impl InboundUpgrade<Stream> for Protocols {
    type Output = (Option<(Kind, u16)>, Stream);
    type Error = Infallible;
    type Future = Ready<Result<Self::Output, Infallible>>;

    fn upgrade_inbound(self, stream: Stream, protocol: StreamProtocol) -> Self::Future {
        ready(Ok((Kind::of(&protocol), stream)))
    }
}

impl OutboundUpgrade<Stream> for Protocols {
    type Output = (u16, Stream);
    type Error = Infallible;
    type Future = Ready<Result<Self::Output, Infallible>>;

    fn upgrade_outbound(self, stream: Stream, protocol: StreamProtocol) -> Self::Future {
        let version = Kind::of(&protocol).map_or(VERSION, |(_, version)| version);
        ready(Ok((version, stream)))
    }
}

/// Handles one connection.
#[derive(Debug)]
pub(crate) struct Handler {
    wanted: VecDeque<Wanted>,
    out: VecDeque<Out>,
}

impl Handler {
    pub(super) fn dialler() -> Self {
        let permanent = [Wanted::Permanent(Kind::Control), Wanted::Permanent(Kind::Calls)];
        Self { wanted: permanent.into(), out: VecDeque::new() }
    }

    pub(super) fn listener() -> Self {
        Self { wanted: VecDeque::new(), out: VecDeque::new() }
    }
}

impl ConnectionHandler for Handler {
    type FromBehaviour = Order;
    type ToBehaviour = Out;
    type InboundProtocol = Protocols;
    type OutboundProtocol = Protocols;
    type InboundOpenInfo = ();
    type OutboundOpenInfo = Wanted;

    fn listen_protocol(&self) -> SubstreamProtocol<Protocols, ()> {
        SubstreamProtocol::new(Protocols(Kind::ALL.to_vec()), ()).with_timeout(NEGOTIATION_TIMEOUT)
    }

    fn poll(
        &mut self,
        _: &mut Context<'_>,
    ) -> Poll<ConnectionHandlerEvent<Protocols, Wanted, Out>> {
        // No waker is kept: both queues are only filled by calls after which the swarm polls.
        if let Some(event) = self.out.pop_front() {
            return Poll::Ready(ConnectionHandlerEvent::NotifyBehaviour(event));
        }
        match self.wanted.pop_front() {
            Some(wanted) => {
                let protocol = SubstreamProtocol::new(Protocols(vec![wanted.kind()]), wanted);
                let protocol = protocol.with_timeout(NEGOTIATION_TIMEOUT);
                Poll::Ready(ConnectionHandlerEvent::OutboundSubstreamRequest { protocol })
            }
            None => Poll::Pending,
        }
    }

    fn on_behaviour_event(&mut self, Order(answer): Order) {
        if self.wanted.len() < MAX_ORDERS {
            self.wanted.push_back(Wanted::Artifact(answer));
        } else {
            let _ = answer.send(Err(StreamError::TooMany));
        }
    }

    fn on_connection_event(
        &mut self,
        event: ConnectionEvent<'_, Protocols, Protocols, (), Wanted>,
    ) {
        match event {
            ConnectionEvent::FullyNegotiatedInbound(FullyNegotiatedInbound {
                protocol: (kind, stream),
                ..
            }) => self.out.extend(kind.map(|(kind, version)| Out::Opened(kind, version, stream))),
            ConnectionEvent::FullyNegotiatedOutbound(FullyNegotiatedOutbound {
                protocol: (version, stream),
                info,
            }) => match info {
                Wanted::Permanent(kind) => self.out.push_back(Out::Opened(kind, version, stream)),
                Wanted::Artifact(answer) => {
                    let _ = answer.send(Ok((version, stream)));
                }
            },
            ConnectionEvent::DialUpgradeError(DialUpgradeError { info, error }) => match info {
                Wanted::Permanent(kind) => self.out.push_back(Out::Failed(kind, error.to_string())),
                Wanted::Artifact(answer) => {
                    let _ = answer.send(Err(StreamError::Upgrade(error.to_string())));
                }
            },
            _ => {}
        }
    }
}
