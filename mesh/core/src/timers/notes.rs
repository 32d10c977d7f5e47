//! Keeps the runs of a site's frequent timers in that site.
//!
//! Only the nodes of one cell can run such a timer, so only they need each run. Its node sends them a *note*: the same report
//! as in its record, as a statement that never leaves the cell. Each of them keeps the notes on its disk. The record is
//! rewritten only as often as a budget allows, which is enough for a timer that is due every half hour.
//!
//! A note continues the record with the same [revision](TimerRuns::revision), and is void beside any other. So neither can
//! replace a newer one of the other kind, whatever the order of their arrival.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use wattle_contracts::id::{AppName, LocalName, NodeId};
use wattle_contracts::record::{TimerRun, TimerRuns};

use super::{Output, TimerId, Timers};
use crate::time::Time;
use crate::token_bucket::{Rate, TokenBucket};

/// The time in which the budget grows by one record, and so the usual age that a record reaches while runs go on.
pub const RECORD_INTERVAL: Duration = Duration::from_secs(15 * 60);

/// The budget of an app that has not written for long, in records.
const FULL_BUDGET: u32 = 6;

const RECORD_RATE: Rate = Rate { burst: FULL_BUDGET, every: RECORD_INTERVAL };

/// The part of that which only the start or the end of a failure may use.
const KEPT_FOR_FAILURES: u32 = 2;

/// The maximum size of a node's notes, in bytes. Each run pushes all of them twice, to each node of the cell.
const MAX_BYTES: usize = 4 << 10;

/// The notes of one node. They are JSON, as the reports in records are.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimerNotes(String);

/// The notes of the cell's nodes, as each of them stores them.
pub type CellNotes = BTreeMap<NodeId, TimerNotes>;

impl TimerNotes {
    fn new<'a>(reports: impl Iterator<Item = &'a TimerRuns>) -> Self {
        Self(serde_json::to_string(&reports.collect::<Vec<_>>()).unwrap_or_default())
    }

    /// Its reports.
    pub fn reports(&self) -> Vec<TimerRuns> {
        serde_json::from_str(&self.0).unwrap_or_default()
    }

    /// The report that continues `record`, or else that.
    pub fn continuing(&self, record: TimerRuns) -> TimerRuns {
        self.reports().into_iter().find(|note| continues(note, &record)).unwrap_or(record)
    }
}

#[derive(Debug, Default)]
pub(super) struct Notes {
    /// Whether they reach all nodes of the cell.
    pub(super) are_read: bool,
    /// The timers that only this cell runs.
    pub(super) confined: BTreeSet<TimerId>,
    /// The last notes of each node.
    stored: BTreeMap<NodeId, Vec<TimerRuns>>,
    /// The last records that a note can continue.
    records: BTreeMap<(NodeId, AppName), TimerRuns>,
    own: BTreeMap<AppName, OwnReport>,
}

/// This node's reports on one app.
#[derive(Debug, Default)]
struct OwnReport {
    /// That of the last record, which may not be stored yet.
    revision: u64,
    /// The newest report, if it is only a note.
    note: Option<TimerRuns>,
    budget: TokenBucket,
}

impl Notes {
    pub(super) fn revision(&self, app: &AppName) -> u64 {
        self.own.get(app).map_or(0, |own| own.revision)
    }

    fn own_notes(&self) -> TimerNotes {
        TimerNotes::new(self.own.values().filter_map(|own| own.note.as_ref()))
    }
}

impl Timers {
    /// Handles a node's notes. If they are this node's own, they are now on its disk. After a start, pass the stored ones
    /// before any record.
    pub fn handle_notes(&mut self, by: NodeId, notes: Vec<TimerRuns>, out: &mut Vec<Output>) {
        for note in &notes {
            let record = self.notes.records.get(&(by, note.app.clone()));
            if record.is_some_and(|record| continues(note, record)) {
                self.handle_report(by, note, out);
            }
        }
        self.notes.stored.insert(by, notes);
    }

