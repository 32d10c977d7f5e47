//! The same requests to every backend of `wattle:inference`: a component must not notice which one it has.

mod onnx;
pub(crate) mod openai;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use wattle_node_providers::backends::{Service, Settings};
use wattle_node_providers::error::BackendError;
use wattle_node_providers::inference::Models;
use wattle_runtime::value::inference::{
    Classification, Embeddings, Finish, Generation, InferenceError, InferenceReply,
    InferenceRequest as Request, Message, MessageRole,
};
use wattle_tests::wait::eventually;

use crate::backends::{INFERENCE, NamedBackend};
use crate::conformance_table;

/// Timeout for loading a model, in an unoptimised build on a busy machine.
const LOAD_TIMEOUT: Duration = Duration::from_secs(300);

/// A capability of a backend. It must report any other request as unsupported.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Can {
    Embed,
    Classify,
    Generate,
}

/// Opens the models of a provider on a backend, as a node does.
pub(crate) fn models(kind: &NamedBackend, settings: &Settings) -> Arc<dyn Models> {
    match kind.open(&"library/models".parse().unwrap(), Path::new("/"), settings).unwrap() {
        Service::Inference(models) => models,
        _ => panic!("{} serves another contract", kind.name),
    }
}

pub(crate) fn texts(texts: &[&str]) -> Vec<String> {
    texts.iter().map(|text| (*text).to_owned()).collect()
}

/// A chat request that asks for a brief answer.
pub(crate) fn question(text: &str, max_tokens: Option<u32>) -> Request {
    let message = |role, text: &str| Message { role, text: text.into() };
    let messages =
        vec![message(MessageRole::System, "Be brief."), message(MessageRole::User, text)];
    Request::Generate { messages, max_tokens, temperature: Some(0.0) }
}

pub(super) async fn embed(models: &dyn Models, some: &[&str]) -> Embeddings {
    match models.ask("default", Request::Embed(texts(some))).await.unwrap() {
        InferenceReply::Embeddings(found) => found,
        other => panic!("these are no embeddings: {other:?}"),
    }
}

/// The cosine similarity of two unit vectors.
pub(super) fn cosine(one: &[f32], other: &[f32]) -> f32 {
    one.iter().zip(other).map(|(one, other)| one * other).sum()
}

/// The first result of the health check that is not about a model that is still being loaded.
async fn check_when_loaded(models: &dyn Models) -> Result<(), BackendError> {
    eventually("the model is loaded", LOAD_TIMEOUT, async || match models.check().await {
        Err(error) if error.to_string().contains("still being loaded") => Err(error.to_string()),
        outcome => Ok(outcome),
    })
    .await
}

/// Runs the suite on `models`. `can` lists the backend's capabilities, each with the name of a model that has it.
pub(crate) async fn conforms(backend: &str, models: &dyn Models, can: &[(Can, &str)]) {
    let requests = [
        (Can::Embed, Request::Embed(texts(&["a"]))),
        (Can::Classify, Request::Classify(texts(&["good"]))),
        (Can::Generate, question("Why?", None)),
    ];
    check_when_loaded(models).await.unwrap();
    for (what, request) in requests {
        let Some((_, name)) = can.iter().find(|(can, _)| *can == what) else {
            let refused = models.ask("default", request).await;
            let is_refused = matches!(refused, Err(InferenceError::Unsupported(_)));
            assert!(is_refused, "{what:?}: {refused:?}");
            continue;
        };
        let by_name = models.ask(name, request.clone()).await;
        assert!(by_name.is_ok(), "{what:?}: {by_name:?}");
        let other = models.ask("no-such", request).await.unwrap_err();
        let InferenceError::NoSuchModel(why) = other else { panic!("{what:?}: {other:?}") };
        // Model names are case-insensitive.
        let lists_it = why.to_lowercase().contains(&name.to_lowercase());
        assert!(why.contains("no-such") && lists_it, "it says which there are: {why}");
        match what {
            Can::Embed => embeds(models).await,
            Can::Classify => classifies(models).await,
            Can::Generate => generates(models).await,
        }
    }
    let does = |what| if can.iter().any(|(can, _)| *can == what) { "yes" } else { "`unsupported`" };
    let differences = [Can::Embed, Can::Classify, Can::Generate].map(does);
    conformance_table::passed(INFERENCE, backend, &differences);
}

async fn embeds(models: &dyn Models) {
    let some = [
        "A cat sits on the mat.",
        "The central bank raised interest rates.",
        "",
        "A cat lies on the mat and sleeps.",
    ];
    let found = embed(models, &some).await;
    assert!(found.tokens > 0 && !found.model.is_empty(), "{found:?}");
    let [cat, bank, _, other_cat] = found.vectors.as_slice() else { panic!("one for each text") };
    assert!((cosine(cat, cat) - 1.0).abs() < 1e-3, "its length is 1");
    assert!(cosine(cat, other_cat) > cosine(cat, bank) + 0.3, "what is alike is near");
    // The vector of a text does not depend on the other texts in its batch.
    let alone = embed(models, &some[1..2]).await;
    assert!(cosine(bank, &alone.vectors[0]) > 0.999);
    assert!(embed(models, &[]).await.vectors.is_empty());
    let long = Request::Embed(vec!["a cat ".repeat(5_000)]);
    let error = models.ask("default", long).await.unwrap_err();
    assert!(matches!(error, InferenceError::TooLarge(_)), "{error:?}");
}

async fn classifies(models: &dyn Models) {
    let request = Request::Classify(texts(&["good good", "bad", "good"]));
    let reply = models.ask("default", request).await.unwrap();
    let InferenceReply::Classification(Classification { labels, tokens, .. }) = reply else {
        panic!("this is no classification: {reply:?}");
    };
    let best: Vec<&str> = labels.iter().map(|labels| &*labels[0].name).collect();
    assert_eq!(best, ["POSITIVE", "NEGATIVE", "POSITIVE"]);
    assert!(labels.iter().all(|labels| labels[0].score > labels[1].score) && tokens > 0);
    assert!(labels[0][0].score > labels[2][0].score, "{labels:?}");
}

async fn generates(models: &dyn Models) {
    let ask = async |max_tokens| {
        let reply = models.ask("default", question("Why is the sky blue?", max_tokens)).await;
        let InferenceReply::Generation(generation) = reply.unwrap() else {
            panic!("this is no text");
        };
        generation
    };
    let Generation { text, finish, model, read, written } = ask(None).await;
    assert!(!text.is_empty() && !model.is_empty() && read > 0 && written > 2, "{text}");
    assert_eq!(finish, Finish::Stop);
    let short = ask(Some(2)).await;
    assert_eq!((short.finish, short.written), (Finish::Length, 2));
}
