//! Decides whether a record is accepted, and what happens to the record that it replaces.

use std::sync::Arc;

use wattle_contracts::control::ElementId;
use wattle_contracts::record::{Record, RecordError, RecordKey, SiteValues, Version};
use wattle_contracts::trust::UnixMillis;

use super::rights::AffectsRights;
use super::set::{self, Report};
use super::{Moment, Output, RecordRefusal, Records, Write};
use crate::rights::Rights;

/// The fraction of the limits that is reserved for records about members and operators; and the
/// fraction reserved for revocations alone, which only admins and the authority can write.
const RESERVED_FRACTION: usize = 16;
const RESERVED_FRACTION_FOR_REVOCATIONS: usize = 64;

impl Records {
    /// Handles a record that a peer holds as current. Returns the ids of the new elements, or none
    /// if it is already known. Elements that the peer lacks are added to `newer_here`.
    pub(super) fn take(
        &mut self,
        moment: Moment,
        record: Record,
        newer_here: &mut Vec<ElementId>,
        out: &mut Vec<Output>,
    ) -> Result<Vec<ElementId>, RecordRefusal> {
        let version = record.version;
        if self.is_held_back(&record.key, version) {
            return Ok(Vec::new());
        }
        match self.set.get(&record.key).cloned() {
            Some(known) if self.order(&record, &known).is_lt() => {
                newer_here.push(set::current_id(&record.key).map_err(RecordError::from)?);
                if version > known.version {
                    return Err(RecordRefusal::EarlierCertificate { key: record.key });
                }
                if follows(&known, &record) || self.set.has_lost(&record.key, version) {
                    return Ok(Vec::new());
                }
                // Neither writer knew of the other, so this is a concurrent write that was
                // superseded.
                self.take_lost(moment.1, Arc::new(record), out)
            }
            Some(known) if self.order(&record, &known).is_eq() => {
                // Most incoming records are exact duplicates.
                if *known == record || known.digest() == record.digest() {
                    return Ok(Vec::new());
                }
                self.settle_ambiguous(moment, &known, record, out)
            }
            // A record that is addressed to another site may be the only copy, on its way to a hub.
            None if self.is_foreign(&record) && record.key.addressee().is_none() => Ok(Vec::new()),
            _ => {
                let id = set::current_id(&record.key).map_err(RecordError::from)?;
                let news = self.accept(moment, record, out)?;
                // The sender of the winning write may lack the superseded one.
                newer_here.extend(news.iter().copied().filter(|new| *new != id));
                Ok(news)
            }
        }
    }

    /// Resolves two different records with one version: every node keeps the one with the higher
    /// digest, and reports the conflict.
    fn settle_ambiguous(
        &mut self,
        moment: Moment,
        known: &Record,
        other: Record,
        out: &mut Vec<Output>,
    ) -> Result<Vec<ElementId>, RecordRefusal> {
        let key = other.key.clone();
        let digests = (other.digest(), known.digest());
        if let (Ok(other_digest), Ok(known_digest)) = digests
            && other_digest > known_digest
        {
            self.accept(moment, other, out)?;
        }
        Err(RecordRefusal::Ambiguous { key })
    }

    /// Verifies a record and makes it current. The caller has checked that no newer one is known.
    /// Returns the ids of the new elements: the record, and a concurrent write that it superseded.
    pub(super) fn accept(
        &mut self,
        (now, wall): Moment,
        record: Record,
        out: &mut Vec<Output>,
    ) -> Result<Vec<ElementId>, RecordRefusal> {
        self.check_right(&record)?;
        self.check_node_is_known(&record)?;
        record.verify()?;
        self.check_proof(&record)?;
        if let Err(why) = self.check_date(wall, &record) {
            let key = record.key.clone();
            self.hold_back(record);
            return Err(RecordRefusal::TooFarAhead { key, why });
        }
        let size = set::size(&record).map_err(RecordError::from)?;
        let instead_of = self.report_to_evict(&record)?;
        if !self.has_room_for(&record, size) {
            let (records, bytes) = self.size();
            return Err(RecordRefusal::Full { key: record.key, records, bytes });
        }
        let id = set::current_id(&record.key).map_err(RecordError::from)?;
        if self.set.ranges.get(&id).is_some_and(|other| other.record.key != record.key) {
            return Err(RecordRefusal::Malformed("a key whose hash collides with another key"));
        }
        if let Some(key) = instead_of {
            let previous = self.set.remove(&key);
            out.push(Output::Persist(Write::CurrentGone(key.clone())));
            out.push(Output::Changed { key, previous });
        }
        let (key, record) = (record.key.clone(), Arc::new(record));
        let mut news = Vec::new();
        // Store the superseded write first, so that a crash between the two does not lose it.
        if let Some(loser) = self.set.get(&key).cloned()
            && !follows(&record, &loser)
        {
            match self.keep_lost(loser, out) {
                Ok(lost) => news.extend(lost),
                Err(reason) => out.push(Output::Refused { from: None, reason }),
            }
        }
        let previous_size = self.set.size_of(&key);
        let previous = self.set.insert_as(id, size, record.clone()).map_err(RecordError::from)?;
        if let Some((previous, size)) = previous.as_ref().zip(previous_size) {
            self.keep_base(id, previous, size);
        }
        let governs = self.learn(&record);
        if !self.is_exempt_from_dates(&record) || self.trusts_clock_of(record.version.writer) {
            self.clock.observe(wall, record.version.at);
        }
        if let Some(reason) = self.overreach_of(&record) {
            out.push(Output::Refused { from: Some(record.version.writer), reason });
        }
        self.corrections.learn(self.me, &record);
        self.wanted.remove(&id);
        out.push(Output::Persist(Write::Current(record)));
        out.push(Output::Changed { key, previous });
        news.push(id);
        match governs {
            AffectsRights::Nothing => {}
            AffectsRights::ByAuthority => self.revalidate(now, out),
            AffectsRights::ByMember => self.schedule_revalidation(now, out),
        }
        Ok(news)
    }

