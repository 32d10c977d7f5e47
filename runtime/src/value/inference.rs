//! The types of `wattle:inference`. Nodes serve it with the same value encoding as components.

use wasmtime::component::{ComponentType, Lift, Lower};

use super::decode::ValueReader;
use super::plain::{Element, Plain};
use super::{DecodeError, FunctionSignature, PlainList, Shape, encode};

/// The embedding vectors of texts: `embeddings`.
#[derive(Debug, Clone, PartialEq, ComponentType, Lift, Lower)]
#[component(record)]
pub struct Embeddings {
    /// One unit vector per text.
    pub vectors: Vec<Vec<f32>>,
    /// The model.
    pub model: String,
    /// The number of input tokens.
    pub tokens: u32,
}

/// A label and its confidence: `label`.
#[derive(Debug, Clone, PartialEq, ComponentType, Lift, Lower)]
#[component(record)]
pub struct Label {
    /// The model's name for the label.
    pub name: String,
    /// From 0 to 1.
    pub score: f32,
}

/// The classification of texts: `classification`.
#[derive(Debug, Clone, PartialEq, ComponentType, Lift, Lower)]
#[component(record)]
pub struct Classification {
    /// All labels for each text, highest score first.
    pub labels: Vec<Vec<Label>>,
    /// The model.
    pub model: String,
    /// The number of input tokens.
    pub tokens: u32,
}

/// The author of a message: `role`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ComponentType, Lift, Lower)]
#[component(enum)]
#[repr(u8)]
pub enum MessageRole {
    /// Instructions for the model.
    #[component(name = "system")]
    System,
    /// The user.
    #[component(name = "user")]
    User,
    /// The model.
    #[component(name = "assistant")]
    Assistant,
}

/// A part of a conversation: `message`.
#[derive(Debug, Clone, PartialEq, Eq, ComponentType, Lift, Lower)]
#[component(record)]
pub struct Message {
    /// The author.
    pub role: MessageRole,
    /// The content.
    pub text: String,
}

/// The reason why generation stopped: `finish`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ComponentType, Lift, Lower)]
#[component(enum)]
#[repr(u8)]
pub enum Finish {
    /// The model finished its response.
    #[component(name = "stop")]
    Stop,
    /// The token limit was reached.
    #[component(name = "length")]
    Length,
    /// Anything else.
    #[component(name = "other")]
    Other,
}

/// A text that a model has written: `generation`.
#[derive(Debug, Clone, PartialEq, Eq, ComponentType, Lift, Lower)]
#[component(record)]
pub struct Generation {
    /// The text.
    pub text: String,
    /// The reason why generation stopped.
    pub finish: Finish,
    /// The model.
    pub model: String,
    /// The number of input tokens.
    pub read: u32,
    /// The number of output tokens.
    pub written: u32,
}

/// An inference error, with a message for the component: `error`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, ComponentType, Lift, Lower)]
#[component(variant)]
pub enum InferenceError {
    /// The provider has no such model.
    #[error("{0}")]
    #[component(name = "no-such-model")]
    NoSuchModel(String),
    /// A text is too long, or there are too many.
    #[error("{0}")]
    #[component(name = "too-large")]
    TooLarge(String),
    /// The model is overloaded.
    #[error("{0}")]
    #[component(name = "busy")]
    Busy(String),
    /// The model can't do this.
    #[error("{0}")]
    #[component(name = "unsupported")]
    Unsupported(String),
    /// Access is not granted.
    #[error("{0}")]
    #[component(name = "refused")]
    Refused(String),
    /// Anything else.
    #[error("{0}")]
    #[component(name = "failed")]
    Failed(String),
}

/// A component's request to a model.
#[derive(Debug, Clone, PartialEq)]
pub enum InferenceRequest {
    /// Compute the embeddings of these texts.
    Embed(Vec<String>),
    /// Classify these texts.
    Classify(Vec<String>),
    /// Generate a response to the last of these messages.
    Generate {
        /// The conversation so far.
        messages: Vec<Message>,
        /// Maximum number of tokens in the response.
        max_tokens: Option<u32>,
        /// The sampling temperature.
        temperature: Option<f32>,
    },
}

/// The result of an [`InferenceRequest`].
#[derive(Debug, Clone, PartialEq)]
pub enum InferenceReply {
    /// The result of [`InferenceRequest::Embed`].
    Embeddings(Embeddings),
    /// The result of [`InferenceRequest::Classify`].
    Classification(Classification),
    /// The result of [`InferenceRequest::Generate`].
    Generation(Generation),
}

