//! Follows the changes of a store from outside its replicas, for its `history`, its `copies` and its `office_copy`.
//!
//! The leader [stamps](EffectStamp) each effect, which makes the state after it a [`Point`] that is the same on every node. A
//! follower keeps [`Segment`]s. They form *runs*: a *base* with all the data, and then each change. See
//! `docs/internals/decisions/0079`.

mod catalog;
mod faults;
mod moment;
mod name;
mod seal;
mod search;
mod stamp;
#[cfg(test)]
mod tests;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use wattle_contracts::consensus::raw_bytes;
use wattle_contracts::id::{ComponentId, LabelCondition as _, Labels};
use wattle_contracts::record::{ProviderSpec, StoreInstance};

pub use self::catalog::{Catalog, Cleanup, Run};
pub use self::faults::Faults;
pub use self::moment::{MomentSearch, Period, Unrestorable};
pub use self::name::{RunId, SegmentName};
pub use self::seal::Seal;
pub use self::search::{SourceReport, SourceRole, SourceSearch, Urgency};
pub use self::stamp::{EffectStamp, HISTORY_MARK, MARK, is_mark, without_stamps};
use crate::desired_state::DesiredState;

/// The reason why a node follows a store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Purpose {
    /// It keeps the earlier states.
    History,
    /// It reads the newest state.
    Copy,
    /// It keeps the state of an offline site's last bundle.
    OfficeCopy,
}

impl Purpose {
    /// The purposes of the followers that labels select. The node that takes a bundle has the office's copy.
    pub const ALL: [Self; 2] = [Self::Copy, Self::History];

    /// The newest declaration that gives `store` such followers. During an update, a rollback may need the earlier one.
    pub fn declaration<'d>(
        self,
        desired: &'d DesiredState,
        store: &ComponentId,
    ) -> Option<&'d ProviderSpec> {
        let newest = desired.update(&store.app).map(|update| &update.declared);
        let versions = newest.into_iter().chain(desired.unlocalized(&store.app));
        versions.filter_map(|app| app.providers.get(&store.name)).find(|spec| match self {
            Self::History => spec.history().is_some(),
            Self::Copy => spec.copies().is_some(),
            Self::OfficeCopy => spec.office_copy,
        })
    }

    /// Whether a node with `labels` follows `instance` for this purpose, and so may read all its data.
    pub fn selects(self, spec: &ProviderSpec, instance: &StoreInstance, labels: &Labels) -> bool {
        let has_instance = spec.per.as_ref() == instance.site.as_ref().map(|site| &site.label);
        has_instance
            && match self {
                Self::History => spec.history().is_some_and(|history| history.on.matches(labels)),
                Self::Copy => spec.is_copied_to(labels) && instance.is_used_by(labels),
                Self::OfficeCopy => false,
            }
    }

    /// Its word in messages and names.
    pub fn word(self) -> &'static str {
        match self {
            Self::History => "history",
            Self::Copy | Self::OfficeCopy => "copy",
        }
    }
}

/// One state of a store: that after the effect with this index and stamp.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Point {
    /// The index of the effect in the log.
    pub index: u64,
    /// Its stamp.
    pub stamp: EffectStamp,
}

impl Point {
    /// Orders points that may belong to different histories, in which indexes repeat.
    pub fn rank(self) -> (u64, u64, u64) {
        (self.stamp.epoch, self.stamp.time, self.index)
    }
}

/// A committed effect.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    /// The state that it leads to.
    pub point: Point,
    /// The effect, without its stamp. That of a [`MARK`] is empty.
    #[serde(with = "raw_bytes")]
    pub effect: Bytes,
}

/// The place of a follower in a run.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// The point after which its changes continue.
    pub last: Point,
    /// A later point of which the base has some data, since the store changed while that was read.
    pub pending: Option<Point>,
    /// The number and the cursor of the next piece, until the base is complete.
    pub piece: Option<(u64, Vec<u8>)>,
    /// Whether the store has no log. The pieces are then the records of a backup, and no changes follow.
    pub is_snapshot: bool,
}

