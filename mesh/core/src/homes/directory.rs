//! The claims of all known nodes, and the homes that follow from them.

mod stranded;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use wattle_contracts::id::{
    AppName, CellName, ComponentId, LabelCondition as _, LabelSelector, Labels, NodeId,
};
use wattle_contracts::record::{
    App, Hardening, HomeClaims, HomeRole, MemberBinding, ProviderSpec, RebuildSource, Record,
    RecordBody, RecordKey, Revoked, SiteRebuild, SiteRecord as _, StoreInstance, StoreRebuild,
    StoreSite, Version,
};
use wattle_contracts::trust::NodeCertificate;

use super::{DataReport, ElectedStore, HomeState, HomeWait};
use crate::rights::BoundLabels;
use crate::roster::rebuild;

/// Maximum number of handovers that a follower retraces.
const MAX_HANDOVERS: usize = 8;

/// The claims of all nodes that the records know, each under the node's present id.
#[derive(Debug, Clone, Default)]
pub struct HomeDirectory {
    nodes: BTreeMap<NodeId, (Version, Arc<HomeClaims>)>,
    /// The labels to which invitations and admins bind nodes.
    invited: BTreeMap<NodeId, BoundLabels>,
    successors: BTreeMap<NodeId, NodeId>,
    revoked: BTreeSet<NodeId>,
    /// The orders of the rebuilds that are about the latest loss of their sites.
    rebuilds: BTreeMap<StoreInstance, StoreRebuild>,
    /// The sites of those orders, with or without stores.
    rebuilt_sites: BTreeSet<CellName>,
}

/// Collects the records from which a [`HomeDirectory`] is built.
#[derive(Debug, Clone, Default)]
pub struct HomeDirectoryBuilder<'a> {
    claims: Vec<(Version, &'a Arc<HomeClaims>)>,
    certificates: BTreeMap<NodeId, &'a NodeCertificate>,
    apps: BTreeMap<&'a AppName, &'a App>,
    hardening: Option<Hardening>,
    bindings: BTreeMap<NodeId, MemberBinding>,
    successors: BTreeMap<NodeId, NodeId>,
    revoked: BTreeSet<NodeId>,
    rebuilds: Vec<(CellName, SiteRebuild)>,
}

/// A known node, with its claims if it has written any.
#[derive(Clone, Copy)]
struct Claimant<'a> {
    id: NodeId,
    labels: &'a Labels,
    claims: Option<&'a HomeClaims>,
}

impl<'a> HomeDirectoryBuilder<'a> {
    /// Reads records of any kind.
    pub fn of(records: impl IntoIterator<Item = &'a Record>) -> Self {
        let mut builder = Self::default();
        records.into_iter().for_each(|record| builder.add(record));
        builder
    }

    /// Reads a record of any kind.
    pub fn add(&mut self, record: &'a Record) {
        match (&record.key, &record.body) {
            (RecordKey::Membership(node), RecordBody::Membership(admitted)) => {
                self.certificates.insert(*node, &admitted.first_certificate);
            }
            (RecordKey::App(name), _) => self.apps.extend(record.app().map(|app| (name, app))),
            (key, _) if Hardening::is_key(key) => self.hardening = Hardening::of(record),
            (key, _) if MemberBinding::is_key(key) => {
                self.bindings.extend(MemberBinding::of(record).map(|it| (it.member, it)));
            }
            (RecordKey::NodeKeyRotation(former), RecordBody::NodeKeyRotation(by)) => {
                self.successors.insert(*former, by.rotation.body.successor);
            }
            (RecordKey::Revocation(Revoked::Node(node)), RecordBody::Revocation(_)) => {
                self.revoked.insert(*node);
            }
            _ => {
                self.rebuilds.extend(SiteRebuild::of(record));
                self.claims.extend(HomeClaims::of(record).map(|claims| (record.version, claims)));
            }
        }
    }

    /// Whether any node has written claims.
    pub fn has_claims(&self) -> bool {
        !self.claims.is_empty()
    }

