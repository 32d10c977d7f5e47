//! Removes chitchat's randomness from its messages.
//!
//! If several nodes are equally stale, chitchat shuffles their order in a message, which also decides whose
//! values fit. Its generator can't be injected. So replies are sorted ([`straighten`]), and a request whose
//! reply would overflow is reduced to a part that fits, drawn from the run's seed ([`fit`]).

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, anyhow, bail};
use chitchat::{Chitchat, ChitchatId, Deserializable, NodeState, Serializable as _};
use rand::Rng;
use zstd::zstd_safe::{CCtx, DCtx, get_error_name};

/// The maximum message size, magic number and version, message kinds, and block size before compression
/// (chitchat 0.11: `lib.rs`, `message.rs`, `delta.rs`).
const MAX_MESSAGE: usize = 65_507;
const PROLOGUE: usize = 3;
const SYN: u8 = 0;
const SYN_ACK: u8 = 1;
const ACK: u8 = 2;
const BLOCK: usize = 16_384;

/// Kinds of blocks (`serialize.rs`).
const NO_MORE: u8 = 0;
const COMPRESSED: u8 = 1;
const PLAIN: u8 = 2;

/// Kinds of operations in a delta (`delta.rs`).
const NODE: u8 = 0;
const VALUE: u8 = 1;
const MAX_VERSION: u8 = 2;

/// An allowance for the overhead of chitchat's blocks and their terminators.
const BLOCKS: usize = 64;
/// The size of an operation without its strings: kind, lengths, version and state.
const OPERATION: usize = 16;

thread_local! {
    // Creating a context takes longer than a message does: zstd queries the processor's features, which traps in a VM.
    static COMPRESSOR: RefCell<CCtx<'static>> = RefCell::new(CCtx::create());
    static DECOMPRESSOR: RefCell<DCtx<'static>> = RefCell::new(DCtx::create());
}

/// A node in a digest: heartbeat, garbage collected version, highest version.
type Entry = [u64; 3];
type Digest = BTreeMap<ChitchatId, Entry>;

/// The request to give chitchat instead of `message`. It is unchanged if all newer values fit in the reply;
/// otherwise it asks for as many of the most urgent ones as fit.
pub(super) fn fit(
    message: Vec<u8>,
    chitchat: &Chitchat,
    rng: &mut impl Rng,
) -> anyhow::Result<Vec<u8>> {
    let Some(kind @ (SYN | SYN_ACK)) = message.get(PROLOGUE).copied() else { return Ok(message) };
    let mut rest = message.get(PROLOGUE + 1..).unwrap_or_default();
    let digest = read_digest(&mut rest)?;
    let room = room(kind, chitchat, &digest);
    let going: BTreeSet<&ChitchatId> = chitchat.scheduled_for_deletion_nodes().collect();
    let mut stale: Vec<Stale<'_>> = chitchat
        .node_states()
        .iter()
        .filter(|(id, _)| !going.contains(id))
        .filter_map(|(id, state)| Stale::new(id, state, digest.get(id)))
        .collect();
    let total: usize = stale.iter().map(|one| one.bytes).sum();
    if total <= room {
        return Ok(message);
    }
    // chitchat's order, with ties broken by the run's random source.
    let mut drawn: Vec<(Urgency, u64, Stale<'_>)> =
        stale.drain(..).map(|one| (one.urgency, rng.next_u64(), one)).collect();
    drawn.sort_by(|one, other| (one.0, one.1, one.2.id).cmp(&(other.0, other.1, other.2.id)));
    let mut left = room;
    let mut is_full = false;
    let mut asked = digest;
    for (place, (_, _, one)) in drawn.iter().enumerate() {
        is_full |= one.bytes > left && place > 0;
        left = left.saturating_sub(one.bytes);
        if is_full {
            // Pretend that the peer already has it.
            let [_, _, version] = asked.entry(one.id.clone()).or_default();
            *version = one.state.max_version();
        }
    }
    let mut bytes = message.get(..=PROLOGUE).unwrap_or_default().to_vec();
    u16::try_from(asked.len())?.serialize(&mut bytes);
    for (id, entry) in &asked {
        id.serialize(&mut bytes);
        entry.iter().for_each(|number| number.serialize(&mut bytes));
    }
    bytes.extend_from_slice(rest);
    Ok(bytes)
}

/// The space for values in chitchat's reply, in bytes.
fn room(kind: u8, chitchat: &Chitchat, digest: &Digest) -> usize {
    let room = MAX_MESSAGE - 1 - BLOCKS;
    if kind == SYN_ACK {
        return room;
    }
    // Its own digest comes first, and lists all known nodes, including those in this request.
    let known = chitchat.node_states();
    let new = digest.keys().filter(|id| !known.contains_key(id));
    let own: usize = known.keys().chain(new).map(|id| id.serialized_len() + 24).sum();
    room.saturating_sub(own + 2)
}

/// chitchat's sending priority: first nodes unknown to the peer, by lowest version; then the nodes with the
/// most new values.
type Urgency = (bool, u64);

struct Stale<'a> {
    id: &'a ChitchatId,
    state: &'a NodeState,
    urgency: Urgency,
    /// An upper bound of the uncompressed size.
    bytes: usize,
}

