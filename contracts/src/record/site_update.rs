//! Updates that go site by site: the operator's plan, and the part of a node's verdict that concerns its site.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::num::NonZeroU64;

use serde::{Deserialize, Serialize};

use super::{
    Hlc, OtherKey, Record, RecordBody, RecordKey, ReportKind, TrialSubject, UpdatePolicy,
    ValueRevisions, WindowOverrides, WindowWait,
};
use crate::id::{AppName, ConfigName, NodeId};

/// The nodes that prove a version together, and roll back together: a site, or the nodes of the shared components.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct RolloutUnit(String);

impl RolloutUnit {
    /// The nodes that run only shared components, or belong to no site.
    pub const SHARED: Self = Self(String::new());

    /// The site with this value of the app's label.
    pub fn of_site(name: &str) -> Self {
        Self(name.into())
    }

    /// The name of its site; `None` for [`RolloutUnit::SHARED`].
    pub fn site(&self) -> Option<&str> {
        Some(self.0.as_str()).filter(|name| !name.is_empty())
    }

    /// The unit of a [trial](SiteVersion::trial); `None` for the id of an update that all nodes prove together.
    pub fn of_trial(id: &str) -> Option<Self> {
        id.split_once('@').map(|(_, unit)| Self::of_site(unit))
    }

    /// The id of the trial of the version `id` in this unit, after `retries` failed ones.
    pub fn trial(&self, id: &str, retries: u32) -> String {
        format!("{id}.{retries}@{}", self.0)
    }
}

impl fmt::Display for RolloutUnit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.site().unwrap_or("the shared components"))
    }
}

/// The part of an update that makes it go site by site. The update's previous version is then the last one that was
/// released to all sites; each site rolls back to its own.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SitePlan {
    /// The label whose values are the sites.
    pub label: String,
    /// The offline cells that are units of their own, whatever their value of that label is.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub offline: BTreeSet<String>,
    /// The central cells of a hardened mesh, if every other cell is a unit of its own, whatever runs there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub central: Option<BTreeSet<String>>,
    /// The known pilots, for which the other units wait; `None` if nobody waits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pilots: Option<BTreeSet<RolloutUnit>>,
    /// Whether the version had reached all sites before it was declared again, so that nothing holds it back.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_released: bool,
    /// The number of times that an operator has had the version tried again at each unit.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub retries: BTreeMap<RolloutUnit, u32>,
    /// The [id](SiteVersion::id) of the previous version.
    pub previous_id: String,
    /// The health checks of the previous version, for a site that has yet to take it.
    pub previous_policy: UpdatePolicy,
    /// Whether the previous version has failed at a site or was reverted, so that no site moves on to it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_previous_withdrawn: bool,
    /// The time at which the app was last removed. No site rolls back to a version from before that.
    #[serde(default)]
    pub removed: Hlc,
    /// The units that an operator has told not to wait for their maintenance window.
    #[serde(default, skip_serializing_if = "WindowOverrides::is_empty")]
    pub overrides: WindowOverrides,
    /// The ids of the last [orders](super::RestoreOrder) whose data this version expects. They may arrive after it.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub restores: BTreeSet<u64>,
}

impl SitePlan {
    /// A plan without pilots, for the sites of `label`.
    pub fn new(label: String, previous_id: String) -> Self {
        Self {
            label,
            offline: BTreeSet::new(),
            central: None,
            pilots: None,
            is_released: false,
            retries: BTreeMap::new(),
            previous_id,
            previous_policy: UpdatePolicy::default(),
            is_previous_withdrawn: false,
            removed: Hlc::default(),
            overrides: WindowOverrides::default(),
            restores: BTreeSet::new(),
        }
    }

    /// The number of earlier trials in `unit`.
    pub fn retries_at(&self, unit: &RolloutUnit) -> u32 {
        self.retries.get(unit).copied().unwrap_or(0)
    }
}

/// A version of an app, as one unit has tried it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SiteVersion {
    /// The id of its update or, if that did not go site by site, the time of its declaration.
    pub id: String,
    /// The number of earlier trials of it in the unit.
    #[serde(default)]
    pub retries: u32,
    /// The time of its declaration.
    pub since: Hlc,
    /// Like `since`, but of the last version that gave the unit anything to prove.
    pub proven: Hlc,
    /// The revisions of the site's values that it uses. Needs Wattle 0.4, like the fields below.
    #[serde(default, skip_serializing_if = "ValueRevisions::is_empty")]
    pub values: ValueRevisions,
    /// The [rank](ValueRevisions::rank) of the last values that gave the unit anything to prove.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub proven_values: Option<NonZeroU64>,
    /// The subject of its trial.
    #[serde(default, skip_serializing_if = "TrialSubject::is_version")]
    pub subject: TrialSubject,
}

impl SiteVersion {
    /// The version with this id, which was declared at `since`.
    pub fn new(id: String, since: Hlc) -> Self {
        Self {
            id,
            retries: 0,
            since,
            proven: since,
            values: ValueRevisions::default(),
            proven_values: None,
            subject: TrialSubject::Version,
        }
    }

    /// The id of a version that was declared at `since`, and did not go site by site.
    pub fn id_at(since: Hlc) -> String {
        format!("{}-{}", since.millis, since.counter)
    }

    /// The id of its trial in `unit`, which the verdicts of that unit name as their update.
    pub fn trial(&self, unit: &RolloutUnit) -> String {
        let Self { id, retries, values, .. } = self;
        match self.subject {
            TrialSubject::Values => format!("{id}.{retries}.values-{}@{}", values.tag(), unit.0),
            _ if values.is_empty() => unit.trial(id, *retries),
            _ => format!("{id}.{retries}.{}@{}", values.tag(), unit.0),
        }
    }

