//! Sequences of replicas that random schedules rarely reach.

mod batches;
mod lateness;

use std::time::Duration;

use bytes::Bytes;
use wattle_contracts::consensus::{Body, Lineage, Message, ReplicaState};
use wattle_contracts::id::{Labels, NodeId};
use wattle_contracts::record::{
    ProviderKind, ProviderSpec, Replication, ReplicationMode, StoreInstance,
};
use wattle_contracts::store_identity::Epoch;
use wattle_contracts::trust::UnixMillis;
use wattle_mesh_core::consensus::{
    Aside, Choice, KnownNode, Output, Placement, Replica, Saved, Standing, TakeOverError, Work,
    Worked,
};
use wattle_mesh_core::time::Time;

const CHOICE: Choice = Choice { wall: UnixMillis(1000), floor: Epoch(0) };

/// A replica whose data is one byte, or 0 for none. An effect has the byte before and after it.
struct Node {
    id: NodeId,
    replica: Replica,
    saved: Saved,
    value: u8,
    kept: Vec<(Aside, u8)>,
    is_disk_full: bool,
}

impl Node {
    fn work(&mut self, work: Work) -> Worked {
        match work {
            Work::Apply(effects) => {
                for (_, effect) in effects {
                    if !effect.contains(&self.value) {
                        return Worked::Mismatch("the effect is for other data".into());
                    }
                    self.value = effect[1];
                }
            }
            Work::Flush if self.is_disk_full => return Worked::Failed("the disk is full".into()),
            Work::Flush => return Worked::Flushed(None),
            Work::Read(..) => return Worked::Piece(vec![0, self.value].into(), None),
            Work::Checksum(..) => return Worked::Checksum(self.value.into(), None),
            Work::SetAside(aside) if self.value != 0 => self.kept.push((*aside, self.value)),
            Work::Clear => self.value = 0,
            _ => {}
        }
        Worked::Done
    }
}

struct Group {
    now: Time,
    nodes: [Node; 3],
    /// The node that neither runs nor gets messages.
    paused: Option<usize>,
    /// The messages for the last node, and the tickets that have succeeded.
    to_last: Vec<Body>,
    done: Vec<u64>,
}

impl Group {
    /// Three voters with the value 1, of which the first leads.
    fn new() -> Self {
        let mut group = Self::founded();
        group.run_for_a_minute();
        group.assert_whole(0, 1);
        group
    }

    /// The same, before anything has been polled.
    fn founded() -> Self {
        Self::founded_with(placement)
    }

    fn founded_with(placement: impl Fn(&[NodeId]) -> Placement) -> Self {
        let now = Time::ZERO;
        let ids = [1, 2, 3].map(|number| NodeId::from_bytes([number; 32]));
        let mut nodes = ids.map(|id| {
            let seed = u64::from(id.as_bytes()[0]);
            let mut replica = Replica::new(now, id, Saved::default(), seed).unwrap();
            replica.set_placement(now, Some(placement(&ids)));
            Node {
                id,
                replica,
                saved: Saved::default(),
                value: 0,
                kept: Vec::new(),
                is_disk_full: false,
            }
        });
        nodes[0].value = 1;
        nodes[0].replica.found(now, UnixMillis(0), Epoch(0));
        Self { now, nodes, paused: None, to_last: Vec::new(), done: Vec::new() }
    }

    /// Lets the first node change the value from 1 to 2.
    fn write(&mut self) {
        self.nodes[0].replica.propose(self.now, 1, Bytes::from_static(&[1, 2]));
        self.run_for_a_minute();
    }

    fn run_for_a_minute(&mut self) {
        self.run_until(|_| false);
    }

    /// Runs for at most a minute.
    fn run_until(&mut self, is_done: impl Fn(&Self) -> bool) {
        for _ in 0..6000 {
            if is_done(self) {
                return;
            }
            self.now = self.now.plus(Duration::from_millis(10));
            (0..3).for_each(|number| self.poll(number));
        }
    }

    fn poll(&mut self, number: usize) {
        if self.paused == Some(number) {
            return;
        }
        let from = self.nodes[number].id;
        for output in self.nodes[number].replica.poll(self.now) {
            let node = &mut self.nodes[number];
            match output {
                Output::Send(to, message) => {
                    let to = self.nodes.iter().position(|node| node.id == to).unwrap();
                    self.to_last.extend((to == 2).then(|| message.body.clone()));
                    if self.paused != Some(to) {
                        self.nodes[to].replica.handle_message(self.now, from, message);
                    }
                }
                Output::Write(write) => {
                    node.replica.handle_written(write.number);
                    node.saved.apply(*write);
                }
                Output::Work(work) => {
                    let result = node.work(work);
                    node.replica.handle_worked(self.now, result);
                }
                Output::Drain => node.replica.handle_drained(),
                Output::Done(ticket) => self.done.push(ticket),
                Output::Deposed => {}
            }
        }
    }

