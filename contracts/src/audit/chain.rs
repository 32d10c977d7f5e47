//! The chain. Each line of a log is `HASH JSON`, where HASH is the SHA-256 of the hash before it,
//! a space and the JSON, in hexadecimal digits, so that anybody can check it with tools of the
//! system: `printf '%s %s' PREVIOUS JSON | sha256sum`. (Haber and Stornetta, "How to Time-Stamp a
//! Digital Document", 1991.)

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::{AuditEvent, Head};
use crate::id::{Digest, NodeId};
use crate::trust::UnixMillis;

/// The longest line of a log, in bytes.
pub const MAX_ENTRY_BYTES: usize = 64 * 1024;

/// The maximum length of a string in an entry, in characters. Most strings come from other nodes.
const MAX_TEXT_CHARS: usize = 1000;

/// The maximum length of the reason for an invalid entry, in characters.
const MAX_REASON_CHARS: usize = 200;

/// A log entry. The event stays JSON, because a log may contain events that this version does not know.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Entry {
    /// The entry's number. Numbers start at 1 and have no gaps.
    pub n: u64,
    /// The time by the node's clock, in milliseconds since the Unix epoch.
    pub at: u64,
    /// The event.
    #[serde(flatten)]
    pub event: serde_json::Map<String, serde_json::Value>,
}

impl Entry {
    /// Parses the event, if this version knows its kind.
    pub fn event(&self) -> Option<AuditEvent> {
        serde_json::from_value(serde_json::Value::Object(self.event.clone())).ok()
    }

    /// The kind of the event.
    pub fn what(&self) -> &str {
        self.event.get("what").and_then(serde_json::Value::as_str).unwrap_or("")
    }
}

/// The serialized form of an entry.
#[derive(Serialize)]
struct Written<'a> {
    n: u64,
    at: u64,
    #[serde(flatten)]
    event: &'a AuditEvent,
}

/// The state of a hash chain: the head that the next entry links to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Chain {
    head: Head,
}

/// The reason that a line is not the next entry of a chain.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Broken {
    /// The line is not a valid entry.
    #[error("entry {number} is malformed: {why}")]
    NoEntry {
        /// The expected entry number.
        number: u64,
        /// The reason that the line is invalid.
        why: String,
    },
    /// The hash does not match the entry's contents and the previous entry.
    #[error("entry {number} was changed, or the one before it was: its hash does not match")]
    Changed {
        /// The expected entry number.
        number: u64,
    },
    /// The entry's number does not follow that of the previous entry.
    #[error("entry {expected} is missing: found entry {found} instead")]
    Missing {
        /// The expected entry number.
        expected: u64,
        /// The entry number found.
        found: u64,
    },
}

impl Chain {
    /// The chain of an empty log of `node`.
    pub fn begin(node: NodeId) -> Self {
        let hash = Digest::of(&[b"wattle audit v1\0".as_slice(), node.as_bytes()].concat());
        Self { head: Head { number: 0, hash } }
    }

    /// The chain after the entry that `head` names.
    pub fn after(head: Head) -> Self {
        Self { head }
    }

    /// The current head.
    pub fn head(&self) -> Head {
        self.head
    }

    /// Appends an event and returns its line, without the line feed.
    pub fn append(
        &mut self,
        at: UnixMillis,
        event: &AuditEvent,
    ) -> Result<String, serde_json::Error> {
        let n = self.head.number.saturating_add(1);
        let mut json = serde_json::to_string(&Written { n, at: at.0, event })?;
        if json.len() > MAX_ENTRY_BYTES - 128 {
            json = shortened(&json)?;
        }
        let hash = self.hash_with(&json);
        self.head = Head { number: n, hash };
        Ok(format!("{} {json}", hash.hex()))
    }

    /// Checks that `line` is the next entry, and advances past it.
    pub fn follow(&mut self, line: &str) -> Result<Entry, Broken> {
        let number = self.head.number.saturating_add(1);
        // The parser's message may quote arbitrary input and goes to a terminal, so truncate it.
        let no_entry = |why: &str| {
            let why = why.chars().take(MAX_REASON_CHARS).collect();
            Broken::NoEntry { number, why }
        };
        let (hash, json) = line.split_once(' ').ok_or_else(|| no_entry("it has no hash"))?;
        let entry: Entry =
            serde_json::from_str(json).map_err(|error| no_entry(&error.to_string()))?;
        if entry.n != number {
            return Err(Broken::Missing { expected: number, found: entry.n });
        }
        let expected = self.hash_with(json);
        if expected.hex() != hash {
            return Err(Broken::Changed { number });
        }
        self.head = Head { number, hash: expected };
        Ok(entry)
    }

    /// Advances past `line` without verifying it, so that the entries after a damaged one can still
    /// be read. Returns the entry number assumed for it.
    pub fn skip(&mut self, line: &str) -> u64 {
        let said = line.split_once(' ').and_then(|(hash, json)| {
            let entry: Entry = serde_json::from_str(json).ok()?;
            let hash = format!("sha256:{hash}").parse().ok()?;
            Some(Head { number: entry.n, hash })
        });
        let next = self.head.number.saturating_add(1);
        self.head = said.unwrap_or(Head { number: next, ..self.head });
        self.head.number
    }

    fn hash_with(&self, json: &str) -> Digest {
        Digest::of(format!("{} {json}", self.head.hash.hex()).as_bytes())
    }
}

