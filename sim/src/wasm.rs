//! Real components in the place of made-up ones: run by wasmtime, in virtual time.
//!
//! A simulated node polls its components by hand, from the one loop that everything else runs in.
//! No thread and no clock of the machine is asked: what a component computes is counted as fuel,
//! and [`NANOS_PER_FUEL`] nanoseconds of virtual time pass for each unit of it, in steps of
//! [`wattle_runtime::Engine::FUEL_PER_STEP`]; what it calls goes the way that any call of a simulated node goes;
//! its clocks are the node's, and its randomness comes from the seed. So the same seed is the same
//! run, down to what each component returned.

mod code;
mod compiler;
mod guests;
mod host_call_queue;
pub(crate) mod http;
mod possible;
mod store;
mod tasks;

use std::sync::Arc;

pub(crate) use self::code::is_http;
pub use self::code::{Code, CodeError};
pub(crate) use self::guests::{GuestOutput, Guests, Job};
pub(crate) use self::host_call_queue::Publication;
pub use self::possible::Impossible;
pub(crate) use self::store::server::{DiskStores, StoreServer, StoreStep};
pub use self::store::{
    SimulatedStore, StoreCall, StoreContext, StoreFactory, StoreReply, StoreRequest, StoreResponse,
};
use wattle_contracts::call::{CallError, ErrorKind};
pub(crate) use wattle_runtime::{IncomingMessage as Message, TimerFiring};

/// So much virtual time passes for one unit of fuel, which is about one instruction.
pub const NANOS_PER_FUEL: u64 = 1;

/// What a call gives to whom it calls.
#[derive(Debug, Clone, Default)]
pub(crate) enum Input {
    /// Nothing that anybody reads: the callee is made up.
    #[default]
    Nothing,
    /// Values, as a person writes them (WAVE).
    Text(Arc<str>),
    /// Values, as they travel between nodes.
    Bytes(Arc<[u8]>),
    /// A message.
    Message(Arc<Message>),
    /// One of the times at which a timer is due.
    Timer(Arc<TimerFiring>),
    /// A request over HTTP ([`http`]).
    Http(Arc<[u8]>),
    /// A request to a store.
    Store(Arc<StoreCall>),
    /// Nothing, as nothing is called: an instance is made.
    Instantiate,
}

/// What a call gives back: nothing where the callee is made up.
pub(crate) type Output = Arc<[u8]>;

/// So much of virtual time does so much fuel take.
fn time_of(fuel: u64) -> std::time::Duration {
    std::time::Duration::from_nanos(fuel.saturating_mul(NANOS_PER_FUEL))
}

fn internal(error: impl std::fmt::Display) -> CallError {
    CallError::new(ErrorKind::Internal, error.to_string())
}

/// The error that a component gets for a failed call. Simulated frames carry only the kind.
pub(crate) fn call_error(kind: ErrorKind) -> CallError {
    let message = match kind {
        ErrorKind::NotLinked => "the import has no link",
        ErrorKind::NotAllowed => "no link grants the call",
        ErrorKind::Unreachable => "the target is unreachable",
        ErrorKind::Deadline => "the target did not respond in time",
        _ => "the call failed on its way",
    };
    CallError::new(kind, message)
}
