//! The mesh's network driver: a libp2p swarm over QUIC and TCP, and the tasks around it.
//!
//! The layers above use a [`Mesh`] to call other nodes, publish this node's state, write records,
//! and watch the other nodes. They supply a [`PeerService`], which handles calls, and a
//! [`RecordStore`], which persists records.
//!
//! Decisions are left to the state machines of [`wattle_mesh_core`] wherever possible. Every queue,
//! table and buffer here is bounded, and a caller that finds one full gets an error.

mod admission;
mod artifact;
mod audit;
mod background_file;
mod backlog;
mod behaviour;
mod body;
mod bulk;
mod calls;
mod cell_directory;
mod config;
mod control;
mod dial_failure;
mod discovery;
mod driver;
mod error;
pub mod gossip;
mod line;
mod listen_addresses;
mod member_registry;
mod mesh;
mod messages;
mod metrics;
mod peers;
mod probe;
mod progress;
mod quic;
mod rate_limiter;
mod records;
mod refusals;
mod relay;
mod replace_file;
mod service;
mod statement;
mod streams;
mod tcp;
mod tls;
mod transport;
mod versions;
mod view;

pub use artifact::{Artifact, ArtifactClaim, WantedArtifact};
pub use audit::{AuditSink, NoAudit};
pub use background_file::{BackgroundFile, ReplaceFile};
pub use backlog::announce_backlog;
pub use body::{BodySender, BodyStream};
pub use bulk::BulkPermit;
pub use config::{HostDirectory, Limits, MeshConfig, Timing, WallClock};
pub use dial_failure::{DialFailure, FailedDial, OtherProtocol, ProxyFailure};
pub use discovery::{AddressError, JoinTarget, over_tcp};
pub use error::{FetchError, MeshError, PutError, SayError, StoreError, WrongData};
pub use libp2p::Multiaddr;
pub use line::{ByteCount, Charges, Traffic, TrafficKind};
pub use mesh::Mesh;
pub use messages::{
    CarryError, ChangeError, DeliveredMessage, KeptMessage, LogError, LogHost, LogState, LogStep,
    MeshPublishError, MessageCounts, MessageHandler, MessageStore, Messenger, NotTaken, OpenLog,
    StoredMessages, TakenMessages,
};
pub use metrics::{MetricsSnapshot, OutcomesSnapshot};
pub use probe::Probed;
pub use progress::TransferHandle;
pub use rate_limiter::rate_limit_prefix;
pub use records::RecordSnapshot;
pub use refusals::AdmissionRefusal;
pub use service::{ArtifactReader, ArtifactSource, LoadedRecords, PeerService, RecordStore, Reply};
pub use statement::{About, AboutStatement, ComponentLoad, Declaration, Load, Runs, StartFailure};
pub use tcp::{Proxy, ProxyError};
pub use tls::{crypto_provider, ring_provider};
pub use versions::oldest_known_version;
pub use view::{FoundBy, NodeStatus, NodeView, NodeViews, ReachReport, Seen, View};
pub use wattle_mesh_core::transfers::{TransferKey, TransferProgress};
