//! A mock server that follows the reference of OpenAI's API ("Create embeddings", "Create chat completion", "Error
//! codes"). Its models consider texts similar if they have words in common.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::{Arc, Mutex};

use http::header::{AUTHORIZATION, RETRY_AFTER};
use http::{Request, Response};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use serde_json::{Value, json};

use crate::test_server::{Answer, TestServer};

pub(crate) const KEY: &str = "test-key";

/// The most words that its models read.
const MAX_WORDS: usize = 1000;

/// The number of dimensions of a vector.
const WIDTH: usize = 1024;

/// A status, and the error in the response's body.
type Refusal = (u16, Value);

/// The server's scripted behaviour, and its record of requests.
#[derive(Default)]
pub(crate) struct Kept {
    /// The number of next requests to refuse, and the status for them.
    pub(super) refuses: (usize, u16),
    /// The number of requests received.
    pub(super) requests: usize,
    /// The status and body of `/v1/models` for any key, instead of the list.
    pub(super) list: Option<(u16, &'static str)>,
}

/// Starts a server with the default state.
pub(crate) async fn start() -> TestServer<Kept> {
    TestServer::start(answer).await
}

pub(super) async fn answer(kept: Arc<Mutex<Kept>>, request: Request<Incoming>) -> Answer {
    let (head, body) = request.into_parts();
    let body = body.collect().await.unwrap().to_bytes();
    let refused = {
        let mut kept = kept.lock().unwrap();
        kept.requests += 1;
        if let Some((status, body)) = kept.list.filter(|_| head.uri.path() == "/v1/models") {
            return Ok(Response::builder().status(status).body(Full::new(body.into())).unwrap());
        }
        let (count, status) = kept.refuses;
        kept.refuses.0 = count.saturating_sub(1);
        (count > 0).then(|| (status, error("Try again later.", None, None)))
    };
    let is_known =
        head.headers.get(AUTHORIZATION).is_some_and(|key| *key == *format!("Bearer {KEY}"));
    let answer = match (refused, is_known) {
        (Some(refused), _) => Err(refused),
        (None, false) => {
            Err((401, error("Incorrect API key provided.", None, Some("invalid_api_key"))))
        }
        (None, true) => match (head.method.as_str(), head.uri.path()) {
            ("GET", "/v1/models") => Ok(json!({ "object": "list", "data": [] })),
            ("POST", "/v1/embeddings") => embeddings(&serde_json::from_slice(&body).unwrap()),
            ("POST", "/v1/chat/completions") => chat(&serde_json::from_slice(&body).unwrap()),
            (_, path) => Err((404, error(&format!("Unknown URL {path}"), None, None))),
        },
    };
    let (status, answer) = answer.map_or_else(|refusal| refusal, |answer| (200, answer));
    let response = Response::builder().status(status).header(RETRY_AFTER, "0");
    Ok(response.body(Full::new(answer.to_string().into())).unwrap())
}

fn error(message: &str, param: Option<&str>, code: Option<&str>) -> Value {
    json!({ "error": { "message": message, "type": "test", "param": param, "code": code } })
}

fn words(text: &str) -> Vec<String> {
    text.split_whitespace().map(|word| word.trim_matches('.').to_lowercase()).collect()
}

fn model(request: &Value, known: &[&str]) -> Result<String, Refusal> {
    let model = request["model"].as_str().unwrap();
    if known.contains(&model) {
        Ok(model.to_owned())
    } else {
        let why = format!("The model `{model}` does not exist.");
        Err((404, error(&why, None, Some("model_not_found"))))
    }
}

fn list<'r>(request: &'r Value, name: &str) -> Result<&'r Vec<Value>, Refusal> {
    let missing = || (400, error("Missing required parameter.", Some(name), None));
    request[name].as_array().ok_or_else(missing)
}

fn embeddings(request: &Value) -> Result<Value, Refusal> {
    let model = model(request, &["words"])?;
    let input = list(request, "input")?;
    assert_eq!(request["encoding_format"], "float");
    let texts: Vec<Vec<String>> = input.iter().map(|text| words(text.as_str().unwrap())).collect();
    if texts.iter().any(|words| words.len() > MAX_WORDS) {
        let why = "This model's maximum context length is 1000 tokens.";
        return Err((400, error(why, None, Some("context_length_exceeded"))));
    }
    let vector = |words: &Vec<String>| {
        let mut vector = vec![0.0; WIDTH];
        for word in words {
            let mut hasher = DefaultHasher::new();
            word.hash(&mut hasher);
            vector[hasher.finish() as usize % WIDTH] += 1.0;
        }
        vector
    };
    let one = |(index, words): (usize, &Vec<String>)| json!({ "object": "embedding", "index": index, "embedding": vector(words) });
    // Reverse the list: the client must order embeddings by their index.
    let data: Vec<Value> = texts.iter().enumerate().rev().map(one).collect();
    let tokens = texts.iter().map(Vec::len).sum::<usize>();
    let usage = json!({ "prompt_tokens": tokens, "total_tokens": tokens });
    Ok(json!({ "object": "list", "data": data, "model": model, "usage": usage }))
}

/// Echoes the user's last message.
fn chat(request: &Value) -> Result<Value, Refusal> {
    let model = model(request, &["parrot", "newer-parrot"])?;
    let limit = match model.as_str() {
        "newer-parrot" if !request["max_tokens"].is_null() => {
            let why = "Unsupported parameter: use 'max_completion_tokens' instead.";
            return Err((400, error(why, Some("max_tokens"), Some("unsupported_parameter"))));
        }
        "newer-parrot" => &request["max_completion_tokens"],
        _ => &request["max_tokens"],
    };
    let messages = list(request, "messages")?;
    let said = |message: &Value| words(message["content"].as_str().unwrap());
    let last = messages.last().unwrap();
    assert_eq!((&messages[0]["role"], &last["role"]), (&json!("system"), &json!("user")));
    let all = said(last);
    let most = limit.as_u64().map_or(usize::MAX, |limit| limit as usize);
    let text: Vec<&str> = all.iter().map(String::as_str).take(most).collect();
    let finish = if text.len() < all.len() { "length" } else { "stop" };
    let read = messages.iter().map(|message| said(message).len()).sum::<usize>();
    Ok(json!({
        "object": "chat.completion",
        "model": model,
        "choices": [{
            "index": 0,
            "message": { "role": "assistant", "content": text.join(" "), "refusal": null },
            "finish_reason": finish,
        }],
        "usage": { "prompt_tokens": read, "completion_tokens": text.len(), "total_tokens": read + text.len() },
    }))
}
