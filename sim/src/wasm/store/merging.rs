//! One replica of a key-value store in `each-side` mode, on the node's own [`Replica`].

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use serde::Serialize;
use wattle_contracts::provider::{KeyValueOperation, KeyValueReply, KeyValueRequest};
use wattle_mesh_core::merge::{
    Difference, MergeError, Part, Replica, Stage, Summary, Table, Vector, split_name,
};

use super::key_value::SimulatedKeyValue;
use super::{SimulatedStore, StoreCall, StoreContext, StoreReply, StoreRequest, StoreResponse};

/// The replica on one disk. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct MergingStore(Arc<Mutex<Contents>>);

#[derive(Default)]
struct Contents {
    rows: Rows,
    values: SimulatedKeyValue,
    /// The id of its writes, which each start of the node draws again.
    writer: Option<u64>,
}

#[derive(Default)]
struct Rows(BTreeMap<String, Vec<u8>>);

/// A difference with all its parts, which travels in one piece.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct Changes(Difference, Vec<(String, Option<String>, Vec<u8>)>);

impl MergingStore {
    /// Lets it serve without a copy, as the first replica.
    pub(crate) fn found(&self) {
        _ = self.lock().step(|replica| {
            replica.enter(Stage::Ready, None);
            Ok(())
        });
    }

    /// Increments the counter of the stubs' calls. `seed` becomes its writer's id, unless it has one.
    pub(crate) fn count(&self, seed: u64, now_millis: u64) {
        let mut contents = self.lock();
        let writer = *contents.writer.get_or_insert(seed);
        let operation = KeyValueOperation::Increment("wattle-sim-stub-calls".into(), 1);
        let request = KeyValueRequest { bucket: String::new(), operation };
        _ = contents.step(|replica| replica.execute(writer, now_millis, request));
    }

    pub(crate) fn summary(&self) -> Summary {
        let contents = self.lock();
        let summary = |replica: Replica<'_, Rows>| {
            let (head, serves) = (replica.head(), replica.head().is_settled());
            Summary {
                vector: head.vector.clone(),
                checksum: serves.then_some(head.checksum),
                serves,
            }
        };
        Replica::open(&contents.rows).map(summary).unwrap_or_default()
    }

    /// The writes that a replica with the vector `base` lacks.
    pub(crate) fn changes(&self, id: u64, base: Vector) -> Result<Changes, MergeError> {
        let contents = self.lock();
        let replica = Replica::open(&contents.rows)?;
        let (difference, mut parts) = (replica.offer(id, base)?, Vec::new());
        let mut cursor = Some(String::new());
        while let Some(from) = cursor {
            let Part { from, next, rows } = replica.part(&difference, &from, usize::MAX)?;
            cursor = next.clone();
            parts.push((from, next, rows.into()));
        }
        Ok(Changes(difference, parts))
    }

    pub(crate) fn merge(&self, Changes(difference, parts): Changes) -> Result<(), MergeError> {
        let mut contents = self.lock();
        for (from, next, rows) in parts {
            let part = Part { from, next, rows: rows.into() };
            contents.step(|replica| replica.receive(&difference, &part))?;
        }
        while Replica::open(&contents.rows)?.head().is_merging {
            contents.step(|replica| replica.merge())?;
        }
        Ok(())
    }

    fn lock(&self) -> MutexGuard<'_, Contents> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl SimulatedStore for MergingStore {
    fn is_write(&self, request: &StoreRequest) -> bool {
        self.lock().values.is_write(request)
    }

    fn execute(&mut self, call: &StoreCall, context: &StoreContext<'_>) -> Option<StoreResponse> {
        let mut contents = self.lock();
        let request = match &call.request {
            StoreRequest::KeyValue(it) if it.operation.is_write() && it.check().is_ok() => it,
            _ => return contents.values.execute(call, context),
        };
        let writer = *contents.writer.get_or_insert(context.seed);
        let now_millis = u64::try_from(context.wall.as_millis()).unwrap_or(u64::MAX);
        let reply = contents.step(|replica| replica.execute(writer, now_millis, request.clone()));
        let reply = reply.unwrap_or_else(|why| KeyValueReply::Failed(why.to_string()));
        Some(StoreReply::KeyValue(reply).into())
    }

    fn restart(&mut self) {
        self.lock().writer = None;
    }
}

impl Contents {
    fn step<T>(
        &mut self,
        step: impl FnOnce(&mut Replica<'_, Rows>) -> Result<T, MergeError>,
    ) -> Result<T, MergeError> {
        let mut replica = Replica::open(&self.rows)?;
        let outcome = step(&mut replica)?;
        let changes = replica.finish()?;
        for (name, row) in changes.rows {
            match row {
                Some(row) => self.rows.0.insert(name, row),
                None => self.rows.0.remove(&name),
            };
        }
        for (name, value) in changes.values {
            self.values.put(split_name(&name)?, value);
        }
        Ok(outcome)
    }
}

impl Table for Rows {
    type Error = MergeError;

    fn get(&self, name: &str) -> Result<Option<Vec<u8>>, MergeError> {
        Ok(self.0.get(name).cloned())
    }

    fn scan(
        &self,
        from: &str,
        until: &str,
        mut visit: impl FnMut(&str, &[u8]) -> Result<bool, MergeError>,
    ) -> Result<(), MergeError> {
        for (name, row) in self.0.range(from.to_owned()..) {
            if name.as_str() >= until || !visit(name, row)? {
                break;
            }
        }
        Ok(())
    }
}
