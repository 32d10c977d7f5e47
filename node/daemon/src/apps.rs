//! This node's view of the declared apps, and the components that it runs for them.

mod call_stats;
mod change_error;
#[cfg(test)]
pub(crate) mod fixture;
mod kept_files;
pub(crate) mod link_check;
mod node_values;
mod replicas;
mod running_components;
mod signer;
mod store_homes;
mod updates;

pub(crate) use call_stats::call_stats;
pub(crate) use change_error::{ChangeError, Notes};
pub(crate) use kept_files::KeptFiles;
pub(crate) use link_check::is_built_in;
pub(crate) use node_values::{ComponentConfig, NodeValues, values_digest};
pub use node_values::{Readers, ValueSources};
pub(crate) use replicas::{Backlog, Replicas, WaitingCall};
pub(crate) use running_components::Running;
pub(crate) use signer::signer;
pub(crate) use store_homes::{StoreHomes, home_in};
pub(crate) use updates::Updates;
