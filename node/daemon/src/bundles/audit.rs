//! Audit logs, from a site to its office, which verifies and witnesses them. They arrive in bundles, or
//! [by line](super::audit_line).

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use futures::{StreamExt as _, future};
use serde::{Deserialize, Serialize};
use tokio::sync::{Mutex, OwnedMutexGuard};
use wattle_contracts::audit::{AuditEvent, Head};
use wattle_contracts::bundle::{CargoKind, Section};
use wattle_contracts::call::CallError;
use wattle_contracts::id::{CellName, NodeId, SiteName};
use wattle_contracts::wire;
use wattle_mesh_core::audit::{AuditLimit, AuditQuota};
use wattle_mesh_core::bundles::{Route, Senders};
use wattle_mesh_core::rights::Rights;
use wattle_mesh_core::time::Time;
use wattle_node_base::state::NodeState;
use wattle_node_local::data_dir::DataDir;
use wattle_node_storage::audit::{Audit, AuditCopy, Excerpt, Folder};

use super::audit_line::{Delivery, Receipt};
use super::callers::refused;
use super::cargo::{Cargo, Frames, Source, Taken, Turn, Work};
use super::journal::{self, on_disk};
use super::protocol::internal;

/// Audit logs as cargo.
pub(crate) struct AuditCargo {
    state: Arc<NodeState>,
    audit: Arc<Audit>,
    data_dir: DataDir,
    /// Locked while a copy is changed.
    taking: Arc<Mutex<AuditQuota>>,
}

/// A part of the log of a node, or of the log that it kept under a previous key.
#[derive(Serialize, Deserialize)]
pub(super) struct AuditFrame {
    node: NodeId,
    excerpt: Excerpt,
}

/// The copies to which one section or delivery adds.
struct Arriving {
    /// It moves to the blocking thread with the copies, since that thread continues if the caller gives up.
    quota: OwnedMutexGuard<AuditQuota>,
    now: Time,
    data_root: PathBuf,
    folder: PathBuf,
    source: NodeId,
    rights: Arc<Rights>,
    has_line: bool,
    copies: BTreeMap<NodeId, AuditCopy>,
    /// A log in it that is not one of `source`.
    foreign: Option<NodeId>,
    /// The reason why the rest of a section is not taken.
    failure: Option<anyhow::Error>,
}

impl AuditCargo {
    pub(crate) fn new(state: Arc<NodeState>, audit: Arc<Audit>, data_dir: DataDir) -> Self {
        Self { state, audit, data_dir, taking: Arc::default() }
    }

    /// A function that signs this node's log, and lists it after those of its previous keys. It blocks.
    pub(super) fn own_logs(
        &self,
    ) -> impl FnOnce() -> Result<Vec<(NodeId, PathBuf)>> + Send + use<> {
        let audit = Arc::clone(&self.audit);
        let data_dir = self.data_dir.clone();
        let me = self.state.id();
        move || {
            audit.sync();
            let mut logs = data_dir.former_audit_logs()?;
            logs.push((me, DataDir::audit_of(data_dir.root())));
            Ok(logs)
        }
    }

    /// Adds what the node `from` of the site `cell` has sent by line.
    pub(super) async fn receive(
        &self,
        from: NodeId,
        cell: &CellName,
        delivery: Delivery,
    ) -> Result<Receipt, CallError> {
        let mesh = self.state.mesh_started()?;
        let rights = mesh.rights();
        let is_central = if rights.is_hardened() {
            rights.is_central(self.state.id())
        } else {
            !mesh.view().is_partial
        };
        if !is_central {
            return Err(refused("only a central site keeps the audit logs of other nodes"));
        }
        if !rights.is_on_roster(from) {
            return Err(internal("the caller is not on the roster there yet"));
        }

        let site = rights.site_of(from).unwrap_or_else(|| cell.clone());
        let mut arriving = self.arriving(&site, from, true).await?;
        if !arriving.is_own(delivery.log) {
            return Err(foreign_log(from, delivery.log));
        }

        let (excerpts, bytes) = delivery.excerpts()?;
        let (mut arriving, room) =
            on_disk(move || arriving.room().map(|room| (arriving, room))).await?;
        room.map_err(|limit| match limit {
            AuditLimit::Quota => refused(limit.to_string()),
            AuditLimit::Disk => internal(limit),
        })?;
        arriving.charge(bytes);

        let audit = Arc::clone(&self.audit);
        let name = self.state.desired().site_titles().of(&site);
        on_disk(move || {
            let copy = arriving.copy(delivery.log)?;
            let head = copy.head()?;
            if head != delivery.after || excerpts.is_empty() {
                return Ok(Receipt { head, is_taken: false });
            }

            let added = excerpts.into_iter().try_for_each(|excerpt| copy.add(excerpt));
            let head = copy.head()?;
            for warning in arriving.finish(&audit, &name, AuditQuota::witnesses)?.warnings {
                tracing::warn!("{warning}");
            }
            added.map(|()| Receipt { head, is_taken: true })
        })
        .await
    }

    async fn arriving(
        &self,
        site: &CellName,
        source: NodeId,
        has_line: bool,
    ) -> Result<Arriving, CallError> {
        let quota = Arc::clone(&self.taking).lock_owned().await;
        Ok(Arriving {
            quota,
            now: self.state.now(),
            data_root: self.data_dir.root().to_path_buf(),
            folder: self.copies(site),
            source,
            rights: self.state.mesh_started()?.rights(),
            has_line,
            copies: BTreeMap::new(),
            foreign: None,
            failure: None,
        })
    }

