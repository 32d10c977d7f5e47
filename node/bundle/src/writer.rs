//! Turns frames into the parts of a bundle, within a size limit.

use bytes::Bytes;
use ring::digest::{Context, SHA256};
use wattle_contracts::bundle::{CargoKind, Part, Section};
use wattle_contracts::id::{Digest, NodeId};

use crate::frame::{self, OVERHEAD};
use crate::{BundleKey, Encoding, FrameError, PackEvent};

/// Upper bounds of the bytes that the index needs for a section without its name, and for a part.
const SECTION_BYTES: u64 = 64;
const PART_BYTES: u64 = 48;

/// Writes one section at a time. Its output is a sequence of [`PackEvent`]s.
pub struct BundleWriter {
    key: BundleKey,
    next_nonce: u64,
    part_size: u64,
    /// The bytes that may still be written.
    room: u64,
    sections: Vec<Section>,
    open: Option<OpenSection>,
    events: Vec<PackEvent>,
}

struct OpenSection {
    section: Section,
    encoding: Encoding,
    /// The hash and size of the current part.
    part: (Context, u64),
    /// The room that it has used.
    used: u64,
}

impl BundleWriter {
    /// A writer of at most `room` bytes, including the sections' entries in the index.
    pub fn new(key: BundleKey, part_size: u64, room: u64) -> Self {
        let (sections, events, part_size) = (Vec::new(), Vec::new(), part_size.max(1));
        Self { key, next_nonce: 0, part_size, room, sections, open: None, events }
    }

    /// Keeps room for a later frame of `bytes`. Returns the amount to [release](Self::release), or `None` if it does not fit.
    pub fn reserve(&mut self, bytes: usize) -> Option<u64> {
        let cost = (bytes + OVERHEAD) as u64;
        let cost = cost + cost.saturating_mul(PART_BYTES).div_ceil(self.part_size);
        self.room = self.room.checked_sub(cost)?;
        Some(cost)
    }

    /// Returns reserved room.
    pub fn release(&mut self, reserved: u64) {
        self.room = self.room.saturating_add(reserved);
    }

    /// Begins a section. The previous one must be ended or discarded.
    pub fn begin(&mut self, kind: CargoKind, name: String, node: NodeId, encoding: Encoding) {
        let first_nonce = (encoding == Encoding::Encrypted).then_some(self.next_nonce);
        let section = Section { kind, name, node, items: 0, first_nonce, parts: Vec::new() };
        let part = (Context::new(&SHA256), 0);
        self.open = Some(OpenSection { section, encoding, part, used: 0 });
    }

    /// Appends a frame with this number of items, and returns whether it has fitted. If not, the section must end.
    pub fn push(&mut self, items: u32, data: &[u8]) -> Result<bool, FrameError> {
        let Some(open) = &mut self.open else { return Ok(false) };
        let mut stored = frame::encode(data, open.encoding, (&self.key, self.next_nonce))?;
        let size = stored.len() as u64;
        let entry = SECTION_BYTES + open.section.name.len() as u64 + PART_BYTES;
        let parts = (open.part.1 + size) / self.part_size;
        let cost = size + parts * PART_BYTES + if open.used == 0 { entry } else { 0 };
        let Some(room) = self.room.checked_sub(cost) else { return Ok(false) };
        (self.room, open.used) = (room, open.used + cost);
        self.next_nonce += 1;
        open.section.items += u64::from(items);
        while !stored.is_empty() {
            let free = usize::try_from(self.part_size - open.part.1).unwrap_or(usize::MAX);
            let piece: Bytes = stored.split_to(free.min(stored.len()));
            open.part.0.update(&piece);
            open.part.1 += piece.len() as u64;
            self.events.push(PackEvent::Data(piece));
            if open.part.1 == self.part_size {
                self.events.extend(open.end_part());
            }
        }
        Ok(true)
    }

    /// Ends the section. One without frames is left out.
    pub fn end(&mut self) {
        let Some(mut open) = self.open.take() else { return };
        self.events.extend(open.end_part());
        if !open.section.parts.is_empty() {
            self.sections.push(open.section);
        }
    }

    /// Drops the section, and regains its room.
    pub fn discard(&mut self) {
        let Some(open) = self.open.take() else { return };
        self.release(open.used);
        let is_kept = |digest: &Digest| {
            self.sections.iter().flat_map(|one| &one.parts).any(|part| part.digest == *digest)
        };
        let parts = open.section.parts.iter().map(|part| part.digest);
        self.events.push(PackEvent::Discard(parts.filter(|digest| !is_kept(digest)).collect()));
    }

    /// The events since the last call.
    pub fn take_events(&mut self) -> Vec<PackEvent> {
        std::mem::take(&mut self.events)
    }

    /// The sections by kind, so that a reader meets the inventory and the records first.
    pub fn finish(mut self) -> Vec<Section> {
        self.sections.sort_by_key(|section| section.kind);
        self.sections
    }
}

impl OpenSection {
    fn end_part(&mut self) -> Option<PackEvent> {
        let (hash, size) = std::mem::replace(&mut self.part, (Context::new(&SHA256), 0));
        let digest = (size > 0).then_some(digest_of(hash))?;
        self.section.parts.push(Part { digest, size });
        Some(PackEvent::EndPart(digest))
    }
}

pub(crate) fn digest_of(hash: Context) -> Digest {
    Digest::from_bytes(hash.finish().as_ref().try_into().unwrap_or_default())
}
