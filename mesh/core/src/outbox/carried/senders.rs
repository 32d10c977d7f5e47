//! The streams for which a site's bundles count in a hardened mesh.
//!
//! A site sends and recalls only the messages of its own nodes, and confirms only those for its own subscribers. Its office
//! speaks for the rest of the mesh.

use wattle_contracts::bundle::Holding;
use wattle_contracts::id::{CellName, NodeId};
use wattle_contracts::message::Group;

use super::{Batch, BatchError};
use crate::outbox::log::{answered_queue, is_log_question};
use crate::outbox::{MessageRouter, Outbox};
use crate::rights::Rights;

impl Batch {
    /// Checks that the frame may come on the route of `site`. A pass is not enough, since each receiver of a stream has one.
    pub fn check_route(
        &self,
        site: &CellName,
        rights: &Rights,
        router: MessageRouter<'_>,
    ) -> Result<(), BatchError> {
        let publisher = self.stream.publisher;
        if !rights.is_hardened() || rights.is_central(self.signer) {
            return Ok(());
        }

        let is_own = rights.first(self.signer) == publisher;
        let is_allowed = if router.is_in(site) {
            is_own || router.office_of(site).is_some_and(|office| rights.is_at(self.signer, office))
        } else {
            is_own && rights.is_at(publisher, site)
        };
        if is_allowed { Ok(()) } else { Err(BatchError::OtherSite(publisher)) }
    }
}

impl Outbox {
    /// Whether `holding` counts, which the other end of the route of `site` has stated.
    pub fn believes(
        &self,
        holding: &Holding,
        site: &CellName,
        rights: &Rights,
        router: MessageRouter<'_>,
    ) -> bool {
        let Some(hardening) = rights.hardening() else { return true };
        if router.is_in(site) || hardening.central.contains(site) || is_log_question(&holding.name)
        {
            return true;
        }

        let answered = answered_queue(&holding.name);
        let is_answer = answered.is_some();
        let group = answered.or_else(|| holding.name.split_once(' ')?.0.parse().ok());
        group.is_some_and(|group| {
            // No record says where a removed group was. An answer settles no message.
            router.is_behind(site, &group).unwrap_or_else(|| {
                is_answer || !self.holds_for_others(&group, holding, site, rights.first(router.me))
            })
        })
    }

    /// Whether `holding` names a queue of `group` with messages that were not packed for `site`.
    fn holds_for_others(
        &self,
        group: &Group,
        holding: &Holding,
        site: &CellName,
        me: NodeId,
    ) -> bool {
        self.included_queues(group).any(|(key, queue)| {
            queue.accounts().next().is_some()
                && self.carried.packed_for.get(key) != Some(site)
                && key.stream(me).to_string() == holding.name
        })
    }
}

impl MessageRouter<'_> {
    fn is_in(&self, site: &CellName) -> bool {
        self.sites.labels(self.me).is_some_and(|labels| CellName::of(labels) == *site)
    }

    /// Whether the bundles for `site` carry the messages of `group`; `None` for a shared group that was removed.
    fn is_behind(&self, site: &CellName, group: &Group) -> Option<bool> {
        match &group.site {
            Some(at) if at.label() == CellName::LABEL => Some(at.value() == site.as_str()),
            Some(at) => {
                Some(self.sites.nodes_at(at).any(|(_, labels)| CellName::of(labels) == *site))
            }
            None => self.subscriptions.placement(group).map(|_| {
                self.gap(group).is_some_and(|gap| gap.site == *site)
                    || self.needs_line_of(site, group)
            }),
        }
    }
}
