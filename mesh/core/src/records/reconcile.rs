//! Finds the differences between the records of two nodes.
//!
//! `Root` is answered, where it differs, with the hashes of the sixteen parts of everything; each
//! part that differs with those of its own parts, and so on down, until a part holds little enough
//! ([`MAX_TAGGED_ELEMENTS`]) for a tag of each element. The other side then knows what each lacks:
//! it names its own ([`RecordMessage::Differ`]), and asks for the rest. Only records that one of
//! them lacks travel whole. One difference in n elements costs about log16(n/64) lists of sixteen
//! hashes, one of tags, and the record.

use std::collections::{BTreeMap, BTreeSet};

use rand::{Rng, RngExt as _};
use wattle_contracts::control::{
    ElementId, ElementRange, NOTHING, RangeHashes, RangeTags, RecordMessage,
};
use wattle_contracts::id::{Digest, NodeId};
use wattle_contracts::record::Hlc;

use super::peer_progress::{NO_ROOT, PROOF_ROOT, Parts, Standing};
use super::ranges::{self, Element};
use super::{
    FAST_ROUND_DELAY, FRESH_BYTES, MAX_UNPRODUCTIVE_ROUNDS, MAX_WANTED, Output,
    RECORD_REQUEST_TIMEOUT, RecordRefusal, Records, SYNC_RESTART_DELAY,
};
use crate::time::Time;

/// Maximum number of elements in a range that is compared element by element.
const MAX_TAGGED_ELEMENTS: usize = 64;

/// If a peer sends tags for a range that has more elements than this here, the range is split
/// instead.
const MAX_COMPARED_TAGS: usize = 4 * MAX_TAGGED_ELEMENTS;

/// The bytes of a tag, and of what goes with each range, in a message.
const TAG_BYTES: usize = 8;
const RANGE_BYTES: usize = 16;
const RANGE_HASHES_BYTES: usize = 16 * 16 + RANGE_BYTES;
pub(super) const LINE_BYTES: usize = 16 + 14;

fn tag(salt: u64, element: &Element) -> [u8; TAG_BYTES] {
    let salted = [salt.to_le_bytes().as_slice(), &element.hash].concat();
    Digest::of(&salted).as_bytes().first_chunk().copied().unwrap_or_default()
}

fn differ(salt: u64, lines: Vec<(ElementId, Hlc)>, unknown: Vec<RangeTags>) -> RecordMessage {
    RecordMessage::Differ { salt, lines, unknown, current: Vec::new(), lost: Vec::new() }
}

fn tags_bytes(lists: &[RangeTags]) -> usize {
    lists.iter().map(|list| RANGE_BYTES + TAG_BYTES * list.tags.len()).sum()
}

impl Records {
    /// Records a step of the comparison with `from`, and schedules the next round early if its records differ. After a
    /// partition, other nodes start comparisons with this one anyway. Leaves are answered alongside.
    fn note_step(&mut self, now: Time, from: NodeId, differs: bool) {
        if self.is_leaf_peer(from) {
            return;
        }
        self.comparing = Some((from, now));
        if differs {
            self.changed = now;
        }
        if differs && self.unproductive_rounds < MAX_UNPRODUCTIVE_ROUNDS && self.is_settled() {
            self.unproductive_rounds += 1;
            self.next_round = self.next_round.min(now.plus(FAST_ROUND_DELAY));
        }
    }

    pub(super) fn compare_roots(
        &mut self,
        now: Time,
        from: NodeId,
        root: [u8; 32],
        rng: &mut impl Rng,
        out: &mut Vec<Output>,
    ) {
        self.note_root(from, root);
        if let Some(standing) = Standing::announced_by(root) {
            if standing.is_lacking() {
                self.note_lacking(from);
            }
            return;
        }
        if [NO_ROOT, PROOF_ROOT].contains(&root) {
            self.want_relay_proof();
            // Both nodes keep asking, so one that gave way to the other's request would never get a response.
            if self.awaits_records() {
                return self.describe_ranges(from, vec![ranges::ALL], rng, out);
            }
        }

        if root == self.set.compared_mut().root() {
            self.metered.agrees(now, from);
            self.note_equal(from, Standing::Unstated, Parts::ALL);
            // The partition has healed, so the peers on its other side no longer need priority.
            if self.fresh.contains(&from) {
                self.fresh.clear();
            }
            return;
        }
        let is_recent = |at: Time| now.since(at) < SYNC_RESTART_DELAY;
        let is_busy = self.comparing.is_some_and(|(_, at)| is_recent(at))
            && !self.is_leaf_peer(from)
            && !self.metered.contains(from);
        // If the requests have crossed, only one node responds.
        let crossed = self.asked.is_some_and(|(peer, at)| peer == from && is_recent(at));
        let is_theirs = crossed && self.me > from;
        if is_busy || self.is_settled() {
            self.send_fresh(now, from, out);
        }
        if !is_busy && !is_theirs {
            self.note_step(now, from, true);
            self.describe_ranges(from, vec![ranges::ALL], rng, out);
        }
    }

