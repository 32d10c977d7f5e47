//! Compares a leader's report with those of its members.

use wattle_contracts::consensus::{MemberStatus, ReplicaStatus};

/// Whether `member`, which reports `own`, lacks entries that its `leader` counts on, as after the restore of a disk image.
///
/// The two notice that with their next message. Until then, the leader's report alone shows a replica that is up to date.
pub fn has_lost_entries(
    leader: &ReplicaStatus,
    member: &MemberStatus,
    own: &ReplicaStatus,
) -> bool {
    // A member that follows the leader has heard from it since it started. Its report may merely be the older one.
    own.leader != leader.leader
        && member.lag.is_some_and(|lag| own.last.index.saturating_add(lag) < leader.commit)
}
