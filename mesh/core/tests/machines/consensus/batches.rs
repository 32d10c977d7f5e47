//! Two replicas and a tiebreaker, which gets batches while they don't need it.

use wattle_contracts::consensus::{RaftKind, RaftMessage};
use wattle_mesh_core::consensus::{BATCH_DELAY, Meta};

use super::*;

const STEP: Duration = Duration::from_millis(10);

fn shop(nodes: &[NodeId], reads_0_4: bool) -> Placement {
    shop_with(nodes, reads_0_4, [true; 3])
}

fn shop_with(nodes: &[NodeId], reads_0_4: bool, alive: [bool; 3]) -> Placement {
    let [till, office] =
        ["till", "office"].map(|role| Labels::from([("role".into(), role.into())]));
    let replication = Replication {
        replicas: 2,
        mode: ReplicationMode::Majority,
        spread: None,
        tiebreaker: Some(office.clone().into()),
        is_implied: false,
    };
    let spec = ProviderSpec {
        replication: Some(Box::new(replication)),
        on: till.clone().into(),
        ..ProviderSpec::new(ProviderKind::KeyValue)
    };
    let instance = StoreInstance { store: "shop/data".parse().unwrap(), site: None };
    let known = nodes.iter().zip([&till, &till, &office]).zip(alive);
    let known = known.map(|((id, labels), is_alive)| KnownNode { id: *id, labels, is_alive });
    Placement::new(&instance, (&spec, None), known, nodes, |_| false)
        .with_versions(nodes, |_| reads_0_4)
}

impl Group {
    fn shop(reads_0_4: bool) -> Self {
        let mut group = Self::founded_with(|nodes| shop(nodes, reads_0_4));
        group.run_for_a_minute();
        group.assert_whole(0, 1);
        group.to_last.clear();
        group
    }

    fn run_for(&mut self, time: Duration) {
        let end = self.now.plus(time);
        self.run_until(|group| group.now >= end);
    }

    /// Makes a write, and returns the time until its commit.
    fn sell(&mut self) -> Duration {
        let begun = self.now;
        let ticket = begun.elapsed().as_millis() as u64;
        self.nodes[0].replica.propose(self.now, ticket, Bytes::from_static(&[1, 1]));
        self.run_until(|group| group.done.contains(&ticket));
        self.now.since(begun)
    }

    /// The number of entries that the tiebreaker's disk lacks.
    fn lag(&self) -> u64 {
        let last =
            |node: &Node| node.saved.meta.base.position.index + node.saved.entries.len() as u64;
        last(&self.nodes[0]) - last(&self.nodes[2])
    }

    /// Ends the pause of the tiebreaker, which reads all that the leader has sent before its next poll.
    fn resume_late_tiebreaker(&mut self) {
        let [leader, _, last] = &mut self.nodes;
        let Meta { lineage, id: from, .. } = *leader.replica.meta();
        for body in self.to_last.drain(..) {
            let message = Message { lineage, from, to: last.replica.meta().id, body };
            last.replica.handle_message(self.now, leader.id, message);
        }
        self.paused = None;
    }

    fn sent(&self, kind: RaftKind) -> usize {
        self.to_last.iter().filter(|body| matches!(body, Body::Raft(it) if it.kind == kind)).count()
    }
}

#[test]
fn a_lone_write_reaches_the_tiebreaker_in_one_batch_and_it_applies_that() {
    let mut group = Group::shop(true);
    group.nodes[0].replica.propose(group.now, 1, Bytes::from_static(&[1, 2]));
    group.run_for(BATCH_DELAY - STEP);
    assert_eq!((group.done.len(), group.lag()), (1, 1));

    group.run_for(5 * STEP);
    assert_eq!(group.values(), [2; 3]);
    group.run_for_a_minute();
    let sent = &group.to_last;
    assert!(matches!(sent[..], [Body::Raft(_), Body::Rest { is_idle: true, .. }]), "{sent:?}");
}

#[test]
fn steady_writes_are_at_most_one_batch_late_and_bring_no_heartbeats() {
    let mut group = Group::shop(true);
    for _ in 0..240 {
        let took = group.sell();
        assert!(took <= 3 * STEP && group.lag() <= 19, "{took:?} {}", group.lag());
        group.run_for(Duration::from_millis(250) - took);
    }
    assert_eq!(group.sent(RaftKind::Heartbeat), 0);
    assert!((12..=14).contains(&group.sent(RaftKind::Append)), "{:?}", group.to_last.len());
    group.assert_whole(0, 1);
}

