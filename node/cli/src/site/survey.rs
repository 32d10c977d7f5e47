//! Collects the facts about a site whose machines are to be revoked: those machines, its stores, and their copies.

use std::collections::BTreeSet;

use anyhow::{Result, bail, ensure};
use wattle_contracts::id::{CellName, ComponentId, Labels, NodeId};
use wattle_contracts::record::{ProviderSpec, StoreSite};
use wattle_mesh_core::roster::closing::{StoreFate, StoreSpread};
use wattle_node_api::{
    Client, DeclaredStore, MemberInfo, MemberStatus, NodesReply, OfficeCopy, ReplicaRole,
    RosterSiteInfo, SiteMachines, SitesReply,
};

use super::declared_app;
use super::roster::{NamedSite, member_name};
use crate::NodeArgs;
use crate::output::shown;
use crate::questions::Asker;
use crate::store::office_copy::{self, FoundCopies};
use crate::store::query_string;

/// The office's knowledge of one site.
pub(super) struct Survey {
    pub(super) site: RosterSiteInfo,
    pub(super) nodes: NodesReply,
    pub(super) machines: SiteMachines,
    /// Its own stores, and the others that have data on its members.
    pub(super) stores: Vec<SiteStore>,
}

/// A store that depends on a site.
pub(super) struct SiteStore {
    pub(super) declared: DeclaredStore,
    pub(super) spec: ProviderSpec,
    /// The newest copy outside the site, with its node.
    pub(super) copy: Option<(NodeId, OfficeCopy)>,
    /// Whether every live node that may have a copy has responded.
    pub(super) is_searched: bool,
    /// All copies outside the site.
    copies: Vec<OfficeCopy>,
}

impl Survey {
    /// Surveys `site`, which is one of `roster`.
    pub(super) async fn of(
        args: &NodeArgs,
        roster: &SitesReply,
        site: &RosterSiteInfo,
    ) -> Result<Self> {
        ensure!(
            !roster.partial,
            "this node sees only its own site and the central ones, so nothing was changed: run the command at the office"
        );
        let client = args.client()?;
        let machines = fetch_machines(&client, &site.id).await?;
        if let Some(node) = machines.outdated.first() {
            bail!(
                "node {} is not known to run Wattle 0.2 or later, so nothing was changed: upgrade or revoke it",
                node.short()
            );
        }

        let nodes: NodesReply = client.get("/v1/nodes").await?;
        let asker = Asker::new(args, &nodes)?;
        let mut survey = Self { site: site.clone(), nodes, machines, stores: Vec::new() };
        let label = StoreSite { label: CellName::LABEL.into(), value: site.id.to_string() };
        // A refusal must not pass for a site without stores.
        let query = query_string(&[("site", &label.to_string()), ("all", "true")]);
        let all: Vec<DeclaredStore> = client.get(&format!("/v1/stores?{query}")).await?;

        for declared in all {
            let instance = &declared.instance;
            let has_data_here = holders(&declared).any(|node| survey.has_member(node));
            if !has_data_here && instance.site.as_ref() != Some(&label) {
                continue;
            }
            let app = declared_app(&client, &instance.store).await?;
            let Some(spec) = app.and_then(|mut app| app.providers.remove(&instance.store.name))
            else {
                continue;
            };

            let at = (&instance.store, instance.site.as_ref().or(Some(&label)));
            let mut found =
                FoundCopies::ask(&asker, &survey.nodes, at, declared.replication.as_ref()).await;
            found
                .copies
                .retain(|(node, copy)| copy.instance == *instance && !survey.has_member(*node));
            let copy = found.newest()?;
            let is_searched = found.failure.is_none() || !spec.keeps_office_copy();
            let copies = found.copies.into_iter().map(|(_, copy)| copy).collect();
            survey.stores.push(SiteStore { declared, spec, copy, is_searched, copies });
        }
        Ok(survey)
    }

    /// Checks that no unfinished move stands in the way of revoking the members, which `awaits_reports` or not.
    pub(super) fn check_moves(&self, roster: &SitesReply, awaits_reports: bool) -> Result<()> {
        let mut moves = self.machines.moves.iter();
        let Some(pending) = moves.find(|it| it.delays(&self.site.id, awaits_reports)) else {
            return Ok(());
        };

        let node = pending.node;
        let title = |id: &CellName| roster.site(id).map_or(id.into(), |site| site.name.clone());
        let is_open = roster.site(&pending.from).is_some_and(|site| site.closed_at.is_none());
        let way_back = if is_open {
            format!(
                "\nto keep it at its old site: wattle site move {node} {}",
                NamedSite::Id(pending.from.clone())
            )
        } else {
            String::new()
        };
        bail!(
            "node {} is moving from `{}` to `{}`, and may still have data of its old site, so nothing was changed: let \
             it arrive first{way_back}\nif it is lost: wattle access revoke {node}",
            shown(&self.nodes.names().short(node)),
            title(&pending.from),
            title(&pending.to)
        )
    }

