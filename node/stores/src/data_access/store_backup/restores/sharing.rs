//! Copies each restore point to the nodes that may serve its store next, and deletes the obsolete ones.
//!
//! The node that has a point chooses the recipients, so no node can ask for the data of a store. It first offers the
//! description, and sends the backup if the recipient lacks it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{StreamExt as _, TryStreamExt as _};
use tokio::time::{Instant, timeout};
use wattle_contracts::call::CallError;
use wattle_contracts::id::NodeId;
use wattle_contracts::record::StoreInstance;
use wattle_mesh_core::authorization::senders::StoreSenders;
use wattle_mesh_core::restores::{PointCause, RestorePoint, Signer, may_have_served};
use wattle_mesh_core::stores::{declaration, earlier_declarations};
use wattle_mesh_net::{BodyStream, Mesh, Reply};
use wattle_node_base::restores;
use wattle_node_base::rpc::{NodeClient, Protocol};
use wattle_node_base::store_homes::home_in;
use wattle_node_local::timestamp;

use crate::data_access::{DataAccess, invalid};

/// Interval between two checks, while the node has any point.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Timeouts of an offer, and of the transfer of a backup.
const OFFER_TIMEOUT: Duration = Duration::from_secs(5);
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(3600);

/// Minimum delay before a failed transfer is repeated.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// Time after a start in which no point expires, since the clock may still be wrong.
const CLOCK_PATIENCE: Duration = Duration::from_secs(3600);

/// The response to an offer of a point that the recipient lacks.
const WANTED: &[u8] = b"wanted";

impl DataAccess {
    /// Answers the offer of a point, or receives its `backup`.
    pub fn serve_point(
        &self,
        from: NodeId,
        about: Bytes,
        backup: Option<BodyStream>,
    ) -> BoxFuture<'_, Result<Reply, CallError>> {
        Box::pin(async move {
            let point: RestorePoint = serde_json::from_slice(&about).map_err(invalid)?;
            // The call's route may name another store.
            self.state.check_sender(StoreSenders::Holders, from, &point.instance)?;

            let mesh = self.state.mesh_started()?;
            let keepers = self.keepers(mesh, &point.instance);
            let is_trusted =
                keepers.contains(&from) || self.is_former_home(mesh, &point.instance, from);
            if !is_trusted
                || point.cause == PointCause::Upload
                || !keepers.contains(&self.state.id())
            {
                return Err(invalid(format!("the two nodes don't share {}", point.instance)));
            }

            let points = self.providers.restore_points();
            if let Some(known) = points.all().iter().find(|known| known.is_same(&point)) {
                if point.unfinished.is_none() {
                    points.finish(known).await;
                }
            } else {
                let Some(backup) = backup else { return Ok(Reply::new(Bytes::from(WANTED))) };
                let backup = backup.map_err(|error| error.to_string()).boxed();
                points
                    .receive(point, backup)
                    .await
                    .map_err(|error| invalid(format!("{error:#}")))?;
            }
            Ok(Reply::new(Bytes::new()))
        })
    }

    pub(super) async fn tend_points(&self, mesh: &Mesh) {
        let points = self.providers.restore_points();
        let mut changes = points.watch();
        // The time of the next attempt for each point and node; `None` once the node has it. A point is offered
        // again when its change has finished.
        let mut due = BTreeMap::<(u64, bool, StoreInstance, NodeId), Option<Instant>>::new();
        while changes.wait_for(|all| !all.is_empty()).await.is_ok() {
            self.prune_points(mesh);
            let mut earlier = std::mem::take(&mut due);
            for point in points.all() {
                for node in self.recipients(mesh, &point) {
                    let key = (point.id, point.unfinished.is_some(), point.instance.clone(), node);
                    let now = Instant::now();
                    let mut next = earlier.remove(&key).unwrap_or(Some(now));
                    if next.is_some_and(|next| next <= now) {
                        next = self.send_point(mesh, node, &point).await.err().map(|error| {
                            tracing::debug!(store = %point.instance, %node, %error, "can't copy a restore point");
                            Instant::now() + RETRY_DELAY.max(now.elapsed() * 10)
                        });
                    }
                    due.insert(key, next);
                }
            }
            _ = timeout(CHECK_INTERVAL, changes.changed()).await;
        }
    }

    /// Whether `node` may have served `instance` in any kept version of its app.
    fn is_former_home(&self, mesh: &Mesh, instance: &StoreInstance, node: NodeId) -> bool {
        let roster = mesh.roster();
        let Some(member) = roster.member(node) else { return false };
        let sender = Signer { node, labels: member.labels() };

        let desired = self.state.published();
        let records = mesh.records();
        let earlier = earlier_declarations(instance, |key| records.get(key));
        let mut specs = declaration(&desired, instance).into_iter().chain(&earlier);
        specs.any(|spec| may_have_served(instance, spec, &sender, desired.labels()))
    }

    fn prune_points(&self, mesh: &Mesh) {
        let points = self.providers.restore_points();
        let all = points.all();
        let desired = self.state.published();
        let now = timestamp::now();
        points.remove_if(|point| {
            let has_open_order = || !restores::read(mesh).open(&point.instance).is_empty();
            point.incarnation < desired.deletions().incarnation(&point.instance)
                || (point.is_obsolete(&all, now, false)
                    && point.is_obsolete(
                        &all,
                        now,
                        self.state.uptime() < CLOCK_PATIENCE || has_open_order(),
                    ))
        });
    }

    /// The other keepers that can take `point` now.
    fn recipients(&self, mesh: &Mesh, point: &RestorePoint) -> Vec<NodeId> {
        let view = mesh.view();
        let mut nodes = self.keepers(mesh, &point.instance);
        nodes.retain(|id| {
            self.providers.restore_points().may_offer(point)
                && *id != self.state.id()
                && self.state.reads_0_4(*id)
                && view.node(*id).is_some_and(|node| {
                    node.is_reachable() && point.instance.is_used_by(&node.about.labels)
                })
        });
        nodes
    }

    /// The nodes that serve `instance`, or have a replica that may.
    fn keepers(&self, mesh: &Mesh, instance: &StoreInstance) -> Vec<NodeId> {
        let replicas = self.providers.replicas().statuses();
        if let Some(own) = replicas.iter().find(|replica| replica.instance == *instance) {
            let members = own.status.members.iter().map(|status| &status.member);
            return members
                .filter(|one| !one.is_tiebreaker)
                .map(|one| mesh.present(one.node))
                .collect();
        }
        let home = home_in(&self.state.published(), &instance.store);
        let is_own_site = self.state.own_instance(&instance.store).as_ref() == Some(instance);
        Vec::from_iter(home.filter(|_| is_own_site).map(|home| mesh.present(home)))
    }

    async fn send_point(&self, mesh: &Mesh, node: NodeId, point: &RestorePoint) -> Result<()> {
        let client = NodeClient::new(mesh);
        let route = Arc::new(Protocol::RestorePoints.route(&point.instance.store));
        let about = Bytes::from(serde_json::to_vec(point)?);
        let offer = client.send(node, Arc::clone(&route), about.clone(), None, OFFER_TIMEOUT);
        let is_wanted = offer.await?.payload == WANTED;
        if is_wanted {
            let backup = self.providers.restore_points().read(point).await?;
            let body = BodyStream::new(backup.data().map_err(invalid));
            client.send(node, route, about, Some(body), TRANSFER_TIMEOUT).await?;
        }
        Ok(())
    }
}
