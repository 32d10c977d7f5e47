use proptest::prelude::*;
use wattle_contracts::record::{Declaration, Hlc};

use super::*;
use crate::statement::{About, Runs, StartFailure};

const WALL: UnixMillis = UnixMillis(1_800_000_000_000);

fn at(seconds: u64) -> (Time, UnixMillis) {
    let elapsed = Duration::from_secs(seconds);
    (Time::since_start(elapsed), WALL.plus(elapsed))
}

fn id(byte: u8) -> NodeId {
    NodeId::from_bytes([byte; 32])
}

fn statements(failures: usize, why: &str) -> (About, Runs) {
    let labels = [("role".to_string(), "till".to_string())].into();
    let about = About { labels, version: "0.3.0".into(), http: Some("0.0.0.0:8080".into()) };
    let declaration = Declaration { app: Hlc { millis: WALL.0, counter: 3 }, config: u64::MAX };
    let failure = |number| {
        (format!("shop/c{number}").parse().unwrap(), StartFailure { declaration, why: why.into() })
    };
    (about, Runs { failing: (0..failures).map(failure).collect(), ..Runs::default() })
}

fn mate_with(byte: u8, status: NodeStatus, (about, runs): &(About, Runs)) -> CellMate {
    let mut member = CellMember { labels: about.labels.clone(), ..bare(id(byte)) };
    listing::add_details(&mut member.labels, about, runs);
    let last_contact = (status != NodeStatus::Alive).then_some(at(25).1);
    CellMate { node: id(byte), status, member: Some(member), last_contact }
}

fn mate(byte: u8, status: NodeStatus) -> CellMate {
    mate_with(byte, status, &statements(1, "no such file"))
}

/// The summary that a node which started at 0 writes after `seconds`.
fn write(me: u8, seconds: u64, current: Option<Current<'_>>, mates: Vec<CellMate>) -> Summary {
    let listed = Author::new(id(me), Time::ZERO).list(at(seconds), current, mates);
    draft(&CellName::default(), id(me), listed).0
}

fn sighting(summary: &Summary, byte: u8) -> Option<Sighting> {
    let entries = listing::entries(summary, at(1000).1);
    entries.iter().find(|(member, _)| member.node == id(byte)).map(|(_, sighting)| *sighting)
}

#[test]
fn the_last_summary_of_a_cell_keeps_the_versions_of_the_nodes_that_have_left() {
    for (writer, kept) in [(NodeStatus::Alive, 0), (NodeStatus::Left, 1)] {
        let mut other = mate(2, NodeStatus::Left);
        let serves = &mut other.member.as_mut().unwrap().serves;
        serves.insert("shop/till".parse().unwrap(), Declaration::default());
        let summary = write(1, 30, None, vec![mate(1, writer), other]);
        let entries = listing::entries(&summary, at(30).1);
        assert_eq!(entries.iter().map(|(member, _)| member.serves.len()).sum::<usize>(), kept);
    }
}

#[test]
fn absent_nodes_stay_listed_across_authors_and_older_readers_see_only_live_ones() {
    use NodeStatus::{Alive, Left, Unreachable};
    let mates = vec![mate(1, Alive), mate(2, Unreachable), mate(3, Left), mate(4, Alive)];
    let first = write(1, 30, None, mates);
    assert_eq!(first.members.len(), 2);
    let current = Some(Current { writer: id(1), at: at(30).1, summary: &first });
    // The next author has met none of them.
    let second = write(4, 60, current, vec![mate(4, Alive)]);
    let seen = |presence, seconds| Some(Sighting { presence, at: Some(at(seconds).1) });
    assert_eq!(sighting(&second, 1), seen(Presence::Down, 30));
    assert_eq!(sighting(&second, 2), seen(Presence::Down, 25));
    assert_eq!(sighting(&second, 3), seen(Presence::Left, 25));
    let entries = listing::entries(&second, WALL);
    let (down, _) = entries.iter().find(|(member, _)| member.node == id(2)).unwrap();
    assert_eq!((listing::about(down), listing::runs(down)), statements(1, "no such file"));
    // Just after its start, it waits for the node that was alive.
    let early = write(4, 5, current, vec![mate(4, Alive)]);
    assert_eq!(sighting(&early, 1).unwrap().presence, Presence::Up);
}

#[test]
fn a_writer_that_leaves_is_listed_as_left_until_it_is_back() {
    let last = write(1, 30, None, vec![mate(1, NodeStatus::Left)]);
    last.check(id(1)).unwrap();
    assert_eq!(sighting(&last, 1).unwrap().presence, Presence::Left);
    let current = Some(Current { writer: id(1), at: at(30).1, summary: &last });
    let again = write(1, 1, current, vec![mate(1, NodeStatus::Alive)]);
    assert_eq!(sighting(&again, 1).unwrap().presence, Presence::Up);
}

#[test]
fn a_writer_that_is_never_reached_is_awaited_only_once() {
    let theirs = write(2, 30, None, vec![mate(2, NodeStatus::Alive)]);
    let current = Some(Current { writer: id(2), at: at(30).1, summary: &theirs });
    let mut author = Author::new(id(1), Time::ZERO);
    for (seconds, expected) in [(30, Presence::Up), (60, Presence::Down)] {
        author.read(at(seconds).0, id(2));
        let listed = author.list(at(seconds), current, [mate(1, NodeStatus::Alive)]);
        let (mine, _) = draft(&CellName::default(), id(1), listed);
        assert_eq!(sighting(&mine, 2).unwrap().presence, expected);
    }
}

#[test]
fn long_failures_never_displace_a_node() {
    let failing = statements(listing::MAX_FAILURES, &"é".repeat(400));
    let mates = (1..=40).map(|byte| mate_with(byte, NodeStatus::Alive, &failing));
    let summary = write(1, 30, None, mates.collect());
    summary.check(id(1)).unwrap();
    assert_eq!(summary.members.len(), 40);
    assert_eq!(listing::runs(&summary.members[0]).failing.len(), listing::MAX_FAILURES);
}

proptest! {
    #[test]
    fn an_unchanged_cell_keeps_its_summary_and_no_node_is_dropped(
        rounds in prop::collection::vec(prop::collection::btree_map(2u8..12, 0usize..4, 0..8), 1..6),
        why in "\\PC{0,300}",
    ) {
        use NodeStatus::{Alive, Left, Suspect, Unreachable};
        let (said, mut known) = (statements(8, &why), vec![1]);
        let mut before: Option<Summary> = None;
        for round in rounds {
            let status = |number: &usize| [Alive, Suspect, Unreachable, Left][*number];
            let others = round.iter().map(|(byte, number)| mate_with(*byte, status(number), &said));
            let mates: Vec<_> = others.chain([mate(1, Alive)]).collect();
            let next = |summary: Option<&Summary>, seconds| {
                let current = summary.map(|summary| Current { writer: id(1), at: at(seconds).1, summary });
                write(1, seconds, current, mates.clone())
            };
            let summary = next(before.as_ref(), 30);
            prop_assert_eq!(&next(Some(&summary), 700), &summary);
            known.extend(round.keys());
            prop_assert!(known.iter().all(|byte| sighting(&summary, *byte).is_some()));
            before = Some(summary);
        }
    }
}
