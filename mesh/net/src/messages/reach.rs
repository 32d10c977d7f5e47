//! The subscribers and their reachability, for the outbox.

use std::collections::BTreeSet;
use std::sync::Arc;

use wattle_contracts::id::{CellName, ComponentId, NodeId, Subject, SubjectPattern};
use wattle_contracts::message::{Group, GroupSite};
use wattle_contracts::record::Retries;
use wattle_contracts::wire::{RELEASE_0_3, RELEASE_0_4};
use wattle_mesh_core::outbox::{
    Gap, MessageRouter, OutboxTime, PublishedFrom, Reach, Refused, Routes, Sending, SiteDirectory,
    SitePublishError, Subscriptions,
};

use super::origins::PeerCache;
use super::{MeshPublishError, MessageHandler, Messenger};
use crate::Mesh;
use crate::view::View;

/// A snapshot of reachability. Nodes are identified by their original id, so a key rotation does
/// not affect the outbox.
pub(super) struct ReachNow {
    me: NodeId,
    pub(super) mesh: Mesh,
    pub(super) view: Arc<View>,
    pub(super) subscriptions: Arc<Subscriptions>,
    sites: Arc<SiteDirectory>,
    pub(super) handler: Arc<dyn MessageHandler>,
    pub(super) peers: Arc<PeerCache>,
}

impl Messenger {
    pub(super) fn reach(&self) -> ReachNow {
        let subscriptions = self.subscriptions();
        let (view, sites) = self.view_and_sites(&subscriptions);
        let (mesh, handler) = (self.inner.mesh.clone(), Arc::clone(&self.inner.handler));
        let peers = Arc::clone(&self.inner.peers);
        ReachNow { me: self.me(), mesh, view, subscriptions, sites, handler, peers }
    }

    /// The queues that would get a message now.
    pub fn recipients(&self, from: &PublishedFrom, subject: &Subject) -> BTreeSet<Group> {
        let reach = self.reach();
        reach.router().recipients(from, subject, &*reach.view)
    }

    /// The patterns to which `provider` must subscribe at its broker: the declared ones, and those
    /// of the version that this node's site runs.
    pub fn asked_of(&self, provider: &ComponentId) -> BTreeSet<SubjectPattern> {
        let reach = self.reach();
        let mut patterns = reach.subscriptions.asked_of(provider);
        if reach.subscriptions.per(provider).is_some() {
            patterns.extend(reach.router().running(reach.me, &provider.app).asked_of(provider));
        }
        patterns
    }
}

impl ReachNow {
    pub(super) fn router(&self) -> MessageRouter<'_> {
        MessageRouter { me: self.me, subscriptions: &self.subscriptions, sites: &self.sites }
    }

    /// The queues that get a message, unless it would miss sites that it is meant for.
    pub(super) fn recipients(
        &self,
        from: &PublishedFrom,
        subject: &Subject,
    ) -> Result<BTreeSet<Group>, MeshPublishError> {
        Ok(Routes::recipients(self, from, subject)?)
    }

    /// The component on `node` to which `sending` goes. A queue may still stick to a node that has lost the right to it.
    pub(super) fn destination(
        &self,
        sending: &Sending,
        node: NodeId,
    ) -> Result<ComponentId, Refused> {
        let component = self.router().destination(sending, node)?.clone();
        if self.may_handle(node, &sending.group) {
            Ok(component)
        } else {
            Err(Refused::OtherSite { component })
        }
    }

    /// The best node for a message of `group`, and the component that handles it there.
    pub(super) fn best(&self, group: &Group) -> Option<(NodeId, ComponentId)> {
        let node = *self.nodes(group).first()?;
        Some((node, self.router().handler(group, node)?.clone()))
    }

    pub(super) fn nodes(&self, group: &Group) -> Vec<NodeId> {
        let mut nodes =
            self.router().serving(group, &*self.view, |component| self.handler.runs(component));
        nodes.retain(|node| self.may_handle(*node, group));
        nodes
    }
}

impl Routes for ReachNow {
    fn router(&self) -> MessageRouter<'_> {
        self.router()
    }

    fn recipients(
        &self,
        from: &PublishedFrom,
        subject: &Subject,
    ) -> Result<BTreeSet<Group>, SitePublishError> {
        self.router().checked_recipients(from, subject, &*self.view, self.view.is_partial)
    }
}

impl Reach for ReachNow {
    fn all_read_envelopes(&self) -> bool {
        self.view.nodes.values().all(|node| {
            // Until a node has reported its version, it seems to run the oldest release.
            let is_unknown = node.reads < RELEASE_0_3 && node.about.version.is_empty();
            is_unknown || node.reads >= RELEASE_0_4
        })
    }

    fn reads_envelopes(&self, node: NodeId) -> bool {
        let reads = |node| self.view.node(node).is_some_and(|node| node.reads >= RELEASE_0_4);
        reads(self.me) && reads(self.mesh.present(node))
    }

    fn retries(&self, group: &Group) -> Retries {
        self.subscriptions.retries(group)
    }

    fn has_inbox(&self, group: &Group, node: NodeId) -> bool {
        self.router().has_inbox(group, self.mesh.present(node))
    }

    fn connected(&self, node: NodeId) -> bool {
        let node = self.mesh.present(node);
        node == self.me || self.view.node(node).is_some_and(|node| node.is_reachable())
    }

    fn serving(&self, group: &Group) -> Vec<NodeId> {
        self.nodes(group).into_iter().map(|node| self.mesh.first(node)).collect()
    }

    fn vacated(&self, site: &GroupSite) -> Option<OutboxTime> {
        self.sites.vacated(site)
    }

    fn is_closed(&self, site: &GroupSite) -> bool {
        self.router().is_closed(site)
    }

    fn has_handler(&self, group: &Group, subject: &Subject) -> bool {
        self.router().has_handler(group, subject)
    }

    fn gap(&self, group: &Group) -> Option<Gap> {
        self.router().gap(group)
    }

    fn needs_line_of(&self, site: &CellName, group: &Group) -> bool {
        self.router().needs_line_of(site, group)
    }
}
