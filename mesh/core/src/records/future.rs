//! Records that are dated in the future.
//!
//! A record from more than [`MAX_AHEAD`](crate::clock::MAX_AHEAD) ahead is held back while the
//! clock that dated it is wrong. It can't be dated again afterwards, because an operator may have
//! signed it. Instead, a node that finds future dates among its own records publishes a
//! [`ClockCorrection`], and the other nodes accept those dates. Later changes of the same keys are
//! ordered directly after them ([`Clock::after_record`](crate::clock::Clock::after_record)), so
//! nothing changes when real time reaches the date.
//!
//! A node whose clock is behind publishes one too. It covers only past dates, and has no effect on the others.
//!
//! In a hardened mesh, the correction of a site that is not central counts only at that site, and for the records that are
//! addressed to it. The members' reports need none there: their dates order only their own keys. They are left out of every
//! correction, or a site could choose the range of the office's.

use std::collections::BTreeMap;
use std::time::Duration;

use rand::Rng;
use wattle_contracts::id::{CellName, NodeId};
use wattle_contracts::record::{ClockCorrection, Hlc, Record, RecordBody, RecordKey, Version};
use wattle_contracts::trust::UnixMillis;

use super::set::Report;
use super::{MAX_HELD_BACK, Moment, Output, Records};
use crate::clock::{self, TooFarAhead};
use crate::time::Time;

/// Delay before a correction is written, and between attempts. A node that has just connected learns the time first.
const CORRECTION_DELAY: Duration = Duration::from_secs(1);

/// Maximum lead of a report in a hardened mesh. The limit moves with the clock, so that every accepted version soon has
/// successors. With a fixed date, a thief could make a neighbour sign the last version of their summary, which no revocation drops.
pub const MAX_REPORT_LEAD: Duration = Duration::from_secs(1000 * 365 * 24 * 3600);

/// An index of the corrections among the records.
#[derive(Debug, Default)]
pub(super) struct Corrections {
    /// The last one of each writer. It counts while its record is current.
    by_writer: BTreeMap<NodeId, (RecordKey, Version, ClockCorrection)>,
    /// An upper bound of the dates that this node's own correction does not cover. It saves scanning the records.
    latest_uncovered: Hlc,
    due: Option<Time>,
}

impl Corrections {
    /// Indexes a record that has become current on the node `me`.
    pub(super) fn learn(&mut self, me: NodeId, record: &Record) {
        let Version { at, writer } = record.version;
        if let Some(correction) = ClockCorrection::of(record) {
            self.by_writer.insert(writer, (record.key.clone(), record.version, correction));
            if writer == me {
                self.latest_uncovered = Version::GREATEST.at;
            }
        } else if !self.is_covered_by(me, at) {
            self.latest_uncovered = self.latest_uncovered.max(at);
        }
    }

    fn is_covered_by(&self, writer: NodeId, at: Hlc) -> bool {
        self.by_writer.get(&writer).is_some_and(|(_, _, correction)| correction.covers(at))
    }
}

impl Records {
    /// The correction that this node has to write now, if it holds future records that its peers may be holding back.
    pub fn due_correction(&mut self, now: Time, wall: UnixMillis) -> Option<ClockCorrection> {
        let is_future = |at: &Hlc| clock::check(wall, *at).is_err();
        let is_alone =
            self.peers.is_empty() && self.remote_peers.is_empty() && self.leaves.peers.is_empty();
        if !is_future(&self.corrections.latest_uncovered) || (is_alone && !self.exchanges_bundles())
        {
            self.corrections.due = None;
            return None;
        }
        if now < *self.corrections.due.get_or_insert(now.plus(CORRECTION_DELAY)) {
            return None;
        }
        self.corrections.due = None;
        let records = self.set.iter().filter(|record| ClockCorrection::of(record).is_none());
        let records = records.filter(|record| !self.is_exempt_from_dates(record));
        let dates = records.map(|record| record.version.at);
        let dates: Vec<Hlc> = dates.filter(|at| at.millis <= ClockCorrection::LATEST.0).collect();
        let uncovered = dates.iter().filter(|at| !self.corrections.is_covered_by(self.me, **at));
        self.corrections.latest_uncovered = uncovered.max().copied().unwrap_or_default();
        if !is_future(&self.corrections.latest_uncovered) {
            return None;
        }
        let future = dates.into_iter().filter(is_future).map(|at| UnixMillis(at.millis));
        Some(ClockCorrection { from: future.clone().min()?, until: future.max()? })
    }

