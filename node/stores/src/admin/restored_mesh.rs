//! Drives [`RestoredMesh`], which releases the stores of a mesh in which every member was restored.

use std::time::Duration;

use anyhow::Result;
use tokio::time::sleep;
use wattle_contracts::id::{ComponentId, NodeId};
use wattle_mesh_core::stores::{DataLedger, RestoredMesh, RestoredPeer};
use wattle_node_api::STORES_OF_ALL;

use super::StoreAdmin;
use super::transfer_protocol::{Answer, Transfer};

/// The interval between two rounds of questions.
const ROUND_INTERVAL: Duration = Duration::from_secs(2);

/// Timeout of one question.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

impl StoreAdmin {
    /// Runs for as long as this node awaits records.
    pub(super) async fn release_restored_mesh(&self) {
        let mut release = RestoredMesh::new(self.state.id());
        while self.state.holds().read(DataLedger::awaits_records) {
            let is_unanimous = self.have_all_synced(&release).await.unwrap_or(false);
            if release.end_round(is_unanimous) {
                self.refresher.fresh_desired_state();
                match self.release_restored().await {
                    Ok(()) => tracing::info!(
                        "all members were restored, so their records count as current"
                    ),
                    Err(error) => tracing::warn!("{error:#}; trying again"),
                }
            }

            sleep(ROUND_INTERVAL).await;
        }
    }

    /// Whether this node was restored, and has found only the records of other restored nodes.
    pub(super) fn has_only_restored_records(&self) -> bool {
        let records = self.state.mesh().map(|mesh| mesh.records());
        records
            .is_some_and(|records| records.has_synced_with_restored() && !records.has_caught_up())
    }

    /// Whether it is this node's turn to ask, and all members have only restored records.
    async fn have_all_synced(&self, release: &RestoredMesh) -> Result<bool> {
        let me = self.state.id();
        let records = self.state.mesh_started()?.records();
        let desired = self.state.published();
        let others: Vec<NodeId> = desired
            .on_this_side(self.state.possible_members(), |key| records.get(key))
            .filter(|node| *node != me)
            .collect();

        let view = self.state.view()?;
        let describe = |&node: &NodeId| RestoredPeer {
            node,
            status: view.node(node).map(|other| other.status),
            can_answer: self.state.reads_0_4(node),
            is_of_other_cell: view.node(node).is_some_and(|other| other.from_summary),
        };
        let peers: Vec<RestoredPeer> = others.iter().map(describe).collect();
        // An offline site is a leaf too, but sees all members on its side of the gap.
        let is_partial = view.is_partial && desired.own_offline_site().is_none();
        if is_partial || !release.asks(&peers) || !self.has_only_restored_records() {
            return Ok(false);
        }

        let subject: ComponentId = STORES_OF_ALL.parse()?;
        let client = self.state.client()?.about(&subject);
        let answers = client.call_many(others, &Transfer::IsRestored, ANSWER_TIMEOUT).await;
        Ok(answers.values().all(|answer| matches!(answer, Ok(Answer::Is(true)))))
    }
}
