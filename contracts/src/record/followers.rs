//! The nodes that follow the changes of an embedded store without being its replicas.

use serde::{Deserialize, Serialize};

use super::ProviderSpec;
use crate::id::{LabelCondition as _, LabelSelector, Labels, LocalName};

/// The `history` and the `copies` of a store. Needs Wattle 0.4.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FollowerSpec {
    /// The history, from which earlier states can be read and restored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub history: Option<HistorySpec>,
    /// The labels of the nodes with a read-only copy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copies: Option<LabelSelector>,
}

/// The history of a store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistorySpec {
    /// The time for which a state stays restorable, in milliseconds.
    pub keep_millis: u64,
    /// The labels of the nodes that keep it.
    pub on: LabelSelector,
    /// The blob provider in which they keep it, instead of their disks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<LocalName>,
}

impl ProviderSpec {
    /// Its history, if it has one.
    pub fn history(&self) -> Option<&HistorySpec> {
        self.followers.as_ref()?.history.as_ref()
    }

    /// The labels of the nodes with a read-only copy, if it has copies.
    pub fn copies(&self) -> Option<&LabelSelector> {
        self.followers.as_ref()?.copies.as_ref()
    }

    /// Whether a node with `labels` reads its own copy. One that may have the store itself uses that, so that it can write.
    pub fn is_copied_to(&self, labels: &Labels) -> bool {
        self.copies().is_some_and(|on| on.matches(labels) && !self.on.matches(labels))
    }
}
