//! Handles messages.

#[cfg(test)]
mod node_test;

use wattle_sdk::messages::{self, Message};
use wattle_sdk::{Result, log};

messages::handler!(note);

/// After an error, a durable message is redelivered.
fn note(message: Message) -> Result<()> {
    let about = message.subject.trim_start_matches("notes.");
    log::info!("{about}: {}", message.text()?.trim());
    Ok(())
}

#[test]
fn logs_subject_and_body() -> Result<()> {
    note(Message::new("notes.tea", " is ready\n"))?;
    assert_eq!(wattle_sdk::testing::logged()[0].1, "tea: is ready");
    assert!(note(Message::new("notes.tea", b"\xff")).is_err());
    Ok(())
}
