//! Gives the problems of successive surveys a start and an end.
//!
//! A problem starts once it has lasted for a short hold, and ends once it has been gone for a longer one. That second hold
//! grows each time the problem returns, so a line that flaps all day is a few incidents instead of hundreds.
//!
//! Holds are measured on the monotonic clock, and begin again in a tracker that was saved or sent to another node.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use wattle_contracts::trust::UnixMillis;

use super::{Problem, ProblemId, Survey};
use crate::time::Time;

/// Maximum number of problems that have not ended. The worst ones get the free places.
const MAX_TRACKED: usize = 8192;

/// Maximum number of ended incidents that are remembered, and the time for which they are.
const MAX_ENDED: usize = 1024;
const ENDED_RETENTION: Duration = Duration::from_secs(24 * 3600);

/// The time for which a problem must be observed, however long ago it has begun.
const MIN_OBSERVED: Duration = Duration::from_secs(2);

/// The time that a node gets after its own start, to regain contact with the others.
const RECONNECT_TIME: Duration = Duration::from_secs(90);

/// A problem that returns within this time after its end flaps.
const FLAP_MEMORY: Duration = Duration::from_secs(3600);

/// The factor by which each flap lengthens the hold before the end, and the longest hold.
const FLAP_FACTOR: u32 = 4;
const MAX_END_HOLD: Duration = Duration::from_secs(1800);

/// One occurrence of a problem.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Incident {
    /// The problem, as it was last seen.
    pub problem: Problem,
    /// Its start.
    pub start: UnixMillis,
    /// Its end, which is never before the start.
    pub end: Option<UnixMillis>,
}

/// The incidents of one observer.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Tracker {
    #[serde(skip)]
    pending: BTreeMap<ProblemId, Pending>,
    open: BTreeMap<ProblemId, Tracked>,
    ended: BTreeMap<ProblemId, Tracked>,
}

#[derive(Debug, Clone)]
struct Pending {
    incident: Incident,
    first_seen: Time,
    /// The time of its beginning, or that of this node's start if it has begun earlier.
    begun: Time,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
struct Tracked {
    /// An open incident has an end while its problem is gone, but may still return.
    incident: Incident,
    flaps: u32,
    #[serde(skip)]
    gone_since: Option<Time>,
}

impl Tracker {
    /// Handles the survey of this moment. Returns whether an incident has started or ended.
    pub fn handle(&mut self, now: Time, wall: UnixMillis, survey: &Survey) -> bool {
        let has_ended = self.follow_open(now, wall, survey);
        let has_started = self.follow_pending(now, wall, survey);
        self.forget_old(wall);
        has_started || has_ended
    }

    /// The incidents that have started and not ended.
    pub fn open(&self) -> impl Iterator<Item = &Incident> {
        self.open.values().map(|tracked| &tracked.incident)
    }

    /// Whether the problem `id` has started and not ended.
    pub fn is_open(&self, id: &ProblemId) -> bool {
        self.open.contains_key(id)
    }

    /// The end of the last incident of the problem `id`, if that is remembered.
    pub fn last_end(&self, id: &ProblemId) -> Option<UnixMillis> {
        self.ended.get(id)?.incident.end
    }

    /// The list for somebody who asks now: the present problems, worst first, and then those that are gone, latest first.
    ///
    /// The holds only protect people from interruptions, so they don't apply here, except to what is routine.
    pub fn list(&self) -> Vec<&Incident> {
        let pending = self.pending.values().map(|pending| &pending.incident);
        let pending = pending.filter(|incident| !incident.problem.is_routine());
        let mut all: BTreeMap<&ProblemId, &Incident> = BTreeMap::new();
        let ended = self.ended.values().map(|tracked| &tracked.incident);
        for incident in ended.chain(pending).chain(self.open()) {
            all.insert(&incident.problem.id, incident);
        }

        let mut all: Vec<&Incident> = all.into_values().collect();
        all.sort_by_key(|one| {
            (one.end.map(std::cmp::Reverse), one.problem.severity, one.problem.kind)
        });
        all
    }

    /// Takes over the open incident that `other` has of the problem `id`, unless this tracker has one.
    pub fn adopt(&mut self, other: &Self, id: &ProblemId) {
        if let Some(tracked) = other.open.get(id)
            && !self.is_open(id)
            && self.open.len() < MAX_TRACKED
        {
            self.pending.remove(id);
            self.open.insert(id.clone(), Tracked { gone_since: None, ..tracked.clone() });
        }
    }

