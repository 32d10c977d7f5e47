//! The progress of an update that goes site by site.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use wattle_contracts::id::{ConfigName, LocalName, SiteName};
use wattle_contracts::trust::UnixMillis;
use wattle_mesh_core::rollout::NextSwitch;

use crate::SiteUpdateState;

/// The state of an app's newest version at each site.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SitesUpdateInfo {
    /// The label whose values are the sites.
    pub label: String,
    /// The sites that have a node for any component, by name.
    pub sites: Vec<SiteUpdateInfo>,
    /// Whether the responding node is in a leaf cell, and so knows only its own site and the hubs.
    #[serde(default)]
    pub partial: bool,
    /// Whether a site that has yet to begin waits for its maintenance window.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_window: bool,
    /// Whether the version is withheld because it has failed at sites that are no pilots.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub halted: bool,
    /// The components that no known node can run, each with the labels that it waits for.
    #[serde(default)]
    pub unplaced: BTreeMap<LocalName, String>,
}

/// The state of an app's newest version at one site.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SiteUpdateInfo {
    /// The value of the site's label; `None` for the nodes of the shared components.
    pub name: Option<String>,
    /// Its name for people, if the roster has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub site_name: Option<SiteName>,
    /// The last known state there.
    pub state: SiteUpdateState,
    /// The failure of the version there, if there is one. Its text is only for those who may call the app.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub why: Option<String>,
    /// Whether any of its nodes responds.
    pub reachable: bool,
    /// Whether it is across an air gap, so that versions and verdicts travel in bundles.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub offline: bool,
    /// The time of the last contact, in milliseconds since the Unix epoch, if it is unreachable and that is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_contact: Option<u64>,
    /// Whether the last declaration was meant for it; false for the other sites after `--only`.
    pub selected: bool,
    /// Whether its live nodes announce all their replicas, and only this version.
    pub serves: bool,
    /// The time of its switch, if it waits for its maintenance window.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub switch: Option<SwitchInfo>,
    /// The values that it runs in an earlier state than their current one, each with the time at which that state
    /// began, in milliseconds since the Unix epoch; 0 if it runs without the value.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub earlier_values: BTreeMap<ConfigName, UnixMillis>,
}

impl SiteUpdateInfo {
    /// Its name in messages.
    pub fn title(&self) -> &str {
        let name = self.site_name.as_ref().map(SiteName::as_str);
        name.or(self.name.as_deref()).unwrap_or("the shared components")
    }
}

/// The switch of a site that waits for its maintenance window.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SwitchInfo {
    /// The time, in milliseconds since the Unix epoch; `None` if the window never opens.
    pub at: Option<u64>,
    /// The time zone of the window.
    pub zone: String,
    /// A description with the local time, which follows the site's name.
    pub text: String,
}

impl From<&NextSwitch> for SwitchInfo {
    fn from(next: &NextSwitch) -> Self {
        Self { at: next.at.map(|at| at.0), zone: next.zone.clone(), text: next.to_string() }
    }
}
