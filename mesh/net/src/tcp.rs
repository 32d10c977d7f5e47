//! The TCP transport, for lines that don't carry UDP (docs/internals/decisions/0054).
//!
//! A connection is a socket, possibly tunnelled through an HTTP proxy, then TLS 1.3 with the
//! certificates that QUIC uses, then the admission handshake, then yamux. Nothing precedes TLS, so
//! a firewall sees what it expects on port 443, and no stream exists before the peer is admitted.

mod batching;
mod dialler;
mod handshake;
mod muxer;
mod proxy;
mod socket;
mod transport;
mod tunnel;

pub(super) use dialler::{Dialler, Target};
pub(super) use handshake::Secured;
pub(super) use muxer::Muxer;
pub use proxy::{Proxy, ProxyError};
pub(super) use transport::TcpTransport;