impl Progress {
    /// The start of a run whose changes continue after `last`.
    pub fn start(last: Point) -> Self {
        Self { last, piece: Some((0, Vec::new())), ..Self::default() }
    }

    /// Whether no piece precedes it.
    pub fn is_start(&self) -> bool {
        matches!(self.piece, Some((0, _)))
    }

    /// Whether the data is exactly that of [`Self::last`].
    pub fn is_whole(&self) -> bool {
        self.piece.is_none() && self.pending.is_none()
    }

    /// The newest point of which it has any data.
    pub fn newest(&self) -> Point {
        self.pending.unwrap_or(self.last)
    }

    /// The place after the change to `point`; `None` if that can't be the next one.
    fn after(&self, point: Point) -> Option<Self> {
        let pending = self.pending.filter(|pending| *pending != point);
        let fits = self.piece.is_none()
            && !self.is_snapshot
            && point.index > self.last.index
            && pending.is_none_or(|pending| point.index < pending.index);
        fits.then(|| Self { last: point, pending, ..Self::default() })
    }
}

/// The unit in which a run travels and is stored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Segment {
    /// The place that it continues.
    pub from: Progress,
    /// Its data.
    pub content: Content,
}

/// The data of a [`Segment`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Content {
    /// A piece of the base.
    Piece {
        /// The effect that writes it.
        #[serde(with = "raw_bytes")]
        effect: Bytes,
        /// The state from which it was read.
        read_at: Point,
        /// The cursor of the next piece; `None` after the last.
        next: Option<Vec<u8>>,
    },
    /// Consecutive changes.
    Changes {
        /// The changes, of which there may be none.
        changes: Vec<Change>,
        /// A time up to which no other change follows, in milliseconds since the Unix epoch, or 0.
        until: u64,
    },
}

impl Segment {
    /// The segment with the `changes` after `from`.
    pub fn of_changes(from: Progress, changes: Vec<Change>, until: u64) -> Self {
        Self { from, content: Content::Changes { changes, until } }
    }

    /// Its changes. A piece has none.
    pub fn changes(&self) -> &[Change] {
        match &self.content {
            Content::Piece { .. } => &[],
            Content::Changes { changes, .. } => changes,
        }
    }

    /// The place after it; `None` if it contradicts itself.
    pub fn end(&self) -> Option<Progress> {
        match (&self.content, &self.from.piece) {
            (Content::Piece { read_at, next, .. }, Some((number, _))) => {
                (read_at.index >= self.from.newest().index).then(|| Progress {
                    pending: Some(*read_at).filter(|at| *at != self.from.last),
                    piece: next.clone().map(|cursor| (number.saturating_add(1), cursor)),
                    ..self.from
                })
            }
            (Content::Changes { changes, .. }, None) => {
                changes.iter().try_fold(self.from.clone(), |at, change| at.after(change.point))
            }
            _ => None,
        }
    }

    /// The part of it that continues `place`; `None` if it does not pass there.
    pub fn rest_after(self, place: &Progress) -> Option<Self> {
        let rest = match self.content {
            Content::Piece { .. } => Some(self).filter(|piece| piece.from == *place)?,
            Content::Changes { mut changes, until } => {
                if self.from.last != place.last {
                    let known = changes.iter().position(|change| change.point == place.last)?;
                    changes.drain(..=known);
                }
                Self::of_changes(place.clone(), changes, until)
            }
        };
        rest.end().map(|_| rest)
    }

    /// Appends the changes of `next`, which continues it.
    pub fn extend(&mut self, next: Self) {
        if let Content::Changes { changes, until } = &mut self.content
            && let Content::Changes { changes: more, until: later } = next.content
        {
            changes.extend(more);
            *until = later;
        }
    }
}
