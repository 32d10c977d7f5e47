//! The backends of `wattle:inference`.

#[cfg(feature = "onnx")]
mod onnx;
#[cfg(feature = "openai")]
mod openai;

#[cfg(any(feature = "onnx", feature = "openai"))]
use wattle_runtime::value::inference::InferenceError;

use crate::catalog::CatalogEntry;
use crate::registry::{ContractEntry, INFERENCE};

pub(crate) const ENTRY: ContractEntry = ContractEntry {
    name: INFERENCE,
    kinds: &[
        #[cfg(feature = "onnx")]
        onnx::KIND,
        #[cfg(feature = "openai")]
        openai::KIND,
    ],
    catalog: &[
        CatalogEntry::new("onnx", "model name file pooling threads truncate"),
        CatalogEntry::new("openai", "url api_key model embedding_model"),
    ],
};

/// The name that selects the provider's default model.
#[cfg(any(feature = "onnx", feature = "openai"))]
const DEFAULT: &str = "default";

/// Finds the model `name` among `models`. `default` is the first one.
#[cfg(any(feature = "onnx", feature = "openai"))]
pub(crate) fn named<'m>(models: &'m [String], name: &str) -> Result<&'m str, InferenceError> {
    let called = models.iter().find(|model| model.eq_ignore_ascii_case(name));
    let called = called.or_else(|| models.first().filter(|_| name == DEFAULT));
    called.map(String::as_str).ok_or_else(|| {
        let names: Vec<String> = models.iter().map(|model| format!("`{model}`")).collect();
        let name: String = name.chars().take(80).collect();
        let there = names.join(", ");
        InferenceError::NoSuchModel(format!("the provider has no model `{name}`; it has {there}"))
    })
}