    /// Handles a node's recorded runs. If they are this node's own, they are now on its disk.
    pub fn handle_runs(&mut self, by: NodeId, record: &TimerRuns, out: &mut Vec<Output>) {
        let key = (by, record.app.clone());
        if record.revision == 0 {
            self.notes.records.remove(&key);
            return self.handle_report(by, record, out);
        }
        self.notes.records.insert(key, record.clone());

        let mut notes = self.notes.stored.get(&by).into_iter().flatten();
        let note = notes.find(|note| continues(note, record)).cloned();
        if by == self.me {
            let revision = record.revision;
            let restarted = || OwnReport { revision, note: note.clone(), ..OwnReport::default() };
            self.notes.own.entry(record.app.clone()).or_insert_with(restarted);
        }
        self.handle_report(by, note.as_ref().unwrap_or(record), out);
    }

    /// Records all runs that are only in notes, and all later ones. Call it when the node begins to stop: it may return as
    /// Wattle 0.3.
    pub fn record_notes(&mut self, now: Time, out: &mut Vec<Output>) {
        self.notes.are_read = false;
        let noted = self.notes.own.iter().filter(|(_, own)| own.note.is_some());
        for app in noted.map(|(app, _)| app.clone()).collect::<Vec<_>>() {
            self.record(now, &app, out);
        }
    }

    /// Requests a write of this node's runs of an app's timers, as a note if it must not be a record yet.
    pub(super) fn store(&mut self, now: Time, app: &AppName, out: &mut Vec<Output>) {
        let report = self.own_runs(app);
        if now < self.record_at(&report) {
            self.notes.own.entry(app.clone()).or_default().note = Some(report);
            let notes = self.notes.own_notes();
            if notes.0.len() <= MAX_BYTES {
                return out.push(Output::Note(notes));
            }
        }
        self.record(now, app, out);
    }

    /// The apps whose notes are due to be recorded, each with that time.
    pub(super) fn due_records(&self) -> impl Iterator<Item = (&AppName, Time)> {
        let notes = self.notes.own.values().filter_map(|own| own.note.as_ref());
        notes.map(|note| (&note.app, self.record_at(note)))
    }

    fn record(&mut self, now: Time, app: &AppName, out: &mut Vec<Output>) {
        let has_confined = self.notes.confined.iter().any(|id| id.app == *app);
        let own = self.notes.own.entry(app.clone()).or_default();
        // By the clock, since a restored node would count the same revisions again.
        let next = self.wall.map_or(0, |wall| wall.0).max(own.revision.wrapping_add(1));
        own.revision = if has_confined { next } else { 0 };
        own.note = None;

        own.budget.spend(RECORD_RATE, now);
        out.push(Output::Write(self.own_runs(app)));
    }

    /// The time from which `report` is written as a record.
    fn record_at(&self, report: &TimerRuns) -> Time {
        let app = &report.app;
        let record = self.notes.records.get(&(self.me, app.clone()));
        let record = record.filter(|record| self.notes.are_read && continues(report, record));
        let Some((record, own)) = record.zip(self.notes.own.get(app)) else { return Time::ZERO };

        let is_local = |(name, run): (&LocalName, &TimerRun)| {
            record.timers.get(name) == Some(run)
                || self.notes.confined.contains(&TimerId { app: app.clone(), name: name.clone() })
        };
        if report.sites != record.sites || !report.timers.iter().all(is_local) {
            return Time::ZERO;
        }

        let fails = |run: &TimerRun| run.failed > 0;
        let has_news = |(name, run)| record.timers.get(name).is_some_and(fails) != fails(run);
        let is_running = |run: &TimerRun| run.ended.is_none() && !run.interrupted;
        let needed = if report.timers.iter().any(has_news) {
            1
        } else {
            // The end of a run that is recorded should follow at once.
            KEPT_FOR_FAILURES + 1 + u32::from(report.timers.values().any(is_running))
        };
        own.budget.available_at(RECORD_RATE, needed)
    }
}

fn continues(note: &TimerRuns, record: &TimerRuns) -> bool {
    note.app == record.app && note.revision == record.revision && record.revision != 0
}
