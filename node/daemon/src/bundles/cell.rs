//! What the nodes on one side of the gap ask of each other, and their answers.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use serde::{Deserialize, Serialize};
use tokio::task::spawn_blocking;
use tokio::time::timeout;
use wattle_contracts::bundle::{CargoKind, Holding, Index, Tag};
use wattle_contracts::call::{CallError, ErrorKind};
use wattle_contracts::id::{CellName, NodeId};
use wattle_contracts::record::{RecordKey, SealedKey};
use wattle_contracts::secret::{self, SecretError};
use wattle_mesh_core::bundles::{Exchange, Route, Tags, acts_at, open_invitations, recipients};
use wattle_mesh_net::{Mesh, NodeStatus, RecordSnapshot, WallClock};
use wattle_node_bundle::BundleKey;

use super::cargo::{Frames, Known, Turn};
use super::protocol::{Request, internal, no_frames, respond};
use super::{BundleError, Bundles};

/// Maximum wait for the declaration of a site, which a neighbour may just have taken from a bundle.
pub(super) const DECLARATION_WAIT: Duration = Duration::from_secs(10);

/// One node's share of an inventory.
#[derive(Debug, Default, Serialize, Deserialize)]
struct NodeHoldings {
    /// Its files, each with whether an app or a kept version needs it.
    files: Vec<(Tag, bool)>,
    holdings: Vec<Holding>,
}

/// The result of asking all nodes of the cell for their holdings.
#[derive(Debug, Default)]
pub(super) struct Gathered {
    /// The files that the inventory names.
    pub(super) files: Tags,
    /// The nodes that did not answer, with the reasons.
    pub(super) away: Vec<(NodeId, String)>,
}

impl Bundles {
    /// The other members of this node's cell, each with whether it is reachable.
    fn neighbours(&self) -> Vec<(NodeId, bool)> {
        let (Ok(view), Ok(cell)) = (self.state.view(), self.own_cell()) else { return Vec::new() };
        let near = view.others().filter(|node| node.cell == cell && !self.state.is_gone(node.id));
        let rights = self.state.mesh().map(Mesh::rights);
        let near =
            near.filter(|node| rights.as_ref().is_some_and(|it| acts_at(node.id, &cell, it)));
        near.map(|node| (node.id, node.is_reachable() && node.status != NodeStatus::Left)).collect()
    }

    fn reachable_neighbours(&self) -> impl Iterator<Item = NodeId> + use<> {
        self.neighbours().into_iter().filter_map(|(node, is_up)| is_up.then_some(node))
    }

    /// Waits until the records show that this node belongs to `cell`, so that the answer can be encrypted for it. They
    /// do so a moment after the node has joined, or has learned of the route.
    pub(super) async fn until_introduced(&self, cell: &CellName) -> Result<(), BundleError> {
        let (mesh, summary) = (self.mesh()?, RecordKey::Cell(cell.clone()));
        let is_introduced = |records: &Arc<RecordSnapshot>| {
            recipients(cell, records.get(&summary), [], &mesh.rights()).contains(&self.state.id())
        };
        if timeout(DECLARATION_WAIT, mesh.watch_records().wait_for(is_introduced)).await.is_err() {
            tracing::warn!(
                "packing a bundle although the summary of this site does not list this node"
            );
        }
        Ok(())
    }

    /// The newest state of the exchange with `peer` that a reachable node of this cell has. Reads the disk.
    pub(super) async fn newest_exchange(self: &Arc<Self>, peer: &CellName) -> Exchange {
        let own = self.exchanges.load(peer);
        let request = Request::Exchange(peer.clone(), own.revision());
        let ask = |node| self.ask::<Option<Exchange>>(node, request.clone(), no_frames());
        let newer = join_all(self.reachable_neighbours().map(ask)).await.into_iter().flatten();
        newer.flatten().max_by_key(Exchange::revision).unwrap_or(own)
    }

    /// Saves the state of an exchange here, and on the neighbours that respond. Writes the disk.
    pub(super) async fn share_exchange(
        self: &Arc<Self>,
        peer: &CellName,
        exchange: &Exchange,
    ) -> Result<(), BundleError> {
        self.exchanges.save(peer, exchange)?;
        let request = Request::Save(peer.clone(), Box::new(exchange.clone()));
        let save = |node| self.ask::<()>(node, request.clone(), no_frames());
        for error in join_all(self.reachable_neighbours().map(save))
            .await
            .into_iter()
            .filter_map(Result::err)
        {
            tracing::warn!(%peer, why = error.message, "a neighbour did not save the state of an exchange of bundles");
        }
        Ok(())
    }

