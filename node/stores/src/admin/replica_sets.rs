//! Queries the replicas of stores, for operators.

mod advice;
mod judge;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use futures::{StreamExt as _, stream};
use tokio::time::{Instant, sleep, timeout};
use wattle_contracts::call::CallError;
use wattle_contracts::consensus::{MemberStatus, ReplicaStatus};
use wattle_contracts::id::{CellName, ComponentId, NodeId};
use wattle_contracts::record::{ProviderSpec, ReplicationMode, StoreInstance, StoreSite};
use wattle_mesh_core::consensus::KnownNode;
use wattle_mesh_core::homes::{HomeState, HomeWait};
use wattle_mesh_core::routing::carries;
use wattle_mesh_core::stores::{Candidates, LISTEN_TIME, earlier_declarations};
use wattle_mesh_net::{NodeStatus, NodeView, View};
use wattle_node_api::{
    DeclaredStore, HOME_IS_GONE, NODE_IS_REVOKED, REPLICAS_ARE_UNKNOWN, ReplicaRole, ReplicaSet,
    StoresQuery,
};

use self::judge::Judge;
use super::StoreAdmin;

/// Timeout for a replica's report.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

/// Maximum wait for replicas that have a majority to elect a leader, and the interval of the queries.
const ELECTION_TIME: Duration = Duration::from_secs(3);
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Maximum number of nodes that are asked about one store, and of stores that are queried at once.
pub(super) const MAX_ASKED: usize = 64;

/// The reports of the nodes that have responded; `None` from one that has no replica.
pub(super) type Reports<T> = BTreeMap<NodeId, Option<T>>;

/// A replicated store at one site, with the known nodes that have a replica or could have one.
pub(super) struct Group<'a> {
    instance: StoreInstance,
    spec: &'a ProviderSpec,
    nodes: Vec<&'a NodeView>,
    /// Those that an air gap separates from all its replicas. They get none, even during a port call.
    beyond_gap: BTreeSet<NodeId>,
}

impl Group<'_> {
    fn announcers(&self) -> impl Iterator<Item = &NodeView> {
        let nodes =
            self.nodes.iter().copied().filter(|n| self.instance.is_used_by(&n.about.labels));
        nodes.filter(|node| node.runs.components.contains_key(&self.instance.store))
    }

    fn nodes_beyond_gap(&self, view: &View) -> BTreeSet<NodeId> {
        let sides: BTreeSet<bool> =
            self.announcers().map(|node| view.is_across_gap(node)).collect();
        let is_beyond =
            |node: &&&NodeView| !sides.is_empty() && !sides.contains(&view.is_across_gap(node));
        self.nodes.iter().filter(is_beyond).map(|node| node.id).collect()
    }

    /// Its nodes, and these `others`.
    fn candidates<'c>(&'c self, others: &[&'c NodeView]) -> Candidates<'c> {
        let known = |node: &'c NodeView| KnownNode {
            id: node.id,
            labels: &node.about.labels,
            is_alive: node.status == NodeStatus::Alive && !self.beyond_gap.contains(&node.id),
        };
        let nodes: &[&'c NodeView] = &self.nodes;
        let nodes = nodes.iter().chain(others).copied().map(known);
        Candidates::new(&self.instance, self.spec, nodes.collect())
    }
}

impl StoreAdmin {
    /// Waits if this node has just started, since it then takes all others for unreachable.
    pub(super) async fn until_nodes_are_heard(&self) {
        sleep(LISTEN_TIME.saturating_sub(self.state.uptime())).await;
    }

