//! Drives a [`Relay`] for each database on this node that is the outbox of a messaging provider.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rand::Rng as _;
use wattle_contracts::id::ComponentId;
use wattle_contracts::provider::{SqlOperation, SqlReply, SqlRequest};
use wattle_mesh_core::outbox::{OutboxWriter, RELAY_INTERVAL, Relay, RelayedMessage};

use super::{Cx, Machine, Wake};
use crate::wasm::{StoreCall, StoreContext, StoreRequest};

/// Timeout of one statement of a relay.
const STATEMENT_TIMEOUT: Duration = Duration::from_secs(30);

/// The part of one node in the outboxes of databases.
#[derive(Debug, Default)]
pub(super) struct SimRelays {
    /// By provider and database.
    running: BTreeMap<(ComponentId, String), Relay>,
    is_scheduled: bool,
    /// Created on first use, so that other apps draw no random number for it.
    pub(super) writer: Option<OutboxWriter>,
}

impl SimRelays {
    /// Reads all rows again, after the disk has refused a message. Returns whether there is any relay.
    pub(super) fn rewind(&mut self) -> bool {
        self.running.values_mut().for_each(|relay| relay.retry_from(1));
        !self.running.is_empty()
    }
}

impl Machine {
    /// Relays new rows. When the interval `is_due`, it also deletes the settled ones.
    pub(super) fn step_relays(&mut self, is_due: bool, cx: &mut Cx<'_>) {
        self.relays.is_scheduled &= !is_due;
        if self.settings.code.is_none() || self.is_stopping() {
            return;
        }
        let is_served = |store: &ComponentId| self.serves_store(store);
        let stores: BTreeSet<_> = Relay::stores(&self.desired).filter(is_served).collect();
        let mut before = std::mem::take(&mut self.relays.running);
        for store in stores {
            for database in self.stores.databases(&store) {
                let key = (store.clone(), database);
                let mut relay = before.remove(&key).unwrap_or_else(|| Relay::new(store.clone()));
                relay.notify();
                self.step_relay(&key, &mut relay, is_due, cx);
                self.relays.running.insert(key, relay);
            }
        }
        let is_idle = self.relays.running.values().all(Relay::is_idle);
        if !is_idle && !std::mem::replace(&mut self.relays.is_scheduled, true) {
            cx.wake(cx.now.plus(RELAY_INTERVAL), Wake::Relays);
        }
    }

    fn step_relay(
        &mut self,
        (store, database): &(ComponentId, String),
        relay: &mut Relay,
        may_delete: bool,
        cx: &mut Cx<'_>,
    ) {
        while let Some(statement) = relay.next(self.messages.outbox.copies(), may_delete) {
            let operation = SqlOperation::Run(statement);
            let request = StoreRequest::Sql(SqlRequest { database: database.clone(), operation });
            let call =
                StoreCall { source: store.clone(), origin: self.me, request, data: Vec::new() };
            let context = StoreContext {
                node: self.me,
                now: cx.now,
                wall: Duration::from_millis(cx.wall.0),
                waited: Duration::ZERO,
                time_left: STATEMENT_TIMEOUT,
                seed: cx.rng.random(),
                is_gone: &|_| false,
            };
            let result = match self.stores.run_sql(store, &call, &context) {
                Some(SqlReply::Failed(error)) => Err(error),
                Some(reply) => Ok(reply),
                // It waits for a lock.
                None => return,
            };
            let rows = relay.handle(result, &self.desired, self.messages.outbox.copies());
            let Ok(rows) = rows else { return relay.retry_from(1) };
            for RelayedMessage { position, from, subject, body } in rows.into_iter().flatten() {
                if !self.publish((&from, &subject), 0, Some(body.into()), None, cx) {
                    return relay.retry_from(position);
                }
            }
        }
    }
}