    /// Asks all nodes of this cell for their holdings, and notes the positions in `exchange`.
    pub(super) async fn gather(
        self: &Arc<Self>,
        route: &Route,
        exchange: &mut Exchange,
    ) -> Gathered {
        let mut nodes = self.neighbours();
        // The view forgets a node that has stopped, and a restart forgets those that are down.
        let holders: BTreeSet<NodeId> =
            exchange.our_holdings().iter().map(|one| one.node).collect();
        let is_forgotten = |node: &NodeId| {
            let is_known = self.state.view().is_ok_and(|view| view.node(*node).is_some());
            !is_known && self.state.mesh().is_some_and(|mesh| !mesh.rights().is_revoked(*node))
        };
        nodes.extend(holders.into_iter().filter(is_forgotten).map(|node| (node, false)));
        nodes.push((self.state.id(), true));
        let ask = async |(node, is_up): (NodeId, bool)| {
            if !is_up {
                return (node, Err(CallError::new(ErrorKind::Unreachable, "it can't be reached")));
            }
            let request = Request::Holdings(route.peer().clone());
            (node, self.ask::<NodeHoldings>(node, request, no_frames()).await)
        };
        let (mut gathered, mut holdings) = (Gathered::default(), Vec::new());
        for (node, answer) in join_all(nodes.into_iter().map(ask)).await {
            let Ok(answer) = answer.map_err(|error| gathered.away.push((node, error.message)))
            else {
                continue;
            };
            // A site also names the files that have come ahead of their record. The office does not, or both would
            // keep every file for the other.
            let is_awaited = |tag| route.is_at_site && exchange.their_tags().contains(tag);
            let named =
                answer.files.iter().filter(|(tag, is_needed)| *is_needed || is_awaited(tag));
            gathered.files.extend(named.map(|(tag, _)| *tag));
            holdings.extend(answer.holdings.into_iter().filter(|one| one.node == node));
        }
        exchange.set_our_holdings(holdings, &gathered.away_nodes());
        gathered
    }

    /// The nodes that may read a bundle for the other end, and the invitations that stand in for new ones.
    pub(super) fn recipients(&self, route: &Route, exchange: &Exchange) -> BTreeSet<NodeId> {
        let Some(mesh) = self.state.mesh() else { return BTreeSet::new() };
        let (records, cell) = (mesh.records(), route.peer());
        let signer = exchange.last().map(|last| last.signer);
        let (rights, now) = (mesh.rights(), WallClock::default().now());
        let mut all =
            recipients(cell, records.get(&RecordKey::Cell(cell.clone())), signer, &rights);
        if !route.is_at_site {
            let invitations = open_invitations(cell, &route.declared, &rights, now);
            all.extend(invitations.into_iter().map(|invitation| invitation.recipient()));
        }
        all
    }

    /// The turn of one kind of cargo.
    pub(super) fn turn(
        &self,
        route: &Route,
        exchange: &Exchange,
        kind: CargoKind,
        one_way: Option<Duration>,
    ) -> Turn {
        let of_kind =
            |all: &[Holding]| all.iter().filter(|one| one.kind == kind).cloned().collect();
        let (theirs, ours) = (of_kind(exchange.their_holdings()), of_kind(exchange.our_holdings()));
        let recipients = self.recipients(route, exchange);
        Turn {
            route: route.clone(),
            known: Known {
                theirs,
                ours,
                recipients,
                away: exchange.their_absent_nodes().to_vec(),
                one_way,
            },
        }
    }

    /// The key of a bundle's encrypted sections, if it has any. A node that the sender did not know asks a neighbour.
    pub(super) async fn key_of(
        self: &Arc<Self>,
        index: &Index,
    ) -> Result<Option<BundleKey>, BundleError> {
        if index.sections.iter().all(|section| section.first_nonce.is_none()) {
            return Ok(None);
        }
        if let Ok(key) = self.open_key(&index.from, &index.keys) {
            return Ok(Some(key));
        }
        for node in self.reachable_neighbours() {
            let request = Request::Key(index.from.clone(), index.keys.clone());
            if let Ok(sealed) = self.ask::<SealedKey>(node, request, no_frames()).await {
                return self.open_key(&index.from, &[sealed]).map(Some);
            }
        }
        let names: Vec<String> = index.keys.iter().map(|key| self.name_of(key.node)).collect();
        Err(BundleError::NotSealedToUs(names.join(", ")))
    }

