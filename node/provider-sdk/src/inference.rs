//! The requests and traits of a `wattle:inference` provider.

use serde::{Deserialize, Serialize};

use crate::Error;
use crate::protocol::{self, Answer};
use crate::serve::{ContractHandler, HandlerOutput, unknown};

/// A request for a model. Each is answered with `inferred`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "do", rename_all = "kebab-case")]
#[expect(missing_docs, reason = "the fields are the arguments of the methods of `Models`")]
pub enum Request {
    /// [`Models::embed`].
    Embed { model: String, texts: Vec<String> },
    /// [`Models::classify`].
    Classify { model: String, texts: Vec<String> },
    /// [`Models::generate`].
    Generate {
        model: String,
        messages: Vec<Message>,
        max_tokens: Option<u32>,
        temperature: Option<f32>,
    },
}

/// A message in a conversation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Message {
    /// `system`, `user` or `assistant`.
    pub role: String,
    /// The text of the message.
    pub text: String,
}

/// The output of a model. Fields that don't apply to the request stay empty.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Inferred {
    /// The model's name.
    pub model: String,
    /// The number of input tokens.
    pub read: u32,
    /// One embedding for each text. The node normalizes them to length 1.
    pub vectors: Vec<Vec<f32>>,
    /// For each text, labels with their scores from 0 to 1. The node sorts them by descending score.
    pub labels: Vec<Vec<(String, f32)>>,
    /// The generated text.
    pub text: String,
    /// The number of output tokens.
    pub written: u32,
    /// The reason that generation stopped: `stop` or `length`.
    pub finish: String,
}

/// Named models. Components that need no particular model use `default`. Methods are called from several threads.
pub trait Models: Send + Sync {
    /// Computes the embeddings of texts.
    fn embed(&self, _model: &str, _texts: &[String]) -> Result<Inferred, Error> {
        Err(unsupported("embed"))
    }

    /// Classifies texts.
    fn classify(&self, _model: &str, _texts: &[String]) -> Result<Inferred, Error> {
        Err(unsupported("classify"))
    }

    /// Generates a response to the last message.
    fn generate(
        &self,
        _model: &str,
        _messages: &[Message],
        _max_tokens: Option<u32>,
        _temperature: Option<f32>,
    ) -> Result<Inferred, Error> {
        Err(unsupported("generate"))
    }

    /// Checks the provider's health; an error is shown to operators. Called every few seconds, and
    /// must return at once.
    fn health(&self) -> Result<(), String> {
        Ok(())
    }
}

fn unsupported(function: &str) -> Error {
    Error::new("unsupported", format!("the models of this provider can't `{function}`"))
}

pub(crate) struct Served<M>(pub(crate) M);

impl<M: Models> ContractHandler for Served<M> {
    fn perform(&self, request: protocol::Request, _: &[u8]) -> Result<HandlerOutput, Error> {
        let protocol::Request::Inference(request) = request else { return Err(unknown()) };
        let inferred = match request {
            Request::Embed { model, texts } => self.0.embed(&model, &texts),
            Request::Classify { model, texts } => self.0.classify(&model, &texts),
            Request::Generate { model, messages, max_tokens, temperature } => {
                self.0.generate(&model, &messages, max_tokens, temperature)
            }
        };
        Ok((Answer { inferred: Some(inferred?), ..Answer::default() }, Vec::new()))
    }

    fn health(&self) -> Result<(), String> {
        self.0.health()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::serve::tests::ask;

    struct Lengths;

    impl Models for Lengths {
        fn embed(&self, _: &str, texts: &[String]) -> Result<Inferred, Error> {
            let vectors = texts.iter().map(|text| vec![text.len() as f32]).collect();
            Ok(Inferred { vectors, ..Inferred::default() })
        }
    }

    #[test]
    fn unimplemented_operations_are_unsupported() {
        let ask = |what| {
            ask(&Served(Lengths), &format!(r#""do":"{what}","model":"m","texts":["ab"]"#), b"").0
        };
        assert!(ask("embed").contains(r#""vectors":[[2.0]]"#));
        assert!(ask("classify").contains(r#""kind":"unsupported""#));
    }
}
