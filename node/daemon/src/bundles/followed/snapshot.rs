//! Packs a store that has no log, as the steps that build its snapshot from an earlier one. Runs on a blocking thread.

use std::collections::HashMap;
use std::fs;

use anyhow::Result;
use tokio::runtime::Handle;
use wattle_contracts::id::Digest;
use wattle_mesh_core::following::Purpose;
use wattle_node_local::data_dir::{make_private_folder, replace_file};
use wattle_node_local::timestamp;
use wattle_node_stores::data_access::read_records;
use wattle_node_stores::followers::snapshot_tag;
use wattle_node_stores::office_copies::{MAX_PIECE, Splitter, generation_path, generations};

use super::{Packing, Step};
use crate::bundles::store_frames::{FRAME_BYTES, FrameSender};

/// The folder of the remembered pieces, which a node's backup omits. A follower's folder in it has a *list* for each packed
/// snapshot: the entries of its pieces, followed by its id.
const PIECES: &str = ".tmp-store-pieces";

/// Maximum number of pieces of one copy that are remembered: about 10 GiB. The others are sent each time.
const MAX_REMEMBERED: usize = 450_000;

/// The number of packed copies that are remembered besides the base. Any of them may be the one that arrives.
const KEPT_LISTS: usize = 8;

/// The first bytes of a piece's digest.
type PieceTag = [u8; 16];

/// The size of a piece's entry in a list: its tag and its length.
const ENTRY_BYTES: usize = size_of::<PieceTag>() + size_of::<u32>();

/// Joins adjacent pieces into steps, and sends nothing before the first difference.
struct Steps<'a> {
    out: &'a FrameSender,
    base: Option<Digest>,
    /// The time of the first piece. By then the snapshot is fixed, so it has no later write.
    taken_ms: Option<u64>,
    /// The bytes of [`Step::Begin`], until that is sent.
    preface: Option<Vec<u8>>,
    /// The range of the base that comes next, or else the bytes.
    kept: Option<(u64, u64)>,
    added: Vec<u8>,
}

impl Packing {
    /// Sends the differences from the snapshot with the tag `theirs`.
    pub(super) fn send_snapshot(&self, theirs: Option<u64>, out: &FrameSender) -> Result<()> {
        let folder = self.carrier.folder.join(PIECES).join(&self.note);
        let lists = generations(&folder);
        let is_base =
            |list: &Vec<u8>| list.last_chunk().is_some_and(|id| Some(snapshot_tag(id)) == theirs);
        let found = lists.iter().find_map(|at| {
            Some((*at, fs::read(generation_path(&folder, *at)).ok().filter(is_base)?))
        });
        let (base_at, base_list) = found.unzip();
        let remember = |list: &[u8]| {
            make_private_folder(&folder)?;
            for old in lists.iter().skip(KEPT_LISTS - 1).filter(|at| Some(**at) != base_at) {
                _ = fs::remove_file(generation_path(&folder, *old));
            }
            replace_file(&generation_path(&folder, lists.first().map_or(0, |last| last + 1)), list)
        };

        // Another node has packed the office's copy, which may still be current.
        if self.may_skip() && theirs.is_some() && base_at.is_none() {
            let (_, _, list) = self.read(|_, _| Ok(()))?;
            if is_base(&list) {
                return remember(&list);
            }
        }

        let base_list = base_list.unwrap_or_default();
        let base = base_list.last_chunk().copied().map(Digest::from_bytes);
        let known: HashMap<_, _> = pieces(&base_list).collect();
        let mut in_place = pieces(&base_list);
        let preface = Some(serde_json::to_vec(&self.preface)?);
        let mut steps = Steps { out, base, taken_ms: None, preface, kept: None, added: Vec::new() };
        let (id, entries, list) = self.read(|tag, piece| {
            steps.taken_ms.get_or_insert_with(|| timestamp::now().0);
            // A piece may occur several times, and an unchanged store must be one range.
            let same = in_place.next().filter(|(old, _)| old == tag).map(|(_, start)| start);
            match same.or_else(|| known.get(tag).copied()) {
                Some(start) => steps.keep(start, piece.len() as u64),
                None => steps.add(piece),
            }
        })?;

        // If a later snapshot was packed, the follower may have that one by now.
        let is_unchanged =
            steps.preface.is_some() && base == Some(id) && base_at.as_ref() == lists.first();
        if is_unchanged && self.may_skip() {
            return Ok(());
        }
        remember(&list)?;
        steps.flush()?;
        let is_item = !is_unchanged || self.purpose == Purpose::OfficeCopy;
        steps.send(is_item.into(), &Step::End { id, entries }, &[])
    }

    /// Visits the pieces of the store's backup. Returns its id, its number of entries, and the list of its pieces.
    fn read(
        &self,
        mut visit: impl FnMut(&PieceTag, &[u8]) -> Result<()>,
    ) -> Result<(Digest, u64, Vec<u8>)> {
        let lines = self.carrier.data.records_of(&self.instance.store)?;
        let mut splitter = Splitter::new();
        let mut list = Vec::new();
        let mut on_piece = |digest: &Digest, piece: &[u8]| {
            let tag: PieceTag = digest.as_bytes().first_chunk().copied().unwrap_or_default();
            if list.len() < MAX_REMEMBERED * ENTRY_BYTES {
                list.extend(tag.into_iter().chain(u32::try_from(piece.len())?.to_le_bytes()));
            }
            visit(&tag, piece)
        };
        let entries = read_records(lines, |bytes| splitter.push(bytes, &mut on_piece))?;
        let id = splitter.finish(&mut on_piece)?;
        list.extend(id.as_bytes());
        Ok((id, entries, list))
    }
}

/// The pieces in `list`, each with its start.
fn pieces(list: &[u8]) -> impl Iterator<Item = (PieceTag, u64)> {
    let entries = list.split_last_chunk::<32>().map(|(entries, _)| entries).unwrap_or_default();
    let mut end = 0;
    entries.as_chunks::<ENTRY_BYTES>().0.iter().map(move |entry| {
        let ([tag @ .., a, b, c, d], start) = (*entry, end);
        end += u64::from(u32::from_le_bytes([a, b, c, d]));
        (tag, start)
    })
}

impl Steps<'_> {
    fn keep(&mut self, start: u64, length: u64) -> Result<()> {
        match &mut self.kept {
            Some((first, kept)) if *first + *kept == start => *kept += length,
            _ => {
                self.flush()?;
                self.kept = Some((start, length));
            }
        }
        Ok(())
    }

    fn add(&mut self, piece: &[u8]) -> Result<()> {
        if self.kept.is_some() || self.added.len() + MAX_PIECE > FRAME_BYTES {
            self.flush()?;
        }
        self.added.extend_from_slice(piece);
        Ok(())
    }

    fn flush(&mut self) -> Result<()> {
        if let Some((start, length)) = self.kept.take() {
            self.send(0, &Step::Keep { start, length }, &[])?;
        }
        let mut added = std::mem::take(&mut self.added);
        if !added.is_empty() {
            self.send(0, &Step::Add, &added)?;
        }
        added.clear();
        self.added = added;
        Ok(())
    }

    fn send(&mut self, items: u32, step: &Step, bytes: &[u8]) -> Result<()> {
        let runtime = Handle::current();
        if let Some(preface) = self.preface.take() {
            let taken_ms = self.taken_ms.unwrap_or_else(|| timestamp::now().0);
            runtime.block_on(self.out.send(
                0,
                &Step::Begin { taken_ms, base: self.base },
                &preface,
            ))?;
        }
        runtime.block_on(self.out.send(items, step, bytes))
    }
}
