//! The state of an update, as a function of the signed verdicts. All nodes with the same records
//! compute the same state.

use std::fmt;
use std::time::Duration;

use wattle_contracts::record::{Update, UpdateFailure, UpdateVerdict};
use wattle_contracts::trust::UnixMillis;

/// Time after the deadline from which a failure no longer counts against an update that others have
/// seen finish. Until then, a node on the other side of a network partition may still roll back,
/// and the others with it.
pub const LATE_AFTER: Duration = Duration::from_secs(60);

/// The state of an update.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// The new version has yet to prove itself.
    UnderWay,
    /// The new version has proven itself.
    Done,
    /// The new version has failed, and the app was rolled back to the previous one.
    WentBack(UpdateFailure),
    /// The new version has failed, and the app leaves the rollback to the operators.
    Stopped(UpdateFailure),
}

impl Outcome {
    /// The outcome of an update according to `verdicts`, ignoring those about other updates. A
    /// failure takes precedence over reports of success, so that a version that has failed anywhere
    /// stays nowhere.
    pub fn of<'a>(update: &Update, verdicts: impl IntoIterator<Item = &'a UpdateVerdict>) -> Self {
        let verdicts = verdicts.into_iter().filter(|verdict| verdict.update == update.id);
        let verdicts: Vec<_> = verdicts.collect();
        let is_done = verdicts.iter().any(|verdict| verdict.is_done);
        let counts = |failure: &UpdateFailure| {
            !is_done || failure.is_from_outcomes || !is_late(update, failure.at)
        };
        match UpdateFailure::standing(verdicts, counts) {
            Some(failure) if update.policy.is_manual => Self::Stopped(failure.clone()),
            Some(failure) => Self::WentBack(failure.clone()),
            None if is_done => Self::Done,
            None => Self::UnderWay,
        }
    }

    /// The failure of the new version, if it has failed.
    pub fn failure(&self) -> Option<&UpdateFailure> {
        match self {
            Self::WentBack(failure) | Self::Stopped(failure) => Some(failure),
            Self::UnderWay | Self::Done => None,
        }
    }

    /// Whether the app was rolled back, and the new version does not return by itself.
    pub fn is_abandoned(&self) -> bool {
        matches!(self, Self::WentBack(failure) if failure.doubt.is_none())
    }

    /// Whether the nodes don't all run one version yet.
    pub fn is_mixed(&self) -> bool {
        matches!(self, Self::UnderWay | Self::Stopped(_))
    }
}

fn is_late(update: &Update, at: UnixMillis) -> bool {
    let late = u64::try_from(LATE_AFTER.as_millis()).unwrap_or(u64::MAX);
    at.0 > update.deadline.0.saturating_add(late)
}

/// The progress of an update.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RolloutProgress {
    /// Number of nodes on which the new version has proven itself.
    pub proven: usize,
    /// Number of nodes on which it is to run.
    pub nodes: usize,
    /// Number of components on trial that no reachable node can run.
    pub unplaced: usize,
}

impl RolloutProgress {
    /// Whether the update can't proceed before another node is reachable.
    pub fn waits_for_nodes(&self) -> bool {
        self.proven == self.nodes && (self.unplaced > 0 || self.nodes == 0)
    }
}

impl fmt::Display for RolloutProgress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { proven, nodes, .. } = self;
        write!(f, "{proven} of {nodes} {}", if *nodes == 1 { "node" } else { "nodes" })
    }
}

/// Describes the state of an app's update for operators.
pub fn in_words(update: &Update, outcome: &Outcome, progress: RolloutProgress) -> String {
    match outcome {
        Outcome::UnderWay if progress.waits_for_nodes() => {
            "the update waits: no reachable node can run the new version".into()
        }
        Outcome::UnderWay if update.is_paused => format!("the update is paused, {progress}"),
        Outcome::UnderWay => format!("updating, {progress}"),
        Outcome::Done => "updated".into(),
        Outcome::WentBack(failure) => {
            format!("rolled back to the previous version: {}", failure.why)
        }
        Outcome::Stopped(failure) => format!("the update has stopped, {progress}: {}", failure.why),
    }
}
