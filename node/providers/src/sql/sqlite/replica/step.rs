//! The effects that carry a large transaction. `staged.rs` explains them.
//!
//! ```text
//! step    = write | commit | discard
//! write   = 2 head offset:u64 bytes
//! commit  = 3 head length:u64 (page:u32 checksum:u64)*
//! discard = 4 head
//! head    = length:u8 database transaction:u64
//! ```
//!
//! Numbers are big-endian. An ordinary effect begins with 1. The fuzz target includes this file.

use bytes::{Buf as _, BufMut as _, Bytes};

const WRITE: u8 = 2;
const COMMIT: u8 = 3;
const DISCARD: u8 = 4;

/// One effect of a streamed transaction. Version 0.3 can't read it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Step {
    pub(super) database: String,
    pub(super) transaction: u64,
    pub(super) action: Action,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Action {
    /// Overwrites a range of the staged bytes. The offset 0 begins the transaction.
    Write { offset: u64, bytes: Bytes },
    /// Applies this many staged bytes to the database. `samples` has some of their pages, with their new checksums.
    Commit { length: u64, samples: Vec<(u32, u64)> },
    /// Deletes the staged bytes.
    Discard,
}

impl Step {
    /// A step on `database`, whose name is valid.
    pub(super) fn encode(database: &str, transaction: u64, action: &Action) -> Bytes {
        let (tag, number, rest) = match action {
            Action::Write { offset, bytes } => (WRITE, Some(*offset), &**bytes),
            Action::Commit { length, .. } => (COMMIT, Some(*length), [].as_slice()),
            Action::Discard => (DISCARD, None, [].as_slice()),
        };

        let mut bytes = vec![tag, database.len() as u8];
        bytes.put_slice(database.as_bytes());
        bytes.put_u64(transaction);
        if let Some(number) = number {
            bytes.put_u64(number);
        }
        bytes.put_slice(rest);
        if let Action::Commit { samples, .. } = action {
            for &(page, checksum) in samples {
                bytes.put_u32(page);
                bytes.put_u64(checksum);
            }
        }
        bytes.into()
    }

    /// `None` if `effect` is an ordinary one, or malformed.
    pub(super) fn decode(effect: &Bytes) -> Option<Self> {
        let mut head: &[u8] = effect;
        let tag = head.try_get_u8().ok().filter(|tag| (WRITE..=DISCARD).contains(tag))?;
        let length = head.try_get_u8().ok()?;
        let (name, mut rest) = head.split_at_checked(length.into())?;
        let database = String::from_utf8(name.to_vec()).ok()?;
        let transaction = rest.try_get_u64().ok()?;

        let action = match tag {
            WRITE => {
                let offset = rest.try_get_u64().ok()?;
                Action::Write { offset, bytes: effect.slice_ref(std::mem::take(&mut rest)) }
            }
            COMMIT => {
                let length = rest.try_get_u64().ok()?;
                let mut samples = Vec::new();
                while !rest.is_empty() {
                    samples.push((rest.try_get_u32().ok()?, rest.try_get_u64().ok()?));
                }
                Action::Commit { length, samples }
            }
            _ => Action::Discard,
        };
        rest.is_empty().then_some(Self { database, transaction, action })
    }
}
