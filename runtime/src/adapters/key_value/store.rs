//! The operations on a bucket that Spin's stores and Redis connections share.

use std::collections::BTreeSet;

use wattle_contracts::provider::{KeyValueOperation as Op, KeyValueReply};

use super::Handle;
use crate::adapters::caller::Caller;
use crate::adapters::error::Result;
use crate::host::keyvalue::{Bucket, done};
use crate::host_services::KeyValueError;
use crate::state::State;

/// An open bucket, during one function.
pub(in crate::adapters) struct Store<'a, 's> {
    pub(in crate::adapters) caller: &'a mut Caller<'s>,
    bucket: Bucket,
}

impl<'a, 's> Store<'a, 's> {
    pub(in crate::adapters) async fn open(
        caller: &'a mut Caller<'s>,
        name: String,
    ) -> Result<Handle> {
        let (context, actor) = caller.outbound().await?;
        match Bucket::open(&actor, &context, name).await {
            // The component has no link. Spin reports a store that is not granted as denied.
            Err(KeyValueError::NoSuchStore) => Err(KeyValueError::AccessDenied.into()),
            opened => caller.push(opened?),
        }
    }

    pub(in crate::adapters) fn of(caller: &'a mut Caller<'s>, handle: &Handle) -> Result<Self> {
        let bucket = caller.with(|state| state.table().get(handle).cloned())??;
        Ok(Self { caller, bucket })
    }

    /// Executes an operation. `read` extracts the result from a reply of the expected kind.
    pub(in crate::adapters) async fn execute<T>(
        &mut self,
        operation: Op,
        read: fn(KeyValueReply) -> Option<T>,
    ) -> Result<T> {
        let context = self.caller.with(State::outbound)??.pass().await?;
        Ok(self.bucket.execute(&context, operation, read).await?)
    }

    /// Executes an operation without a result.
    pub(in crate::adapters) async fn write(&mut self, operation: Op) -> Result<()> {
        self.execute(operation, done).await
    }

    pub(in crate::adapters) async fn get(&mut self, key: String) -> Result<Option<Vec<u8>>> {
        let read = |reply| match reply {
            KeyValueReply::Value(value) => Some(value),
            _ => None,
        };
        self.execute(Op::Get(key), read).await
    }

    pub(in crate::adapters) async fn exists(&mut self, key: String) -> Result<bool> {
        let read = |reply| match reply {
            KeyValueReply::Exists(exists) => Some(exists),
            _ => None,
        };
        self.execute(Op::Exists(key), read).await
    }

    /// All keys that start with `prefix`. Each appears once, although a store may list it on several pages.
    pub(in crate::adapters) async fn keys(&mut self, prefix: &str) -> Result<Vec<String>> {
        let read = |reply| match reply {
            KeyValueReply::Keys(keys, cursor) => Some((keys, cursor)),
            _ => None,
        };
        let (mut keys, mut cursor) = (BTreeSet::new(), None);
        loop {
            let (mut page, next) = self.execute(Op::ListKeys(cursor), read).await?;
            page.retain(|key| key.starts_with(prefix));
            self.caller.hold(page.iter().map(|key| size_of::<String>() + key.len()).sum())?;
            keys.extend(page);
            cursor = next;
            if cursor.is_none() {
                return Ok(keys.into_iter().collect());
            }
        }
    }
}