    /// Describes this node's side of the differing ranges: tags for small ones, and the hashes of
    /// the parts for large ones.
    fn describe_ranges(
        &mut self,
        from: NodeId,
        differ: Vec<ElementRange>,
        rng: &mut impl Rng,
        out: &mut Vec<Output>,
    ) {
        if differ.contains(&ranges::ALL) {
            self.announce_standing(from, out);
        }

        let (mut short, mut long) = (Vec::new(), Vec::new());
        for range in differ {
            let can_be_split = ranges::parts(range).next().is_some();
            match self.set.compared().count(range) {
                count if count > MAX_TAGGED_ELEMENTS && can_be_split => long.push(range),
                _ => short.push(range),
            }
        }
        // Rotate, so that other ranges get their turn next time if not all fit into one response.
        for list in [&mut short, &mut long] {
            let turn = rng.random_range(0..=list.len());
            list.rotate_left(turn);
        }
        let hashes: Vec<RangeHashes> =
            long.into_iter().map(|range| self.set.compared_mut().hashes(range)).collect();
        for list in self.batches(hashes, |_| RANGE_HASHES_BYTES) {
            out.push(Output::Send { to: from, message: RecordMessage::Ranges(list) });
        }
        let salt = rng.random();
        let tags = short.into_iter().map(|range| {
            let held = self.set.compared().elements(range);
            RangeTags { range, tags: held.into_iter().map(|(_, e)| tag(salt, e)).collect() }
        });
        for ranges in self.batches(tags, |list| RANGE_BYTES + TAG_BYTES * list.tags.len()) {
            let message = RecordMessage::Tags { salt, ranges };
            out.push(Output::Send { to: from, message });
        }
    }

    pub(super) fn compare_ranges(
        &mut self,
        now: Time,
        from: NodeId,
        theirs: &[RangeHashes],
        rng: &mut impl Rng,
        out: &mut Vec<Output>,
    ) {
        if !self.are_well_formed(from, theirs.iter().map(|hashes| hashes.range), out) {
            return;
        }
        let (mut differ, mut lines) = (Vec::new(), Vec::new());
        for theirs in theirs {
            let ours = self.set.compared_mut().hashes(theirs.range);
            self.note_hashes(from, &ours, theirs);
            let parts = ranges::parts(theirs.range).zip(ours.parts.iter().zip(&theirs.parts));
            for (part, (ours, theirs)) in parts.filter(|(_, (ours, theirs))| ours != theirs) {
                match *theirs {
                    // They have nothing there: no need for tags.
                    NOTHING if *ours != NOTHING => lines.extend(self.lines(part)),
                    _ => differ.push(part),
                }
            }
        }
        self.note_step(now, from, !differ.is_empty() || !lines.is_empty());
        self.describe_ranges(from, differ, rng, out);
        self.send_lines(from, 0, lines, Vec::new(), out);
    }

    fn lines(&self, range: ElementRange) -> Vec<(ElementId, Hlc)> {
        let held = self.set.compared().elements(range);
        held.into_iter().map(|(id, element)| (id, element.record.version.at)).collect()
    }

