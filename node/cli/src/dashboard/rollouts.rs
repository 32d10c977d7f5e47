//! The progress of an app's update and of an upgrade of Wattle, in one form.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use wattle_contracts::id::{CellName, ConfigName};
use wattle_contracts::record::{UpdatePolicy, UpgradeState};
use wattle_mesh_core::routing::carries;
use wattle_node_api::{
    NodeInfo, NodeUpgrade, SiteUpdateInfo, SiteUpdateState, UpdateInfo, UpgradeReply,
};

use super::sites::key;
use super::summary::is_false;
use crate::upgrade::describe::{absentees, covered, failure, hours, missing_zones};

/// A new version on its way through the mesh.
#[derive(Serialize)]
pub(super) struct Rollout<'a> {
    /// One word, as in the API of updates.
    state: &'a str,
    /// The release, if it is an upgrade.
    #[serde(skip_serializing_if = "Option::is_none")]
    release: Option<String>,
    /// The time of an upgrade's declaration.
    #[serde(skip_serializing_if = "Option::is_none")]
    declared: Option<u64>,
    /// `site` or `node`: what is counted, and what the keys of `steps` are.
    unit: &'static str,
    done: usize,
    total: usize,
    /// The keys of the sites that go first.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pilots: BTreeSet<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    window: Option<String>,
    /// Sentences without errors.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    notes: Vec<String>,
    /// The node's description, which may contain errors.
    #[serde(skip_serializing_if = "Option::is_none")]
    detail: Option<&'a str>,
    steps: BTreeMap<String, Step<'a>>,
}

/// The part of one site or node in a rollout.
#[derive(Serialize)]
struct Step<'a> {
    state: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    why: Option<&'a str>,
    /// Whether it does not respond, so that `state` is the last known one.
    #[serde(skip_serializing_if = "is_false")]
    away: bool,
    /// The time at which its window opens.
    #[serde(skip_serializing_if = "Option::is_none")]
    opens: Option<u64>,
    /// The values that it runs in an earlier state than their current one.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    earlier_values: Vec<&'a ConfigName>,
}

/// Whether there is anything to show about `update`.
pub(crate) fn is_unfinished(update: &UpdateInfo) -> bool {
    let mut sites = update.sites.iter().flat_map(|all| &all.sites);
    !update.is_done() || sites.any(|site| !site.earlier_values.is_empty())
}

impl<'a> Rollout<'a> {
    pub(super) fn of_update(
        update: &'a UpdateInfo,
        policy: Option<&UpdatePolicy>,
        nodes: &[NodeInfo],
    ) -> Self {
        let label = update.sites.as_ref().map_or(CellName::LABEL, |all| all.label.as_str());
        let first = policy.map(|policy| &policy.first).filter(|first| !first.is_empty());
        let pilots = nodes.iter().filter(|node| first.is_some_and(|it| carries(&node.labels, it)));
        let pilots = pilots.filter_map(|node| Some(key(label, node.labels.get(label)?)));

        let mut rollout = Self {
            state: update.state.as_str(),
            release: None,
            declared: None,
            unit: "node",
            done: update.proven,
            total: update.nodes,
            pilots: pilots.collect(),
            window: policy.and_then(|policy| policy.window.as_ref()).map(hours),
            notes: Vec::new(),
            detail: Some(&update.text),
            steps: BTreeMap::new(),
        };
        let Some(all) = &update.sites else { return rollout };

        let step = |site: &'a SiteUpdateInfo| {
            let name = site.name.as_deref();
            (name.map_or_else(|| site.title().into(), |name| key(label, name)), Step::of_site(site))
        };
        rollout.unit = "site";
        rollout.done = all.sites.iter().filter(|site| site.state == SiteUpdateState::Done).count();
        rollout.total = all.sites.len();
        rollout.steps = all.sites.iter().map(step).collect();
        rollout
    }

    /// `None` unless an upgrade is declared.
    pub(super) fn of_upgrade(reply: &'a UpgradeReply) -> Option<Self> {
        let declared = reply.upgrade.as_ref()?;
        let has_unable = covered(reply).any(|node| node.state == UpgradeState::Unable);
        let is_unheard = |site: &CellName| {
            declared.release.covers(site) && reply.nodes.iter().all(|node| node.cell != *site)
        };
        let has_stopped = failure(reply).is_some() || !reply.stopped_sites.is_empty();
        let state = if has_stopped {
            "stopped"
        } else if !covered(reply).all(|node| node.state.is_final()) {
            "updating"
        } else if has_unable || reply.offline_sites.iter().any(is_unheard) {
            "partial"
        } else {
            "done"
        };

        let mut notes = absentees(reply);
        notes.extend(missing_zones(reply));
        let step = |node: &'a NodeUpgrade| (node.node.to_string(), Step::of_node(node));
        Some(Self {
            state,
            release: Some(declared.release.version.to_string()),
            declared: Some(declared.at),
            unit: "node",
            done: covered(reply).filter(|node| node.state == UpgradeState::Done).count(),
            total: covered(reply).count(),
            pilots: declared.release.pilots.iter().map(ToString::to_string).collect(),
            window: declared.release.window.as_ref().map(hours),
            notes,
            detail: None,
            steps: covered(reply).map(step).collect(),
        })
    }
}

impl<'a> Step<'a> {
    fn of_site(site: &'a SiteUpdateInfo) -> Self {
        Self {
            state: site.state.to_string(),
            why: site.why.as_deref(),
            away: !site.reachable,
            opens: site.switch.as_ref().and_then(|switch| switch.at),
            earlier_values: site.earlier_values.keys().collect(),
        }
    }

    fn of_node(node: &'a NodeUpgrade) -> Self {
        Self {
            state: node.state.to_string(),
            why: node.reason.as_deref(),
            away: !node.is_reachable,
            opens: node.window.as_ref().map(|window| window.opens_at),
            earlier_values: Vec::new(),
        }
    }
}
