//! The owners of damaged pages, and the persistent note of those whose pages a rebuild had to leave out.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use redb::{
    ReadTransaction, ReadableTable as _, TableDefinition, TableError, TableHandle as _,
    WriteTransaction,
};
use serde::{Deserialize, Serialize};
use wattle_node_local::store_report::Damage;

use super::walk::{CATALOG, Fault, SYSTEM};
use crate::state::damage::{DATABASE, MESSAGES, RECORDS};
use crate::state::{KeyGap, keyvalue, records, replica_logs};

/// [`Losses`] as JSON, under the key "".
pub(super) const LOSSES: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("losses");

/// The stores that have lost data. A key-value store among them refuses all requests, since it can't tell a key that is
/// lost from one that never existed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Losses {
    /// Ranges of names, since a lost page may have held all there was of a store.
    stores: BTreeSet<Names>,
    pub(super) records: bool,
    pub(super) messages: bool,
    /// The lost keys of those stores that have lost nothing else. Version 0.3 drops this field when it adds a loss.
    #[serde(default)]
    gaps: BTreeMap<String, Vec<KeyGap>>,
}

/// A half-open range of store names.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Names {
    from: String,
    until: Option<String>,
}

impl Names {
    fn inclusive(first: Option<&str>, last: Option<&str>) -> Self {
        Self { from: first.unwrap_or_default().into(), until: last.map(successor) }
    }

    fn contains(&self, name: &str) -> bool {
        *self.from <= *name && self.until.as_deref().is_none_or(|until| name < until)
    }
}

fn successor(name: &str) -> String {
    format!("{name}\0")
}

impl Losses {
    pub(super) fn read(transaction: &ReadTransaction) -> Result<Self> {
        match transaction.open_table(LOSSES) {
            Ok(table) => {
                table.get("")?.map_or(Ok(Self::default()), |row| Self::decode(row.value()))
            }
            Err(TableError::TableDoesNotExist(_)) => Ok(Self::default()),
            Err(error) => Err(error.into()),
        }
    }

    pub(super) fn decode(row: &[u8]) -> Result<Self> {
        Ok(serde_json::from_slice(row)?)
    }

    pub(super) fn write(&self, transaction: &WriteTransaction) -> Result<()> {
        transaction.open_table(LOSSES)?.insert("", serde_json::to_vec(self)?.as_slice())?;
        Ok(())
    }

    /// Adds the owners of the rows in a damaged page.
    pub(super) fn add(&mut self, fault: &Fault) {
        let [first, last] = fault.keys.each_ref().map(Option::as_deref);
        match fault.table.as_str() {
            SYSTEM => {}
            table if table == CATALOG || table == LOSSES.name() => self.add_everything(),
            table if table == keyvalue::VALUES.name() => self.add_values([first, last]),
            table if [keyvalue::EXPIRIES.name(), keyvalue::MERGING.name()].contains(&table) => {
                let [first, last] = [first, last].map(|key| keyvalue::store_of_expiry(key?));
                self.add_stores(Names::inclusive(first, last));
            }
            table if table == keyvalue::HANDOFFS.name() => {
                let [first, last] = [first, last].map(|key| str::from_utf8(key?).ok());
                self.add_stores(Names::inclusive(first, last));
            }
            // A replica notices the gap in its log, and is copied again.
            table if table == replica_logs::REPLICAS.name() => {}
            // The tail writes its mark again before it takes more, and a note is soon replaced.
            table if [super::TAIL.name(), crate::state::notes::NOTES.name()].contains(&table) => {}
            table if records::is_table_of_records(table) => self.records = true,
            _ => self.messages = true,
        }
    }

    pub(super) fn add_everything(&mut self) {
        let stores = [Names::default()].into();
        *self = Self { stores, records: true, messages: true, gaps: BTreeMap::new() };
    }

    /// Replaces the ranges by the `known` stores in them, so that a store created later is not affected.
    pub(super) fn narrow(&mut self, known: &BTreeSet<String>) {
        let lost = known.iter().filter(|store| self.has(store));
        let exact = |names: &&Names| {
            names.until == Some(successor(&names.from)) && !keyvalue::is_spacer(&names.from)
        };
        let lost = lost.map(|store| Names::inclusive(Some(store), Some(store)));
        self.stores = lost.chain(self.stores.iter().filter(exact).cloned()).collect();
        self.gaps.retain(|store, _| self.stores.iter().any(|names| names.contains(store)));
    }

