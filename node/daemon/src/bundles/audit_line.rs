//! Sends this node's audit log to the office over a line, in the excerpts that a bundle would carry.
//!
//! Only new entries cause a call, and a delivery adds none to this log, so an idle node sends nothing. Each delivery names
//! the head that it expects the copy to have. So a lost response, or a restore of either node, leaves no gap.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use wattle_contracts::audit::Head;
use wattle_contracts::call::CallError;
use wattle_contracts::id::NodeId;
use wattle_contracts::record::OfflineSite;
use wattle_contracts::wire;
use wattle_mesh_core::audit::{AuditDelivery, KeeperCandidate, keepers};
use wattle_mesh_net::{Mesh, NodeView};
use wattle_node_bundle::{compress, decompress};
use wattle_node_storage::audit::{Excerpt, Folder};

use super::Bundles;
use super::callers::refused;
use super::journal::{from_disk, on_disk};
use super::protocol::{Request, internal, no_frames};

/// Maximum number of excerpts in a delivery. Only one delivery is under way, so a backlog does not fill a slow line.
const MAX_EXCERPTS: usize = 2;

/// Maximum size of those excerpts, in bytes.
const MAX_DELIVERY_BYTES: usize = 1 << 20;

/// Interval at which a node checks for new entries and for its keeper, which needs no call.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The next part of a log.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Delivery {
    /// The key under which the sender has kept the log.
    pub(super) log: NodeId,
    /// The head of the copy that it continues.
    pub(super) after: Option<Head>,
    /// The excerpts, encoded and compressed. Without any, it only asks for the head.
    compressed: Vec<u8>,
}

/// The response to a [`Delivery`].
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Receipt {
    /// The head of the copy on the keeper's disk.
    pub(super) head: Option<Head>,
    pub(super) is_taken: bool,
}

/// The heads of one keeper's copies, by its last receipts.
struct Delivered {
    keeper: NodeId,
    heads: BTreeMap<NodeId, Option<Head>>,
}

impl Delivery {
    fn new(log: NodeId, after: Option<Head>, excerpts: &[Excerpt]) -> Result<Self, CallError> {
        let encoded = wire::encode(&excerpts).map_err(internal)?;
        Ok(Self { log, after, compressed: compress(&encoded).map_err(internal)? })
    }

    /// Its excerpts, and their size in bytes.
    pub(super) fn excerpts(&self) -> Result<(Vec<Excerpt>, usize), CallError> {
        let encoded = decompress(&self.compressed, MAX_DELIVERY_BYTES).map_err(internal)?;
        let excerpts: Vec<Excerpt> = wire::decode_large(&encoded).map_err(internal)?;
        if excerpts.len() > MAX_EXCERPTS {
            return Err(refused("the delivery has too many excerpts of an audit log"));
        }
        Ok((excerpts, encoded.len()))
    }
}

impl Bundles {
    /// Sends new entries to the office whenever it can be reached, until `stop`.
    pub(crate) async fn deliver_audit_log(self: Arc<Self>, mesh: Mesh, stop: CancellationToken) {
        stop.run_until_cancelled(Box::pin(self.follow_audit_log(&mesh))).await;
    }

    async fn follow_audit_log(self: &Arc<Self>, mesh: &Mesh) {
        let mut head = self.audit.head();
        let mut plan = AuditDelivery::default();
        let mut delivered: Option<Delivered> = None;
        let mut has_failed = false;
        loop {
            let view = mesh.view();
            let is_ready = |node| {
                view.node(node).is_some_and(NodeView::is_reachable) && self.state.reads_0_4(node)
            };
            let keepers = self.audit_keepers(mesh);
            let is_metered = keepers.iter().any(|node| mesh.is_metered(*node))
                || view.node(self.state.id()).is_some_and(|own| own.has_metered_link);
            let keeper = plan.keeper(self.state.now(), is_metered, &keepers, is_ready);
            drop(view);

            let has_news = head.has_changed().unwrap_or(false);
            let is_due = |keeper: &NodeId| {
                has_news || delivered.as_ref().is_none_or(|known| known.keeper != *keeper)
            };
            let Some(keeper) = keeper.filter(is_due) else {
                sleep(CHECK_INTERVAL).await;
                continue;
            };

            sleep(plan.delay(self.state.now(), is_metered)).await;
            head.mark_unchanged();
            let known = delivered.take().filter(|known| known.keeper == keeper);
            let outcome =
                self.deliver_logs(keeper, known.map(|it| it.heads).unwrap_or_default()).await;
            if let (Err(error), false) = (&outcome, has_failed) {
                let keeper = self.name_of(keeper);
                tracing::warn!(
                    keeper,
                    why = error.message,
                    "the office has not taken the audit log; trying again"
                );
            }
            has_failed = outcome.is_err();
            delivered = outcome.ok();
        }
    }

