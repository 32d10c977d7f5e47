//! Watches the disk of the leaders: the leadership moves if it is nearly full, hangs, or has lost their files.
//!
//! If all replicas are short of room, the leader stays, and serves reads and deletions.

use std::convert::Infallible;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use wattle_contracts::consensus::{ReplicaState, ReplicaStatus};

use super::ReplicaHost;
use super::group::{Command, Group};

/// The space above the disk's reserve below which a node should not lead, in bytes.
const MIN_ROOM: u64 = 1 << 20;

/// The interval of checks, and its minimum as a multiple of the time that a check takes.
const INTERVAL: Duration = Duration::from_secs(1);
const MIN_PAUSE_FACTOR: u32 = 10;

impl ReplicaHost {
    pub(super) async fn watch_room(&self) -> Infallible {
        let mut was_short = false;
        loop {
            let begun = Instant::now();
            let is_short = !self.groups().by_storage.is_empty() && self.is_short_of_room();
            if std::mem::replace(&mut was_short, is_short) != is_short {
                // The scheduler announces the problems of replicas.
                self.state.wake_scheduler();
            }
            if is_short {
                for group in self.all() {
                    self.seek_successor(&group).await;
                }
            }
            self.report_waiting_callers();
            self.check_files_of_leaders().await;
            sleep(INTERVAL.max(MIN_PAUSE_FACTOR * begun.elapsed())).await;
        }
    }

    /// Adds a full disk to the status that other nodes get.
    pub fn report_room(&self, status: &mut ReplicaStatus) {
        if status.problem.is_none() && self.is_short_of_room() {
            status.problem = Some("its disk is nearly full: free some space".into());
        }
    }

    fn is_short_of_room(&self) -> bool {
        self.logs.room().is_some_and(|room| room < MIN_ROOM)
    }

    /// Callers on other nodes ask for the status while they wait. Those on this node only hold their passes.
    fn report_waiting_callers(&self) {
        for group in self.all() {
            if group.with(|it| it.serving.as_ref().is_some_and(|(_, it)| it.gate().is_busy())) {
                group.offer(Command::Busy);
            }
        }
    }

    /// A follower notices the loss of its files with its next flush. A leader without them makes no change.
    async fn check_files_of_leaders(&self) {
        for group in self.all() {
            if group.with(|shared| std::mem::take(&mut shared.was_used)) {
                // A disk that can't be read fails the requests themselves.
                _ = self.check_files(&group.name.storage).await;
            }
        }
    }

    async fn seek_successor(&self, group: &Group) {
        let own = group.with(|shared| shared.status.clone());
        let own = own.filter(|status| status.state == ReplicaState::Leader);
        let members = own.into_iter().flat_map(|status| status.members).map(|one| one.member);
        let able: Vec<_> = members.filter(|one| one.is_voter && !one.is_tiebreaker).collect();
        for member in able {
            if let Ok(Some(status)) = self.status_of(member.node, &group.instance).await
                && status.state == ReplicaState::Follower
                && status.problem.is_none()
            {
                return group.offer(Command::HandOver(member.id));
            }
        }
    }
}