    fn values(&self) -> [u8; 3] {
        self.nodes.each_ref().map(|node| node.value)
    }

    /// The values that a node has set aside, and keeps until an operator decides.
    fn forks(&self, number: usize) -> Vec<u8> {
        let node = &self.nodes[number];
        let known = [node.replica.meta().lineage];
        node.kept.iter().filter(|(aside, _)| aside.is_fork(&known)).map(|(_, it)| *it).collect()
    }

    #[track_caller]
    fn assert_whole(&self, leader: usize, value: u8) {
        let replica = &self.nodes[leader].replica;
        assert_eq!(replica.status().unwrap().state, ReplicaState::Leader);
        assert_eq!(replica.membership().voters().count(), 3);
        assert_eq!(self.values(), [value; 3]);
    }
}

fn placement(nodes: &[NodeId]) -> Placement {
    let replication = Replication {
        replicas: 3,
        mode: ReplicationMode::Majority,
        spread: None,
        tiebreaker: None,
        is_implied: false,
    };
    let replication = Some(Box::new(replication));
    let spec = ProviderSpec { replication, ..ProviderSpec::new(ProviderKind::KeyValue) };
    let instance = StoreInstance { store: "shop/data".parse().unwrap(), site: None };
    let labels = Labels::new();
    let known = nodes.iter().map(|id| KnownNode { id: *id, labels: &labels, is_alive: true });
    Placement::new(&instance, (&spec, None), known, nodes, |_| false)
}

#[test]
fn one_objector_is_replaced_and_its_data_is_kept() {
    let mut group = Group::new();
    group.nodes[2].value = 7;
    group.write();

    group.assert_whole(0, 2);
    assert_eq!(group.forks(2), [7]);
    assert!(group.nodes[..2].iter().all(|node| node.kept.is_empty()));
}

#[test]
fn two_objectors_of_three_depose_the_leader_and_one_of_them_can_take_over() {
    let mut group = Group::new();
    group.nodes[1].value = 7;
    group.nodes[2].value = 7;
    group.write();
    assert!(group.nodes.iter().all(|node| !node.replica.is_leader()));
    assert_eq!(group.values(), [0, 7, 7]);
    assert_eq!(group.nodes[0].kept.iter().map(|(_, value)| *value).collect::<Vec<_>>(), [2]);

    // A restart does not make the outvoted data a candidate again.
    let Node { id, saved, .. } = &group.nodes[0];
    group.nodes[0].replica = Replica::new(group.now, *id, saved.clone(), 9).unwrap();
    assert_eq!(group.nodes[0].replica.take_over(group.now, CHOICE), Err(TakeOverError::NoData));
    group.nodes[1].replica.take_over(group.now, CHOICE).unwrap();
    group.run_for_a_minute();
    group.assert_whole(1, 7);
    assert_eq!(group.forks(0), [2]);
}

#[test]
fn a_damaged_founder_gives_up_its_vote_although_its_log_begins_with_it_alone() {
    let mut group = Group::founded();
    group.run_until(|group| group.nodes[0].replica.membership().voters().count() > 1);
    let Node { id, saved, .. } = &group.nodes[0];
    assert_eq!(saved.meta.base.membership.voters().count(), 1);

    let mut replica = Replica::new(group.now, *id, saved.clone(), 9).unwrap();
    replica.poll(group.now);
    replica.handle_worked(group.now, Worked::Damaged("damaged".into()));
    assert_eq!(replica.status().unwrap().state, ReplicaState::Detached);
}

#[test]
fn an_only_voter_that_cannot_flush_takes_no_write_once_its_log_is_too_long() {
    for (limit, done) in [(1 << 20, [1, 2].as_slice()), (1, &[1])] {
        let mut group = Group::founded_with(|nodes| placement(&nodes[..1]));
        group.run_for_a_minute();
        group.nodes[0].is_disk_full = true;
        group.nodes[0].replica.limit_log(limit);
        group.write();

        group.nodes[0].replica.propose(group.now, 2, Bytes::from_static(&[2, 3]));
        group.run_for_a_minute();
        assert_eq!(group.done, done);
        assert_eq!(group.nodes[0].replica.meta().standing, Standing::Member);
    }
}

