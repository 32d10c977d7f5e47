//! Finds the state that a store had at a time.
//!
//! Changes are ordered by their index, since clocks jump. The state at a time lies between a change that is not later and
//! a next one that is. If the clock was set back, there may be several such places.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::catalog::MAX_SKEW_MILLIS;
use super::{Catalog, Content, Run, Segment, SegmentName};

/// An inclusive range of times, in milliseconds since the Unix epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Period {
    /// The first time.
    pub from_ms: u64,
    /// The last time.
    pub to_ms: u64,
}

/// The reason why a history has no state for a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unrestorable {
    /// Its first base is not complete.
    Empty,
    /// It begins at this later time.
    Before(u64),
    /// It ends at this earlier time.
    After(u64),
    /// It lacks the changes of this period.
    Gap(Period),
    /// A segment that it needs is damaged or missing.
    Lost,
    /// The store's clock has shown the time more than once.
    Ambiguous,
}

/// The search for a time. The driver reads the [segments](Self::segments), and passes each to [`Self::visit`].
#[derive(Debug, Clone)]
pub struct MomentSearch {
    run: Run,
    time: u64,
    /// The indexes of the states that the store had at the time, each with the times at which it began and ended.
    found: Vec<(u64, [u64; 2])>,
}

impl MomentSearch {
    /// Begins in the run that has `time`. Of several, it is the one that was followed then, so a later one hides nothing.
    pub fn new(catalog: &Catalog, time: u64) -> Result<Self, Unrestorable> {
        let begun =
            || catalog.whole_runs().filter(|run| run.period().is_some_and(|it| it.from_ms <= time));
        let covering = || begun().filter(|run| run.period().is_some_and(|it| time <= it.to_ms));
        let ending = catalog.latest().filter(|run| run.last().is_some_and(|last| last.end == time));
        let followed =
            covering().rfind(|run| run.base.first().is_some_and(|first| first.received <= time));
        let exact = ending.or(followed).or_else(|| covering().next());
        let snapshot = || begun().max_by_key(|run| run.period()).filter(|run| run.is_snapshot());
        if let Some(run) = exact.or_else(snapshot) {
            return Ok(Self { run: run.clone(), time, found: Vec::new() });
        }

        let periods = catalog.periods();
        let before = periods.iter().map(|period| period.to_ms).rfind(|end| *end < time);
        let after = periods.iter().map(|period| period.from_ms).find(|start| *start > time);
        Err(match (before, after) {
            _ if catalog.has_lost(time) => Unrestorable::Lost,
            (Some(from_ms), Some(to_ms)) => Unrestorable::Gap(Period { from_ms, to_ms }),
            (Some(end), None) => Unrestorable::After(end),
            (None, Some(start)) => Unrestorable::Before(start),
            (None, None) => Unrestorable::Empty,
        })
    }

    /// Like [`Self::new`], in a history with [seals](super::Seal). Backdated segments fill no gap: they count only for a time
    /// whose first account the keeper has lost.
    pub fn sealed(
        catalog: &Catalog,
        damaged: &BTreeSet<SegmentName>,
        time: u64,
    ) -> Result<Self, Unrestorable> {
        // Only `damaged` segments are lost. A change that does not fit must not hide the earlier ones in its segment.
        match Self::new(&catalog.with_damage(damaged).first_account(time), time) {
            Err(Unrestorable::Lost) => Self::new(catalog, time),
            first => first,
        }
    }

    /// The segments that may have the time.
    pub fn segments(&self) -> Vec<SegmentName> {
        let has_time = |name: &SegmentName| (name.span.0..=name.span.1).contains(&self.time);
        self.run.changes.iter().copied().filter(has_time).collect()
    }

    /// Looks for the time in `segment`.
    pub fn visit(&mut self, segment: &Segment) {
        let Content::Changes { changes, until } = &segment.content else { return };
        let whole_from = segment.from.newest().index;
        let mut state = segment.from.last;
        for change in changes {
            let from = state.stamp.time;
            let to = change.point.stamp.time;
            if state.index >= whole_from && (from..to).contains(&self.time) {
                self.found.push((state.index, [from, to]));
            }
            state = change.point;
        }

        let from = state.stamp.time;
        let is_last = self.run.last().is_some_and(|last| last.index == state.index);
        if is_last && (from..=from.max(*until)).contains(&self.time) {
            self.found.push((state.index, [from, from.max(*until)]));
        }
    }

    /// The run, and the index up to which its changes count.
    pub fn finish(mut self) -> Result<(Run, u64), Unrestorable> {
        // The end of a history is its last state, whatever the clock has shown before.
        let end = self.run.last().filter(|last| last.is_snapshot || last.end == self.time);
        if let Some(index) = end.map(|last| last.index) {
            return Ok((self.run, index));
        }

        self.found.sort_unstable();
        self.found.dedup_by_key(|(index, _)| *index);
        if let Some(Period { from_ms, to_ms }) = self.run.period().filter(|_| self.found.len() > 1)
        {
            // A time far outside the whole run is that of a clock which was wrong for a while.
            let plausible =
                from_ms.saturating_sub(MAX_SKEW_MILLIS)..=to_ms.saturating_add(MAX_SKEW_MILLIS);
            self.found.retain(|(_, times)| times.iter().all(|time| plausible.contains(time)));
        }
        match *self.found {
            [(index, _)] => Ok((self.run, index)),
            _ => Err(Unrestorable::Ambiguous),
        }
    }
}
