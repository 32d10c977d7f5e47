//! `fermyon:spin/llm`, over the component's `wattle:inference` link.

use std::sync::Arc;

use wasmtime::component::{ComponentNamedList, Lift, Linker, LinkerInstance, Lower};
use wattle_contracts::call::ErrorKind;
use wattle_runtime_wasi::StoreData;

use super::contracts::MODELS;
use super::types::llm::{
    EmbeddingsResult, EmbeddingsUsage, Error, InferencingParams, InferencingResult,
    InferencingUsage,
};
use crate::bind::ImportedFunction;
use crate::bind::out::{begin, call_plain};
use crate::value::inference::{
    Conversation, Embeddings, Generation, InferenceError, InferenceReturn, Message, MessageRole,
    Texts,
};
use crate::value::{FunctionSignature, PlainList};

pub(super) fn add(linker: &mut Linker<StoreData>) -> wasmtime::Result<()> {
    let mut instance = linker.instance("fermyon:spin/llm@2.0.0")?;
    forward(&mut instance, ("infer", "generate"), conversation, inferred)?;
    forward(&mut instance, ("generate-embeddings", "embed"), |texts: Texts| texts, embedded)
}

/// Defines the function `name` as a call of `target`, with converted arguments and results.
fn forward<Given, Sent, Received, Returned>(
    instance: &mut LinkerInstance<'_, StoreData>,
    (name, target): (&str, &str),
    arguments: fn(Given) -> Sent,
    result: fn(Received) -> Returned,
) -> wasmtime::Result<()>
where
    Given: ComponentNamedList + Lift + 'static,
    Sent: PlainList,
    Received: Send + 'static,
    InferenceReturn<Received>: PlainList,
    Returned: Lower + 'static,
{
    let signature = FunctionSignature::new(Sent::shapes(), <InferenceReturn<Received>>::shapes());
    let import = Arc::new(ImportedFunction::new(MODELS.0.parse()?, target, signature));
    instance.func_wrap_async::<Given, (Result<Returned, Error>,), _>(
        name,
        move |mut store, given| {
            let (import, begun) = (Arc::clone(&import), begin(store.data_mut()));
            Box::new(async move {
                match call_plain::<Sent, InferenceReturn<Received>>(
                    begun?,
                    &import,
                    arguments(given),
                )
                .await
                {
                    Ok((reply,)) => Ok((reply.map(result).map_err(Error::from),)),
                    Err(error)
                        if matches!(error.kind, ErrorKind::NotLinked | ErrorKind::NotAllowed) =>
                    {
                        Ok((Err(Error::RuntimeError(error.to_string())),))
                    }
                    Err(error) => Err(error.into()),
                }
            })
        },
    )
}

/// Of Spin's parameters, model servers have only the token limit and the temperature in common.
fn conversation(
    (model, text, parameters): (String, String, Option<InferencingParams>),
) -> Conversation {
    let (max_tokens, temperature) = parameters.map(|all| (all.max_tokens, all.temperature)).unzip();
    (model, vec![Message { role: MessageRole::User, text }], max_tokens, temperature)
}

fn inferred(Generation { text, read, written, .. }: Generation) -> InferencingResult {
    let usage = InferencingUsage { prompt_token_count: read, generated_token_count: written };
    InferencingResult { text, usage }
}

fn embedded(Embeddings { vectors, tokens, .. }: Embeddings) -> EmbeddingsResult {
    EmbeddingsResult { embeddings: vectors, usage: EmbeddingsUsage { prompt_token_count: tokens } }
}

impl From<InferenceError> for Error {
    fn from(error: InferenceError) -> Self {
        match error {
            InferenceError::NoSuchModel(_) => Self::ModelNotSupported,
            InferenceError::TooLarge(why) => Self::InvalidInput(why),
            error => Self::RuntimeError(error.to_string()),
        }
    }
}
