//! The name under which a segment is stored. It describes the segment, so that an archive needs no index besides its listing.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::{Content, Seal, Segment};

/// The first word of a name: the version of the format.
const FORMAT: &str = "v1";

/// Identifies a run. Later runs are greater.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RunId {
    /// Its number in the archive.
    pub number: u64,
    /// The node that writes it. Several nodes may share an archive, but not a run.
    pub writer: u64,
}

/// The description of a stored segment. Times are in milliseconds since the Unix epoch.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SegmentName {
    /// Its run.
    pub run: RunId,
    /// The index after which its changes begin. A piece has that of the changes after its base.
    pub start: u64,
    /// The number of a piece within its base.
    pub piece: Option<u64>,
    /// The index after which the changes continue at its end.
    pub index: u64,
    /// The time up to which it has all changes.
    pub end: u64,
    /// The earliest and the latest time in it, whatever their order.
    pub span: (u64, u64),
    /// The follower's time when it got the first of its data.
    pub received: u64,
    /// Its stored size.
    pub bytes: u64,
    /// Whether the base is complete at its end.
    pub has_base: bool,
    /// Whether the data is whole at its end.
    pub is_whole: bool,
    /// Whether its run is a snapshot.
    pub is_snapshot: bool,
    /// Its place among the accounts of each time, in a hardened mesh.
    #[serde(default)]
    pub seal: Seal,
}

impl SegmentName {
    /// The name of `segment`, without a size; `None` if that contradicts itself.
    pub fn new(run: RunId, segment: &Segment, received: u64) -> Option<Self> {
        let to = segment.end()?;
        let end = match segment.content {
            Content::Piece { .. } => to.newest().stamp.time,
            Content::Changes { until: 0, .. } => to.last.stamp.time,
            Content::Changes { until, .. } => until,
        };
        let points = segment.changes().iter().map(|change| change.point).chain([segment.from.last]);
        let times = points.map(|point| point.stamp.time);
        Some(Self {
            run,
            start: segment.from.last.index,
            piece: segment.from.piece.as_ref().map(|(number, _)| *number),
            index: to.last.index,
            end,
            span: times.fold((end, end), |(low, high), time| (low.min(time), high.max(time))),
            received,
            bytes: 0,
            has_base: to.piece.is_none(),
            is_whole: to.is_whole(),
            is_snapshot: to.is_snapshot,
            seal: Seal::default(),
        })
    }

    /// Reads a name; `None` for that of any other object.
    pub fn parse(text: &str) -> Option<Self> {
        let mut fields = text.split('-').skip(1);
        let mut next = || fields.next()?.parse::<u64>().ok();
        let name = Self {
            run: RunId { number: next()?, writer: next()? },
            start: next()?,
            piece: next()?.checked_sub(1),
            index: next()?,
            end: next()?,
            span: (next()?, next()?),
            received: next()?,
            bytes: next()?,
            has_base: next()? == 1,
            is_whole: next()? == 1,
            is_snapshot: next()? == 1,
            seal: Seal { floor: next().unwrap_or(0), reached: next().unwrap_or(0) },
        };
        (name.to_string() == text).then_some(name)
    }

    /// Whether it takes the place of the `last` segment of its run. A backdated one leaves the confirmation that it contradicts.
    pub fn replaces(&self, last: &Self) -> bool {
        self.start == last.start && self.seal.may_join(last.seal)
    }

    /// The time from which its age counts. A time after `now` is that of a wrong clock, and would keep it for years.
    pub(super) fn dated(&self, now: u64) -> u64 {
        let sealed = (self.seal.reached > 0).then_some(self.seal.reached);
        [self.received, self.span.1]
            .into_iter()
            .chain(sealed)
            .filter(|time| *time <= now)
            .max()
            .unwrap_or(now)
    }
}

impl fmt::Display for SegmentName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let fields = [
            self.run.number,
            self.run.writer,
            self.start,
            self.piece.map_or(0, |piece| piece.saturating_add(1)),
            self.index,
            self.end,
            self.span.0,
            self.span.1,
            self.received,
            self.bytes,
            self.has_base.into(),
            self.is_whole.into(),
            self.is_snapshot.into(),
        ];
        let seal = (self.seal != Seal::default()).then_some([self.seal.floor, self.seal.reached]);

        f.write_str(FORMAT)?;
        fields.iter().chain(seal.iter().flatten()).try_for_each(|field| write!(f, "-{field}"))
    }
}
