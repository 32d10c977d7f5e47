//! The health check: whether the server accepts every command that the backend uses.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use redis::pipe;

use super::Redis;
use super::connection::Connection;
use super::failure::Failure;

/// The key of the check, behind the store's prefix. It is not UTF-8, so no component can create it.
const KEY: &[u8] = b"\xffwattle-health-check";

impl Redis {
    /// Fails if the server is unreachable or loading, or if the user may not read. If writes are expected, it also fails if
    /// the server is full or read-only, or if the user may not write. Changes nothing.
    pub(super) async fn check_health(&self) -> Result<(), Failure> {
        let key = [self.prefix("").as_bytes(), KEY].concat();
        self.client.run_hedged(|connection| self.probe(connection, &key)).await
    }

    /// From now on, a server that refuses writes fails the health check.
    pub(super) fn expect_writes(&self) {
        // Read first, so that concurrent writes don't contend for the cache line.
        if !self.expects_writes.load(Ordering::Relaxed) {
            self.expects_writes.store(true, Ordering::Relaxed);
        }
    }

    async fn probe(&self, connection: Arc<Connection>, key: &[u8]) -> Result<(), Failure> {
        let checks_rights = !connection.has_rights.load(Ordering::Relaxed);
        let mut commands = pipe();
        commands.cmd("GETRANGE").arg(key).arg(0).arg(0);
        if checks_rights {
            for name in ["EXISTS", "STRLEN", "MGET"] {
                commands.cmd(name).arg(key);
            }
            commands.cmd("SCAN").arg(0).arg("MATCH").arg(key).arg("COUNT").arg(1);
        }
        let reads = commands.len();
        // The server checks whether it may write before it finds that the key does not exist.
        commands.cmd("SET").arg(key).arg("").arg("XX");
        if checks_rights {
            commands.cmd("DEL").arg(key);
            // These two always write, unless their arguments are invalid, which the server notices after it has checked
            // the rights. They count in its error statistics, so they are not sent each time.
            commands.cmd("INCRBY").arg(key).arg("not a number");
            commands.cmd("MSET").arg(key).arg("").arg(key);
        }
        let mut outcomes = connection.query_all::<()>(&commands).await?.into_iter();
        outcomes.by_ref().take(reads).collect::<Result<(), _>>()?;
        match outcomes.next().transpose() {
            Err(Failure::Refused(_)) if !self.expects_writes.load(Ordering::Relaxed) => {
                return Ok(());
            }
            set => set?,
        };
        self.expect_writes();
        for outcome in outcomes {
            match outcome {
                Err(Failure::Refused(reply)) if reply.code() == "ERR" => {}
                outcome => outcome?,
            }
        }
        if checks_rights {
            connection.has_rights.store(true, Ordering::Relaxed);
        }
        Ok(())
    }
}
