//! Stores an object for each message. The subject is its name, and the body is its least size in bytes.

mod bindings {
    wit_bindgen::generate!({ path: "../wit/stores", world: "archivist", generate_all });
}

use bindings::exports::wattle::messaging::incoming_handler::{Guest as Handler, Message};
use bindings::wasi::blobstore::blobstore::{create_container, get_container};
use bindings::wasi::blobstore::types::OutgoingValue;

const CONTAINER: &str = "archive";

/// The most that one blocking write takes, in bytes.
const PART: usize = 4096;

struct Archivist;

impl Handler for Archivist {
    fn handle(message: Message) -> Result<(), String> {
        let size = String::from_utf8_lossy(&message.body).parse::<usize>();
        let size = size.map_err(|error| error.to_string())?;
        let archive = get_container(CONTAINER).or_else(|_| create_container(CONTAINER))?;
        let value = OutgoingValue::new_outgoing_value();
        archive.write_data(&message.subject, &value)?;

        let stream = value.outgoing_value_write_body().map_err(|()| "the value has no stream")?;
        for _ in 0..size.div_ceil(PART) {
            stream.blocking_write_and_flush(&[0; PART]).map_err(|error| error.to_string())?;
        }
        drop(stream);
        OutgoingValue::finish(value)
    }
}

bindings::export!(Archivist with_types_in bindings);
