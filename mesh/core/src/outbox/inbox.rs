//! Tracks the delivered messages that a node has handled.

use std::collections::{BTreeMap, BTreeSet};

use wattle_contracts::id::{NodeId, Subject};
use wattle_contracts::message::{Group, MessageId};

use super::{Epoch, Refused};

/// Maximum number of handled messages remembered per publisher, group and epoch. A well-behaved
/// publisher stays below it ([`super::Config::window`]).
pub(super) const MAX_AHEAD: usize = 4096;

/// Maximum number of runs remembered per publisher, group and epoch. The lowest is forgotten first: its messages are the least
/// likely to come again, and would then be handled again.
const MAX_RUNS: usize = 65_536;

/// What a node stores when it has handled a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Remembered {
    /// The message.
    pub id: MessageId,
    /// Its publisher's messages for the group below this sequence, within its epoch, are settled.
    pub floor: u64,
    /// The first sequence of a run of settled messages that ends with this one. Runs are stored apart from single messages,
    /// and merged where they touch.
    pub run_from: Option<u64>,
    /// The first sequence of a run that is to be deleted.
    pub forgotten: Option<u64>,
}

impl Remembered {
    /// A single message.
    pub fn single(id: MessageId, floor: u64) -> Self {
        Self { id, floor, run_from: None, forgotten: None }
    }
}

/// Knows which durable messages this node has handled, so that none is handled twice.
#[derive(Debug, Default)]
pub struct Inbox {
    streams: BTreeMap<(Group, NodeId), Stream>,
}

/// The messages from one publisher for one group.
#[derive(Debug, Default)]
struct Stream {
    windows: BTreeMap<Epoch, Window>,
    /// The subjects with a delivery in progress.
    running: BTreeSet<Subject>,
}

/// The settled messages of one epoch.
#[derive(Debug, Default)]
struct Window {
    /// Everything below is settled.
    floor: u64,
    /// Handled, at or above the floor.
    handled: BTreeSet<u64>,
    /// Runs of settled messages that end at or above the floor: the last sequence of each, by its first.
    runs: BTreeMap<u64, u64>,
}

impl Window {
    /// Adds a run. Returns the first sequence of one that had to be forgotten.
    fn add_run(&mut self, mut first: u64, mut last: u64) -> Option<u64> {
        while let Some((&start, &end)) = self.runs.range(..=last.saturating_add(1)).next_back()
            && end.saturating_add(1) >= first
        {
            self.runs.remove(&start);
            first = first.min(start);
            last = last.max(end);
        }
        self.runs.insert(first, last);
        (self.runs.len() > MAX_RUNS)
            .then(|| self.runs.pop_first())
            .flatten()
            .map(|(first, _)| first)
    }

    fn contains(&self, sequence: u64) -> bool {
        sequence < self.floor
            || self.handled.contains(&sequence)
            || self.runs.range(..=sequence).next_back().is_some_and(|(_, last)| sequence <= *last)
    }
}

impl Stream {
    /// The window that contains `sequence`. A new one evicts the lowest if there are too many; a message of that epoch
    /// that comes again is then handled again.
    fn window(&mut self, sequence: u64) -> &mut Window {
        let epoch = Epoch::of(sequence);
        if epoch != Epoch::INITIAL && !self.windows.contains_key(&epoch) {
            let restored = self.windows.keys().rev().filter(|other| **other != Epoch::INITIAL);
            if let Some(lowest) = restored.copied().nth(Epoch::MAX_REMEMBERED - 1) {
                self.windows.remove(&lowest);
            }
        }
        self.windows.entry(epoch).or_default()
    }

    fn raise_floor(&mut self, floor: u64) {
        let window = self.window(floor);
        if floor > window.floor {
            window.floor = floor;
            window.handled = window.handled.split_off(&floor);
            while window.runs.first_key_value().is_some_and(|(_, last)| *last < floor) {
                window.runs.pop_first();
            }
        }
    }

    /// Records a handled message, and returns the floor of its epoch.
    fn insert(&mut self, sequence: u64) -> u64 {
        let window = self.window(sequence);
        if sequence >= window.floor {
            window.handled.insert(sequence);
        }
        window.floor
    }
}

impl Inbox {
    /// Adds a floor and handled sequences from the disk. Each counts in its own epoch.
    pub fn load(&mut self, group: Group, publisher: NodeId, floor: u64, handled: BTreeSet<u64>) {
        let stream = self.streams.entry((group, publisher)).or_default();
        stream.raise_floor(floor);
        for sequence in handled {
            stream.insert(sequence);
        }
    }

    /// Adds a run of settled messages from the disk.
    pub fn load_run(&mut self, group: Group, publisher: NodeId, first: u64, last: u64) {
        self.streams.entry((group, publisher)).or_default().window(last).add_run(first, last);
    }

    /// Begins a delivery. Until [`Inbox::end`], no other of the same subject can begin.
    pub(super) fn begin(
        &mut self,
        group: &Group,
        publisher: NodeId,
        subject: &Subject,
        floor: u64,
    ) -> Result<(), Refused> {
        let stream = self.streams.entry((group.clone(), publisher)).or_default();
        stream.raise_floor(floor);
        if stream.windows.values().any(|window| window.handled.len() >= MAX_AHEAD) {
            return Err(Refused::TooFarAhead);
        }
        if stream.running.insert(subject.clone()) { Ok(()) } else { Err(Refused::Running) }
    }

