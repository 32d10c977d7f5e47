//! Operators' changes to the homes of elected stores, and the list of those homes.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use tokio::time::{Instant, sleep};
use wattle_contracts::id::{ComponentId, LocalName, NodeId};
use wattle_contracts::record::{
    HomeClaims, HomeRole, ProviderSpec, RecordKey, ReplicationMode, StoreInstance,
};
use wattle_mesh_core::desired_state::{DesiredState, Target};
use wattle_mesh_core::homes::{ElectedStore, HomeState, HomeWait};
use wattle_mesh_core::stores::declaration;
use wattle_mesh_net::NodeView;
use wattle_node_api::{AssignStore, DeclaredStore};
use wattle_node_storage::state::Handoff;

use super::StoreAdmin;
use super::requests::{has_no_home, is_replicated};

/// Maximum wait for the record of a home that has just resigned, and the interval of the checks.
const RESIGN_TIMEOUT: Duration = Duration::from_secs(10);
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

impl StoreAdmin {
    /// The providers of all apps, as they are declared for all sites.
    pub(super) fn declared_providers(&self) -> Vec<(ComponentId, ProviderSpec)> {
        let desired = self.refresher.fresh_desired_state();
        let records = self.state.mesh().map(|mesh| mesh.records()).unwrap_or_default();
        let apps =
            desired.apps().filter_map(|app| records.get(&RecordKey::App(app.name.clone()))?.app());
        let mut all = Vec::new();
        for app in apps {
            let id = |name: &LocalName| ComponentId::new(app.name.clone(), name.clone());
            // Some sites may still run the previous version.
            let previous = app.update.iter().flat_map(|update| &update.previous.providers);
            let previous = previous.filter(|(name, _)| {
                !app.providers.contains_key(*name) && desired.target(&id(name)).is_ok()
            });
            all.extend(
                app.providers.iter().chain(previous).map(|(name, spec)| (id(name), spec.clone())),
            );
        }
        all
    }

    /// The homes of the elected `store` at every site that this node knows.
    pub(super) fn elected_homes(
        &self,
        store: &ComponentId,
        spec: &ProviderSpec,
    ) -> Vec<DeclaredStore> {
        let desired = self.state.desired();
        let mut holders: BTreeMap<&StoreInstance, Vec<NodeId>> = BTreeMap::new();
        for (instance, node) in desired.homes().holders().filter(|(one, _)| one.store == *store) {
            holders.entry(instance).or_default().push(node);
        }
        let mut states = desired.homes().states(store, spec);
        if states.is_empty() {
            let instance = StoreInstance { store: store.clone(), site: None };
            states.insert(instance, HomeState::Waiting(HomeWait::NoNode));
        }
        let describe = |(instance, state): (StoreInstance, HomeState)| DeclaredStore {
            homes: holders.get(&instance).cloned().unwrap_or_default(),
            problem: state.problem(&instance),
            per: spec.per.clone(),
            identity: self.providers.replicas().identity(&instance),
            instance,
            replication: None,
        };
        states.into_iter().map(describe).collect()
    }

    /// Takes this node's part in making `request.to` the home of `store` at one site: as that node, or as a former home.
    pub(super) async fn assign_store(
        &self,
        store: &ComponentId,
        request: AssignStore,
    ) -> Result<()> {
        let (instance, me) =
            (StoreInstance { store: store.clone(), site: request.site }, self.state.id());
        let name = store.to_string();
        ensure!(!self.keyvalue.is_leaving(&name), "`{store}` is being moved or copied");
        let view = self.state.view()?;
        let has_replica = |node: &NodeView| {
            node.runs.components.contains_key(store)
                && instance.is_used_by(&node.about.labels)
                && self.state.may_hold(node.id, &instance)
        };
        ensure!(
            !is_replicated(&self.state.desired(), store) || !view.nodes.values().any(has_replica),
            has_no_home(store)
        );
        if request.to != me {
            let resigned = HomeRole::Gave { to: request.to, attempt: None };
            return self
                .change_claims(|claims| {
                    let role =
                        claims.roles.get_mut(&instance).filter(|role| **role == HomeRole::Home);
                    role.into_iter().for_each(|role| *role = resigned);
                })
                .await;
        }
        let desired = self.refresher.fresh_desired_state();
        let elected = desired.elected_store(store).filter(|one| one.instance == instance);
        let elected = elected.with_context(|| {
            format!("it does not use {instance}: name its present site with --cell or --site")
        })?;
        let is_home = desired.homes().role(me, &instance) == Some(HomeRole::Home);
        ensure!(
            is_home || self.state.carries(&elected.on),
            "this node lacks the labels {:#}",
            elected.on
        );
        if !is_home && !self.has_data(store).await? {
            self.check_no_copy(elected).await?;
        }
        match self.keyvalue.handoff(&name)? {
            Some(Handoff::Moved { to, record: Some(_), .. }) if !self.state.is_gone(to) => {
                bail!("`{store}` is moving to node {}", to.short())
            }
            Some(Handoff::Receiving { .. } | Handoff::Discarding { .. }) => {
                bail!("`{store}` is being moved to this node")
            }
            _ if request.is_dry_run => return Ok(()),
            _ => {}
        }
        self.wait_for_resignations(&instance).await?;
        // The new group must outrank what is left of the old one, such as its tiebreaker.
        let mode = declaration(&desired, &instance).and_then(ProviderSpec::replication_mode);
        if mode == Some(ReplicationMode::Majority) {
            self.providers.replicas().found_anew(&instance).await?;
        }
        self.change_claims(|claims| {
            claims.roles.retain(|one, role| one.store != *store || *role != HomeRole::Home);
            claims.roles.insert(instance.clone(), HomeRole::Home);
        })
        .await?;
        tracing::warn!("an operator has made this node the home of {instance}");
        Ok(())
    }

