//! Finds the text that is most similar to a question, and asks a model to answer from it.

mod bindings {
    wit_bindgen::generate!({ path: "wit", world: "guest", generate_all });
}

use std::iter;

use bindings::exports::example::library::desk::Guest;
use bindings::wattle::inference::models::{Error, Message, Role, embed, generate};

/// Maximum length of an answer, in tokens.
const MAX_TOKENS: u32 = 200;

struct Desk;

impl Guest for Desk {
    fn ask(question: String, texts: Vec<String>) -> Result<String, String> {
        let all: Vec<String> = iter::once(&question).chain(&texts).cloned().collect();
        let found = embed("default", &all).map_err(describe)?;
        let (wanted, vectors) = found.vectors.split_first().ok_or("there is no vector")?;
        let similarity = |vector: &[f32]| -> f32 {
            vector.iter().zip(wanted).map(|(one, other)| one * other).sum()
        };
        let nearest = vectors
            .iter()
            .zip(&texts)
            .max_by(|(one, _), (other, _)| similarity(one).total_cmp(&similarity(other)));
        let (_, text) = nearest.ok_or("there is no text to answer from")?;
        let rule = format!("Answer in one sentence, and from this text alone: {text}");
        let messages = [
            Message { role: Role::System, text: rule },
            Message { role: Role::User, text: question },
        ];
        let answer = generate("default", &messages, Some(MAX_TOKENS), Some(0.0));
        Ok(answer.map_err(describe)?.text)
    }
}

fn describe(error: Error) -> String {
    match error {
        Error::NoSuchModel(why)
        | Error::TooLarge(why)
        | Error::Busy(why)
        | Error::Unsupported(why)
        | Error::Refused(why)
        | Error::Failed(why) => why,
    }
}

bindings::export!(Desk with_types_in bindings);
