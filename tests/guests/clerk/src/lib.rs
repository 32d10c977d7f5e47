//! Runs a script, from a call or from the body of a message. Its steps are separated by `;`.
//!
//! | step | effect |
//! | --- | --- |
//! | `begin`, `commit`, `roll-back`, `drop` | begins or ends the transaction |
//! | `publish SUBJECT BODY` | publishes a durable message; `|` in the body becomes `;` |
//! | `print TEXT` | writes a line to the standard output |
//! | `leak` | returns without closing the connection |
//! | any other | is run as SQL, in the transaction if one is open |
//!
//! In a message, `$id` stands for its id. A call returns the ids of the messages that it has published.

mod bindings {
    wit_bindgen::generate!({ path: "../wit/stores", world: "clerk", generate_all });
}

use bindings::exports::example::stores::script::Guest as Script;
use bindings::exports::wattle::messaging::incoming_handler::{Guest as Handler, Message};
use bindings::wattle::messaging::producer::{MessageId, publish_durable};
use bindings::wattle::sql::database::{Connection, Transaction};

struct Clerk;

impl Script for Clerk {
    fn run(script: String) -> Result<Vec<String>, String> {
        let connection = Connection::open("default").map_err(describe)?;
        let (mut open, mut ids) = (None::<Transaction>, Vec::new());
        for step in script.split(';').map(str::trim) {
            let message = step.strip_prefix("publish ").and_then(|rest| rest.split_once(' '));
            if let Some((subject, body)) = message {
                let id = publish_durable(subject, body.replace('|', ";").as_bytes());
                ids.push(name(&id.map_err(describe)?));
                continue;
            }
            if let Some(text) = step.strip_prefix("print ") {
                println!("{text}");
                continue;
            }
            let done = match (step, open.take()) {
                ("begin", None) => connection.begin().map(|begun| open = Some(begun)),
                ("commit", Some(transaction)) => Transaction::commit(transaction),
                ("roll-back", Some(transaction)) => Transaction::roll_back(transaction),
                ("leak", None) => {
                    std::mem::forget(connection);
                    break;
                }
                ("drop", Some(_)) => Ok(()),
                (_, Some(transaction)) => open.insert(transaction).execute(step, &[]).map(drop),
                (_, None) => connection.execute(step, &[]).map(drop),
            };
            done.map_err(describe)?;
        }
        Ok(ids)
    }
}

impl Handler for Clerk {
    fn handle(message: Message) -> Result<(), String> {
        let id = message.id.as_ref().map(name).unwrap_or_default();
        Self::run(String::from_utf8_lossy(&message.body).replace("$id", &id)).map(drop)
    }
}

fn name(id: &MessageId) -> String {
    format!("{}/{}", id.publisher, id.sequence)
}

fn describe(error: impl std::fmt::Debug) -> String {
    format!("{error:?}")
}

bindings::export!(Clerk with_types_in bindings);
