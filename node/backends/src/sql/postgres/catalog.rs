//! Caches of a database's types, which save round trips.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::Arc;

use parking_lot::Mutex;
use postgres_protocol::Oid;
use postgres_protocol::message::backend::Message;
use postgres_protocol::message::frontend;
use tokio_postgres::types::Type;

use super::parameters::ParameterTypes;
use crate::postgres::connections::InUse;
use crate::postgres::failure::Failure;
use crate::postgres::wire::DataRow;

/// The capacity of each cache: a type name counts 1, and a statement 1 plus an eighth of its parameters.
const MAX_WEIGHT: usize = 16_384;

#[derive(Default)]
pub(super) struct Catalog {
    /// By [`ParameterTypes::cache_key`].
    pub(super) parameters: Cache<u128, Arc<ParameterTypes>>,
    /// The names of user-defined types.
    names: Cache<Oid, String>,
}

impl Catalog {
    /// The name of a type, if that needs no query.
    pub(super) fn known_type_name(&self, oid: Oid) -> Option<String> {
        let built_in = Type::from_oid(oid).map(|built_in| built_in.name().to_owned());
        built_in.or_else(|| self.names.get(&oid))
    }

    /// The name of a type. The connection must be ready for a query.
    pub(super) async fn type_name(
        &self,
        connection: &mut InUse,
        oid: Oid,
    ) -> Result<String, Failure> {
        if let Some(name) = self.known_type_name(oid) {
            return Ok(name);
        }
        let query = format!("SELECT typname FROM pg_catalog.pg_type WHERE oid = '{oid}'");
        frontend::query(&query, &mut connection.wire.output)?;
        let mut name = String::new();
        let found = connection.exchange(|message| {
            if let Message::DataRow(body) = message {
                DataRow(body).text(0)?.clone_into(&mut name);
            }
            Ok(())
        });
        found.await?;
        self.names.insert(oid, name.clone(), 1);
        Ok(name)
    }
}

/// A map that is emptied when the weight of all insertions exceeds [`MAX_WEIGHT`].
pub(super) struct Cache<K, V>(Mutex<(HashMap<K, V>, usize)>);

impl<K, V> Default for Cache<K, V> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<K: Eq + Hash, V: Clone> Cache<K, V> {
    pub(super) fn get(&self, key: &K) -> Option<V> {
        self.0.lock().0.get(key).cloned()
    }

    pub(super) fn insert(&self, key: K, value: V, weight: usize) {
        let (entries, total) = &mut *self.0.lock();
        *total += weight;
        if *total > MAX_WEIGHT {
            entries.clear();
            *total = weight;
        }
        entries.insert(key, value);
    }

    pub(super) fn remove(&self, key: &K) {
        self.0.lock().0.remove(key);
    }
}
