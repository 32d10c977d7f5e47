//! Ticks: heartbeats, election timeouts, the leader's check of its quorum, and the sleep of an idle store.

use std::time::Duration;

use raft::StateRole;
use rand::RngExt as _;
use rand::rngs::SmallRng;
use wattle_contracts::consensus::{Body, Member, Position, RaftKind, RaftMessage};

use super::{Cause, Replica, Standing, convert};
use crate::local_health;
use crate::time::Time;

const TICK: Duration = Duration::from_millis(50);

/// The interval of heartbeats, in ticks.
pub(super) const HEARTBEAT_TICKS: usize = 2;

/// The time after a leader's message in which a follower votes for no other, in ticks.
pub(super) const LEASE_TICKS: usize = 8;

/// The election timeout, in ticks. It doubles with each vote that is not counted in time, as on a slow line.
const ELECTION_TICKS: std::ops::Range<usize> = 10..18;
const MAX_DOUBLINGS: u32 = 3;

/// The time after a needless election for which a leader whose node is alive gets the longest election timeout.
const CAUTION_LASTS: Duration = Duration::from_secs(60);

/// The time without a response after which a member counts as silent. A leader whose majority is silent steps down.
const SILENCE: Duration = Duration::from_secs(2);

/// The time for which a leader waits instead for a tiebreaker whose node is alive. Its messages may queue on a full line, and a
/// new tenure would only send the same load again. A leader that is late itself waits as long for any such member.
pub const FULL_LINE_SILENCE: Duration = Duration::from_secs(20);

/// The time after a late poll for which the replica counts as late. An overloaded node is punctual now and then.
const LATENESS_LASTS: Duration = Duration::from_secs(5);

/// The time without requests after which the store sleeps.
const IDLE_TIME: Duration = Duration::from_secs(1);

/// The interval at which a sleeping leader calls members that lack entries, and a detached replica looks for a leader.
const SLOW_INTERVAL: Duration = Duration::from_secs(2);

/// The time without a leader after which a replica that can't serve stands for election, since no other seems able to.
const VACANCY: Duration = Duration::from_secs(4);

/// The time without a leader or a request after which a replica ticks ten times more slowly.
const PATIENCE: Duration = Duration::from_secs(30);

pub(super) struct Timing {
    next_tick: Time,
    is_asleep: bool,
    /// Whether it sleeps as a tiebreaker, while the other members are awake.
    sleeps_alone: bool,
    /// The time since which members have had heartbeats to respond to.
    leading_since: Option<Time>,
    last_use: Time,
    /// The last time at which the store was known to have a leader.
    last_led: Time,
    timeout: usize,
    doublings: u32,
    /// Whether a replica with a shorter log has asked for this one's vote since it last had a leader.
    is_needed: bool,
    /// The time at which the next poll is due, and until which an earlier delay counts.
    poll_due: Time,
    late_until: Time,
    cautious_until: Time,
    /// Whether the last leader has shown that it no longer leads.
    is_vacant: bool,
}

impl Timing {
    pub(super) fn new(now: Time, random: &mut SmallRng) -> Self {
        Self {
            next_tick: now,
            is_asleep: false,
            sleeps_alone: false,
            leading_since: None,
            last_use: now,
            last_led: now,
            timeout: random.random_range(ELECTION_TICKS),
            doublings: 0,
            is_needed: false,
            poll_due: Time::NEVER,
            late_until: Time::ZERO,
            cautious_until: Time::ZERO,
            is_vacant: false,
        }
    }

    /// Makes the next poll tick.
    pub(super) fn interrupt(&mut self) {
        (self.next_tick, self.is_asleep) = (Time::ZERO, false);
    }

    pub(super) fn note_leader(&mut self, now: Time) {
        (self.last_led, self.doublings, self.is_needed) = (now, 0, false);
        self.is_vacant = false;
    }

    /// Notes that an election has deposed a leader that was at work. The write that has made it slow is lost, and its repetition
    /// would depose the next one.
    pub(super) fn note_needless_election(&mut self, now: Time) {
        self.cautious_until = now.plus(CAUTION_LASTS);
    }

