//! Upgrades of Wattle itself: the release that an admin has named, and each node's report about it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::{Hlc, Kept, Open, OtherKey, Record, RecordBody, RecordKey, ReportKind, Right, Window};
use crate::id::{CellName, Digest, LocalName, NodeId, PublisherKey};
use crate::trust::UnixMillis;

/// The names of the kinds of records.
const KIND: &str = "upgrade";
const WAIVER_KIND: &str = "upgrade-window-waiver";

/// The release that nodes are to run. It gives code execution on them, so only admins and the authority may write it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Upgrade {
    /// The version of its programs.
    pub version: ReleaseVersion,
    /// The signed program for each processor.
    pub programs: BTreeMap<String, ReleaseFile>,
    /// The cells that it is for; empty for all.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub cells: BTreeSet<CellName>,
    /// Whether it also replaces the same version, or a later one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_forced: bool,
    /// The time for which the new program must be healthy, in seconds.
    pub healthy_seconds: u32,
    /// The time from its start within which it must have proven itself, in seconds.
    pub deadline_seconds: u32,
    /// The sites that must have proven the release before any other begins.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub pilots: BTreeSet<CellName>,
    /// The hours in which nodes may switch; `None` for any time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub window: Option<Window>,
}

/// An admin's permission to switch outside the window.
///
/// It is a record of its own, because a changed [`Upgrade`] is a new upgrade, which no earlier rollback stops.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WindowWaiver {
    /// The upgrade that it applies to.
    pub upgrade: Hlc,
    /// The sites that it is for; empty for all.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub cells: BTreeSet<CellName>,
}

/// The signed program of a release.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReleaseFile {
    /// The digest of the artifact.
    pub digest: Digest,
    /// The publisher that has signed it.
    pub publisher: PublisherKey,
}

/// A version of Wattle, ordered as in Semantic Versioning.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct ReleaseVersion(semver::Version);

/// A node's progress with an upgrade.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpgradeReport {
    /// The time of the upgrade's record, which identifies it.
    pub upgrade: Hlc,
    /// The node's state.
    pub state: UpgradeState,
    /// The reason for that state.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The version that the node runs.
    pub version: ReleaseVersion,
    /// The node's processor.
    pub processor: String,
    /// The node's cell.
    pub cell: CellName,
    /// The node's name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// Its place in the order, until it has switched. Version 0.3 states none, and goes strictly by node id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub place: Option<UpgradePlace>,
}

/// The place of a node in the order in which nodes switch.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpgradePlace {
    /// Whether it votes in the stores of other sites, and so goes before them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_central: bool,
    /// The number of its request for a turn; `None` while it stands aside.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ticket: Option<u64>,
    /// The nodes that it lets go first, each with its ticket.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub yields_to: Vec<(NodeId, u64)>,
}

/// A hub's statement of the results that every site needs. The reports of a leaf reach only the hubs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpgradeOutcome {
    /// The upgrade that it is about.
    pub upgrade: Hlc,
    /// The time at which all pilots had proven the release, if they have.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub piloted_at: Option<UnixMillis>,
    /// A node that has rolled the upgrade back, with its report.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<(NodeId, UpgradeReport)>,
    /// The version of that node's latest report of the rollback. Only a later report withdraws it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failed_at: Option<Hlc>,
}

/// The state of a node in an upgrade.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum UpgradeState {
    /// No upgrade is declared for it.
    Idle,
    /// It is about to stop, or is starting the new program.
    Switching,
    /// It runs the new program, which has yet to prove itself.
    OnTrial,
    /// It runs the release, or a later one.
    Done,
    /// The new program has failed, and the previous one runs again.
    RolledBack,
    /// Its owner has turned upgrades off.
    OptedOut,
    /// The release has no program that it may run.
    Unable,
    /// It has yet to switch. States that later versions add are read as this one.
    #[serde(other)]
    Waiting,
}

impl Upgrade {
    /// The processor of a program that runs on all of them: a script.
    pub const ANY_PROCESSOR: &str = "any";

    /// The key of the mesh's one record of this kind.
    pub fn key() -> RecordKey {
        admin_key(KIND)
    }

    /// Whether `key` is that key.
    pub fn is_key(key: &RecordKey) -> bool {
        matches!(key, RecordKey::Other(other) if other.kind.as_str() == KIND) && *key == Self::key()
    }

    /// The body of its record.
    pub fn to_body(&self) -> RecordBody {
        RecordBody::Open(Box::new(Open::new(LocalName::fixed(KIND), self)))
    }

    /// The upgrade that `record` declares, if any.
    pub fn of(record: &Record) -> Option<Self> {
        let RecordBody::Open(open) = &record.body else { return None };
        Self::is_key(&record.key).then(|| serde_json::from_slice(&open.bytes).ok())?
    }

    /// Whether it is for the nodes of `cell`.
    pub fn covers(&self, cell: &CellName) -> bool {
        self.cells.is_empty() || self.cells.contains(cell)
    }

    /// The publishers of its programs.
    pub fn publishers(self) -> impl Iterator<Item = PublisherKey> {
        self.programs.into_values().map(|program| program.publisher)
    }

    /// The program for `processor`.
    pub fn program(&self, processor: &str) -> Option<ReleaseFile> {
        self.programs.get(processor).or_else(|| self.programs.get(Self::ANY_PROCESSOR)).copied()
    }
}

