//! The conditions that only a node itself can notice, and the decision when it announces them.
//!
//! They travel in one reserved label, and each change rewrites the summary of the cell. So the label has states instead of
//! numbers, a state ends only after it has been gone for a while, and a node without any has no label.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use wattle_contracts::id::Labels;

use crate::time::Time;

/// The label. It has the prefix of [backlogs](crate::backlog), so a node of 0.3 hides it, and finds no backlog in it.
const LABEL: &str = "wattle.backlog.node.conditions";

/// Free space below which a disk is low, in bytes: room for an upgrade and a few updates.
pub const LOW_DISK_BYTES: u64 = 1 << 30;

/// The further space that ends a low or a full disk, in bytes.
const DISK_MARGIN_BYTES: u64 = 64 << 20;

/// The time for which a history must fail before that is announced. It does so whenever its store moves or restarts.
const HISTORY_HOLD: Duration = Duration::from_secs(300);

/// The same for a wrong clock. Clocks differ for a moment after a suspend, and while they are set one after the other.
const CLOCK_HOLD: Duration = Duration::from_secs(30);

/// The same for a gateway, whose address and certificate follow a deployment or a start within seconds.
const GATEWAY_HOLD: Duration = Duration::from_secs(15);

/// The time for which a condition must be gone before that is announced. It doubles whenever the condition returns soon.
const MIN_END_HOLD: Duration = Duration::from_secs(15);
const MAX_END_HOLD: Duration = Duration::from_secs(3600);

/// A condition of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Condition {
    /// Its disk has less than [`LOW_DISK_BYTES`] left.
    DiskLow,
    /// Its disk is full, so stores refuse writes.
    DiskFull,
    /// Its clock differs from those of the others.
    WrongClock,
    /// A history or a copy on it gets no changes, or has failed its trial restore.
    StaleHistory,
    /// It can't serve at its site's address.
    SiteAddress,
    /// Its site's HTTPS certificate is missing or expires soon, or it can't issue those of other sites.
    HttpsCertificate,
}

impl Condition {
    const ALL: [Self; 6] = [
        Self::DiskLow,
        Self::DiskFull,
        Self::WrongClock,
        Self::StaleHistory,
        Self::SiteAddress,
        Self::HttpsCertificate,
    ];

    /// Its name in the label and in the API.
    pub fn name(self) -> &'static str {
        match self {
            Self::DiskLow => "disk-low",
            Self::DiskFull => "disk-full",
            Self::WrongClock => "wrong-clock",
            Self::StaleHistory => "stale-history",
            Self::SiteAddress => "site-address",
            Self::HttpsCertificate => "https-certificate",
        }
    }
}

/// The conditions of one node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Conditions(BTreeSet<Condition>);

impl Conditions {
    /// The known conditions among `names`. Nothing else of another node's text is kept.
    pub fn named<'a>(names: impl IntoIterator<Item = &'a str>) -> Self {
        let known = |name: &str| Condition::ALL.into_iter().find(|one| one.name() == name);
        Self(names.into_iter().filter_map(known).collect())
    }

    /// Removes a node's conditions from its labels, and returns them. Call it before [`crate::backlog::take`], which would
    /// remove them too.
    pub fn take(labels: &mut Labels) -> Self {
        labels.remove(LABEL).map(|text| Self::named(text.split(','))).unwrap_or_default()
    }

    /// Adds them to a node's labels.
    pub fn announce(&self, labels: &mut Labels) {
        if !self.0.is_empty() {
            labels.insert(LABEL.into(), self.names().collect::<Vec<_>>().join(","));
        }
    }

    /// Their names.
    pub fn names(&self) -> impl Iterator<Item = &'static str> {
        self.0.iter().map(|condition| condition.name())
    }

    /// Whether `condition` is among them.
    pub fn contains(&self, condition: Condition) -> bool {
        self.0.contains(&condition)
    }

    /// Adds `condition`.
    pub fn insert(&mut self, condition: Condition) {
        self.0.insert(condition);
    }
}

/// A node's measurements of itself.
#[derive(Debug, Clone, Copy, Default)]
pub struct Sample {
    /// The bytes that may still be stored on its disk, if that is known.
    pub disk_left: Option<u64>,
    /// Whether there is evidence against its clock.
    pub has_wrong_clock: bool,
    /// Whether one of its histories or copies has a problem.
    pub has_stale_history: bool,
    /// Whether it can't serve at its site's address.
    pub has_address_problem: bool,
    /// Whether an HTTPS certificate needs an operator.
    pub has_certificate_problem: bool,
}

/// The last announcement of one node.
#[derive(Debug, Default)]
pub struct ConditionAnnouncer {
    announced: Conditions,
    timings: BTreeMap<Condition, Timing>,
}

#[derive(Debug, Default)]
struct Timing {
    /// The time since which the samples contradict the announcement.
    differs_since: Option<Time>,
    ended: Option<Time>,
    end_hold: Duration,
}

impl ConditionAnnouncer {
    /// Handles a sample. Returns the conditions if they are to be announced.
    pub fn handle(&mut self, now: Time, sample: Sample) -> Option<&Conditions> {
        let mut has_changed = false;
        for condition in Condition::ALL {
            let is_announced = self.announced.contains(condition);
            let timing = self.timings.entry(condition).or_default();
            if holds(condition, is_announced, sample) == is_announced {
                timing.differs_since = None;
                continue;
            }

            let hold = match condition {
                _ if is_announced => timing.end_hold,
                Condition::StaleHistory => HISTORY_HOLD,
                Condition::WrongClock => CLOCK_HOLD,
                Condition::SiteAddress | Condition::HttpsCertificate => GATEWAY_HOLD,
                _ => Duration::ZERO,
            };
            if now.since(*timing.differs_since.get_or_insert(now)) < hold {
                continue;
            }

            timing.differs_since = None;
            has_changed = true;
            if is_announced {
                self.announced.0.remove(&condition);
                timing.ended = Some(now);
            } else {
                self.announced.insert(condition);
                let is_flap = timing.ended.is_some_and(|at| now.since(at) < MAX_END_HOLD);
                timing.end_hold =
                    if is_flap { (2 * timing.end_hold).min(MAX_END_HOLD) } else { MIN_END_HOLD };
            }
        }
        has_changed.then_some(&self.announced)
    }
}

/// Whether `sample` shows `condition`. Without a measurement, the announcement stands.
fn holds(condition: Condition, is_announced: bool, sample: Sample) -> bool {
    let margin = if is_announced { DISK_MARGIN_BYTES } else { 0 };
    let is_below = |limit: u64| sample.disk_left.map_or(is_announced, |left| left < limit + margin);
    match condition {
        Condition::DiskLow => is_below(LOW_DISK_BYTES),
        Condition::DiskFull => is_below(1),
        Condition::WrongClock => sample.has_wrong_clock,
        Condition::StaleHistory => sample.has_stale_history,
        Condition::SiteAddress => sample.has_address_problem,
        Condition::HttpsCertificate => sample.has_certificate_problem,
    }
}
