//! `wattle:inference` on a server with an OpenAI-compatible API, which most servers of large models have.

mod client;
mod protocol;

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use http::Uri;
use tokio::task::spawn_blocking;
use wattle_contracts::id::ComponentId;
use wattle_node_providers::backends::{Kind, Service, Setting, Settings};
use wattle_node_providers::error::{BackendError, InvalidValue, SettingsError};
use wattle_node_providers::inference::{Models, normalize};
use wattle_runtime::value::inference::{
    Embeddings, InferenceError, InferenceReply, InferenceRequest, Message,
};

use self::client::{Client, Failure};
use self::protocol::{ChatRequest, EmbeddingRequest, InvalidResponse};
use crate::http_pool::tls_for;
use crate::inference::named;
use crate::registry::INFERENCE;
use crate::tls::{SET_AUTHORITY, SET_CERTIFICATE, SET_KEY};

pub(crate) const KIND: Kind = Kind {
    name: "openai",
    contract: INFERENCE,
    settings: &[
        Setting { name: URL, check: |url| base(url).map(drop) },
        Setting {
            name: API_KEY,
            check: |_| Err(InvalidValue::NotPublic { noun: "the key", name: API_KEY }),
        },
        Setting { name: MODEL, check: |names| models(names).map(drop) },
        Setting { name: EMBEDDING_MODEL, check: |names| models(names).map(drop) },
        Setting { name: TIMEOUT, check: |text| timeout(text).map(drop) },
        SET_AUTHORITY,
        SET_CERTIFICATE,
        SET_KEY,
    ],
    open: |provider, _, settings| {
        Ok(Service::Inference(Arc::new(OpenAi::open(provider, settings)?)))
    },
};

const URL: &str = "url";
const API_KEY: &str = "api_key";
const MODEL: &str = "model";
const EMBEDDING_MODEL: &str = "embedding_model";
const TIMEOUT: &str = "timeout";

/// The default and the maximum of `timeout`. A model sends nothing until it has generated all of its text.
const MAX_TIMEOUT: Duration = Duration::from_secs(600);

/// The paths of the server's functions.
const CHAT: &str = "chat/completions";
const EMBEDDINGS: &str = "embeddings";

/// The models of a server that one provider may use.
struct OpenAi {
    client: Client,
    /// The models for generation and for embeddings. The first of each is the `default`.
    writing: Vec<String>,
    embedding: Vec<String>,
}

impl OpenAi {
    fn open(provider: &ComponentId, settings: &Settings) -> Result<Self, SettingsError> {
        let wrong = |name: &str, why| SettingsError::invalid_of(name, provider, why);
        let url = settings.get(URL).ok_or_else(|| {
            SettingsError::Incomplete(format!(
                "`{provider}` has no server URL: add settings = {{ url = \"http://HOST:PORT/v1\", \
                 model = \"NAME\" }} to it in the manifest"
            ))
        })?;
        let of = |name: &str| match settings.get(name) {
            Some(names) => models(names).map_err(|why| wrong(name, why)),
            None => Ok(Vec::new()),
        };
        let (writing, embedding) = (of(MODEL)?, of(EMBEDDING_MODEL)?);
        if writing.is_empty() && embedding.is_empty() {
            return Err(SettingsError::Incomplete(format!(
                "`{provider}` names no model: set `{MODEL}` for texts, `{EMBEDDING_MODEL}` for embeddings, or both"
            )));
        }
        let url = base(url).map_err(|why| wrong(URL, why))?;
        let limit = settings.get(TIMEOUT).map_or(Ok(MAX_TIMEOUT), |text| timeout(text));
        let limit = limit.map_err(|why| wrong(TIMEOUT, why))?;
        let tls = tls_for(url.scheme_str().unwrap_or_default(), settings)?;
        let client = Client::new(&url, settings.get(API_KEY).map(String::as_str), tls, limit)?;
        Ok(Self { client, writing, embedding })
    }

    async fn embed(&self, model: &str, texts: Vec<String>) -> Result<Embeddings, InferenceError> {
        let model = of_kind(&self.embedding, EMBEDDING_MODEL, model)?;
        if texts.is_empty() {
            return Ok(Embeddings { vectors: Vec::new(), model: model.into(), tokens: 0 });
        }
        let count = texts.len();
        let request = EmbeddingRequest { model, input: texts, encoding_format: "float" };
        let answer = self.client.post(EMBEDDINGS, &request).await?;
        // The response may have megabytes of digits, and parsing them must not block other calls.
        let model = model.to_owned();
        let read = spawn_blocking(move || {
            let mut embeddings = protocol::embeddings(&answer, &model, count)?;
            embeddings.vectors.iter_mut().for_each(|vector| normalize(vector));
            Ok::<_, InvalidResponse>(embeddings)
        });
        let read = read.await.map_err(|error| self.client.invalid_response(error))?;
        read.map_err(|why| self.client.invalid_response(why))
    }

