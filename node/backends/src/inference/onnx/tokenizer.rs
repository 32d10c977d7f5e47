//! Tokenizes texts as `tokenizer.json` describes, with the library that defines that format.

use std::panic::{AssertUnwindSafe, catch_unwind};

use serde_json::{Value, json};
use tokenizers::{PostProcessor, Tokenizer, TruncationDirection};
use wattle_node_providers::error::BackendError;
use wattle_runtime::value::inference::InferenceError;

/// Maximum length of the part of a text that is tokenized, in bytes. The library needs up to several hundred times as
/// much memory.
const MAX_TEXT_BYTES: usize = 256 << 10;

/// Maximum factor by which the normalizer or the pre-tokenizer may lengthen a text.
const MAX_GROWTH: usize = 16;

/// Maximum length of a SentencePiece token, in bytes. The library recurses once for each byte.
const MAX_PIECE_BYTES: usize = 1024;

pub(super) struct TextTokenizer {
    tokenizer: Tokenizer,
    /// The model's maximum number of tokens per text, including the special tokens.
    most: usize,
    /// Whether longer texts are truncated.
    truncate: bool,
}

impl TextTokenizer {
    /// Creates a tokenizer from the content of a `tokenizer.json`.
    pub(super) fn new(text: &str, most: usize, truncate: bool) -> Result<Self, BackendError> {
        let tokenizer = guarded(|| {
            let mut file: Value = serde_json::from_str(text)?;
            check_bounds(&file)?;
            prepare(&mut file);
            let tokenizer: Tokenizer = file.to_string().parse()?;
            // The library finds a faulty template only when it applies it.
            tokenizer.encode_fast("", true)?;
            Ok(tokenizer)
        });
        let tokenizer = tokenizer.map_err(|error| {
            let why = format!("it is not a valid tokenizer ({error}): export the model again");
            BackendError::Unsupported(why.into())
        })?;
        Ok(Self { tokenizer, most, truncate })
    }

    /// Tokenizes a text, and adds the special tokens. `place` is its index in the request, from 0.
    pub(super) fn tokens(&self, place: usize, text: &str) -> Result<Vec<i32>, InferenceError> {
        let failed = |error| InferenceError::Failed(format!("text {}: {error}", place + 1));
        let check = |count: usize, unit: &str, limit: usize| {
            if count <= limit || self.truncate {
                return Ok(());
            }
            Err(InferenceError::TooLarge(format!(
                "text {} has {count} {unit}, but the model reads at most {limit}: pass it in \
                 parts, or set `truncate`",
                place + 1
            )))
        };
        check(text.len(), "bytes", MAX_TEXT_BYTES)?;
        let (text, _) = text.split_at(text.floor_char_boundary(MAX_TEXT_BYTES));
        let mut own = guarded(|| self.tokenizer.encode_fast(text, false)).map_err(failed)?;

        let special = self.tokenizer.get_post_processor().map_or(0, |one| one.added_tokens(false));
        let room = self.most.saturating_sub(special);
        check(own.len(), "tokens", room)?;
        let all = guarded(|| {
            own.truncate(room, 0, TruncationDirection::Right);
            own.take_overflowing();
            let all = self.tokenizer.post_process(own, None, true)?;
            if all.len() > self.most {
                return Err("the tokenizer's template exceeds the model's length".into());
            }
            let out_of_range = |id| format!("the tokenizer's id {id} is out of range").into();
            all.get_ids()
                .iter()
                .map(|id| i32::try_from(*id).map_err(|_| out_of_range(id)))
                .collect()
        });
        all.map_err(failed)
    }
}

/// Turns a panic into an error: the library panics on some malformed files.
fn guarded<T>(work: impl FnOnce() -> tokenizers::Result<T>) -> tokenizers::Result<T> {
    catch_unwind(AssertUnwindSafe(work))
        .unwrap_or_else(|_| Err("the tokenizer failed, and the node's log has the reason".into()))
}

/// Refuses what would exhaust the memory or the stack, which ends the process.
fn check_bounds(file: &Value) -> tokenizers::Result<()> {
    for part in ["normalizer", "pre_tokenizer"] {
        if file.get(part).map_or(1, growth) > MAX_GROWTH {
            return Err(format!("its {part} lengthens texts more than {MAX_GROWTH} times").into());
        }
    }
    let pieces = file.pointer("/model/vocab").and_then(Value::as_array).into_iter().flatten();
    if pieces.filter_map(|piece| piece.get(0)?.as_str()).any(|text| text.len() > MAX_PIECE_BYTES) {
        return Err(format!("one of its tokens has more than {MAX_PIECE_BYTES} bytes").into());
    }
    Ok(())
}

/// The factor by which a normalizer or a pre-tokenizer can multiply the characters of a text.
fn growth(part: &Value) -> usize {
    let length = |name| part.get(name).and_then(Value::as_str).map_or(0, |to| to.chars().count());
    let own = match part.get("type").and_then(Value::as_str) {
        // Each byte becomes a character.
        Some("ByteLevel") => 4,
        // A prefix is added to each piece between two added tokens, which may be one character.
        _ => length("content").max(1 + length("prepend")),
    };
    let steps = ["normalizers", "pretokenizers"].map(|name| part.get(name)?.as_array());
    steps.into_iter().flatten().flatten().map(growth).fold(own, usize::saturating_mul)
}

/// Removes the parts that don't apply, and adds the fields that handwritten files omit and the library requires.
fn prepare(file: &mut Value) {
    let Some(parts) = file.as_object_mut() else { return };
    // The model's own limit applies, and texts are padded for each batch.
    parts.retain(|name, _| !matches!(name.as_str(), "truncation" | "padding" | "decoder"));
    for part in parts.values_mut().filter_map(Value::as_object_mut) {
        let defaults = match part.get("type").and_then(Value::as_str) {
            Some("BertNormalizer") => json!({ "clean_text": true, "handle_chinese_chars": true }),
            Some("WordPiece") => json!({
                "unk_token": "[UNK]",
                "continuing_subword_prefix": "##",
                "max_input_chars_per_word": 100,
            }),
            _ => continue,
        };
        for (name, value) in defaults.as_object().into_iter().flatten() {
            part.entry(name).or_insert_with(|| value.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefixes_and_byte_level_steps_count_as_growth() {
        let accepts = |part: &str, list: &str, steps: Vec<Value>| {
            check_bounds(&json!({ part: { "type": "Sequence", list: steps } })).is_ok()
        };
        let prefix = |text: &str| json!({ "type": "Prepend", "prepend": text });
        let spaces = json!({ "type": "Replace", "pattern": { "String": " " }, "content": "▁" });
        let bytes = json!({ "type": "ByteLevel" });
        assert!(accepts("normalizer", "normalizers", vec![prefix("▁"), spaces]));
        assert!(!accepts("normalizer", "normalizers", vec![prefix(&"a".repeat(16))]));
        for (part, list) in [("normalizer", "normalizers"), ("pre_tokenizer", "pretokenizers")] {
            assert!(accepts(part, list, vec![bytes.clone()]));
            assert!(!accepts(part, list, vec![bytes.clone(); 3]));
        }
    }
}