/// A model, and texts for it.
pub(crate) type Texts = (String, Vec<String>);
/// A model, its messages, the token limit and the temperature.
pub(crate) type Conversation = (String, Vec<Message>, Option<u32>, Option<f32>);
/// The return type of each function.
pub(crate) type InferenceReturn<T> = (Result<T, InferenceError>,);

impl InferenceRequest {
    /// Decodes the arguments of a call of `function` into the model's name and the request.
    pub fn read(function: &str, arguments: &[u8]) -> Result<(String, Self), DecodeError> {
        match function {
            "embed" => {
                let (model, texts) = read::<Texts, InferenceReturn<Embeddings>>(arguments)?;
                Ok((model, Self::Embed(texts)))
            }
            "classify" => {
                let (model, texts) = read::<Texts, InferenceReturn<Classification>>(arguments)?;
                Ok((model, Self::Classify(texts)))
            }
            "generate" => {
                let (model, messages, max_tokens, temperature) =
                    read::<Conversation, InferenceReturn<Generation>>(arguments)?;
                Ok((model, Self::Generate { messages, max_tokens, temperature }))
            }
            _ => Err(DecodeError::OtherSignature),
        }
    }
}

impl InferenceReply {
    /// Encodes the result of a call for its caller.
    pub fn write(answer: &Result<Self, InferenceError>) -> Vec<u8> {
        // The encoding of a `result`: the discriminant, then the payload.
        let mut bytes = vec![u8::from(answer.is_err())];
        match answer {
            Ok(Self::Embeddings(found)) => found.encode(&mut bytes),
            Ok(Self::Classification(found)) => found.encode(&mut bytes),
            Ok(Self::Generation(written)) => written.encode(&mut bytes),
            Err(error) => error.encode(&mut bytes),
        }
        bytes
    }

    /// The error in an encoded result, if it is one.
    pub fn error_in(bytes: &[u8]) -> Option<InferenceError> {
        let (error,) = super::decode_plain(bytes.strip_prefix(&[1])?).ok()?;
        Some(error)
    }
}

fn read<P: PlainList, R: PlainList>(arguments: &[u8]) -> Result<P, DecodeError> {
    FunctionSignature::new(P::shapes(), R::shapes()).decode_plain_arguments(arguments)
}

/// Writes records as their fields, which have the names of the contract.
macro_rules! plain_records {
    ($($name:ident { $($field:ident: $type:ty),* })*) => {$(
        impl Plain for $name {
            fn shape() -> Option<Shape> {
                Some(Shape::Record(
                    [$((stringify!($field).into(), <$type as Plain>::shape()?)),*].into(),
                ))
            }

            fn encode(&self, bytes: &mut Vec<u8>) {
                $(self.$field.encode(bytes);)*
            }

            fn decode(reader: &mut ValueReader<'_>) -> Result<Self, DecodeError> {
                Ok(Self { $($field: <$type as Plain>::decode(reader)?),* })
            }
        }

        impl Element for $name {}
    )*};
}

plain_records! {
    Embeddings { vectors: Vec<Vec<f32>>, model: String, tokens: u32 }
    Label { name: String, score: f32 }
    Classification { labels: Vec<Vec<Label>>, model: String, tokens: u32 }
    Message { role: MessageRole, text: String }
    Generation { text: String, finish: Finish, model: String, read: u32, written: u32 }
}

/// Writes enumerations as the number of the case.
macro_rules! plain_enums {
    ($($name:ident { $($case:ident $label:literal),* })*) => {$(
        impl Plain for $name {
            fn shape() -> Option<Shape> {
                Some(Shape::Enum([$($label.into()),*].into()))
            }

            fn encode(&self, bytes: &mut Vec<u8>) {
                encode::length(*self as usize, bytes);
            }

            fn decode(reader: &mut ValueReader<'_>) -> Result<Self, DecodeError> {
                reader.case(&[$(Self::$case),*]).copied()
            }
        }
    )*};
}

plain_enums! {
    MessageRole { System "system", User "user", Assistant "assistant" }
    Finish { Stop "stop", Length "length", Other "other" }
}

