//! Deliberately injected bugs, which check that the oracles detect them.
//!
//! Each is a switch in this crate's glue between the state machines and the simulation, so the shipped code
//! contains none. Scenarios and commands can't enable one; only [`crate::run::Options::broken`] can.

/// An injected bug.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Mutant {
    /// The disk acknowledges a write before starting it.
    SkipSync,
    /// A node that receives an older change signs it again, so that it wins.
    OlderWins,
    /// A starting node does not load its tombstones from the disk.
    ForgetTombstones,
    /// A message is delivered to its component even if it was already handled.
    HandleAgain,
    /// A delivery without a response counts as handled.
    LoseMessages,
    /// Every call may be repeated, regardless of its link.
    RepeatEverything,
    /// Call deadlines are not enforced.
    NoDeadline,
    /// A node that sees less than half of the mesh refuses changes.
    NeedMajority,
    /// Running components are never stopped.
    NeverStop,
    /// One lost ping closes the connection and marks its peer as dead.
    SilenceIsDeath,
    /// Record comparisons get no response.
    NoReconciliation,
    /// No peer is dialled a second time.
    NoRedial,
    /// Every gossip reply is sent to all peers, many times.
    Chatter,
    /// A node runs timers as if it were the only node.
    RunAlone,
    /// A node never rolls back a new version that runs on it, even if it fails elsewhere.
    NeverGoBack,
    /// A call takes a link whatever the link grants, and its callee's node accepts it.
    IgnoreGrants,
    /// The caller's node ignores grants, and the callee's does not.
    IgnoreEgressGrants,
    /// A call that no node has begun is not retried.
    NeverRetry,
    /// A call whose connection is lost counts as unprocessed, and is retried.
    RetryProcessed,
    /// A node that leaves takes its connections for idle, and cuts off the calls in progress.
    CutCalls,
    /// A node does not follow its peer's choice of a connection to drain, and keeps a drained one if that is the last.
    KeepDrained,
    /// The reconciler's announcement omits the replicas that fail to start.
    HideFailedStarts,
    /// A node elects the home of a store as if it were the only node.
    ElectAlone,
}

impl Mutant {
    /// All mutants.
    pub const ALL: [Self; 23] = [
        Self::SkipSync,
        Self::OlderWins,
        Self::ForgetTombstones,
        Self::HandleAgain,
        Self::LoseMessages,
        Self::RepeatEverything,
        Self::NoDeadline,
        Self::NeedMajority,
        Self::NeverStop,
        Self::SilenceIsDeath,
        Self::NoReconciliation,
        Self::NoRedial,
        Self::Chatter,
        Self::RunAlone,
        Self::NeverGoBack,
        Self::IgnoreGrants,
        Self::IgnoreEgressGrants,
        Self::NeverRetry,
        Self::RetryProcessed,
        Self::CutCalls,
        Self::KeepDrained,
        Self::HideFailedStarts,
        Self::ElectAlone,
    ];
}
