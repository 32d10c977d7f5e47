//! Reports when a node in a closed site has handed everything over, so that `wattle site close` may revoke it.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use wattle_contracts::consensus::{ReplicaState, ReplicaStatus};
use wattle_contracts::id::{CellName, NodeId};
use wattle_contracts::merge::MergeStatus;
use wattle_contracts::record::{DrainReport, StoreInstance};
use wattle_mesh_core::roster::closing::DrainFacts;
use wattle_mesh_net::{Mesh, Messenger, NodeView, View};
use wattle_node_base::running::Running;
use wattle_node_base::state::NodeState;
use wattle_node_stores::ProviderAccess as _;

use crate::providers::ProviderHost;

/// Interval between two checks.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The time for which an outcome must hold before it is reported. The parts are not checked at one moment, and a message
/// may be on its way from one of them to another.
const SETTLE_TIME: Duration = Duration::from_secs(2);

/// The handles from which a node learns what it has yet to hand over.
pub(crate) struct DrainReporter {
    pub(crate) state: Arc<NodeState>,
    pub(crate) running: Arc<Running>,
    pub(crate) providers: Arc<ProviderHost>,
    pub(crate) mesh: Mesh,
    pub(crate) messenger: Messenger,
}

impl DrainReporter {
    /// Keeps this node's report current while its site is closed, until `stop`.
    pub(crate) async fn run(self, stop: CancellationToken) {
        let mut changes = self.state.watch_desired();
        let steps = async {
            let mut last: Option<(DrainReport, Instant)> = None;
            loop {
                if !self.state.published().is_in_closed_site() {
                    _ = changes.changed().await;
                    continue;
                }

                // The outbox of an app that waits would be overlooked.
                if self.state.check_has_all_apps().is_err() {
                    sleep(CHECK_INTERVAL).await;
                    continue;
                }

                let report = self.report().await;
                last.take_if(|(before, _)| *before != report);
                let (report, since) = last.get_or_insert((report, Instant::now()));
                self.write(report, since.elapsed() >= SETTLE_TIME).await;
                sleep(CHECK_INTERVAL).await;
            }
        };
        stop.run_until_cancelled(Box::pin(steps)).await;
    }

    /// Writes `report` if it `is_settled`, or withdraws the statement that nothing remains.
    async fn write(&self, report: &DrainReport, is_settled: bool) {
        let key = DrainReport::key(self.state.id());
        let written =
            self.mesh.records().get(&key).and_then(|it| DrainReport::of(it, &report.site));
        let was_drained = written.as_ref().is_some_and(DrainReport::is_drained);
        if written.as_ref() != Some(report)
            && (is_settled || was_drained)
            && let Err(error) = self.mesh.put_record(key, report.to_body()).await
        {
            tracing::debug!(%error, "can't report the progress of this site's closing");
        }
    }

    /// Checks the parts in the order in which a message passes them, so that none is missed on its way.
    async fn report(&self) -> DrainReport {
        let desired = self.state.published();
        let ending = self.running.ending().into_iter().map(|(id, _)| id);
        let mut running = self.running.ids().into_iter().chain(ending);
        let stopping = running.find(|id| desired.is_stopped_by_closing(id));

        let with_scheduled = self.providers.outbox_with_scheduled().await;
        let with_rows = self.providers.outbox_with_rows().await;
        let with_rows = with_rows.or_else(|| self.messenger.unread_node_log());
        let has_messages = self.messenger.status().iter().any(|it| it.waiting + it.parked > 0);

        let view = self.mesh.view();
        let replicas = self.providers.replicas().statuses().into_iter();
        let mut replicas = replicas.filter(|one| one.instance.is_used_by(desired.labels()));
        let uncopied = replicas.find(|one| !self.is_copied(&view, &one.instance, &one.status));
        let mut merging = self.providers.each_side().statuses().into_iter();
        let unmerged = merging.find(|(_, status)| !self.is_merged(&view, status));

        let facts = DrainFacts {
            stopping,
            with_scheduled,
            with_rows,
            has_messages,
            uncopied: uncopied.map(|one| one.instance.store),
            unmerged: unmerged.map(|(instance, _)| instance.store),
            has_contact: view.alive().any(|node| !desired.closed_sites().contains(&node.cell)),
            is_offline: self.state.is_at_offline_site(),
        };
        facts.report(CellName::of(desired.labels()))
    }

    /// Whether the tiebreaker has all writes, or a leader that can be reached answers for that.
    fn is_copied(&self, view: &View, instance: &StoreInstance, status: &ReplicaStatus) -> bool {
        let node = |id: NodeId| view.node(self.mesh.present(id));
        if status.state != ReplicaState::Leader {
            // A tiebreaker that leads for a while delivers no outbox, and makes no report.
            let is_at_site = |leader: &&NodeView| instance.is_used_by(&leader.about.labels);
            return status
                .leader
                .and_then(node)
                .filter(is_at_site)
                .is_some_and(NodeView::is_reachable);
        }
        // Across an air gap, bundles carry the copy instead.
        let is_awaited = |id: NodeId| {
            !self.state.is_gone(id) && !node(id).is_some_and(|it| view.is_across_gap(it))
        };
        let mut tiebreakers = status.members.iter().filter(|one| one.member.is_tiebreaker);
        tiebreakers.all(|one| one.lag == Some(0) || !is_awaited(one.member.node))
    }

    /// Whether every peer that can be reached has all writes of an each-side store.
    fn is_merged(&self, view: &View, status: &MergeStatus) -> bool {
        let is_alive = |id| view.alive().any(|node| node.id == self.mesh.present(id));
        status.peers.iter().all(|peer| peer.lag == Some(0) || !is_alive(peer.node))
    }
}
