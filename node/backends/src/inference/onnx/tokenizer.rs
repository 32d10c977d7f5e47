//! Tokenizes texts as `tokenizer.json` describes, including the special tokens around a text.

use rten_text::Tokenizer;
use serde_json::{Map, Value, json};
use wattle_node_providers::error::BackendError;
use wattle_runtime::value::inference::InferenceError;

/// The tokens that the library puts around a text for WordPiece models, regardless of the model's own special tokens.
const AROUND_WORD_PIECES: [&str; 2] = ["[CLS]", "[SEP]"];

pub(super) struct TextTokenizer {
    tokenizer: Tokenizer,
    is_word_piece: bool,
    /// The special tokens before and after each text.
    before: Vec<i32>,
    after: Vec<i32>,
    /// The model's maximum number of tokens per text, including the special tokens.
    most: usize,
    /// Whether longer texts are truncated.
    truncate: bool,
}

impl TextTokenizer {
    /// Creates a tokenizer from the content of a `tokenizer.json`.
    pub(super) fn new(text: &str, most: usize, truncate: bool) -> Result<Self, BackendError> {
        let mut file: Value =
            serde_json::from_str(text).map_err(|error| BackendError::Unsupported(error.into()))?;
        let (before, after) = around(file.get("post_processor").unwrap_or(&Value::Null));
        let is_word_piece = complete(&mut file);
        let tokenizer = Tokenizer::from_json(&file.to_string()).map_err(|error| {
            BackendError::Unsupported(
                format!(
                    "this backend can't read this kind of tokenizer ({error}): use a model with \
                     WordPiece or BPE"
                )
                .into(),
            )
        })?;
        Ok(Self { tokenizer, is_word_piece, before, after, most, truncate })
    }

    /// Tokenizes a text. `place` is its index in the request, from 0.
    pub(super) fn tokens(&self, place: usize, text: &str) -> Result<Vec<i32>, InferenceError> {
        let failed = |error| InferenceError::Failed(format!("text {}: {error}", place + 1));
        let encoded =
            self.tokenizer.encode(text, None).map_err(|error| failed(error.to_string()))?;
        let all = encoded.token_ids();
        let own = if self.is_word_piece { AROUND_WORD_PIECES.len() / 2 } else { 0 };
        let own = all.get(own..all.len().saturating_sub(own)).unwrap_or_default();
        let room = self.most.saturating_sub(self.before.len() + self.after.len());
        if own.len() > room && !self.truncate {
            let (place, count) = (place + 1, own.len());
            return Err(InferenceError::TooLarge(format!(
                "text {place} has {count} tokens, but the model reads at most {room}: pass it in \
                 parts, or set `truncate`"
            )));
        }
        let own = own.iter().take(room).map(|token| i32::try_from(*token).unwrap_or_default());
        Ok(self.before.iter().copied().chain(own).chain(self.after.iter().copied()).collect())
    }
}

/// The special tokens before and after each text, according to the file's `post_processor`.
fn around(processor: &Value) -> (Vec<i32>, Vec<i32>) {
    let ids = |ids: &Value| -> Vec<i32> {
        let ids = ids.as_array().into_iter().flatten();
        ids.filter_map(|id| i32::try_from(id.as_i64()?).ok()).collect()
    };
    match processor.get("type").and_then(Value::as_str) {
        Some("TemplateProcessing") => {
            let parts: Vec<&Value> =
                processor.get("single").and_then(Value::as_array).into_iter().flatten().collect();
            let special = |parts: &[&Value]| -> Vec<i32> {
                let names =
                    parts.iter().filter_map(|part| part.pointer("/SpecialToken/id")?.as_str());
                let known = processor.get("special_tokens");
                names
                    .filter_map(|name| Some(ids(known?.get(name)?.get("ids")?)))
                    .flatten()
                    .collect()
            };
            let is_text = |part: &&Value| part.get("Sequence").is_some();
            let mut sides = parts.split(is_text);
            (special(sides.next().unwrap_or_default()), special(sides.next().unwrap_or_default()))
        }
        Some("BertProcessing" | "RobertaProcessing") => {
            let token = |name: &str| processor.get(name).map(&ids).unwrap_or_default();
            (token("cls"), token("sep"))
        }
        Some("Sequence") => {
            let parts = processor.get("processors").and_then(Value::as_array).into_iter().flatten();
            let found =
                parts.map(around).find(|(before, after)| !before.is_empty() || !after.is_empty());
            found.unwrap_or_default()
        }
        _ => Default::default(),
    }
}

/// Adds the fields that older files omit and the library requires. Returns whether the tokenizer is a WordPiece.
fn complete(file: &mut Value) -> bool {
    let missing = |object: &mut Map<String, Value>, name: &str, value: Value| {
        object.entry(name).or_insert(value);
    };
    if let Some(Value::Object(splitter)) = file.get_mut("pre_tokenizer")
        && splitter.get("type").is_some_and(|kind| kind == "ByteLevel")
    {
        missing(splitter, "use_regex", json!(true));
    }
    let Some(Value::Object(model)) = file.get_mut("model") else { return false };
    let kind = if model.contains_key("merges") { "BPE" } else { "WordPiece" };
    missing(model, "type", json!(kind));
    missing(model, "ignore_merges", json!(false));
    let is_word_piece = model.get("type").is_some_and(|kind| kind == "WordPiece");
    if let (true, Some(Value::Object(words))) = (is_word_piece, model.get_mut("vocab")) {
        // These are stripped from each text after encoding.
        AROUND_WORD_PIECES.iter().for_each(|name| missing(words, name, json!(0)));
    }
    is_word_piece
}
