//! The nodes' verdicts on new versions of apps. Each node signs its own, and all derive the same outcome from them.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{
    Doubt, OtherKey, Probation, Record, RecordBody, RecordKey, ReportKind, SiteVerdict, TimerRun,
};
use crate::id::{AppName, LocalName, NodeId};
use crate::trust::UnixMillis;

const KIND: ReportKind = ReportKind::UpdateVerdicts;

/// One node's verdicts on the last update of each app that it took part in.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpdateVerdicts {
    /// The verdict for each app.
    pub apps: BTreeMap<AppName, UpdateVerdict>,
}

/// A node's verdict on an update.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpdateVerdict {
    /// The id of the update, or of its trial at the node's site.
    pub update: String,
    /// The time of the last change to this verdict.
    pub at: UnixMillis,
    /// The components that are proven healthy on the node.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub healthy: BTreeSet<LocalName>,
    /// Whether the node has seen all components healthy on all nodes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_done: bool,
    /// The failure of the new version, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<UpdateFailure>,
    /// The components that ran on the node before the update and are not yet proven there in the new version.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub held: BTreeSet<LocalName>,
    /// The [component versions](super::App::component_version) that failed to start on the node. They carry
    /// over to the next update, in which they may be the previous version.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub rejected: BTreeSet<String>,
    /// Whether the node has seen the version proven on all [pilots](super::Update::pilots), or has seen its site finish
    /// its [run as a pilot](super::UpdatePolicy::has_pilot_run).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_piloted: bool,
    /// Whether files of the new version are arriving at the node. The deadline does not run meanwhile.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_receiving: bool,
    /// The findings about the node's site, if the update goes site by site.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub site: Option<Box<SiteVerdict>>,
    /// The findings about the outcomes of the version's handlers.
    #[serde(default, skip_serializing_if = "Probation::is_empty")]
    pub probation: Probation,
}

impl UpdateVerdict {
    /// A verdict on `update` without any finding.
    pub fn new(update: String) -> Self {
        Self {
            update,
            at: UnixMillis(0),
            healthy: BTreeSet::new(),
            is_done: false,
            failure: None,
            held: BTreeSet::new(),
            rejected: BTreeSet::new(),
            is_piloted: false,
            is_receiving: false,
            site: None,
            probation: Probation::default(),
        }
    }
}

/// Maximum length of a failure's description, in bytes: enough for a file, a line and a database's message.
const MAX_FAILURE_BYTES: usize = 400;

/// A failure of a new version.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct UpdateFailure {
    /// The time of the failure.
    pub at: UnixMillis,
    /// The node on which it failed.
    pub node: NodeId,
    /// A description for operators.
    pub why: String,
    /// Whether the outcomes of a handler have shown it, which they may do long after the deadline.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_from_outcomes: bool,
    /// The doubt about it, while the rollback is provisional.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub doubt: Option<Doubt>,
}

impl UpdateFailure {
    /// Creates a failure. The message is truncated, because the verdicts of all apps share one record.
    pub fn new(at: UnixMillis, node: NodeId, why: &str) -> Self {
        let why = TimerRun::one_line(why, MAX_FAILURE_BYTES);
        Self { at, node, why, is_from_outcomes: false, doubt: None }
    }

    /// Whether it was provisional, and the version has returned since. `returns` is the largest count in any verdict.
    pub fn is_withdrawn(&self, returns: u32) -> bool {
        self.doubt.is_some_and(|doubt| doubt.returns < returns)
    }

    /// The first of the failures in `verdicts` that are not withdrawn, and for which `counts` holds. A final one comes
    /// before any that is provisional.
    pub fn standing<'a>(
        verdicts: impl IntoIterator<Item = &'a UpdateVerdict>,
        counts: impl Fn(&Self) -> bool,
    ) -> Option<&'a Self> {
        let mut returns = 0;
        let mut failures = Vec::new();
        for verdict in verdicts {
            returns = returns.max(verdict.probation.returns);
            failures.extend(&verdict.failure);
        }

        let standing = failures.into_iter().filter(|one| !one.is_withdrawn(returns) && counts(one));
        standing.min_by_key(|one| (one.doubt.is_some(), *one))
    }
}

impl UpdateVerdicts {
    /// Converts the verdicts to the record of `node`. It describes the node itself, so any member
    /// may write it. If they don't all fit, the oldest are dropped, starting with those without a
    /// failure: dropping a failure would bring the failed version back.
    pub fn to_record(&self, node: NodeId) -> (RecordKey, RecordBody) {
        let mut kept = self.clone();
        let body = loop {
            let body = KIND.payload(&kept);
            let oldest = kept.apps.iter().min_by_key(|(_, one)| (one.failure.is_some(), one.at));
            match oldest.map(|(app, _)| app.clone()) {
                Some(app) if body.bytes.len() > OtherKey::MAX_BYTES_BY_MEMBER => {
                    kept.apps.remove(&app);
                }
                _ => break body,
            }
        };
        (KIND.key(node), RecordBody::Open(Box::new(body)))
    }

    /// Parses the writer's verdicts from a record, if it is of this kind.
    pub fn of(record: &Record) -> Option<Self> {
        KIND.read(record)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::key::SigningKey;
    use crate::record::Hlc;

    #[test]
    fn failures_are_kept_when_verdicts_exceed_the_limit() {
        let key = SigningKey::from_seed([6; 32]).unwrap();
        let node = NodeId::from_bytes(key.public());
        let verdict = |number: u64| {
            let at = UnixMillis(number);
            let failure = (number < 5).then(|| UpdateFailure::new(at, node, "no room"));
            let empty = UpdateVerdict::new(format!("{number:016x}"));
            UpdateVerdict { at, is_done: failure.is_none(), failure, ..empty }
        };
        let name = |number: u64| format!("app-{number}").parse::<AppName>().unwrap();
        let apps = (0..400).map(|number| (name(number), verdict(number))).collect();
        let (about, body) = UpdateVerdicts { apps }.to_record(node);
        let record = Record::sign(&key, about, Hlc { millis: 5, counter: 0 }, body).unwrap();
        record.verify().unwrap();
        let read = UpdateVerdicts::of(&record).unwrap().apps;
        assert!((100..400).contains(&read.len()), "{}", read.len());
        for number in [0, 4, 399] {
            assert_eq!(read.get(&name(number)), Some(&verdict(number)));
        }
        assert_eq!(read.get(&name(5)), None);

        let other = KIND.key(NodeId::from_bytes([1; 32]));
        let body = record.body.clone();
        let foreign = Record::sign(&key, other, Hlc { millis: 5, counter: 0 }, body).unwrap();
        assert_eq!(UpdateVerdicts::of(&foreign), None);
    }
}
