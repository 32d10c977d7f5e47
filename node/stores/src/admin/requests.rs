//! Operators' requests to move or delete a store.

use std::sync::Arc;

use anyhow::{Context as _, Result, bail, ensure};
use tokio::sync::mpsc;
use wattle_contracts::id::{CellName, ComponentId, NodeId};
use wattle_contracts::record::{Record, RecordKey, StoreInstance};
use wattle_contracts::wire;
use wattle_mesh_core::desired_state::{DesiredState, Target};
use wattle_mesh_core::stores::{CopiedSite, declaration};
use wattle_mesh_net::{Mesh, NodeStatus, NodeView, WallClock};
use wattle_node_api::{DeleteStore, MoveStatus, MoveStore, StoreState, with_home};
use wattle_node_local::store_report::StoreSize;
use wattle_node_storage::state::Handoff;

use super::StoreAdmin;
use super::move_steps::Mover;
use super::move_task::Move;
use super::transfer_protocol::{Answer, Transfer, ask_node};
use crate::office_copies::OfficeCopies;

/// Maximum number of status lines that are buffered for a slow reader.
pub(super) const STATUS_LINES: usize = 16;

impl StoreAdmin {
    /// Moves a store of this node. The move is cancelled if the caller disconnects before the commit point, and runs
    /// to completion after it.
    pub(super) async fn move_store(
        self: &Arc<Self>,
        store: &ComponentId,
        request: MoveStore,
    ) -> Result<mpsc::Receiver<MoveStatus>> {
        let (to, name) = (request.to, store.to_string());
        self.await_records_on(to, store, None).await;

        let desired = self.refresher.fresh_desired_state();
        if is_replicated(&desired, store) {
            return self.move_group(store, to).await;
        }

        // Its files would arrive without their log, and the group would stay here.
        let replicas = self.providers.replicas();
        ensure!(
            !replicas.has(store) && !replicas.has_retired(store),
            "`{store}` has had replicas, which Wattle 0.3 has removed from its app: apply the app again with Wattle 0.4 \
             or with `replicas = 1`, and repeat the move"
        );
        ensure!(
            self.home_of(&desired, store) == Some(self.state.id()),
            "`{store}` is not on this node"
        );
        self.state.await_versions(&[to]).await;
        let view = self.state.view()?;
        let unfit = |why| anyhow::anyhow!("node {} {why}", to.short());
        let has_files = self.has_files(&desired, store);
        check_moves(self.state.mesh_started()?, view.node(to), has_files).map_err(unfit)?;
        if has_files && let Some(why) = self.known_damage.stores().get(store) {
            bail!("`{store}` is not moved as it is: {why}");
        }
        self.check_same_store(store, to).await?;
        let (mover, attempt) = match self.keyvalue.handoff(&name)? {
            None | Some(Handoff::Received { .. }) => (Mover::new(), rand::random()),
            // The data is there: only the record is missing.
            Some(Handoff::Moved { to: there, attempt, record: None }) if there == to => {
                (Mover::resumed(false), attempt)
            }
            Some(Handoff::Moved { to: there, record: None, .. }) => {
                bail!("the data of `{store}` is on node {there}: move the store there first")
            }
            Some(Handoff::Switched { to }) => {
                bail!(
                    "`{store}` was switched to `{to}`, which has its data: there is nothing to move"
                )
            }
            Some(_) => bail!("`{store}` is already being moved"),
        };
        let record = match &request.record {
            _ if self.held(&desired, store).is_some() => None,
            Some(record) => Some(record.read()?),
            None => Some(self.sign_home(store, to).await?),
        };
        record.iter().try_for_each(|record| self.check_move(record, store, to))?;
        let (status, lines) = mpsc::channel(STATUS_LINES);
        let going = Move::new(Arc::clone(self), store.clone(), (to, attempt), record, status);
        tokio::spawn(going.run(mover));
        Ok(lines)
    }

