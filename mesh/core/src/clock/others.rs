//! Detects a wrong wall clock by comparing it with the clocks of other nodes.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use wattle_contracts::id::{CellName, NodeId};
use wattle_contracts::trust::{NodeCertificate, UnixMillis};

use super::MAX_AHEAD;
use crate::rights::Rights;
use crate::time::Time;

/// A clock that is earlier than its node's certificate by more than this is wrong. A smaller
/// difference may as well come from a wrong time zone on the machine that issued the certificate.
const MAX_BEFORE_CERTIFICATE: Duration = Duration::from_secs(26 * 3600);

/// Number of other sites from which on their clocks count in a hardened mesh. One of three never decides the median.
const MIN_WITNESS_SITES: usize = 3;

/// Evidence that this machine's clock is wrong.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WrongClock {
    /// Most peers have another time.
    Off(ClockOff),
    /// It is earlier than the date of the node's certificate, by this much.
    BeforeCertificate(Duration),
}

impl WrongClock {
    /// Evidence against a clock that says `wall` on the node with `certificate`.
    pub fn before(certificate: &NodeCertificate, wall: UnixMillis) -> Option<Self> {
        let by = Duration::from_millis(certificate.body.issued.0.saturating_sub(wall.0));
        (by > MAX_BEFORE_CERTIFICATE).then_some(Self::BeforeCertificate(by))
    }
}

/// The wall clocks of other nodes, as they have reported them.
///
/// Each is stored as its value at this node's start, computed with the monotonic clock. So a
/// correction of this node's wall clock shows at once.
#[derive(Debug, Clone, Default)]
pub struct OtherClocks {
    at_start: BTreeMap<NodeId, i128>,
}

/// A clock that differs from those of more than half of the others by more than [`MAX_AHEAD`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClockOff {
    /// The difference, rounded as it is displayed: to the second below an hour, to the minute below
    /// a day, and otherwise to the hour.
    pub by: Duration,
    /// Whether it is ahead of them, or behind.
    pub is_ahead: bool,
    /// Number of clocks from which it differs.
    pub from: usize,
    /// Number of other clocks that are known.
    pub of: usize,
}

impl OtherClocks {
    /// Records that the clock of `node` reads `theirs`.
    pub fn heard(&mut self, now: Time, node: NodeId, theirs: UnixMillis) {
        self.at_start.insert(node, at_start(now, theirs));
    }

    /// Keeps only the clocks of these nodes.
    pub fn retain(&mut self, is_there: impl Fn(NodeId) -> bool) {
        self.at_start.retain(|node, _| is_there(*node));
    }

    /// The clocks that count for a node of the site `own`. In a hardened mesh, those are the clocks of that site and of the
    /// central ones, and one of each other site if there are enough of them.
    pub fn counted(&self, rights: &Rights, own: &CellName) -> Self {
        let Some(hardening) = rights.hardening() else { return self.clone() };
        let mut counted = Self::default();
        let mut witnesses = BTreeMap::new();
        for (node, reading) in &self.at_start {
            let Some(site) = rights.site_of(*node) else { continue };
            if site == *own || hardening.central.contains(&site) {
                counted.at_start.insert(*node, *reading);
            } else {
                witnesses.insert(site, (*node, *reading));
            }
        }

        if witnesses.len() >= MIN_WITNESS_SITES {
            counted.at_start.extend(witnesses.into_values());
        }
        counted
    }

    /// Whether no other clock is known.
    pub fn is_empty(&self) -> bool {
        self.at_start.is_empty()
    }

    /// The median of the other clocks; of two, the earlier one.
    pub fn median(&self, now: Time) -> Option<UnixMillis> {
        let mut all: Vec<i128> = self.at_start.values().copied().collect();
        all.sort_unstable();
        let median = all.get(all.len().checked_sub(1)? / 2)?;
        u64::try_from(median - at_start(now, UnixMillis(0))).ok().map(UnixMillis)
    }

    /// The number of milliseconds by which each other clock is ahead of `wall`.
    pub fn offsets(&self, now: Time, wall: UnixMillis) -> impl Iterator<Item = (NodeId, i64)> {
        let own = at_start(now, wall);
        let offset = move |theirs: i128| i64::try_from(theirs - own).unwrap_or(i64::MAX);
        self.at_start.iter().map(move |(node, theirs)| (*node, offset(*theirs)))
    }

