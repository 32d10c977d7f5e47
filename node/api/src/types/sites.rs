//! The roster of sites and members, and changes to it.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use wattle_contracts::id::{AppName, CellName, ConfigName, Labels, NodeId, SiteName};
use wattle_contracts::record::{Hardening, MemberBinding, SiteValues, Version};
use wattle_contracts::trust::UnixMillis;
use wattle_mesh_core::roster::{SharedPart, SiteNames};

use crate::MemberStatus;

/// All sites of the mesh.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct SitesReply {
    /// The id of the mesh.
    pub mesh: String,
    /// The sites by id, also the closed ones.
    pub sites: Vec<RosterSiteInfo>,
    /// Whether the responding node is in a leaf, and so lacks the details of the other leaves.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub partial: bool,
    /// The settings of the mesh, if it is hardened.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hardening: Option<Hardening>,
}

impl SitesReply {
    /// The index of the sites' names.
    pub fn names(&self) -> SiteNames {
        let sites = self.sites.iter();
        sites.map(|site| (site.id.clone(), site.name.clone(), site.closed_at.is_some())).collect()
    }

    /// The site with this id.
    pub fn site(&self, id: &CellName) -> Option<&RosterSiteInfo> {
        self.sites.iter().find(|site| site.id == *id)
    }
}

/// A site of the roster.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct RosterSiteInfo {
    /// Its id, which is the value of its nodes' label `cell` and never changes.
    pub id: CellName,
    /// Its name for people and commands.
    pub name: SiteName,
    /// `planned`, `open`, `closing` while a closed site still has members, or `closed`.
    pub state: String,
    /// The time of its closing, in milliseconds since the Unix epoch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub closed_at: Option<u64>,
    /// Whether it is closed and all its members have reported, so that `wattle site close` is due again.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_closing_due: bool,
    /// Whether it exchanges bundles.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub offline: bool,
    /// Its values, unless the responding node is in another leaf.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub values: Option<BTreeMap<ConfigName, String>>,
    /// Its members, reachable or not.
    pub members: Vec<MemberInfo>,
}

/// A member of the roster.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct MemberInfo {
    /// The id, which is the node's public key.
    pub id: NodeId,
    /// The name that it last reported.
    pub name: Option<String>,
    /// Its status, if the responding node can know it.
    pub status: Option<MemberStatus>,
    /// The time of the last contact, in milliseconds since the Unix epoch, if it is not alive and that is known.
    pub last_contact: Option<u64>,
    /// The labels that the mesh's authority or an admin has signed.
    pub labels: Labels,
    /// The labels that only the node itself has stated.
    pub claimed: Labels,
    /// The same in a hardened mesh, where they don't count.
    #[serde(default, skip_serializing_if = "Labels::is_empty")]
    pub ignored: Labels,
    /// Whether it has finished a move in a hardened mesh, has no messages left, and is still admitted to a former site.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_arrived: bool,
    /// The record that an admin changes and signs in order to confirm its labels, or to move it.
    pub binding: MemberBinding,
}

/// The facts that decide whether a mesh can be hardened, and what stays exposed then.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct HardeningFacts {
    /// The site of the responding node.
    pub site: CellName,
    /// Whether only operators may change apps.
    pub has_operators: bool,
    /// The names of the members that are not known to run Wattle 0.4.
    pub outdated: Vec<String>,
    /// The sites with which offline sites exchange bundles.
    pub stick_offices: BTreeSet<CellName>,
    /// The parts of apps that no single site owns.
    pub shared: Vec<SharedPart>,
    /// The claimed labels of the revoked nodes on which stores depend.
    pub revoked_claims: Vec<MemberBinding>,
}

/// Changes to sites, which are checked together: if one is refused, none is made.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct SiteChanges {
    /// The changes, at most one for each site.
    pub sites: Vec<SiteChange>,
    /// Whether to accept values that no app declares.
    #[serde(default)]
    pub allow_unknown: bool,
    /// Whether to refuse a site that lacks a required value, even if it lacked it before.
    #[serde(default)]
    pub is_complete: bool,
}

/// A change to one site.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct SiteChange {
    /// Its id.
    pub id: CellName,
    /// Whether the site is added, so that no site may have this id yet.
    #[serde(default)]
    pub is_new: bool,
    /// Its new name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<SiteName>,
    /// Its new values.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub values: Option<ValuesChange>,
}

/// A replacement of all values of a site.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ValuesChange {
    /// The version of the record that the client has read, if there was one. The node refuses to replace another.
    pub replaces: Option<Version>,
    /// The values.
    pub values: BTreeMap<ConfigName, String>,
    /// The values that stay the same on purpose, although a concurrent command had changed them.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub confirms: BTreeSet<ConfigName>,
    /// The time of the change. The client states it, since it must know the exact record that it signs.
    pub at: UnixMillis,
}

impl ValuesChange {
    /// The record that follows `current`.
    pub fn record_after(&self, current: Option<&SiteValues>) -> SiteValues {
        SiteValues::restated(current, self.values.clone(), &self.confirms, self.at)
    }
}

/// The records with the values of sites, for a client that changes them.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct SiteValuesReply {
    /// The names of the values that apps declare.
    pub declared: BTreeSet<ConfigName>,
    /// The apps that read each value.
    pub readers: BTreeMap<ConfigName, BTreeSet<AppName>>,
    /// The records that the responding node holds, by the site's id.
    pub sites: BTreeMap<CellName, StoredValues>,
}

/// The current record with the values of one site.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct StoredValues {
    /// Its version.
    pub version: Version,
    /// Its contents.
    pub record: SiteValues,
    /// The changes that a concurrent command has undone; `None` is a removal.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub overwritten: BTreeMap<ConfigName, Option<String>>,
}

/// The result of checking [`SiteChanges`] without making them.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct SiteCheckReply {
    /// The values that would be refused.
    pub problems: Vec<SiteProblem>,
}

/// A reason to refuse the values of a site.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct SiteProblem {
    /// The id of the site.
    pub id: CellName,
    /// The reason, which names the site.
    pub why: String,
}
