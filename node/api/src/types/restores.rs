//! Restoring a store to a restore point. An order is declared with `POST /v1/stores/APP/STORE/restore`.

use serde::{Deserialize, Serialize};
use wattle_contracts::id::Digest;
use wattle_contracts::record::RestoreOrder;

/// The question whose arguments are a [`PointRequest`]. Its response has a [`DataLine::Restore`](crate::DataLine::Restore).
pub const RESTORE_POINT_QUESTION: &str = "restore-point";

/// A request to the node that serves a store.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum PointRequest {
    /// Previews an order that is not declared yet.
    PreviewOrder(Box<RestoreOrder>),
    /// Previews the undo of the last restore, unless an order has made that.
    PreviewUndo,
    /// Keeps an uploaded backup as a restore point, and previews its restore.
    PreviewUpload {
        /// The id of the upload.
        upload: u64,
        /// The digest of all its bytes.
        digest: Digest,
    },
    /// Restores a point, if the data is still that of a preview.
    Confirm {
        /// The preview's point.
        point: u64,
        /// The preview's token.
        token: Digest,
    },
}
