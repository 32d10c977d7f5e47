//! Gives [`OriginCheck`] this node's knowledge.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use wattle_contracts::id::{CellName, NodeId, Subject};
use wattle_contracts::message::{Group, GroupSite};
use wattle_mesh_core::outbox::{MessagePeer, OriginCheck, Provenance, PublishedFrom};
use wattle_mesh_core::rights::Rights;

use super::reach::ReachNow;
use super::sites::replace;
use super::{MeshPublishError, Messenger};
use crate::view::View;

/// The descriptions of the nodes in the view, so that no message pays for copying their labels.
#[derive(Default)]
pub(super) struct PeerCache(Mutex<CachedPeers>);

#[derive(Default)]
struct CachedPeers {
    rights: Weak<Rights>,
    view: Weak<View>,
    peers: BTreeMap<NodeId, Arc<MessagePeer>>,
}

impl Messenger {
    /// The source of an operator's message for the per-site subscribers of one `site`, or of all. Fails if they would refuse it.
    pub fn operator_source(
        &self,
        site: Option<GroupSite>,
        subject: &Subject,
    ) -> Result<PublishedFrom, MeshPublishError> {
        let reach = self.reach();
        let from = PublishedFrom::operator(site);
        let groups = reach.recipients(&from, subject)?;
        let through = reach.with_check(|check| check.authorize_operator(subject, &groups))?;
        Ok(PublishedFrom { through, ..from })
    }

    /// The app of a queued message, and the site of the node that has published it.
    pub fn origin_of(&self, sequence: u64) -> Provenance {
        let (app, publisher) = self.outbox().0.source_of(sequence);
        let peer = self.reach().peer(&self.inner.mesh.rights(), publisher.unwrap_or(self.me()));
        Provenance { site: peer.site().cloned(), app, ..Provenance::default() }
    }
}

impl ReachNow {
    pub(super) fn with_check<T>(&self, work: impl FnOnce(OriginCheck<'_>) -> T) -> T {
        let rights = self.mesh.rights();
        let desired = self.handler.desired();
        let peer = |node| self.peer(&rights, node);
        work(OriginCheck { desired: &desired, rights: &rights, router: self.router(), peer: &peer })
    }

    /// Whether the records let `node` run the subscriber of `group`.
    pub(super) fn may_handle(&self, node: NodeId, group: &Group) -> bool {
        let rights = self.mesh.rights();
        if node == self.router().me || !rights.is_hardened() {
            return true;
        }

        let peer = self.peer(&rights, node);
        let desired = self.handler.desired();
        self.router().handler(group, node).is_some_and(|handler| {
            desired.message_grants().may_handle(&rights, &peer, handler, group.site.as_ref())
        })
    }

    fn peer(&self, rights: &Arc<Rights>, node: NodeId) -> Arc<MessagePeer> {
        let node = rights.present(node);
        let listed = self.router().sites.labels(node);
        let Some(seen) = self.view.node(node) else {
            let stated = listed.map(|labels| (CellName::of(labels), labels));
            return Arc::new(MessagePeer::new(rights, node, stated));
        };

        let mut cached = self.peers.0.lock().unwrap_or_else(PoisonError::into_inner);
        if replace(&mut cached.rights, rights) | replace(&mut cached.view, &self.view) {
            cached.peers.clear();
        }
        let describe = || {
            let stated = (seen.cell.clone(), listed.unwrap_or(&seen.about.labels));
            Arc::new(MessagePeer::new(rights, node, Some(stated)))
        };
        Arc::clone(cached.peers.entry(node).or_insert_with(describe))
    }
}
