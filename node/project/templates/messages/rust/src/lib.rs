//! Handles messages. Printed output goes to the app's log.

mod note;

mod bindings {
    wit_bindgen::generate!({ path: "wit", generate_all });
}

use bindings::exports::wattle::messaging::incoming_handler::{Guest, Message};
use note::note;

struct Handler;

impl Guest for Handler {
    /// After an error, a durable message is redelivered.
    fn handle(message: Message) -> Result<(), String> {
        println!("{}", note(&message.subject, &message.body)?);
        Ok(())
    }
}

bindings::export!(Handler with_types_in bindings);
