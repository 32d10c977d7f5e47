//! Renews other nodes' certificates if this node is a renewer, and warns when its own is about to expire.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::sync::oneshot;
use wattle_contracts::id::NodeId;
use wattle_contracts::record::{OfflineSite, RecordBody, RecordKey};
use wattle_contracts::trust::NodeCertificate;
use wattle_mesh_core::bundles::EarlyRenewal;
use wattle_mesh_core::renewal::{ExpiringMember, Renewals};
use wattle_mesh_core::rights::Rights;
use wattle_mesh_core::time::Time;

use super::Driver;
use crate::records::Put;

/// Interval between checks for certificates that are due for renewal.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Interval between warnings that this node's certificate expires soon.
const REMINDER_INTERVAL: Duration = Duration::from_secs(3600);

/// The state of certificate renewal.
#[derive(Debug)]
pub(super) struct Renewing {
    renewals: Renewals,
    looked: Time,
    reminded: Option<Time>,
}

impl Renewing {
    pub(super) fn new(me: NodeId) -> Self {
        Self { renewals: Renewals::new(me), looked: Time::ZERO, reminded: None }
    }
}

impl Driver {
    /// Renews the certificates that are due, and warns if this node's own was not renewed in time.
    pub(super) fn renew_certificates(&mut self, now: Time) {
        if now.since(self.renewing.looked) < CHECK_INTERVAL {
            return;
        }
        self.renewing.looked = now;
        self.renew();
        self.remind(now);
    }

    fn renew(&mut self) {
        let (rights, wall) = (self.registry.rights(), self.config.clock.now());
        let mut renewers: BTreeSet<NodeId> = rights.renewers(wall).collect();
        let view = self.view.borrow().clone();
        let alive = || view.alive().map(|node| node.id).chain([self.node]);
        renewers.retain(|renewer| alive().any(|node| node == *renewer));
        self.registry.set_reaches_renewer(!renewers.is_empty());
        // With a clock that is ahead, certificates would be renewed too early and for too long.
        let delegation = rights.renewer(self.node).filter(|_| !self.is_clock_ahead());
        let Some(delegation) = delegation.cloned() else { return };
        let early = self.early_renewals(&rights);
        let offline = early.iter().filter(|(_, early)| early.is_offline).map(|(node, _)| *node);
        let alive: BTreeSet<NodeId> = alive().chain(offline).collect();
        let belongs = |node: NodeId| {
            let certificate = self.registry.certificate(node)?;
            let lead = early.get(&node).map_or(Duration::ZERO, |early| early.lead);
            let member = ExpiringMember { node, validity: certificate.validity()?, lead };
            rights.belongs(node, &certificate, wall, 0).ok().map(|()| member)
        };
        let members: Vec<ExpiringMember> = alive.into_iter().filter_map(belongs).collect();
        let due = self.renewing.renewals.due(wall, &delegation.body, &renewers, members);
        for node in due {
            let Some(certificate) = self.registry.certificate(node) else { continue };
            match certificate.renew((*delegation).clone(), &self.config.key, wall) {
                Ok(certificate) => self.publish_renewal(node, certificate),
                Err(error) => tracing::error!(%node, %error, "can't renew a certificate"),
            }
        }
    }

    /// The nodes of offline sites, and of the cells that serve them.
    fn early_renewals(&self, rights: &Rights) -> BTreeMap<NodeId, EarlyRenewal> {
        let (Some(records), Ok(cell)) = (&self.records, self.config.cell()) else {
            return BTreeMap::new();
        };
        let records = records.borrow().clone();
        let sites: Vec<_> = records.iter().filter_map(OfflineSite::of).collect();
        EarlyRenewal::all(&cell, &sites, |key| records.get(key), rights)
    }

    fn publish_renewal(&self, node: NodeId, certificate: NodeCertificate) {
        let (answer, _) = oneshot::channel();
        let (key, body) = (RecordKey::Renewed(node), RecordBody::Renewed(Box::new(certificate)));
        // If the replicator is busy, the renewal is retried later.
        if self.put(Put::Sign { key, body, answer }) {
            self.metrics.papers_renewed.one();
            tracing::info!(%node, "renewed the certificate of a node");
        }
    }

    /// Warns that this node's certificate is expiring, and explains how to renew it.
    fn remind(&mut self, now: Time) {
        let (certificate, wall) = (self.registry.own(), self.config.clock.now());
        let validity = self.registry.rights().validity(&certificate);
        let Some(validity) = validity.filter(|validity| validity.is_late(wall)) else { return };
        if self.renewing.reminded.is_some_and(|at| now.since(at) < REMINDER_INTERVAL) {
            return;
        }
        self.renewing.reminded = Some(now);
        let renewers: Vec<String> =
            self.registry.rights().renewers(wall).map(|node| node.to_string()).collect();
        let (node, renewers) = (self.node, renewers.join(" "));
        let left = validity.left(wall);
        if left.is_zero() {
            tracing::error!(
                renewers,
                "this node's certificate has expired, according to its clock \
                 (see: wattle help expired-certificate). It keeps serving its apps, but other \
                 nodes may refuse it. If the clock is correct and no renewer renews it, the holder \
                 of the mesh's key must issue a new one: wattle mesh renew {node}"
            );
        } else if renewers.is_empty() {
            tracing::warn!(
                ?left,
                "this node's certificate expires soon, and no node may renew it \
                 (see: wattle help expired-certificate). The holder of the mesh's key can issue a \
                 new one (wattle mesh renew {node}), or appoint a renewer (wattle mesh renewer)"
            );
        } else {
            tracing::warn!(
                ?left,
                renewers,
                "this node's certificate expires soon, and no renewer has renewed it: check that \
                 one is running and connected (see: wattle help expired-certificate). Otherwise \
                 the holder of the mesh's key must issue a new one: wattle mesh renew {node}"
            );
        }
    }
}
