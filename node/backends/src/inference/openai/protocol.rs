//! Requests and responses of `/embeddings` and `/chat/completions` of OpenAI's API.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use wattle_runtime::value::inference::{Embeddings, Finish, Generation, Message, MessageRole};

#[derive(Serialize)]
pub(super) struct EmbeddingRequest<'a> {
    pub(super) model: &'a str,
    pub(super) input: Vec<String>,
    pub(super) encoding_format: &'static str,
}

#[derive(Serialize)]
pub(super) struct ChatRequest<'a> {
    model: &'a str,
    messages: Vec<ChatMessage<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) max_tokens: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) max_completion_tokens: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    temperature: Option<f32>,
}

#[derive(Serialize)]
struct ChatMessage<'a> {
    role: &'static str,
    content: &'a str,
}

impl<'a> ChatRequest<'a> {
    pub(super) fn new(
        model: &'a str,
        messages: &'a [Message],
        max_tokens: Option<u32>,
        temperature: Option<f32>,
    ) -> Self {
        let messages = messages.iter().map(|message| ChatMessage {
            role: match message.role {
                MessageRole::System => "system",
                MessageRole::User => "user",
                MessageRole::Assistant => "assistant",
            },
            content: &message.text,
        });
        let messages = messages.collect();
        Self { model, messages, max_tokens, max_completion_tokens: None, temperature }
    }
}

/// A response with a status of success that has no usable result.
#[derive(Debug, thiserror::Error)]
pub(super) enum InvalidResponse {
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error("it reports an error: {0}")]
    Reported(Value),
    #[error("it has {found} embeddings for {expected} texts")]
    Count { found: usize, expected: usize },
    #[error("the index {0} of an embedding is repeated or out of range")]
    Index(usize),
    #[error("its embeddings are empty, differ in length, or are not finite")]
    Vectors,
    #[error("it has no text")]
    NoText,
}

/// The response of either function. Compatible servers leave out any field, or send `null`.
#[derive(Deserialize)]
struct Response {
    data: Option<Vec<Embedding>>,
    choices: Option<Vec<Choice>>,
    model: Option<String>,
    usage: Option<Usage>,
    /// Gateways send this with the status 200 if they have sent the head early.
    error: Option<Value>,
}

#[derive(Default, Deserialize)]
struct Usage {
    prompt_tokens: Option<u32>,
    completion_tokens: Option<u32>,
    total_tokens: Option<u32>,
}

#[derive(Deserialize)]
struct Embedding {
    /// Gemini leaves out an index of 0.
    index: Option<usize>,
    embedding: Vec<f32>,
}

#[derive(Deserialize)]
struct Choice {
    message: Written,
    finish_reason: Option<String>,
}