    /// Handles a superseded write from a peer.
    pub(super) fn take_lost(
        &mut self,
        wall: UnixMillis,
        record: Arc<Record>,
        out: &mut Vec<Output>,
    ) -> Result<Vec<ElementId>, RecordRefusal> {
        if self.set.has_lost(&record.key, record.version) {
            return Ok(Vec::new());
        }
        self.check_right(&record)?;
        record.verify()?;
        self.check_proof(&record)?;
        if let Err(why) = self.check_date(wall, &record) {
            return Err(RecordRefusal::TooFarAhead { key: record.key.clone(), why });
        }
        self.keep_lost(record, out)
    }

    /// Keeps a superseded write, if it is among the latest.
    pub(super) fn keep_lost(
        &mut self,
        record: Arc<Record>,
        out: &mut Vec<Output>,
    ) -> Result<Vec<ElementId>, RecordRefusal> {
        let (key, version) = (record.key.clone(), record.version);
        if record.is_node_report() {
            return Ok(Vec::new());
        }
        let size = set::size(&record).map_err(RecordError::from)?;
        if size > set::MAX_LOST_BYTES {
            return Err(RecordRefusal::LostTooLarge { key, size });
        }
        let total = key.addressee().map_or(self.limits.history, |_| set::MAX_LOST_OF_SITE);
        let full = self.set.lost_beside(&key).filter(|group| group.len() >= total);
        if full.and_then(|group| group.first()).is_some_and(|(oldest, _)| version < *oldest) {
            return Ok(Vec::new());
        }
        let id = set::lost_id(&key, version).map_err(RecordError::from)?;
        if !self.set.insert_lost(record.clone()).map_err(RecordError::from)? {
            return Ok(Vec::new());
        }
        self.wanted.remove(&id);
        let gone = self.set.trim_lost(&key, self.limits.history_per_key, total);
        if gone.contains(&(key.clone(), version)) {
            return Ok(Vec::new());
        }
        out.push(Output::Persist(Write::Lost(record)));
        out.extend(
            gone.into_iter().map(|(key, version)| Output::Persist(Write::LostGone(key, version))),
        );
        out.push(Output::Lost { key, version });
        Ok(vec![id])
    }

    fn has_room_for(&self, record: &Record, size: usize) -> bool {
        let known = self.set.size_of(&record.key);
        if known.is_some() && record.is_tombstone() {
            return true;
        }
        let bytes = self.set.bytes() - known.unwrap_or(0) + size;
        // There must be room for a revocation, even if members have filled the set.
        let rank = Rights::rank(&record.key);
        let of = |limit: usize| match rank {
            rank if rank <= Rights::REVOCATION => limit,
            u8::MAX => limit - limit / RESERVED_FRACTION,
            _ => limit - limit / RESERVED_FRACTION_FOR_REVOCATIONS,
        };
        let has_place = known.is_some() || self.set.len() < of(self.limits.records);
        bytes <= of(self.limits.bytes) && has_place
    }

    /// The record to evict for this one, if its writer has written too many records of a kind that
    /// any member may write. Every node keeps the latest ones. Fails if this record is older than
    /// those.
    fn report_to_evict(&self, record: &Record) -> Result<Option<RecordKey>, RecordRefusal> {
        let Some(report) = Report::of(&record.key) else { return Ok(None) };
        let writer = record.version.writer;
        let others = self.set.reports_by(writer, report).filter(|(_, key)| *key != record.key);
        let others: Vec<&(Version, RecordKey)> = others.collect();
        match others.first().filter(|_| others.len() >= report.limit()) {
            None => Ok(None),
            Some((oldest, _)) if record.version < *oldest => {
                Err(RecordRefusal::TooManyReports { key: record.key.clone(), writer })
            }
            Some((_, key)) => Ok(Some(key.clone())),
        }
    }
}

/// Whether the writer of `later` knew `earlier`. The ancestry can't tell two writes with one key apart, such as those of an
/// operator on two nodes, or of a restored node. The values of a site show it themselves.
fn follows(later: &Record, earlier: &Record) -> bool {
    later.knew(earlier.version) && SiteValues::overwritten(later, [earlier]).is_empty()
}
