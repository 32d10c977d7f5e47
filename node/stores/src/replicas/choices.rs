//! Executes an operator's choice of the data with which a store continues.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};
use wattle_contracts::id::ComponentId;
use wattle_contracts::record::{StoreEventKind, StoreInstance};
use wattle_mesh_core::consensus::Choice;
use wattle_mesh_core::stores::declaration;
use wattle_mesh_net::WallClock;

use super::ReplicaHost;
use super::group::{Command, Group, Source, name_of};

/// Interval between two checks that the new lineage has begun.
const CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// Timeout for that, once its data is in place.
const BEGIN_TIMEOUT: Duration = Duration::from_secs(60);

/// A node has room for one site's replica of a store, besides any tiebreakers.
const HAS_OTHER_SITE: &str = "this node has another site's replica of the store, so nothing was changed: give it its \
     former labels back, add another node with the labels of the store and its site, and repeat the command";

impl ReplicaHost {
    /// Makes this node's replica of `instance` the only voter of a new lineage.
    pub(crate) async fn take_over(self: &Arc<Self>, instance: &StoreInstance) -> Result<()> {
        let group = self.group(instance);
        let group = group.with_context(|| format!("this node has no replica of {instance}"))?;
        let desired = self.refresher.fresh_desired_state();
        let outgrown = group.with(|shared| shared.status.clone());
        let outgrown =
            outgrown.filter(|own| self.with_facts(&desired, instance, |it| it.outgrows(own)));
        let Some(own) = outgrown else { return self.begin_lineage(&group, Source::Replica).await };

        // Checked first, because the tiebreaker must not end unless a replica can take its place.
        let other = self.groups().by_storage.get(&instance.store).cloned();
        let is_taken =
            other.is_some_and(|it| it.instance != *instance && it.with(|shared| shared.owns_data));
        ensure!(!is_taken, HAS_OTHER_SITE);

        let until = Instant::now() + BEGIN_TIMEOUT;
        while !self.end_replica(instance).await? {
            ensure!(Instant::now() < until, "this node is still setting its data aside: try again");
            sleep(CHECK_INTERVAL).await;
        }
        let kept =
            self.asides.all().into_iter().filter(|(_, it)| it.aside.lineage == Some(own.lineage));
        let (name, _) = kept.max_by_key(|(_, it)| it.aside.last).with_context(|| {
            format!(
                "the tiebreaker had no data; to start empty: {} --to NODE",
                instance.take_over_command()
            )
        })?;
        self.resume(instance, &name).await
    }

    /// Founds `instance` on this node in place of any group that it has, with this node's unreplicated data or empty.
    pub(crate) async fn found_anew(self: &Arc<Self>, instance: &StoreInstance) -> Result<()> {
        self.tables.admit(&instance.store.to_string()).await?;
        let group = self.eligible_group(instance).await?;
        self.begin_lineage(&group, Source::Unreplicated).await
    }

    /// Continues `instance` with the data that this node has set aside as `name`. Its replica is set aside instead.
    pub(crate) async fn resume(
        self: &Arc<Self>,
        instance: &StoreInstance,
        name: &ComponentId,
    ) -> Result<()> {
        let desired = self.refresher.fresh_desired_state();
        let copy = self.asides.all().remove(name).filter(|copy| copy.instance == *instance);
        let mut copy = copy.with_context(|| format!("`{name}` is no copy of {instance}"))?;
        ensure!(
            desired.target(name).is_err(),
            "an app declares `{name}`: take it out of the app first"
        );
        let group = self.eligible_group(instance).await?;
        ensure!(copy.contract == group.name.contract, "`{name}` has data of another contract");

        // The replica's values are copied as well, unlike its files.
        let values = self.tables.size(&group.name.storage.to_string()).await.unwrap_or_default();
        let needed = self.size_of(name).await.unwrap_or(0).max(values.bytes);
        ensure!(
            self.logs.room().is_none_or(|room| room > needed),
            "this needs {needed} bytes of free space on the node, so nothing was changed"
        );

        // An app may have changed it, so it replaces no other copy of its history.
        if copy.was_declared {
            copy.aside.lineage = None;
        }
        self.begin_lineage(&group, Source::Kept(name.clone(), Box::new(copy.aside))).await
    }

    /// Lets a store's only replica continue with data that its log does not continue. Returns its store, if it had such data.
    pub(crate) async fn accept_files(
        &self,
        storage: &ComponentId,
    ) -> Result<Option<StoreInstance>> {
        let Some(group) = self.groups().by_storage.get(storage).cloned() else { return Ok(None) };
        if self.continues_without_log(&group)? {
            self.begin_lineage(&group, Source::Files).await?;
        } else {
            let Some(mismatch) = self.stamp_mismatch(&group).await? else { return Ok(None) };
            self.begin_lineage(&group, Source::Files).await.context(mismatch)?;
        }
        Ok(Some(group.instance.clone()))
    }

    /// This node's replica of `instance`, which is created if the node has the labels for one.
    async fn eligible_group(self: &Arc<Self>, instance: &StoreInstance) -> Result<Arc<Group>> {
        if let Some(group) = self.group(instance).filter(|it| it.with(|it| it.owns_data)) {
            return Ok(group);
        }
        let desired = self.refresher.fresh_desired_state();
        let spec = declaration(&desired, instance).context("the store is not declared")?;
        let role = self.with_facts(&desired, instance, |facts| facts.own_role());
        let role = role.with_context(|| format!("this node lacks the labels of {instance}"))?;
        let name = name_of(instance, spec.kind.contract(), role.is_tiebreaker())
            .context("its name is too long")?;
        self.group_for(name).await.context(HAS_OTHER_SITE)
    }

    /// Begins a lineage, and returns once that is on disk and recorded.
    async fn begin_lineage(&self, group: &Group, source: Source) -> Result<()> {
        let instance = &group.instance;
        let desired = self.refresher.fresh_desired_state();
        ensure!(
            !self.is_deleted(instance),
            "this node's data of {instance} is that of a deleted store, and is being set aside"
        );
        let floor = self.epochs().of(instance, desired.deletions()).floor();
        let choice = Choice { wall: WallClock::default().now(), floor };
        let (done, outcome) = oneshot::channel();
        group.with(|shared| shared.resume_error = None);
        group.send(Command::Begin(source, choice, done)).await;
        let lineage = outcome.await.context("the replica is restarting: try again")??;

        let mut until = Instant::now() + BEGIN_TIMEOUT;
        while group.with(|shared| shared.led_lineage) != Some(lineage) {
            sleep(CHECK_INTERVAL).await;
            if let Some(why) = group.with(|shared| shared.resume_error.take()) {
                bail!(
                    "the copy can't be put in place: {why}; all data is kept, see: wattle store ls"
                );
            }
            let status = group.with(|shared| shared.status.clone());
            let problem = status.as_ref().and_then(|status| status.problem.clone());
            if group.with(|shared| shared.chosen) != Some(lineage) {
                let why = problem.unwrap_or_else(|| "its replica was interrupted".into());
                bail!("{instance} has not continued on this node: {why}; repeat the command");
            }
            let is_resuming = group.with(|shared| shared.resumed.is_some());
            if is_resuming && problem.is_none() {
                until = Instant::now() + BEGIN_TIMEOUT;
            }
            if Instant::now() >= until || group.stop.is_cancelled() {
                let why = problem.unwrap_or_else(|| "see the node's log".into());
                bail!("{instance} has not continued on this node yet, and may still do so: {why}");
            }
        }
        let recorded = self.record(instance, StoreEventKind::Begun(lineage)).await;
        recorded.context("the store continues, but its record is not written yet")
    }
}