    /// Checks that `record` need not be held back.
    pub(super) fn check_date(&self, wall: UnixMillis, record: &Record) -> Result<(), TooFarAhead> {
        let at = record.version.at;
        if self.is_exempt_from_dates(record) {
            return if at.millis <= wall.plus(MAX_REPORT_LEAD).0 {
                Ok(())
            } else {
                clock::check(wall, at)
            };
        }

        let replaced = self.uncorrected(&record.key).filter(|held| *held < record.version);
        let current = self.set.version(&record.key).max(replaced).map(|version| version.at);
        match self.check_reading(wall, at, current, record.key.addressee().as_ref()) {
            // The clock that dated it may have been set back twice.
            Err(_) if ClockCorrection::of(record).is_some() => Ok(()),
            checked => checked,
        }
    }

    /// Checks that a record dated `at` need not be held back, where the current one of its key is dated `current`.
    pub(super) fn check_reading(
        &self,
        wall: UnixMillis,
        at: Hlc,
        current: Option<Hlc>,
        addressee: Option<&CellName>,
    ) -> Result<(), TooFarAhead> {
        let Err(why) = clock::check(wall, at) else { return Ok(()) };
        let is_addressee = |writer: NodeId| {
            self.rights().zip(addressee).is_some_and(|(rights, site)| rights.is_at(writer, site))
        };
        let covers = |(key, version, correction): &(RecordKey, Version, ClockCorrection)| {
            correction.covers(at)
                && self.set.version(key) == Some(*version)
                && (self.trusts_clock_of(version.writer) || is_addressee(version.writer))
        };
        let follows = current.is_some_and(|current| clock::is_within_a_step(current, at));
        if follows || self.corrections.by_writer.values().any(covers) { Ok(()) } else { Err(why) }
    }

    /// Whether `node` has a say in the dates that this node accepts and writes.
    pub(super) fn trusts_clock_of(&self, node: NodeId) -> bool {
        self.hardened().is_none_or(|rights| rights.speaks_for(node, &self.leaves.cell))
    }

    /// Whether the mesh is hardened, and `record` is one that any member may write and date.
    pub(super) fn is_exempt_from_dates(&self, record: &Record) -> bool {
        let is_by_member = Report::of(&record.key).is_some()
            || matches!(record.body, RecordBody::Membership(_) | RecordBody::NodeKeyRotation(_));
        is_by_member && self.hardened().is_some()
    }

    /// The held-back version of `key` in a hardened mesh. No correction may come for it, so a change has to follow it, or it
    /// would undo that change on its date.
    pub(super) fn uncorrected(&self, key: &RecordKey) -> Option<Version> {
        let held = self.held_back.get(key).filter(|_| self.hardened().is_some())?;
        Some(held.version).filter(|version| version.at.millis < ClockCorrection::LATEST.0)
    }

    pub(super) fn is_held_back(&self, key: &RecordKey, version: Version) -> bool {
        self.held_back.get(key).is_some_and(|held| held.version == version)
    }

    /// Holds back a record from the future. Of several with one key, the one that is due first is
    /// kept.
    pub(super) fn hold_back(&mut self, record: Record) {
        // Its date never comes.
        if self.is_exempt_from_dates(&record) {
            return;
        }

        let is_full = self.held_back.len() >= MAX_HELD_BACK;
        match self.held_back.get_mut(&record.key) {
            Some(held) if held.version <= record.version => {}
            Some(held) => *held = record,
            None if is_full => {}
            None => {
                self.held_back.insert(record.key.clone(), record);
            }
        }
    }

    /// Accepts the held-back records that are due.
    pub(super) fn release(
        &mut self,
        (now, wall): Moment,
        rng: &mut impl Rng,
        out: &mut Vec<Output>,
    ) {
        let mut held_back = std::mem::take(&mut self.held_back);
        let is_due = |_: &RecordKey, held: &mut Record| self.check_date(wall, held).is_ok();
        let due: Vec<Record> = held_back.extract_if(.., is_due).map(|(_, record)| record).collect();
        self.held_back = held_back;
        let mut news = Vec::new();
        for record in due {
            match self.take((now, wall), record, &mut Vec::new(), out) {
                Ok(taken) => news.extend(taken),
                Err(reason) => out.push(Output::Refused { from: None, reason }),
            }
        }
        self.spread(now, &news, None, rng, out);
    }
}