    fn key_context(&self, from: &CellName) -> Result<String, BundleError> {
        Ok(Index::key_context(self.mesh()?.mesh_id(), from, &self.own_cell()?))
    }

    fn open_key(&self, from: &CellName, sealed: &[SealedKey]) -> Result<BundleKey, BundleError> {
        let context = self.key_context(from)?;
        let opened =
            self.keys.iter().find_map(|key| secret::open_bundle_key(&context, sealed, key).ok());
        Ok(opened.ok_or(SecretError::NotForUs)?.into())
    }

    /// Answers a request of the node `from`.
    pub(super) fn answer(
        self: &Arc<Self>,
        from: NodeId,
        request: Request,
        frames: Frames,
    ) -> BoxFuture<'_, Result<Frames, CallError>> {
        Box::pin(async move {
            self.check_caller(from, &request).await?;

            let cargo = |kind| {
                self.cargo_of(kind)
                    .ok_or_else(|| internal("its release does not know this kind of cargo"))
            };
            let this = Arc::clone(self);
            match request {
                Request::Status { counts_records } => {
                    let served = spawn_blocking(move || this.served_sites(counts_records));
                    let mut served = served.await.map_err(internal)??;
                    if self.is_other_shop(from) {
                        let own = self.cell_of(from)?;
                        served.retain(|(_, info)| info.site == own);
                    }
                    respond(&serde_json::to_vec(&served).map_err(internal)?)
                }
                Request::Exchange(peer, revision) => {
                    let is_newer = self.exchanges.last(&peer).0 > revision;
                    let load = spawn_blocking(move || is_newer.then(|| this.exchanges.load(&peer)));
                    respond(&load.await.map_err(internal)?)
                }
                Request::Save(peer, exchange) => {
                    self.admit(from, &peer).await?;
                    let save = spawn_blocking(move || this.exchanges.save(&peer, &exchange));
                    respond(&save.await.map_err(internal)??)
                }
                Request::Holdings(peer) => {
                    respond(&self.holdings(&self.admit(from, &peer).await?).await?)
                }
                Request::InboxChecks(peer, theirs) => {
                    respond(&self.inbox_checks(&self.admit(from, &peer).await?, &theirs).await?)
                }
                Request::Key(peer, sealed) => {
                    let (key, context) = (self.open_key(&peer, &sealed)?, self.key_context(&peer)?);
                    respond(
                        &secret::seal_bundle_key(&context, key.as_bytes(), from)
                            .map_err(internal)?,
                    )
                }
                Request::Pack(peer, known, kind, name) => {
                    let turn = Turn { route: self.admit(from, &peer).await?, known };
                    cargo(kind)?.pack(&turn, &name).await
                }
                Request::Take(peer, known, section) => {
                    let turn = Turn { route: self.admit(from, &peer).await?, known };
                    respond(&cargo(section.kind)?.take(&turn, &section, frames).await?)
                }
                Request::Confirm(peer, known, kind) => {
                    let turn = Turn { route: self.admit(from, &peer).await?, known };
                    respond(&cargo(kind)?.confirm(&turn).await?)
                }
                Request::AuditLog(delivery) => {
                    respond(&self.audit_cargo.receive(from, &self.cell_of(from)?, delivery).await?)
                }
            }
        })
    }

    async fn holdings(&self, route: &Route) -> Result<NodeHoldings, CallError> {
        let (mut holdings, node) = (Vec::new(), self.state.id());
        for cargo in &self.cargo {
            let holding = |(name, position)| Holding { kind: cargo.kind(), node, name, position };
            holdings.extend(cargo.holdings(route).await?.into_iter().map(holding));
        }
        Ok(NodeHoldings { files: self.files.held(), holdings })
    }
}

impl Gathered {
    pub(super) fn away_nodes(&self) -> Vec<NodeId> {
        self.away.iter().map(|(node, _)| *node).collect()
    }
}