    /// Whether a message is settled already: it is to be acknowledged, not handled.
    pub(super) fn is_settled(&self, group: &Group, publisher: NodeId, sequence: u64) -> bool {
        let stream = self.streams.get(&(group.clone(), publisher));
        let window = stream.and_then(|stream| stream.windows.get(&Epoch::of(sequence)));
        window.is_some_and(|window| window.contains(sequence))
    }

    /// A message was handled. Returns the floor of its epoch, to be written to disk together with it.
    pub(super) fn handled(&mut self, group: &Group, publisher: NodeId, sequence: u64) -> u64 {
        self.streams.entry((group.clone(), publisher)).or_default().insert(sequence)
    }

    /// Like [`Inbox::handled`], if the messages from `first` up to this one are settled, and those below `floor`.
    pub(super) fn handled_run(
        &mut self,
        group: &Group,
        id: MessageId,
        first: u64,
        floor: u64,
    ) -> Remembered {
        let stream = self.streams.entry((group.clone(), id.publisher)).or_default();
        let start = *Epoch::of(id.sequence).sequences().start();
        if Epoch::of(floor) == Epoch::of(id.sequence) {
            stream.raise_floor(floor.min(id.sequence));
        }
        let first = first.clamp(start, id.sequence);
        let window = stream.window(id.sequence);
        let forgotten = window.add_run(first, id.sequence);
        Remembered { id, floor: window.floor, run_from: Some(first), forgotten }
    }

    /// Ends a delivery, however far it got.
    pub(super) fn end(&mut self, group: &Group, publisher: NodeId, subject: &Subject) {
        if let Some(stream) = self.streams.get_mut(&(group.clone(), publisher)) {
            stream.running.remove(subject);
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use rand::SeedableRng as _;
    use rand::rngs::SmallRng;
    use wattle_contracts::trust::UnixMillis;

    use super::*;

    proptest! {
        /// The backup holds three waiting messages, which every restored node sends again before its new ones.
        #[test]
        fn every_message_is_handled_once_across_any_restores_and_clock_changes(
            restores in prop::collection::vec((prop::sample::select(vec![0, 1_800_000_000_000, u64::MAX]), 1u64..6), 1..40),
        ) {
            let (mut inbox, group) = (Inbox::default(), "shop".parse::<Group>().unwrap());
            let (node, subject) = (NodeId::from_bytes([1; 32]), "a".parse::<Subject>().unwrap());
            let mut random = SmallRng::seed_from_u64(1);
            let mut is_handled = |sequence| {
                inbox.begin(&group, node, &subject, sequence).unwrap();
                let is_new = !inbox.is_settled(&group, node, sequence);
                inbox.handled(&group, node, sequence);
                inbox.end(&group, node, &subject);
                is_new
            };
            prop_assert!((100..110).all(&mut is_handled));
            for (wall, count) in restores {
                let epoch = Epoch::after_restore(103, UnixMillis(wall), false, &mut random);
                let first = *epoch.sequences().start();
                prop_assert!(!(100..103).any(&mut is_handled));
                prop_assert!((first..first + count).all(&mut is_handled));
                prop_assert!(!(first..first + count).any(&mut is_handled));
            }
            let windows = inbox.streams[&(group, node)].windows.len();
            prop_assert!(windows <= Epoch::MAX_REMEMBERED + 1);
        }
    }

    #[test]
    fn a_message_is_settled_if_it_is_below_the_floor_or_was_handled() {
        let (mut inbox, group) = (Inbox::default(), "shop".parse::<Group>().unwrap());
        let (node, subject) = (NodeId::from_bytes([1; 32]), "a".parse::<Subject>().unwrap());
        inbox.begin(&group, node, &subject, 5).unwrap();
        assert_eq!(inbox.begin(&group, node, &subject, 5), Err(Refused::Running));
        inbox.begin(&group, node, &"b".parse().unwrap(), 5).unwrap();
        assert!(inbox.is_settled(&group, node, 4) && !inbox.is_settled(&group, node, 5));
        assert_eq!(inbox.handled(&group, node, 6), 5);
        inbox.end(&group, node, &subject);
        assert!(inbox.is_settled(&group, node, 6) && !inbox.is_settled(&group, node, 5));
        // An older floor from a late delivery does not lower the current one.
        inbox.begin(&group, node, &subject, 2).unwrap();
        assert!(inbox.is_settled(&group, node, 4));
    }

    #[test]
    fn the_floor_of_a_higher_epoch_settles_nothing_in_a_lower_one() {
        let (mut inbox, group) = (Inbox::default(), "shop".parse::<Group>().unwrap());
        let id = MessageId { publisher: NodeId::from_bytes([1; 32]), sequence: 7 };
        inbox.handled_run(&group, id, 7, 1 << 60);
        assert_eq!([6, 7].map(|it| inbox.is_settled(&group, id.publisher, it)), [false, true]);
    }

    #[test]
    fn a_publisher_that_runs_too_far_ahead_is_refused() {
        let (mut inbox, group) = (Inbox::default(), "shop".parse::<Group>().unwrap());
        let (node, subject) = (NodeId::from_bytes([1; 32]), "a".parse::<Subject>().unwrap());
        for sequence in 1..=MAX_AHEAD as u64 {
            inbox.handled(&group, node, sequence);
        }
        assert_eq!(inbox.begin(&group, node, &subject, 0), Err(Refused::TooFarAhead));
        inbox.begin(&group, node, &subject, 10).unwrap();
    }
}
