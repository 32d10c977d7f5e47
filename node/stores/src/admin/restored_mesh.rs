//! Releases the stores of a mesh in which every member was restored, so that none has current records to offer.
//!
//! In each cell that sees all members, the one with the lowest id asks them. Its records then count as current, and the
//! others catch up with it.

use std::time::Duration;

use anyhow::Result;
use tokio::time::sleep;
use wattle_contracts::id::{ComponentId, NodeId};
use wattle_mesh_core::stores::DataLedger;
use wattle_mesh_net::NodeStatus;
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
        let mut was_synced = false;
        while self.state.holds().read(DataLedger::awaits_records) {
            // The second round gives the records of the last member time to spread.
            let is_synced = self.have_all_synced().await.unwrap_or(false);
            if was_synced && is_synced {
                self.refresher.fresh_desired_state();
                match self.release_restored().await {
                    Ok(()) => tracing::info!(
                        "all members were restored, so their records count as current"
                    ),
                    Err(error) => tracing::warn!("{error:#}; trying again"),
                }
            }

            was_synced = is_synced;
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
    async fn have_all_synced(&self) -> Result<bool> {
        let me = self.state.id();
        let records = self.state.mesh_started()?.records();
        let desired = self.state.published();
        let others: Vec<NodeId> = desired
            .on_this_side(self.state.possible_members(), |key| records.get(key))
            .filter(|node| *node != me)
            .collect();

        let view = self.state.view()?;
        let can_ask = others.iter().all(|&node| {
            self.state.reads_0_4(node)
                && view.node(node).is_some_and(|other| {
                    other.status == NodeStatus::Alive && (me < node || other.from_summary)
                })
        });
        // An offline site is a leaf too, but sees all members on its side of the gap.
        let is_partial = view.is_partial && desired.own_offline_site().is_none();
        if is_partial || !can_ask || !self.has_only_restored_records() {
            return Ok(false);
        }

        let subject: ComponentId = STORES_OF_ALL.parse()?;
        let client = self.state.client()?.about(&subject);
        let answers = client.call_many(others, &Transfer::IsRestored, ANSWER_TIMEOUT).await;
        Ok(answers.values().all(|answer| matches!(answer, Ok(Answer::Is(true)))))
    }
}