    /// The nodes that may keep this node's log, in the order of preference.
    fn audit_keepers(&self, mesh: &Mesh) -> Vec<NodeId> {
        let view = mesh.view();
        let rights = mesh.rights();
        let own = self.state.cell();
        let declared =
            mesh.records().get(&OfflineSite::key(&own)).and_then(OfflineSite::offline_or_online);
        let declared = declared.map(|(_, declared)| declared);

        let is_silent = declared.as_ref().is_some_and(|it| it.line.is_never());
        let has_office = rights.is_hardened() || view.is_partial || declared.is_some();
        if is_silent || !has_office || !self.state.reads_0_4(self.state.id()) {
            return Vec::new();
        }

        let candidate = |node: &NodeView| {
            let is_central = if rights.is_hardened() {
                rights.is_central(node.id)
            } else {
                node.cell != own && !view.leaves.contains(&node.cell)
            };
            let joined = rights.admitted(rights.first(node.id))?.first_certificate.body.issued;
            (is_central && !rights.is_expelled(node.id)).then(|| KeeperCandidate {
                joined,
                node: node.id,
                site: node.cell.clone(),
            })
        };
        let known = view.nodes.values().chain(view.departed.values());
        keepers(&own, declared.as_ref().map(|it| &it.via), known.filter_map(candidate).collect())
    }

    /// Sends `keeper` what its copies lack. Their `heads` are asked for where they are not known.
    async fn deliver_logs(
        self: &Arc<Self>,
        keeper: NodeId,
        mut heads: BTreeMap<NodeId, Option<Head>>,
    ) -> Result<Delivered, CallError> {
        // The present log comes first, so that a damaged one of a previous key does not hold it back.
        for (log, folder) in on_disk(self.audit_cargo.own_logs()).await?.into_iter().rev() {
            let held = match heads.get(&log).copied() {
                Some(_) if log != self.state.id() => continue,
                Some(head) => head,
                None => self.deliver(keeper, Delivery::new(log, None, &[])?).await?.head,
            };

            let mut receipt = self.deliver_log(keeper, log, folder.clone(), held).await?;
            // A bundle has added to the copy, or the keeper was restored.
            if !receipt.is_taken {
                receipt = self.deliver_log(keeper, log, folder, receipt.head).await?;
            }
            if !receipt.is_taken {
                return Err(internal("its copy keeps changing"));
            }
            heads.insert(log, receipt.head);
        }
        Ok(Delivered { keeper, heads })
    }

    /// Sends the entries after `head`, and returns the last receipt.
    async fn deliver_log(
        self: &Arc<Self>,
        keeper: NodeId,
        log: NodeId,
        folder: PathBuf,
        mut head: Option<Head>,
    ) -> Result<Receipt, CallError> {
        let held: Vec<Head> = head.into_iter().collect();
        let read = move || Ok(from_disk(Box::new(Folder::new(folder).excerpts(held, 0)?)));
        let mut batches = on_disk(read).await?.chunks(MAX_EXCERPTS);

        while let Some(batch) = batches.next().await {
            let excerpts = batch.into_iter().collect::<Result<Vec<Excerpt>, CallError>>()?;
            let receipt = self.deliver(keeper, Delivery::new(log, head, &excerpts)?).await?;
            if !receipt.is_taken {
                return Ok(receipt);
            }
            head = receipt.head;
        }
        Ok(Receipt { head, is_taken: true })
    }

    async fn deliver(
        self: &Arc<Self>,
        keeper: NodeId,
        delivery: Delivery,
    ) -> Result<Receipt, CallError> {
        self.ask(keeper, Request::AuditLog(delivery), no_frames()).await
    }
}
