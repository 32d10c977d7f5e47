//! The operations in which a component that exports `wasi:keyvalue@0.2.0-draft2` differs from one of the first draft.

use wasmtime::component::{ComponentType, Lift, ResourceAny};
use wattle_contracts::provider::{Counter, KeyValueOperation as Op, KeyValueReply};

use super::{ATOMICS, Answer, Error, Guest};

/// `store.key-response`.
#[derive(ComponentType, Lift)]
#[component(record)]
struct KeyResponse {
    keys: Vec<String>,
    cursor: Option<String>,
}

/// `atomics.cas-error`.
#[derive(ComponentType, Lift)]
#[component(variant)]
enum CasError {
    #[component(name = "store-error")]
    StoreError(Error),
    #[component(name = "cas-failed")]
    CasFailed(ResourceAny),
}

/// An entry of the result of `batch.get-many`.
type Found = (String, Option<Vec<u8>>);

impl Guest<'_> {
    /// Executes `operation` on an open bucket.
    pub(super) async fn operate_draft2(
        &mut self,
        bucket: ResourceAny,
        operation: Op,
    ) -> Answer<KeyValueReply> {
        match operation {
            Op::ListKeys(cursor) => {
                let page = self.call((bucket, cursor.map(|cursor| cursor.to_string()))).await?;
                Ok(page.and_then(keys))
            }
            Op::Increment(key, delta) => self.add(bucket, key, i128::from(delta)).await,
            Op::Decrement(key, delta) => self.add(bucket, key, -i128::from(delta)).await,
            Op::Swap { key, expected, value } => self.swap(bucket, key, expected, value).await,
            Op::GetMany(keys) => {
                let found: Result<Vec<Found>, Error> = self.call((bucket, keys)).await?;
                let pair = |(key, value): Found| Some((key, value?));
                Ok(found.map(|found| KeyValueReply::Values(found.into_iter().map(pair).collect())))
            }
            operation => self.operate(bucket, operation).await,
        }
    }

    async fn add(
        &mut self,
        bucket: ResourceAny,
        key: String,
        delta: i128,
    ) -> Answer<KeyValueReply> {
        let Ok(delta) = i64::try_from(delta) else {
            return Ok(Err(Error::Other(format!(
                "`{key}` would overflow a signed 64-bit integer"
            ))));
        };
        let sum: Result<i64, Error> = self.call((bucket, key, delta)).await?;
        Ok(sum.map(|sum| Counter::from(sum).into()))
    }

    /// The call's deadline bounds the retries.
    async fn swap(
        &mut self,
        bucket: ResourceAny,
        key: String,
        expected: Option<Vec<u8>>,
        value: Vec<u8>,
    ) -> Answer<KeyValueReply> {
        let begun: Result<ResourceAny, Error> =
            self.session.call((&ATOMICS, "[static]cas.new"), (bucket, key)).await?;
        let mut cas = match begun {
            Ok(cas) => cas,
            Err(error) => return Ok(Err(error)),
        };
        loop {
            let current: Result<Option<Vec<u8>>, Error> =
                self.session.call((&ATOMICS, "[method]cas.current"), (cas,)).await?;
            if !current.as_ref().is_ok_and(|current| *current == expected) {
                self.session.release(cas).await?;
                return Ok(current.map(KeyValueReply::Mismatch));
            }
            let swapped: Result<(), CasError> =
                self.session.call(self.function, (cas, value.clone())).await?;
            match swapped {
                Ok(()) => return Ok(Ok(KeyValueReply::Done)),
                Err(CasError::StoreError(error)) => return Ok(Err(error)),
                Err(CasError::CasFailed(next)) => cas = next,
            }
        }
    }
}

/// Converts a page. Between nodes, a cursor is a number.
fn keys(KeyResponse { keys, cursor }: KeyResponse) -> Result<KeyValueReply, Error> {
    let number = |text: String| {
        let number = text.parse::<u64>().ok().filter(|number| number.to_string() == text);
        let why = "the store's component must return cursors that are decimal numbers of 64 bits";
        number.ok_or_else(|| Error::Other(why.into()))
    };
    Ok(KeyValueReply::Keys(keys, cursor.map(number).transpose()?))
}