    /// Builds the directory of the node `me`, which keeps all of its own roles.
    pub fn build(mut self, me: Option<NodeId>) -> HomeDirectory {
        let (successors, revoked) = (self.successors, self.revoked);
        let mut this = HomeDirectory { successors, revoked, ..HomeDirectory::default() };
        let mut uninvited = BTreeMap::new();
        for node in self.certificates.keys().chain(self.bindings.keys()) {
            let certificate = self.certificates.get(node).copied();
            let binding = self.bindings.get(node);
            let bound = BoundLabels::in_mesh(self.hardening.as_ref(), *node, certificate, binding);
            if binding.is_some() || certificate.is_some_and(|it| it.invitation.is_some()) {
                this.invited.insert(this.present(*node), bound);
            } else {
                uninvited.insert(this.present(*node), bound);
            }
        }

        // Of one node's records, the last one stays: that of its present key, and else the newest.
        self.claims.sort_by_key(|(version, claims)| {
            (!this.successors.contains_key(&version.writer), claims.is_relabelled, *version)
        });
        for (version, claims) in self.claims {
            let node = this.present(version.writer);
            let mut claims = Arc::clone(claims);
            // A node can't claim its way into another site than the one that it was invited to. Its roles stay: after a
            // new invitation, it still has the data of its former site.
            let bound = this.invited.get(&node).or_else(|| uninvited.get(&node));
            let may_differ = |it: &&BoundLabels| {
                self.hardening.is_some() || !it.labels().matches(&claims.labels)
            };
            if let Some(bound) = bound.filter(may_differ) {
                let mut labels = claims.labels.clone();
                bound.apply(&mut labels, &CellName::of(&claims.labels));
                if labels != claims.labels {
                    let claims = Arc::make_mut(&mut claims);
                    claims.labels = labels;
                    (claims.is_introduced, claims.is_relabelled) = (false, true);
                }
            }
            this.nodes.insert(node, (version, claims));
        }

        if let Some(hardening) = &self.hardening {
            let bound_of = |node: NodeId| this.invited.get(&node).or_else(|| uninvited.get(&node));
            let has_say = |node: NodeId, instance: &StoreInstance| {
                bound_of(node).is_some_and(|bound| {
                    bound.may_hold(instance, self.apps.get(&instance.store.app).copied())
                        || bound.site().is_some_and(|site| hardening.central.contains(&site))
                })
            };

            let first_ids: BTreeMap<NodeId, NodeId> =
                self.certificates.keys().map(|first| (this.present(*first), *first)).collect();
            let had_say = |node: NodeId, instance: &StoreInstance| {
                // A move has handed the data over.
                let is_moved = bound_of(node)
                    .zip(instance.cell())
                    .is_some_and(|(bound, site)| bound.is_moved_from(&site));
                let former = first_ids.get(&node).zip(instance.site.as_ref());
                !is_moved && former.is_some_and(|(first, site)| hardening.was_at(*first, site))
            };

            let foreign = this.foreign_roles(has_say, had_say);
            for (node, instance) in foreign.into_iter().filter(|(node, _)| Some(*node) != me) {
                if let Some((_, claims)) = this.nodes.get_mut(&node) {
                    Arc::make_mut(claims).roles.remove(&instance);
                }
            }
        }

        for (id, order) in self.rebuilds {
            if rebuild::is_current(&order, this.revoked_at(&id).map(|(node, _)| node)) {
                let site = Some(StoreSite { label: CellName::LABEL.into(), value: id.to_string() });
                let at_site = |(store, one)| (StoreInstance { store, site: site.clone() }, one);
                this.rebuilds.extend(order.stores.into_iter().map(at_site));
                this.rebuilt_sites.insert(id);
            }
        }
        this
    }
}