/// A case of [`InferenceError`], with its name in the contract.
type ErrorCase = (&'static str, fn(String) -> InferenceError);

impl InferenceError {
    const CASES: [ErrorCase; 6] = [
        ("no-such-model", Self::NoSuchModel),
        ("too-large", Self::TooLarge),
        ("busy", Self::Busy),
        ("unsupported", Self::Unsupported),
        ("refused", Self::Refused),
        ("failed", Self::Failed),
    ];
}

impl Plain for InferenceError {
    fn shape() -> Option<Shape> {
        Some(Shape::Variant(Self::CASES.map(|(name, _)| (name.into(), Some(Shape::String))).into()))
    }

    fn encode(&self, bytes: &mut Vec<u8>) {
        let (case, why) = match self {
            Self::NoSuchModel(why) => (0, why),
            Self::TooLarge(why) => (1, why),
            Self::Busy(why) => (2, why),
            Self::Unsupported(why) => (3, why),
            Self::Refused(why) => (4, why),
            Self::Failed(why) => (5, why),
        };
        encode::length(case, bytes);
        why.encode(bytes);
    }

    fn decode(reader: &mut ValueReader<'_>) -> Result<Self, DecodeError> {
        let (_, error) = reader.case(&Self::CASES)?;
        Ok(error(<String as Plain>::decode(reader)?))
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;
    use wasmtime::component::Val;

    use super::super::decode_plain;
    use super::*;

    fn record(fields: &[(&str, Val)]) -> Val {
        Val::Record(fields.iter().map(|(name, value)| ((*name).into(), value.clone())).collect())
    }

    proptest! {
        #[test]
        fn random_bytes_are_refused_as_those_of_any_contract(bytes in vec(any::<u8>(), 0..60)) {
            let signature = FunctionSignature::new(Conversation::shapes(), InferenceReturn::<Generation>::shapes());
            let slow = signature.decode_results_into(&bytes, &mut [Val::Bool(false)]);
            prop_assert_eq!(decode_plain::<InferenceReturn<Generation>>(&bytes).map(drop), slow);
            let asked = [&signature.fingerprint().to_le_bytes(), bytes.as_slice()].concat();
            let slow = signature.decode_arguments(&asked).map(drop);
            prop_assert_eq!(InferenceRequest::read("generate", &asked).map(drop), slow);
        }
    }

    #[test]
    fn a_request_and_its_answer_are_written_as_the_values_of_any_contract() {
        let signature =
            FunctionSignature::new(Conversation::shapes(), InferenceReturn::<Generation>::shapes());
        let text = |text: &str| Val::String(text.into());
        let message = record(&[("role", Val::Enum("user".into())), ("text", text("Why?"))]);
        let limit = Val::Option(Some(Box::new(Val::U32(300))));
        let arguments = [text("default"), Val::List(vec![message]), limit, Val::Option(None)];
        let arguments = signature.encode_arguments(&arguments).unwrap();
        let messages = vec![Message { role: MessageRole::User, text: "Why?".into() }];
        let asked =
            InferenceRequest::Generate { messages, max_tokens: Some(300), temperature: None };
        let read = InferenceRequest::read("generate", &arguments);
        assert_eq!(read, Ok(("default".into(), asked)));
        assert_eq!(
            InferenceRequest::read("embed", &arguments),
            Err(DecodeError::OtherSignature),
            "each function has arguments of its own"
        );

        let vector = Val::List(vec![Val::Float32(0.5), Val::Float32(-1.5)]);
        let found = record(&[
            ("vectors", Val::List(vec![vector])),
            ("model", text("small")),
            ("tokens", Val::U32(300)),
        ]);
        let error = Val::Variant("busy".into(), Some(Box::new(text("later"))));
        let embeddings =
            Embeddings { vectors: vec![vec![0.5, -1.5]], model: "small".into(), tokens: 300 };
        let signature =
            FunctionSignature::new(Texts::shapes(), InferenceReturn::<Embeddings>::shapes());
        for (value, answer) in [
            (Val::Result(Ok(Some(Box::new(found)))), Ok(embeddings)),
            (Val::Result(Err(Some(Box::new(error)))), Err(InferenceError::Busy("later".into()))),
        ] {
            let written = InferenceReply::write(&answer.clone().map(InferenceReply::Embeddings));
            assert_eq!(written, signature.encode_results(&[value]).unwrap());
            assert_eq!(decode_plain::<InferenceReturn<Embeddings>>(&written), Ok((answer,)));
        }
    }
}
