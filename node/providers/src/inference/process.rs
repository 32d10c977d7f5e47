//! The models of a process provider: translates requests to its protocol.

use futures::future::BoxFuture;
use wattle_provider::inference::{Inferred, Message, Request as Inference};
use wattle_provider::protocol::Request;
use wattle_runtime::value::inference::{
    Classification, Embeddings, Finish, Generation, InferenceError, InferenceReply,
    InferenceRequest, Label, MessageRole,
};

use crate::backends::processes::client::{Client, Failure};
use crate::error::BackendError;
use crate::inference::{Models, normalize};

impl Models for Client {
    fn ask<'a>(
        &'a self,
        model: &'a str,
        asked: InferenceRequest,
    ) -> BoxFuture<'a, Result<InferenceReply, InferenceError>> {
        Box::pin(async move {
            let (answer, _) = self.read(Request::Inference(request(model, &asked))).await?;
            let reply = answer.inferred.and_then(|inferred| reply(&asked, inferred));
            Ok(reply.ok_or(Failure::UnexpectedResponse)?)
        })
    }

    fn check(&self) -> BoxFuture<'_, Result<(), BackendError>> {
        Box::pin(Client::check(self))
    }
}

fn request(model: &str, asked: &InferenceRequest) -> Inference {
    let model = model.to_owned();
    match asked {
        InferenceRequest::Embed(texts) => Inference::Embed { model, texts: texts.clone() },
        InferenceRequest::Classify(texts) => Inference::Classify { model, texts: texts.clone() },
        InferenceRequest::Generate { messages, max_tokens, temperature } => {
            let name = |role| match role {
                MessageRole::System => "system",
                MessageRole::User => "user",
                MessageRole::Assistant => "assistant",
            };
            let messages = messages
                .iter()
                .map(|one| Message { role: name(one.role).into(), text: one.text.clone() });
            let (max_tokens, temperature) = (*max_tokens, *temperature);
            Inference::Generate { model, messages: messages.collect(), max_tokens, temperature }
        }
    }
}

/// Converts a response. Returns `None` unless it has one result for each text.
fn reply(asked: &InferenceRequest, inferred: Inferred) -> Option<InferenceReply> {
    let Inferred { model, read, mut vectors, labels, text, written, finish } = inferred;
    match asked {
        InferenceRequest::Embed(texts) => (vectors.len() == texts.len()).then(|| {
            vectors.iter_mut().for_each(|vector| normalize(vector));
            InferenceReply::Embeddings(Embeddings { vectors, model, tokens: read })
        }),
        InferenceRequest::Classify(texts) => (labels.len() == texts.len()).then(|| {
            let labels = labels.into_iter().map(sorted_by_score).collect();
            InferenceReply::Classification(Classification { labels, model, tokens: read })
        }),
        InferenceRequest::Generate { .. } => {
            let finish = match finish.as_str() {
                "stop" => Finish::Stop,
                "length" => Finish::Length,
                _ => Finish::Other,
            };
            Some(InferenceReply::Generation(Generation { text, finish, model, read, written }))
        }
    }
}

fn sorted_by_score(mut labels: Vec<(String, f32)>) -> Vec<Label> {
    labels.sort_by(|(_, one), (_, other)| other.total_cmp(one));
    labels.into_iter().map(|(name, score)| Label { name, score }).collect()
}

impl From<Failure> for InferenceError {
    fn from(failure: Failure) -> Self {
        let Failure::Answered { why, kind: Some(kind) } = failure else {
            return Self::Failed(failure.to_string());
        };
        match kind.as_str() {
            "no-such-model" => Self::NoSuchModel(why),
            "too-large" => Self::TooLarge(why),
            "busy" => Self::Busy(why),
            "unsupported" => Self::Unsupported(why),
            "refused" => Self::Refused(why),
            _ => Self::Failed(why),
        }
    }
}
