//! Runs WebAssembly components: compiles them once, resolves their imports at run time, and gives
//! every call a fresh instance within limits.
//!
//! It is used by the node, which implements [`HostServices`], and by the simulator when it runs
//! real components. It never chooses a callee or checks a signature, and opens a socket only if [`Network`] grants it.
//! [`HostServices`] resolves the target of each call, and the caller must verify a component before
//! loading it.

mod actor;
mod adapters;
mod bind;
mod component;
mod deadline;
mod engine;
mod event_loop;
mod files;
mod host;
mod host_services;
mod http_body;
pub mod http_heads;
mod interface_names;
mod limits;
mod output_gate;
mod producers;
mod state;
mod trap;
pub mod value;

pub use actor::{
    Actor, ActorConfig, CallStats, Command, CommandEvent, ComponentTransaction, Computation,
    FailedCall, HandlerCalls, LatencyHistogram, Measures, Service, ServiceConnections, ServiceEnd,
    work_of_request,
};
pub use adapters::Adapter;
pub use bind::{BindError, UnsupportedImport};
pub use component::{Component, Function, Interface, LoadError};
pub use deadline::MovingDeadline;
pub use engine::{
    Allocator, CacheConfig, CompilerProcess, Engine, EngineConfig, EngineError, IsWanted,
    OUT_OF_MEMORY, free_memory, interfaces_of, serve_compiler,
};
pub use files::pack_folder;
pub use host::{CommandEvents, is_host_contract};
pub use host_services::{
    BlobAnswer, BlobData, CallContext, ClockAndRandom, Destination, HostServices, HttpOutError,
    HttpTimeouts, ImportRoute, IncomingMessage, KeyValue, KeyValueError, LocalSpan, LogLevel,
    LookupError, Network, OpenTransaction, OutageWatch, PeerAccess, PendingCommits, PublishError,
    Remote, ReplySlot, SimulatedConnection, SocketEvent, SocketPermit, SocketRefusal, SqlDatabase,
    SqlTransaction, TimerFiring, TransactionRoute, sent,
};
pub use http_body::{BodyError, HttpBody};
pub use interface_names::InterfaceNames;
pub use limits::Limits;
pub use output_gate::GateWait;
pub use wasmtime::component::Val;
pub use wattle_runtime_wasi::files::FilesError;