    /// Checks that neither end of a move lags. A receiver that learns of a deletion later would set the data aside.
    async fn check_same_store(&self, store: &ComponentId, to: NodeId) -> Result<()> {
        let missing = self.state.holds().verify_files(store).err();
        if let Some(hold) = self.state.hold_of(store).or(missing) {
            bail!("`{store}` is not moved: {hold}");
        }
        if let Some(instance) = self.state.own_instance(store).filter(|_| self.state.reads_0_4(to))
        {
            let incarnation = self.state.data_incarnation(&instance);
            let question = Transfer::IsAt { site: instance.site, incarnation };
            ensure!(
                self.ask_node_again(to, store, &question).await? == Answer::Is(true),
                "only one of the two nodes has carried out the deletion of an earlier `{store}`: try again"
            );
        }
        Ok(())
    }

    /// Whether a move of `store` includes files: it has SQL databases or blobs, or had them under the same name.
    pub(super) fn has_files(&self, desired: &DesiredState, store: &ComponentId) -> bool {
        matches!(desired.target(store), Ok(Target::Provider(spec)) if !spec.kind.is_key_value())
            || self.provider_files.of(store).exists()
    }

    /// The record that makes `to` the home of `store`, signed by this node.
    async fn sign_home(&self, store: &ComponentId, to: NodeId) -> Result<Record> {
        let mesh = self.state.mesh_started()?;
        let key = RecordKey::App(store.app.clone());
        let keeps_date = keeps_date(mesh);
        let body = mesh.records().get(&key).and_then(|now| with_home(now, store, to, keeps_date));
        let body = body.with_context(|| format!("no store `{store}` is declared"))?;

        Ok(mesh.causal_context(key.clone()).await?.sign(&self.key, key, body)?)
    }

    /// Checks that the record equals the current declaration except for the home. Its signer may have missed a change.
    fn check_move(&self, record: &Record, store: &ComponentId, to: NodeId) -> Result<()> {
        let mesh = self.state.mesh_started()?;
        record.verify()?;
        mesh.rights().prove(record)?;
        mesh.rights().check(record)?;
        let records = mesh.records();
        let now = records.get(&RecordKey::App(store.app.clone()));
        let is_new = now.is_some_and(|now| {
            record.key == now.key
                && record.version > now.version
                && [false, true].into_iter().any(|keeps_date| {
                    with_home(now, store, to, keeps_date).as_ref() == Some(&record.body)
                })
        });
        ensure!(is_new, "the app `{}` was changed meanwhile; try again", store.app);
        Ok(())
    }

