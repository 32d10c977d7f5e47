//! The unsolicited messages that a node sends when peers connect, and after it has received a
//! record.

use super::*;

fn at(millis: u64) -> Time {
    Time::since_start(Duration::from_millis(millis))
}

/// A node whose `peers` connected at once, and its outputs.
fn with_peers(peers: u8) -> (Records, Vec<Output>) {
    let mut records = empty(Limits::default());
    let mut out = Vec::new();
    for peer in 1..=peers {
        records.peer_up(at(1), node(peer), &mut out);
    }
    (records, out)
}

/// Counts the unsolicited messages that it sends until `end`.
fn said_until(records: &mut Records, end: Time) -> usize {
    let (mut rng, mut said) = (rng(), 0);
    while records.wake_at() <= end {
        let now = records.wake_at().max(at(1));
        let mut out = Vec::new();
        records.tick(now, WALL, &mut rng, &mut out);
        said += sent(&out).len();
    }
    said
}

#[test]
fn the_first_of_few_peers_is_synced_immediately_and_none_of_many() {
    assert_eq!(sent(&with_peers(5).1).len(), 1);
    let (_, out) = with_peers(100);
    assert_eq!(sent(&out).len(), 1, "while it had few");
    let mut records = empty(Limits::default());
    records.peers.extend((101..=200).map(node));
    let mut out = Vec::new();
    (1..=100).for_each(|peer| records.peer_up(at(1), node(peer), &mut out));
    assert!(out.is_empty(), "{out:?}");
}

#[test]
fn a_node_sends_little_unprompted_however_much_arrives_after_a_partition() {
    let (mut records, _) = with_peers(100);
    let mut out = Vec::new();
    // Thirty peers each send a different record within a second.
    for nth in 0..30u16 {
        let millis = 10 + u64::from(nth) * 30;
        let news = push(vec![record(1, nth, 0)]);
        let from = node(1 + nth as u8);
        records.handle(at(millis), WALL, from, news, &mut rng(), &mut out);
    }
    let at_once = sent(&out).len();
    let later = said_until(&mut records, at(1000));
    assert!(at_once + later <= 5, "{at_once} and {later}");
    // Every record is still forwarded to some peer.
    assert!(later > 0 && !records.rumours.has_active() || said_until(&mut records, at(3000)) > 0);
}

#[test]
fn a_peer_with_a_different_root_gets_the_recent_records() {
    let (mut records, _) = with_peers(9);
    records.fresh.clear();
    hear(&mut records, push(vec![record(1, 1, 0)]));
    let mut out = Vec::new();
    records.handle(at(5), WALL, node(8), RecordMessage::Root([7; 32]), &mut rng(), &mut out);
    let given = (node(8), &push(vec![record(1, 1, 0)]));
    assert!(sent(&out).contains(&given), "{out:?}");
    // Much later, the node compares instead of guessing.
    let mut out = Vec::new();
    records.handle(at(20_000), WALL, node(8), RecordMessage::Root([7; 32]), &mut rng(), &mut out);
    assert!(!sent(&out).contains(&given), "{out:?}");
}

#[test]
fn small_differences_are_sent_with_the_response_to_tags() {
    let (mut here, mut there) = (holding(1, [record(1, 1, 0)]), holding(2, [record(1, 2, 0)]));
    let root = here.root();
    let mut out = Vec::new();
    there.handle(at(1), WALL, node(1), RecordMessage::Root(root), &mut rng(), &mut out);
    let [(_, tags)] = sent(&out)[..] else { panic!("{out:?}") };
    let mut answer = Vec::new();
    here.handle(at(2), WALL, node(2), tags.clone(), &mut rng(), &mut answer);
    let [(_, RecordMessage::Differ { lines, unknown, current, .. })] = sent(&answer)[..] else {
        panic!("one message for both: {answer:?}")
    };
    assert_eq!((lines.len(), unknown.len(), current.len()), (0, 1, 1), "{answer:?}");
    let ask = sent(&answer)[0].1.clone();
    let mut last = Vec::new();
    there.handle(at(3), WALL, node(1), ask, &mut rng(), &mut last);
    let theirs = sent(&last).into_iter().find(|(to, _)| *to == node(1)).unwrap().1.clone();
    here.handle(at(4), WALL, node(2), theirs, &mut rng(), &mut Vec::new());
    assert_eq!(here.root(), there.root());
}

#[test]
fn a_restored_peer_counts_only_once_its_own_records_are_current() {
    let ask = |restored: &mut Records, peer: &mut Records| {
        let answer = hear(peer, RecordMessage::Root(NO_ROOT));
        for (_, message) in sent(&answer) {
            hear(restored, message.clone());
        }
    };
    for count in [3, 300] {
        let mut restored = holding(1, (0..count).map(|app| record(1, app, 0)));
        let mut peer = holding(2, (0..count).map(|app| record(1, app, 0)));
        restored.begin_catch_up();
        peer.begin_catch_up();
        ask(&mut restored, &mut peer);
        assert!(restored.has_synced_with_restored() && !restored.has_caught_up());

        peer.end_catch_up();
        ask(&mut restored, &mut peer);
        assert!(restored.has_caught_up());
    }
}

#[test]
fn a_restored_node_has_caught_up_only_once_it_has_the_records_of_a_peer() {
    // Few records are described by tags, and many by hashes.
    for count in [3, 300] {
        let mut restored = holding(1, (1..count).map(|app| record(1, app, 0)));
        restored.begin_catch_up();
        for is_complete in [false, true] {
            let mut peer = holding(2, (0..count).map(|app| record(1, app, 0)));
            let answer = hear(&mut peer, RecordMessage::Root(NO_ROOT));
            for (_, message) in sent(&answer) {
                hear(&mut restored, message.clone());
            }
            assert_eq!(restored.has_caught_up(), is_complete);
            hear(&mut restored, push(vec![record(1, 0, 0)]));
        }
    }
}
