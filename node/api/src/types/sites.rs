//! The roster of sites and members, and changes to it.

use serde::{Deserialize, Serialize};
use wattle_contracts::id::{CellName, Labels, NodeId, SiteName};
use wattle_mesh_core::roster::SiteNames;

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
    /// `planned`, `open` or `closed`.
    pub state: String,
    /// The time of its closing, in milliseconds since the Unix epoch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub closed_at: Option<u64>,
    /// Whether it exchanges bundles.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub offline: bool,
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
}

/// Changes to sites, which are checked together: if one is refused, none is made.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct SiteChanges {
    /// The changes, at most one for each site.
    pub sites: Vec<SiteChange>,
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
}