    fn send_lines(
        &self,
        to: NodeId,
        salt: u64,
        lines: Vec<(ElementId, Hlc)>,
        unknown: Vec<RangeTags>,
        out: &mut Vec<Output>,
    ) {
        for lines in self.batches(lines, |_| LINE_BYTES) {
            let message = differ(salt, lines, Vec::new());
            out.push(Output::Send { to, message });
        }
        for unknown in self.batches(unknown, |list| RANGE_BYTES + TAG_BYTES * list.tags.len()) {
            match out.last_mut() {
                // Both in one message, where both are short.
                Some(Output::Send {
                    to: last,
                    message: RecordMessage::Differ { salt: of, lines, unknown: also, .. },
                }) if *last == to
                    && *of == salt
                    && also.is_empty()
                    && lines.len() * LINE_BYTES < self.limits.message_bytes / 2 =>
                {
                    *also = unknown;
                }
                _ => {
                    let message = differ(salt, Vec::new(), unknown);
                    out.push(Output::Send { to, message });
                }
            }
        }
    }

    pub(super) fn compare_tags(
        &mut self,
        now: Time,
        from: NodeId,
        salt: u64,
        theirs: Vec<RangeTags>,
        rng: &mut impl Rng,
        out: &mut Vec<Output>,
    ) {
        if !self.are_well_formed(from, theirs.iter().map(|list| list.range), out) {
            return;
        }
        let (mut too_long, mut lines, mut unknown) = (Vec::new(), Vec::new(), Vec::new());
        let (mut missing_there, mut room) = (Vec::new(), FRESH_BYTES);
        for theirs in theirs {
            let standing = (theirs.range == ranges::ALL).then(|| self.take_standing(from));
            if self.set.compared().count(theirs.range)
                > MAX_COMPARED_TAGS.max(2 * theirs.tags.len())
            {
                too_long.push(theirs.range);
                continue;
            }
            let mut tags: BTreeSet<[u8; TAG_BYTES]> = theirs.tags.into_iter().collect();
            let held = self.set.compared().elements(theirs.range);
            let ours: Vec<_> =
                held.into_iter().filter(|(_, element)| !tags.remove(&tag(salt, element))).collect();
            let has_more = !ours.is_empty();
            let bytes: usize = ours.iter().map(|(_, element)| self.cost(element)).sum();
            // Send the records at once if the peer has no other versions, so that ours can't be
            // older; or if they are so small that asking which are older would cost more.
            if tags.is_empty() || bytes <= room {
                room = room.saturating_sub(bytes);
                missing_there.extend(ours.into_iter().map(|(id, _)| id));
            } else {
                lines.extend(ours.into_iter().map(|(id, e)| (id, e.record.version.at)));
            }
            if !tags.is_empty() {
                unknown.push(RangeTags { range: theirs.range, tags: tags.into_iter().collect() });
            } else if let Some(standing) = standing {
                if has_more {
                    self.note_fetched(from, standing, Parts::ALL);
                } else {
                    self.note_equal(from, standing, Parts::ALL);
                }
            }
        }
        let is_equal = too_long.is_empty() && missing_there.is_empty() && unknown.is_empty();
        self.note_step(now, from, !is_equal);
        self.describe_ranges(from, too_long, rng, out);
        let (missing_there, offered) = self.push_or_offer(from, missing_there);
        lines.extend(offered);
        let bytes = missing_there.iter().filter_map(|id| self.set.ranges.get(id));
        let bytes: usize = bytes.map(|element| self.cost(element)).sum();
        let mut answer = Vec::new();
        self.send_lines(from, salt, lines, unknown, &mut answer);
        let mut pushes = Vec::new();
        self.send(from, missing_there, &mut pushes);
        // A few records share one message with the request.
        match (pushes.as_mut_slice(), answer.first_mut()) {
            (
                [Output::Send { message: RecordMessage::Push { current, lost }, .. }],
                Some(Output::Send {
                    message:
                        RecordMessage::Differ {
                            lines, unknown, current: there, lost: lost_there, ..
                        },
                    ..
                }),
            ) if bytes + lines.len() * LINE_BYTES + tags_bytes(unknown)
                <= self.limits.message_bytes =>
            {
                (*there, *lost_there) = (std::mem::take(current), std::mem::take(lost));
            }
            _ => out.append(&mut pushes),
        }
        out.append(&mut answer);
    }

