//! The beginning and the end of a replica: creating a store, adopting an unreplicated one, retiring, and starting over.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use futures::future::join_all;
use wattle_mesh_core::merge::{Head, Layout, Stage, Summary, Vector};
use wattle_node_providers::each_side::MergingStore;
use wattle_node_storage::state::{Handoff, MergeStep, StoreGate};

use super::plan::Plan;
use super::protocol::{Holding, Request, Response};
use super::replica::LocalReplica;

/// The time after its start in which a node may not have heard of the other members yet, and so creates no store.
const SETTLE_TIME: Duration = Duration::from_secs(2);

/// Maximum wait for the uploads to a store that becomes replicated, before it is tried again.
const UPLOAD_PATIENCE: Duration = Duration::from_secs(10);

/// Maximum number of links that are tried for a sound replica.
const MAX_ASKED: usize = 4;

/// A step of this node into or out of the replicas of a store.
#[derive(Debug, Clone, Copy)]
pub(super) enum MemberChange {
    Created,
    Adopted,
    Chosen,
    Copied,
    Reselected,
    Incomplete,
    NoLongerChosen,
    Surplus,
    Unselected,
}

/// Changes the stage of a replica.
pub async fn enter(store: &MergingStore, stage: Stage) -> Result<()> {
    let enter = move |replica: &mut MergeStep<'_>| {
        let site = replica.head().site.clone();
        replica.enter(stage, site);
        Ok(())
    };
    store.write(0, enter).await
}

impl LocalReplica {
    /// The data that this node has.
    pub(super) async fn holding(&self) -> Result<Holding> {
        Ok(match self.store.tables().head()?.map(|head| head.stage) {
            Some(Stage::Ready) => Holding::Replica,
            Some(Stage::Adopting | Stage::Incomplete) => Holding::Unmerged,
            None if self.may_adopt(&self.plan()) && self.has_unreplicated_data().await? => {
                Holding::Unmerged
            }
            Some(Stage::Copying | Stage::Erasing) | None => Holding::Nothing,
        })
    }

    /// Takes the next step of a replica that is not ready. Returns false if it has to wait for other nodes.
    pub(super) async fn prepare(
        &self,
        head: Option<&Head>,
        plan: &Plan,
        layout: &Layout,
    ) -> Result<bool> {
        // The view forgets what a node has announced when it stops, or when this one restarts.
        let tables = self.store.tables();
        if !plan.holders.is_empty() && tables.holders()? != plan.holders {
            tables.set_holders(&plan.holders).await?;
        }
        match head.map(|head| head.stage) {
            Some(Stage::Ready) => {}
            Some(Stage::Erasing) => {
                // A replica that is copied again keeps the blobs that it has.
                if let Some(blobs) = self.blobs.as_ref().filter(|_| !layout.is_chosen) {
                    blobs.erase_bytes().await?;
                }
                self.store.erase(false).await?;
            }
            Some(Stage::Adopting) => {
                self.adopt().await?;
                self.log_change(MemberChange::Adopted);
            }
            Some(Stage::Incomplete) if self.sound_peer(layout).await.is_some() => {
                enter(&self.store, Stage::Erasing).await?;
                self.log_change(MemberChange::Incomplete);
            }
            // The loss was accepted, and what is left is all that there is.
            Some(Stage::Incomplete) if self.is_alone(plan, layout, Holding::Unmerged).await => {
                self.store.erase(true).await?;
                self.begin(Stage::Adopting).await?;
            }
            None if self.has_unreplicated_data().await? => {
                let store = &self.instance.store;
                if !self.may_adopt(plan) || self.sound_peer(layout).await.is_some() {
                    bail!(
                        "this node has data of `{store}` from before it was replicated, which is not merged since it may \
                         be outdated: delete it with `wattle store rm {store} --copies`"
                    );
                }
                if !self.is_alone(plan, layout, Holding::Unmerged).await {
                    return Ok(false);
                }
                self.begin(Stage::Adopting).await?;
            }
            None if layout.is_chosen => {
                // Whatever a move has left here is outdated.
                let name = self.instance.store.to_string();
                if self.keyvalue.handoff(&name)?.is_some() {
                    self.keyvalue.clear(&name).await?;
                    self.keyvalue.forget(&name).await?;
                }
                self.begin(Stage::Copying).await?;
                self.log_change(MemberChange::Chosen);
            }
            Some(Stage::Copying) if !layout.is_chosen => {
                enter(&self.store, Stage::Erasing).await?;
                self.log_change(MemberChange::NoLongerChosen);
            }
            Some(Stage::Copying)
                if layout.is_first && self.is_alone(plan, layout, Holding::Nothing).await =>
            {
                self.begin(Stage::Ready).await?;
                self.log_change(MemberChange::Created);
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    pub(super) fn log_change(&self, change: MemberChange) {
        let (step, why) = match change {
            MemberChange::Created => ("has created", "no other node has its data"),
            MemberChange::Adopted => ("has joined", "it already had the store's data"),
            MemberChange::Chosen => ("is joining", "it is chosen for a declared replica"),
            MemberChange::Copied => ("has joined", "its replica is complete"),
            MemberChange::Reselected => ("has joined", "`on` selects it again"),
            MemberChange::Incomplete => ("is leaving", "it has lost keys, and needs a new copy"),
            MemberChange::NoLongerChosen => ("is leaving", "other nodes are chosen instead"),
            MemberChange::Surplus => ("is leaving", "it is surplus, and has passed on its writes"),
            MemberChange::Unselected => ("is leaving", "`on` no longer selects it"),
        };
        let name = self.state.node_name(self.state.id());
        tracing::info!("{name} {step} {}: {why}", self.instance);
    }

    /// The summary of a linked replica that serves, and has no known damage.
    pub(super) async fn sound_peer(&self, layout: &Layout) -> Option<Summary> {
        let links = layout.links.difference(&layout.barred);
        for node in layout.upstream.iter().chain(links).take(MAX_ASKED) {
            match self.greet(*node).await {
                Ok(theirs) if theirs.serves => return Some(theirs),
                _ => {}
            }
        }
        None
    }

    /// Begins to delete the replica, unless it has a write that is not in `elsewhere`. Returns whether it has begun.
    pub(super) async fn abandon(&self, elsewhere: Vector) -> Result<bool> {
        let abandon = move |replica: &mut MergeStep<'_>| {
            let Head { vector, site, is_merging, .. } = replica.head().clone();
            let is_safe = elsewhere.includes(&vector) && !is_merging;
            if is_safe {
                replica.enter(Stage::Erasing, site);
            }
            Ok(is_safe)
        };
        self.store.write(0, abandon).await
    }

    /// Records the incarnation in data that came from Wattle 0.3.
    pub(super) async fn identify(&self) -> Result<()> {
        let incarnation = self.incarnation;
        let identify = move |replica: &mut MergeStep<'_>| {
            replica.identify(incarnation);
            Ok(())
        };
        self.store.write(0, identify).await
    }

    async fn begin(&self, stage: Stage) -> Result<()> {
        let site = self.instance.site.clone();
        let incarnation = self.incarnation;
        let begin = move |replica: &mut MergeStep<'_>| {
            if stage == Stage::Ready {
                replica.identify(incarnation);
            }
            replica.enter(stage, site);
            Ok(())
        };
        self.store.write(0, begin).await
    }

