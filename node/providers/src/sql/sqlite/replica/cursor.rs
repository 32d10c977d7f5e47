//! The position of a copy. Of each database, it reads the [staged](super::staged) transaction, and then the pages.
//!
//! ```text
//! cursor = page:u32 database | 0:u32 0 database | 0:u32 1 transaction:u64 offset:u64 database
//! ```
//!
//! The last two occur only if a transaction is staged. They sort before every name, so that version 0.3 starts over
//! instead of skipping a database.

use bytes::{Buf as _, BufMut as _};

const FIRST_PAGE: &[u8] = &[0, 0, 0, 0, 0];
const IN_STAGED: &[u8] = &[0, 0, 0, 0, 1];

/// A position in one database.
#[derive(Clone, Copy)]
pub(super) enum Cursor {
    Start,
    Staged { transaction: u64, offset: u64 },
    Page(u32),
}

impl Cursor {
    /// The position, and the name of its database.
    pub(super) fn decode(mut bytes: &[u8]) -> Option<(Self, &[u8])> {
        if let Some(name) = bytes.strip_prefix(FIRST_PAGE) {
            return Some((Self::Page(0), name));
        }
        if let Some(mut rest) = bytes.strip_prefix(IN_STAGED) {
            let transaction = rest.try_get_u64().ok()?;
            let offset = rest.try_get_u64().ok()?;
            return Some((Self::Staged { transaction, offset }, rest));
        }

        let page = bytes.try_get_u32().ok()?;
        Some((if page == 0 { Self::Start } else { Self::Page(page) }, bytes))
    }

    pub(super) fn encode(self, database: &str) -> Vec<u8> {
        let mut bytes = Vec::<u8>::new();
        match self {
            Self::Start => bytes.put_u32(0),
            Self::Staged { transaction, offset } => {
                bytes.put_slice(IN_STAGED);
                bytes.put_u64(transaction);
                bytes.put_u64(offset);
            }
            Self::Page(0) => bytes.put_slice(FIRST_PAGE),
            Self::Page(page) => bytes.put_u32(page),
        }
        bytes.put_slice(database.as_bytes());
        bytes
    }
}