    /// Whether `node` is a member of the site.
    pub(super) fn has_member(&self, node: NodeId) -> bool {
        // The machines were read after the roster, and one may have joined or left in between.
        self.site.members.iter().any(|member| member.id == node)
            || self.machines.members.contains_key(&node)
    }

    /// Whether the connected node is one.
    pub(super) fn is_own(&self) -> bool {
        self.nodes.nodes.iter().any(|node| node.is_self && node.cell == self.site.id)
    }

    /// The name of the member `node`.
    pub(super) fn name(&self, node: NodeId) -> String {
        let member = self.site.members.iter().find(|member| member.id == node);
        member.map_or_else(|| node.short(), member_name)
    }

    /// The origin and the age of `copy`.
    pub(super) fn origin(&self, copy: &OfficeCopy) -> String {
        office_copy::origin(copy, &self.nodes)
    }

    /// The effect on `store` of revoking all members; `None` if it has no data that could be affected.
    pub(super) fn fate(&self, store: &SiteStore) -> Option<StoreFate> {
        let is_inside =
            |node: NodeId| self.has_member(node) || self.machines.revoked.contains_key(&node);
        let has_copy = store.copy.is_some();
        let is_current = |copy: &OfficeCopy| copy.reports.follows(&self.machines.reports);
        let copied = StoreSpread {
            is_offline: self.site.offline,
            has_replica: store.copies.iter().any(|copy| copy.is_replica),
            is_carried: store.spec.office_copy && store.copies.iter().any(OfficeCopy::is_carried),
            follows_reports: store.copies.iter().any(is_current),
            ..StoreSpread::default()
        };

        let Some(set) = &store.declared.replication else {
            let homes = &store.declared.homes;
            let serves_elsewhere = homes.iter().any(|home| !is_inside(*home));
            let spread = StoreSpread { serves_elsewhere, ..copied };
            return (has_copy || !homes.is_empty()).then(|| spread.fate());
        };

        let outside = || set.members.iter().filter(|one| !is_inside(one.node));
        let voters_outside = outside().filter(|one| one.voter).count();
        // A store with `per` serves only within its site, whichever node leads it.
        let may_serve_outside = store.declared.instance.cell().is_none();
        let spread = StoreSpread {
            serves_elsewhere: may_serve_outside
                && outside().any(|one| one.role.works() && one.role != ReplicaRole::Tiebreaker),
            has_replica: copied.has_replica || outside().any(|one| one.log.is_some()),
            voters_inside: set.members.iter().filter(|one| one.voter).count() - voters_outside,
            voters_outside,
            ..copied
        };
        Some(spread.fate())
    }

    /// The names of the other histories of its stores that the members have set aside.
    pub(super) fn forks(&self) -> BTreeSet<ComponentId> {
        let all = self.stores.iter().flat_map(|store| &store.declared.identity.forks);
        all.filter(|fork| self.has_member(fork.node)).map(|fork| fork.kept_as.clone()).collect()
    }
}

/// Reads the facts about the machines of the site `id`.
pub(crate) async fn fetch_machines(client: &Client, id: &CellName) -> Result<SiteMachines> {
    Ok(client.get(&format!("/v1/sites/{id}/machines")).await?)
}

/// The nodes that have the data of `store`, as its home or as replicas.
pub(super) fn holders(store: &DeclaredStore) -> impl Iterator<Item = NodeId> {
    store.homes.iter().copied().chain(replicas(store))
}

/// The members of the replica set of `store`.
pub(super) fn replicas(store: &DeclaredStore) -> impl Iterator<Item = NodeId> {
    store.replication.iter().flat_map(|set| &set.members).map(|one| one.node)
}

/// Whether `member` responds, or did so a moment ago.
pub(super) fn is_alive(member: &MemberInfo) -> bool {
    matches!(member.status, Some(MemberStatus::Alive | MemberStatus::Suspect))
}

/// All labels of `member`.
pub(super) fn labels_of(member: &MemberInfo) -> Labels {
    member.claimed.clone().into_iter().chain(member.labels.clone()).collect()
}
