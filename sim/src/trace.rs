//! A hash of all events. Two runs are equal exactly when their hashes are.

use std::fmt::{self, Write as _};

use wattle_contracts::id::Digest;
use wattle_mesh_core::time::Time;

/// Number of bytes hashed at once.
const BLOCK: usize = 16 * 1024;

/// The hash of all events recorded so far.
#[derive(Debug, Clone)]
pub struct Trace {
    hash: Digest,
    events: u64,
    /// The bytes that are not hashed yet.
    pending: Text,
}

/// A buffer for both formatted text and bytes.
#[derive(Debug, Clone, Default)]
struct Text(Vec<u8>);

impl fmt::Write for Text {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        self.0.extend_from_slice(text.as_bytes());
        Ok(())
    }
}

impl Default for Trace {
    fn default() -> Self {
        Self { hash: Digest::of(b""), events: 0, pending: Text::default() }
    }
}

impl Trace {
    /// Records an event's description and payload.
    pub fn note(&mut self, event: fmt::Arguments<'_>, bytes: &[u8]) {
        let before = self.pending.0.len();
        let _ = self.pending.write_fmt(event);
        let length = (self.pending.0.len() - before) as u64;
        self.pending.0.extend_from_slice(&length.to_le_bytes());
        self.end(before, bytes);
    }

    /// Records a frequent event as numbers.
    pub fn note_numbers(&mut self, numbers: &[u64]) {
        let before = self.pending.0.len();
        for number in numbers {
            self.pending.0.extend_from_slice(&number.to_le_bytes());
        }
        self.end(before, &[]);
    }

    /// Records that a node sent or received a message over a connection.
    pub fn note_message(&mut self, at: Time, pipe: u64, node: usize, bytes: &[u8]) {
        let before = self.pending.0.len();
        for number in [micros(at), pipe, node as u64] {
            self.pending.0.extend_from_slice(&number.to_le_bytes());
        }
        self.end(before, bytes);
    }

    fn end(&mut self, before: usize, bytes: &[u8]) {
        self.pending.0.extend_from_slice(bytes);
        let length = (self.pending.0.len() - before) as u64;
        self.pending.0.extend_from_slice(&length.to_le_bytes());
        self.events += 1;
        if self.pending.0.len() >= BLOCK {
            self.hash = self.hash();
            self.pending.0.clear();
        }
    }

    /// The hash.
    pub fn hash(&self) -> Digest {
        Digest::of(&[self.hash.as_bytes().as_slice(), &self.pending.0].concat())
    }

    /// Number of recorded events.
    pub fn events(&self) -> u64 {
        self.events
    }
}

/// Converts a time to microseconds.
pub(crate) fn micros(at: Time) -> u64 {
    u64::try_from(at.elapsed().as_micros()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn different_events_give_a_different_hash() {
        let hash = |notes: &[(&str, &[u8])]| {
            let mut trace = Trace::default();
            notes.iter().for_each(|(text, bytes)| trace.note(format_args!("{text}"), bytes));
            trace.hash()
        };
        assert_eq!(hash(&[("a", b"b")]), hash(&[("a", b"b")]));
        assert_ne!(hash(&[("a", b"b")]), hash(&[("ab", b"")]));
        assert_ne!(hash(&[("a", b"b")]), hash(&[("a", b""), ("b", b"")]));
    }
}
