//! Reads the YAML documents of wasmCloud.

use std::collections::BTreeMap;
use std::fmt::Display;

use serde::de::DeserializeOwned;
use serde_json::Value;
use wattle_contracts::id::LocalName;
use wattle_contracts::manifest::{ManifestError, Text};

use super::{Draft, ImportError};

pub(super) type Map = BTreeMap<String, Value>;

/// The documents of a file. Values such as `NO` and `007` stay text.
pub(super) fn documents(at: Text<'_>) -> Result<Vec<Value>, ManifestError> {
    let options = serde_saphyr::options! {
        strict_booleans: true,
        leading_zero_numbers_as_strings: true,
        allow_numeric_underscores: false,
    };
    let documents = serde_saphyr::from_multiple_with_options(at.text, options);
    let mut documents: Vec<Value> = documents.map_err(|error| {
        let place = error.location().map_or(0, |location| location.span().offset() as usize);
        at.error(place..place, error.without_snippet().to_string())
    })?;
    documents.iter_mut().for_each(remove_nulls);
    Ok(documents)
}

/// Deserializes the part of a document that is called `what` in errors.
pub(super) fn shaped<T: DeserializeOwned>(
    value: &Value,
    what: impl Display,
) -> Result<T, ImportError> {
    T::deserialize(value).map_err(|why| ImportError::Unreadable(what.to_string(), why.to_string()))
}

/// Configuration values as text.
pub(super) fn texts(
    draft: &mut Draft,
    about: &LocalName,
    values: &Map,
) -> BTreeMap<String, String> {
    for (key, value) in values.iter().filter(|(_, value)| value.is_f64()) {
        draft.note(
            about,
            format!("`{key}` is read as the number {value}: quote it to keep its spelling"),
        );
    }
    let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    values.iter().map(|(name, value)| (name.clone(), text(value))).collect()
}

/// Treats keys without a value as absent, such as a section that has only comments.
fn remove_nulls(value: &mut Value) {
    match value {
        Value::Object(map) => {
            map.retain(|_, value| !value.is_null());
            map.values_mut().for_each(remove_nulls);
        }
        Value::Array(all) => all.iter_mut().for_each(remove_nulls),
        _ => {}
    }
}
