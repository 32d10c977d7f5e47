//! Resumes an interrupted move. The store may have changed meanwhile, so the receiver keeps only those parts of its
//! earlier copy whose digests equal the sender's.

use anyhow::Result;
use serde::{Deserialize, Serialize};
use wattle_contracts::id::Digest;

use super::KeyValueTables;
use super::guard::KeyOf;
use super::handoff::{Handoff, Sender};
use super::transfer::Row;
use crate::state::FileProbe;

/// Maximum number of rows that are deleted at once.
const MAX_DELETIONS: usize = 8192;

/// The sender's rows after those of the previous range.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowRange {
    /// The last key; `None` for the empty range after the last row of the store.
    last: Option<KeyOf>,
    digest: Digest,
}

impl RowRange {
    /// The range of these consecutive rows.
    pub fn of(rows: &[Row]) -> Self {
        Self { last: rows.last().map(Row::name), digest: rows.iter().fold(Digest::of(&[]), chain) }
    }
}

impl Row {
    /// Its bucket and key.
    pub fn name(&self) -> KeyOf {
        (self.bucket.clone(), self.key.clone())
    }
}

/// The digest of some rows and then `row`.
fn chain(before: Digest, row: &Row) -> Digest {
    let deadline = row.expires_at_millis.map(u64::to_le_bytes);
    let deadline = deadline.as_ref().map_or(&[][..], |bytes| bytes.as_slice());
    let value = row.value.as_deref().unwrap_or_default();
    let mut bytes = before.as_bytes().to_vec();
    for field in [row.bucket.as_bytes(), row.key.as_bytes(), deadline, value] {
        bytes.extend_from_slice(&(field.len() as u64).to_le_bytes());
        bytes.extend_from_slice(field);
    }
    Digest::of(&bytes)
}

impl KeyValueTables {
    /// Marks the incomplete copy of `store` as worth keeping if its move is interrupted.
    pub async fn keep_copy(&self, store: &str, from: Sender) -> Result<()> {
        self.change_files(store, from, |files, store| Ok(files.keep_arriving(store)?)).await
    }

    /// Whether `store` has an incomplete copy that is kept for another attempt.
    pub fn keeps_copy(&self, store: &str) -> bool {
        matches!(self.handoff(store), Ok(Some(Handoff::Receiving { .. })))
            && self.files_of(store).is_some_and(|(files, store)| files.keeps_arriving(&store))
    }

    /// Passes a kept copy on to the attempt `from`, which must then compare all of it. Returns false if there is none.
    pub async fn resume(&self, store: &str, from: Sender, is_home: bool) -> Result<bool> {
        self.database.losses().get().check(store)?;
        let one = self.copies.lock().await;
        if !self.keeps_copy(store) {
            return Ok(false);
        }
        let begin =
            move |this: Option<&Handoff>, _| Handoff::begin(this, true, is_home, from).map(Some);
        self.change_handoff(store, begin).await?;
        drop(one);
        self.change_files(store, from, |files, store| Ok(files.set_arriving_aside(store)?)).await?;
        Ok(true)
    }

    /// Keeps the pieces of the earlier copy's files that match `probes`. Returns for each whether it does.
    pub async fn keep_files(
        &self,
        store: &str,
        from: Sender,
        probes: Vec<FileProbe>,
    ) -> Result<Vec<bool>> {
        self.change_files(store, from, move |files, store| files.keep_matching(store, probes)).await
    }

    /// Deletes the rows of those `ranges`, which follow the key `after`, in which the copy differs. Returns for each
    /// whether it is equal.
    pub async fn keep_rows(
        &self,
        store: &str,
        from: Sender,
        after: Option<KeyOf>,
        ranges: Vec<RowRange>,
    ) -> Result<Vec<bool>> {
        Handoff::takes(self.handoff(store)?.as_ref(), from)?;
        let (mut kept, mut stale, mut after) = (Vec::new(), Vec::new(), after);
        let (mut rows, mut is_at_end) = (Vec::<Row>::new().into_iter().peekable(), false);
        for RowRange { last, digest } in ranges {
            let (mut own, mut first) = (Digest::of(&[]), stale.len());
            let mut is_whole = true;
            loop {
                if rows.peek().is_none() && !is_at_end {
                    let part = self.rows_after(store, after.take()).await?;
                    (after, is_at_end) = (part.last().map(Row::name), part.is_empty());
                    rows = part.into_iter().peekable();
                }
                let is_inside = |row: &Row| {
                    last.as_ref()
                        .is_none_or(|(bucket, key)| (&row.bucket, &row.key) <= (bucket, key))
                };
                let Some(row) = rows.next_if(is_inside) else { break };
                own = chain(own, &row);
                stale.push(Row { value: None, expires_at_millis: None, ..row });
                if stale.len() > MAX_DELETIONS {
                    self.receive_rows(store, from, std::mem::take(&mut stale)).await?;
                    (first, is_whole) = (0, false);
                }
            }
            let is_equal = is_whole && own == digest;
            if is_equal {
                stale.truncate(first);
            }
            kept.push(is_equal);
        }
        self.receive_rows(store, from, stale).await?;
        Ok(kept)
    }
}

#[cfg(test)]
mod tests;
