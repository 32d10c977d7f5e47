//! A proxy for databases, a blob store and a messaging provider: it forwards every operation, and logs those that
//! change data.

mod bindings {
    wit_bindgen::generate!({ path: "../wit/stores", world: "logbook", generate_all });
}
mod blobs;
mod sql;

use bindings::exports::wattle::messaging::producer::{Error, Guest, MessageId};
use bindings::wasi::logging::logging::{Level, log};
use bindings::wattle::messaging::producer;

struct Logbook;

fn note(function: &str, what: &str) {
    log(Level::Info, function, what);
}

impl Guest for Logbook {
    fn publish(subject: String, body: Vec<u8>) -> Result<(), Error> {
        note("publish", &subject);
        producer::publish(&subject, &body)
    }

    fn publish_durable(subject: String, body: Vec<u8>) -> Result<MessageId, Error> {
        note("publish-durable", &subject);
        producer::publish_durable(&subject, &body)
    }
}

bindings::export!(Logbook with_types_in bindings);
