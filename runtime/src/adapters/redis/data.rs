//! Counters and sets in a bucket. Each member has its own key, so that concurrent callers don't overwrite each other.
//! Finding the members lists the whole bucket, which a name without a marker avoids.

use wattle_contracts::provider::{KeyValueOperation as Op, KeyValueReply, KeyValueRequest};

use super::{CommandError, keys};
use crate::adapters::error::Result;
use crate::adapters::key_value::Store;

impl Store<'_, '_> {
    pub(super) async fn increment(&mut self, key: String, step: u64) -> Result<i64> {
        let read = |reply| match reply {
            KeyValueReply::Number(sum) => Some(i64::try_from(sum)),
            KeyValueReply::Signed(sum) => Some(Ok(sum)),
            _ => None,
        };
        let sum = self.execute(Op::Increment(key, step), read).await?;
        sum.map_err(|_| CommandError::Overflow.into())
    }

    /// Deletes values and sets, and returns the number of names that had one.
    pub(super) async fn delete_names(&mut self, names: &[Vec<u8>]) -> Result<u32> {
        let mut found = 0;
        for name in names {
            let had_value = self.delete(keys::value(name)).await?;
            found += u32::from(self.delete_set(name).await? || had_value);
        }
        Ok(found)
    }

    /// The number of names that have a value or a set.
    pub(super) async fn count_names(&mut self, names: &[Vec<u8>]) -> Result<u32> {
        let mut found = 0;
        for name in names {
            let has_value = self.exists(keys::value(name)).await?;
            found += u32::from(has_value || !self.members(name).await?.is_empty());
        }
        Ok(found)
    }

    /// Returns the number of new members. A member is a counter, so only one of several concurrent callers sees it as
    /// new. The set is marked before, in case the call is interrupted, and after, in case it was deleted meanwhile.
    pub(super) async fn add_members(&mut self, set: &[u8], members: &[Vec<u8>]) -> Result<u32> {
        if members.is_empty() {
            return Ok(0);
        }
        self.mark(set).await?;
        let mut added = 0;
        for member in members {
            added += u32::from(self.increment(keys::member(set, member), 1).await? == 1);
        }
        self.mark(set).await?;
        Ok(added)
    }

    /// Returns the number of members that existed.
    pub(super) async fn remove_members(&mut self, set: &[u8], members: &[Vec<u8>]) -> Result<u32> {
        let mut removed = 0;
        for member in members {
            removed += u32::from(self.delete(keys::member(set, member)).await?);
        }
        Ok(removed)
    }

    pub(super) async fn members(&mut self, set: &[u8]) -> Result<Vec<Vec<u8>>> {
        if !self.exists(keys::marker(set)).await? {
            return Ok(Vec::new());
        }
        let prefix = keys::member(set, b"");
        let found = self.keys(&prefix).await?;
        Ok(found.into_iter().filter_map(|key| keys::unescape(key.strip_prefix(&prefix)?)).collect())
    }

    /// Returns whether the set had members. They are deleted before the marker, in case the call is interrupted, and
    /// again after it, because one that was added in between would remain without a marker.
    async fn delete_set(&mut self, set: &[u8]) -> Result<bool> {
        if !self.exists(keys::marker(set)).await? {
            return Ok(false);
        }
        let had_members = self.delete_members(set).await?;
        self.write(Op::Delete(keys::marker(set))).await?;
        self.delete_members(set).await?;
        Ok(had_members)
    }

    async fn delete_members(&mut self, set: &[u8]) -> Result<bool> {
        let found = self.keys(&keys::member(set, b"")).await?;
        for batch in found.chunks(KeyValueRequest::MAX_KEYS) {
            self.write(Op::DeleteMany(batch.to_vec())).await?;
        }
        Ok(!found.is_empty())
    }

    async fn mark(&mut self, set: &[u8]) -> Result<()> {
        if !self.exists(keys::marker(set)).await? {
            self.write(Op::Set(keys::marker(set), Vec::new())).await?;
        }
        Ok(())
    }

    /// Returns whether the key existed.
    async fn delete(&mut self, key: String) -> Result<bool> {
        let existed = self.exists(key.clone()).await?;
        if existed {
            self.write(Op::Delete(key)).await?;
        }
        Ok(existed)
    }
}