    /// Accepts the loss in one store.
    pub(super) fn remove(&mut self, store: &str) {
        self.gaps.remove(store);
        self.records &= store != RECORDS;
        self.messages &= store != MESSAGES;
        for names in std::mem::take(&mut self.stores) {
            if !names.contains(store) {
                self.stores.insert(names);
                continue;
            }
            let before = Names { from: names.from, until: Some(store.into()) };
            let after = Names { from: successor(store), until: names.until };
            let is_empty = |names: &Names| !names.contains(&names.from);
            self.stores.extend([before, after].into_iter().filter(|names| !is_empty(names)));
        }
    }

    /// The keys that `store` has lost. Empty also if they are unknown.
    pub(crate) fn gaps(&self, store: &str) -> &[KeyGap] {
        self.gaps.get(store).map(Vec::as_slice).unwrap_or_default()
    }

    /// Notes that `store` has the keys in `gap` again.
    pub(super) fn close(&mut self, store: &str, gap: &KeyGap) {
        let Some(gaps) = self.gaps.get_mut(store) else { return };
        gaps.retain(|other| other != gap);
        if gaps.is_empty() {
            self.remove(store);
        }
    }

    /// The names of the affected stores, of those that are `known`.
    pub(super) fn names<'a>(&'a self, known: &'a BTreeSet<String>) -> BTreeSet<&'a str> {
        let exact = self.stores.iter().filter(|names| names.until == Some(successor(&names.from)));
        let stores = known.iter().chain(exact.map(|names| &names.from)).map(String::as_str);
        let stores = stores.filter(|store| self.has(store) && !keyvalue::is_spacer(store));
        stores
            .chain(self.records.then_some(RECORDS))
            .chain(self.messages.then_some(MESSAGES))
            .collect()
    }

    /// A store whose lost data does not come back from other nodes, if there is one.
    pub(crate) fn first_irreplaceable(&self) -> Option<String> {
        let known = BTreeSet::new();
        let named = self.names(&known).into_iter().find(|name| *name != RECORDS);
        // A range has no names until a check has narrowed it.
        named.or((!self.stores.is_empty()).then_some(DATABASE)).map(str::to_owned)
    }

    /// Refuses a key-value store that has lost data.
    pub(crate) fn check(&self, store: &str) -> Result<(), Damage> {
        if self.has(store) { Err(Damage::lost(store, "some of its keys are lost")) } else { Ok(()) }
    }

    fn add_values(&mut self, bounds: [Option<&[u8]>; 2]) {
        let [first, last] = bounds.map(|key| key.map(keyvalue::store_of));
        let mut placed = BTreeMap::new();
        for store in first.into_iter().chain(last).filter(|store| !keyvalue::is_spacer(store)) {
            let mut gaps = self.gaps(store).to_vec();
            // After a loss of unknown keys, filling this gap would not make the store whole.
            if !gaps.is_empty() || !self.has(store) {
                gaps.push(KeyGap::of(store, bounds));
                placed.insert(store.to_owned(), gaps);
            }
        }

        self.add_stores(Names::inclusive(first, last));
        self.gaps.extend(placed);
    }

    fn add_stores(&mut self, names: Names) {
        self.gaps.retain(|store, _| !names.contains(store));
        self.stores.insert(names);
    }

    fn has(&self, store: &str) -> bool {
        self.stores.iter().any(|names| names.contains(store))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepting_one_loss_keeps_the_others_and_narrowing_frees_unknown_names() {
        let mut losses = Losses::default();
        losses.add_everything();
        losses.remove("b/data");
        losses.remove(RECORDS);
        let known = ["a/data", "b/data", "c/data"].map(String::from).into();
        assert_eq!(losses.names(&known), ["a/data", "c/data", MESSAGES].into());
        assert!(losses.has("new/data"));
        assert!(Losses { messages: false, ..losses.clone() }.first_irreplaceable().is_some());
        losses.narrow(&known);
        assert!(!losses.has("new/data"));
        losses.narrow(&BTreeSet::new());
        assert_eq!(losses.names(&BTreeSet::new()), ["a/data", "c/data", MESSAGES].into());
        assert!(losses.first_irreplaceable().is_some());
        ["a/data", "c/data", MESSAGES].into_iter().for_each(|store| losses.remove(store));
        assert_eq!(Losses { records: true, ..losses.clone() }.first_irreplaceable(), None);
        assert_eq!(losses, Losses::default());
    }
}