    /// Deletes this node's data of an undeclared store, or a copy that its home does not need.
    pub(super) async fn delete_store(
        &self,
        store: &ComponentId,
        request: &DeleteStore,
    ) -> Result<StoreSize> {
        self.state.check_has_all_apps()?;
        let (tables, name) = (&self.keyvalue, store.to_string());
        let desired = self.refresher.fresh_desired_state();
        let copies = OfficeCopies::of(&self.data_dir);
        if let Some(copy) = copies.current(store).map(|current| current.describe(store.clone())) {
            let state = self.state_of_copy(&desired, &copy);
            if state != StoreState::Undeclared {
                let site = CopiedSite {
                    is_closed: desired.closed_sites().contains(&copy.cell),
                    has_store: self.may_have_store(&desired, &copy.cell, &copy.instance),
                    updates_copy: state == StoreState::OfficeCopy || !request.copies,
                };
                check_dropping(site, &copy.cell, &copy.instance, request)?;
            }
            copies.remove(store)?;
            return Ok(copy.size);
        }
        let replica =
            self.providers.replicas().statuses().into_iter().find(|one| one.storage == *store);
        let of = replica.as_ref().map_or(store, |replica| &replica.instance.store);
        let tiebreaker = replica.as_ref().filter(|_| of != store && is_embedded(&desired, of));
        let copied = tiebreaker.and_then(|one| Some((&one.instance, one.instance.cell()?)));
        if let Some((instance, cell)) = &copied {
            let site = CopiedSite {
                is_closed: desired.closed_sites().contains(cell),
                has_store: self.may_have_store(&desired, cell, instance),
                updates_copy: true,
            };
            check_dropping(site, cell, instance, request)?;
        }
        ensure!(
            !is_embedded(&desired, of)
                || copied.is_some()
                || (replica.is_none()
                    && self
                        .providers
                        .each_side()
                        .statuses()
                        .iter()
                        .all(|(one, _)| one.store != *store)),
            "this node has a replica of `{of}`, which its app declares: change `replicas` or `on` instead"
        );
        match self.home_of(&desired, store) {
            _ if request.copies && is_replicated(&desired, store) => {
                let Ok(Target::Provider(spec)) = desired.target(store) else {
                    bail!("`{store}` is not a store")
                };
                let instance =
                    StoreInstance::of(store.clone(), spec.per.as_deref(), desired.labels());
                let serves = match &instance {
                    Some(instance) => {
                        self.replica_set(instance).await.is_some_and(|set| set.quorum)
                    }
                    None => false,
                };
                ensure!(
                    serves,
                    "`{store}` does not serve at this node's site, so this copy may be needed"
                );
            }
            None if !is_embedded(&desired, store) => {}
            home if home == Some(self.state.id()) || !request.copies => bail!(
                "the app `{}` declares `{store}`: remove the store from the app first, or remove \
                 the app (wattle app rm {})",
                store.app,
                store.app
            ),
            None => ensure!(
                !matches!(
                    tables.handoff(&name)?,
                    Some(Handoff::Moved { record: Some(_), .. } | Handoff::Received { .. })
                ),
                "`{store}` is being moved"
            ),
            Some(home) => {
                let answer = ask_node(&self.state, home, store, &Transfer::Serves).await;
                ensure!(
                    answer.as_ref().is_ok_and(|answer| *answer == Answer::Is(true)),
                    "the home of `{store}`, node {}, has not confirmed that it serves the store, \
                     so this copy may be needed",
                    home.short()
                );
            }
        }
        ensure!(!tables.is_leaving(&name), "`{store}` is being moved");
        let size = tables.size(&name).await?;
        let files = &self.provider_files;
        let also = files.size(store)?;
        self.providers.replicas().forget_copy(store).await?;
        if replica.is_some() {
            self.providers.replicas().remove(store).await?;
        }
        self.providers.each_side().remove(store).await?;
        if files.of(store).exists() {
            self.providers.close_store(store);
        }
        files.delete(store).with_context(|| format!("can't delete all files of `{store}`"))?;
        // The home of a store that is only copied here may still lack its restore points.
        if !request.copies {
            self.providers.restore_points().remove_if(|point| point.instance.store == *store);
        }
        tables.forget(&name).await?;
        self.release_claim(store).await?;
        self.election_due.notify_one();
        Ok(StoreSize { entries: size.entries + also.entries, bytes: size.bytes + also.bytes })
    }

    /// Whether a member of the site `cell` may have the data of `instance`. The new machines of a rebuilt site have not
    /// until the store has continued there.
    fn may_have_store(
        &self,
        desired: &DesiredState,
        cell: &CellName,
        instance: &StoreInstance,
    ) -> bool {
        if desired.closed_sites().contains(cell) {
            return self.has_members(cell);
        }
        let view = self.state.view().unwrap_or_default();
        let mut nodes = view.nodes.values().chain(view.departed.values());
        let named_home = declaration(desired, instance)
            .filter(|spec| !spec.is_elected())
            .and_then(|spec| spec.node);
        named_home.is_some_and(|home| !self.state.is_gone(home))
            || desired.homes().holders().any(|(held, _)| held == instance)
            || nodes.any(|node| {
                instance.is_used_by(&node.about.labels)
                    && node.runs.components.contains_key(&instance.store)
            })
    }