/// Truncates the long strings in an entry.
fn shortened(json: &str) -> Result<String, serde_json::Error> {
    let mut entry: Entry = serde_json::from_str(json)?;
    for value in entry.event.values_mut() {
        if let serde_json::Value::String(text) = value
            && text.chars().count() > MAX_TEXT_CHARS
        {
            *text = text.chars().take(MAX_TEXT_CHARS).chain("…".chars()).collect();
        }
    }
    serde_json::to_string(&entry)
}

/// The first line of a log file: the node that owns it, and the head that its first entry links to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Header {
    /// The node whose log it is.
    pub node: NodeId,
    /// The entry before the first one of this file.
    pub after: Head,
}

impl fmt::Display for Header {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Head { number, hash } = self.after;
        write!(f, "# wattle audit log v1, node {}, after entry {number} {}", self.node, hash.hex())
    }
}

/// The first line of an audit log is not a [`Header`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("it does not start with an audit log header (`# wattle audit log v1, node …`)")]
pub struct HeaderError;

impl FromStr for Header {
    type Err = HeaderError;

    fn from_str(line: &str) -> Result<Self, HeaderError> {
        let read = || {
            let rest = line.strip_prefix("# wattle audit log v1, node ")?;
            let (node, rest) = rest.split_once(", after entry ")?;
            let (number, hash) = rest.split_once(' ')?;
            let after =
                Head { number: number.parse().ok()?, hash: format!("sha256:{hash}").parse().ok()? };
            Some(Self { node: node.parse().ok()?, after })
        };
        read().ok_or(HeaderError)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn node() -> NodeId {
        NodeId::from_bytes([3; 32])
    }

    fn refused(why: &str) -> AuditEvent {
        AuditEvent::Refused { peer: "p".into(), why: why.into() }
    }

    fn log(whys: &[String]) -> Vec<String> {
        let mut chain = Chain::begin(node());
        let line = |(at, why): (usize, &String)| {
            chain.append(UnixMillis(at as u64), &refused(why)).unwrap()
        };
        whys.iter().enumerate().map(line).collect()
    }

    fn check(lines: &[String]) -> Result<Head, Broken> {
        let mut chain = Chain::begin(node());
        lines.iter().try_for_each(|line| chain.follow(line).map(drop))?;
        Ok(chain.head())
    }

    #[test]
    fn a_line_can_be_checked_without_this_code() {
        let lines = log(&["a".into(), "b".into()]);
        let (first, _) = lines[0].split_once(' ').unwrap();
        let (second, json) = lines[1].split_once(' ').unwrap();
        assert_eq!(Digest::of(format!("{first} {json}").as_bytes()).hex(), second);
        assert_eq!(json, r#"{"n":2,"at":1,"what":"refused","peer":"p","why":"b"}"#);
    }

    #[test]
    fn overlong_text_is_truncated() {
        let lines = log(&["\u{1}".repeat(MAX_ENTRY_BYTES)]);
        assert!(lines[0].len() < MAX_ENTRY_BYTES);
        check(&lines).unwrap();
    }

    #[test]
    fn an_invalid_entry_is_refused_with_a_short_error() {
        let line = format!("aa {{\"n\":\"{}\",\"at\":1}}", "x".repeat(10_000));
        let refused = Chain::begin(node()).follow(&line).unwrap_err().to_string();
        assert!(refused.contains("is malformed") && refused.len() < 400, "{} bytes", refused.len());
    }

    #[test]
    fn entries_after_damage_are_readable() {
        let mut lines = log(&["a".into(), "b".into(), "c".into()]);
        lines[1] = lines[1].replace("\"b\"", "\"x\"");
        let mut chain = Chain::begin(node());
        chain.follow(&lines[0]).unwrap();
        assert_eq!(chain.follow(&lines[1]), Err(Broken::Changed { number: 2 }));
        assert_eq!(chain.skip(&lines[1]), 2);
        chain.follow(&lines[2]).unwrap();
    }

    #[test]
    fn a_header_round_trips_through_text() {
        let header = Header { node: node(), after: Chain::begin(node()).head() };
        assert_eq!(header.to_string().parse(), Ok(header));
        assert!("".parse::<Header>().is_err());
    }

    proptest! {
        #[test]
        fn any_change_to_a_log_is_detected(
            whys in prop::collection::vec(".{0,20}", 2..12),
            change in 0..5_usize,
            at in any::<prop::sample::Index>(),
            to in any::<prop::sample::Index>(),
            byte in any::<prop::sample::Index>(),
        ) {
            let good = log(&whys);
            prop_assert_eq!(check(&good).unwrap().number, good.len() as u64);
            let mut bad = good.clone();
            let (at, to) = (at.index(good.len()), to.index(good.len()));
            match change {
                // Entries removed (except the last, which only a witness can detect), duplicated,
                // swapped or replaced, and one bit flipped.
                0 => { bad.remove(at.min(good.len() - 2)); }
                1 => bad.insert(to, good[at].clone()),
                2 => bad.swap(at, to),
                3 => bad[at] = log(&["other".into()]).remove(0),
                _ => {
                    let mut bytes = bad[at].clone().into_bytes();
                    let byte = byte.index(bytes.len());
                    bytes[byte] ^= 1;
                    bad[at] = String::from_utf8_lossy(&bytes).into_owned();
                }
            }
            if bad != good {
                prop_assert!(check(&bad).is_err());
            }
        }

        #[test]
        fn following_arbitrary_lines_does_not_panic(line in ".*") {
            let mut chain = Chain::begin(node());
            let _ = chain.follow(&line);
            let _ = chain.skip(&line);
            let _ = line.parse::<Header>();
        }
    }
}