impl WindowWaiver {
    /// The key of the mesh's one record of this kind.
    pub fn key() -> RecordKey {
        admin_key(WAIVER_KIND)
    }

    /// The body of its record.
    pub fn to_body(&self) -> RecordBody {
        RecordBody::Open(Box::new(Open::new(LocalName::fixed(WAIVER_KIND), self)))
    }

    /// The waiver that `record` states, if any.
    pub fn of(record: &Record) -> Option<Self> {
        let RecordBody::Open(open) = &record.body else { return None };
        (record.key == Self::key()).then(|| serde_json::from_slice(&open.bytes).ok())?
    }

    /// Whether it lets the nodes of `cell` switch to the upgrade `id`.
    pub fn covers(&self, id: Hlc, cell: &CellName) -> bool {
        self.upgrade == id && (self.cells.is_empty() || self.cells.contains(cell))
    }
}

impl UpgradeReport {
    /// The key of the report of `node`.
    pub fn key(node: NodeId) -> RecordKey {
        ReportKind::Upgrade.key(node)
    }

    /// The body of its record.
    pub fn to_body(&self) -> RecordBody {
        ReportKind::Upgrade.body(self)
    }

    /// Parses the writer's report from a record, if it is of this kind.
    pub fn of(record: &Record) -> Option<Self> {
        ReportKind::Upgrade.read(record)
    }
}

impl UpgradeOutcome {
    /// The key of the statement of `node`.
    pub fn key(node: NodeId) -> RecordKey {
        ReportKind::UpgradeOutcome.key(node)
    }

    /// The body of its record.
    pub fn to_body(&self) -> RecordBody {
        ReportKind::UpgradeOutcome.body(self)
    }

    /// Parses the writer's statement from a record, if it is of this kind.
    pub fn of(record: &Record) -> Option<Self> {
        ReportKind::UpgradeOutcome.read(record)
    }
}

impl UpgradeState {
    /// Whether the node is having its turn.
    pub fn has_turn(self) -> bool {
        matches!(self, Self::Switching | Self::OnTrial)
    }

    /// Whether the node will do no more for this upgrade.
    pub fn is_final(self) -> bool {
        matches!(self, Self::Done | Self::RolledBack | Self::OptedOut | Self::Unable)
    }
}

impl fmt::Display for UpgradeState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Idle => "idle",
            Self::Waiting => "waiting",
            Self::Switching => "switching",
            Self::OnTrial => "on trial",
            Self::Done => "done",
            Self::RolledBack => "rolled back",
            Self::OptedOut => "opted out",
            Self::Unable => "unable",
        })
    }
}

impl FromStr for ReleaseVersion {
    type Err = semver::Error;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        text.parse().map(Self)
    }
}

impl TryFrom<String> for ReleaseVersion {
    type Error = semver::Error;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse()
    }
}

impl From<ReleaseVersion> for String {
    fn from(version: ReleaseVersion) -> Self {
        version.to_string()
    }
}

impl fmt::Display for ReleaseVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

fn admin_key(kind: &'static str) -> RecordKey {
    RecordKey::Other(Box::new(OtherKey {
        kind: LocalName::fixed(kind),
        right: Right::Admin,
        kept: Kept::History,
        name: "wattle".into(),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::key::SigningKey;
    use crate::wire;

    #[test]
    fn only_the_record_that_needs_an_admin_declares_an_upgrade() {
        let json = r#"{"version":"0.10.0","programs":{},"healthy_seconds":1,"deadline_seconds":2}"#;
        let upgrade: Upgrade = serde_json::from_str(json).unwrap();
        assert!(upgrade.version > "0.9.1".parse().unwrap());
        let sign = |key: &str| {
            let signer = SigningKey::from_seed([6; 32]).unwrap();
            Record::sign(&signer, key.parse().unwrap(), Hlc::default(), upgrade.to_body()).unwrap()
        };
        let record = sign("other/upgrade/admin/history/wattle");
        assert_eq!(Upgrade::of(&record).as_ref(), Some(&upgrade));
        assert_eq!(record.needs(), wire::RELEASE_0_3);
        assert_eq!(Upgrade::of(&sign("other/upgrade/mesh/history/wattle")), None);
        let later: UpgradeState = serde_json::from_str("\"paused\"").unwrap();
        assert_eq!(later, UpgradeState::Waiting);
        assert_eq!(serde_json::to_string(&upgrade).unwrap(), json);
    }

    #[test]
    fn only_an_admin_waives_the_window_and_only_that_of_one_upgrade() {
        let id = Hlc { millis: 7, counter: 0 };
        let north: CellName = "north".parse().unwrap();
        let waiver = WindowWaiver { upgrade: id, cells: [north.clone()].into() };
        let read = |key: &str| {
            let signer = SigningKey::from_seed([6; 32]).unwrap();
            let record = Record::sign(&signer, key.parse().unwrap(), id, waiver.to_body());
            WindowWaiver::of(&record.unwrap())
        };
        assert_eq!(read("other/upgrade-window-waiver/admin/history/wattle"), Some(waiver.clone()));
        assert_eq!(read("other/upgrade-window-waiver/mesh/history/wattle"), None);

        assert!(waiver.covers(id, &north));
        assert!(!waiver.covers(id, &"south".parse().unwrap()));
        assert!(!waiver.covers(Hlc { millis: 8, counter: 0 }, &north));
    }
}
