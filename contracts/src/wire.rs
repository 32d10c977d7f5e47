//! Every message between nodes, and the one place that touches `bincode`.
//!
//! A frame consists of a `u32` length (little-endian, of what follows), a `u16` length of the head,
//! the head (bincode), and the raw payload, so a body is never copied through the codec. The first
//! call of each route on a stream carries the route; later ones refer to it by number. If the length
//! has its highest bit set, what follows it is compressed, which needs [`RELEASE_0_4`]. Upstream
//! `bincode` is unmaintained (RUSTSEC-2025-0141), so nothing outside this module uses it directly,
//! and golden bytes in the tests pin the format.

mod admission;
pub(crate) mod at_once;
mod codec;
mod frame;
pub mod reasons;
mod routes;

pub use admission::{AdmissionMessage, Hello, MAX_HELLO_BYTES, MAX_PROOF_BYTES, MeshIdProof};
pub use codec::{WireError, decode, decode_first, decode_known, decode_large, encode};
pub use frame::{Frame, FrameDecoder, FrameEncoder, FrameHead, GenericFrameHead, MAX_FRAME, Side};

/// The oldest supported protocol version, that of Wattle 0.1. Nodes use it as long as any member of
/// their mesh supports no other ([`MeshIdProof::version`]). Its encoding never changes.
pub const VERSION: u16 = 6;

/// The first version with records of kinds that a node need not know ([`crate::record::Open`]), and whose control
/// streams may carry messages and fields that it does not know.
pub const OPEN_RECORDS: u16 = 7;

/// The version of Wattle 0.3. Behaviour that a node of 0.2 would misread waits until every member reads this version.
pub const RELEASE_0_3: u16 = 8;

/// The version of Wattle 0.4. The values and secrets of sites need it, and so do apps that use them or a window. It
/// also tells which calls about stores a node understands.
pub const RELEASE_0_4: u16 = 9;

/// The newest version that this node reads.
pub const NEWEST: u16 = RELEASE_0_4;