    fn copies(&self, site: &CellName) -> PathBuf {
        DataDir::audit_copies_of(self.data_dir.root(), site)
    }
}

impl Cargo for AuditCargo {
    fn kind(&self) -> CargoKind {
        CargoKind::AUDIT
    }

    fn senders(&self) -> Senders {
        Senders::Site
    }

    /// Any node of a site may carry the logs of its neighbours.
    fn check_signer<'a>(&'a self, _: &'a Turn, _: &'a Section, _: NodeId) -> Work<'a, ()> {
        Box::pin(future::ok(()))
    }

    fn is_divisible(&self, _: &str) -> bool {
        true
    }

    fn holdings<'a>(&'a self, route: &'a Route) -> Work<'a, Vec<(String, Vec<u8>)>> {
        let folder = self.copies(&route.site);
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
        let logs = self.own_logs();
        let since = journal::window_start(turn);
        let held = if since.is_some() { Vec::new() } else { turn.known.theirs.clone() };
        Box::pin(on_disk(move || {
            let mut all = Vec::new();
            for (node, path) in logs()? {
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
            let has_line = !turn.route.declared.line.is_never();
            let arriving = self.arriving(&turn.route.site, section.node, has_line).await?;
            let arrived = arriving.add_frames(frames).await?;

            let refusal = arrived.foreign.map(|log| foreign_log(section.node, log));
            let audit = Arc::clone(&self.audit);
            let site = self.state.desired().site_titles().of(&turn.route.site);
            let finish =
                move || arrived.finish(&audit, &site, |_, _| true).inspect(|_| audit.sync());
            let taken = on_disk(finish).await?;
            refusal.map_or(Ok(taken), Err)
        })
    }
}

impl Arriving {
    /// Adds the frames up to the first failure. What they have changed by then must still be saved and reported.
    async fn add_frames(mut self, mut frames: Frames) -> Result<Self, CallError> {
        while let Some(frame) = frames.next().await {
            match frame {
                Ok(_) if self.failure.is_some() => {}
                Ok(frame) => {
                    self = on_disk(move || {
                        self.failure = self.add(&frame.bytes).err();
                        Ok(self)
                    })
                    .await?;
                }
                Err(error) => {
                    self.failure = Some(error.into());
                    break;
                }
            }
        }
        Ok(self)
    }

    fn add(&mut self, frame: &[u8]) -> Result<()> {
        let AuditFrame { node, excerpt } = wire::decode(frame)?;
        if !self.is_own(node) {
            self.foreign = Some(node);
            return Ok(());
        }
        self.room()??;

        let copy = self.copy(node)?;
        let before = copy.added();
        let outcome = copy.add(excerpt);
        // Repeats are free, or a one-way bundle would never get past the entries that have arrived.
        if copy.added() > before {
            self.charge(frame.len());
        }
        outcome
    }

    /// Whether the quota and the disk allow more. It blocks.
    fn room(&mut self) -> Result<Result<(), AuditLimit>> {
        let disk = rustix::fs::statvfs(&self.data_root)?;
        let free = disk.f_bavail.saturating_mul(disk.f_frsize);

        let logs = self.rights.before(self.source).map(|(former, _)| former).chain([self.source]);
        let copies = logs.flat_map(|log| AuditCopy::folders(&self.folder, log));
        let changed = copies.filter_map(|copy| copy.path().metadata().ok()?.modified().ok()).max();
        let silence = changed.map_or(Duration::MAX, |at| at.elapsed().unwrap_or_default());
        Ok(self.quota.check(self.now, self.rights.first(self.source), silence, free))
    }

    fn charge(&mut self, bytes: usize) {
        self.quota.charge(self.rights.first(self.source), bytes);
    }

    fn is_own(&self, log: NodeId) -> bool {
        self.rights.present(log) == self.rights.present(self.source)
    }

    fn copy(&mut self, log: NodeId) -> Result<&mut AuditCopy> {
        Ok(match self.copies.entry(log) {
            Entry::Occupied(copy) => copy.into_mut(),
            Entry::Vacant(place) => {
                place.insert(AuditCopy::open(&self.folder, log)?.with_line(self.has_line))
            }
        })
    }

    /// Saves the copies. Records their failures in this node's log, and the new heads of those that it `witnesses`.
    fn finish(
        mut self,
        audit: &Audit,
        site: &SiteName,
        witnesses: fn(&mut AuditQuota, NodeId) -> bool,
    ) -> Result<Taken> {
        let mut taken = Taken::default();
        if let Some(why) = &self.failure {
            taken
                .failures
                .push(format!("the rest of the audit log of {}: {why:#}", self.source.short()));
        }

        for (node, mut copy) in self.copies {
            let head = copy.head()?;
            let arrival = copy.finish(audit.limit())?;

            let log = format!("the audit log of {} in {site}", node.short());
            for why in arrival.failures {
                tracing::error!(%node, why, "a node's audit log was truncated or rewritten");
                taken.warnings.push(format!("{log} WAS CHANGED, or its node was restored: {why}"));
                audit.note(AuditEvent::WitnessFailed { node, why });
            }
            taken.warnings.extend(arrival.warnings.iter().map(|what| format!("{log}: {what}")));
            taken.items += arrival.entries;

            let head = head.filter(|_| arrival.entries > 0 && witnesses(&mut self.quota, node));
            if let Some(Head { number, hash }) = head {
                audit.note(AuditEvent::Witnessed { node, number, hash });
            }
        }
        Ok(taken)
    }
}

fn foreign_log(source: NodeId, log: NodeId) -> CallError {
    refused(format!("{source} has sent the log of another node, {log}"))
}
