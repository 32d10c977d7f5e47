//! Orders the segments of an archive into runs, and decides which of them are no longer needed.

use std::collections::{BTreeMap, BTreeSet};

use super::{Period, RunId, SegmentName};

/// A base is rewritten once it is older than necessary by this part of `keep`.
const SLACK_DIVISOR: u64 = 8;

/// The stored size up to which the last segment of a run takes further changes, in bytes.
const OPEN_BYTES: u64 = 32 << 10;

/// The size of the changes below which a copy keeps its base, in bytes.
const MIN_FOLDED_BYTES: u64 = 1 << 20;

/// The time by which a store's clock may be ahead of its follower's and still count as right.
pub(super) const MAX_SKEW_MILLIS: u64 = 24 * 3600 * 1000;

/// The segments of one archive, as one of its writers sees them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Catalog {
    writer: u64,
    runs: BTreeMap<RunId, Run>,
}

/// A base, and the changes that follow it without a hole.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Run {
    /// Its id.
    pub id: RunId,
    /// The pieces, in order.
    pub base: Vec<SegmentName>,
    /// The changes, in order.
    pub changes: Vec<SegmentName>,
    /// The segments that are damaged, or follow one that is damaged or missing.
    pub unreachable: Vec<SegmentName>,
    /// The segments that others have replaced, and the pieces of a newer base that is not complete.
    leftovers: Vec<SegmentName>,
}

/// The work that keeps an archive within its limits.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Cleanup {
    /// The segments to delete.
    pub delete: Vec<SegmentName>,
    /// The last segment of those that a new base should replace.
    pub fold: Option<SegmentName>,
}

impl Catalog {
    /// The catalog of the segments `names`, of which some are known to be `damaged`.
    pub fn new(writer: u64, mut names: Vec<SegmentName>, damaged: &BTreeSet<SegmentName>) -> Self {
        names.sort_unstable();
        let runs =
            names.chunk_by(|one, next| one.run == next.run).map(|all| Run::new(all, damaged));
        Self { writer, runs: runs.map(|run| (run.id, run)).collect() }
    }

    /// The catalog of the same segments, of which exactly these are `damaged`.
    pub fn with_damage(&self, damaged: &BTreeSet<SegmentName>) -> Self {
        Self::new(self.writer, self.names().copied().collect(), damaged)
    }

    /// The time up to which it has an account of the store, for the [`Seal`](super::Seal) of the next segment of the run `id`.
    pub fn sealed_until(&self, id: RunId, now: u64) -> u64 {
        // A lost segment of that run may be fetched again.
        let names = self.runs.values().flat_map(|run| {
            let unreachable = run.unreachable.iter().filter(move |_| run.id != id);
            run.base.iter().chain(&run.changes).chain(unreachable)
        });
        let reached = names
            .filter(|name| name.is_whole)
            .map(|name| name.seal.reached.max(name.end.min(name.received)));
        reached.filter(|time| *time <= now).max().unwrap_or(0)
    }

    /// The catalog without the segments that were backdated to `time` or before it, after that time was known.
    #[must_use]
    pub fn first_account(&self, time: u64) -> Self {
        let mut runs = self.runs.clone();
        runs.retain(|_, run| !run.base.iter().any(|name| name.seal.excludes(time)));
        for run in runs.values_mut() {
            if let Some(first) = run.changes.iter().position(|name| name.seal.excludes(time)) {
                run.changes.truncate(first);
                run.unreachable.clear();
            }
            if let Some(first) = run.unreachable.iter().position(|name| name.seal.excludes(time)) {
                run.unreachable.truncate(first);
            }
        }
        Self { writer: self.writer, runs }
    }

    /// The runs that have a restorable state, oldest first.
    pub fn whole_runs(&self) -> impl DoubleEndedIterator<Item = &Run> {
        self.runs.values().filter(|run| run.period().is_some())
    }

    /// The run `id`.
    pub fn run(&self, id: RunId) -> Option<&Run> {
        self.runs.get(&id)
    }

    /// The run that this writer continues.
    pub fn current(&self) -> Option<&Run> {
        self.runs.values().rfind(|run| self.owns(run))
    }

    /// This writer's newest run with a restorable state.
    pub fn newest_whole(&self) -> Option<&Run> {
        self.whole_runs().rfind(|run| self.owns(run))
    }

    /// Whether this writer may change `run`.
    pub fn owns(&self, run: &Run) -> bool {
        run.id.writer == self.writer
    }

    /// The id for a new run.
    pub fn next_run(&self) -> RunId {
        let last = self.runs.keys().next_back();
        RunId { number: last.map_or(0, |last| last.number.saturating_add(1)), writer: self.writer }
    }

