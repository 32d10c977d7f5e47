//! Filters the delta of a gossip message before chitchat applies it.
//!
//! chitchat trusts its peers. A version near the end of its range crashes it at the next update, a
//! decreasing version crashes it at once, and values that a peer reports as collected or deleted
//! are no longer propagated. An honest node sends none of these, because it only ever overwrites
//! some of its own values. So nothing else is accepted about other nodes, and nothing at all about
//! this node.

use chitchat::{ChitchatId, Deserializable as _, Serializable as _, Version};
use wattle_contracts::id::NodeId;

use super::encoding::MAX_STATEMENT_BYTES;
use super::error::GossipError;
use crate::statement::Topic;

/// Maximum number of blocks in a delta. chitchat starts a new block every 16 KiB and compresses
/// each with zstd, so a block of about twenty bytes can expand to 64 KiB. This limit caps a message
/// at 4 MiB, and allows an honest datagram a compression ratio of 16.
pub(super) const MAX_BLOCKS: usize = 64;

/// Maximum decompressed size of a block (chitchat 0.11, `serialize.rs`).
const MAX_BLOCK: usize = u16::MAX as usize;

/// The block size that chitchat itself uses.
const BLOCK: usize = 16_384;

/// The highest plausible version: one update per millisecond for 34 years.
pub(super) const MAX_VERSION: Version = 1 << 40;

/// Block tags (chitchat 0.11, `serialize.rs`).
const NO_MORE_BLOCKS: u8 = 0;
const COMPRESSED: u8 = 1;
const UNCOMPRESSED: u8 = 2;

/// Operation tags within blocks (chitchat 0.11, `delta.rs`).
const NODE: u8 = 0;
const KEY_VALUE: u8 = 1;
const SET_MAX_VERSION: u8 = 2;

/// The status of a live value (chitchat 0.11, `types.rs`). Other statuses mark deletion.
const SET: u8 = 0;

/// Removes the parts of a delta that no honest peer would send to the node `own`. Returns `None` if
/// there are none. Fails if the delta is malformed or expands too much.
pub(super) fn filter_delta(bytes: &[u8], own: NodeId) -> Result<Option<Vec<u8>>, GossipError> {
    let (news, rest) = decompress_blocks(bytes)?;
    let parts = parts(&news, &own.to_string())?;
    if parts.iter().all(|part| part.is_plausible) {
        return Ok(None);
    }
    let believed = parts.iter().filter(|part| part.is_plausible);
    let news: Vec<u8> = believed.flat_map(|part| part.bytes).copied().collect();
    let mut bytes = Vec::with_capacity(news.len() + rest.len() + 64);
    for block in news.chunks(BLOCK) {
        bytes.push(UNCOMPRESSED);
        u16::try_from(block.len()).unwrap_or(u16::MAX).serialize(&mut bytes);
        bytes.extend_from_slice(block);
    }
    bytes.push(NO_MORE_BLOCKS);
    bytes.extend_from_slice(rest);
    Ok(Some(bytes))
}

/// Returns the concatenated, decompressed blocks, and the bytes that follow them.
fn decompress_blocks(mut bytes: &[u8]) -> Result<(Vec<u8>, &[u8]), GossipError> {
    let mut news = Vec::new();
    let mut buffer = Vec::new();
    for _ in 0..=MAX_BLOCKS {
        let (kind, rest) = bytes.split_first().ok_or(GossipError::Malformed("truncated delta"))?;
        bytes = rest;
        if *kind == NO_MORE_BLOCKS {
            return Ok((news, bytes));
        }
        let length = u16::deserialize(&mut bytes).map_err(GossipError::Decode)?;
        let (block, rest) = bytes
            .split_at_checked(usize::from(length))
            .ok_or(GossipError::Malformed("truncated block"))?;
        bytes = rest;
        match *kind {
            UNCOMPRESSED => news.extend_from_slice(block),
            COMPRESSED => {
                buffer.resize(MAX_BLOCK, 0);
                let length = zstd::bulk::decompress_to_buffer(block, &mut buffer)
                    .map_err(GossipError::Decompress)?;
                news.extend_from_slice(buffer.get(..length).unwrap_or_default());
            }
            _ => return Err(GossipError::Malformed("unknown block type")),
        }
    }
    Err(GossipError::TooManyBlocks)
}

/// The part of a delta that concerns one id.
struct Part<'a> {
    bytes: &'a [u8],
    is_plausible: bool,
    latest: Version,
}