#[test]
fn a_needed_follower_that_cannot_flush_takes_no_write_until_its_log_is_short_again() {
    for (limit, done) in [(1 << 20, [1, 2].as_slice()), (1, &[1])] {
        let mut group = Group::new();
        group.paused = Some(2);
        group.nodes[1].is_disk_full = true;
        group.nodes[1].replica.limit_log(limit);
        group.write();

        group.nodes[0].replica.propose(group.now, 2, Bytes::from_static(&[2, 3]));
        group.run_for_a_minute();
        assert_eq!(group.done, done);

        group.nodes[1].is_disk_full = false;
        group.run_for_a_minute();
        // It changes 2 or 3 to 4.
        group.nodes[0].replica.propose(group.now, 3, Bytes::from_static(&[2, 4, 3]));
        group.run_for_a_minute();
        assert_eq!(group.done, [done, &[3]].concat());
        assert_eq!(group.values()[..2], [4, 4]);
    }
}

#[test]
fn a_new_group_becomes_whole_whenever_one_of_its_new_members_is_damaged() {
    for (damaged, is_off_first) in [(1, false), (2, false), (1, true), (2, true)] {
        let mut polls = 0;
        let mut is_complete = false;
        while !is_complete {
            polls += 1;
            let mut group = Group::founded();
            for turn in 0..polls {
                group.now = group.now.plus(Duration::from_millis(20));
                group.poll(turn % 3);
            }
            is_complete = group.nodes[0].replica.membership().voters().count() == 3;

            if is_off_first {
                // If its vote is needed, the leader steps down meanwhile.
                let end = group.now.plus(Duration::from_secs(5));
                group.paused = Some(damaged);
                group.run_until(|group| group.now >= end);
                group.paused = None;
            }
            group.nodes[damaged].replica.detach();
            group.run_for_a_minute();
            let voters = group.nodes[0].replica.membership().voters().count();
            assert_eq!((voters, group.values()), (3, [1; 3]), "node {damaged} after {polls} polls");
        }
    }
}

#[test]
fn the_last_member_needs_no_other_after_a_crash_right_after_their_removal() {
    let mut group = Group::new();
    let Group { now, nodes: [first, ..], .. } = &mut group;
    let alone = ProviderSpec::new(ProviderKind::KeyValue);
    let instance = StoreInstance { store: "shop/data".parse().unwrap(), site: None };
    let labels = Labels::new();
    let known = [KnownNode { id: first.id, labels: &labels, is_alive: true }].into_iter();
    let placement =
        Placement::new(&instance, (&alone, Some(first.id)), known, &[first.id], |_| false);
    first.replica.set_placement(*now, Some(placement));
    group.run_until(|group| group.nodes[0].replica.membership().members.len() == 1);

    let Node { id, saved, .. } = &group.nodes[0];
    group.nodes[0].replica = Replica::new(group.now, *id, saved.clone(), 9).unwrap();
    for _ in 0..100 {
        group.now = group.now.plus(Duration::from_millis(10));
        group.poll(0);
    }
    assert_eq!(group.nodes[0].replica.status().unwrap().state, ReplicaState::Leader);
}

#[test]
fn a_replica_that_is_fenced_while_it_joins_ends_by_itself() {
    let mut group = Group::founded();
    group.run_until(|group| group.nodes[1].replica.meta().standing == Standing::Joining);
    group.nodes[1].replica.handle_lineage(Lineage { generation: 1, ..Lineage::default() });
    (0..10).for_each(|_| group.poll(1));
    assert_eq!(group.nodes[1].replica.meta().standing, Standing::Retired);
}

#[test]
fn a_founder_tells_no_one_of_a_lineage_that_it_has_not_saved() {
    let Group { now, nodes: [mut founder, other, _], .. } = Group::founded();
    let lineage = Lineage { began: 1, ..Lineage::default() };
    for _ in 0..3 {
        let outranked = Message { lineage, from: 1, to: 0, body: Body::Ping };
        founder.replica.handle_message(now, other.id, outranked);
        assert!(!founder.replica.poll(now).iter().any(|it| matches!(it, Output::Send(..))));
        assert_eq!(founder.replica.led_lineage(), None);
        founder.replica.handle_worked(now, Worked::Done);
    }
}

#[test]
fn a_rewrite_keeps_the_log_short_and_a_member_that_was_away_copies_the_data() {
    let mut group = Group::new();
    let mut part = vec![2; 1 << 20];
    part[0] = 1;
    let part = Bytes::from(part);

    for ticket in 0..60 {
        group.nodes[0].replica.note_rewrite(group.now);
        group.nodes[0].replica.propose(group.now, ticket, part.clone());
        for _ in 0..50 {
            group.now = group.now.plus(Duration::from_millis(10));
            (0..2).for_each(|number| group.poll(number));
        }
        for node in &group.nodes[..2] {
            let bytes: usize = node.saved.entries.iter().map(|entry| entry.data.len()).sum();
            assert!(bytes < 32 << 20, "{bytes} bytes after part {ticket}");
        }
    }

    let Node { id, saved, .. } = &group.nodes[2];
    group.nodes[2].replica = Replica::new(group.now, *id, saved.clone(), 9).unwrap();
    group.run_for_a_minute();
    group.assert_whole(0, 2);
}