impl<'a> Stale<'a> {
    /// The values of a node that are newer here than at the peer, if any.
    fn new(id: &'a ChitchatId, state: &'a NodeState, theirs: Option<&Entry>) -> Option<Self> {
        let floor = theirs.map_or(0, |[_, _, version]| *version);
        if state.max_version() <= floor {
            return None;
        }
        let mut bytes = 2 * OPERATION + id.serialized_len() + 16;
        let mut count = 0u64;
        let values = state.key_values_including_deleted();
        for (key, value) in values.filter(|(_, value)| value.version > floor) {
            bytes += OPERATION + key.len() + value.value.len();
            count += 1;
        }
        let is_known = floor > 0;
        let urgency = (is_known, if is_known { u64::MAX - count } else { state.max_version() });
        Some(Self { id, state, urgency, bytes })
    }
}

/// Splits a message that has a delta into the bytes before the delta and its blocks.
fn split_delta(message: &[u8]) -> anyhow::Result<Option<(&[u8], &[u8])>> {
    let mut rest = message.get(PROLOGUE + 1..).unwrap_or_default();
    match message.get(PROLOGUE) {
        Some(&SYN_ACK) => {
            for _ in 0..u16::deserialize(&mut rest)? {
                ChitchatId::deserialize(&mut rest)?;
                Entry::read(&mut rest)?;
            }
        }
        Some(&ACK) => {}
        _ => return Ok(None),
    }
    Ok(message.split_at_checked(message.len() - rest.len()))
}

/// The same message without compression, so that the filter and chitchat need not each create a zstd context. `None` if it
/// has no compressed delta, is malformed, or would be too long.
pub(super) fn decompressed(message: &[u8]) -> Option<Vec<u8>> {
    let (head, blocks) = split_delta(message).ok()??;
    if blocks.first() != Some(&COMPRESSED) {
        return None;
    }
    let mut bytes = head.to_vec();
    for block in unpack(blocks).ok()?.chunks(BLOCK) {
        write_block(PLAIN, block, &mut bytes).ok()?;
    }
    bytes.push(NO_MORE);
    (bytes.len() <= MAX_MESSAGE).then_some(bytes)
}

/// Sorts the nodes in a message's delta by id.
pub(super) fn straighten(message: Vec<u8>) -> anyhow::Result<Vec<u8>> {
    let Some((head, blocks)) = split_delta(&message)? else { return Ok(message) };
    let operations = unpack(blocks)?;
    let mut by_node = by_node(&operations)?;
    if by_node.is_sorted_by(|one, other| one.0 <= other.0) {
        return Ok(message);
    }
    by_node.sort_by(|one, other| one.0.cmp(&other.0));
    let mut bytes = head.to_vec();
    let operations: Vec<u8> = by_node.iter().flat_map(|(_, part)| part.iter().copied()).collect();
    for block in operations.chunks(BLOCK) {
        pack(block, &mut bytes)?;
    }
    bytes.push(NO_MORE);
    Ok(bytes)
}