fn parts<'a>(news: &'a [u8], own: &str) -> Result<Vec<Part<'a>>, GossipError> {
    let mut parts: Vec<Part<'a>> = Vec::new();
    let mut rest = news;
    while let Some((kind, mut after)) = rest.split_first() {
        let read = match *kind {
            NODE => node(&mut after, own).map(|is_plausible| {
                parts.push(Part { bytes: &[], is_plausible, latest: 0 });
            }),
            KEY_VALUE => key_value(&mut after).and_then(|said| {
                let part = parts
                    .last_mut()
                    .ok_or_else(|| anyhow::anyhow!("delta entry without a node"))?;
                let follows = said.is_some_and(|version| version > part.latest);
                part.is_plausible &= follows;
                part.latest = said.unwrap_or(part.latest);
                Ok(())
            }),
            SET_MAX_VERSION => Version::deserialize(&mut after).and_then(|_| {
                // Only sent after values were deleted, which never happens here.
                let part = parts
                    .last_mut()
                    .ok_or_else(|| anyhow::anyhow!("delta entry without a node"))?;
                part.is_plausible = false;
                Ok(())
            }),
            _ => return Err(GossipError::Malformed("unknown delta operation")),
        };
        read.map_err(GossipError::Decode)?;
        // Extend the current part to cover this operation.
        let length = rest.len() - after.len();
        if let Some(part) = parts.last_mut() {
            let begin = news.len() - rest.len() - part.bytes.len();
            part.bytes = news.get(begin..begin + part.bytes.len() + length).unwrap_or_default();
        }
        rest = after;
    }
    Ok(parts)
}

/// Reads a node header, and returns whether its id and starting version are plausible.
fn node(bytes: &mut &[u8], own: &str) -> anyhow::Result<bool> {
    let id = ChitchatId::deserialize(bytes)?;
    let collected = Version::deserialize(bytes)?;
    let from = Version::deserialize(bytes)?;
    Ok(&*id.node_id != own && collected == 0 && from <= MAX_VERSION)
}