    /// The error of this node's clock, which reads `wall`; `None` if it is not off.
    pub fn off(&self, now: Time, wall: UnixMillis) -> Option<ClockOff> {
        let own = at_start(now, wall);
        let most = i128::try_from(MAX_AHEAD.as_millis()).unwrap_or(i128::MAX);
        let ahead_of = self.at_start.values().map(|theirs| own - theirs);
        let (ahead, behind): (Vec<i128>, Vec<i128>) =
            ahead_of.filter(|by| by.abs() > most).partition(|by| *by > 0);
        let mut apart = if ahead.len() > behind.len() { ahead } else { behind };
        let (from, of) = (apart.len(), self.at_start.len());
        if from * 2 <= of {
            return None;
        }
        apart.sort_unstable();
        let by = *apart.get(from / 2)?;
        let seconds = u64::try_from((by.unsigned_abs() + 500) / 1000).unwrap_or(u64::MAX);
        let unit = match seconds {
            0..3600 => 1,
            3600..86_400 => 60,
            _ => 3600,
        };
        let by_about = Duration::from_secs(seconds / unit * unit);
        Some(ClockOff { by: by_about, is_ahead: by > 0, from, of })
    }
}

fn at_start(now: Time, wall: UnixMillis) -> i128 {
    i128::from(wall.0) - i128::try_from(now.elapsed().as_millis()).unwrap_or(0)
}

fn approximately(duration: Duration) -> String {
    let seconds = duration.as_secs();
    let (days, hours, minutes) = (seconds / 86_400, seconds / 3600 % 24, seconds / 60 % 60);
    match (days, hours) {
        (0, 0) => format!("{minutes} min {} s", seconds % 60),
        (0, _) => format!("{hours} h {minutes} min"),
        _ => format!("{days} d {hours} h"),
    }
}

impl fmt::Display for WrongClock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Off(off) => off.fmt(f),
            Self::BeforeCertificate(by) => write!(
                f,
                "the clock of this machine is {} behind the date of this node's certificate",
                approximately(*by)
            ),
        }
    }
}

impl fmt::Display for ClockOff {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { by, is_ahead, from, of } = self;
        let time = approximately(*by);
        let which = if *is_ahead { "ahead of" } else { "behind" };
        let nodes = match (from, of) {
            (1, 1) => "that of the other node".to_owned(),
            (from, of) if from == of => format!("those of all {of} other nodes"),
            (from, of) => format!("those of {from} of {of} other nodes"),
        };
        write!(f, "the clock of this machine is {time} {which} {nodes}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: u64 = 3_600_000;
    const NOON: u64 = 1_800_000_000_000;

    fn clocks(others: &[u64]) -> OtherClocks {
        let mut clocks = OtherClocks::default();
        for (number, time) in others.iter().enumerate() {
            let node = NodeId::from_bytes([number as u8; 32]);
            clocks.heard(Time::ZERO, node, UnixMillis(*time));
        }
        clocks
    }

    #[test]
    fn a_clock_is_off_if_most_peers_disagree_with_it() {
        let off = |others: &[u64]| {
            clocks(others).off(Time::ZERO, UnixMillis(NOON)).map(|off| off.to_string())
        };
        assert_eq!(off(&[]), None);
        assert_eq!(off(&[NOON + 50_000, NOON - 50_000]), None);
        // Another node's clock is off, not this one's.
        assert_eq!(off(&[NOON, NOON + HOUR]), None);
        assert_eq!(off(&[NOON - HOUR, NOON + HOUR]), None);
        assert_eq!(
            off(&[NOON + 2 * HOUR]).unwrap(),
            "the clock of this machine is 2 h 0 min behind that of the other node"
        );
        assert_eq!(
            off(&[NOON - 90_000, NOON - 90_000, NOON]).unwrap(),
            "the clock of this machine is 1 min 30 s ahead of those of 2 of 3 other nodes"
        );
        assert!(off(&[0, 0]).unwrap().contains(" d ") && off(&[u64::MAX]).is_some());
    }

    #[test]
    fn a_corrected_clock_is_accepted_immediately() {
        let clocks = clocks(&[NOON + HOUR, NOON + HOUR]);
        let later = Time::since_start(Duration::from_secs(600));
        assert!(
            clocks.off(later, UnixMillis(NOON + 600_000)).unwrap().by
                == Duration::from_millis(HOUR)
        );
        assert_eq!(clocks.off(later, UnixMillis(NOON + HOUR + 600_000)), None);
    }

    #[test]
    fn the_median_moves_on_with_the_monotonic_clock() {
        let later = Time::since_start(Duration::from_secs(1));
        assert_eq!(clocks(&[]).median(later), None);
        assert_eq!(clocks(&[NOON + HOUR, NOON]).median(later), Some(UnixMillis(NOON + 1000)));
    }

    #[test]
    fn the_clock_of_a_departed_node_is_forgotten() {
        let mut clocks = clocks(&[NOON + HOUR]);
        clocks.retain(|_| false);
        assert_eq!(clocks.off(Time::ZERO, UnixMillis(NOON)), None);
    }
}
