//! One replica of a store in `majority` mode, from its invitation to its removal.
//!
//! Consensus is that of the crate `raft`, which only this module knows. Around it are the parts that Raft leaves to its
//! user: who becomes a member, copies of the data, checksums, sleep, and take-overs. See `docs/internals/decisions/0048`.
//!
//! The driver calls any of the input methods, then [`Replica::poll`], and executes the outputs in order.

mod aside;
mod batching;
mod convert;
mod copy;
mod decisions;
mod divergence;
mod lifecycle;
mod log;
mod members;
mod placement;
mod planner;
mod ready;
mod receipts;
mod receive;
mod rewrite;
mod saved;
mod succession;
mod tenure;
mod timeline;
mod timing;
mod verify;
mod watchdog;
mod work;

use std::borrow::Cow;
use std::collections::{BTreeMap, VecDeque};

use raft::{RawNode, StateRole};
use rand::SeedableRng as _;
use rand::rngs::SmallRng;
use wattle_contracts::consensus::{
    Body, Member, MemberStatus, Membership, Message, ReplicaState, ReplicaStatus,
};
use wattle_contracts::id::NodeId;

pub use self::aside::Aside;
pub use self::batching::BATCH_DELAY;
pub use self::decisions::{Action, Cause, Decision};
use self::log::Log;
pub use self::placement::{KnownNode, Placement, Seat};
pub use self::receipts::{Recalled, Receipts, RequestTag};
pub use self::saved::{DiskWrite, Meta, Saved, Standing};
pub use self::succession::{Choice, TakeOverError};
pub use self::timeline::Timeline;
pub use self::timing::FULL_LINE_SILENCE;
pub use self::work::{Work, Worked};
use crate::time::Time;

/// An action for the driver.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Output {
    /// Send a message to the replica on this node.
    Send(NodeId, Message),
    /// Write to the disk, after all earlier writes, and report it with [`Replica::handle_written`]. If a write fails, make
    /// no later one: drop the replica, end its tenure, and load it again.
    Write(Box<DiskWrite>),
    /// Work on the data, and report it with [`Replica::handle_worked`]. There is one at a time.
    Work(Work),
    /// The proposal or confirmation with this ticket has succeeded.
    Done(u64),
    /// Admit no more requests, let those in progress end, and call [`Replica::handle_drained`].
    Drain,
    /// The tenure has ended. All open tickets have failed.
    Deposed,
}

/// The saved state of a replica contradicts itself.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the replica's log is invalid: {0}")]
pub struct InvalidLog(String);

/// The state machine.
pub struct Replica {
    node: NodeId,
    random: SmallRng,
    /// All that is saved but the entries, which are in `raft`.
    meta: Meta,
    raft: RawNode<Log>,
    /// The committed membership.
    membership: Membership,
    /// The last committed entry that is on the local disk.
    committed: u64,
    /// The index up to which no member needs the log.
    floor: u64,
    /// The nodes of the Raft ids that have sent a message lately, and the time of that.
    heard: BTreeMap<u64, (NodeId, Time)>,
    disk: Disk,
    data: work::Data,
    copy: copy::Copier,
    tenure: tenure::Tenure,
    rewrite: Option<rewrite::Rewrite>,
    timing: timing::Timing,
    batching: batching::Batching,
    members: members::Members,
    verifier: verify::Verifier,
    watchdog: watchdog::Watchdog,
    resumption: Option<succession::Resumption>,
    /// The time until which it answers the leader with an objection.
    objects_until: Time,
    decisions: decisions::Decisions,
    out: Vec<Output>,
}

/// The writes that are under way, and the messages that wait for them.
#[derive(Default)]
struct Disk {
    issued: u64,
    written: u64,
    /// The last write before which no message may leave and no work may begin.
    barrier: u64,
    /// The commit index in the last write.
    commit: u64,
    /// The write that has recorded the last flush.
    flush: u64,
    /// Pairs of a write and the number of Raft's `Ready`.
    readies: VecDeque<(u64, u64)>,
    held: Vec<(u64, NodeId, Message)>,
}