#[derive(Deserialize)]
struct Written {
    content: Option<Content>,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum Content {
    Text(String),
    Parts(Vec<Part>),
}

/// Other parts than text, such as a model's reasoning, have no `text`.
#[derive(Deserialize)]
struct Part {
    text: Option<String>,
}

impl Response {
    fn parse(body: &[u8]) -> Result<Self, InvalidResponse> {
        let mut response: Self = serde_json::from_slice(body)?;
        response.error.take().map_or(Ok(response), |error| Err(InvalidResponse::Reported(error)))
    }
}

/// Parses the embeddings of `count` texts that were requested from `model`, and puts them in the order of the texts.
pub(super) fn embeddings(
    body: &[u8],
    model: &str,
    count: usize,
) -> Result<Embeddings, InvalidResponse> {
    let response = Response::parse(body)?;
    let data = response.data.unwrap_or_default();
    if data.len() != count {
        return Err(InvalidResponse::Count { found: data.len(), expected: count });
    }
    let vectors = in_order(data)?;
    let width = vectors.first().map_or(0, Vec::len).max(1);
    let is_valid =
        |vector: &Vec<f32>| vector.len() == width && vector.iter().all(|x| x.is_finite());
    if !vectors.iter().all(is_valid) {
        return Err(InvalidResponse::Vectors);
    }
    let usage = response.usage.unwrap_or_default();
    let tokens = usage.prompt_tokens.or(usage.total_tokens).unwrap_or_default();
    Ok(Embeddings { vectors, model: response.model.unwrap_or_else(|| model.into()), tokens })
}

/// Sorts by index. Embeddings without one fill the remaining positions in their own order.
fn in_order(data: Vec<Embedding>) -> Result<Vec<Vec<f32>>, InvalidResponse> {
    let (mut places, mut unnumbered) = (vec![None; data.len()], Vec::new());
    for Embedding { index, embedding } in data {
        let Some(index) = index else {
            unnumbered.push(embedding);
            continue;
        };
        let place = places.get_mut(index).filter(|place| place.is_none());
        *place.ok_or(InvalidResponse::Index(index))? = Some(embedding);
    }
    let mut unnumbered = unnumbered.into_iter();
    Ok(places.into_iter().filter_map(|place| place.or_else(|| unnumbered.next())).collect())
}

/// Parses the text that was requested from `model`.
pub(super) fn generation(body: &[u8], model: &str) -> Result<Generation, InvalidResponse> {
    let response = Response::parse(body)?;
    let choice = response.choices.into_iter().flatten().next().ok_or(InvalidResponse::NoText)?;
    let finish = match choice.finish_reason.as_deref() {
        Some("stop") => Finish::Stop,
        Some("length") => Finish::Length,
        _ => Finish::Other,
    };
    let text = match choice.message.content {
        Some(Content::Text(text)) => text,
        Some(Content::Parts(parts)) => parts.into_iter().filter_map(|part| part.text).collect(),
        None => String::new(),
    };
    let usage = response.usage.unwrap_or_default();
    Ok(Generation {
        text,
        finish,
        model: response.model.unwrap_or_else(|| model.into()),
        read: usage.prompt_tokens.unwrap_or_default(),
        written: usage.completion_tokens.unwrap_or_default(),
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    fn embedded(response: Value, count: usize) -> Result<Embeddings, InvalidResponse> {
        embeddings(response.to_string().as_bytes(), "asked", count)
    }

    #[test]
    fn optional_fields_may_be_missing_or_null() {
        let data = json!([{ "embedding": [1] }, { "embedding": [2], "index": null }]);
        let usage = json!({ "total_tokens": 7 });
        let found = embedded(json!({ "data": data, "model": null, "usage": usage }), 2).unwrap();
        assert_eq!(found.vectors, [[1.0], [2.0]]);
        assert_eq!((&*found.model, found.tokens), ("asked", 7));

        let parts = json!([{ "type": "thinking" }, { "text": "t" }, { "text": "ea" }]);
        for content in [json!("tea"), parts] {
            let choices = json!([{ "message": { "content": content } }]);
            let body =
                json!({ "choices": choices, "error": null, "usage": { "prompt_tokens": null } });
            let found = generation(body.to_string().as_bytes(), "asked").unwrap();
            assert_eq!((&*found.text, &*found.model, found.read), ("tea", "asked", 0));
        }
    }

    #[test]
    fn embeddings_that_do_not_match_the_texts_are_refused() {
        let one = |index: usize, vector: &[f32]| json!({ "index": index, "embedding": vector });
        for (response, reason) in [
            (json!({ "data": [one(0, &[1.0])] }), "1 embeddings for 2 texts"),
            (json!({ "data": [one(0, &[1.0]), one(0, &[2.0])] }), "index 0"),
            (json!({ "data": [one(1, &[1.0]), one(2, &[2.0])] }), "index 2"),
            (json!({ "data": [one(0, &[1.0]), one(1, &[2.0, 3.0])] }), "differ in length"),
            (json!({ "data": [one(0, &[]), one(1, &[])] }), "are empty"),
            (json!({ "error": { "message": "overloaded" } }), "overloaded"),
        ] {
            let why = embedded(response, 2).unwrap_err().to_string();
            assert!(why.contains(reason), "{why}");
        }
    }

    proptest! {
        #[test]
        fn shuffled_embeddings_are_sorted_although_the_index_0_is_left_out(
            order in (1..8_u8).prop_flat_map(|count| Just(Vec::from_iter(0..count)).prop_shuffle()),
        ) {
            let one = |index: &u8| match index {
                0 => json!({ "embedding": [0] }),
                _ => json!({ "embedding": [index], "index": index }),
            };
            let data: Vec<Value> = order.iter().map(one).collect();
            let found = embedded(json!({ "data": data }), order.len()).unwrap().vectors.concat();
            prop_assert!(found.into_iter().eq((0..order.len()).map(|index| index as f32)));
        }
    }
}