    async fn generate(
        &self,
        model: &str,
        messages: &[Message],
        (max_tokens, temperature): (Option<u32>, Option<f32>),
    ) -> Result<InferenceReply, InferenceError> {
        let model = of_kind(&self.writing, MODEL, model)?;
        let mut request = ChatRequest::new(model, messages, max_tokens, temperature);
        let answer = match self.client.post(CHAT, &request).await {
            // OpenAI's newer models accept the limit only as `max_completion_tokens`; others use `max_tokens`.
            Err(Failure { parameter: Some(name), .. }) if name == "max_tokens" => {
                request.max_completion_tokens = request.max_tokens.take();
                self.client.post(CHAT, &request).await
            }
            answer => answer,
        };
        let generation = protocol::generation(&answer?, model);
        let generation = generation.map_err(|why| self.client.invalid_response(why))?;
        Ok(InferenceReply::Generation(generation))
    }
}

impl Models for OpenAi {
    fn ask<'a>(
        &'a self,
        model: &'a str,
        request: InferenceRequest,
    ) -> BoxFuture<'a, Result<InferenceReply, InferenceError>> {
        Box::pin(async move {
            match request {
                InferenceRequest::Embed(texts) => {
                    self.embed(model, texts).await.map(InferenceReply::Embeddings)
                }
                InferenceRequest::Generate { messages, max_tokens, temperature } => {
                    self.generate(model, &messages, (max_tokens, temperature)).await
                }
                InferenceRequest::Classify(_) => Err(InferenceError::Unsupported(
                    "the OpenAI API has no classification: link `classify` to a provider with the \
                     backend `onnx`"
                        .into(),
                )),
            }
        })
    }

    fn check(&self) -> BoxFuture<'_, Result<(), BackendError>> {
        Box::pin(async move {
            let functions = [(CHAT, &self.writing), (EMBEDDINGS, &self.embedding)].into_iter();
            let functions: Vec<_> = functions
                .filter_map(|(path, models)| Some((path, models.first()?.as_str())))
                .collect();
            self.client.check(&functions).await.map_err(|error| match error {
                InferenceError::Refused(_) => BackendError::Denied(error.into()),
                InferenceError::Busy(_) => BackendError::Unreachable(error.into()),
                InferenceError::NoSuchModel(_) => BackendError::Misconfigured(error.into()),
                InferenceError::Unsupported(_) => BackendError::Unsupported(error.into()),
                InferenceError::TooLarge(_) | InferenceError::Failed(_) => {
                    BackendError::Other(error.into())
                }
            })
        })
    }
}

/// Finds the model `name` among `models`. Fails as unsupported if `setting` names no model.
fn of_kind<'m>(models: &'m [String], setting: &str, name: &str) -> Result<&'m str, InferenceError> {
    if models.is_empty() {
        let why = format!(
            "the provider has no model for this operation: name one in its setting `{setting}`"
        );
        return Err(InferenceError::Unsupported(why));
    }
    named(models, name)
}

/// Parses a comma-separated list of model names.
fn models(names: &str) -> Result<Vec<String>, InvalidValue> {
    let names: Vec<String> = names.split(',').map(|name| name.trim().to_owned()).collect();
    if names.iter().any(String::is_empty) {
        Err(InvalidValue::expected("the name of a model, or a comma-separated list of names"))
    } else {
        Ok(names)
    }
}

fn timeout(text: &str) -> Result<Duration, InvalidValue> {
    let timeout = humantime::parse_duration(text).ok();
    let timeout = timeout.filter(|timeout| !timeout.is_zero() && *timeout <= MAX_TIMEOUT);
    timeout.ok_or_else(|| {
        InvalidValue::expected(format!("a time such as \"30s\", of at most {MAX_TIMEOUT:?}"))
    })
}

/// Parses the base URL of the server's API.
fn base(url: &str) -> Result<Uri, InvalidValue> {
    let expected = || InvalidValue::expected("a URL such as \"http://localhost:11434/v1\"");
    let uri: Uri = url.trim_end_matches('/').parse().map_err(|_| expected())?;
    let authority = uri.authority().ok_or_else(expected)?;
    if authority.as_str().contains('@') {
        return Err(InvalidValue::malformed(format!(
            "the URL must not contain a user: store the `{API_KEY}` as a secret"
        )));
    }
    let is_http = matches!(uri.scheme_str(), Some("http" | "https"));
    if is_http && !authority.host().is_empty() && uri.query().is_none() {
        Ok(uri)
    } else {
        Err(expected())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_and_the_names_of_models_are_checked_before_an_app_is_declared() {
        let checked = |name: &str, value: &str| {
            let setting = KIND.settings.iter().find(|setting| setting.name == name).unwrap();
            (setting.check)(value).map_err(|error| error.to_string())
        };
        for url in ["http://localhost:11434/v1", "https://api.openai.com/v1/", "http://[::1]:8080"]
        {
            checked(URL, url).unwrap();
        }
        for url in ["", "localhost:11434", "ftp://a.example", "https://a.example/?key=1", "/v1"] {
            assert!(checked(URL, url).unwrap_err().contains("http://localhost:11434/v1"), "{url}");
        }
        assert!(checked(URL, "https://me:secret@a.example").unwrap_err().contains("`api_key`"));
        assert!(checked(API_KEY, "secret").unwrap_err().contains("wattle secret put"));
        checked(MODEL, "llama3.2, gpt-4o-mini").unwrap();
        assert!(checked(MODEL, "a,,b").is_err());
        checked(TIMEOUT, "2min").unwrap();
        for timeout in ["0s", "11min", "soon"] {
            assert!(checked(TIMEOUT, timeout).unwrap_err().contains("30s"), "{timeout}");
        }
    }
}
