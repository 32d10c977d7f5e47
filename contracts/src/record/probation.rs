//! The part of a node's verdict that comes from the outcomes of a new version's work.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::HandlerKey;
use crate::trust::UnixMillis;

/// The findings of a node about the handlers of a new version. Version 0.3 ignores them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Probation {
    /// The handlers that have succeeded often enough, and are no longer judged.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub passed: BTreeSet<HandlerKey>,
    /// The number of times that the version has returned after a provisional rollback.
    #[serde(skip_serializing_if = "is_zero")]
    pub returns: u32,
    /// The handlers whose failure has led to a second trial.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub retried: BTreeSet<HandlerKey>,
    /// The number of the last return that was such a trial.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub second_trial: Option<u32>,
    /// The time at which the node saw the update finish. At a pilot, a rollback resets it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<UnixMillis>,
    /// At a pilot: a lower bound of its successes on the node since then.
    #[serde(skip_serializing_if = "is_zero")]
    pub successes: u32,
}

/// The doubt in a failure that may have a cause outside the version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Doubt {
    /// The handler that has failed.
    pub handler: HandlerKey,
    /// The number of [returns](Probation::returns) before the failure. The next one withdraws it.
    pub returns: u32,
}

impl Probation {
    /// Whether it has no finding.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

pub(super) fn is_zero(number: &u32) -> bool {
    *number == 0
}
