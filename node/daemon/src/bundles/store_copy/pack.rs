//! Turns the backup of a store into the steps that build it from an earlier one. Runs on a blocking thread.

use std::collections::HashMap;
use std::fs;
use std::path::PathBuf;

use anyhow::{Result, bail};
use tokio::runtime::Handle;
use wattle_contracts::id::{ComponentId, Digest};
use wattle_mesh_core::roster::closing::ReportDates;
use wattle_node_api::DataLine;
use wattle_node_local::data_dir::{make_private_folder, replace_file};
use wattle_node_local::timestamp;
use wattle_node_stores::data_access::DataAccess;
use wattle_node_stores::office_copies::{MAX_PIECE, Splitter, generation_path, generations};

use super::{Preface, Step};
use crate::bundles::store_frames::{FRAME_BYTES, FrameSender};

/// Maximum number of pieces of one copy that are remembered: about 10 GiB. The others are sent each time.
const MAX_REMEMBERED: usize = 450_000;

/// The number of packed copies that are remembered besides the base. Any of them may be the one that arrives.
const KEPT_LISTS: usize = 8;

/// The first bytes of a piece's digest.
type PieceTag = [u8; 16];

/// The size of a piece's entry in a list: its tag and its length.
const ENTRY_BYTES: usize = size_of::<PieceTag>() + size_of::<u32>();

/// The packing of one store.
pub(super) struct Packer {
    pub(super) data: DataAccess,
    pub(super) store: ComponentId,
    /// It has a file for each packed copy, with the entries of its pieces followed by its id.
    pub(super) folder: PathBuf,
    /// The id of the office's copy.
    pub(super) base: Option<Digest>,
    /// The reports about the site's closing that this node has.
    pub(super) reports: ReportDates,
}

/// Joins adjacent pieces into steps, and sends nothing before the first difference.
struct Steps<'a> {
    out: &'a FrameSender,
    begin: Option<Step>,
    /// The bytes of that step.
    preface: Vec<u8>,
    /// The range of the base that comes next, or else the bytes.
    kept: Option<(u64, u64)>,
    added: Vec<u8>,
}

impl Packer {
    pub(super) fn pack(&self, out: &FrameSender) -> Result<()> {
        let lists = generations(&self.folder);
        let is_base =
            |list: &Vec<u8>| self.base.is_some_and(|base| list.ends_with(base.as_bytes()));
        let found = lists.iter().find_map(|at| {
            Some((*at, fs::read(generation_path(&self.folder, *at)).ok().filter(is_base)?))
        });
        let (base_at, base_list) = found.unzip();
        let remember = |list: &[u8]| {
            make_private_folder(&self.folder)?;
            for old in lists.iter().skip(KEPT_LISTS - 1).filter(|at| Some(**at) != base_at) {
                _ = fs::remove_file(generation_path(&self.folder, *old));
            }
            replace_file(
                &generation_path(&self.folder, lists.first().map_or(0, |last| last + 1)),
                list,
            )
        };
        // A closing waits for a copy that follows the reports, so even an unchanged store must answer.
        let may_skip = self.reports.is_empty();
        // Another node has packed the office's copy, which may still be current.
        if may_skip && self.base.is_some() && base_at.is_none() {
            let (_, _, list) = self.read(|_, _| Ok(()))?;
            if is_base(&list) {
                return remember(&list);
            }
        }

        let (base, base_list) =
            (self.base.filter(|_| base_at.is_some()), base_list.unwrap_or_default());
        let (known, mut in_place): (HashMap<_, _>, _) =
            (pieces(&base_list).collect(), pieces(&base_list));
        let begin = Some(Step::Begin { taken_ms: timestamp::now().0, base });
        let origin = self.data.origin_of(&self.store);
        let preface = serde_json::to_vec(&Preface { origin, reports: self.reports.clone() })?;
        let mut steps = Steps { out, begin, preface, kept: None, added: Vec::new() };
        let (id, entries, list) = self.read(|tag, piece| {
            // A piece may occur several times, and an unchanged store must be one range.
            let same = in_place.next().filter(|(old, _)| old == tag).map(|(_, start)| start);
            match same.or_else(|| known.get(tag).copied()) {
                Some(start) => steps.keep(start, piece.len() as u64),
                None => steps.add(piece),
            }
        })?;
        // If a later copy was packed, the office may have that one by now.
        if may_skip
            && steps.begin.is_some()
            && base == Some(id)
            && base_at.as_ref() == lists.first()
        {
            return Ok(());
        }
        remember(&list)?;
        steps.flush()?;
        steps.send(1, &Step::End { id, entries }, &[])
    }

    /// Visits the pieces of the store's backup. Returns its id, its number of entries, and the list of its pieces.
    fn read(
        &self,
        mut visit: impl FnMut(&PieceTag, &[u8]) -> Result<()>,
    ) -> Result<(Digest, u64, Vec<u8>)> {
        let (mut lines, mut splitter, mut list) =
            (self.data.records_of(&self.store)?, Splitter::new(), Vec::new());
        let mut on_piece = |digest: &Digest, piece: &[u8]| {
            let tag: PieceTag = digest.as_bytes().first_chunk().copied().unwrap_or_default();
            if list.len() < MAX_REMEMBERED * ENTRY_BYTES {
                list.extend(tag.into_iter().chain(u32::try_from(piece.len())?.to_le_bytes()));
            }
            visit(&tag, piece)
        };
        let entries = loop {
            match lines.blocking_recv() {
                Some(DataLine::Value(bytes)) => splitter.push(&bytes.0, &mut on_piece)?,
                Some(DataLine::Entries(entries)) => break entries,
                Some(DataLine::Failed(why)) => bail!(why),
                _ => bail!("the reading of the store was interrupted"),
            }
        };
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
        if let Some(begin) = self.begin.take() {
            runtime.block_on(self.out.send(0, &begin, &self.preface))?;
        }
        runtime.block_on(self.out.send(items, step, bytes))
    }
}
