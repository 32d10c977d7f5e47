//! The parts of a log that a [copy](super::AuditCopy) on another node lacks.

use std::cmp::Reverse;
use std::path::PathBuf;

use anyhow::{Context as _, Result};
use serde::{Deserialize, Serialize};
use wattle_contracts::audit::Head;
use wattle_contracts::key::Signature;

use super::files::{Folder, first_of};
use super::segment::Segment;

/// The size at which an excerpt ends, in bytes. A bundle's size limit cuts a log between two excerpts.
const EXCERPT_BYTES: usize = 32 << 10;

/// A part of a log, on its way to a copy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Excerpt {
    /// The log does not contain this head of the copy, so all of it follows.
    Lacks(Head),
    /// Consecutive lines.
    Entries {
        /// The head before them.
        after: Head,
        /// The lines, as stored.
        lines: Vec<String>,
    },
    /// The end of the log, signed by its node.
    Signed(Head, Signature),
}

impl Folder {
    /// The entries after the furthest of the `held` heads that the log contains, from the time `since` on.
    ///
    /// They end at the signed head: a power failure may remove later ones, which a witness would take for tampering.
    pub fn excerpts(
        &self,
        mut held: Vec<Head>,
        since: u64,
    ) -> Result<impl Iterator<Item = Result<Excerpt>> + Send + use<>> {
        let signed = self.signed()?.context("the signed head of the audit log is missing")?;
        let mut files = self.files()?;
        held.sort_by_key(|head| Reverse(head.number));
        let mut start = None;
        for head in &held {
            if contains(&files, *head)? {
                start = Some(*head);
                break;
            }
        }
        let lacks = held.first().filter(|_| start.is_none()).copied().map(Excerpt::Lacks);
        let position = start.and_then(|start| file_after(&files, start));
        let files = files.split_off(position.unwrap_or(0));
        let is_complete = start == Some(signed.head);
        let mut cut = Cut { start, since, end: signed.head, has_ended: is_complete };
        let entries = files.into_iter().flat_map(move |path| match Segment::read(&path) {
            Ok(segment) => segment.into_iter().flat_map(|one| cut.apply(one)).map(Ok).collect(),
            Err(error) => vec![Err(error)],
        });
        let end = (!is_complete).then_some(Excerpt::Signed(signed.head, signed.signature));
        Ok(lacks.map(Ok).into_iter().chain(entries).chain(end.map(Ok)))
    }
}

/// Selects the lines of successive files.
struct Cut {
    start: Option<Head>,
    since: u64,
    end: Head,
    has_ended: bool,
}

impl Cut {
    fn apply(&mut self, segment: Segment) -> Vec<Excerpt> {
        let start = self.start.take();
        let held = segment.lines.iter().position(|line| Some(line.head) == start);
        let (mut excerpts, mut before, mut room) = (Vec::new(), segment.header.after, 0);
        for (position, line) in segment.lines.into_iter().enumerate() {
            self.has_ended |= before == self.end;
            let after = std::mem::replace(&mut before, line.head);
            let is_held = held.is_some_and(|held| position <= held);
            if self.has_ended || is_held || line.at.unwrap_or(0) < self.since {
                continue;
            }
            // Later entries may be older, if the clock was set back.
            self.since = 0;
            if room == 0 {
                excerpts.push(Excerpt::Entries { after, lines: Vec::new() });
                room = EXCERPT_BYTES;
            }
            room = room.saturating_sub(line.text.len() + 1);
            if let Some(Excerpt::Entries { lines, .. }) = excerpts.last_mut() {
                lines.push(line.text);
            }
        }
        excerpts
    }
}

/// The position of the file that continues after `head`; `None` if the log begins later.
fn file_after(files: &[PathBuf], head: Head) -> Option<usize> {
    files.iter().rposition(|path| first_of(path) <= Some(head.number.saturating_add(1)))
}

/// Whether the log contains `head`, or has dropped the entries up to there.
fn contains(files: &[PathBuf], head: Head) -> Result<bool> {
    let Some(path) = file_after(files, head).and_then(|at| files.get(at)) else { return Ok(true) };
    Ok(Segment::read(path)?.and_then(|segment| segment.hash_of(head.number)) == Some(head.hash))
}
