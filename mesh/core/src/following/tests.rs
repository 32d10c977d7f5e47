use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use wattle_contracts::id::NodeId;
use wattle_contracts::wire;

use super::*;

const DAY: u64 = 24 * 3600 * 1000;

fn point(index: u64, time: u64) -> Point {
    Point { index, stamp: EffectStamp { tenure: 7, epoch: 1, term: 4, time } }
}

fn change(index: u64, time: u64) -> Change {
    Change { point: point(index, time), effect: Bytes::from_static(b"e") }
}

fn base(start: Point, read_at: Point) -> Segment {
    let content = Content::Piece { effect: Bytes::new(), read_at, next: None };
    Segment { from: Progress::start(start), content }
}

#[derive(Default)]
struct Archive(BTreeMap<SegmentName, Segment>);

impl Archive {
    /// Adds a run whose state `i` begins at `times[i]`, with `size` changes in each segment.
    fn with(mut self, times: &[u64], size: usize) -> Self {
        let run = self.catalog().next_run();
        let mut place = self.put(run, base(point(0, times[0]), point(0, times[0])));
        let changes: Vec<_> =
            (0..).zip(times).skip(1).map(|(at, time)| change(at, *time)).collect();
        for some in changes.chunks(size) {
            place = self.put(run, Segment::of_changes(place, some.to_vec(), 0));
        }
        self
    }

    fn put(&mut self, run: RunId, segment: Segment) -> Progress {
        let end = segment.end().unwrap();
        let name = SegmentName::new(run, &segment, end.last.stamp.time).unwrap();
        assert_eq!(SegmentName::parse(&name.to_string()), Some(name));
        self.0.insert(name, segment);
        end
    }

    /// Adds a segment as the keeper of a hardened mesh does at `now`.
    fn put_sealed(&mut self, run: RunId, segment: Segment, now: u64) -> Progress {
        let seal = Seal::new(&segment, self.catalog().sealed_until(run, now), now).unwrap();
        let name = SegmentName { seal, ..SegmentName::new(run, &segment, now).unwrap() };
        assert_eq!(SegmentName::parse(&name.to_string()), Some(name));

        let end = segment.end().unwrap();
        self.0.insert(name, segment);
        end
    }

    fn catalog(&self) -> Catalog {
        Catalog::new(1, self.0.keys().copied().collect(), &BTreeSet::new())
    }

    fn at(&self, time: u64) -> Result<u64, Unrestorable> {
        let mut search = MomentSearch::sealed(&self.catalog(), &BTreeSet::new(), time)?;
        search.segments().iter().for_each(|name| search.visit(&self.0[name]));
        search.finish().map(|(_, index)| index)
    }

    /// One step of a cleanup, after which the node may crash. Returns whether there was one.
    fn clean(&mut self, now: u64, keep: u64) -> bool {
        let Cleanup { delete, fold } = self.catalog().cleanup(now, Some(keep));
        if let Some(name) = delete.first() {
            return self.0.remove(name).is_some();
        }
        let Some(last) = fold else { return false };
        let state = self.0[&last].end().unwrap().last;
        self.put(last.run, base(state, state));
        true
    }
}

