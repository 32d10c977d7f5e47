//! The code that the till and the office share: SQL, messages and HTTP responses.

/// The imports that both components have.
pub mod bindings {
    wit_bindgen::generate!({ path: "../wit", world: "common", generate_all });
}
pub mod http;
pub mod sql;

use bindings::wattle::messaging::producer;

/// Publishes a message, which is on this node's disk when the function returns.
pub fn publish(subject: &str, text: &str) -> Result<(), String> {
    producer::publish_durable(subject, text.as_bytes()).map(drop).map_err(|error| error.to_string())
}
