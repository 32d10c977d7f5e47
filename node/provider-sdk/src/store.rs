//! The trait of a key-value provider.

use std::time::Duration;

use crate::Error;
use crate::protocol::{self, Answer, Request};
use crate::serve::{ContractHandler, HandlerOutput, unknown};

/// A page of a bucket's keys, with the cursor of the next page.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Page {
    /// The keys, at most 1,000.
    pub keys: Vec<String>,
    /// The cursor of the next page; `None` after the last. It must stay valid when keys are
    /// deleted, because callers delete page by page.
    pub cursor: Option<u64>,
}

/// A page of the keys of all buckets, each with its bucket, and the cursor of the next page.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct KeysOfAll {
    /// The keys, at most 1,000.
    pub keys: Vec<(String, String)>,
    /// The cursor of the next page; `None` after the last.
    pub next: Option<String>,
}

/// A key-value store with the semantics of `wasi:keyvalue`. Methods are called from several
/// threads. An error is a message for the calling component.
pub trait KeyValue: Send + Sync {
    /// The value, if there is one.
    fn get(&self, bucket: &str, key: &str) -> Result<Option<Vec<u8>>, String>;

    /// Sets a value, replacing any existing one.
    fn set(&self, bucket: &str, key: &str, value: &[u8]) -> Result<(), String>;

    /// Deletes a key. A missing key is not an error.
    fn delete(&self, bucket: &str, key: &str) -> Result<(), String>;

    /// Atomically adds `delta` to the value, a number in decimal digits. A missing value counts as 0.
    fn increment(&self, bucket: &str, key: &str, delta: u64) -> Result<u64, String>;

    /// Lists a page of a bucket's keys, from the start or from `cursor`.
    fn list_keys(&self, bucket: &str, cursor: Option<u64>) -> Result<Page, String>;

    /// Lists a page of the keys of all buckets, from the start or from `next`. Operators use this to copy stores.
    fn all_keys(&self, next: Option<&str>) -> Result<KeysOfAll, String>;

    /// Whether a key exists.
    fn exists(&self, bucket: &str, key: &str) -> Result<bool, String> {
        Ok(self.get(bucket, key)?.is_some())
    }

    /// The values of several keys, in their order.
    fn get_many(&self, bucket: &str, keys: &[String]) -> Result<Vec<Option<Vec<u8>>>, String> {
        keys.iter().map(|key| self.get(bucket, key)).collect()
    }

    /// Sets several values. If one fails, others may have been set.
    fn set_many(&self, bucket: &str, pairs: &[(String, Vec<u8>)]) -> Result<(), String> {
        pairs.iter().try_for_each(|(key, value)| self.set(bucket, key, value))
    }

    /// Deletes several keys. If one fails, others may have been deleted.
    fn delete_many(&self, bucket: &str, keys: &[String]) -> Result<(), String> {
        keys.iter().try_for_each(|key| self.delete(bucket, key))
    }

    /// Like [`KeyValue::increment`], for counters from `i64::MIN` to `u64::MAX`. It keeps the key's expiry. The default
    /// refuses a negative `delta`.
    fn increment_signed(&self, bucket: &str, key: &str, delta: i128) -> Result<i128, String> {
        let delta = u64::try_from(delta).map_err(|_| unsupported("negative increments"))?;
        self.increment(bucket, key, delta).map(i128::from)
    }

    /// Atomically sets `value` if the key has the `expected` value, and keeps its expiry. Returns the value that the key had.
    /// The default refuses.
    fn compare_and_swap(
        &self,
        _bucket: &str,
        _key: &str,
        _expected: Option<&[u8]>,
        _value: &[u8],
    ) -> Result<Option<Vec<u8>>, String> {
        Err(unsupported("compare-and-swap"))
    }

    /// Sets a value that expires. A store that implements this also implements the next two methods, treats an expired key
    /// as missing in all methods, and makes a key permanent in [`KeyValue::set`]. The default refuses.
    fn set_expiring(
        &self,
        _bucket: &str,
        _key: &str,
        _value: &[u8],
        _ttl: Duration,
    ) -> Result<(), String> {
        Err(unsupported("expiry"))
    }

    /// Replaces the time to live of a key, or makes it permanent. Returns whether it exists. The default refuses.
    fn expire(&self, _bucket: &str, _key: &str, _ttl: Option<Duration>) -> Result<bool, String> {
        Err(unsupported("expiry"))
    }

