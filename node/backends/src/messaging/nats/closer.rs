//! The orderly end of a session's connection.
//!
//! A session ends by being dropped, and its client then discards what it has not written yet. Acknowledgements among that
//! would cause duplicates after each change of the manifest.

use async_nats::{HeaderMap, Subject};
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::runtime::Handle;

use crate::nats::connection::Connection;
use crate::nats::error::Error;

/// Maximum number of messages that are handed back. The server redelivers the others after its timeout.
const MAX_HANDED_BACK: usize = 4096;
const NOT_ACKNOWLEDGED: Bytes = Bytes::from_static(b"-NAK");

/// When dropped, flushes a connection and has the server redeliver the messages that were handed back.
pub(super) struct Closer {
    connection: Connection,
    /// Sequence numbers and reply subjects.
    handed_back: Mutex<Vec<(u64, Subject)>>,
}

impl Closer {
    pub(crate) fn new(connection: Connection) -> Self {
        Self { connection, handed_back: Mutex::default() }
    }

    pub(crate) fn connection(&self) -> &Connection {
        &self.connection
    }

    /// Notes a message that this node will not acknowledge.
    pub(super) fn hand_back(&self, sequence: u64, reply: Subject) {
        let mut handed_back = self.handed_back.lock();
        if handed_back.len() < MAX_HANDED_BACK {
            handed_back.push((sequence, reply));
        }
    }
}

impl Drop for Closer {
    fn drop(&mut self) {
        let handed_back = self.handed_back.get_mut();
        if let Ok(runtime) = Handle::try_current() {
            runtime.spawn(close(self.connection.clone(), std::mem::take(handed_back)));
        }
    }
}

async fn close(connection: Connection, mut handed_back: Vec<(u64, Subject)>) -> Result<(), Error> {
    handed_back.sort_unstable_by_key(|(sequence, _)| *sequence);
    for (_, reply) in handed_back {
        connection.send(&reply, HeaderMap::new(), NOT_ACKNOWLEDGED).await?;
    }
    connection.round_trip().await
}
