//! The last known labels of every member, from which a publisher derives the sites.
//!
//! A node's view is not enough for that: it is empty after a restart, and a cell's summary leaves out the nodes that
//! are down. So the directory is kept on disk, and only a revocation or other labels remove a node from a site.
//!
//! Bounds: one entry for each member, and [`MAX_VACATED`] former sites.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use wattle_contracts::id::{AppName, Labels, NodeId};
use wattle_contracts::message::GroupSite;
use wattle_contracts::record::Hlc;
use wattle_contracts::wire::{self, WireError};

use super::{OutboxTime, Subscriptions};
use crate::statement::Runs;

/// Maximum number of remembered sites without members. The oldest is forgotten first.
const MAX_VACATED: usize = 4096;

/// The members of the mesh, by site.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct SiteDirectory {
    nodes: BTreeMap<NodeId, ListedNode>,
    /// The sites that have lost their last member, with the time.
    vacated: BTreeMap<GroupSite, OutboxTime>,
    #[serde(skip)]
    sites: BTreeMap<GroupSite, BTreeSet<NodeId>>,
    #[serde(skip)]
    is_changed: bool,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
struct ListedNode {
    labels: Labels,
    /// The version of its components, for the apps whose versions differ in their subscriptions.
    versions: BTreeMap<AppName, Hlc>,
}

/// The labels without the hidden ones, in which nodes pass other statements.
fn visible(labels: &Labels) -> impl Iterator<Item = (&String, &String)> {
    labels.iter().filter(|(key, _)| !key.starts_with(crate::rights::RESERVED_LABEL_PREFIX))
}

fn sites_of(labels: &Labels) -> impl Iterator<Item = GroupSite> {
    labels.iter().map(|(label, value)| GroupSite::new(label, value))
}

impl SiteDirectory {
    /// Decodes the bytes of [`SiteDirectory::take_changes`].
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, WireError> {
        let Self { nodes, vacated, .. } = wire::decode_large(bytes)?;
        let mut directory = Self { vacated, ..Self::default() };
        nodes.into_iter().for_each(|(id, node)| directory.insert(id, node));
        Ok(Self { is_changed: false, ..directory })
    }

    /// Encodes the directory for the disk, if it has changed since the last call.
    pub fn take_changes(&mut self) -> Option<Vec<u8>> {
        std::mem::take(&mut self.is_changed).then(|| wire::encode(self).ok()).flatten()
    }

    /// Whether it is needed: the mesh has offline sites or an app with per-site parts, or had some.
    pub fn is_needed(&self, subscriptions: &Subscriptions) -> bool {
        subscriptions.has_sites()
            || !subscriptions.offline_sites().is_empty()
            || !subscriptions.online_sites().is_empty()
            || !self.nodes.is_empty()
    }

    /// Records a member's own statements.
    pub fn hear(
        &mut self,
        time: OutboxTime,
        (id, labels, runs): (NodeId, &Labels, &Runs),
        subscriptions: &Subscriptions,
    ) {
        if self.labels(id).is_none_or(|known| !known.iter().eq(visible(labels))) {
            self.remove(time, id);
            self.presume(id, labels);
        }
        let Some(node) = self.nodes.get_mut(&id) else { return };
        for (app, version) in subscriptions.versions_in(runs) {
            self.is_changed |= node.versions.insert(app.clone(), version) != Some(version);
        }
    }

    /// Lists a member with `labels` from another source, unless it is listed already.
    pub fn presume(&mut self, id: NodeId, labels: &Labels) {
        if !self.nodes.contains_key(&id) {
            let labels = visible(labels).map(|(key, value)| (key.clone(), value.clone())).collect();
            self.insert(id, ListedNode { labels, ..ListedNode::default() });
        }
    }

    /// Follows key rotations and revocations. `present` returns a node's current id, or `None` if it was revoked.
    pub fn update_members(&mut self, time: OutboxTime, present: impl Fn(NodeId) -> Option<NodeId>) {
        let all = self.nodes.keys().map(|id| (*id, present(*id)));
        let changed: Vec<_> = all.filter(|(id, now)| *now != Some(*id)).collect();
        for (id, now) in changed {
            let node = self.remove(time, id);
            if let Some((now, node)) = now.filter(|now| !self.nodes.contains_key(now)).zip(node) {
                self.insert(now, node);
            }
        }
    }

    /// The last known labels of a member.
    pub fn labels(&self, id: NodeId) -> Option<&Labels> {
        self.nodes.get(&id).map(|node| &node.labels)
    }

    /// The labels of all members.
    pub(super) fn members(&self) -> impl Iterator<Item = &Labels> {
        self.nodes.values().map(|node| &node.labels)
    }

    /// The members at `site`, with their labels.
    pub fn nodes_at(&self, site: &GroupSite) -> impl Iterator<Item = (NodeId, &Labels)> + use<'_> {
        self.sites.get(site).into_iter().flatten().filter_map(|id| Some((*id, self.labels(*id)?)))
    }

    /// The time at which `site` lost its last member, unless it has one again.
    pub fn vacated(&self, site: &GroupSite) -> Option<OutboxTime> {
        self.vacated.get(site).copied()
    }

    /// The sites that `label` defines.
    pub(super) fn sites<'a>(&'a self, label: &'a str) -> impl Iterator<Item = &'a GroupSite> {
        let from = self.sites.range(GroupSite::new(label, "")..);
        from.map(|(site, _)| site).take_while(move |site| site.label() == label)
    }

    /// The version of `app` that a member last ran, if that matters for its subscriptions.
    pub(super) fn version(&self, id: NodeId, app: &AppName) -> Option<Hlc> {
        self.nodes.get(&id)?.versions.get(app).copied()
    }

    fn insert(&mut self, id: NodeId, node: ListedNode) {
        for site in sites_of(&node.labels) {
            self.vacated.remove(&site);
            self.sites.entry(site).or_default().insert(id);
        }
        self.nodes.insert(id, node);
        self.is_changed = true;
    }

    fn remove(&mut self, time: OutboxTime, id: NodeId) -> Option<ListedNode> {
        let node = self.nodes.remove(&id)?;
        for site in sites_of(&node.labels) {
            if self.sites.get_mut(&site).is_some_and(|all| all.remove(&id) && all.is_empty()) {
                self.sites.remove(&site);
                self.vacated.insert(site, time);
            }
        }
        while self.vacated.len() > MAX_VACATED
            && let Some((oldest, _)) = self.vacated.iter().min_by_key(|(_, since)| **since)
        {
            self.vacated.remove(&oldest.clone());
        }
        self.is_changed = true;
        Some(node)
    }
}