impl Replica {
    /// The replica on `node` as it was `saved`. With the default, the node has none yet. `seed` must be random.
    pub fn new(now: Time, node: NodeId, saved: Saved, seed: u64) -> Result<Self, InvalidLog> {
        let Saved { mut meta, entries } = saved;
        if meta.standing == Standing::Dissolving {
            meta.standing = Standing::Member;
        }
        let mut random = SmallRng::seed_from_u64(seed);
        let raft = log::start(&meta, entries)?;
        let mut replica = Self {
            node,
            membership: meta.base.membership.clone(),
            committed: meta.base.position.index,
            floor: 0,
            heard: BTreeMap::new(),
            disk: Disk { commit: meta.commit.max(meta.applied), ..Disk::default() },
            data: work::Data::new(&meta, raft.raft.raft_log.last_index()),
            copy: copy::Copier::new(&meta),
            tenure: tenure::Tenure::default(),
            rewrite: None,
            timing: timing::Timing::new(now, &mut random),
            batching: batching::Batching::default(),
            members: members::Members::default(),
            verifier: verify::Verifier::default(),
            watchdog: watchdog::Watchdog::default(),
            resumption: None,
            objects_until: Time::ZERO,
            decisions: decisions::Decisions::default(),
            out: Vec::new(),
            random,
            meta,
            raft,
        };
        replica.retrace();
        replica.skip_terms();
        Ok(replica)
    }

    /// Does the work that is due, and returns the actions. Call it after inputs, and at [`Self::next_deadline`].
    pub fn poll(&mut self, now: Time) -> Vec<Output> {
        self.timing.note_poll(now);
        self.tick(now);
        self.note_election();
        self.watch_disk(now);
        if self.is_active() {
            self.advance_batches(now);
            self.begin_confirmation();
            self.process_ready(now);
            self.advance_tenure(now);
            self.share_timeline();
            self.advance_members(now);
            self.advance_verification(now);
            self.process_ready(now);
            // Without it, a replica that restarts alone can't tell whether its last entry counts.
            if self.timing.is_asleep() && self.disk.commit < self.meta.commit {
                self.write(&[]);
            }
        }
        self.finish_batches(now);
        self.advance_copy(now);
        self.advance_work(now);
        self.watchdog.note_outputs(now, &self.out);
        self.timing.expect_poll(self.next_deadline().max(now));
        std::mem::take(&mut self.out)
    }

    /// The next time at which [`Self::poll`] has work.
    pub fn next_deadline(&self) -> Time {
        let may_verify = !self.raft.raft.has_pending_conf();
        let verifying = if may_verify { self.verifier.deadline() } else { Time::NEVER };
        let leading = self.members.deadline().min(verifying).min(self.batching.deadline());
        let leading = if self.is_leader() { leading } else { Time::NEVER };
        self.timing.deadline().min(self.data.deadline()).min(self.watchdog.deadline()).min(leading)
    }

    /// The state that is saved, or is being saved.
    pub fn meta(&self) -> &Meta {
        &self.meta
    }

    /// Whether all its writes are on disk.
    pub fn is_saved(&self) -> bool {
        self.disk.written == self.disk.issued
    }

    /// The committed members.
    pub fn membership(&self) -> &Membership {
        &self.membership
    }

    /// Whether it is Raft's leader. It serves the store only from [`Work::Lead`] on.
    pub fn is_leader(&self) -> bool {
        self.is_active() && self.raft.raft.state == StateRole::Leader
    }

    /// The node that leads, as far as this replica knows.
    pub fn leader(&self) -> Option<NodeId> {
        self.node_of(self.raft.raft.leader_id).filter(|_| self.is_active())
    }

