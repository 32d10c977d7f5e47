//! Decides when a node announces the numbers of durable messages in its outbox.
//!
//! They are sent as labels, which older nodes pass on, and each change rewrites the summary of the
//! cell. So messages that are merely in transit don't count, and while the numbers only drift, the
//! interval between two announcements doubles. The last announcement is exact.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use wattle_contracts::id::{AppName, Labels};
use wattle_contracts::trust::UnixMillis;

use crate::outbox::{GroupStatus, LostMessages};
use crate::statement::Backlog;
use crate::time::Time;

/// The backlog of a node, by the app that is to receive the messages.
pub type Backlogs = BTreeMap<AppName, Backlog>;

/// Interval at which a driver passes the status of the outbox to [`BacklogAnnouncer::handle`].
pub const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

/// The prefix of the label that carries the backlog for an app.
const LABEL: &str = "wattle.backlog.";

/// The prefix of the label with the period of an app's gaps. It begins with [`LABEL`], so a node of 0.3 hides it, and finds
/// no backlog in it.
const LOST_LABEL: &str = "wattle.backlog.lost.";

/// The prefix of the label with the age of an app's oldest message. A node of 0.3 hides it too.
const AGE_LABEL: &str = "wattle.backlog.age.";

/// The ages that are announced, in minutes. A backlog that only grows older changes its label this often.
const AGE_STEPS: [u32; 5] = [10, 60, 6 * 60, 24 * 60, 7 * 24 * 60];

/// Age of its oldest message from which a queue counts as waiting.
const MIN_AGE: Duration = Duration::from_secs(3);

/// The least and the most time between two announcements of changed numbers.
const MIN_INTERVAL: Duration = Duration::from_secs(4);
const MAX_INTERVAL: Duration = Duration::from_secs(120);

/// The time within which other nodes hear that a backlog has ended, if the line is good.
pub const END_DELAY: Duration = Duration::from_secs(10);

/// Maximum number of apps in an announcement. Those with gaps are kept, and then those with the most messages.
const MAX_APPS: usize = 64;

/// The last announcement of one node.
#[derive(Debug, Default)]
pub struct BacklogAnnouncer {
    announced: Backlogs,
    at: Option<Time>,
    /// The time after it for which a drift is not announced.
    interval: Duration,
}

impl BacklogAnnouncer {
    /// Handles the current status of the outbox. Returns the backlog if it is to be announced.
    pub fn handle(&mut self, now: Time, groups: &[GroupStatus]) -> Option<&Backlogs> {
        self.handle_backlogs(now, count(groups))
    }

    /// Whether the last announcement was that no message waits.
    pub fn is_empty(&self) -> bool {
        self.announced.is_empty()
    }

    fn handle_backlogs(&mut self, now: Time, backlogs: Backlogs) -> Option<&Backlogs> {
        let waited = self.at.map_or(Duration::MAX, |at| now.since(at));
        let is_urgent = !kinds(&backlogs).eq(kinds(&self.announced))
            || !has_same_gaps(&backlogs, &self.announced);
        if backlogs == self.announced
            || waited < if is_urgent { MIN_INTERVAL } else { self.interval }
        {
            return None;
        }
        self.interval = if is_urgent || waited >= 2 * MAX_INTERVAL {
            MIN_INTERVAL
        } else {
            (2 * self.interval).min(MAX_INTERVAL)
        };
        (self.announced, self.at) = (backlogs, Some(now));
        Some(&self.announced)
    }
}

/// The apps with a backlog, each with whether messages wait, are overdue, and are parked.
fn kinds(backlogs: &Backlogs) -> impl Iterator<Item = (&AppName, [bool; 3])> {
    backlogs.iter().map(|(app, it)| (app, [it.waiting > 0, it.waited_minutes > 0, it.parked > 0]))
}

/// Whether two backlogs report the same gaps.
pub fn has_same_gaps(one: &Backlogs, other: &Backlogs) -> bool {
    let gaps = |all: &Backlogs, app| all.get(app).and_then(|backlog| backlog.lost);
    one.keys().chain(other.keys()).all(|app| gaps(one, app) == gaps(other, app))
}

/// The backlog of an outbox with this status.
pub fn count(groups: &[GroupStatus]) -> Backlogs {
    let mut backlogs = Backlogs::new();
    for group in groups {
        let waiting =
            if group.oldest.is_some_and(|age| age >= MIN_AGE) { group.waiting } else { 0 };
        if waiting > 0 || group.parked > 0 || !group.lost.is_empty() {
            let backlog = backlogs.entry(group.group.app.clone()).or_default();
            backlog.waiting += waiting as u64;
            backlog.parked += group.parked as u64;
            backlog.waited_minutes = backlog.waited_minutes.max(waited_minutes(group));
            backlog.lost = period(backlog.lost.iter().chain(&group.lost));
        }
    }
    let mut largest: Vec<_> = backlogs.into_iter().collect();
    largest.sort_by_key(|(_, it)| Reverse((it.lost.is_some(), it.parked, it.waiting)));
    largest.into_iter().take(MAX_APPS).collect()
}

/// The last of [`AGE_STEPS`] that the oldest message of `group` has reached. One for a bundle is expected to wait.
fn waited_minutes(group: &GroupStatus) -> u32 {
    let age = group.oldest.filter(|_| group.gap.is_none() && group.waiting > 0).unwrap_or_default();
    let reached = AGE_STEPS.into_iter().filter(|step| u64::from(*step) * 60 <= age.as_secs());
    reached.max().unwrap_or(0)
}

