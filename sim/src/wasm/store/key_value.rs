//! A simulated key-value store, with the semantics of a node's embedded one.

use std::collections::BTreeMap;

use wattle_contracts::provider::{KeyValueOperation as Op, KeyValueReply, KeyValueRequest};

use super::{SimulatedStore, StoreCall, StoreContext, StoreReply, StoreRequest, StoreResponse};

/// The number of keys in one page of a listing.
const PAGE: usize = KeyValueRequest::MAX_KEYS;

/// The values of one store, by bucket and key.
#[derive(Debug, Default)]
pub(super) struct SimulatedKeyValue(BTreeMap<String, BTreeMap<String, Vec<u8>>>);

impl SimulatedStore for SimulatedKeyValue {
    fn is_write(&self, request: &StoreRequest) -> bool {
        let StoreRequest::KeyValue(KeyValueRequest { operation, .. }) = request else {
            return false;
        };
        matches!(
            operation,
            Op::Set(..) | Op::SetMany(_) | Op::Delete(_) | Op::DeleteMany(_) | Op::Increment(..)
        )
    }

    fn execute(&mut self, call: &StoreCall, _: &StoreContext<'_>) -> Option<StoreResponse> {
        let reply = match &call.request {
            StoreRequest::KeyValue(request) => self.handle(request.clone()),
            _ => KeyValueReply::Failed("this is a key-value store".into()),
        };
        Some(StoreReply::KeyValue(reply).into())
    }
}

impl SimulatedKeyValue {
    fn handle(&mut self, request: KeyValueRequest) -> KeyValueReply {
        if let Err(why) = request.check() {
            return KeyValueReply::Failed(why.to_string());
        }
        let values = self.0.entry(request.bucket).or_default();
        match request.operation {
            Op::Open => {}
            Op::Get(key) => return KeyValueReply::Value(values.get(&key).cloned()),
            Op::Exists(key) => return KeyValueReply::Exists(values.contains_key(&key)),
            Op::GetMany(keys) => {
                let sizes = keys.iter().filter_map(|key| values.get(key).map(Vec::len));
                if let Err(why) = KeyValueRequest::check_values(sizes.sum()) {
                    return KeyValueReply::Failed(why.to_string());
                }
                let one = |key: String| values.get(&key).cloned().map(|value| (key, value));
                return KeyValueReply::Values(keys.into_iter().map(one).collect());
            }
            Op::ListKeys(cursor) => {
                let skip = usize::try_from(cursor.unwrap_or(0)).unwrap_or(usize::MAX);
                let keys = values.keys().skip(skip).take(PAGE).cloned().collect();
                let next = skip.saturating_add(PAGE);
                return KeyValueReply::Keys(keys, (next < values.len()).then_some(next as u64));
            }
            Op::Set(key, value) => _ = values.insert(key, value),
            Op::SetMany(pairs) => values.extend(pairs),
            Op::Delete(key) => _ = values.remove(&key),
            Op::DeleteMany(keys) => keys.iter().for_each(|key| _ = values.remove(key)),
            Op::Increment(key, delta) => {
                let old = match values.get(&key) {
                    None => Some(0),
                    Some(value) => str::from_utf8(value).ok().and_then(|text| text.parse().ok()),
                };
                let Some(sum) = old.and_then(|old: u64| old.checked_add(delta)) else {
                    return KeyValueReply::Failed(format!(
                        "the value of `{key}` is not a number that can be incremented"
                    ));
                };
                values.insert(key, sum.to_string().into_bytes());
                return KeyValueReply::Number(sum);
            }
        }
        KeyValueReply::Done
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_store_follows_the_contract_and_keeps_buckets_apart() {
        let mut store = SimulatedKeyValue::default();
        let mut ask = |bucket: &str, operation| {
            store.handle(KeyValueRequest { bucket: bucket.into(), operation })
        };
        assert_eq!(ask("b", Op::Get("k".into())), KeyValueReply::Value(None));
        assert_eq!(ask("b", Op::Set("k".into(), b"7".to_vec())), KeyValueReply::Done);
        assert_eq!(ask("b", Op::Increment("k".into(), 3)), KeyValueReply::Number(10));
        assert_eq!(ask("b", Op::ListKeys(None)), KeyValueReply::Keys(vec!["k".into()], None));
        assert_eq!(ask("b", Op::Get("k".into())), KeyValueReply::Value(Some(b"10".to_vec())));
        assert_eq!(ask("c", Op::ListKeys(None)), KeyValueReply::Keys(Vec::new(), None));
    }

    #[test]
    fn a_long_list_comes_in_pages() {
        let mut store = SimulatedKeyValue::default();
        let mut ask = |operation| store.handle(KeyValueRequest { bucket: "b".into(), operation });
        for numbers in [0..1000, 1000..1500] {
            let pairs = numbers.map(|n| (format!("{n:04}"), Vec::new())).collect();
            assert_eq!(ask(Op::SetMany(pairs)), KeyValueReply::Done);
        }
        let keys = (0..1001).map(|n| n.to_string()).collect();
        let refused = ask(Op::GetMany(keys));
        assert!(matches!(&refused, KeyValueReply::Failed(why) if why.contains("1001 keys")));
        let KeyValueReply::Keys(first, Some(1000)) = ask(Op::ListKeys(None)) else { panic!() };
        let KeyValueReply::Keys(rest, None) = ask(Op::ListKeys(Some(1000))) else { panic!() };
        assert_eq!((first.len(), rest.len(), rest.first().unwrap().as_str()), (1000, 500, "1000"));
    }
}