impl HomeDirectory {
    /// Reads the directory from all records.
    pub fn read<'a>(records: impl IntoIterator<Item = &'a Record>) -> Self {
        HomeDirectoryBuilder::of(records).build(None)
    }

    /// Whether it knows no node.
    pub fn is_empty(&self) -> bool {
        self.nodes.is_empty() && self.invited.is_empty()
    }

    /// The id that `node` has now, after any rotations of its key.
    pub fn present(&self, node: NodeId) -> NodeId {
        let ids = std::iter::successors(Some(node), |node| self.successors.get(node).copied());
        ids.take(self.successors.len() + 1).last().unwrap_or(node)
    }

    /// Whether `node` was revoked.
    pub fn is_gone(&self, node: NodeId) -> bool {
        self.revoked.contains(&self.present(node))
    }

    /// The revoked nodes of the site `id`, each with its last labels.
    pub fn revoked_at<'a>(
        &'a self,
        id: &'a CellName,
    ) -> impl Iterator<Item = (NodeId, &'a Labels)> {
        let labelled = self.revoked.iter().filter_map(|node| {
            let claimed = self.nodes.get(node).map(|(_, claims)| &claims.labels);
            Some((*node, claimed.or_else(|| self.invited.get(node).map(BoundLabels::labels))?))
        });
        labelled
            .filter(|(_, labels)| labels.get(CellName::LABEL).is_some_and(|it| it == id.as_str()))
    }

    /// The revoked nodes of the sites that an operator has ordered to be rebuilt, each with its last labels.
    pub fn replaced_nodes(&self) -> impl Iterator<Item = (NodeId, &Labels)> {
        self.rebuilt_sites.iter().flat_map(|id| self.revoked_at(id))
    }

    /// The stores that a rebuild has ordered to continue, whether or not they have.
    pub fn rebuilds(&self) -> &BTreeMap<StoreInstance, StoreRebuild> {
        &self.rebuilds
    }

    /// The claims of `node`.
    pub fn claims(&self, node: NodeId) -> Option<&HomeClaims> {
        self.nodes.get(&self.present(node)).map(|(_, claims)| &**claims)
    }

    /// The version of the record with the claims of `node`.
    pub fn version(&self, node: NodeId) -> Option<Version> {
        self.nodes.get(&self.present(node)).map(|(version, _)| *version)
    }

    /// The role of `node` for `instance`.
    pub fn role(&self, node: NodeId, instance: &StoreInstance) -> Option<HomeRole> {
        self.claims(node)?.roles.get(instance).copied()
    }

    /// The instance of `store` whose data `node` has as its home.
    pub fn held_by(&self, node: NodeId, store: &ComponentId) -> Option<&StoreInstance> {
        self.claims(node)?.held(store)
    }

    /// Each instance, declared or not, with each of its homes. Revoked nodes are left out.
    pub fn holders(&self) -> impl Iterator<Item = (&StoreInstance, NodeId)> {
        let nodes = self.nodes.iter().filter(|(node, _)| !self.revoked.contains(node));
        nodes.flat_map(|(node, (_, claims))| {
            let held = claims.roles.iter().filter(|(_, role)| **role == HomeRole::Home);
            held.map(|(instance, _)| (instance, *node))
        })
    }

    /// The instances of `store` that may have data, each with a node that may have it, the known homes first. An instance can
    /// occur several times. Claims arrive in any order, so after a move or an election, only other nodes may name its home.
    pub fn possible_holders(
        &self,
        store: &ComponentId,
    ) -> impl Iterator<Item = (&StoreInstance, NodeId)> {
        self.reports(store).map(|(instance, report)| (instance, report.holder))
    }

    /// Like [`Self::possible_holders`], each with the node that says so.
    pub fn reports(
        &self,
        store: &ComponentId,
    ) -> impl Iterator<Item = (&StoreInstance, DataReport)> {
        let members = self.nodes.iter().filter(|(node, _)| !self.revoked.contains(node));
        let roles = members.flat_map(|(node, (version, claims))| {
            claims.roles.iter().map(move |(instance, role)| (*node, instance, *role, *version))
        });
        let named = roles.filter_map(|(reporter, instance, role, version)| {
            let (HomeRole::Gave { to: home, .. } | HomeRole::Follower(home)) = role else {
                return None;
            };
            // That node's later claims count instead: it may have deleted the store while a follower was away.
            let is_outdated = self.version(home) > Some(version) || self.is_gone(home);
            (!is_outdated).then(|| (instance, DataReport { reporter, holder: self.present(home) }))
        });

        let own = self.holders().map(|(instance, home)| (instance, DataReport::own(home)));
        own.chain(named).filter(move |(instance, _)| instance.store == *store)
    }

    /// A copy with only those roles for `store` that are believed.
    pub fn believing(
        &self,
        store: &ComponentId,
        is_believed: impl Fn(NodeId, &StoreInstance) -> bool,
    ) -> Self {
        let mut copy = self.clone();
        for (node, (_, claims)) in &mut copy.nodes {
            let stays = |one: &StoreInstance| one.store != *store || is_believed(*node, one);
            if !claims.roles.keys().all(stays) {
                Arc::make_mut(claims).roles.retain(|instance, _| stays(instance));
            }
        }
        copy
    }

    /// The state of one instance, whose provider has these labels in `on`. For all sites, use [`Self::states`].
    pub fn state(&self, instance: &StoreInstance, on: &LabelSelector) -> HomeState {
        self.judge(instance, on, self.claimants())
    }

    /// The state of `store` at each site that has an eligible node or a home, in one pass over the nodes. `spec` is as
    /// the app's record declares it.
    pub fn states(
        &self,
        store: &ComponentId,
        spec: &ProviderSpec,
    ) -> BTreeMap<StoreInstance, HomeState> {
        let mut sites: BTreeMap<Option<&String>, Vec<Claimant<'_>>> = BTreeMap::new();
        if spec.per.is_none() {
            sites.insert(None, self.claimants().collect());
        }
        for (label, node) in spec.per.iter().flat_map(|per| self.claimants().map(move |n| (per, n)))
        {
            let claimed = node.claims.into_iter().flat_map(|claims| claims.roles.keys());
            let claimed = claimed.filter(|one| one.store == *store).flat_map(|one| &one.site);
            let claimed = claimed.filter(|site| site.label == *label).map(|site| &site.value);
            let is_eligible = spec.on.matches(node.labels) && !self.revoked.contains(&node.id);
            let own = node.labels.get(label).filter(|_| is_eligible);
            for value in claimed.chain(own).collect::<BTreeSet<_>>() {
                sites.entry(Some(value)).or_default().push(node);
            }
        }
        let judged = sites.into_iter().map(|(value, nodes)| {
            let site = spec.per.clone().zip(value.cloned());
            let site = site.map(|(label, value)| StoreSite { label, value });
            let instance = StoreInstance { store: store.clone(), site };
            let state = self.judge(&instance, &spec.on, nodes.into_iter()).considering_copies(spec);
            (instance, state)
        });
        judged.collect()
    }

    /// The store `instance` as it applies to the node `me`, or to a node that has no role.
    pub fn elected_store(
        &self,
        me: Option<NodeId>,
        instance: StoreInstance,
        on: LabelSelector,
    ) -> ElectedStore {
        let state = self.state(&instance, &on);
        let (state, home) = match me.and_then(|me| self.followed(me, &instance)) {
            Some(Ok(home)) => (state, Some(home)),
            Some(Err(wait)) => (HomeState::Waiting(wait), None),
            None => (state.clone(), state.home()),
        };
        let own_side = me.and_then(|me| self.own_side(me, home, &instance));
        ElectedStore { instance, on, state, home, own_side, is_in_force: true }
    }

    /// The nodes that use the same data as `me`, which calls `home`; `None` unless `instance` has several homes. A home
    /// that has left the site still counts, since its followers must not use the other one.
    fn own_side(
        &self,
        me: NodeId,
        home: Option<NodeId>,
        instance: &StoreInstance,
    ) -> Option<BTreeSet<NodeId>> {
        if self.holders().filter(|(one, _)| *one == instance).count() < 2 {
            return None;
        }
        let holder = |node: NodeId| match self.followed(node, instance) {
            Some(Ok(holder) | Err(HomeWait::Relabelled(holder))) => Some(holder),
            _ => None,
        };
        let own = home.or_else(|| holder(me));
        let same = self.nodes.keys().copied().filter(|node| own.is_some() && holder(*node) == own);
        Some(same.chain([me]).collect())
    }

    /// The nodes whose votes an election of `instance` needs, as far as the records know them.
    pub fn voters(&self, instance: &StoreInstance, on: &LabelSelector) -> BTreeSet<NodeId> {
        let voters = self.claimants().filter(|node| self.is_voter(node, instance, on));
        voters.map(|node| node.id).collect()
    }

    /// Whether `node` holds other data of `store`.
    pub fn is_occupied(&self, node: NodeId, store: &ComponentId) -> bool {
        self.claims(node).is_some_and(|claims| claims.occupied.contains(store))
    }

    /// Whether `voter` has voted for this candidacy.
    pub fn has_voted(&self, voter: NodeId, instance: &StoreInstance, of: (NodeId, u64)) -> bool {
        matches!(self.role(voter, instance), Some(HomeRole::Voter { candidate, ballot })
            if (self.present(candidate), ballot) == of)
    }

    /// The nodes, also revoked ones, whose claims a candidate for `instance` must know.
    pub(super) fn concerned(
        &self,
        instance: &StoreInstance,
        on: &LabelSelector,
    ) -> impl Iterator<Item = NodeId> {
        let is_concerned = move |node: &Claimant<'_>| {
            node.role(instance).is_some() || node.is_eligible(instance, on)
        };
        self.claimants().filter(is_concerned).map(|node| node.id)
    }

    /// The roles of the nodes that have no say in a store. A home that was given other labels still has the data, so its role
    /// stays while a node that `has_say` follows it.
    ///
    /// A home may also have taken a new invitation before it heard of the hardening. If it `had_say` in a site's store until
    /// then, its role stays until that has another home. A shared store needs no such rule, since all nodes follow its home.
    fn foreign_roles(
        &self,
        has_say: impl Fn(NodeId, &StoreInstance) -> bool,
        had_say: impl Fn(NodeId, &StoreInstance) -> bool,
    ) -> Vec<(NodeId, StoreInstance)> {
        let mut foreign = Vec::new();
        let mut followed = BTreeSet::new();
        let mut with_home = BTreeSet::new();
        for (node, (_, claims)) in &self.nodes {
            for (instance, role) in &claims.roles {
                if !has_say(*node, instance) {
                    foreign.push((*node, instance));
                } else if let HomeRole::Follower(home) | HomeRole::Gave { to: home, .. } = role {
                    followed.insert((self.present(*home), instance));
                } else if *role == HomeRole::Home && !self.is_gone(*node) {
                    with_home.insert(instance);
                }
            }
        }

        let is_last_home = |node: NodeId, instance: &StoreInstance| {
            self.role(node, instance) == Some(HomeRole::Home)
                && !with_home.contains(instance)
                && had_say(node, instance)
        };
        foreign.retain(|&(node, instance)| {
            !followed.contains(&(node, instance)) && !is_last_home(node, instance)
        });
        foreign.into_iter().map(|(node, instance)| (node, instance.clone())).collect()
    }

    /// The home that `me` has used so far, or its successor. Another home never takes its place while it has the data.
    fn followed(&self, me: NodeId, instance: &StoreInstance) -> Option<Result<NodeId, HomeWait>> {
        let (mut node, mut handover) = (me, None);
        for _ in 0..MAX_HANDOVERS {
            let next = match self.role(node, instance) {
                Some(HomeRole::Home) if !self.is_gone(node) => {
                    let stays = self.claims(node).is_some_and(|it| instance.is_used_by(&it.labels));
                    return Some(if stays { Ok(node) } else { Err(HomeWait::Relabelled(node)) });
                }
                Some(HomeRole::Follower(next)) => next,
                Some(HomeRole::Gave { to, .. }) => *handover.insert(self.present(to)),
                _ => break,
            };
            node = self.present(next);
        }
        handover.filter(|to| !self.is_gone(*to)).map(|to| Err(HomeWait::Moving(to)))
    }

    fn claimants(&self) -> impl Iterator<Item = Claimant<'_>> {
        let claiming = self.nodes.iter().map(|(id, (_, claims))| Claimant {
            id: *id,
            labels: &claims.labels,
            claims: Some(claims),
        });
        let silent = self.invited.iter().filter(|(id, _)| !self.nodes.contains_key(id));
        claiming.chain(silent.map(|(id, bound)| Claimant {
            id: *id,
            labels: bound.labels(),
            claims: None,
        }))
    }

    fn is_voter(&self, node: &Claimant<'_>, instance: &StoreInstance, on: &LabelSelector) -> bool {
        (node.is_eligible(instance, on) || node.role(instance).is_some())
            && !self.revoked.contains(&node.id)
    }

    fn judge<'a>(
        &self,
        instance: &StoreInstance,
        on: &LabelSelector,
        nodes: impl Iterator<Item = Claimant<'a>>,
    ) -> HomeState {
        let (mut homes, mut waits, mut voters) = (Vec::new(), Vec::new(), Vec::new());
        for node in nodes {
            match node.role(instance) {
                Some(HomeRole::Home) if self.is_gone(node.id) => {
                    waits.push(HomeWait::Revoked(node.id));
                }
                Some(HomeRole::Home) if instance.is_used_by(node.labels) => homes.push(node.id),
                Some(HomeRole::Home) => waits.push(HomeWait::Relabelled(node.id)),
                Some(HomeRole::Gave { to: next, .. } | HomeRole::Follower(next))
                    if self.is_gone(next) =>
                {
                    waits.push(HomeWait::Revoked(self.present(next)));
                }
                Some(HomeRole::Gave { to, .. }) => waits.push(HomeWait::Moving(self.present(to))),
                Some(HomeRole::Follower(home)) if self.claims(home).is_none() => {
                    waits.push(HomeWait::Unconfirmed(self.present(home)));
                }
                _ if self.is_voter(&node, instance, on) => voters.push(node),
                _ => {}
            }
        }
        // An earlier home may have been revoked, so a node that can still bring the data counts first.
        let wait = waits.into_iter().min_by_key(|wait| matches!(wait, HomeWait::Revoked(_)));
        let wait = match (wait, self.rebuilds.get(instance).map(|order| &order.source)) {
            (Some(HomeWait::Revoked(_)), Some(source)) => match source {
                RebuildSource::Replica { .. } => Some(HomeWait::Rebuilding),
                RebuildSource::Backup => Some(HomeWait::AwaitsBackup),
                // The new machines elect a home, as those of a new site do.
                RebuildSource::Empty => None,
            },
            (wait, _) => wait,
        };
        match (homes.as_slice(), wait) {
            ([home], _) => HomeState::Home(*home),
            ([], Some(wait)) => HomeState::Waiting(wait),
            ([], None) => HomeState::Waiting(self.progress(instance, &voters)),
            _ => HomeState::Conflict(homes),
        }
    }

    /// The progress of an election among `voters`.
    fn progress(&self, instance: &StoreInstance, voters: &[Claimant<'_>]) -> HomeWait {
        if voters.is_empty() {
            return HomeWait::NoNode;
        }
        if voters.iter().all(|node| self.is_occupied(node.id, &instance.store)) {
            return HomeWait::Occupied(voters.iter().map(|node| node.id).collect());
        }
        let missing = voters.iter().filter(|node| {
            !matches!(
                node.role(instance),
                Some(HomeRole::Candidate { .. } | HomeRole::Voter { .. })
            )
        });
        HomeWait::Election(missing.map(|node| node.id).collect())
    }
}

impl Claimant<'_> {
    fn role(&self, instance: &StoreInstance) -> Option<HomeRole> {
        self.claims?.roles.get(instance).copied()
    }

    fn is_eligible(&self, instance: &StoreInstance, on: &LabelSelector) -> bool {
        instance.is_used_by(self.labels) && on.matches(self.labels)
    }
}
