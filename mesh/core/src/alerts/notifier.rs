//! Turns the incidents of a tracker into an ordered queue of notifications for one webhook.
//!
//! It compares states instead of passing on events: what is open, and what the webhook will know once the queue is empty. So
//! every start is followed by exactly one end, whatever was missed while the queue was full or the problem silenced.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use wattle_contracts::trust::UnixMillis;

use super::Silences;
use crate::problems::{Incident, ProblemId, Tracker};
use crate::time::Time;

/// Changes are collected until none has come for this long, but not for longer than the maximum.
const GROUP_QUIET: Duration = Duration::from_secs(3);
const MAX_GROUP_WAIT: Duration = Duration::from_secs(20);

/// The time over which the silence of metered sites is noticed if they fail together: the longest interval of keep-alives.
const WAVE_TIME: Duration = Duration::from_secs(55);

/// The numbers of notifications, and of the changes in them, at which the queue is full.
const MAX_QUEUED: usize = 256;
const MAX_QUEUED_CHANGES: usize = 8192;

/// A change of one incident.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Change {
    /// It has started.
    Started(Incident),
    /// It was a warning, and is critical now.
    Worsened(Incident),
    /// It has ended. It is described as the webhook was last told.
    Ended(Incident),
}

impl Change {
    /// The incident.
    pub fn incident(&self) -> &Incident {
        let (Self::Started(incident) | Self::Worsened(incident) | Self::Ended(incident)) = self;
        incident
    }

    fn is_metered_start(&self) -> bool {
        matches!(self, Self::Started(incident) if incident.problem.is_metered)
    }
}

/// The changes that one request carries.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Notification {
    /// The changes, at most one for each problem.
    pub changes: Vec<Change>,
}

/// The delivered incidents and the queued notifications of one webhook.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Notifier {
    delivered: BTreeMap<ProblemId, Incident>,
    queue: VecDeque<Notification>,
    #[serde(skip)]
    group: Option<Group>,
    #[serde(skip)]
    wave: Option<Wave>,
}

/// The metered sites that are found silent one after the other.
#[derive(Debug, Clone, Copy)]
struct Wave {
    begun: Time,
    /// Whether a notification has one of them.
    is_told: bool,
}

/// The changes that are being collected.
#[derive(Debug, Clone, Copy)]
struct Group {
    begun: Time,
    grown: Time,
    size: usize,
}

impl Notifier {
    /// Compares `tracker` with what the webhook knows. Returns whether a notification was queued.
    ///
    /// A silence holds back a start. The end of an incident that was told is always sent.
    pub fn handle(
        &mut self,
        now: Time,
        wall: UnixMillis,
        tracker: &Tracker,
        silences: &Silences,
    ) -> bool {
        let mut changes = self.changes(wall, tracker, silences);
        self.hold_wave(now, &mut changes);
        if changes.is_empty() {
            self.group = None;
            return false;
        }

        let size = changes.len();
        let group = self.group.get_or_insert(Group { begun: now, grown: now, size });
        if size > group.size {
            group.grown = now;
        }
        group.size = size;
        let is_due =
            now.since(group.grown) >= GROUP_QUIET || now.since(group.begun) >= MAX_GROUP_WAIT;
        if !is_due || self.is_full() {
            return false;
        }

        self.group = None;
        if let Some(wave) = &mut self.wave {
            wave.is_told |= changes.iter().any(Change::is_metered_start);
        }
        self.queue.push_back(Notification { changes });
        true
    }

    /// The notification to deliver next.
    pub fn next(&self) -> Option<&Notification> {
        self.queue.front()
    }

    /// Notes that the webhook has accepted [`Self::next`].
    pub fn mark_delivered(&mut self) {
        for change in self.queue.pop_front().into_iter().flat_map(|one| one.changes) {
            match change {
                Change::Started(incident) | Change::Worsened(incident) => {
                    self.delivered.insert(incident.problem.id.clone(), incident)
                }
                Change::Ended(incident) => self.delivered.remove(&incident.problem.id),
            };
        }
    }

    /// The incidents whose start the webhook has accepted, but not their end.
    pub fn firing(&self) -> impl Iterator<Item = &Incident> {
        self.delivered.values()
    }

    /// The number of notifications that wait.
    pub fn waiting(&self) -> usize {
        self.queue.len()
    }

    /// Adds what another sender has told the webhook.
    pub(super) fn merge(&mut self, other: &Self) {
        for (id, incident) in &other.delivered {
            self.delivered.entry(id.clone()).or_insert_with(|| incident.clone());
        }
    }

    /// Leaves the starts of metered sites out of `changes` while more may follow. One site alone is not delayed.
    fn hold_wave(&mut self, now: Time, changes: &mut Vec<Change>) {
        let count = changes.iter().filter(|change| change.is_metered_start()).count();
        if count == 0 {
            self.wave.take_if(|wave| now.since(wave.begun) >= WAVE_TIME);
            return;
        }
        let wave = self.wave.get_or_insert(Wave { begun: now, is_told: false });
        if now.since(wave.begun) < WAVE_TIME && (count > 1 || wave.is_told) {
            changes.retain(|change| !change.is_metered_start());
        }
    }

    fn is_full(&self) -> bool {
        let changes: usize = self.queue.iter().map(|one| one.changes.len()).sum();
        self.queue.len() >= MAX_QUEUED || changes >= MAX_QUEUED_CHANGES
    }

    fn changes(&self, wall: UnixMillis, tracker: &Tracker, silences: &Silences) -> Vec<Change> {
        let mut told: BTreeMap<&ProblemId, &Incident> = self.delivered.iter().collect();
        for change in self.queue.iter().flat_map(|one| &one.changes) {
            let id = &change.incident().problem.id;
            match change {
                Change::Started(incident) | Change::Worsened(incident) => told.insert(id, incident),
                Change::Ended(_) => told.remove(id),
            };
        }

        let mut changes = Vec::new();
        for open in tracker.open().filter(|it| silences.until(&it.problem.id, wall).is_none()) {
            let incident = |start| Incident { problem: open.problem.clone(), start, end: None };
            match told.get(&open.problem.id) {
                None => changes.push(Change::Started(incident(open.start))),
                Some(told) if open.problem.severity < told.problem.severity => {
                    changes.push(Change::Worsened(incident(told.start)));
                }
                Some(_) => {}
            }
        }
        for (id, told) in told.into_iter().filter(|(id, _)| !tracker.is_open(id)) {
            let end = tracker.last_end(id).unwrap_or(wall).max(told.start);
            changes.push(Change::Ended(Incident { end: Some(end), ..told.clone() }));
        }
        changes
    }
}