    /// Notes that the leader has ceased to lead, so that its silence is no slowness.
    pub(super) fn note_vacancy(&mut self) {
        self.is_vacant = true;
    }

    pub(super) fn is_asleep(&self) -> bool {
        self.is_asleep
    }

    /// Notes the delay of a poll. A driver that is late for its timers is also late in reporting responses and writes.
    pub(super) fn note_poll(&mut self, now: Time) {
        if now.since(self.poll_due) > local_health::TOLERANCE {
            self.late_until = now.plus(LATENESS_LASTS);
        }
    }

    pub(super) fn expect_poll(&mut self, at: Time) {
        self.poll_due = at;
    }

    pub(super) fn is_late(&self, now: Time) -> bool {
        now < self.late_until
    }

    pub(super) fn deadline(&self) -> Time {
        self.next_tick
    }
}

impl Replica {
    /// Ends the sleep, also that of a tiebreaker. Call it when a caller looks for the leader.
    pub fn wake(&mut self, now: Time) {
        self.batching.note_wake(now);
        self.note_use(now);
    }

    /// Ends the sleep for a request, which a tiebreaker need not hear of.
    pub(super) fn note_use(&mut self, now: Time) {
        self.timing.last_use = now;
        self.timing.sleeps_alone = false;
        self.timing.next_tick = self.timing.next_tick.min(now.plus(TICK));
        if std::mem::take(&mut self.timing.is_asleep) {
            (self.timing.leading_since, self.timing.last_led) = (None, now);
        }
    }

    /// Whether the whole log is on disk, as Raft requires of a new leader.
    pub(super) fn is_log_synced(&self) -> bool {
        let log = &self.raft.raft.raft_log;
        log.persisted == log.last_index()
    }

    /// Whether the member `id` has responded lately.
    pub(super) fn is_responsive(&self, now: Time, id: u64) -> bool {
        id == self.meta.id || self.silence(now, id) < SILENCE
    }

    /// Whether most voters have responded lately.
    pub(super) fn has_quorum(&self, now: Time) -> bool {
        let responsive = self.membership.voters().filter(|one| self.is_responsive(now, one.id));
        2 * responsive.count() > self.membership.voters().count()
    }

    /// Whether it has a majority, or may have one once it has caught up with its messages, or the line to its tiebreaker has
    /// drained.
    fn expects_quorum(&self, now: Time) -> bool {
        let may_be_queued = |one: &Member| {
            (one.is_tiebreaker || self.timing.is_late(now))
                && !self.members.lost.contains(&one.id)
                && self.wait_for(now, one.id) < FULL_LINE_SILENCE
                && self.members.placement().is_some_and(|known| known.is_alive(one.node))
        };
        let counts = |one: &&Member| self.is_responsive(now, one.id) || may_be_queued(one);
        2 * self.membership.voters().filter(counts).count() > self.membership.voters().count()
    }

    /// Whether it has long been awake without a leader.
    pub(super) fn is_orphaned(&self, now: Time) -> bool {
        !self.timing.is_asleep && now.since(self.timing.last_led) > PATIENCE
    }

    /// The time since the last message of the member `id`.
    pub(super) fn silence(&self, now: Time, id: u64) -> Duration {
        self.heard.get(&id).map_or(Duration::MAX, |(_, at)| now.since(*at))
    }

    /// The time for which this leader has sent the member `id` heartbeats without a response.
    pub(super) fn wait_for(&self, now: Time, id: u64) -> Duration {
        let leading = self.timing.leading_since.filter(|_| !self.timing.is_asleep);
        leading.map_or(Duration::ZERO, |since| self.silence(now, id).min(now.since(since)))
    }

    /// Gives all members their time to respond again, since one of them has had no heartbeats.
    pub(super) fn listen_anew(&mut self) {
        self.timing.leading_since = None;
    }

    /// Whether there has been no request for so long that the store should sleep.
    pub(super) fn is_idle(&self, now: Time) -> bool {
        now.since(self.timing.last_use) >= IDLE_TIME
    }

