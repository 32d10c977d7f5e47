//! Bundles and offline sites: `/v1/bundles`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use wattle_contracts::bundle::CargoKind;
use wattle_contracts::id::{CellName, MeshId, NodeId};
use wattle_contracts::quantity::format_millis;
use wattle_contracts::record::{OfflineSite, SiteLine};

/// The response to `GET /v1/bundles`. With `?waiting=true`, it counts the records that wait.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BundlesReply {
    /// The mesh.
    pub mesh: MeshId,
    /// The cell of the responding node.
    pub cell: CellName,
    /// The sites that exchange bundles. At an offline site, only that one.
    pub sites: Vec<OfflineSiteInfo>,
    /// The declarations of those that are online.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub online_sites: BTreeMap<CellName, OfflineSite>,
}

/// The exchange with an offline site, as the responding node's side of the gap knows it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OfflineSiteInfo {
    /// The offline cell.
    pub site: CellName,
    /// The cell that exchanges bundles with it.
    pub via: CellName,
    /// The expected maximum time between two bundles, in seconds.
    pub expect_seconds: Option<u64>,
    /// When the site has a line.
    #[serde(default)]
    pub line: SiteLine,
    /// Whether a line reaches the other side now.
    #[serde(default)]
    pub is_connected: bool,
    /// The end of the last connection, in milliseconds since the Unix epoch, if the site dials.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_contact: Option<u64>,
    /// Whether a node that takes its bundles has responded. If not, the following fields are unknown.
    pub is_known: bool,
    /// The last bundle from the other side.
    pub last: Option<LastBundle>,
    /// The number of records that the other side lacks, by its last inventory.
    pub waiting_records: Option<u64>,
    /// The certificates of either side that end before the next trip, with the remedies, and an overdue first bundle.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

impl OfflineSiteInfo {
    /// The time of the last news from the other side, by stick or by line, in milliseconds since the Unix epoch.
    pub fn last_word(&self) -> Option<u64> {
        self.last.as_ref().map(|last| last.packed).max(self.last_contact)
    }

    /// Whether the site is online and connected, so that it needs no stick.
    pub fn needs_no_stick(&self) -> bool {
        self.line == SiteLine::Always && self.is_connected
    }

    /// The warning that the last word is older than expected at `now`, in milliseconds since the Unix epoch.
    pub fn overdue(&self, now: u64) -> Option<String> {
        let expected = self.expect_seconds?.saturating_mul(1000);
        (!self.is_connected && now.saturating_sub(self.last_word()?) > expected).then(|| {
            format!("the last word is older than the expected {}", format_millis(expected))
        })
    }

    /// The messages of the last bundle: `312 messages delivered`.
    pub fn delivered(&self) -> Option<String> {
        let mut contents = self.last.as_ref()?.contents.iter();
        let messages = contents.find(|one| one.kind == CargoKind::MESSAGES.to_string())?;
        Some(format!("{} delivered", messages.text))
    }
}

/// A bundle that was taken.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastBundle {
    /// The time of packing by its signer's clock, in milliseconds since the Unix epoch.
    pub packed: u64,
    /// The time at which it was taken.
    pub taken: u64,
    /// Its signer.
    pub signer: NodeId,
    /// What was new in it.
    pub contents: Vec<CargoCount>,
    /// Whether all of it was taken.
    pub is_complete: bool,
    /// The sender's nodes that were away when it was packed.
    pub absent_nodes: Vec<NodeId>,
}

/// The number of items of one kind of cargo.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CargoCount {
    /// The kind, such as `records` or `messages`.
    pub kind: String,
    /// The number.
    pub items: u64,
    /// Both in words, such as `312 messages`.
    pub text: String,
}

impl CargoCount {
    /// The sums for each kind, without the inventory and those that are zero.
    pub fn sum(all: impl IntoIterator<Item = (CargoKind, u64)>) -> Vec<Self> {
        let mut sums = std::collections::BTreeMap::<CargoKind, u64>::new();
        for (kind, items) in all {
            let sum = sums.entry(kind).or_default();
            *sum = sum.saturating_add(items);
        }
        sums.retain(|kind, items| *kind != CargoKind::INVENTORY && *items > 0);
        let count = |(kind, items): (CargoKind, u64)| Self {
            kind: kind.to_string(),
            items,
            text: kind.count(items),
        };
        sums.into_iter().map(count).collect()
    }
}

/// The request of `POST /v1/bundles/pack`. The response is a stream of `PackEvent`s that ends with a [`PackOutcome`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PackRequest {
    /// The cell that the bundle is for.
    pub to: CellName,
    /// Maximum size of all its files, in bytes.
    pub max_size: Option<u64>,
    /// Maximum size of one file, in bytes.
    pub part_size: u64,
    /// Whether data stays unencrypted.
    pub clear: bool,
    /// If no answer can come back: the age in seconds up to which messages and logs are sent again.
    pub one_way_seconds: Option<u64>,
    /// Whether the receiver is an empty machine, whatever the last inventory of its cell says.
    #[serde(default)]
    pub from_nothing: bool,
    /// The reason why the bundle that this one answers was not taken. The receiver is shown it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub not_taken: Option<String>,
    /// The index of the office's clear bundle that this one answers, in Base64. It permits `clear` without an admin.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub clear_index: Option<String>,
}

/// The end of packing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum PackOutcome {
    /// The index was sent.
    Packed(PackReport),
    /// There is no bundle, for this reason.
    Failed(String),
}

/// A bundle that was packed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PackReport {
    /// The cell that it is for.
    pub to: CellName,
    /// The size of all its files, in bytes.
    pub bytes: u64,
    /// Its contents.
    pub contents: Vec<CargoCount>,
    /// What the size limit has left out.
    pub left_out: Vec<String>,
    /// What could not be packed, with the reasons.
    pub failures: Vec<String>,
    /// What the operator should know.
    pub warnings: Vec<String>,
}

/// The response to `POST /v1/bundles/check`, whose body is the length of an index (4 bytes, little-endian), the index, and
/// the parts of its inventory and records.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckReply {
    /// Its relation to the last bundle that was taken.
    pub arrival: BundleArrival,
    /// The keys of the declarations that it changes.
    pub changes: Vec<String>,
    /// The keys of the declarations that a revocation in it drops.
    pub dropped: Vec<String>,
}

/// The relation of a bundle to the last one that was taken.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum BundleArrival {
    /// It is newer.
    New,
    /// It is the same.
    Repeated,
    /// It is older.
    Outdated {
        /// The time at which the last one was packed, in milliseconds since the Unix epoch.
        last: u64,
    },
    /// A value that this version does not know.
    #[serde(untagged)]
    Other(serde_json::Value),
}

/// The response to `POST /v1/bundles/take`, whose body is like that of a check, with all parts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TakeReport {
    /// The cell that has packed it.
    pub from: CellName,
    /// The time of packing, in milliseconds since the Unix epoch.
    pub packed: u64,
    /// Its relation to the last bundle. Only a new one changes anything.
    pub arrival: BundleArrival,
    /// What was new in it.
    pub contents: Vec<CargoCount>,
    /// What could not be taken, with the reasons. The next bundle has it again.
    pub failures: Vec<String>,
    /// What the operator should know.
    pub warnings: Vec<String>,
}
