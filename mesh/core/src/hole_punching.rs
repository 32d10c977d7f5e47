//! Hole punching: connects two nodes that so far only reach a third one.
//!
//! A node behind a NAT, or behind a firewall that only admits responses, can't be dialled. Two such
//! nodes can connect if they dial each other's external addresses at the same moment: each node's
//! first packet makes its own NAT treat the other's packet as a response (Ford, Srisuresh, Kegel,
//! "Peer-to-Peer Communication Across Network Address Translators", 2005). This works if a NAT
//! keeps one external port for each internal port (endpoint-independent mapping, RFC 4787), and
//! fails if it uses another port for each destination.
//!
//! Both nodes send a request to a common neighbour ([`Initiator`]). Once it has both requests, the
//! neighbour sends each node the other's observed address ([`Rendezvous`]), and both dial. So a
//! node's address is revealed only to a node that it has asked for, and a node dials only nodes
//! that it has asked for. After a few failed attempts, the two keep relaying through the neighbour.
//! They retry after a long pause, or when this node's observed address changes.

mod initiator;
mod rendezvous;

pub use initiator::{Action, Config, Initiator, MAX_DIRECT_ADDRESSES};
pub use rendezvous::{MAX_ASKS, Rendezvous, RendezvousAction};