    /// Makes the values and objects of the unreplicated store writes of this replica.
    async fn adopt(&self) -> Result<()> {
        self.keyvalue.admit(&self.instance.store.to_string()).await?;
        // A merge that was interrupted comes first. This also waits for the last unreplicated writes.
        self.store.merge().await?;
        if let Some(blobs) = &self.blobs {
            let gate = StoreGate::of(&self.folder);
            drop(
                gate.seal(UPLOAD_PATIENCE)
                    .await
                    .context("waiting for uploads to the unreplicated store")?,
            );
            blobs.adopt().await?;
        }
        self.store.tables().adopt(self.store.writer()).await?;
        self.begin(Stage::Ready).await
    }

    /// Whether unreplicated data on this node would be the store's.
    fn may_adopt(&self, plan: &Plan) -> bool {
        plan.former_homes.is_empty() || plan.former_homes.contains(&self.state.id())
    }

    async fn has_unreplicated_data(&self) -> Result<bool> {
        let name = self.instance.store.to_string();
        match self.keyvalue.handoff(&name)? {
            None => {}
            Some(Handoff::Received { .. }) if self.may_adopt(&self.plan()) => {}
            Some(Handoff::Switched { to }) => bail!("its data was switched to `{to}`"),
            Some(handoff) => {
                ensure!(
                    !matches!(handoff, Handoff::Moved { record: Some(_), .. }),
                    "it is being moved"
                );
                return Ok(false);
            }
        }

        // Missing files must not pass for an empty store.
        self.state.holds().verify_files(&self.instance.store)?;
        let has_blobs = match &self.blobs {
            Some(blobs) => !blobs.unreplicated().await?.is_empty(),
            None => false,
        };
        Ok(has_blobs || self.keyvalue.has_values(&name).await?)
    }

    /// Whether no other node is known to have a replica, or unmerged data while this one has only `own`.
    async fn is_alone(&self, plan: &Plan, layout: &Layout, own: Holding) -> bool {
        let Some(mesh) = self.state.mesh() else { return false };
        if layout.has_holder
            || plan.has_holder_across_gap
            || (self.state.uptime() < SETTLE_TIME && !self.state.is_only_member())
        {
            return false;
        }
        let Ok(holders) = self.store.tables().holders() else { return false };
        let mut witnesses: BTreeSet<_> =
            holders.into_iter().map(|node| mesh.present(node)).collect();
        witnesses.retain(|node| !mesh.rights().is_revoked(*node));
        witnesses.extend(&plan.witnesses);
        let asked: Vec<_> =
            witnesses.into_iter().map(|node| self.ask(node, &Request::Holding)).collect();
        join_all(asked).await.into_iter().all(|response| {
            matches!(response, Ok((Response::Holding(theirs), _)) if theirs == Holding::Nothing || theirs == own)
        })
    }
}