    /// Whether all members have had the time to respond to this leader.
    pub(super) fn has_listened(&self, now: Time) -> bool {
        self.timing.leading_since.is_some_and(|since| now.since(since) >= SILENCE)
    }

    /// Wakes for a message, unless it is a late response to a leader that has gone to sleep.
    pub(super) fn note_message(&mut self, now: Time, from: u64, message: &RaftMessage) {
        use RaftKind::{Append, AppendResponse, Heartbeat, HeartbeatResponse, PreVote};
        let (last, term) = (self.log().last(), self.raft.raft.term);
        match message.kind {
            AppendResponse | HeartbeatResponse
                if message.term == term && self.matched(from) >= last.index => {}
            AppendResponse | HeartbeatResponse
                if message.term == term && self.is_leader() && self.batching.is_for(from) => {}
            AppendResponse | HeartbeatResponse
                if self.membership.get(from).is_some() && self.is_leader() =>
            {
                self.note_use(now);
            }
            Append | Heartbeat if message.term >= term => {
                self.timing.note_leader(now);
                self.wake(now);
            }
            _ if self.is_leader() && self.membership.get(from).is_none() => {}
            kind => {
                // The candidate has missed heartbeats, which this replica could not. A lease would only delay the election.
                if kind == PreVote && self.timing.sleeps_alone {
                    self.raft.raft.election_elapsed = LEASE_TICKS;
                }
                if kind == PreVote && from == self.raft.raft.leader_id {
                    self.timing.note_vacancy();
                }
                self.timing.is_needed |= kind == PreVote && message.position < last;
                if self.is_leader() || self.timing.is_asleep || self.timing.is_needed {
                    self.wake(now);
                }
            }
        }
    }

    pub(super) fn handle_sleep(&mut self, now: Time, from: u64, term: u64, commit: u64) {
        if self.log().last() == (Position { term, index: commit }) && self.raft.raft.term == term {
            let floor = self.floor;
            let heartbeat = convert::plain(RaftKind::Heartbeat, term, 0, commit);
            self.handle_raft(now, from, RaftMessage { floor, ..heartbeat });
            self.fall_asleep(false);
        }
    }

    /// Handles the end of a batch. If its entries are lost, the leader notices that, and wakes this replica.
    pub(super) fn handle_rest(&mut self, term: u64, commit: u64, is_idle: bool) {
        if self.raft.raft.term == term && self.meta.standing == Standing::Member {
            // An entry of the leader's own term proves that the logs agree up to it.
            self.raft.raft.raft_log.maybe_commit(commit, term);
            self.fall_asleep(!is_idle);
        }
    }

    fn fall_asleep(&mut self, is_alone: bool) {
        self.timing.is_asleep = true;
        self.timing.sleeps_alone = is_alone;
        self.timing.next_tick = Time::NEVER;
    }

    /// Makes at most one tick, so that a node that was paused does not time out before it has read its messages.
    pub(super) fn tick(&mut self, now: Time) {
        if now < self.timing.next_tick {
            return;
        }
        let is_patient = now.since(self.timing.last_use) > PATIENCE && !self.is_leader();
        self.timing.next_tick = now.plus(if is_patient { 10 * TICK } else { TICK });
        match self.meta.standing {
            Standing::Detached { .. } => {
                self.timing.next_tick = now.plus(SLOW_INTERVAL);
                self.ping_members();
            }
            // The leader has chosen another node, or is gone. Without data or a vote, nothing is lost.
            Standing::Joining if now.since(self.timing.last_led) > PATIENCE => self.leave(),
            _ if !self.meta.standing.owns_data() => self.timing.next_tick = Time::NEVER,
            _ if !self.is_active() => {}
            _ if self.is_leader() => self.tick_leader(now),
            _ => self.tick_follower(now),
        }
    }

    pub(super) fn ping_members(&mut self) {
        for member in self.others() {
            let to = if self.meta.fenced_by.is_some() { 0 } else { member.id };
            self.send((member.node, to), Body::Ping);
        }
    }