    /// Its report; `None` if the node has no replica.
    pub fn status(&self) -> Option<ReplicaStatus> {
        let state = match self.meta.standing {
            Standing::Absent | Standing::Retired | Standing::Dissolved => return None,
            Standing::Member if self.data.is_missing() => ReplicaState::Detached,
            Standing::Member if self.tenure.is_serving() => ReplicaState::Leader,
            Standing::Member | Standing::Dissolving => ReplicaState::Follower,
            Standing::Joining | Standing::Copying { .. } => ReplicaState::Copying,
            Standing::Detached { .. } if self.meta.fenced_by.is_none() => ReplicaState::Detached,
            Standing::Detached { .. } | Standing::Leaving { .. } => ReplicaState::Fenced,
        };
        let commit = self.raft.raft.raft_log.committed;
        let status = |member: &Member| MemberStatus {
            member: *member,
            // A leader knows nothing of a member that has not responded to it yet.
            lag: Some(self.matched(member.id))
                .filter(|matched| *matched > 0 && self.is_leader())
                .map(|matched| commit.saturating_sub(matched)),
        };
        let problem = self.data.problem().or(self.watchdog.problem()).or(self.verifier.problem());
        Some(ReplicaStatus {
            state,
            is_tiebreaker: self.meta.is_tiebreaker,
            lineage: self.meta.lineage,
            leader: self.leader(),
            members: self.known_members().iter().map(status).collect(),
            last: self.log().last(),
            commit,
            has_data: self.can_take_over(),
            verified: self.verifier.passes(),
            problem: problem.map(str::to_owned),
        })
    }

    /// Whether it takes part in Raft.
    fn is_active(&self) -> bool {
        use Standing::{Copying, Joining, Member};
        matches!(self.meta.standing, Joining | Copying { .. } | Member) && self.data.is_open()
    }

    fn log(&self) -> &Log {
        self.raft.store()
    }

    /// The last index that the leader knows the member `id` to have.
    fn matched(&self, id: u64) -> u64 {
        self.raft.raft.prs().get(id).map_or(0, |progress| progress.matched)
    }

    fn node_of(&self, id: u64) -> Option<NodeId> {
        let member = self.membership.get(id).map(|member| member.node);
        member.or_else(|| self.heard.get(&id).map(|(node, _)| *node))
    }

    /// The committed members. A replica that is detached or lacks its data commits nothing, so it goes by the newest in its log.
    fn known_members(&self) -> Cow<'_, [Member]> {
        if self.data.is_missing() || matches!(self.meta.standing, Standing::Detached { .. }) {
            self.latest_members().into()
        } else {
            self.membership.members.as_slice().into()
        }
    }

    /// The other members.
    fn others(&self) -> Vec<Member> {
        self.known_members().iter().filter(|one| one.id != self.meta.id).copied().collect()
    }

    /// Sends `body` to the replica `to` on `node`, once all changes of this replica's identity and vote are on disk.
    fn send(&mut self, (node, to): (NodeId, u64), body: Body) {
        self.send_after(self.disk.barrier, (node, to), body);
    }

    fn send_after(&mut self, write: u64, (node, to): (NodeId, u64), body: Body) {
        // A founder's lineage is not saved yet. After a crash, it would fence the one that the founder draws next.
        if self.data.is_new() {
            return;
        }
        let lineage = self.meta.fenced_by.unwrap_or(self.meta.lineage);
        let message = Message { lineage, from: self.meta.id, to, body };
        if write <= self.disk.written {
            self.out.push(Output::Send(node, message));
        } else if self.disk.held.len() < MAX_HELD {
            self.disk.held.push((write, node, message));
        }
    }

    /// Writes the metadata, and `entries` that are already in the log.
    fn write(&mut self, entries: &[raft::eraftpb::Entry]) {
        self.disk.issued += 1;
        self.disk.commit = self.meta.commit;
        self.out.push(Output::Write(Box::new(DiskWrite {
            number: self.disk.issued,
            meta: self.meta.clone(),
            entries: entries.iter().map(convert::entry_from_raft).collect(),
            last: self.log().last().index,
        })));
    }

    /// Writes the metadata before anything else happens.
    fn save(&mut self) {
        self.write(&[]);
        self.disk.barrier = self.disk.issued;
    }
}

/// The maximum number of messages that wait for the disk. More are dropped.
const MAX_HELD: usize = 4096;
