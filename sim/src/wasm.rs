//! Runs real components instead of stubs, with wasmtime in virtual time.
//!
//! A simulated node polls its components from the simulator's event loop, without threads or the machine's
//! clock. Computation is measured as fuel: each unit takes [`NANOS_PER_FUEL`] nanoseconds of virtual time, in
//! steps of [`wattle_runtime::Engine::FUEL_PER_STEP`]. A component's calls take the same path as any simulated
//! call, its clocks are the node's, and its randomness comes from the seed. So the same seed gives the same
//! run, including each component's results.

mod batch;
mod code;
mod compiler;
mod guests;
mod host_call_queue;
pub(crate) mod http;
mod possible;
mod sockets;
mod store;
mod tasks;

use std::sync::Arc;

pub(crate) use self::batch::MessageBatch;
pub(crate) use self::code::is_http;
pub use self::code::{Code, CodeError};
pub(crate) use self::guests::{GuestOutput, Guests, Job};
pub(crate) use self::host_call_queue::{QueuedOutboxCall, QueuedPublication};
pub use self::possible::Impossible;
pub(crate) use self::store::disk::DiskStores;
pub(crate) use self::store::merging::Changes;
pub(crate) use self::store::server::{StoreServer, StoreStep, migration_status, respond};
pub use self::store::{
    COPY_TRANSACTIONS, MigrationRefusal, SimulatedSchema, SimulatedSnapshot, SimulatedStore,
    StoreCall, StoreContext, StoreFactory, StoreReply, StoreRequest, StoreResponse, StoreSnapshot,
};
use wattle_contracts::call::{CallError, ErrorKind};
pub(crate) use wattle_runtime::{IncomingMessage as Message, TimerFiring};

/// Virtual time per unit of fuel, which is about one instruction.
pub const NANOS_PER_FUEL: u64 = 1;

/// The input of a call.
#[derive(Debug, Clone, Default)]
pub(crate) enum Input {
    /// No input: the callee is a stub.
    #[default]
    Nothing,
    /// Values in WAVE text.
    Text(Arc<str>),
    /// Values in their wire encoding.
    Bytes(Arc<[u8]>),
    /// A message and its followers.
    Messages(Arc<MessageBatch>),
    /// A firing of a timer.
    Timer(Arc<TimerFiring>),
    /// An HTTP request ([`http`]).
    Http(Arc<[u8]>),
    /// A request to a store.
    Store(Arc<StoreCall>),
    /// No call: the component is only instantiated.
    Instantiate,
    /// The same, at a start without an update. That proves nothing in a rehearsal.
    Start,
    /// The long call of a service.
    Service,
}

/// The output of a call. Empty if the callee is a stub.
pub(crate) type CallResults = Arc<[u8]>;

/// Converts fuel to virtual time.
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
