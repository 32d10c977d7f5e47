//! A simulated key-value store, with the semantics of a node's embedded one.

use std::collections::BTreeMap;

use wattle_contracts::provider::{
    KeyValueOperation as Op, KeyValueReply, KeyValueRequest, StoredValue, ValueChange,
};

use super::{SimulatedStore, StoreCall, StoreContext, StoreReply, StoreRequest, StoreResponse};

/// The number of keys in one page of a listing.
const PAGE: usize = KeyValueRequest::MAX_KEYS;

/// The values of one store, by bucket and key.
#[derive(Debug, Default)]
pub(super) struct SimulatedKeyValue(BTreeMap<String, BTreeMap<String, StoredValue>>);

impl SimulatedStore for SimulatedKeyValue {
    fn is_write(&self, request: &StoreRequest) -> bool {
        let StoreRequest::KeyValue(KeyValueRequest { operation, .. }) = request else {
            return false;
        };
        operation.is_write()
    }

    fn execute(&mut self, call: &StoreCall, context: &StoreContext<'_>) -> Option<StoreResponse> {
        let now_millis = u64::try_from(context.wall.as_millis()).unwrap_or(u64::MAX);
        let reply = match &call.request {
            StoreRequest::KeyValue(request) => self.handle(request.clone(), now_millis),
            _ => KeyValueReply::Failed("this is a key-value store".into()),
        };
        Some(StoreReply::KeyValue(reply).into())
    }
}

impl SimulatedKeyValue {
    /// Sets or deletes a key.
    pub(super) fn put(&mut self, (bucket, key): (&str, &str), value: Option<StoredValue>) {
        let values = self.0.entry(bucket.into()).or_default();
        match value {
            Some(value) => values.insert(key.into(), value),
            None => values.remove(key),
        };
    }

    fn handle(&mut self, request: KeyValueRequest, now_millis: u64) -> KeyValueReply {
        if let Err(why) = request.check() {
            return KeyValueReply::Failed(why.to_string());
        }
        let values = self.0.entry(request.bucket).or_default();
        if let Some(key) = request.operation.key().cloned() {
            let (reply, change) = request.operation.apply(values.get(&key).cloned(), now_millis);
            match change {
                ValueChange::Keep => {}
                ValueChange::Put(stored) => _ = values.insert(key, stored),
                ValueChange::Remove => _ = values.remove(&key),
            }
            return reply;
        }
        match request.operation {
            Op::GetMany(keys) => {
                let live =
                    |key: &String| values.get(key).filter(|stored| stored.is_live(now_millis));
                let sizes = keys.iter().filter_map(live).map(|stored| stored.value.len());
                if let Err(why) = KeyValueRequest::check_values(sizes.sum()) {
                    return KeyValueReply::Failed(why.to_string());
                }
                let one = |key: String| live(&key).map(|stored| (key, stored.value.clone()));
                return KeyValueReply::Values(keys.into_iter().map(one).collect());
            }
            Op::ListKeys(cursor) => {
                // Expired keys keep their positions, so that a cursor skips no other key.
                let skip = usize::try_from(cursor.unwrap_or(0)).unwrap_or(usize::MAX);
                let page = values.iter().skip(skip).take(PAGE);
                let live = page.filter(|(_, stored)| stored.is_live(now_millis));
                let keys = live.map(|(key, _)| key.clone()).collect();
                let next = skip.saturating_add(PAGE);
                return KeyValueReply::Keys(keys, (next < values.len()).then_some(next as u64));
            }
            Op::SetMany(pairs) => values
                .extend(pairs.into_iter().map(|(key, value)| (key, StoredValue::permanent(value)))),
            Op::DeleteMany(keys) => keys.iter().for_each(|key| _ = values.remove(key)),
            _ => {}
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
            store.handle(KeyValueRequest { bucket: bucket.into(), operation }, 0)
        };
        assert_eq!(ask("b", Op::Get("k".into())), KeyValueReply::Value(None));
        assert_eq!(ask("b", Op::Set("k".into(), b"7".to_vec())), KeyValueReply::Done);
        assert_eq!(ask("b", Op::Increment("k".into(), 3)), KeyValueReply::Number(10));
        assert_eq!(ask("b", Op::ListKeys(None)), KeyValueReply::Keys(vec!["k".into()], None));
        assert_eq!(ask("b", Op::Get("k".into())), KeyValueReply::Value(Some(b"10".to_vec())));
        assert_eq!(ask("c", Op::ListKeys(None)), KeyValueReply::Keys(Vec::new(), None));
    }

    #[test]
    fn a_key_expires_in_virtual_time() {
        let mut store = SimulatedKeyValue::default();
        let mut ask = |now_millis, operation| {
            store.handle(KeyValueRequest { bucket: "b".into(), operation }, now_millis)
        };
        ask(0, Op::SetExpiring { key: "k".into(), value: Vec::new(), ttl_millis: 10 });
        assert_eq!(ask(9, Op::ListKeys(None)), KeyValueReply::Keys(vec!["k".into()], None));
        assert_eq!(ask(10, Op::ListKeys(None)), KeyValueReply::Keys(Vec::new(), None));
        assert_eq!(ask(10, Op::GetMany(vec!["k".into()])), KeyValueReply::Values(vec![None]));
    }

    #[test]
    fn a_long_list_comes_in_pages() {
        let mut store = SimulatedKeyValue::default();
        let mut ask =
            |operation| store.handle(KeyValueRequest { bucket: "b".into(), operation }, 0);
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