    /// Whether `other` is the same version with the same values.
    pub fn is_same_as(&self, other: &Self) -> bool {
        self.id == other.id && self.values == other.values
    }
}

/// A version that has failed in a unit, with all values that it could be tried with.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailedVersion {
    /// The version, as it was tried last.
    pub version: SiteVersion,
    /// The reason.
    pub why: String,
}

/// The part of a node's verdict that concerns its unit.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SiteVerdict {
    /// The version on trial.
    pub target: SiteVersion,
    /// The version that the unit ran before; `None` if it has nothing to roll back to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub base: Option<SiteVersion>,
    /// Whether no component on trial was placed in the unit, so that the node took the version without a trial.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_idle: bool,
    /// A failure that causes no rollback: the node lacks the files, or has nothing to roll back to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub obstacle: Option<String>,
    /// The latest earlier [trials](SiteVersion::trial) that have failed in the unit, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failed: Vec<String>,
    /// The id of the newest version, if it has failed at every site of which the node knows a result.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub abandoned: Option<String>,
    /// The node's wait for its maintenance window, if the unit has a later trial to begin.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waits: Option<WindowWait>,
    /// The failure of the version that the unit is to run. The unit may have tried new values with its own version since.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub setback: Option<FailedVersion>,
    /// The site's values that the node needs for that version, and that are missing or invalid.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub lacks: BTreeSet<ConfigName>,
    /// Whether the node has come from another site, and chose its target without knowing what this unit runs.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_provisional: bool,
}

/// A node's reports as a pilot, and its failures that may stop a rollout. Unlike its other verdicts, they reach every site.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PilotVerdicts {
    /// The report for each app.
    pub apps: BTreeMap<AppName, PilotVerdict>,
}

/// The result of a trial at a pilot.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PilotVerdict {
    /// The id of the [trial](SiteVersion::trial).
    pub trial: String,
    /// Whether the version has proven itself there.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_proven: bool,
    /// The reason why it has failed there, if it has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<String>,
    /// Whether that failure is provisional.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_provisional: bool,
    /// The handler that has regressed. Its successes end the failure, and it is then named without one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub handler: Option<super::HandlerKey>,
    /// The number of times that the version has [returned](super::Probation::returns) there.
    #[serde(default, skip_serializing_if = "super::probation::is_zero")]
    pub returns: u32,
    /// Whether the site is no pilot, and reports only because its failure may stop the rollout.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_of_other_site: bool,
}

impl PilotVerdicts {
    /// Converts the reports to the record of `node`. If they don't all fit, the last apps are left out, and their
    /// updates wait.
    pub fn to_record(&self, node: NodeId) -> (RecordKey, RecordBody) {
        let kind = ReportKind::PilotVerdicts;
        let mut kept = self.clone();
        let body = loop {
            let body = kind.payload(&kept);
            if body.bytes.len() <= OtherKey::MAX_BYTES_BY_MEMBER || kept.apps.pop_last().is_none() {
                break body;
            }
        };
        (kind.key(node), RecordBody::Open(Box::new(body)))
    }

    /// Parses the writer's reports from a record, if it is of this kind.
    pub fn of(record: &Record) -> Option<Self> {
        ReportKind::PilotVerdicts.read(record)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::key::SigningKey;
    use crate::record::UpdateVerdicts;

    #[test]
    fn the_id_of_a_trial_names_its_unit() {
        for unit in [RolloutUnit::SHARED, RolloutUnit::of_site("a.b@c")] {
            assert_eq!(RolloutUnit::of_trial(&unit.trial("0f", 2)), Some(unit));
        }
        assert_eq!(RolloutUnit::of_trial("0f"), None);
    }

    #[test]
    fn each_revision_of_a_value_has_a_trial_of_its_own() {
        let north = RolloutUnit::of_site("north");
        let plain = SiteVersion::new("0f".into(), Hlc::default());
        let with_tax = |since, subject| {
            let values = [("tax".parse().unwrap(), crate::trust::UnixMillis(since))];
            SiteVersion { values: values.into_iter().collect(), subject, ..plain.clone() }
                .trial(&north)
        };
        assert_eq!(with_tax(0, TrialSubject::Version), "0f.0@north");

        let all = [
            with_tax(0, TrialSubject::Version),
            with_tax(0, TrialSubject::Values),
            with_tax(1, TrialSubject::Version),
            with_tax(1, TrialSubject::Values),
            with_tax(2, TrialSubject::Values),
        ];
        assert!(all.iter().all(|trial| RolloutUnit::of_trial(trial).as_ref() == Some(&north)));
        assert_eq!(BTreeSet::from(all).len(), 5);
    }

    #[test]
    fn a_pilot_reports_in_a_record_of_its_own_kind() {
        let key = SigningKey::from_seed([6; 32]).unwrap();
        let verdict =
            PilotVerdict { trial: "0f.0@north".into(), is_proven: true, ..Default::default() };
        let report = PilotVerdicts { apps: [("shop".parse().unwrap(), verdict)].into() };
        let (about, body) = report.to_record(NodeId::from_bytes(key.public()));
        assert!(about.to_string().starts_with("other/pilot-verdict/member/latest/"));
        let record = Record::sign(&key, about, Hlc::default(), body).unwrap();
        assert_eq!((PilotVerdicts::of(&record), UpdateVerdicts::of(&record)), (Some(report), None));
    }
}