/// Reads a key-value pair, and returns its version if it is plausible.
fn key_value(bytes: &mut &[u8]) -> anyhow::Result<Option<Version>> {
    let key = String::deserialize(bytes)?;
    let value = String::deserialize(bytes)?;
    let version = Version::deserialize(bytes)?;
    let status = u8::deserialize(bytes)?;
    let is_topic = Topic::GOSSIPED.iter().any(|topic| topic.name() == key);
    let may =
        is_topic && value.len() <= MAX_STATEMENT_BYTES && version <= MAX_VERSION && status == SET;
    Ok(may.then_some(version))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::gossip::synthetic;

    fn node(byte: u8) -> NodeId {
        NodeId::from_bytes([byte; 32])
    }

    /// A delta operation, as chitchat encodes it.
    #[derive(Debug, Clone)]
    enum DeltaOp {
        Of(u8, Version, Version),
        Value(String, String, Version, u8),
        Max(Version),
    }

    fn value(key: &str, version: Version) -> DeltaOp {
        DeltaOp::Value(key.into(), "AAAA".into(), version, SET)
    }

    fn write(told: &[DeltaOp]) -> Vec<u8> {
        let mut bytes = Vec::new();
        for one in told {
            match one {
                DeltaOp::Of(byte, collected, from) => {
                    bytes.push(NODE);
                    let id = ChitchatId::new(node(*byte).to_string(), 1, synthetic(node(*byte)));
                    id.serialize(&mut bytes);
                    [*collected, *from].iter().for_each(|number| number.serialize(&mut bytes));
                }
                DeltaOp::Value(key, value, version, status) => {
                    bytes.push(KEY_VALUE);
                    key.serialize(&mut bytes);
                    value.serialize(&mut bytes);
                    version.serialize(&mut bytes);
                    status.serialize(&mut bytes);
                }
                DeltaOp::Max(version) => {
                    bytes.push(SET_MAX_VERSION);
                    version.serialize(&mut bytes);
                }
            }
        }
        bytes
    }

    fn plain(news: &[u8]) -> Vec<u8> {
        let mut bytes = Vec::new();
        for block in news.chunks(1_000) {
            bytes.push(UNCOMPRESSED);
            (block.len() as u16).serialize(&mut bytes);
            bytes.extend_from_slice(block);
        }
        [&bytes[..], &[NO_MORE_BLOCKS]].concat()
    }

    /// The part of the delta that node 0 accepts.
    fn believed(told: &[DeltaOp]) -> Vec<u8> {
        let bytes = plain(&write(told));
        let left = filter_delta(&bytes, node(0)).unwrap().unwrap_or(bytes);
        assert_eq!(filter_delta(&left, node(0)).unwrap(), None, "twice is the same as once");
        decompress_blocks(&left).unwrap().0
    }

    #[test]
    fn an_honest_delta_is_unchanged() {
        let told =
            [DeltaOp::Of(1, 0, 3), value("about", 4), value("load", 9), DeltaOp::Of(2, 0, 0)];
        let news = write(&told);
        assert_eq!(filter_delta(&plain(&news), node(0)).unwrap(), None);
        let block = zstd::bulk::compress(&news, 0).unwrap();
        let length = (block.len() as u16).to_le_bytes();
        let packed = [&[COMPRESSED], length.as_slice(), &block, &[NO_MORE_BLOCKS]].concat();
        assert_eq!(filter_delta(&packed, node(0)).unwrap(), None);
    }

    #[test]
    fn invalid_entries_are_dropped_and_the_rest_is_kept() {
        let (before, after) =
            ([DeltaOp::Of(1, 0, 0), value("about", 1)], [DeltaOp::Of(3, 0, 7), value("runs", 8)]);
        let long = DeltaOp::Value("load".into(), "A".repeat(MAX_STATEMENT_BYTES + 1), 5, SET);
        let lies: &[&[DeltaOp]] = &[
            // About this node itself.
            &[DeltaOp::Of(0, 0, 0), value("about", 1)],
            &[DeltaOp::Of(0, 0, 0), DeltaOp::Max(u64::MAX)],
            // Versions that are out of range, set without a value, or decreasing.
            &[DeltaOp::Of(2, 0, 0), DeltaOp::Max(u64::MAX)],
            &[DeltaOp::Of(2, 0, 0), value("about", u64::MAX)],
            &[DeltaOp::Of(2, 0, 0), value("about", 5), DeltaOp::Max(3)],
            &[DeltaOp::Of(2, 0, 0), value("about", 5), value("load", 5)],
            &[DeltaOp::Of(2, 0, 0), value("about", 0)],
            &[DeltaOp::Of(2, 0, u64::MAX), value("about", 5)],
            // Collected, deleted.
            &[DeltaOp::Of(2, 1, 0), value("about", 5)],
            &[DeltaOp::Of(2, 0, 0), DeltaOp::Value("load".into(), String::new(), 5, 1)],
            &[DeltaOp::Of(2, 0, 0), DeltaOp::Value("load".into(), "AAAA".into(), 5, 2)],
            // An unknown key, and an oversized value.
            &[DeltaOp::Of(2, 0, 0), value("about", 4), value("fresh key", 5)],
            &[DeltaOp::Of(2, 0, 0), long],
        ];
        let left = write(&[before.to_vec(), after.to_vec()].concat());
        for lie in lies {
            let told = [before.to_vec(), lie.to_vec(), after.to_vec()].concat();
            assert!(believed(&told) == left, "{lie:?}");
        }
    }

    #[test]
    fn a_delta_without_a_node_or_with_a_malformed_body_is_refused() {
        for told in [&[value("about", 1)][..], &[DeltaOp::Max(1)]] {
            filter_delta(&plain(&write(told)), node(0)).unwrap_err();
        }
        filter_delta(&plain(&[9]), node(0)).unwrap_err();
        let cut = write(&[DeltaOp::Of(1, 0, 0), value("about", 1)]);
        filter_delta(&plain(&cut[..cut.len() - 1]), node(0)).unwrap_err();
    }

    fn told() -> impl Strategy<Value = DeltaOp> {
        let version = prop_oneof![0u64..20, Just(u64::MAX), Just(MAX_VERSION)];
        prop_oneof![
            (0u8..4, prop_oneof![4 => Just(0u64), 1 => any::<u64>()], 0u64..9)
                .prop_map(|(byte, collected, from)| DeltaOp::Of(byte, collected, from)),
            ("(about|load|runs|other)", "[A-Z]{0,9}", version, 0u8..3).prop_map(
                |(key, value, version, status)| DeltaOp::Value(key, value, version, status)
            ),
            any::<u64>().prop_map(DeltaOp::Max),
        ]
    }

    proptest! {
        /// For any delta, the result concerns only other nodes, is in order, and has only live values.
        #[test]
        fn a_filtered_delta_is_one_that_an_honest_peer_could_send(told in prop::collection::vec(told(), 0..30)) {
            let bytes = plain(&write(&told));
            let Ok(outcome) = filter_delta(&bytes, node(0)) else { return Ok(()) };
            let left = outcome.unwrap_or(bytes);
            prop_assert_eq!(filter_delta(&left, node(0)).unwrap(), None);
            let news = decompress_blocks(&left).unwrap().0;
            for part in parts(&news, &node(0).to_string()).unwrap() {
                prop_assert!(part.is_plausible && part.latest <= MAX_VERSION);
            }
        }
    }
}