    /// The declared stores that `query` selects, of those that are elected or replicated.
    pub async fn declared_stores(&self, query: &StoresQuery) -> Vec<DeclaredStore> {
        let is_wanted = |StoreInstance { store, site }: &StoreInstance| {
            let named = query.site.as_ref().and_then(|site| site.split_once('='));
            query.app.as_ref().is_none_or(|app| store.app == *app)
                && query.store.as_ref().is_none_or(|wanted| store == wanted)
                && named
                    .zip(site.as_ref())
                    .is_none_or(|((label, value), site)| site.label != label || site.value == value)
        };
        let declared = self.declared_providers();
        let desired = self.state.published();
        let closed = desired.closed_sites();
        let named = query.site.as_ref().and_then(|site| site.split_once('='));
        let named =
            named.map(|(label, value)| StoreSite { label: label.into(), value: value.into() });
        // The stores of a closed site matter only to those who ask for it, and only while it hands them over.
        let is_closing = |id: CellName| closed.contains(&id) && self.has_members(&id);
        let shows_closed = named.as_ref().is_some_and(|site| {
            site.label == CellName::LABEL && site.value.parse().is_ok_and(is_closing)
        });
        let is_wanted = |one: &StoreInstance| is_wanted(one) && (shows_closed || !closed.owns(one));
        let view = self.state.view().unwrap_or_default();
        let view = if shows_closed { view } else { view.without_closed_sites(closed) };

        let (mut all, mut groups) = (Vec::new(), Vec::new());
        for (store, spec) in &declared {
            let first = all.len();
            if spec.replication.is_none() && spec.is_elected() {
                all.extend(self.elected_homes(store, spec));
            } else if spec.replication.is_none()
                && spec.kind.is_stateful()
                && query.all == Some(true)
            {
                all.push(self.named_home(store, spec));
            }
            if query.replicas == Some(false) || !spec.kind.is_stateful() {
                continue;
            }
            // A store that has lost its `replicas` is replicated until only its home has it.
            let homes = all.iter().skip(first).flat_map(|one: &DeclaredStore| &one.homes);
            let homes: BTreeSet<NodeId> = homes.copied().chain(spec.node).collect();
            let is_extra = |node: &NodeView| {
                !homes.contains(&node.id) && node.runs.components.contains_key(store)
            };
            if spec.replication.is_some() || view.alive().any(is_extra) {
                groups.extend(self.groups(store, spec, view.nodes.values(), named.as_ref()));
            }
        }
        all.retain(|one| is_wanted(&one.instance));
        groups.retain(|group| {
            is_wanted(&group.instance)
                && query.node.is_none_or(|id| group.nodes.iter().any(|node| node.id == id))
        });
        // Replicas across an air gap are neither missing nor behind: bundles bring their changes.
        for group in &mut groups {
            let merges = group.spec.replication_mode() == Some(ReplicationMode::EachSide);
            if merges && !group.nodes.iter().all(|node| view.is_offline(node)) {
                group.nodes.retain(|node| !view.is_offline(node));
            }
            group.beyond_gap = group.nodes_beyond_gap(&view);
        }
        let described: Vec<_> = groups.iter().map(|group| self.describe(group)).collect();
        let described: Vec<_> = stream::iter(described).buffered(MAX_ASKED).collect().await;
        for (group, mut one) in groups.iter().zip(described) {
            if group.spec.replication.is_none() {
                let Some(set) = one.replication.as_mut().filter(|set| set.quorum) else { continue };
                (set.settled, set.complete) = (false, false);
                one.problem =
                    Some(format!("{} serves, and is returning to its home", one.instance));
                all.retain(|other| other.instance != one.instance);
            }
            all.push(one);
        }
        for one in all.iter_mut().filter(|one| closed.owns(&one.instance)) {
            one.problem = None;
        }
        all
    }

    /// The replicated store `instance`, if it is declared.
    pub(super) async fn replica_set(&self, instance: &StoreInstance) -> Option<ReplicaSet> {
        let site = instance.site.as_ref().map(ToString::to_string);
        let query = StoresQuery { store: Some(instance.store.clone()), site, ..Default::default() };
        let all = self.declared_stores(&query).await;
        all.into_iter().find(|one| one.instance == *instance)?.replication
    }