proptest! {
    #[test]
    fn each_time_within_keep_has_its_state_at_every_step_of_a_cleanup(
        steps in prop::collection::vec(0..9u64, 1..30),
        size in 1..5usize,
        keep in 1..80u64,
        clock_ahead in 0..500u64,
    ) {
        let times: Vec<u64> = (1..=steps.len()).map(|count| 100 + steps[..count].iter().sum::<u64>()).collect();
        let end = times[times.len() - 1];
        let mut archive = Archive::default().with(&times, size);
        loop {
            for time in times[0]..=end {
                match archive.at(time) {
                    Ok(index) => prop_assert_eq!(Some(index as usize), times.iter().rposition(|it| *it <= time)),
                    Err(why) => prop_assert!(time + keep < end && matches!(why, Unrestorable::Before(_))),
                }
            }
            if !archive.clean(end + clock_ahead, keep) {
                break;
            }
        }
        let start = archive.catalog().periods()[0].from_ms;
        prop_assert!(end - start <= keep + keep / 8 + 9 * size as u64);
    }

    #[test]
    fn no_later_segment_changes_or_expires_a_sealed_time(
        forged in prop::collection::vec((0..4u8, 0..300u64, 0..300u64), 1..12),
    ) {
        let mut archive = Archive::default().with(&[100, 110, 120], 1);
        let mut run = archive.catalog().current().unwrap().id;
        let idle = Progress { last: point(2, 120), ..Progress::default() };
        let mut place = archive.put_sealed(run, Segment::of_changes(idle, Vec::new(), 150), 150);
        let states = |archive: &Archive| Vec::from_iter((100..150).map(|time| archive.at(time)));
        let before = states(&archive);

        for (index, (kind, time, until)) in (10..).zip(forged) {
            let mut segment = Segment::of_changes(place.clone(), vec![change(index, time)], until);
            if kind < 2 || place.is_snapshot {
                run = archive.catalog().next_run();
                segment = base(point(index, time), point(index, time));
                segment.from.is_snapshot = kind == 0;
            }
            place = archive.put_sealed(run, segment, 200);
            while archive.clean(200, 101) {}
            prop_assert_eq!(&states(&archive), &before);
        }
    }

    #[test]
    fn a_stamp_comes_off_whole(effect in prop::collection::vec(0..255u8, 0..40), time: u64) {
        let at = point(3, time);
        let effect = Bytes::from(effect);
        let log = vec![(1, effect.clone()), (2, at.stamp.on(MARK)), (3, at.stamp.on(&effect))];
        prop_assert_eq!(Change::of(1, effect.clone()), None);
        prop_assert_eq!(Change::of(3, log[2].1.clone()), Some(Change { point: at, effect: effect.clone() }));
        prop_assert_eq!(without_stamps(log), [(1, effect.clone()), (3, effect)]);
    }
}

#[test]
fn a_time_without_a_state_has_its_cause() {
    assert_eq!(Archive::default().at(1), Err(Unrestorable::Empty));
    let mut archive = Archive::default().with(&[10, 20], 1).with(&[40, 50, 60, 70], 1);
    assert_eq!(archive.at(9), Err(Unrestorable::Before(10)));
    assert_eq!(archive.at(30), Err(Unrestorable::Gap(Period { from_ms: 20, to_ms: 40 })));
    assert_eq!(archive.at(71), Err(Unrestorable::After(70)));

    archive.0.retain(|name, _| name.end != 60);
    assert_eq!(
        [45, 55, 65].map(|time| archive.at(time)),
        [Ok(0), Err(Unrestorable::Lost), Err(Unrestorable::Lost)]
    );
}

#[test]
fn a_jump_of_the_clock_gives_the_right_state_or_none() {
    let now = 1000 * DAY;
    for wrong in [5, 2 * now] {
        let archive = Archive::default().with(&[now, now + 10, wrong, now + 30, now + 40], 2);
        assert_eq!([archive.at(now + 5), archive.at(now + 35)], [Ok(0), Ok(3)]);
        assert!(archive.at(now - 1).is_err() && archive.at(now + 41).is_err());
    }
    let just_set_back = Archive::default().with(&[10, 20, 50, 15, 40], 2);
    assert_eq!(just_set_back.at(30), Err(Unrestorable::Ambiguous));
    let set_back = Archive::default().with(&[10, 30, 20, 40], 2);
    assert_eq!(
        [15, 25, 35].map(|time| set_back.at(time)),
        [Ok(0), Err(Unrestorable::Ambiguous), Ok(2)]
    );
}

#[test]
fn a_base_that_changed_while_it_was_read_is_completed_only_by_its_own_history() {
    let place = base(point(1, 10), point(3, 30)).end().unwrap();
    let end =
        |changes| Segment::of_changes(place.clone(), changes, 0).end().map(|end| end.is_whole());
    assert_eq!(end(vec![change(2, 20)]), Some(false));
    assert_eq!(end(vec![change(2, 20), change(3, 30)]), Some(true));
    assert_eq!(end(vec![change(2, 20), change(3, 31)]), None);
    assert_eq!(end(vec![change(2, 20), change(4, 40)]), None);
}