#[test]
fn reads_send_the_tiebreaker_nothing() {
    let mut group = Group::shop(true);
    for ticket in 0..200 {
        group.nodes[0].replica.confirm(group.now, ticket);
        group.run_for(Duration::from_millis(if ticket % 50 == 0 { 3000 } else { 500 }));
    }
    assert_eq!((group.done.len(), &group.to_last[..]), (200, &[][..]));
    group.assert_whole(0, 1);
}

#[test]
fn a_hurried_batch_leaves_with_the_next_poll() {
    let mut group = Group::shop(true);
    group.sell();
    group.nodes[0].replica.hurry_batch(group.now);
    group.poll(0);
    assert_eq!(group.sent(RaftKind::Append), 1);
}

#[test]
fn the_tiebreaker_steps_in_for_a_replica_that_stops_and_rests_again_when_that_is_back() {
    let mut group = Group::shop(true);
    group.sell();
    group.paused = Some(1);
    assert!(group.sell() <= Duration::from_millis(400));
    for _ in 0..40 {
        group.run_for(Duration::from_millis(500));
        assert!(group.sell() <= 3 * STEP);
    }
    assert!(group.nodes[0].replica.is_leader());

    group.paused = None;
    group.run_for_a_minute();
    group.to_last.clear();
    group.sell();
    assert_eq!(group.to_last, []);
}

#[test]
fn a_leader_waits_longer_for_a_needed_tiebreaker_whose_node_is_alive() {
    for (is_alive, is_leader_after, has_request) in
        [(true, 15, true), (true, 15, false), (false, 1, true)]
    {
        let mut group = Group::shop(true);
        let ids = group.nodes.each_ref().map(|node| node.id);
        let leader = &mut group.nodes[0].replica;
        leader.set_placement(group.now, Some(shop_with(&ids, true, [true, false, is_alive])));
        if has_request {
            leader.propose(group.now, 1, Bytes::from_static(&[1, 1]));
        } else {
            leader.wake(group.now);
        }

        // Nothing that it sends arrives.
        let mut leads_after = |seconds: u64| {
            for _ in 0..100 * seconds {
                group.now = group.now.plus(STEP);
                for output in leader.poll(group.now) {
                    match output {
                        Output::Write(write) => leader.handle_written(write.number),
                        Output::Work(_) => leader.handle_worked(group.now, Worked::Flushed(None)),
                        _ => {}
                    }
                }
            }
            leader.is_leader()
        };
        assert!(leads_after(is_leader_after), "alive: {is_alive}");
        assert!(!leads_after(if is_alive { 7 } else { 2 }), "alive: {is_alive}");
    }
}

#[test]
fn a_leader_keeps_its_place_if_the_other_replica_stops_after_a_request() {
    let mut group = Group::shop(true);
    group.sell();
    group.paused = Some(1);
    let term = group.nodes[0].replica.meta().term;
    group.run_for_a_minute();
    assert!(group.nodes[0].replica.is_leader());
    assert_eq!((group.nodes[0].replica.meta().term, group.lag()), (term, 0));
}

#[test]
fn a_resting_tiebreaker_does_not_delay_the_election_after_a_busy_leader() {
    let mut group = Group::shop(true);
    for _ in 0..30 {
        group.sell();
        group.run_for(Duration::from_millis(200));
    }
    assert!(group.lag() > 0);

    let stopped = group.now;
    group.paused = Some(0);
    group.run_until(|group| group.nodes[1].replica.is_leader());
    assert!(group.now.since(stopped) < Duration::from_secs(1), "{:?}", group.now.since(stopped));
}

#[test]
fn a_tiebreaker_that_has_missed_batches_catches_up() {
    let mut group = Group::shop(true);
    group.paused = Some(2);
    for _ in 0..20 {
        assert!(group.sell() <= 3 * STEP);
        group.run_for(Duration::from_secs(1));
    }
    group.run_for_a_minute();

    group.paused = None;
    group.run_for(Duration::from_secs(3));
    assert_eq!(group.lag(), 0);
}

#[test]
fn a_tiebreaker_of_0_3_gets_each_write_at_once() {
    let mut group = Group::shop(false);
    group.sell();
    assert_eq!(group.lag(), 0);
    group.run_for_a_minute();
    assert!(!group.to_last.iter().any(|body| matches!(body, Body::Rest { .. })));
}

#[test]
fn a_large_write_waits_for_no_batch() {
    let mut group = Group::shop(true);
    group.nodes[0].replica.propose(group.now, 1, vec![1; 1 << 20].into());
    group.run_for(10 * STEP);
    assert_eq!((group.done.len(), group.lag()), (1, 0));
}

