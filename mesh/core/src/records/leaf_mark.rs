//! The mark by which a report names the leaf that it was written in.
//!
//! The mark is part of the signed record, so all nodes agree on the audience of a record, whatever else they know.
//! A summary is marked by its [`CellRole`], and any other report by a first field in its JSON payload.

use wattle_contracts::id::CellName;
use wattle_contracts::record::{Open, OtherKey, Record, RecordBody, RecordKey, ReportKind, Right};

use crate::cells::role::CellRole;

/// The start of a marked payload. The name of the cell follows.
const PREFIX: &[u8] = br#"{"@leaf":""#;

/// Whether a leaf keeps the records of this key to itself and the hubs.
pub fn is_scoped(key: &RecordKey) -> bool {
    match key {
        RecordKey::Cell(_) => true,
        RecordKey::Other(other) => {
            other.right == Right::Member && !ReportKind::of(key).is_some_and(ReportKind::is_global)
        }
        _ => false,
    }
}

/// The only leaf that holds `record`: the one that a report was written in, or the site to which an operator's record is
/// addressed. `None` if every node holds it.
pub fn leaf_of(record: &Record) -> Option<CellName> {
    match (&record.key, &record.body) {
        (RecordKey::Cell(cell), RecordBody::Cell(summary)) => {
            CellRole::of(summary).is_leaf().then(|| cell.clone())
        }
        (key, RecordBody::Open(open)) if is_scoped(key) => {
            std::str::from_utf8(split(&open.bytes)?.0).ok()?.parse().ok()
        }
        (key, _) => key.addressee(),
    }
}

/// Replaces the mark of a payload. One that is not a JSON object, or has no room, stays unmarked.
pub(super) fn set_mark(open: &mut Open, leaf: Option<&CellName>) {
    if let Some((_, rest)) = split(&open.bytes) {
        open.bytes = [b"{", rest.strip_prefix(b",").unwrap_or(rest)].concat();
    }
    let (Some(leaf), Some(fields)) = (leaf, open.bytes.strip_prefix(b"{")) else { return };
    let end: &[u8] = if fields.starts_with(b"}") { b"\"" } else { b"\"," };
    let marked = [PREFIX, leaf.as_str().as_bytes(), end, fields].concat();
    if marked.len() <= OtherKey::MAX_BYTES_BY_MEMBER {
        open.bytes = marked;
    }
}

/// The name in a marked payload, and the bytes after its closing quote.
fn split(payload: &[u8]) -> Option<(&[u8], &[u8])> {
    let mut parts = payload.strip_prefix(PREFIX)?.splitn(2, |byte| *byte == b'"');
    Some((parts.next()?, parts.next()?))
}
