//! The way back to the sender of a request.

use tokio::sync::oneshot;

/// Takes the one reply to a request.
#[derive(Debug)]
pub struct ReplySlot {
    subject: String,
    sender: Option<oneshot::Sender<Vec<u8>>>,
}

impl ReplySlot {
    /// The start of all reply subjects.
    pub(crate) const PREFIX: &str = "_INBOX.wattle.";

    /// A slot whose subject ends in the random `id`.
    pub fn new(id: u64, sender: oneshot::Sender<Vec<u8>>) -> Self {
        Self { subject: format!("{}{id:016x}", Self::PREFIX), sender: Some(sender) }
    }

    /// The subject to which the handler may publish its reply, for contracts that have a `reply-to`.
    pub fn subject(&self) -> &str {
        &self.subject
    }

    /// Sends the reply, whether or not its receiver still waits. Returns false if one was sent before.
    pub(crate) fn send(&mut self, body: Vec<u8>) -> bool {
        self.sender.take().map(|sender| sender.send(body)).is_some()
    }
}
