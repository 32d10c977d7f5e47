//! Reads what the log has stored, in the shop's database or on the node's disk.

use std::collections::BTreeMap;

use wattle_contracts::message::Group;
use wattle_contracts::trust::UnixMillis;
use wattle_contracts::wire;

use crate::Run;

/// The states of a message in a queue, in the order of their encoding.
const STATES: [&str; 7] =
    ["waiting", "again", "parked", "handled", "expired", "dropped", "unclaimed"];

/// The state of a message in one queue.
pub(crate) struct Progress {
    pub(crate) number: usize,
    pub(crate) queue: Group,
    pub(crate) state: String,
    pub(crate) seen: UnixMillis,
}

impl Run {
    /// The numbers of the unhandled messages, and of the retained ones.
    pub(crate) fn stored_rows(&self) -> [Vec<usize>; 2] {
        if self.on_node.is_some() {
            return ["u", "r"]
                .map(|part| self.entries(part).map(|(key, _)| self.number_at(key)).collect());
        }
        ["wattle_outbox", "wattle_outbox_retained"].map(|table| {
            self.shop.database.numbers(&format!("SELECT CAST(body AS integer) FROM {table}"))
        })
    }

    pub(crate) fn stored_progress(&self) -> Vec<Progress> {
        if self.on_node.is_some() {
            let read = |(key, value): (&str, &[u8])| {
                let (position, queue) = key.split_once(' ').unwrap();
                let (state, _, _, _, seen): (u32, u32, String, u64, UnixMillis) =
                    wire::decode(value).unwrap();
                let (number, state) = (self.number_at(position), STATES[state as usize].into());
                Progress { number, queue: queue.parse().unwrap(), state, seen }
            };
            return self.entries("p").map(read).collect();
        }

        let query = "SELECT CAST(body AS integer), queue, state, seen FROM wattle_outbox_progress JOIN \
             (SELECT position, body FROM wattle_outbox UNION ALL \
             SELECT position, body FROM wattle_outbox_retained) USING (position)";
        self.shop.database.select(query, |row| {
            let (number, queue, state, seen) = <(i64, String, String, i64)>::try_from(row)?;
            let (number, seen) = (number as usize, UnixMillis(seen as u64));
            Ok(Progress { number, queue: queue.parse().unwrap(), state, seen })
        })
    }

    pub(crate) fn stored_values(&self) -> BTreeMap<String, String> {
        if self.on_node.is_some() {
            let text = |value| str::from_utf8(value).unwrap().to_owned();
            return self.entries("v").map(|(name, value)| (name.into(), text(value))).collect();
        }
        let query = "SELECT name, value FROM wattle_outbox_state";
        self.shop.database.select(query, |row| row.try_into()).into_iter().collect()
    }

    /// Number of stored rows, bodies and progress, whether or not they belong together.
    pub(crate) fn stored_count(&self) -> usize {
        let disk = &self.senders[self.leader].disk;
        let tables = ["wattle_outbox", "wattle_outbox_retained", "wattle_outbox_progress"];
        let count = |table| self.shop.database.numbers(&format!("SELECT 1 FROM {table}")).len();
        let entries = disk.entries.len() - self.entries("v").count();
        tables.map(count).iter().sum::<usize>() + entries + disk.bodies.len()
    }

    /// The entries of one `part` of the node's log, each with the rest of its key.
    fn entries(&self, part: &str) -> impl Iterator<Item = (&str, &[u8])> {
        let prefix = format!("chain/sales {part} ");
        let all = self.senders[self.leader].disk.entries.range(prefix.clone()..);
        all.map_while(move |(key, value)| Some((key.strip_prefix(&prefix)?, value.as_slice())))
    }

    fn number_at(&self, position: &str) -> usize {
        let sequence = u64::from_str_radix(position, 16).unwrap();
        self.senders[self.leader].disk.number(sequence).unwrap()
    }
}