    /// Checks that no copy of a store is left, before it starts empty.
    async fn check_no_copy(&self, store: &ElectedStore) -> Result<()> {
        let ElectedStore { instance, state, .. } = store;
        if matches!(state, HomeState::Waiting(wait) if wait.may_have_copy()) {
            bail!("nothing was changed: {}", state.problem(instance).unwrap_or_default());
        }
        let set = self.replica_set(instance).await;
        ensure!(
            set.is_none_or(|set| !set.has_whole_replica()),
            "a replica has the data of {instance}, so nothing was changed; to continue with it: {}",
            instance.take_over_command()
        );
        Ok(())
    }

    /// Ends this node's claim to `store`, whose data it has deleted.
    pub(super) async fn release_claim(&self, store: &ComponentId) -> Result<()> {
        if self.state.desired().homes().held_by(self.state.id(), store).is_none() {
            return Ok(());
        }
        self.change_claims(|claims| {
            claims.roles.retain(|one, role| one.store != *store || *role != HomeRole::Home);
        })
        .await
    }

    /// The declared instance of `store` whose home this node is, also if that is another site's.
    pub(super) fn held<'d>(
        &self,
        desired: &'d DesiredState,
        store: &ComponentId,
    ) -> Option<&'d StoreInstance> {
        let Ok(Target::Provider(spec)) = desired.target(store) else { return None };
        let is_elected = spec.per.is_some() || desired.elected_store(store).is_some();
        let is_declared =
            |one: &&StoreInstance| one.site.as_ref().map(|site| &site.label) == spec.per.as_ref();
        let held = desired.homes().held_by(self.state.id(), store);
        held.filter(|one| spec.kind.is_stateful() && is_elected && is_declared(one))
    }

    /// The home of the data that this node has or had of `store`.
    pub(super) fn home_of(&self, desired: &DesiredState, store: &ComponentId) -> Option<NodeId> {
        self.held(desired, store)
            .map(|_| self.state.id())
            .or_else(|| wattle_node_base::store_homes::home_in(desired, store))
    }

    async fn wait_for_resignations(&self, instance: &StoreInstance) -> Result<()> {
        let until = Instant::now() + RESIGN_TIMEOUT;
        loop {
            let desired = self.refresher.fresh_desired_state();
            let other = desired
                .homes()
                .holders()
                .find(|(one, node)| *one == instance && *node != self.state.id());
            let Some((_, other)) = other else { return Ok(()) };
            ensure!(
                Instant::now() < until,
                "node {} still is a home of {instance}; try again",
                other.short()
            );
            sleep(CHECK_INTERVAL).await;
        }
    }

    async fn change_claims(&self, change: impl FnOnce(&mut HomeClaims)) -> Result<()> {
        let mut election = self.election.lock().await;
        let desired = self.refresher.fresh_desired_state();
        ensure!(
            !election.is_writing(desired.homes()),
            "this node can't write its records; see its log"
        );
        let first = || HomeClaims { labels: desired.labels().clone(), ..HomeClaims::default() };
        let mut claims = desired.homes().claims(self.state.id()).cloned().unwrap_or_else(first);
        change(&mut claims);
        self.write_claims(&desired, &claims).await
    }
}