#[test]
fn an_idle_replica_has_saved_its_last_commit_and_flushes_early_on_request() {
    let mut group = Group::new();
    group.nodes[0].replica.propose(group.now, 1, Bytes::from_static(&[1, 2]));
    let idle = group.now.plus(Duration::from_secs(2));
    group.run_until(|group| group.now >= idle);
    for Node { saved, .. } in &group.nodes {
        assert_eq!(saved.meta.commit, saved.entries.last().unwrap().position.index);
        assert!(saved.meta.applied < saved.meta.commit);
    }

    let index = group.nodes[0].replica.hurry_flush(group.now);
    assert!(!group.nodes[0].replica.has_flushed(index));
    group.nodes[1].replica.stop(group.now);
    (0..4).for_each(|turn| group.poll(turn % 2));
    assert!(group.nodes[0].replica.has_flushed(index));
    assert!(group.nodes[..2].iter().all(|node| node.saved.meta.applied == index));
}

#[test]
fn a_leader_whose_failing_flush_holds_up_its_commits_takes_no_more() {
    let mut group = Group::new();
    group.nodes[0].is_disk_full = true;
    group.write();

    for ticket in [2, 3] {
        group.nodes[0].replica.propose(group.now, ticket, Bytes::from_static(&[2, 2]));
        group.run_for_a_minute();
    }
    assert!(group.done.contains(&1) && !group.done.contains(&3), "{:?}", group.done);
}

#[test]
fn writes_share_a_flush_for_fifteen_seconds_unless_they_are_large() {
    // The flushes of the leader during three minutes with a write every three seconds.
    let flushes = |bytes: usize| {
        let mut group = Group::new();
        let mut applied = vec![group.nodes[0].saved.meta.applied];
        for ticket in 0..60 {
            group.nodes[0].replica.propose(group.now, ticket, vec![1; bytes].into());
            for millis in [10, 10, 10, 1000, 50, 1920] {
                group.now = group.now.plus(Duration::from_millis(millis));
                (0..9).for_each(|turn| group.poll(turn % 3));
                applied.push(group.nodes[0].saved.meta.applied);
            }
        }
        assert_eq!(group.done.len(), 60);
        applied.dedup();
        applied.len() - 1
    };

    let small = flushes(1500);
    assert!((9..=12).contains(&small), "{small}");
    assert_eq!(flushes(4 << 20), 30);
}

#[test]
fn a_log_that_is_restored_with_its_data_supplies_the_writes_that_were_not_flushed() {
    let mut group = Group::new();
    let before = group.nodes[0].saved.meta.commit;
    group.nodes[0].replica.propose(group.now, 1, Bytes::from_static(&[1, 2]));
    group.run_until(|group| group.nodes[0].saved.meta.commit > before);
    let node = &mut group.nodes[0];
    assert!(node.saved.meta.applied < node.saved.meta.commit);

    node.value = 1;
    node.saved.meta.mark_restored_with_log();
    node.replica = Replica::new(group.now, node.id, node.saved.clone(), 9).unwrap();
    node.replica.take_over(group.now, CHOICE).unwrap();
    group.run_until(|group| group.nodes[0].value == 2);
    assert_eq!(group.nodes[0].value, 2);
}

#[test]
fn a_learner_copies_again_if_its_source_has_forgotten_writes_in_the_copy() {
    let of_two = |nodes: &[NodeId]| placement(&nodes[..2]);
    let mut group = Group::founded_with(of_two);
    group.run_until(|group| matches!(group.nodes[1].saved.meta.standing, Standing::Copying { .. }));
    let image = group.nodes[0].saved.clone();

    group.paused = Some(1);
    group.nodes[0].replica.propose(group.now, 1, Bytes::from_static(&[1, 2]));
    group.run_until(|group| group.nodes[0].value == 2);
    group.paused = None;
    group.run_until(|group| group.nodes[1].saved.meta.standing == Standing::Member);
    assert_eq!(group.values(), [2, 2, 0]);

    let ids = group.nodes.each_ref().map(|node| node.id);
    let source = &mut group.nodes[0];
    source.replica = Replica::new(group.now, source.id, image.clone(), 9).unwrap();
    source.replica.set_placement(group.now, Some(of_two(&ids)));
    source.saved = image;
    source.value = 1;
    group.run_for_a_minute();
    assert_eq!(group.values(), [1, 1, 0]);
    assert_eq!(group.nodes[0].replica.membership().voters().count(), 2);
}