#[test]
fn a_follower_never_goes_back_to_a_neighbour_or_to_a_fenced_leader() {
    let node = |byte| NodeId::from_bytes([byte; 32]);
    let own = Some(point(5, 50));
    let outcome = |byte, role, head| {
        let mut search = SourceSearch::new(node(2), Urgency::Routine);
        let report = SourceReport { node: node(byte), role, is_near: true, head: Some(head) };
        (search.settles(report, own), search.base_source(own).is_some())
    };
    assert_eq!(outcome(1, SourceRole::Follower, point(5, 50)), (true, false));
    assert_eq!(outcome(3, SourceRole::Follower, point(5, 50)), (false, false));
    assert_eq!(outcome(1, SourceRole::Follower, point(4, 40)), (false, false));
    assert_eq!(outcome(1, SourceRole::Stalled, point(6, 60)), (false, true));
    assert_eq!(outcome(1, SourceRole::Leader, point(4, 40)), (false, true));
    assert_eq!(
        outcome(1, SourceRole::Leader, Point { index: 9, stamp: EffectStamp::default() }),
        (false, false)
    );
}

#[test]
fn a_segment_has_its_stored_name_and_bytes() {
    let from = Progress { last: point(1, 10), ..Progress::default() };
    let segment = Segment::of_changes(from, vec![change(2, 20)], 25);
    let name = SegmentName::new(RunId { number: 3, writer: 4 }, &segment, 26).unwrap();
    assert_eq!(name.to_string(), "v1-3-4-1-0-2-25-10-25-26-0-1-1-0");
    assert_eq!(
        wire::encode(&segment).unwrap(),
        [1, 7, 1, 4, 10, 0, 0, 0, 1, 1, 2, 7, 1, 4, 20, 1, b'e', 25]
    );
}

#[test]
fn a_reset_clock_hides_no_earlier_time() {
    let now = 1000 * DAY;
    let mut archive = Archive::default().with(&[now, now + 10, now + 20, 5], 2);
    assert_eq!([archive.at(now + 15), archive.at(5)], [Ok(1), Ok(3)]);

    // The store is rebuilt while its clock is still wrong.
    let run = archive.catalog().next_run();
    let start = base(point(70, 6), point(70, 6));
    let changes = Segment::of_changes(start.end().unwrap(), vec![change(71, now + 90)], 0);
    for segment in [start, changes] {
        archive.0.insert(SegmentName::new(run, &segment, now + 80).unwrap(), segment);
    }
    assert_eq!([archive.at(now + 15), archive.at(now + 85)], [Ok(1), Ok(70)]);

    let after_a_weekend =
        Archive::default().with(&[DAY, 4 * DAY, 3 * DAY, 3 * DAY + 9, 5 * DAY], 2);
    assert_eq!(after_a_weekend.at(3 * DAY + 1), Err(Unrestorable::Ambiguous));
}

#[test]
fn the_segments_after_a_lost_one_stay_and_count_again_once_it_is_back() {
    let mut archive = Archive::default().with(&[10, 20, 30, 40, 50, 60, 70], 2);
    let (name, lost) = archive.0.extract_if(.., |name, _| name.index == 4).next().unwrap();
    assert!(!archive.clean(70, DAY));

    let overlapping = vec![change(3, 40), change(4, 50), change(5, 60)];
    archive.put(name.run, Segment::of_changes(lost.from, overlapping, 0));
    assert_eq!([45, 55, 65].map(|time| archive.at(time)), [Ok(3), Ok(4), Ok(5)]);

    archive.0.retain(|name, _| name.piece.is_none());
    assert!(archive.catalog().current().unwrap().has_lost_base() && !archive.clean(70, DAY));
}

#[test]
fn a_backdated_copy_replaces_lost_segments_and_fills_no_gap() {
    let mut archive = Archive::default().with(&[100, 110], 1).with(&[150, 160], 1);
    let first = archive.0.keys().take(1).copied().collect();
    let run = archive.catalog().next_run();
    let place = archive.put_sealed(run, base(point(7, 50), point(7, 50)), 900);
    archive.put_sealed(run, Segment::of_changes(place, vec![change(8, 170)], 200), 900);

    assert_eq!(archive.at(60), Err(Unrestorable::Before(100)));
    assert_eq!(archive.at(130), Err(Unrestorable::Gap(Period { from_ms: 110, to_ms: 150 })));
    assert_eq!([105, 165, 180].map(|time| archive.at(time)), [Ok(0), Ok(7), Ok(8)]);
    let periods = [(100, 110), (150, 200)].map(|(from_ms, to_ms)| Period { from_ms, to_ms });
    assert_eq!(archive.catalog().periods(), periods);

    let damaged = archive.catalog().with_damage(&first);
    MomentSearch::sealed(&damaged, &first, 105).unwrap();
    MomentSearch::sealed(&damaged, &first, 130).unwrap_err();
}
