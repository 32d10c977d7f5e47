//! The possibility of a downgrade to Wattle 0.1, which ends with the first record that 0.1 can't read.

use wattle_contracts::record::RecordBody;
use wattle_contracts::wire;

use super::Deployer;

/// The note of a change with `--at-once` that leaves a downgrade possible.
pub(super) const VERSION_NOT_KEPT: &str = "the previous version is not kept for wattle app revert, so that a downgrade to Wattle 0.1 stays possible";

impl Deployer {
    /// The oldest protocol version that reads all records of the mesh. A mesh for development is never downgraded.
    pub(crate) fn oldest_reader(&self) -> Option<u16> {
        self.state.mesh().filter(|_| !self.is_dev).map(|mesh| mesh.needs())
    }

    /// Whether Wattle 0.1 can read all records of the mesh.
    pub(super) fn allows_downgrade(&self) -> bool {
        self.oldest_reader() == Some(wire::VERSION)
    }

    /// Whether a downgrade stays possible after an app's record gets `body`, provided that no earlier version is kept.
    pub(super) fn allows_downgrade_after(&self, body: &RecordBody) -> bool {
        self.allows_downgrade() && !matches!(body, RecordBody::Open(_))
    }
}