    /// Adds the segment that continues its run or replaces the last one.
    pub fn push(&mut self, name: SegmentName) {
        let run =
            self.runs.entry(name.run).or_insert_with(|| Run { id: name.run, ..Run::default() });
        if name.piece.is_some() {
            run.base.push(name);
        } else {
            run.changes.pop_if(|last| name.replaces(last));
            run.changes.push(name);
        }
    }

    /// All segments.
    pub fn names(&self) -> impl Iterator<Item = &SegmentName> {
        self.runs.values().flat_map(Run::names)
    }

    /// The restorable periods, in order and without overlap. A snapshot stands for the time until the next one.
    pub fn periods(&self) -> Vec<Period> {
        let lost = self.runs.values().flat_map(|run| &run.unreachable);
        let lost_from = lost.map(|name| name.span.0.max(name.seal.floor)).min();
        let mut all: Vec<_> = self
            .whole_runs()
            .filter_map(|run| Some((run.sealed_period(lost_from)?, run.is_snapshot())))
            .collect();
        all.sort_unstable();
        all.dedup_by(|(next, is_snapshot), (joined, _)| {
            let is_adjacent = *is_snapshot || next.from_ms <= joined.to_ms;
            if is_adjacent {
                joined.to_ms = joined.to_ms.max(next.to_ms);
            }
            is_adjacent
        });
        all.into_iter().map(|(period, _)| period).collect()
    }

    /// Whether a damaged or missing segment is the reason why `time` can't be restored.
    pub fn has_lost(&self, time: u64) -> bool {
        self.runs.values().any(|run| {
            run.unreachable.iter().any(|name| time <= name.end)
                && run.names().any(|name| name.span.0 <= time)
        })
    }

    /// The run with the store's last known state, which another writer may have left.
    pub fn latest(&self) -> Option<&Run> {
        let others = self.whole_runs().filter(|run| !self.owns(run));
        others.chain(self.newest_whole()).max_by_key(|run| run.period().map(|period| period.to_ms))
    }

    /// The cleanup that is due at `now` for a history with this `keep`, in milliseconds, or for a copy.
    pub fn cleanup(&self, now: u64, keep: Option<u64>) -> Cleanup {
        let newest = self.newest_whole();
        let current = self.current().map(|run| run.id);
        // Both clocks must agree that the time has passed. So the history of a silent site stays, too.
        let end = newest.and_then(Run::period).map_or(0, |period| period.to_ms);
        let cutoff = keep.map(|keep| now.min(end).saturating_sub(keep));

        let mut cleanup = Cleanup::default();
        for run in self.runs.values() {
            let is_needed = Some(run.id) == current || newest.is_some_and(|it| it.id == run.id);
            let is_abandoned =
                self.owns(run) && run.period().is_none() && run.unreachable.is_empty();
            let has_expired = match cutoff {
                Some(cutoff) => self.valid_until(run, now) < cutoff,
                None => newest.is_some(),
            };
            if !is_needed && (is_abandoned || has_expired) {
                cleanup.delete.extend(run.names());
            } else if self.owns(run) {
                cleanup.delete.extend(&run.leftovers);
                cleanup.fold = cleanup.fold.or_else(|| run.fold(now, cutoff.zip(keep)));
            }
        }
        cleanup
    }

    /// The last time for which `run` may be needed.
    fn valid_until(&self, run: &Run, now: u64) -> u64 {
        let next = self.whole_runs().find(|next| run.is_snapshot() && next.id > run.id);
        let names = run.names().chain(next.and_then(|next| next.base.last()));
        names.map(|name| name.dated(now)).max().unwrap_or(0)
    }
}

impl Run {
    /// The run of `names`, which are sorted.
    fn new(names: &[SegmentName], damaged: &BTreeSet<SegmentName>) -> Self {
        let first = names.first().copied().unwrap_or_default();
        let mut run = Self { id: first.run, ..Self::default() };
        let base_end = names.iter().rfind(|name| name.piece.is_some() && name.has_base);
        let start = base_end.unwrap_or(&first).start;

        for name in names.iter().filter(|name| name.piece.is_some()) {
            let place = if name.start != start {
                &mut run.leftovers
            } else if name.piece == Some(run.base.len() as u64) && !damaged.contains(name) {
                &mut run.base
            } else {
                &mut run.unreachable
            };
            place.push(*name);
        }

        // Segments overlap after a lost one was fetched again.
        let mut others = Vec::new();
        for name in names.iter().filter(|name| name.piece.is_none()) {
            if run.is_continued_by(name) && !damaged.contains(name) {
                run.leftovers.extend(run.changes.pop_if(|last| name.replaces(last)));
                run.changes.push(*name);
            } else {
                others.push(*name);
            }
        }

        let reached = run.last().filter(|last| last.has_base).map(|last| last.index);
        let (covered, beyond): (Vec<_>, Vec<_>) =
            others.into_iter().partition(|name| Some(name.index) <= reached);
        run.leftovers.extend(covered);
        run.unreachable.extend(beyond);
        if reached.is_none() {
            // An earlier base may be all that is left.
            run.unreachable.append(&mut run.leftovers);
        }
        run
    }

