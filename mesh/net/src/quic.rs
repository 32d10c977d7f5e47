//! Our own libp2p QUIC transport, built on quinn (docs/internals/decisions/0002).
//!
//! It is wire-compatible with `libp2p-quic`, which has no settings for the cipher, the datagram
//! size or the socket buffers.

mod connection;
mod listener;
mod runtime;
mod settings;
mod socket;
mod transport;

pub(super) use listener::multiaddr;
pub(super) use socket::{route_mtu, route_source};
pub(super) use transport::QuicTransport;