/// Splits the operations of a delta by node.
fn by_node(operations: &[u8]) -> anyhow::Result<Vec<(ChitchatId, &[u8])>> {
    let mut found: Vec<(ChitchatId, usize)> = Vec::new();
    let mut rest = operations;
    while !rest.is_empty() {
        let at = operations.len() - rest.len();
        match u8::deserialize(&mut rest)? {
            NODE => {
                found.push((ChitchatId::deserialize(&mut rest)?, at));
                <[u64; 2]>::read(&mut rest)?;
            }
            VALUE => {
                String::deserialize(&mut rest)?;
                String::deserialize(&mut rest)?;
                u64::deserialize(&mut rest)?;
                u8::deserialize(&mut rest)?;
            }
            MAX_VERSION => drop(u64::deserialize(&mut rest)?),
            kind => bail!("an operation of kind {kind} in a delta"),
        }
    }
    let ends = found.iter().skip(1).map(|(_, at)| *at).chain([operations.len()]);
    let ends: Vec<usize> = ends.collect();
    let part = |((id, at), end): ((ChitchatId, usize), usize)| {
        (id, operations.get(at..end).unwrap_or_default())
    };
    Ok(found.into_iter().zip(ends).map(part).collect())
}

fn unpack(mut rest: &[u8]) -> anyhow::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    loop {
        let kind = u8::deserialize(&mut rest)?;
        if kind == NO_MORE {
            return Ok(bytes);
        }
        let length = usize::from(u16::deserialize(&mut rest)?);
        let block = rest.get(..length).context("a truncated block")?;
        rest = rest.get(length..).unwrap_or_default();
        match kind {
            COMPRESSED => {
                let mut plain = Vec::with_capacity(usize::from(u16::MAX));
                DECOMPRESSOR
                    .with_borrow_mut(|zstd| zstd.decompress(&mut plain, block))
                    .map_err(|code| anyhow!(get_error_name(code)))?;
                bytes.extend(plain);
            }
            PLAIN => bytes.extend_from_slice(block),
            kind => bail!("a block of kind {kind}"),
        }
    }
}

/// Packs a block as chitchat does: uncompressed if compression would make it longer.
fn pack(block: &[u8], to: &mut Vec<u8>) -> anyhow::Result<()> {
    let mut room = vec![0; block.len()];
    match COMPRESSOR.with_borrow_mut(|zstd| zstd.compress(room.as_mut_slice(), block, 0)) {
        Ok(length) => write_block(COMPRESSED, room.get(..length).unwrap_or_default(), to),
        Err(_) => write_block(PLAIN, block, to),
    }
}

fn write_block(kind: u8, block: &[u8], to: &mut Vec<u8>) -> anyhow::Result<()> {
    to.push(kind);
    u16::try_from(block.len())?.serialize(to);
    to.extend_from_slice(block);
    Ok(())
}

fn read_digest(bytes: &mut &[u8]) -> anyhow::Result<Digest> {
    let count = u16::deserialize(bytes)?;
    let mut digest = Digest::new();
    for _ in 0..count {
        let id = ChitchatId::deserialize(bytes)?;
        digest.insert(id, Entry::read(bytes)?);
    }
    Ok(digest)
}

trait Numbers: Sized {
    fn read(bytes: &mut &[u8]) -> anyhow::Result<Self>;
}

impl<const N: usize> Numbers for [u64; N] {
    fn read(bytes: &mut &[u8]) -> anyhow::Result<Self> {
        let mut numbers = [0; N];
        for number in &mut numbers {
            *number = u64::deserialize(bytes)?;
        }
        Ok(numbers)
    }
}

#[cfg(test)]
mod tests;
