//! Runs a script, from a call or from the body of a message. Its steps are separated by `;`.
//!
//! | step | effect | result |
//! | --- | --- | --- |
//! | `begin`, `commit`, `roll-back` | begins or ends the transaction | |
//! | `send SITE SUBJECT BODY` | sends a message to one site | its id |
//! | `outcome ID` | | the state of that message |
//! | `schedule KEY TIME SUBJECT BODY` | schedules a message | |
//! | `schedule-to SITE KEY TIME SUBJECT BODY` | the same, for one site | |
//! | `cancel KEY` | cancels it | whether it was waiting |
//! | `reject REASON` | rejects the message, and continues | |
//! | `fail TEXT` | returns this error | |
//! | `trap` | traps | |
//! | any other | is run as SQL, in the transaction if one is open | |
//!
//! A `TIME` is `+DELAY` or a Unix time, in milliseconds. A `SITE` has `_` for a space, and may end in `,TIME` for a
//! deadline. `|` in a body becomes `;`. In a message, `$origin` stands for its site, and `$app` for its app.

mod bindings {
    wit_bindgen::generate!({
        path: [
            "../../../contracts/wit/wattle-messaging-0.1.0",
            "../../../contracts/wit/wattle-sql-0.1.0",
            "../../../contracts/wit-draft2/wattle-messaging-0.2.0",
            "../wit/dispatcher",
        ],
        world: "example:dispatcher/dispatcher",
        generate_all,
    });
}

use bindings::exports::example::dispatcher::script::Guest as Script;
use bindings::exports::wattle::messaging0_1_0::incoming_handler::{Guest as Handler, Message};
use bindings::wattle::messaging0_2_0::delivery;
use bindings::wattle::messaging0_2_0::outbox::{self, Destination, MessageId, Time};
use bindings::wattle::sql::database::{Connection, Transaction};

struct Dispatcher;

impl Script for Dispatcher {
    fn run(script: String) -> Result<String, String> {
        let (mut open, mut results) = (None, Vec::new());
        for step in script.split(';').map(str::trim) {
            results.extend(run_step(step, &mut open)?);
        }
        Ok(results.join(" "))
    }
}

impl Handler for Dispatcher {
    fn handle(message: Message) -> Result<(), String> {
        let origin = delivery::origin().unwrap_or_default();
        let app = delivery::origin_app().unwrap_or_default();
        let script = String::from_utf8_lossy(&message.body);
        Self::run(script.replace("$origin", &origin).replace("$app", &app)).map(drop)
    }
}

fn run_step(step: &str, open: &mut Option<Transaction>) -> Result<Option<String>, String> {
    let body = |words: &[&str]| words.join(" ").replace('|', ";").into_bytes();
    let words: Vec<&str> = step.split(' ').collect();
    let result = match words.as_slice() {
        ["send", site, subject, rest @ ..] => {
            let id = outbox::send(&destination(site)?, subject, &body(rest)).map_err(describe)?;
            Some(format!("{}/{}", id.publisher, id.sequence))
        }
        ["outcome", id] => {
            let (publisher, sequence) = id.split_once('/').unwrap_or_default();
            let sequence = sequence.parse().map_err(describe)?;
            let outcome = outbox::outcome(&MessageId { publisher: publisher.into(), sequence });
            Some(describe(outcome.map_err(describe)?).replace("MessageOutcome::", ""))
        }
        ["schedule", key, due, subject, rest @ ..] => {
            outbox::schedule(key, time(due)?, subject, &body(rest), None).map_err(describe)?;
            None
        }
        ["schedule-to", site, key, due, subject, rest @ ..] => {
            let to = destination(site)?;
            outbox::schedule(key, time(due)?, subject, &body(rest), Some(&to)).map_err(describe)?;
            None
        }
        ["cancel", key] => Some(outbox::cancel(key).map_err(describe)?.to_string()),
        ["reject", reason @ ..] => {
            delivery::reject(&reason.join(" ")).map(|()| None).map_err(describe)?
        }
        ["fail", text @ ..] => return Err(text.join(" ")),
        ["trap"] => std::process::abort(),
        _ => run_sql(step, open).map(|()| None).map_err(describe)?,
    };
    Ok(result)
}

fn run_sql(step: &str, open: &mut Option<Transaction>) -> Result<(), impl std::fmt::Debug + use<>> {
    match (step, open.take()) {
        ("begin", None) => Connection::open("default")?.begin().map(|begun| *open = Some(begun)),
        ("commit", Some(transaction)) => Transaction::commit(transaction),
        ("roll-back", Some(transaction)) => Transaction::roll_back(transaction),
        (_, Some(transaction)) => open.insert(transaction).execute(step, &[]).map(drop),
        (_, None) => Connection::open("default")?.execute(step, &[]).map(drop),
    }
}

fn destination(text: &str) -> Result<Destination, String> {
    let (site, deadline) = text.split_once(',').map_or((text, None), |(site, by)| (site, Some(by)));
    Ok(Destination { site: site.replace('_', " "), deadline: deadline.map(time).transpose()? })
}

fn time(text: &str) -> Result<Time, String> {
    let millis = text.parse().map_err(describe)?;
    Ok(if text.starts_with('+') { Time::After(millis) } else { Time::At(millis) })
}

fn describe(value: impl std::fmt::Debug) -> String {
    format!("{value:?}")
}

bindings::export!(Dispatcher with_types_in bindings);
