//! Audit logs, from a site to its office, which verifies and witnesses them.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Result, ensure};
use futures::future;
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;
use wattle_contracts::audit::{AuditEvent, Head};
use wattle_contracts::bundle::{CargoKind, Section};
use wattle_contracts::id::NodeId;
use wattle_contracts::wire;
use wattle_mesh_core::bundles::Route;
use wattle_mesh_core::rights::Rights;
use wattle_node_base::state::NodeState;
use wattle_node_local::data_dir::DataDir;
use wattle_node_storage::audit::{Audit, AuditCopy, Excerpt, Folder};

use super::cargo::{Cargo, Frames, Source, Taken, Turn, Work};
use super::journal::{self, on_disk};

/// Audit logs as cargo.
pub(crate) struct AuditCargo {
    state: Arc<NodeState>,
    audit: Arc<Audit>,
    data_dir: DataDir,
    taking: Mutex<()>,
}

/// A part of the log of a node, or of the log that it kept under a previous key.
#[derive(Serialize, Deserialize)]
pub(super) struct AuditFrame {
    node: NodeId,
    excerpt: Excerpt,
}

/// The copies to which one section adds.
struct Arriving {
    folder: PathBuf,
    source: NodeId,
    rights: Arc<Rights>,
    copies: BTreeMap<NodeId, AuditCopy>,
}

impl AuditCargo {
    pub(crate) fn new(state: Arc<NodeState>, audit: Arc<Audit>, data_dir: DataDir) -> Self {
        Self { state, audit, data_dir, taking: Mutex::default() }
    }

    fn copies(&self, route: &Route) -> PathBuf {
        DataDir::audit_copies_of(self.data_dir.root(), &route.site)
    }
}

impl Cargo for AuditCargo {
    fn kind(&self) -> CargoKind {
        CargoKind::AUDIT
    }

    fn is_divisible(&self, _: &str) -> bool {
        true
    }

    fn holdings<'a>(&'a self, route: &'a Route) -> Work<'a, Vec<(String, Vec<u8>)>> {
        let folder = self.copies(route);
        Box::pin(on_disk(move || {
            let head = |node| AuditCopy::open(&folder, node)?.head();
            let nodes = AuditCopy::nodes_in(&folder)?.into_iter();
            Ok(nodes.filter_map(|node| journal::holding(node, head(node))).collect())
        }))
    }

    fn sources<'a>(&'a self, turn: &'a Turn) -> Work<'a, Vec<Source>> {
        Box::pin(future::ready(journal::sources(&self.state, turn)))
    }

    fn pack<'a>(&'a self, turn: &'a Turn, _: &'a str) -> Work<'a, Frames> {
        let (audit, data_dir, me) =
            (Arc::clone(&self.audit), self.data_dir.clone(), self.state.id());
        let since = journal::window_start(turn);
        let held = if since.is_some() { Vec::new() } else { turn.known.theirs.clone() };
        Box::pin(on_disk(move || {
            audit.sync();
            let mut logs = data_dir.former_audit_logs()?;
            logs.push((me, DataDir::audit_of(data_dir.root())));
            let mut all = Vec::new();
            for (node, path) in logs {
                let heads = journal::positions::<Head>(&held, node);
                let excerpts = Folder::new(path).excerpts(heads, since.unwrap_or(0))?;
                all.push(excerpts.map(move |excerpt| {
                    let excerpt = excerpt?;
                    let items =
                        if let Excerpt::Entries { lines, .. } = &excerpt { lines.len() } else { 0 };
                    journal::frame(items, &AuditFrame { node, excerpt })
                }));
            }
            Ok(journal::from_disk(Box::new(all.into_iter().flatten())))
        }))
    }

    fn destination<'a>(&'a self, turn: &'a Turn, section: &'a Section) -> Work<'a, Option<NodeId>> {
        Box::pin(future::ready(journal::keeper(&self.state, turn, section.node)))
    }

    fn take<'a>(&'a self, turn: &'a Turn, section: &'a Section, frames: Frames) -> Work<'a, Taken> {
        Box::pin(async move {
            journal::check_is_office(turn)?;
            let _taking = self.taking.lock().await;
            let (folder, rights) = (self.copies(&turn.route), self.state.mesh_started()?.rights());
            let arriving =
                Arriving { folder, source: section.node, rights, copies: BTreeMap::new() };
            let arrived = journal::add_frames(arriving, frames, Arriving::add).await?;
            let audit = Arc::clone(&self.audit);
            let site = self.state.desired().site_titles().of(&turn.route.site);
            on_disk(move || {
                let mut taken = Taken::default();
                for (node, mut copy) in arrived.copies {
                    let (head, arrival) = (copy.head()?, copy.finish(audit.limit())?);
                    let log = format!("the audit log of {} in {site}", node.short());
                    for why in arrival.failures {
                        tracing::error!(%node, why, "a node's audit log was truncated or rewritten");
                        taken.warnings.push(format!("{log} WAS CHANGED, or its node was restored: {why}"));
                        audit.note(AuditEvent::WitnessFailed { node, why });
                    }
                    taken.warnings.extend(arrival.warnings.iter().map(|what| format!("{log}: {what}")));
                    taken.items += arrival.entries;
                    if let Some(Head { number, hash }) = head.filter(|_| arrival.entries > 0) {
                        audit.note(AuditEvent::Witnessed { node, number, hash });
                    }
                }
                audit.sync();
                Ok(taken)
            })
            .await
        })
    }
}

impl Arriving {
    fn add(&mut self, frame: &[u8]) -> Result<()> {
        let AuditFrame { node, excerpt } = wire::decode(frame)?;
        let is_own = self.rights.present(node) == self.rights.present(self.source);
        ensure!(is_own, "{} has sent the log of another node, {node}", self.source);
        match self.copies.entry(node) {
            Entry::Occupied(copy) => copy.into_mut().add(excerpt),
            Entry::Vacant(place) => place.insert(AuditCopy::open(&self.folder, node)?).add(excerpt),
        }
    }
}