    /// Whether the changes in `name` begin within it, and reach a later index or time.
    fn is_continued_by(&self, name: &SegmentName) -> bool {
        self.last().is_some_and(|last| {
            let is_confirmation =
                name.index == last.index && name.start >= last.start && name.end > last.end;
            last.has_base
                && name.start <= last.index
                && (name.index > last.index || is_confirmation)
        })
    }

    /// Whether a piece of its base is lost. The store's present data can't replace that.
    pub fn has_lost_base(&self) -> bool {
        !self.unreachable.is_empty() && self.last().is_none_or(|last| !last.has_base)
    }

    /// Its last usable segment.
    pub fn last(&self) -> Option<&SegmentName> {
        self.changes.last().or(self.base.last())
    }

    /// Whether it is a snapshot of a store without a log.
    pub fn is_snapshot(&self) -> bool {
        self.last().is_some_and(|last| last.is_snapshot)
    }

    /// The times to which it can be restored; `None` until its data is whole.
    pub fn period(&self) -> Option<Period> {
        let to_ms = self.last().filter(|last| last.is_whole)?.end;
        let base = self.base.last()?;
        if to_ms < base.end && base.end <= base.received.saturating_add(MAX_SKEW_MILLIS) {
            // The store's clock has been reset since, which must not hide the times before that.
            return Some(Period {
                from_ms: base.end,
                to_ms: self.changes.iter().map(|name| name.span.1).max()?,
            });
        }

        // Otherwise the base has a later time only if the store's clock was ahead then.
        let mut ends = self.base.last().into_iter().chain(&self.changes).map(|name| name.end);
        Some(Period { from_ms: ends.find(|end| *end <= to_ms)?, to_ms })
    }

    /// Its period, with the times that it had reached before a backdated segment, and without those before the floor of its base.
    fn sealed_period(&self, lost_from: Option<u64>) -> Option<Period> {
        let period = self.period()?;
        let floors = self.changes.iter().map(|name| name.seal.floor);
        let to_ms = floors.fold(period.to_ms, u64::max);

        // A new copy may replace lost segments.
        let floors = self.base.iter().map(|name| name.seal.floor);
        let from_ms = floors.fold(period.from_ms, u64::max);
        let from_ms = lost_from.map_or(from_ms, |lost| lost.clamp(period.from_ms, from_ms));
        (from_ms <= to_ms).then_some(Period { from_ms, to_ms })
    }

    /// The last segment, if it should take the next changes too. That keeps the number of objects low.
    pub fn open_segment(&self, now: u64, keep: Option<u64>) -> Option<&SegmentName> {
        self.changes.last().filter(|last| {
            last.bytes < OPEN_BYTES
                && keep.is_none_or(|keep| now.abs_diff(last.received) < keep / SLACK_DIVISOR)
        })
    }

    /// The first segment with changes after `index`, or else the last one.
    pub fn changes_after(&self, index: u64) -> Option<&SegmentName> {
        let known = self.changes.partition_point(|name| name.index <= index);
        self.changes.get(known).or(self.changes.last())
    }

    fn names(&self) -> impl Iterator<Item = &SegmentName> {
        self.base.iter().chain(&self.changes).chain(&self.unreachable).chain(&self.leftovers)
    }

    /// The last segment to fold into the base. A history has the `limit` of a cutoff and its `keep`.
    fn fold(&self, now: u64, limit: Option<(u64, u64)>) -> Option<SegmentName> {
        let base = self.base.last()?;
        let (_, sealed) = self.changes.split_last()?;
        let last = match limit {
            Some((cutoff, keep)) => {
                let expired = || sealed.iter().take_while(|name| name.dated(now) <= cutoff);
                let first = expired().find(|name| name.index > base.index)?;
                expired().last().filter(|_| cutoff - first.dated(now) >= keep / SLACK_DIVISOR)?
            }
            None => {
                let size = |names: &[SegmentName]| names.iter().map(|name| name.bytes).sum::<u64>();
                sealed.last().filter(|_| size(sealed) > size(&self.base).max(MIN_FOLDED_BYTES))?
            }
        };
        last.is_whole.then_some(*last)
    }
}
