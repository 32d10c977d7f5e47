//! Sends a record to another cell as a patch against a version that the receiver has.
//!
//! A large record is never pushed to another cell unasked. It is offered, and the receiver's request names the version
//! that it holds. The sender compresses the record against that *base*, or against nothing if it no longer has it. The
//! base of an app's earlier version is the declaration that it contains, which the receiver has had as the app's record.
//!
//! A patch is only an encoding. The receiver rebuilds the signed bytes, and checks them like any pushed record. If it
//! lacks the base, or the patch does not fit, it requests the whole record.
//!
//! Only a node that asks for patches gets them, and a request to an earlier release becomes a plain one
//! ([`Control::readable_by`](wattle_contracts::control::Control::readable_by)).
//!
//! Bounds: [`MAX_BASES`] replaced records of [`MAX_BASE_BYTES`] in all, in memory; [`MAX_PATCHES`] in a message, which
//! expand to no more than a push may contain.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use rand::Rng;
use wattle_contracts::control::{ElementId, RecordMessage, RecordPatch};
use wattle_contracts::id::NodeId;
use wattle_contracts::record::{AppVersion, Hlc, Record, RecordKey};
use wattle_contracts::wire;

use super::leaf_mark::{is_scoped, leaf_of};
use super::ranges::{Element, Kind};
use super::set::current_id;
use super::{Moment, Output, RecordRefusal, Records};
use crate::patch::{self, Effort};
use crate::rights::Rights;

/// Size from which a requested record is sent as a patch, in bytes. A smaller one is mostly its signature and version.
const MIN_PATCHED_BYTES: usize = 256;

/// Size from which a record is offered to another cell instead of pushed, in bytes. That costs a round trip.
const MIN_OFFERED_BYTES: usize = 1024;

/// Maximum size of a record with its signature, in bytes.
const MAX_RECORD_BYTES: usize = Record::MAX_SIZE + 1024;

/// Maximum number of patches in one message.
pub(super) const MAX_PATCHES: usize = 64;

/// Maximum number of replaced records that are kept as bases: in all, and of one key.
const MAX_BASES: usize = 128;
pub(super) const MAX_BASES_OF_KEY: usize = 3;

/// Their maximum total size, in bytes.
const MAX_BASE_BYTES: usize = 1024 * 1024;

/// The recently replaced records, oldest first.
#[derive(Debug, Default)]
pub(super) struct Bases(VecDeque<Base>);

#[derive(Debug)]
struct Base {
    id: ElementId,
    record: Arc<Record>,
    size: usize,
}

impl Bases {
    fn insert(&mut self, base: Base) {
        let is_same_key = |other: &Base| other.id == base.id;
        if self.0.iter().filter(|other| is_same_key(other)).count() >= MAX_BASES_OF_KEY
            && let Some(oldest) = self.0.iter().position(is_same_key)
        {
            self.0.remove(oldest);
        }

        self.0.push_back(base);
        while self.0.len() > MAX_BASES || self.bytes() > MAX_BASE_BYTES {
            self.0.pop_front();
        }
    }

    fn of(&self, id: ElementId) -> impl Iterator<Item = &Arc<Record>> {
        self.0.iter().filter(move |base| base.id == id).map(|base| &base.record)
    }

    fn bytes(&self) -> usize {
        self.0.iter().map(|base| base.size).sum()
    }
}

impl Records {
    /// Keeps a record of `size` bytes that was just replaced, since peers may still hold it.
    pub(super) fn keep_base(&mut self, id: ElementId, record: &Arc<Record>, size: usize) {
        // At a hub, the reports of hundreds of leaves would evict the declarations.
        let is_of_other_leaf =
            is_scoped(&record.key) && leaf_of(record).is_some_and(|leaf| leaf != self.leaves.cell);
        if size >= MIN_PATCHED_BYTES && !is_of_other_leaf {
            self.bases.insert(Base { id, record: record.clone(), size });
        }
    }

    /// Of the elements that `to` may lack, returns those to push, and the versions of those to offer.
    pub(super) fn push_or_offer(
        &self,
        to: NodeId,
        ids: impl IntoIterator<Item = ElementId>,
    ) -> (Vec<ElementId>, Vec<(ElementId, Hlc)>) {
        let mut ids: Vec<ElementId> = ids.into_iter().collect();
        if !ids.iter().any(|id| self.is_only_offered(to, id)) {
            return (ids, Vec::new());
        }

        // The small ones must not arrive a round trip earlier: a new cell would decide its role from a part of the apps.
        ids.retain(|id| self.set.ranges.get(id).is_some_and(|it| self.may_have(to, &it.record)));

        // A revocation must not depend on a request, which another member can delay.
        let key_of = |id: &ElementId| self.set.ranges.get(id).map(|element| &element.record.key);
        let (rights, others): (Vec<_>, Vec<_>) =
            ids.into_iter().partition(|id| key_of(id).is_some_and(Rights::is_about_rights));
        (rights, self.lines_of(&others))
    }

    /// Whether `peer` gets this element only on request.
    pub(super) fn is_only_offered(&self, peer: NodeId, id: &ElementId) -> bool {
        self.leaves.cells.contains_key(&peer)
            && self.patchable(peer, id).is_some_and(|one| self.cost(one) >= MIN_OFFERED_BYTES)
    }

