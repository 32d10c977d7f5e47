//! Keeps a store from rewriting its history: the first account that a keeper gets of a time is final.
//!
//! Times come from the store, which may lie or have a wrong clock. The keeper can't tell which, so it refuses nothing. It
//! marks a segment that reaches back into the times that it has already, and reads those times without that segment.

use serde::{Deserialize, Serialize};

use super::{Segment, SegmentName};

/// The keeper's own statement about a segment. Times are in milliseconds since the Unix epoch, and 0 stands for none.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Seal {
    /// If the segment is backdated: the time up to which neither it nor the rest of its run counts.
    pub floor: u64,
    /// The time up to which the history was complete with it. It is never after the keeper's clock.
    pub reached: u64,
}

impl Seal {
    /// The seal of `segment`, which arrives at `now` in a history that is complete up to `sealed`.
    pub fn new(segment: &Segment, sealed: u64, now: u64) -> Option<Self> {
        let name = SegmentName::new(Default::default(), segment, now)?;
        let times = segment.changes().iter().map(|change| change.point.stamp.time);
        let earliest = times.fold(name.end, u64::min);

        // Several changes may share a millisecond, but a new base must not replace the last state.
        let is_backdated = earliest < sealed || (earliest == sealed && !segment.from.is_whole());
        Some(Self {
            floor: if is_backdated { sealed } else { 0 },
            reached: if name.is_whole { name.end.min(now).max(sealed) } else { sealed },
        })
    }

    /// Whether its segment may be stored together with the one before it, whose times would otherwise get its floor.
    pub fn may_join(self, previous: Self) -> bool {
        self.floor <= previous.floor
    }

    /// The seal of its segment if that includes or replaces the `previous` one.
    #[must_use]
    pub fn over(self, previous: Self) -> Self {
        Self { floor: self.floor.max(previous.floor), reached: self.reached.max(previous.reached) }
    }

    /// Whether its segment has no say about `time`.
    pub(super) fn excludes(self, time: u64) -> bool {
        self.floor > 0 && time <= self.floor
    }
}
