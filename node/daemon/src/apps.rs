//! This node's view of the declared apps, and the components that it runs for them.

mod call_stats;
#[cfg(test)]
pub(crate) mod fixture;
pub(crate) mod link_check;
mod node_values;
mod replicas;
mod signer;

pub(crate) use call_stats::call_stats;
pub(crate) use link_check::is_built_in;
pub(crate) use node_values::{ComponentConfig, NodeValues, values_digest};
pub use node_values::{Readers, ValueSources};
pub(crate) use replicas::{Backlog, Replicas, WaitingCall};
pub(crate) use signer::signer;
