//! The statements that tie a durable message to a transaction, on the publisher's and on the subscriber's side.

use serde::{Deserialize, Serialize};

use super::MessageId;
use crate::provider::{SqlStatement, SqlValue};

/// A row is a handled message, with the floor that it came with. The second key finds the highest floor.
const CREATE_INBOX: &str = "CREATE TABLE IF NOT EXISTS wattle_inbox (stream text NOT NULL, \
     sequence integer NOT NULL, floor integer NOT NULL, PRIMARY KEY (stream, sequence), \
     UNIQUE (stream, floor, sequence)) WITHOUT ROWID";
const CLAIM: &str = "INSERT INTO wattle_inbox (stream, sequence, floor) SELECT $1, $2, $3 \
     WHERE $2 >= coalesce((SELECT max(floor) FROM wattle_inbox WHERE stream = $1), 0) \
     ON CONFLICT DO NOTHING";
const PRUNE: &str = "DELETE FROM wattle_inbox WHERE stream = $1 AND sequence < $2";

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

/// The entry of one message in its subscriber's inbox.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InboxEntry {
    /// The name under which the subscriber opens the database.
    pub database: String,
    /// The group and the publisher, within which sequences are compared.
    pub stream: String,
    /// The message's sequence.
    pub sequence: i64,
    /// The sequence below which the stream is settled; at most `sequence`.
    pub floor: i64,
}

impl InboxEntry {
    /// Creates the table if it is missing.
    pub fn create(&self) -> SqlStatement {
        SqlStatement::change(CREATE_INBOX, Vec::new())
    }

    /// Records the message. It changes no row if the message was handled before.
    pub fn claim(&self) -> SqlStatement {
        let numbers = [self.sequence, self.floor].map(SqlValue::Integer);
        let stream = SqlValue::Text(self.stream.clone());
        SqlStatement::change(CLAIM, [stream].into_iter().chain(numbers).collect())
    }

    /// Deletes the rows that the floor replaces. Only valid after a successful claim, which stores that floor.
    pub fn prune(&self) -> SqlStatement {
        let stream = SqlValue::Text(self.stream.clone());
        SqlStatement::change(PRUNE, vec![stream, SqlValue::Integer(self.floor)])
    }
}
