//! A durable message that is published while a transaction is open.

use serde::{Deserialize, Serialize};

use super::MessageId;
use crate::provider::SqlStatement;

/// The result of publishing a durable message while transactions are open.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Published {
    /// None of them is on the outbox of the message's provider, so it was published at once.
    Sent(MessageId),
    /// It is published by the commit of one of them.
    Staged {
        /// Its id.
        id: MessageId,
        /// The index of that transaction.
        transaction: usize,
        /// The statements that add it to the transaction.
        statements: Vec<SqlStatement>,
    },
}