    /// Begins all holds again, after a time without surveys.
    pub fn restart_holds(&mut self) {
        self.pending.clear();
        self.open.values_mut().for_each(|tracked| tracked.gone_since = None);
    }

    fn follow_open(&mut self, now: Time, wall: UnixMillis, survey: &Survey) -> bool {
        let mut over = Vec::new();
        for (id, tracked) in &mut self.open {
            let incident = &mut tracked.incident;
            if let Some(problem) = survey.get(id) {
                tracked.flaps = tracked.flaps.saturating_add(incident.end.take().is_some().into());
                tracked.gone_since = None;
                incident.problem.clone_from(problem);
            } else if survey.hides(&incident.problem) {
                incident.end = None;
                tracked.gone_since = None;
            } else {
                incident.end.get_or_insert(wall.max(incident.start));
                let factor = FLAP_FACTOR.saturating_pow(tracked.flaps);
                let hold = incident.problem.kind.end_hold().saturating_mul(factor);
                if now.since(*tracked.gone_since.get_or_insert(now)) >= hold.min(MAX_END_HOLD) {
                    over.push(id.clone());
                }
            }
        }

        for id in &over {
            self.ended.extend(self.open.remove_entry(id));
        }
        !over.is_empty()
    }

    fn follow_pending(&mut self, now: Time, wall: UnixMillis, survey: &Survey) -> bool {
        self.pending.retain(|id, _| survey.get(id).is_some());

        let mut has_started = false;
        for problem in survey.problems() {
            let id = &problem.id;
            if self.is_open(id) {
                continue;
            }
            let pending = match self.pending.remove(id) {
                Some(mut pending) => {
                    pending.incident.problem.clone_from(problem);
                    pending
                }
                None if self.open.len() + self.pending.len() >= MAX_TRACKED => continue,
                None => Pending::new(now, wall, problem, self.last_end(id)),
            };
            if !pending.has_lasted(now) {
                self.pending.insert(id.clone(), pending);
                continue;
            }

            let is_recent = |end: UnixMillis| wall < end.plus(FLAP_MEMORY);
            let earlier = self.ended.get(id).filter(|it| it.incident.end.is_some_and(is_recent));
            let flaps = earlier.map_or(0, |earlier| earlier.flaps.saturating_add(1));
            let tracked = Tracked { incident: pending.incident, flaps, gone_since: None };
            self.open.insert(id.clone(), tracked);
            has_started = true;
        }
        has_started
    }

    fn forget_old(&mut self, wall: UnixMillis) {
        let end = |tracked: &Tracked| tracked.incident.end.unwrap_or(tracked.incident.start);
        self.ended.retain(|_, tracked| wall < end(tracked).plus(ENDED_RETENTION));
        if self.ended.len() > MAX_ENDED {
            let mut all: Vec<_> = std::mem::take(&mut self.ended).into_iter().collect();
            all.sort_by_key(|(_, tracked)| std::cmp::Reverse(end(tracked)));
            self.ended = all.into_iter().take(MAX_ENDED).collect();
        }
    }
}

impl Pending {
    fn new(now: Time, wall: UnixMillis, problem: &Problem, last_end: Option<UnixMillis>) -> Self {
        // Two incidents of one problem never overlap.
        let since = problem.since.map(|since| last_end.map_or(since, |end| since.max(end)));
        let start = since.map_or(wall, |since| since.min(wall));
        let age = Duration::from_millis(wall.0 - start.0);
        Self {
            incident: Incident { problem: problem.clone(), start, end: None },
            first_seen: now,
            begun: Time::since_start(now.elapsed().saturating_sub(age)),
        }
    }

    fn has_lasted(&self, now: Time) -> bool {
        let problem = &self.incident.problem;
        let has_had_contact = problem.since.is_some() && self.begun > Time::ZERO;
        let is_reconnecting =
            problem.kind.is_absence() && !has_had_contact && now.elapsed() < RECONNECT_TIME;

        now.since(self.begun) >= problem.hold()
            && now.since(self.first_seen) >= MIN_OBSERVED
            && !is_reconnecting
    }
}