    fn tick_follower(&mut self, now: Time) {
        (self.timing.leading_since, self.timing.is_asleep) = (None, false);
        self.raft.tick();
        let me = self.membership.get(self.meta.id);
        let is_voter = me.is_some_and(|me| me.is_voter) && self.meta.standing == Standing::Member;
        let is_alone = is_voter && self.membership.voters().count() == 1;
        let doublings = if self.spares_leader(now) { MAX_DOUBLINGS } else { self.timing.doublings };
        let raft = &mut self.raft.raft;
        if raft.election_elapsed < self.timing.timeout << doublings && !is_alone {
            return;
        }
        let was_candidate = raft.state == StateRole::Candidate;
        (raft.election_elapsed, raft.leader_id) = (0, raft::INVALID_ID);
        self.timing.doublings = MAX_DOUBLINGS.min(self.timing.doublings + u32::from(was_candidate));
        self.timing.timeout = self.random.random_range(ELECTION_TICKS);
        // One that can't serve stands only to pass on the entries that the others lack.
        let is_needed = self.timing.is_needed || now.since(self.timing.last_led) > VACANCY;
        let is_able = is_voter && self.is_log_synced() && !self.is_stalled();
        if is_able && (!self.shuns_lead() || is_needed || is_alone) {
            self.decisions.candidacy =
                Some(if is_alone { Cause::OnlyVoter } else { Cause::NoLeader });
            _ = self.raft.campaign();
        } else {
            self.ping_members();
        }
    }

    /// Whether a silent leader is probably only slow.
    fn spares_leader(&self, now: Time) -> bool {
        let is_alive =
            |one: &Member| self.members.placement().is_some_and(|known| known.is_alive(one.node));
        now < self.timing.cautious_until
            && !self.timing.is_needed
            && !self.timing.is_vacant
            && self.membership.get(self.raft.raft.leader_id).is_some_and(is_alive)
    }

    fn tick_leader(&mut self, now: Time) {
        if self.timing.is_asleep {
            return self.call_laggards(now);
        }
        self.timing.leading_since.get_or_insert(now);
        self.timing.note_leader(now);
        if self.has_listened(now) && !self.expects_quorum(now) {
            return self.step_down(Cause::NoQuorum);
        }
        // Raft's own check of the quorum would come after one lease, which is too early on a slow line.
        self.raft.raft.election_elapsed = 0;
        self.members.reconsider();
        self.offer_copies(now);
        if self.is_idle(now) && self.may_sleep(now) {
            self.announce_sleep();
            self.timing.is_asleep = true;
            self.forget_responders();
            self.call_laggards(now);
        } else if self.raft.tick() {
            self.forget_responders();
        }
    }

    fn may_sleep(&self, now: Time) -> bool {
        let last = self.log().last().index;
        let is_current = |id| self.matched(id) == last && self.is_responsive(now, id);
        // Without a majority it stays awake, so that its wait for a tiebreaker ends.
        let is_silent =
            |id| self.has_listened(now) && self.has_quorum(now) && !self.is_responsive(now, id);
        // Batches have their own deadlines.
        let is_ready = |id| self.batching.is_for(id) || is_current(id) || is_silent(id);
        self.committed == last
            && self.tenure.is_idle()
            && self.members.is_settled()
            && self.verifier.is_idle()
            && self.membership.members.iter().all(|one| is_ready(one.id))
    }

    /// A member that has slept through the last entries learns of them only from the leader.
    fn call_laggards(&mut self, now: Time) {
        self.timing.next_tick = Time::NEVER;
        let Position { term, index } = self.log().last();
        for member in self.others() {
            let is_called = !self.is_suspended(member.id) && !self.batching.is_for(member.id);
            if self.matched(member.id) < index && is_called {
                let heartbeat = convert::plain(RaftKind::Heartbeat, term, 0, 0);
                self.send((member.node, member.id), Body::Raft(heartbeat));
                self.timing.next_tick = now.plus(SLOW_INTERVAL);
            }
        }
    }
}