/// The period that covers all `gaps`.
pub fn period<'a>(gaps: impl Iterator<Item = &'a LostMessages>) -> Option<LostMessages> {
    gaps.copied().reduce(|all, gap| LostMessages {
        after: all.after.min(gap.after),
        until: all.until.max(gap.until),
    })
}

/// Adds a node's backlog to its labels.
pub fn announce(labels: &mut Labels, backlogs: &Backlogs) {
    for (app, backlog @ Backlog { waiting, parked, waited_minutes, lost }) in backlogs {
        if backlog.has_messages() {
            labels.insert(format!("{LABEL}{app}"), format!("{waiting}/{parked}"));
        }
        if *waited_minutes > 0 {
            labels.insert(format!("{AGE_LABEL}{app}"), waited_minutes.to_string());
        }
        if let Some(LostMessages { after, until }) = lost {
            let after = after.map(|after| after.0.to_string()).unwrap_or_default();
            labels.insert(format!("{LOST_LABEL}{app}"), format!("{after}-{}", until.0));
        }
    }
}

/// Removes a node's backlog from its labels, and returns it.
pub fn take(labels: &mut Labels) -> Backlogs {
    let read = |(key, text): (&String, &String)| {
        let app = key.strip_prefix(LABEL)?.parse().ok()?;
        let (waiting, parked) = text.split_once('/')?;
        // Narrow numbers, so that no node can make a sum overflow.
        let number = |text: &str| Some(text.parse::<u64>().ok()?.min(u32::MAX.into()));
        Some((
            app,
            Backlog { waiting: number(waiting)?, parked: number(parked)?, ..Backlog::default() },
        ))
    };
    let read_lost = |(key, text): (&String, &String)| {
        let app: AppName = key.strip_prefix(LOST_LABEL)?.parse().ok()?;
        let (after, until) = text.split_once('-')?;
        let time = |text: &str| text.parse().ok().map(UnixMillis);
        Some((app, LostMessages { after: time(after), until: time(until)? }))
    };

    let mut backlogs: Backlogs = labels.iter().filter_map(read).take(MAX_APPS).collect();
    for (app, lost) in labels.iter().filter_map(read_lost).take(MAX_APPS) {
        backlogs.entry(app).or_default().lost = Some(lost);
    }
    for (app, backlog) in &mut backlogs {
        let minutes = labels.get(&format!("{AGE_LABEL}{app}")).and_then(|text| text.parse().ok());
        backlog.waited_minutes = minutes.filter(|it| AGE_STEPS.contains(it)).unwrap_or(0);
    }
    labels.retain(|key, _| !key.starts_with(LABEL));
    backlogs
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn at(seconds: u64) -> Time {
        Time::since_start(Duration::from_secs(seconds))
    }

    fn backlogs(waiting: u64, parked: u64) -> Backlogs {
        let one = ("chain".parse().unwrap(), Backlog { waiting, parked, ..Backlog::default() });
        (waiting + parked > 0).then_some(one).into_iter().collect()
    }

    #[test]
    fn a_growing_backlog_is_announced_ever_more_seldom_and_its_end_at_once() {
        let mut announcer = BacklogAnnouncer::default();
        let mut announces =
            |second, waiting| announcer.handle_backlogs(at(second), backlogs(waiting, 0)).is_some();
        let times: Vec<u64> = (0..400).filter(|second| announces(*second, second + 1)).collect();
        assert_eq!(times, [0, 4, 12, 28, 60, 124, 244, 364]);
        assert!(announces(400, 0));
    }

    #[test]
    fn a_gap_is_announced_in_a_label_of_its_own() {
        for (waiting, after) in [(0, None), (3, Some(UnixMillis(5)))] {
            let lost = Some(LostMessages { after, until: UnixMillis(9) });
            let said: Backlogs =
                [("chain".parse().unwrap(), Backlog { waiting, lost, ..Backlog::default() })]
                    .into();
            let mut labels = Labels::new();
            announce(&mut labels, &said);

            // A node of 0.3 reads the labels with a slash, and hides all with this prefix.
            let released: Vec<_> = labels.values().filter(|text| text.contains('/')).collect();
            assert_eq!(released, if waiting > 0 { vec!["3/0"] } else { Vec::new() });
            assert!(labels.keys().all(|key| key.starts_with("wattle.backlog.")));
            assert_eq!(take(&mut labels), said);
        }
    }

    proptest! {
        #[test]
        fn announcements_are_spaced_and_the_last_is_exact(
            samples in prop::collection::vec((0u64..4, 0u64..2), 1..100),
        ) {
            let (mut announcer, mut last) = (BacklogAnnouncer::default(), None);
            let (mut labels, end) = (Labels::new(), *samples.last().unwrap());
            for (second, (waiting, parked)) in (0..).zip(samples.into_iter().chain([end; 121])) {
                if let Some(news) = announcer.handle_backlogs(at(second), backlogs(waiting, parked)) {
                    prop_assert!(last.replace(second).is_none_or(|last| second >= last + 4));
                    labels.clear();
                    announce(&mut labels, news);
                }
            }
            prop_assert_eq!(take(&mut labels), backlogs(end.0, end.1));
            prop_assert!(labels.is_empty());
        }
    }
}