#[test]
fn the_tiebreaker_learns_of_a_commit_although_only_reads_follow() {
    let mut group = Group::shop(true);
    group.nodes[0].replica.propose(group.now, 1, Bytes::from_static(&[1, 2]));
    group.poll(0);
    group.nodes[0].replica.hurry_batch(group.now);
    group.poll(0);
    for ticket in 2..12 {
        group.nodes[0].replica.confirm(group.now, ticket);
        group.nodes[0].replica.note_callers(group.now);
        group.run_for(Duration::from_millis(500));
    }
    assert_eq!((group.values(), group.sent(RaftKind::Heartbeat)), ([2; 3], 0));
}

#[test]
fn a_tiebreaker_that_is_needed_gets_no_heartbeats_between_frequent_writes() {
    let mut group = Group::shop(true);
    group.paused = Some(1);
    group.sell();
    group.to_last.clear();
    for _ in 0..100 {
        group.sell();
        group.run_for(3 * STEP);
    }
    assert!(group.sent(RaftKind::Heartbeat) <= 1, "{}", group.sent(RaftKind::Heartbeat));
    group.assert_whole(0, 1);
}

#[test]
fn the_replicas_sleep_while_a_batch_waits() {
    let mut group = Group::shop(true);
    group.sell();
    let due = group.now.plus(BATCH_DELAY - 5 * STEP);
    group.run_for(Duration::from_millis(1200));

    assert_eq!(group.lag(), 1);
    assert!(group.nodes.iter().all(|node| node.replica.next_deadline() >= due));
}

#[test]
fn a_late_tiebreaker_gets_three_reminders_and_no_heartbeats() {
    let mut group = Group::shop(true);
    group.sell();
    group.paused = Some(2);
    group.run_for(BATCH_DELAY + Duration::from_secs(15));
    assert_eq!((group.sent(RaftKind::Append), group.sent(RaftKind::Heartbeat)), (4, 0));

    // Nothing was lost: its node was only slow.
    group.resume_late_tiebreaker();
    group.run_for_a_minute();
    assert_eq!((group.lag(), &group.to_last[..]), (0, &[][..]));
    assert!(
        group.nodes.iter().all(|node| node.replica.next_deadline() > group.now.plus(BATCH_DELAY))
    );
}

#[test]
fn a_lost_batch_is_sent_again_although_the_store_sleeps() {
    for seconds in [1, 3, 9, 19, 25] {
        let mut group = Group::shop(true);
        group.nodes[0].replica.propose(group.now, 1, Bytes::from_static(&[1, 2]));
        group.paused = Some(2);
        group.run_for(BATCH_DELAY + Duration::from_secs(seconds));

        group.paused = None;
        group.run_for(Duration::from_secs(seconds.min(7)) + Duration::from_millis(1500));
        assert_eq!(group.values(), [2; 3], "after {seconds} s");
    }
}

#[test]
fn a_tiebreaker_catches_up_after_more_lost_batches_than_may_be_in_flight() {
    let mut group = Group::shop(true);
    group.paused = Some(2);
    for ticket in 0..150 {
        group.nodes[0].replica.propose(group.now, ticket, Bytes::from_static(&[1, 1]));
        group.poll(0);
        group.nodes[0].replica.hurry_batch(group.now);
        group.run_for(STEP);
    }

    group.paused = None;
    group.run_for(Duration::from_secs(1));
    assert_eq!(group.lag(), 0);
}

#[test]
fn a_tiebreaker_that_reads_a_batch_only_after_the_store_sleeps_learns_of_its_commit() {
    let mut group = Group::shop(true);
    group.paused = Some(2);
    group.nodes[0].replica.propose(group.now, 1, Bytes::from_static(&[1, 2]));
    group.poll(0);
    group.nodes[0].replica.hurry_batch(group.now);
    group.poll(0);
    group.run_for(Duration::from_millis(1500));

    group.resume_late_tiebreaker();
    group.run_for(5 * STEP);
    assert_eq!(group.values(), [2; 3]);
}

#[test]
fn a_sleeping_leader_wakes_if_its_batch_meets_a_later_term() {
    let mut group = Group::shop(true);
    group.sell();
    group.paused = Some(2);
    group.run_for(BATCH_DELAY + STEP);

    let Some(Body::Raft(batch)) = group.to_last.first().cloned() else { panic!("no batch") };
    let kind = RaftKind::AppendResponse;
    let term = batch.term + 1;
    let body = Body::Raft(RaftMessage { kind, term, entries: Vec::new(), ..batch });
    let [leader, _, last] = &mut group.nodes;
    let Meta { lineage, id: to, .. } = *leader.replica.meta();
    let message = Message { lineage, from: last.replica.meta().id, to, body };
    leader.replica.handle_message(group.now, last.id, message);
    assert!(!leader.replica.is_leader());

    group.run_for(Duration::from_secs(3));
    assert!(group.nodes.iter().any(|node| node.replica.is_leader()));
}
