//! The disk of a sender: its queues, and the entries of its own logs.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;

use wattle_contracts::message::{Group, Stamp};
use wattle_mesh_core::outbox::{
    CopiedMessage, LogEntries, NodeReply, NodeTask, NodeWrite, Origin, Settled, StoredGroup,
    StoredMessage, StreamRow, has_row,
};

#[derive(Clone, Default)]
pub(crate) struct Disk {
    pub(crate) next: u64,
    pub(crate) copies: BTreeMap<u64, StoredMessage>,
    pub(crate) bodies: BTreeMap<u64, Vec<u8>>,
    pub(crate) groups: BTreeMap<Group, StoredGroup>,
    pub(crate) entries: BTreeMap<String, Vec<u8>>,
    pub(crate) streams: BTreeMap<String, Vec<u8>>,
    /// The numbers of all messages that were published to it.
    pub(crate) published: BTreeSet<usize>,
}

impl Disk {
    pub(crate) fn keep(&mut self, copy: CopiedMessage) {
        self.keep_carried(copy, None);
    }

    pub(crate) fn keep_carried(&mut self, copy: CopiedMessage, origin: Option<Origin>) {
        let CopiedMessage { sequence, subject, body, taken, through, groups } = copy;
        let groups: Vec<_> = groups.into_iter().map(|group| (group, None)).collect();
        let size = body.len();
        self.bodies.insert(sequence, body);
        self.next = self.next.max(sequence + 1);
        if !groups.is_empty() {
            let message = StoredMessage { sequence, subject, size, taken, through, origin, groups };
            self.copies.insert(sequence, message);
        }
    }

    pub(crate) fn save(&mut self, StreamRow { key, value }: StreamRow) {
        match value {
            Some(value) => self.streams.insert(key, value),
            None => self.streams.remove(&key),
        };
    }

    pub(crate) fn settle(&mut self, group: &Group, sequence: u64, how: &Settled) {
        let Some(message) = self.copies.get_mut(&sequence) else { return };
        let Some(at) = message.groups.iter().position(|(other, _)| other == group) else { return };
        match how {
            Settled::Parked(why) => message.groups[at].1 = Some(why.clone()),
            Settled::Handled | Settled::Expired => _ = message.groups.remove(at),
        }
        if message.groups.is_empty() {
            let provider = self.copies.remove(&sequence).unwrap().through.unwrap().provider;
            if has_row(self, &provider, sequence) == Ok(false) {
                self.bodies.remove(&sequence);
            }
        }
    }

    pub(crate) fn run(&mut self, task: NodeTask) -> NodeReply {
        let Ok((reply, NodeWrite { entries, settled, pruned })) = task.run(self);
        for (key, value) in entries {
            match value {
                Some(value) => self.entries.insert(key, value),
                None => self.entries.remove(&key),
            };
        }
        settled.iter().for_each(|(group, sequence, how)| self.settle(group, *sequence, how));
        for sequence in pruned.iter().filter(|sequence| !self.copies.contains_key(sequence)) {
            self.bodies.remove(sequence);
        }
        reply
    }

    /// The number of the message whose body is stored under `sequence`.
    pub(crate) fn number(&self, sequence: u64) -> Option<usize> {
        let (_, body) = Stamp::split(self.bodies.get(&sequence)?);
        str::from_utf8(body).ok()?.parse().ok()
    }
}

impl LogEntries for Disk {
    type Error = Infallible;

    fn walk(
        &self,
        from: &str,
        to: &str,
        visit: &mut dyn FnMut(&str, &[u8]) -> bool,
    ) -> Result<(), Infallible> {
        self.entries.range(from.to_owned()..to.to_owned()).all(|(key, value)| visit(key, value));
        Ok(())
    }

    fn body(&self, sequence: u64) -> Result<Option<Vec<u8>>, Infallible> {
        Ok(self.bodies.get(&sequence).cloned())
    }
}
