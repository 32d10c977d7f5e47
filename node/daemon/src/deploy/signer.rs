//! The signer of a request's records. For an operator, the node only computes the records, and returns them as drafts.
//! The operator's key never reaches the node.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use wattle_mesh_core::declare::Preconditions;
use wattle_node_api::Draft;

/// The signer of the records of one request.
#[derive(Clone)]
pub(crate) enum Signer {
    /// This node, which writes them at once.
    Node,
    /// An operator, who submits the signed `drafts` in further requests.
    Operator { with_versions: bool, with_pinned: bool, drafts: Arc<Mutex<Drafts>> },
}

/// The records that an operator is to sign.
#[derive(Default)]
pub(crate) struct Drafts {
    pub(crate) records: Vec<Draft>,
    /// The client submits them with the signed records.
    pub(crate) preconditions: Option<Preconditions>,
}

impl Signer {
    /// Removes the drafts, and returns them.
    pub(crate) fn take_drafts(&self) -> Drafts {
        self.drafts().map(|mut drafts| std::mem::take(&mut *drafts)).unwrap_or_default()
    }

    /// Whether records are drafted instead of written.
    pub(super) fn is_operator(&self) -> bool {
        matches!(self, Self::Operator { .. })
    }

    /// Whether it signs earlier versions of apps: this node does, and clients since version 0.2.
    pub(super) fn takes_versions(&self) -> bool {
        matches!(self, Self::Node | Self::Operator { with_versions: true, .. })
    }

    /// Whether it signs pinned versions: this node does, and clients since version 0.3.
    pub(super) fn takes_pinned(&self) -> bool {
        matches!(self, Self::Node | Self::Operator { with_pinned: true, .. })
    }

    /// Sets the preconditions of the drafts.
    pub(super) fn require(&self, preconditions: Preconditions) {
        if let Some(mut drafts) = self.drafts() {
            drafts.preconditions = Some(preconditions);
        }
    }

    /// Adds a draft.
    pub(super) fn add(&self, draft: Draft) {
        if let Some(mut drafts) = self.drafts() {
            drafts.records.push(draft);
        }
    }

    /// The drafts so far; `None` if this node signs.
    fn drafts(&self) -> Option<MutexGuard<'_, Drafts>> {
        let Self::Operator { drafts, .. } = self else { return None };
        Some(drafts.lock().unwrap_or_else(PoisonError::into_inner))
    }
}
