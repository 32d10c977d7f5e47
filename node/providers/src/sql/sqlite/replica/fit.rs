//! Checks that an effect was made for a database, before any of it is written.
//!
//! A sound page that turns out differently than on the leader shows that the two have different data. A damaged page shows
//! nothing. It is written with the leader's checksum, so it stays damaged until it is [mended](super::mend). It can't be
//! mended first, since the other replicas may have overwritten its old content.

use std::collections::VecDeque;
use std::io::{self, ErrorKind};

use wattle_node_storage::state::note_damage;
use xxhash_rust::xxh3::xxh3_64;

use super::effect::{Change, Page};
use super::file::DatabaseFile;
use crate::sql::sqlite::checksums::PAGE_BYTES;

/// Maximum number of pages that are kept for the write. Further ones are read twice.
const MAX_KEPT_PAGES: usize = 1024;

/// Sound pages that the check has read, in the order of their numbers.
#[derive(Default)]
pub(super) struct OldPages(VecDeque<(u32, Page)>);

#[derive(Debug, thiserror::Error)]
#[error("the SQL database `{0}` is sound, but has other data than the leader's")]
struct Mismatch(String);

impl OldPages {
    /// Moves the page `number` into `page`, if it is the next one.
    pub(super) fn take(&mut self, number: u32, page: &mut Page) -> bool {
        let Some((_, old)) = self.0.pop_front_if(|(next, _)| *next == number) else { return false };
        *page = old;
        true
    }
}

impl DatabaseFile {
    /// Fails if `changes` were made for other data. A replay can't tell, since its pages may be newer than its effects.
    pub(super) fn check_fit(&self, changes: &[Change], is_replay: bool) -> io::Result<OldPages> {
        let state = self.state.read();
        let mut old = OldPages::default();
        if is_replay || state.is_replaying {
            return Ok(old);
        }

        let mut page = [0; PAGE_BYTES];
        for change in changes {
            let is_sound = !change.is_whole() && self.read(&state, change.number, &mut page)?;
            if is_sound && old.0.len() < MAX_KEPT_PAGES {
                old.0.push_back((change.number, page));
            }

            change.patch(&mut page);
            if xxh3_64(&page) == change.checksum {
                continue;
            }
            if change.is_whole() {
                return Err(ErrorKind::InvalidData.into());
            }
            if is_sound {
                return Err(io::Error::other(Mismatch(self.name.clone())));
            }
            note_damage();
        }
        Ok(old)
    }
}

pub(super) fn is_mismatch(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|cause| cause.is::<Mismatch>())
}