    /// The time until a key expires: `None` if it is missing, and `Some(None)` if it is permanent.
    fn time_to_live(&self, bucket: &str, key: &str) -> Result<Option<Option<Duration>>, String> {
        Ok(self.exists(bucket, key)?.then_some(None))
    }

    /// Checks the provider's health; an error is shown to operators. Called every few seconds, and
    /// must return at once.
    fn health(&self) -> Result<(), String> {
        Ok(())
    }
}

fn unsupported(what: &str) -> String {
    format!("this provider does not support {what}")
}

pub(crate) struct Served<S>(pub(crate) S);

impl<S: KeyValue> ContractHandler for Served<S> {
    fn perform(&self, request: Request, data: &[u8]) -> Result<HandlerOutput, Error> {
        Ok(perform(&self.0, request, data)?)
    }

    fn health(&self) -> Result<(), String> {
        self.0.health()
    }
}

fn perform(store: &impl KeyValue, request: Request, data: &[u8]) -> Result<HandlerOutput, String> {
    let done = |()| (Answer::default(), Vec::new());
    let with = |answer: Answer| (answer, Vec::new());
    let with_values = |values: Vec<Option<Vec<u8>>>| {
        let sizes = values.iter().map(|value| value.as_ref().map(Vec::len)).collect();
        (Answer { sizes: Some(sizes), ..Answer::default() }, values)
    };
    let with_sum = |sum: i128| {
        let (number, signed) =
            (u64::try_from(sum).ok(), i64::try_from(sum).ok().filter(|sum| *sum < 0));
        with(Answer { number, signed, ..Answer::default() })
    };
    match request {
        Request::Get { bucket, key } => {
            store.get(&bucket, &key).map(|value| with_values(vec![value]))
        }
        Request::Set { bucket, key } => store.set(&bucket, &key, data).map(done),
        Request::Delete { bucket, key } => store.delete(&bucket, &key).map(done),
        Request::Exists { bucket, key } => {
            let exists = Some(store.exists(&bucket, &key)?);
            Ok(with(Answer { exists, ..Answer::default() }))
        }
        Request::ListKeys { bucket, cursor } => {
            let page = store.list_keys(&bucket, cursor)?;
            let (keys, cursor) = (Some(page.keys), page.cursor);
            Ok(with(Answer { keys, cursor, ..Answer::default() }))
        }
        Request::Increment { bucket, key, delta } => {
            store.increment_signed(&bucket, &key, i128::from(delta)).map(with_sum)
        }
        Request::Decrement { bucket, key, delta } => {
            store.increment_signed(&bucket, &key, -i128::from(delta)).map(with_sum)
        }
        Request::Swap { bucket, key, expected } => {
            let (old, value) = data
                .split_at_checked(expected.unwrap_or(0))
                .ok_or("the data is shorter than its declared sizes")?;
            store
                .compare_and_swap(&bucket, &key, expected.map(|_| old), value)
                .map(|found| with_values(vec![found]))
        }
        Request::SetExpiring { bucket, key, ttl } => {
            store.set_expiring(&bucket, &key, data, Duration::from_millis(ttl)).map(done)
        }
        Request::Expire { bucket, key, ttl } => {
            let exists = Some(store.expire(&bucket, &key, ttl.map(Duration::from_millis))?);
            Ok(with(Answer { exists, ..Answer::default() }))
        }
        Request::TimeToLive { bucket, key } => {
            let ttl = store.time_to_live(&bucket, &key)?;
            let number =
                ttl.flatten().map(|ttl| u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX));
            Ok(with(Answer { exists: Some(ttl.is_some()), number, ..Answer::default() }))
        }
        Request::GetMany { bucket, keys } => store.get_many(&bucket, &keys).map(with_values),
        Request::SetMany { bucket, keys, sizes } => {
            let sizes: Vec<Option<usize>> = sizes.into_iter().map(Some).collect();
            let values = protocol::values(data, &sizes).map_err(|error| error.to_string())?;
            let pairs: Vec<_> = keys.into_iter().zip(values.into_iter().flatten()).collect();
            store.set_many(&bucket, &pairs).map(done)
        }
        Request::DeleteMany { bucket, keys } => store.delete_many(&bucket, &keys).map(done),
        Request::AllKeys { from } => {
            let page = store.all_keys(from.as_deref())?;
            let (pairs, next) = (Some(page.keys), page.next);
            Ok(with(Answer { pairs, next, ..Answer::default() }))
        }
        _ => Err(unknown().why),
    }
}
