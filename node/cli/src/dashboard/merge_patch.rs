//! JSON merge patches (RFC 7396), so that only changes are sent to the dashboard.

use serde_json::{Map, Value};

/// The patch from `old` to `new`; `None` if they are equal. `new` must not contain `null`, which means deletion.
pub(super) fn difference(old: &Value, new: &Value) -> Option<Value> {
    let Value::Object(new_parts) = new else { return (old != new).then(|| new.clone()) };
    let nothing = Map::new();
    let old_parts = old.as_object().unwrap_or(&nothing);
    let removed = old_parts.keys().filter(|name| !new_parts.contains_key(*name));
    let mut patch: Map<String, Value> = removed.map(|name| (name.clone(), Value::Null)).collect();
    for (name, new_part) in new_parts {
        let change = match old_parts.get(name) {
            Some(old_part) => difference(old_part, new_part),
            None => Some(new_part.clone()),
        };
        patch.extend(change.map(|change| (name.clone(), change)));
    }
    (!patch.is_empty() || !old.is_object()).then_some(Value::Object(patch))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Applies a patch as RFC 7396 and `page/merge.js` do.
    fn merge(target: &mut Value, patch: &Value) {
        let Value::Object(parts) = patch else {
            *target = patch.clone();
            return;
        };
        if !target.is_object() {
            *target = Value::Object(Map::new());
        }
        let Value::Object(merged) = target else { return };
        for (name, part) in parts {
            match part {
                Value::Null => _ = merged.remove(name),
                part => merge(merged.entry(name).or_insert(Value::Null), part),
            }
        }
    }

    fn documents() -> impl Strategy<Value = Value> {
        let leaf = prop_oneof![
            any::<bool>().prop_map(Value::from),
            (0..4u8).prop_map(Value::from),
            prop::collection::vec(0..3u8, 0..3).prop_map(Value::from),
        ];
        leaf.prop_recursive(3, 24, 4, |inner| {
            let parts = prop::collection::btree_map("[a-c]", inner, 0..4);
            parts.prop_map(|parts| Value::Object(parts.into_iter().collect()))
        })
    }

    proptest! {
        #[test]
        fn applying_the_patch_to_the_old_document_gives_the_new_one(old in documents(), new in documents()) {
            let mut made = old.clone();
            match difference(&old, &new) {
                Some(patch) => merge(&mut made, &patch),
                None => prop_assert_eq!(&old, &new),
            }
            prop_assert_eq!(made, new);
        }
    }

    #[test]
    fn the_patch_holds_only_the_changes() {
        let old = serde_json::json!({"a": {"x": 1, "y": 2}, "b": [1], "c": 3});
        let new = serde_json::json!({"a": {"x": 1, "y": 4}, "b": [1]});
        assert_eq!(difference(&old, &new), Some(serde_json::json!({"a": {"y": 4}, "c": null})));
        assert_eq!(difference(&new, &new), None);
    }
}