    /// A store whose declaration names its home.
    fn named_home(&self, store: &ComponentId, spec: &ProviderSpec) -> DeclaredStore {
        let instance = StoreInstance { store: store.clone(), site: None };
        let home = spec.node.zip(self.state.mesh()).map(|(home, mesh)| mesh.present(home));
        let is_gone = home.is_some_and(|home| self.state.is_gone(home));
        DeclaredStore {
            per: None,
            homes: home.filter(|_| !is_gone).into_iter().collect(),
            problem: is_gone.then(|| format!("{instance}: {HOME_IS_GONE}")),
            replication: None,
            identity: self.providers.replicas().identity(&instance),
            instance,
        }
    }

    /// The groups of `store` at each site of which this node knows a node or a replica, and at the `named` one if the store
    /// has ever had a home there.
    fn groups<'a>(
        &self,
        store: &ComponentId,
        spec: &'a ProviderSpec,
        nodes: impl Iterator<Item = &'a NodeView>,
        named: Option<&StoreSite>,
    ) -> Vec<Group<'a>> {
        let per = spec.per.as_deref();
        let shared = per.is_none().then(|| StoreInstance { store: store.clone(), site: None });
        let local = self.providers.replicas().statuses().into_iter().map(|one| one.instance);
        let local = local
            .filter(|one| one.store == *store && one.site.as_ref().map(|site| &*site.label) == per);
        let named = named.filter(|site| Some(&*site.label) == per);
        let named =
            named.map(|site| StoreInstance { store: store.clone(), site: Some(site.clone()) });
        let named = named.filter(|instance| {
            let state = self.state.published().homes().state(instance, &spec.on);
            !matches!(state, HomeState::Waiting(wait) if wait.is_open())
        });
        let mut sites: BTreeMap<_, Vec<&NodeView>> =
            local.chain(shared).chain(named).map(|instance| (instance, Vec::new())).collect();
        let tiebreaker = spec.replication.as_ref().and_then(|one| one.tiebreaker.as_ref());
        let mut everywhere = Vec::new();
        for node in nodes {
            let labels = &node.about.labels;
            let is_near = carries(labels, &spec.on) || node.runs.components.contains_key(store);
            let instance = is_near.then(|| StoreInstance::of(store.clone(), per, labels)).flatten();
            let instance =
                instance.filter(|it| carries(labels, &spec.on) || self.state.may_hold(node.id, it));
            let near = instance.map(|instance| sites.entry(instance).or_default());
            if tiebreaker.is_some_and(|on| carries(labels, on)) {
                everywhere.push(node);
            } else if let Some(near) = near {
                near.push(node);
            }
        }
        let group = |(instance, mut nodes): (_, Vec<_>)| {
            nodes.extend(&everywhere);
            Group { instance, spec, nodes, beyond_gap: BTreeSet::new() }
        };
        sites.into_iter().map(group).collect()
    }

    async fn describe(&self, group: &Group<'_>) -> DeclaredStore {
        let (instance, view) = (&group.instance, self.state.view().unwrap_or_default());
        let judge = Judge { group, view: &view, is_gone: &|node| self.state.is_gone(node) };
        let mut set = if group.spec.replication_mode() == Some(ReplicationMode::EachSide) {
            let mut nodes: Vec<&NodeView> = group.nodes.clone();
            nodes.sort_by_key(|node| {
                (!node.runs.components.contains_key(&instance.store), node.from_summary)
            });
            let asked: Vec<NodeId> = nodes.iter().take(MAX_ASKED).map(|node| node.id).collect();
            let ask = |node| self.providers.each_side().status_of(node, &instance.store);
            judge.each_side(&self.ask(&asked, ask).await, &asked)
        } else {
            let until = Instant::now() + ELECTION_TIME;
            let mut may_confirm = true;
            loop {
                // A query may wait for a dead leader until the election is over, and then has old reports of the others.
                let is_last = Instant::now() >= until;
                let set = judge.majority(&self.reports(group).await);

                // Reports are not simultaneous: a replica may have finished its copy after its own report, and before
                // the leader's counted it as a voter. A second round shows that.
                let is_doubtful = set.members.iter().any(|one| one.reachable && !one.role.works());
                let may_change =
                    set.has_majority() || (is_doubtful && std::mem::take(&mut may_confirm));
                if set.quorum || !may_change || is_last {
                    break set;
                }
                sleep(POLL_INTERVAL).await;
            }
        };

        let mut identity = self.providers.replicas().identity(instance);
        // The record may not have arrived yet, and a leader of Wattle 0.3 writes none.
        identity.epoch = set.serving_epoch().map(|epoch| epoch.to_string()).or(identity.epoch);
        if set.mode == ReplicationMode::Majority && (!set.quorum || !identity.forks.is_empty()) {
            self.add_holdings(group, &mut set).await;
        }

        let problem = if !set.quorum && self.state.is_told_revoked() {
            Some(format!("{instance} does not serve here: {NODE_IS_REVOKED}"))
        } else if set.members.is_empty() {
            Some(self.why_unfounded(&judge, &set))
        } else if judge.is_offline(&set) {
            None
        } else if let Some(why) = self.why_stranded(instance, group.spec, &set) {
            Some(judge.problem(&set).map_or_else(
                || format!("{instance} serves, but {why}"),
                |problem| format!("{problem}; {why}"),
            ))
        } else {
            judge.problem(&set)
        };
        DeclaredStore {
            instance: instance.clone(),
            per: group.spec.per.clone(),
            homes: Vec::new(),
            problem: judge.with_forks(problem, &set, &identity.forks),
            replication: Some(set),
            identity,
        }
    }

    /// Adds what an operator needs to choose the data with which a store continues.
    async fn add_holdings(&self, group: &Group<'_>, set: &mut ReplicaSet) {
        let members = set.members.iter().filter(|one| one.reachable).map(|one| one.node);
        let others = group.nodes.iter().map(|node| node.id);
        let others = others.filter(|node| set.members.iter().all(|one| one.node != *node));
        let nodes: Vec<NodeId> = members.chain(others).take(MAX_ASKED).collect();

        let ask = |node| self.providers.replicas().holdings_of(node, &group.instance);
        let mut of_followers = None;
        for (node, holdings) in self.ask(&nodes, ask).await {
            let Some(holdings) = holdings else { continue };
            if set.leader == Some(node) {
                set.last_write = holdings.last_write;
            } else if set.members.iter().any(|one| one.node == node && one.role.works()) {
                of_followers = of_followers.max(holdings.last_write);
            }
            set.kept.extend(holdings.kept.into_iter().filter(|copy| copy.node == node));
        }

        // A leader that got its data by a copy knows no time.
        set.last_write = set.last_write.or(of_followers.filter(|_| set.quorum));
    }

    /// Asks the nodes that announce a replica, and then the members that they name. Without a leader, it asks every node
    /// that could have one.
    async fn reports(&self, group: &Group<'_>) -> Reports<ReplicaStatus> {
        let first: Vec<NodeId> = group.announcers().map(|node| node.id).collect();
        let mut reports = self.ask_replicas(&group.instance, &first).await;
        let members = reports.values().flatten().flat_map(|status| &status.members);
        let mut rest: BTreeSet<NodeId> = members.map(|one| one.member.node).collect();
        if reports.values().flatten().all(|status| status.leader.is_none()) {
            rest.extend(group.nodes.iter().take(MAX_ASKED).map(|node| node.id));
        }
        rest.retain(|node| !first.contains(node));
        reports.extend(self.ask_replicas(&group.instance, &Vec::from_iter(rest)).await);
        reports
    }

    /// The reports of `nodes` about a store in `majority` mode, with the ids that its members have now.
    pub(super) async fn ask_replicas(
        &self,
        instance: &StoreInstance,
        nodes: &[NodeId],
    ) -> Reports<ReplicaStatus> {
        let mut reports =
            self.ask(nodes, |node| self.providers.replicas().status_of(node, instance)).await;
        for status in reports.values_mut().flatten() {
            for MemberStatus { member, .. } in &mut status.members {
                member.node =
                    self.state.mesh().map_or(member.node, |mesh| mesh.present(member.node));
            }
        }
        reports
    }

    /// Asks those of `nodes` that are not known to be down.
    pub(super) async fn ask<T, F: Future<Output = Result<Option<T>, CallError>>>(
        &self,
        nodes: &[NodeId],
        ask: impl Fn(NodeId) -> F,
    ) -> Reports<T> {
        let view = self.state.view().unwrap_or_default();
        let mut asked = nodes.to_vec();
        asked.retain(|node| view.node(*node).is_some_and(|node| node.status == NodeStatus::Alive));
        let answers: Vec<_> = asked
            .iter()
            .map(|node| timeout(self.state.timeout(*node, REPORT_TIMEOUT), ask(*node)))
            .collect();
        let answers = asked.into_iter().zip(join_all(answers).await);
        answers.filter_map(|(node, answer)| Some((node, answer.ok()?.ok()?))).collect()
    }

    /// The reason why no other node takes a replica from the leader of `set`, with the remedy.
    pub(super) fn why_stranded(
        &self,
        instance: &StoreInstance,
        spec: &ProviderSpec,
        set: &ReplicaSet,
    ) -> Option<String> {
        let mesh = self.state.mesh()?;
        let view = mesh.view();
        let leader = view.node(set.leader.filter(|_| !set.settled)?)?;

        let group = Group {
            instance: instance.clone(),
            spec,
            nodes: view.nodes.values().collect(),
            beyond_gap: BTreeSet::new(),
        };
        let has_replica = |node: NodeId| set.members.iter().any(|one| one.node == node);
        let is_outranked = |node: NodeId| {
            set.members.iter().any(|one| one.node == node && one.role == ReplicaRole::Fenced)
        };
        let earlier = || {
            let records = mesh.records();
            earlier_declarations(instance, |key| records.get(key))
        };
        let is_stranded = group.candidates(&[]).is_stranded(
            &leader.about.labels,
            has_replica,
            is_outranked,
            earlier,
        );
        is_stranded.then(|| {
            let name = leader.name.clone().unwrap_or_else(|| leader.id.short());
            format!(
                "node {name} has lost the store's labels, so no other node accepts its data: give it the labels back, or \
                 apply the app once with an `on` that selects it too"
            )
        })
    }

    /// The reason why no replica of a store is known. Until it has had one, it depends on its home.
    fn why_unfounded(&self, judge: &Judge<'_>, set: &ReplicaSet) -> String {
        let Group { instance, spec, nodes, .. } = judge.group;
        let desired = self.state.desired();
        let state = spec.is_elected().then(|| desired.homes().state(instance, &spec.on));
        if let Some(state @ HomeState::Waiting(HomeWait::AwaitsBackup)) = &state {
            return state.problem(instance).unwrap_or_default();
        }

        let epochs = self.providers.replicas().epochs();
        let recorded = epochs.of(instance, self.state.desired().deletions()).current();
        if recorded.is_some() && set.mode == ReplicationMode::Majority {
            return format!(
                "{instance} has no replica that can be reached, and does not start again by itself, since the nodes that \
                 had its data may return; {}",
                judge.remedy(set)
            );
        }

        let why = match spec.node {
            Some(home) if self.state.is_gone(home) => {
                return format!("{instance}: {REPLICAS_ARE_UNKNOWN}");
            }
            Some(home) => format!("it waits for node {}", home.short()),
            None if nodes.is_empty() => "it waits for a node with its labels".into(),
            None => "it is starting".into(),
        };
        state
            .and_then(|state| state.considering_copies(spec).problem(instance))
            .unwrap_or_else(|| format!("{instance} has no replica: {why}"))
    }
}
