//! The history of timer runs. Each node records its own, so that any other node can continue from there.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Record, RecordBody, RecordKey, ReportKind};
use crate::id::{AppName, Labels, LocalName, NodeId};
use crate::trust::UnixMillis;

const KIND: ReportKind = ReportKind::TimerRuns;

/// One node's runs of the timers of one app.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimerRuns {
    /// The app.
    pub app: AppName,
    /// The last run of each timer.
    pub timers: BTreeMap<LocalName, TimerRun>,
    /// The node's values of the labels that define the sites of the app's per-site timers.
    #[serde(default, skip_serializing_if = "Labels::is_empty")]
    pub sites: Labels,
    /// Identifies a record that later reports within its node's cell may continue; otherwise 0.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub revision: u64,
}

/// The last run of a timer on one node, and the streak of consecutive runs on that node that it ends.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimerRun {
    /// The scheduled time.
    pub planned: UnixMillis,
    /// The scheduled time of the first run in the streak.
    pub first: UnixMillis,
    /// The number of runs in the streak.
    pub count: u32,
    /// The start time.
    pub began: UnixMillis,
    /// The end time. `None` while it is running, and permanently if its node crashed or stopped during the run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended: Option<UnixMillis>,
    /// Whether the node has restarted since, and so knows that the run never finished.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub interrupted: bool,
    /// The error, if the run failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<String>,
    /// The number of calls in a row that have failed in the streak, up to [`TimerRun::MAX_FAILED`].
    #[serde(default, skip_serializing_if = "super::probation::is_zero")]
    pub failed: u32,
}

impl TimerRun {
    /// The maximum length of a failure message, in bytes. The runs of all of an app's timers share one record.
    const MAX_FAILURE_BYTES: usize = 100;

    /// The largest count of failed calls.
    pub const MAX_FAILED: u32 = 9;

    /// Truncates a failure message and puts it on one line.
    pub fn short_failure(why: &str) -> String {
        Self::one_line(why, Self::MAX_FAILURE_BYTES)
    }

    /// The start of `why` as one line of at most `max` bytes.
    pub(super) fn one_line(why: &str, max: usize) -> String {
        let mut short = String::new();
        for c in why.chars().map(|c| if c.is_control() { ' ' } else { c }) {
            if short.len() + c.len_utf8() > max {
                break;
            }
            short.push(c);
        }
        short
    }
}

impl TimerRuns {
    /// Whether records of `key` hold timer runs.
    pub fn is_key(key: &RecordKey) -> bool {
        KIND.is_key(key)
    }

    /// Converts the runs to the record of `node`. It describes the node itself, so any member may write it.
    pub fn to_record(&self, node: NodeId) -> (RecordKey, RecordBody) {
        (KIND.key_of_part(node, &self.app), KIND.body(self))
    }

    /// Parses the writer's runs from a record, if it is of this kind.
    pub fn of(record: &Record) -> Option<Self> {
        KIND.read(record)
    }
}

fn is_zero(revision: &u64) -> bool {
    *revision == 0
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::key::SigningKey;
    use crate::record::{Hlc, TimerSpec};

    fn run(millis: u64, failure: Option<&str>) -> TimerRun {
        let at = UnixMillis(millis);
        let failure = failure.map(TimerRun::short_failure);
        let (count, ended) = (u32::MAX, Some(at));
        let interrupted = false;
        let failed = TimerRun::MAX_FAILED;
        TimerRun { planned: at, first: at, count, began: at, ended, interrupted, failure, failed }
    }

    #[test]
    fn the_largest_timer_report_of_an_app_fits_in_a_record() {
        let key = SigningKey::from_seed([6; 32]).unwrap();
        let node = NodeId::from_bytes(key.public());
        let why = "\"\\\n".repeat(1000);
        let name = |number: usize| format!("{number:0>63}").replacen('0', "t", 1).parse().unwrap();
        let timers = (0..TimerSpec::MAX_PER_APP).map(|n| (name(n), run(u64::MAX, Some(&why))));
        let sites = Labels::from([("l".repeat(128), "v".repeat(128))]);
        let runs = TimerRuns {
            app: "shop".parse().unwrap(),
            timers: timers.collect(),
            sites,
            revision: u64::MAX,
        };
        let (about, body) = runs.to_record(node);
        let record = Record::sign(&key, about, Hlc { millis: 5, counter: 0 }, body).unwrap();
        record.verify().unwrap();
        assert_eq!(TimerRuns::of(&record), Some(runs));
        assert!(record.is_node_report());
    }

    #[test]
    fn a_failure_is_one_line_and_is_truncated_at_a_character_boundary() {
        assert_eq!(TimerRun::short_failure("no\nroom"), "no room");
        assert_eq!(TimerRun::short_failure(&"é".repeat(80)), "é".repeat(50));
    }
}
