//! The streams of a connection. The swarm negotiates them, then hands them to their own tasks.
//!
//! The dialling side opens one control stream and one call stream as soon as the connection is
//! established. Either side opens one stream per artifact that it fetches. After negotiation, no
//! data passes through the swarm.

mod handler;

use std::collections::VecDeque;
use std::task::{Context, Poll, Waker};

use libp2p::core::Endpoint;
use libp2p::core::transport::PortUse;
use libp2p::swarm::{
    ConnectionDenied, ConnectionId, FromSwarm, NetworkBehaviour, NotifyHandler, THandler,
    THandlerInEvent, THandlerOutEvent, ToSwarm,
};
use libp2p::{Multiaddr, PeerId, Stream, StreamProtocol};
use tokio::sync::oneshot;
use wattle_contracts::wire::{OPEN_RECORDS, RELEASE_0_3, RELEASE_0_4, VERSION};

use handler::{Handler, Order};

/// The purpose of a stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Kind {
    Control,
    Calls,
    Artifact,
}

impl Kind {
    pub(super) const ALL: [Kind; 3] = [Kind::Control, Kind::Calls, Kind::Artifact];

    /// The protocols for this kind of stream, each with its wire version. The two sides use the
    /// first that both support. Wattle 0.1 supports the last of each list.
    pub(super) fn protocols(self) -> impl Iterator<Item = (StreamProtocol, u16)> {
        let protocols: &[_] = match self {
            Kind::Control => &[
                // A stream carries no record that needs a later version than its own.
                ("/wattle/control/4", RELEASE_0_4),
                ("/wattle/control/3", RELEASE_0_3),
                ("/wattle/control/2", OPEN_RECORDS),
                ("/wattle/control/1", VERSION),
            ],
            Kind::Calls => &[("/wattle/call/2", RELEASE_0_4), ("/wattle/call/1", VERSION)],
            Kind::Artifact => {
                &[("/wattle/artifact/2", RELEASE_0_3), ("/wattle/artifact/1", VERSION)]
            }
        };
        protocols.iter().map(|(name, version)| (StreamProtocol::new(name), *version))
    }

    /// The stream kind and wire version of a protocol.
    fn of(protocol: &StreamProtocol) -> Option<(Self, u16)> {
        Self::ALL.into_iter().find_map(|kind| {
            let (_, version) = kind.protocols().find(|(known, _)| known == protocol)?;
            Some((kind, version))
        })
    }
}

/// An event on a connection's streams.
#[derive(Debug)]
pub(super) enum Event {
    /// A control or call stream is open, or the peer has opened an artifact stream. Includes the
    /// negotiated version.
    Opened { connection: ConnectionId, kind: Kind, version: u16, stream: Stream },
    /// The control or call stream could not be opened.
    Failed { peer: PeerId, connection: ConnectionId, kind: Kind, why: String },
}

/// The outcome of opening a stream on demand, with the negotiated version.
pub(super) type Opened = Result<(u16, Stream), StreamError>;

/// A failure to open a stream on demand.
#[derive(Debug, thiserror::Error)]
pub(super) enum StreamError {
    /// The node is not connected.
    #[error("there is no connection")]
    NotConnected,
    /// Too many streams are being opened.
    #[error("too many streams are being opened at once")]
    TooMany,
    /// This node is shutting down.
    #[error("this node is shutting down")]
    ShuttingDown,
    /// The negotiation of the protocol failed.
    #[error("{0}")]
    Upgrade(String),
}

/// Opens and accepts the streams of every connection.
#[derive(Debug, Default)]
pub(super) struct Behaviour {
    actions: VecDeque<ToSwarm<Event, Order>>,
    waker: Option<Waker>,
}

impl Behaviour {
    /// Opens a stream for an artifact on this connection.
    pub(super) fn open_artifact(
        &mut self,
        peer_id: PeerId,
        connection: ConnectionId,
        answer: oneshot::Sender<Opened>,
    ) {
        let handler = NotifyHandler::One(connection);
        self.actions.push_back(ToSwarm::NotifyHandler { peer_id, handler, event: Order(answer) });
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }
}

impl NetworkBehaviour for Behaviour {
    type ConnectionHandler = Handler;
    type ToSwarm = Event;

    fn handle_established_inbound_connection(
        &mut self,
        _: ConnectionId,
        _: PeerId,
        _: &Multiaddr,
        _: &Multiaddr,
    ) -> Result<THandler<Self>, ConnectionDenied> {
        Ok(Handler::listener())
    }

    fn handle_established_outbound_connection(
        &mut self,
        _: ConnectionId,
        _: PeerId,
        _: &Multiaddr,
        _: Endpoint,
        _: PortUse,
    ) -> Result<THandler<Self>, ConnectionDenied> {
        Ok(Handler::dialler())
    }

    fn on_swarm_event(&mut self, _: FromSwarm) {}

    fn on_connection_handler_event(
        &mut self,
        peer: PeerId,
        connection: ConnectionId,
        event: THandlerOutEvent<Self>,
    ) {
        let event = match event {
            handler::Out::Opened(kind, version, stream) => {
                Event::Opened { connection, kind, version, stream }
            }
            handler::Out::Failed(kind, why) => Event::Failed { peer, connection, kind, why },
        };
        self.actions.push_back(ToSwarm::GenerateEvent(event));
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<ToSwarm<Event, THandlerInEvent<Self>>> {
        match self.actions.pop_front() {
            Some(action) => Poll::Ready(action),
            None => {
                self.waker = Some(cx.waker().clone());
                Poll::Pending
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use wattle_contracts::wire::NEWEST;

    use super::*;

    #[test]
    fn the_preferred_control_stream_carries_the_records_of_this_release() {
        assert_eq!(Kind::Control.protocols().next().map(|(_, version)| version), Some(NEWEST));
    }
}
