//! A replica whose node lacks the processor, so that each poll comes late.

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