    pub(super) fn compare_lines(
        &mut self,
        (now, wall): super::Moment,
        from: NodeId,
        salt: u64,
        lines: Vec<(ElementId, Hlc)>,
        unknown: Vec<RangeTags>,
        out: &mut Vec<Output>,
    ) {
        if !self.are_well_formed(from, unknown.iter().map(|list| list.range), out) {
            return;
        }
        let mut want = Vec::new();
        let mut send = BTreeMap::new();
        let mut older_here = BTreeSet::new();
        for (id, at) in lines {
            match self.set.ranges.get(&id).map(|ours| ours.record.version.at) {
                None => want.push((id, at)),
                Some(ours) if ours < at => {
                    older_here.insert(id);
                    want.push((id, at));
                }
                Some(ours) if ours > at => drop(send.insert(id, ())),
                // The same reading with another tag means two writers, or two records of one
                // writer. Or the record has arrived since the tags were sent, and then a patch of it
                // is nearly empty. If it does differ, the peer asks for ours by its tag.
                Some(_) if self.is_only_offered(from, &id) => want.push((id, at)),
                Some(_) => {
                    send.insert(id, ());
                    want.push((id, at));
                }
            }
        }
        for asked in unknown {
            if self.set.compared().count(asked.range) > MAX_COMPARED_TAGS.max(2 * asked.tags.len())
            {
                continue;
            }
            let tags: BTreeSet<[u8; TAG_BYTES]> = asked.tags.into_iter().collect();
            let held = self.set.compared().elements(asked.range);
            let asked = held.into_iter().filter(|(_, element)| tags.contains(&tag(salt, element)));
            send.extend(asked.map(|(id, _)| (id, ())).filter(|(id, ())| !older_here.contains(id)));
        }
        // Another cell pushes no large record, so a member that offers it and stays silent must not keep it away.
        let insists = self.leaves.cells.contains_key(&from);
        self.want((now, wall), from, want, insists, out);
        self.announce_withheld(from, send.keys(), out);
        let (pushed, offered) = self.push_or_offer(from, send.into_keys());
        self.send(from, pushed, out);
        // A plain offer would be ignored by a peer that has another record with the same reading.
        self.send_lines(from, salt, offered, Vec::new(), out);
    }

    /// Requests records, except those that were just requested and those that would only be held
    /// back. If it `insists`, the requests to other peers don't count.
    pub(super) fn want(
        &mut self,
        (now, wall): super::Moment,
        from: NodeId,
        mut want: Vec<(ElementId, Hlc)>,
        insists: bool,
        out: &mut Vec<Output>,
    ) {
        let held_back: BTreeSet<Hlc> =
            self.held_back.values().map(|held| held.version.at).collect();
        let room_ahead = self.held_back.len() < super::MAX_HELD_BACK;
        want.retain(|(id, at)| {
            let asked = self.wanted.get(id).filter(|(.., peer)| !insists || *peer == from);
            let asked = asked.is_some_and(|(asked, until, _)| asked >= at && now < *until);
            let current = self.set.ranges.get(id).map(|ours| ours.record.version.at);
            let is_near = self.check_reading(wall, *at, current, None).is_ok();
            !asked && (is_near || (room_ahead && !held_back.contains(at)))
        });
        let room = MAX_WANTED.saturating_sub(self.wanted.len());
        if !insists {
            want.truncate(room);
        }
        let until = now.plus(self.round_trips.timeout(from, RECORD_REQUEST_TIMEOUT));
        for (id, at) in want.iter().take(room) {
            self.wanted.insert(*id, (*at, until, from));
        }
        let ids = want.into_iter().map(|(id, _)| id);
        for ids in self.batches(ids, |_| LINE_BYTES) {
            out.push(Output::Send { to: from, message: self.request(from, ids) });
        }
    }

    /// Whether the ranges from a peer are well-formed and disjoint. One message can then ask for no
    /// more than everything this node holds.
    fn are_well_formed(
        &self,
        from: NodeId,
        named: impl Iterator<Item = ElementRange>,
        out: &mut Vec<Output>,
    ) -> bool {
        let mut named: Vec<ElementRange> = named.collect();
        named.sort_by_key(|range| (range.path, range.digits));
        let apart = named
            .iter()
            .zip(named.iter().skip(1))
            .all(|(one, next)| !ranges::contains(*one, *next));
        if apart && named.iter().all(|range| ranges::is_well_formed(*range)) {
            return true;
        }
        let reason = RecordRefusal::Malformed("invalid or overlapping ranges");
        out.push(Output::Refused { from: Some(from), reason });
        false
    }
}
