//! Keeps an operator's command from overtaking the records that it follows.
//!
//! Records spread by gossip, and count on a node only once they are on its disk. A request goes there directly, so it can
//! meet the state from before the operator's previous command.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use wattle_contracts::id::{ComponentId, NodeId, OperatorKey};
use wattle_contracts::record::{RecordKey, StoreInstance, Version};
use wattle_mesh_core::desired_state::app_of;
use wattle_mesh_core::rights::Rights;

use super::StoreAdmin;
use super::home_lookup::answers_transfers;
use super::transfer_protocol::{Answer, Transfer};

/// Maximum wait for records to reach another node on a local network.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(10);

/// Timeout of one check.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// The interval of the checks doubles between these bounds, which spares a thin line.
const MIN_INTERVAL: Duration = Duration::from_millis(20);
const MAX_INTERVAL: Duration = Duration::from_secs(1);

impl StoreAdmin {
    /// Waits until `node` has the records about `store`, and about the `operator` who asks, that this node has now.
    ///
    /// It never fails: a node whose disk is full takes no records, and must still get the commands that free it. That node's
    /// own checks decide then, as they do on a node before Wattle 0.4.
    pub async fn await_records_on(
        &self,
        node: NodeId,
        store: &ComponentId,
        operator: Option<OperatorKey>,
    ) {
        let Ok(client) = self.state.client() else { return };
        self.state.await_versions(&[node]).await;
        if !answers_transfers(&self.state, node) || !self.state.reads_0_4(node) {
            return;
        }

        let question = Transfer::HasRecords { versions: self.versions_for(node, store, operator) };
        let until = Instant::now() + self.state.timeout(node, PROPAGATION_TIMEOUT);
        let mut interval = MIN_INTERVAL;
        loop {
            match client.about(store).call(node, &question, ANSWER_TIMEOUT).await {
                Ok(Answer::Is(false)) => {}
                // One of two connections to that node may just have been closed.
                Err(error) if error.is_unprocessed() && interval == MIN_INTERVAL => {}
                // The request that follows reports a node that does not respond.
                Ok(_) | Err(_) => return,
            }
            if Instant::now() >= until {
                let node = self.state.node_name(node);
                tracing::warn!("node {node} has not stored the latest records about {store}");
                return;
            }
            sleep(interval).await;
            interval = MAX_INTERVAL.min(interval * 2);
        }
    }

    /// Whether this node's desired state includes these versions of records, or later ones.
    pub(super) fn has_records(&self, versions: &[(RecordKey, Version)]) -> bool {
        let records = self.state.mesh().map(|mesh| mesh.records()).unwrap_or_default();
        // After the snapshot, so that the desired state is at least as new as the answer.
        self.refresher.fresh_desired_state();
        versions
            .iter()
            .all(|(key, version)| records.get(key).is_some_and(|own| own.version >= *version))
    }

    /// The versions of the records that declare `store` and its links, of the claims to it at the site of `node`, and of
    /// those that decide the role of `operator`.
    fn versions_for(
        &self,
        node: NodeId,
        store: &ComponentId,
        operator: Option<OperatorKey>,
    ) -> Vec<(RecordKey, Version)> {
        let desired = self.refresher.fresh_desired_state();
        let records = self.state.mesh().map(|mesh| mesh.records()).unwrap_or_default();
        let declarations = records.iter().filter(|record| {
            let key = &record.key;
            (app_of(key) == Some(&store.app) && !matches!(key, RecordKey::Config(_)))
                || operator.is_some_and(|operator| Rights::affects_role(key, operator))
        });

        // The claims of another site may never go there.
        let view = self.state.view().unwrap_or_default();
        let is_used = |one: &StoreInstance| {
            one.store == *store
                && view.node(node).is_some_and(|it| one.is_used_by(&it.about.labels))
        };
        let homes = desired.homes();
        let mut claimants: BTreeSet<NodeId> =
            homes.holders().filter(|(one, _)| is_used(one)).map(|(_, home)| home).collect();
        if homes.claims(self.state.id()).is_some_and(|own| own.roles.keys().any(is_used)) {
            claimants.insert(self.state.id());
        }
        let claims =
            claimants.into_iter().filter_map(|it| homes.record_of(it, |key| records.get(key)));

        declarations.chain(claims).map(|record| (record.key.clone(), record.version)).collect()
    }
}
