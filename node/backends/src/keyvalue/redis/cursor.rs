//! Cursors that tell which server process has issued them.
//!
//! Each process orders its keys by a hash with a random seed. After a restart or a failover, `SCAN` accepts an old cursor and
//! silently skips keys (<https://github.com/redis/redis/issues/12440>).
//!
//! The layout is one free bit for the standby, 15 bits of [`MARK`], a tag of 16 bits, and 32 bits of the server's cursor. Redis
//! ignores the bits beyond the size of its table, so a node of 0.2 can continue such a listing.

use std::collections::VecDeque;

use parking_lot::Mutex;

use super::connection::Instance;
use super::failure::Failure;

/// Distinguishes a tagged cursor from one of 0.2, or of a compatible server whose cursors leave no room for a tag.
const MARK: u64 = 0x5741;

/// The number of connections whose tags are remembered.
const MAX_REMEMBERED: usize = 256;

/// Issues and verifies the cursors of one store on one node.
#[derive(Default)]
pub(super) struct Cursors {
    /// The tags of the [`Instance::Connection`]s that have issued a cursor.
    issued: Mutex<VecDeque<u16>>,
}

impl Cursors {
    /// The cursor for the caller; `None` at the end of the listing.
    pub(super) fn issue(&self, instance: Instance, cursor: u64) -> Option<u64> {
        if cursor == 0 {
            return None;
        }
        if cursor > u32::MAX.into() {
            return Some(cursor);
        }
        let (Instance::Process(tag) | Instance::Connection(tag)) = instance;
        let mut issued = self.issued.lock();
        if matches!(instance, Instance::Connection(_)) && !issued.contains(&tag) {
            issued.truncate(MAX_REMEMBERED - 1);
            issued.push_front(tag);
        }
        Some(MARK << 48 | u64::from(tag) << 32 | cursor)
    }

    /// Like [`Self::verify`], for a listing that stays on this node: every other tag is stale.
    pub(super) fn verify_own(&self, instance: Instance, cursor: u64) -> Result<u64, Failure> {
        let (Instance::Process(tag) | Instance::Connection(tag)) = instance;
        self.verify(Instance::Process(tag), cursor)
    }

    /// The cursor for the server, unless another process may have issued it.
    pub(super) fn verify(&self, instance: Instance, cursor: u64) -> Result<u64, Failure> {
        if cursor >> 48 != MARK {
            return Ok(cursor);
        }
        let tag = (cursor >> 32) as u16;
        let is_stale = match instance {
            Instance::Process(current) => tag != current,
            // An unknown tag is that of another node's connection, which can't be verified.
            Instance::Connection(current) => {
                let issued = self.issued.lock();
                tag != current && issued.contains(&tag)
            }
        };
        if is_stale { Err(Failure::StaleCursor) } else { Ok(cursor & u64::from(u32::MAX)) }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_cursor_is_valid_only_where_it_was_issued(cursor in 1..=u64::from(u32::MAX), tag: u16) {
            let (here, other_node) = (Cursors::default(), Cursors::default());
            for instance in [Instance::Process, Instance::Connection] {
                let issued = here.issue(instance(tag), cursor).unwrap();
                prop_assert_eq!(issued >> 63, 0);
                prop_assert_eq!(here.verify(instance(tag), issued).unwrap(), cursor);
                prop_assert!(here.verify(instance(!tag), issued).is_err());
                prop_assert_eq!(here.issue(instance(tag), 0), None);
                // As a node of 0.2 issues it.
                prop_assert_eq!(here.verify(instance(tag), cursor).unwrap(), cursor);
            }
            let issued = here.issue(Instance::Connection(tag), cursor).unwrap();
            prop_assert_eq!(other_node.verify(Instance::Connection(!tag), issued).unwrap(), cursor);
            prop_assert!(other_node.verify_own(Instance::Connection(!tag), issued).is_err());
            prop_assert_eq!(other_node.verify(Instance::Process(tag), issued).unwrap(), cursor);
            prop_assert!(other_node.verify(Instance::Process(!tag), issued).is_err());
        }

        #[test]
        fn a_wide_cursor_passes_unchanged(cursor in 1_u64 << 32..1 << 62) {
            let (cursors, instance) = (Cursors::default(), Instance::Process(7));
            prop_assert_eq!(cursors.issue(instance, cursor), Some(cursor));
            prop_assert_eq!(cursors.verify(instance, cursor).unwrap(), cursor);
        }
    }
}
