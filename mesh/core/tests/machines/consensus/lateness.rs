//! A replica whose node lacks the processor, so that each poll comes late.

use wattle_contracts::consensus::{Position, RaftKind, RaftMessage};

use super::*;

/// Polls a leader that gets no response, each time `delay` after its deadline. Returns the time until it `has_given_up`.
fn patience(delay: Duration, has_disk: bool, has_given_up: impl Fn(&Replica) -> bool) -> u64 {
    let Group { now: begun, nodes: [Node { mut replica, .. }, ..], .. } = Group::new();
    replica.propose(begun, 1, Bytes::from_static(&[1, 2]));
    let mut now = begun;
    while now.since(begun) < Duration::from_secs(60) {
        for output in replica.poll(now) {
            match output {
                Output::Write(write) if has_disk => replica.handle_written(write.number),
                Output::Work(_) if has_disk => replica.handle_worked(now, Worked::Done),
                _ => {}
            }
        }
        if has_given_up(&replica) {
            break;
        }
        now = replica.next_deadline().max(now).plus(delay);
    }
    now.since(begun).as_secs()
}

const DELAYS: [Duration; 3] =
    [Duration::from_millis(10), Duration::from_millis(500), Duration::from_secs(2)];

#[test]
fn a_late_leader_waits_longer_for_members_whose_nodes_are_alive() {
    let seconds = DELAYS.map(|delay| patience(delay, true, |replica| !replica.is_leader()));
    assert!(matches!(seconds, [2, 20, 20..=22]), "{seconds:?}");
}

#[test]
fn a_late_replica_waits_longer_for_its_disk() {
    let has_problem = |replica: &Replica| replica.status().unwrap().problem.is_some();
    let seconds = DELAYS.map(|delay| patience(delay, false, has_problem));
    assert!(matches!(seconds, [5, 30, 30..=32]), "{seconds:?}");
}

/// Pauses the leader, after it has taken a write if it `is_writing`. Returns the seconds until another replica leads.
fn seconds_to_depose(group: &mut Group, is_writing: bool, is_alive: bool) -> u64 {
    let leaders = |group: &Group| group.nodes.each_ref().map(|node| node.replica.is_leader());
    let leader = leaders(group).iter().position(|leads| *leads).unwrap();
    let begun = group.now;
    if is_writing {
        group.nodes[leader].replica.propose(begun, 1, Bytes::from_static(&[1, 2]));
    }
    let mut alive = group.nodes.each_ref().map(|node| node.id).to_vec();
    if !is_alive {
        alive.remove(leader);
    }
    for node in &mut group.nodes {
        node.replica.set_placement(begun, Some(placement(&alive)));
        node.replica.wake(begun);
    }

    group.paused = Some(leader);
    group.run_until(|group| leaders(group).iter().filter(|leads| **leads).count() == 2);
    let elected = group.now;
    group.paused = None;
    group.run_until(|group| group.now.since(elected) > Duration::from_secs(5));
    elected.since(begun).as_secs()
}

#[test]
fn after_a_needless_election_a_slow_leader_gets_more_time_for_a_while() {
    let mut group = Group::new();
    assert!(seconds_to_depose(&mut group, true, true) < 2);
    assert!((4..8).contains(&seconds_to_depose(&mut group, false, true)));

    group.run_for_a_minute();
    assert!(seconds_to_depose(&mut group, false, true) < 2);
}

#[test]
fn a_leader_whose_node_is_not_alive_gets_no_more_time() {
    let mut group = Group::new();
    seconds_to_depose(&mut group, true, true);
    assert!(seconds_to_depose(&mut group, false, false) < 2);
}

#[test]
fn a_leader_that_has_ceased_to_lead_gets_no_more_time_but_its_successor_does() {
    let position = Position { term: 100, index: 100 };
    let candidacy = Body::Raft(RaftMessage {
        kind: RaftKind::PreVote,
        term: position.term + 1,
        position,
        commit: Position { term: 0, index: 0 },
        rejection: None,
        context: Vec::new(),
        entries: Vec::new(),
        floor: 0,
    });
    for last_words in [Body::Ping, candidacy] {
        let mut group = Group::new();
        seconds_to_depose(&mut group, true, true);

        let leader = group.nodes.iter().find(|node| node.replica.is_leader()).unwrap();
        let sender = leader.id;
        let meta = leader.replica.meta().clone();
        for node in group.nodes.iter_mut().filter(|node| node.id != sender) {
            let to = node.replica.meta().id;
            let body = last_words.clone();
            let message = Message { lineage: meta.lineage, from: meta.id, to, body };
            node.replica.handle_message(group.now, sender, message);
        }
        assert!(seconds_to_depose(&mut group, false, true) < 2, "{last_words:?}");
        assert!((4..8).contains(&seconds_to_depose(&mut group, false, true)), "{last_words:?}");
    }
}
