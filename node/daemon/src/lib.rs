//! The running node: joins the mesh and the runtime into one process, and serves the API.
//!
//! It executes the decisions of `wattle_mesh_core`, and leaves WebAssembly to `wattle_runtime`. It exports only the means to start
//! a node ([`process`] and its options). A running node is reached through `wattle_node_api`, whose replies about apps and nodes
//! [`MeshSnapshot`] builds.

mod alerts;
mod api;
mod apps;
mod artifacts;
mod bundles;
mod calls;
mod closing;
mod cost;
mod deploy;
mod diagnosis;
mod exporters;
mod gateway;
mod inbound;
mod memory;
mod node;
mod outbox;
mod outcomes;
mod peers;
mod prefetch;
mod problems;
pub mod process;
mod providers;
mod questions;
mod scheduler;
mod secrets;
mod snapshot;
mod telemetry;
mod timers;
mod transfers;
mod updates;
mod upgrades;
mod websockets;

pub use api::HostName;
pub use apps::{Readers, ValueSources};
pub use bundles::frame_as_json;
pub use exporters::{OtelVariables, OtlpFlags, OtlpTarget};
pub use gateway::{CertificateFiles, GatewayOptions};
pub use snapshot::{MeshSnapshot, SurvivalError};
pub use telemetry::{NodeLogExport, SampledShare};
pub use upgrades::{NotARelease, ReleaseIdentity};
