//! Calls to and from one peer, over one stream.
//!
//! A [`PeerLink`] drives one [`Mux`](wattle_mesh_core::mux::Mux) with a reader task, a writer task that
//! batches all pending frames, and one task for each served call that has to wait. If no other call
//! is in flight, the caller writes its frames itself. No lock is held across an await.

mod codec;
mod inbox;
mod link;
mod meter;
mod outbox;
mod read;
mod serve;
mod signal;
mod source;

pub(super) use link::{LinkConfig, PeerLink};
pub(super) use read::Ended;
