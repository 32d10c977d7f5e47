//! Copies the [journal](super::journal) to a new replica, so that the changes which wait for followers outlive the old one.
//!
//! The journal travels as further pieces of the replica's copy, whose cursors and effects the consensus does not interpret. It
//! is therefore on disk before the new replica can vote or replace another. It ends at the index at which the copy began, and
//! the replay of the log continues it from there.

use std::io;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use wattle_contracts::consensus::{Body, Message};
use wattle_contracts::wire;
use wattle_mesh_core::consensus::{Standing, Worked};
use wattle_mesh_core::following::{Change, Point};

use super::ReplicaHost;
use super::group::Group;
use super::journal::{Frame, Journal, LockedJournal};

/// The start of these cursors and effects. No kind of store has one that begins so.
const TAG: &[u8] = &[255; 16];

/// The changes that a copy still needs: those after one index, up to and including another.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct JournalCursor {
    after: u64,
    base: u64,
}

/// The answer to a [`JournalCursor`].
#[derive(Serialize, Deserialize)]
pub(super) enum JournalPiece {
    /// The next changes after this index.
    Frames { after: u64, frames: Vec<Frame> },
    /// Ends the copy with the state at the index `base`, if the source knows it.
    End { base: u64, point: Option<Point> },
}

impl ReplicaHost {
    /// Lets the copy of `group` continue with the journal, if `message` has the last piece of its data.
    pub(super) fn request_journal(
        &self,
        group: &Group,
        standing: &Standing,
        message: &mut Message,
    ) {
        if let Standing::Copying { base, .. } = standing
            && let Body::Piece { cursor, next: next @ None, .. } = &mut message.body
            && !cursor.starts_with(TAG)
            && self.is_followed(group)
        {
            // A tiebreaker is at the end of a line, and replaces no replica. It needs only the point of its data.
            let base = base.position.index;
            let after = if group.name.storage == group.name.store { 0 } else { base };
            *next = encode(&JournalCursor { after, base }).ok();
        }
    }
}

impl JournalCursor {
    /// `None` for a cursor in the data.
    pub(super) fn parse(cursor: &[u8]) -> Option<Self> {
        decode(cursor)
    }

    /// Reads a piece of about `size` bytes. A journal that can't be read does not hold the copy up.
    pub(super) async fn answer(
        self,
        group: &Group,
        journal: &mut LockedJournal,
        size: usize,
    ) -> io::Result<Worked> {
        let applied = group.with(|shared| shared.applied);
        let piece = journal.with(move |it| self.read(it, applied, size)).await;
        let piece = piece.unwrap_or_else(|error| {
            tracing::warn!(store = %group.instance, %error, "the journal can't be copied, so the history may get a gap");
            JournalPiece::End { base: self.base, point: None }
        });

        let next = self.after(&piece).as_ref().map(encode).transpose()?;
        Ok(Worked::Piece(encode(&piece)?.into(), next))
    }

    /// The piece from a `journal` whose replica has `applied` the log up to that index.
    fn read(self, journal: &mut Journal, applied: u64, size: usize) -> io::Result<JournalPiece> {
        let Self { after, base } = self;
        let mut frames = journal.frames_after(after, size)?;
        let later =
            frames.split_off(frames.partition_point(|(_, change)| change.point.index <= base));
        if !frames.is_empty() {
            return Ok(JournalPiece::Frames { after, frames });
        }

        // The last change that was sent proves nothing, since the next may be in a damaged file.
        let point = later.first().map_or(journal.end(), |(previous, _)| *previous);
        Ok(JournalPiece::End {
            base,
            point: point.filter(|it| applied >= base && it.index <= base),
        })
    }

    /// The cursor after `piece`; `None` at the end.
    fn after(self, piece: &JournalPiece) -> Option<Self> {
        let JournalPiece::Frames { frames, .. } = piece else { return None };
        frames.last().map(|(_, change)| Self { after: change.point.index, ..self })
    }
}

impl JournalPiece {
    /// `None` for effects on the data.
    pub(super) fn parse(effects: &[(u64, Bytes)]) -> Option<Self> {
        let [(0, effect)] = effects else { return None };
        decode(effect)
    }

    /// Adds it to `journal`. After a restart, pieces arrive again.
    pub(super) fn write(self, journal: &mut Journal) -> io::Result<()> {
        match self {
            Self::Frames { after, frames } => journal.replace_after(after, frames),
            Self::End { base, point: Some(point) } => {
                if journal.end() != Some(point) {
                    // Nothing leads to this frame, so no follower gets it. It links the next change to `point`.
                    let start = Change { point, effect: Bytes::new() };
                    journal.replace_after(0, vec![(None, start)])?;
                }
                journal.note_base(base)
            }
            Self::End { point: None, .. } => journal.clear(),
        }
    }
}

fn encode(value: &impl Serialize) -> io::Result<Vec<u8>> {
    Ok([TAG, &wire::encode(value).map_err(io::Error::other)?].concat())
}

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    wire::decode_large(bytes.strip_prefix(TAG)?).ok()
}

#[cfg(test)]
mod tests {
    use tempfile::{TempDir, tempdir};

    use super::super::journal::tests::{change, open};
    use super::*;

    /// A journal with the changes 2, 4, 6 and 8, each in a file of its own.
    fn source() -> TempDir {
        let folder = tempdir().unwrap();
        let mut journal = open(&folder);
        (1..=4).for_each(|number| journal.push(change(2 * number, 0, 300_000)));
        journal.flush().unwrap();
        folder
    }

    /// Copies `source` up to `base`, with each piece twice and a restart after it. Returns the indexes after the first.
    fn copy(source: &TempDir, base: u64) -> Option<Vec<u64>> {
        let target = tempdir().unwrap();
        let mut next = Some(JournalCursor { after: 0, base });
        while let Some(cursor) = next {
            for _ in 0..2 {
                let piece = cursor.read(&mut open(source), 9, 1).unwrap();
                next = cursor.after(&piece);
                let arrived = JournalPiece::parse(&[(0, encode(&piece).unwrap().into())]);
                arrived.unwrap().write(&mut open(&target)).unwrap();
            }
        }

        let mut journal = open(&target);
        journal.rewind(base).unwrap();
        journal.push(change(20, 0, 0));
        let changes = journal.after(change(2, 0, 0).point, usize::MAX).unwrap()?;
        Some(changes.iter().map(|change| change.point.index).collect())
    }

    #[test]
    fn a_copied_journal_continues_at_its_base_and_skips_no_change() {
        let source = source();
        assert_eq!(copy(&source, 1), None);
        assert_eq!(copy(&source, 4), Some(vec![4, 20]));
        assert_eq!(copy(&source, 7), Some(vec![4, 6, 20]));
        assert_eq!(copy(&source, 9), Some(vec![4, 6, 8, 20]));
        assert_eq!(copy(&source, 10), None, "the source has not got that far");

        std::fs::remove_file(source.path().join("journal/6")).unwrap();
        assert_eq!(copy(&source, 7), None);
        assert_eq!(copy(&source, 9), Some(vec![4]));
    }
}
