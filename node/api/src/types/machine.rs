//! The resources of one machine, which change too often to be announced.

use serde::{Deserialize, Serialize};

/// The name of the question that a node answers with its [`MachineResources`].
pub const MACHINE_QUESTION: &str = "machine";

/// The present resources of a node's machine.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct MachineResources {
    /// The bytes that may still be stored on its disk, if that is known.
    pub disk_left_bytes: Option<u64>,
    /// The resident memory of the node.
    pub memory_bytes: u64,
}