    /// The message that requests these elements from `peer`.
    pub(super) fn request(&self, peer: NodeId, ids: Vec<ElementId>) -> RecordMessage {
        if !self.leaves.cells.contains_key(&peer) {
            return RecordMessage::Want(ids);
        }
        let held = |id| (id, self.set.ranges.get(&id).map(|held| held.record.version.at));
        RecordMessage::WantPatches(ids.into_iter().map(held).collect())
    }

    /// Responds to a request for these elements, each with the version that `to` holds.
    pub(super) fn send_patches(
        &self,
        to: NodeId,
        wanted: BTreeMap<ElementId, Option<Hlc>>,
        out: &mut Vec<Output>,
    ) {
        let mut whole = Vec::new();
        let mut patched = Vec::new();
        for (id, held) in wanted {
            match self.patchable(to, &id) {
                Some(element) => patched.push((id, element, held)),
                None => whole.push(id),
            }
        }

        // The records that grant rights are among these, and must arrive before those that need them.
        self.send(to, whole, out);
        patched.sort_by_key(|(_, element, _)| !matches!(element.record.key, RecordKey::App(_)));
        for list in self.batches(patched, |(_, element, _)| self.cost(element)) {
            for chunk in list.chunks(MAX_PATCHES) {
                let patches = chunk
                    .iter()
                    .filter_map(|(id, element, held)| self.make(to, *id, &element.record, *held));
                out.push(Output::Send { to, message: RecordMessage::Patches(patches.collect()) });
            }
        }
    }

    /// Rebuilds the records of `patches`, and handles them as if they were pushed.
    pub(super) fn take_patches(
        &mut self,
        moment: Moment,
        from: NodeId,
        patches: Vec<RecordPatch>,
        rng: &mut impl Rng,
        out: &mut Vec<Output>,
    ) {
        if patches.len() > MAX_PATCHES {
            let reason = RecordRefusal::Malformed("too many patches");
            return out.push(Output::Refused { from: Some(from), reason });
        }

        let mut records = Vec::new();
        let mut missing = Vec::new();
        let mut room = self.limits.message_bytes + MAX_RECORD_BYTES;
        for RecordPatch { id, at, base, bytes } in patches {
            let dictionary =
                base.map_or(Some(Vec::new()), |base| self.find_dictionary(from, id, base));
            let Some(dictionary) = dictionary else {
                // A neighbour may have sent the record meanwhile, which has replaced the base.
                let is_held = self.set.ranges.get(&id).is_some_and(|it| it.record.version.at >= at);
                missing.extend((!is_held).then_some(id));
                continue;
            };

            // A patch that fails may have expanded up to its limit first.
            let limit = room.min(MAX_RECORD_BYTES);
            let encoded = patch::apply(&dictionary, &bytes, limit).ok();
            room -= encoded.as_ref().map_or(limit, Vec::len);
            match encoded.and_then(|encoded| wire::decode(&encoded).ok()) {
                Some(record) => records.push(record),
                None => missing.push(id),
            }
        }

        self.pushed(moment, from, records, Vec::new(), rng, out);
        if !missing.is_empty() {
            out.push(Output::Send { to: from, message: RecordMessage::Want(missing) });
        }
    }

    /// The element with this id, if `peer` may get it as a patch.
    fn patchable(&self, peer: NodeId, id: &ElementId) -> Option<&Element> {
        self.set.ranges.get(id).filter(|element| {
            // All apps travel in the same kind of message, so that they arrive together.
            let is_app = matches!(element.record.key, RecordKey::App(_));
            element.kind == Kind::Current
                && (is_app || self.cost(element) >= MIN_PATCHED_BYTES)
                && !Rights::is_about_rights(&element.record.key)
                && self.may_have(peer, &element.record)
        })
    }

    fn make(
        &self,
        to: NodeId,
        id: ElementId,
        record: &Record,
        held: Option<Hlc>,
    ) -> Option<RecordPatch> {
        let of_contained = || {
            let declaration = AppVersion::read(&record.key, &record.body)?.1.record?;
            let base = (current_id(&declaration.key).ok()?, declaration.version.at);
            Some((base, dictionary(id, base.0, &declaration)?))
        };
        let of_held = || {
            let base = (id, held?);
            Some((base, self.find_dictionary(to, id, base)?))
        };
        let (base, dictionary) = of_contained().or_else(of_held).unzip();

        let encoded = wire::encode(record).ok()?;
        let bytes = patch::make(&dictionary.unwrap_or_default(), &encoded, Effort::Fast).ok()?;
        Some(RecordPatch { id, at: record.version.at, base, bytes })
    }

    /// The bytes that a patch of the element `target` refers to, if this node has that base.
    fn find_dictionary(
        &self,
        peer: NodeId,
        target: ElementId,
        (id, at): (ElementId, Hlc),
    ) -> Option<Vec<u8>> {
        let current = self.set.ranges.get(&id).map(|element| &element.record);
        let base = current.into_iter().chain(self.bases.of(id)).find(|it| it.version.at == at)?;

        // Whether a patch fits tells its sender about the base, so it must be one that the peer may read.
        self.may_have(peer, base).then(|| dictionary(target, id, base))?
    }
}

/// The encoding of `base`, as the element `target` would contain it. An app's history has its declarations in Base64.
fn dictionary(target: ElementId, id: ElementId, base: &Record) -> Option<Vec<u8>> {
    let encoded = wire::encode(base).ok()?;
    Some(if id == target { encoded } else { BASE64.encode(encoded).into_bytes() })
}
