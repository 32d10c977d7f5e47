//! The health of an app at each of its sites.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};
use wattle_contracts::id::{CellName, LocalName, NodeId, SiteName};

use crate::HealthState;

/// The health of an app, as the responding node sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppHealthInfo {
    /// The state of its worst site.
    pub state: HealthState,
    /// Whether any site does not serve, or there is a warning.
    pub needs_attention: bool,
    /// The health in a few words that follow the app's name.
    pub summary: String,
    /// Its sites: those that need attention first.
    pub sites: Vec<SiteHealthInfo>,
    /// The notes that belong to no site.
    pub notes: Vec<HealthNote>,
    /// The number of its messages that wait, on all nodes.
    pub waiting: u64,
    /// The number of its messages that are parked, on all nodes.
    pub parked: u64,
    /// The nodes that match the `on` of a per-site component or provider, but lack the label of its `per`.
    pub unlabelled: Vec<NodeId>,
}

impl AppHealthInfo {
    /// Whether it has any site but the default cell.
    pub fn has_sites(&self) -> bool {
        let is_default = |site: &SiteHealthInfo| site.name.as_deref() == Some(CellName::DEFAULT);
        self.sites.iter().any(|site| site.name.is_some() && !is_default(site))
    }
}

/// The health of an app at one site.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SiteHealthInfo {
    /// The label that defines the site; `None` for the parts that no site has a machine for.
    pub label: Option<String>,
    /// The value of that label.
    pub name: Option<String>,
    /// Its name for people, if the roster has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub site_name: Option<SiteName>,
    /// Its state.
    pub state: HealthState,
    /// Whether it does not serve, or has a warning.
    pub needs_attention: bool,
    /// The numbers of the versions that it runs, or ran at the last contact; two during an update.
    pub versions: Vec<u64>,
    /// The time of the last contact, in milliseconds since the Unix epoch, if there is none now and that is known.
    pub last_contact: Option<u64>,
    /// The number of messages for the app that wait on its nodes, or did at the last contact.
    pub waiting: u64,
    /// The number of those that are parked.
    pub parked: u64,
    /// The reasons for its state and its warnings, worst first.
    pub notes: Vec<HealthNote>,
    /// The homes of its stores.
    pub stores: BTreeMap<LocalName, NodeId>,
    /// Its nodes.
    pub nodes: Vec<NodeId>,
}

impl SiteHealthInfo {
    /// The name of a cell, `LABEL=VALUE` of another site, or `-`.
    pub fn title(&self) -> String {
        match (self.label.as_deref(), &self.name) {
            (Some(CellName::LABEL), Some(id)) => {
                self.site_name.as_ref().map_or(id.as_str(), SiteName::as_str).into()
            }
            (Some(label), Some(name)) => format!("{label}={name}"),
            _ => "-".into(),
        }
    }

    /// Its versions as text: `2`, or `2 and 3`.
    pub fn version(&self) -> Option<String> {
        let numbers: Vec<String> = self.versions.iter().map(u64::to_string).collect();
        (!numbers.is_empty()).then(|| wattle_mesh_core::health::list(&numbers))
    }
}

/// A reason for a state, a warning, or a remark.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealthNote {
    /// The description.
    pub text: String,
    /// The error of a component or backend, if the caller may read it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// Whether it is only a remark, about which nothing needs to be done.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_remark: bool,
}

impl fmt::Display for HealthNote {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.error {
            Some(error) => write!(f, "{}: {error}", self.text),
            None => f.write_str(&self.text),
        }
    }
}