    /// Whether the site `cell` has a machine that is not revoked.
    pub(super) fn has_members(&self, cell: &CellName) -> bool {
        let roster = self.state.mesh().map(|mesh| mesh.roster());
        roster.is_none_or(|roster| roster.members_of(cell).next().is_some())
    }
}

/// Checks that `request` may delete the office's copy of `instance`, which is from the `site` with the id `cell`.
fn check_dropping(
    site: CopiedSite,
    cell: &CellName,
    instance: &StoreInstance,
    request: &DeleteStore,
) -> Result<()> {
    let allowed = if request.copies { site.may_drop_spare_copy() } else { site.may_drop_copy() };
    if let Err(why) = allowed {
        bail!("the copy of {instance} was not deleted: {why}: {}", why.remedy(cell));
    }
    Ok(())
}

/// Whether an app declares `store` as an embedded store, with or without a home.
pub(super) fn is_embedded(desired: &DesiredState, store: &ComponentId) -> bool {
    matches!(desired.target(store), Ok(Target::Provider(spec)) if spec.kind.is_stateful())
}

/// Whether an app declares `store` with replicas.
pub(super) fn is_replicated(desired: &DesiredState, store: &ComponentId) -> bool {
    matches!(desired.target(store), Ok(Target::Provider(spec)) if spec.replication.is_some())
}

/// The refusal to assign the home of a replicated store.
pub(super) fn has_no_home(store: &ComponentId) -> String {
    format!(
        "`{store}` has replicas instead of a home: to move them, change its `on` or the labels of a node; to continue \
         without a quorum: wattle store take-over {store}"
    )
}

/// Whether the record of a move can keep the date of its app's version, which all members must be able to read.
pub fn keeps_date(mesh: &Mesh) -> bool {
    mesh.behind(wire::RELEASE_0_3, WallClock::default().now()).is_empty()
}

/// The reason why a node can't take part in moving or copying a store. It follows the node's name.
#[derive(Debug, thiserror::Error)]
pub enum NodeUnfit {
    /// This node does not know it.
    #[error("is not known here")]
    Unknown,
    /// It has this status, and can't be reached.
    #[error("can't be reached now ({})", .0.name())]
    Unreachable(NodeStatus),
    /// It has only just connected.
    #[error("has not reported its version yet: try again")]
    VersionUnknown,
    /// Its version has no transfers of stores.
    #[error("runs Wattle 0.1, which neither moves nor copies stores: update it first")]
    TooOld,
    /// Its version moves only key-value stores.
    #[error(
        "runs a version before Wattle 0.3, which moves neither SQL databases nor blobs: update it first"
    )]
    MovesNoFiles,
}

/// Checks that a node can take part in moving or copying a store.
pub(crate) fn check_takes_part(node: Option<&NodeView>) -> Result<(), NodeUnfit> {
    match node {
        None => Err(NodeUnfit::Unknown),
        Some(node) if !node.is_self && !node.is_reachable() => {
            Err(NodeUnfit::Unreachable(node.status))
        }
        Some(node) if !node.has_known_version() => Err(NodeUnfit::VersionUnknown),
        Some(node) if !node.is_self && node.reads <= wire::VERSION => Err(NodeUnfit::TooOld),
        Some(_) => Ok(()),
    }
}

/// Checks that a node can take part in moving a store, which `has_files` if it holds SQL databases or blobs.
pub fn check_moves(mesh: &Mesh, node: Option<&NodeView>, has_files: bool) -> Result<(), NodeUnfit> {
    // Every member of such a mesh is new enough, even one that has not reported its version yet.
    let is_new = mesh.needs() >= wire::RELEASE_0_3
        || node.is_some_and(|node| node.is_self || node.reads >= wire::RELEASE_0_3);
    match check_takes_part(node) {
        Ok(()) | Err(NodeUnfit::TooOld | NodeUnfit::VersionUnknown) if is_new => Ok(()),
        Ok(()) if has_files => Err(NodeUnfit::MovesNoFiles),
        outcome => outcome,
    }
}
