//! Chooses the nodes that copy a store.

use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::record::{ReplicationMode, StoreInstance, StoreSite};
use wattle_mesh_core::desired_state::{DesiredState, Target};
use wattle_mesh_core::routing::provides;
use wattle_mesh_net::{NodeStatus, NodeView, View};
use wattle_node_api::{CopyPlan, PlanCopy};
use wattle_node_base::change_error::ChangeError;
use wattle_node_base::store_homes::home_in;

use crate::admin::StoreAdmin;
use crate::admin::requests::check_takes_part;

/// A switch is noted on one node's disk, where a later leader would not find it.
const GROUP_CANNOT_PAUSE: &str = "it is replicated: remove its `replicas`, apply that, and wait until \
     `wattle store ls` lists it on one node, without a role";

/// A store and the nodes that serve it.
struct Store<'a> {
    id: &'a ComponentId,
    /// The node that has the data.
    home: Option<NodeId>,
    /// The node through which all writes go, or why there is none.
    only: Result<NodeId, String>,
    /// The serving nodes that are reachable now.
    nodes: Vec<NodeId>,
}

impl StoreAdmin {
    /// Chooses the nodes that copy `from`, or explains why it can't be copied.
    pub async fn plan_copy(
        &self,
        from: &ComponentId,
        request: &PlanCopy,
    ) -> Result<CopyPlan, ChangeError> {
        let PlanCopy { to, switch, site } = request;
        if from == to {
            let why = format!("`{from}` can't be copied to itself: name another provider");
            return Err(ChangeError::Invalid(why));
        }
        let desired = self.refresher.fresh_desired_state();
        let is_per_site = |id: &&ComponentId| matches!(desired.target(id), Ok(Target::Provider(spec)) if spec.per.is_some());
        if let Some(store) = [from, to].into_iter().find(is_per_site).filter(|_| *switch) {
            return Err(ChangeError::Invalid(format!(
                "`{store}` exists once per site, and --switch would change the links of all sites: copy each site's \
                 store without it, then change the manifest"
            )));
        }
        let at_site = site.as_ref().map(|StoreSite { label, value }| {
            let records = self.state.mesh().map(|mesh| mesh.records()).unwrap_or_default();
            DesiredState::with_updates(
                records.iter(),
                &[(label.clone(), value.clone())].into(),
                |_| None,
            )
        });
        let desired = at_site.as_ref().unwrap_or(&*desired);
        let from = self.store_to_copy(desired, from).await?;
        let to = self.store_to_copy(desired, to).await?;
        plan(self.state.id(), &from, &to, *switch)
    }

    /// A `majority` store is copied through its leader.
    async fn store_to_copy<'a>(
        &self,
        desired: &DesiredState,
        id: &'a ComponentId,
    ) -> Result<Store<'a>, ChangeError> {
        let view = || self.state.view().map_err(|error| ChangeError::Node(error.message));
        if let Ok(Target::Provider(spec)) = desired.target(id) {
            let servers: Vec<NodeId> = view()?
                .nodes
                .values()
                .filter(|node| provides(spec, node.id, &node.about.labels))
                .map(|node| node.id)
                .collect();
            self.state.await_versions(&servers).await;
        }

        let spec = match desired.target(id) {
            Ok(Target::Provider(spec))
                if spec.kind.is_key_value()
                    && spec.replication_mode() == Some(ReplicationMode::Majority) =>
            {
                spec
            }
            _ => return view().and_then(|view| Store::find(desired, &view, id)),
        };

        let instance = StoreInstance::of(id.clone(), spec.per.as_deref(), desired.labels());
        let instance = instance.ok_or_else(|| {
            ChangeError::Invalid(format!("`{id}` exists once per site: name one with --site"))
        })?;
        let leader = self.leader_of(&instance).await;
        let (leader, set) = leader.map_err(|error| ChangeError::Unknown(error.to_string()))?;

        self.state.await_versions(&[leader]).await;
        let only = if spec.stated_replication().is_some() || set.members.len() > 1 {
            Err(GROUP_CANNOT_PAUSE.into())
        } else if self.state.reads_0_4(leader) {
            Ok(leader)
        } else {
            Err(format!(
                "node {} is not known to have completed an upgrade to Wattle 0.4",
                leader.short()
            ))
        };
        Ok(Store { id, home: Some(leader), only, nodes: vec![leader] })
    }

    /// Whether all writes to `store` go through this node.
    pub(super) fn alone_serves(&self, desired: &DesiredState, store: &ComponentId) -> bool {
        let replicas = self.providers.replicas();
        if replicas.has(store) {
            let Ok(Target::Provider(spec)) = desired.target(store) else { return false };
            // After a rollback, the leader of Wattle 0.3 would ignore the switch.
            return spec.kind.is_stateful()
                && spec.stated_replication().is_none()
                && replicas.leads_alone(store)
                && self.state.reads_0_4(self.state.id());
        }

        let found = self.state.view().ok().and_then(|view| Store::find(desired, &view, store).ok());
        found.is_some_and(|found| found.only == Ok(self.state.id()))
    }
}

impl<'a> Store<'a> {
    fn find(desired: &DesiredState, view: &View, id: &'a ComponentId) -> Result<Self, ChangeError> {
        let unknown = |why: String| Err(ChangeError::Unknown(why));
        let spec = match desired.target(id) {
            Ok(Target::Provider(spec))
                if spec.replication.is_some() && spec.kind.is_key_value() =>
            {
                return Err(ChangeError::Invalid(format!(
                    "`{id}` is an each-side store, which this command line can't copy: upgrade it, or use `wattle store backup` \
                     and `wattle store restore`"
                )));
            }
            Ok(Target::Provider(spec)) if spec.kind.is_key_value() => spec,
            Ok(_) => return unknown(format!("`{id}` is not a key-value store")),
            Err(error) => return unknown(error.message),
        };
        if let Some(why) = desired.why_homeless(id) {
            return unknown(why);
        }
        let all = view.nodes.values().filter(|node| provides(spec, node.id, &node.about.labels));
        let (mut nodes, mut problems) = (Vec::new(), Vec::new());
        for node in all {
            match check_takes_part(Some(node)) {
                Ok(()) => nodes.push(node.id),
                Err(why) => problems.push(format!("node {} {why}", node.id.short())),
            }
        }
        if !nodes.is_empty() {
            let home = home_in(desired, id);
            let only = home.map_or_else(|| only_server(view, &nodes, &problems), Ok);
            return Ok(Self { id, home, only, nodes });
        }
        if problems.is_empty() {
            problems.push(match spec.node {
                Some(home) => format!("its home, node {}, is not known here", home.short()),
                None => "no known node carries its labels".into(),
            });
        }
        unknown(format!("`{id}` can't be reached: {}", problems.join("; ")))
    }

    /// Prefers this node, which receives the first request anyway.
    fn best(own: NodeId, nodes: &[NodeId]) -> Option<NodeId> {
        nodes.iter().find(|node| **node == own).or(nodes.first()).copied()
    }
}

/// The only node that serves an external store. A partitioned node may still follow an older declaration, under which
/// it serves that store too.
fn only_server(view: &View, servers: &[NodeId], problems: &[String]) -> Result<NodeId, String> {
    let is_cut_off =
        |node: &&NodeView| !node.is_self && !node.is_reachable() && node.status != NodeStatus::Left;
    match (servers, problems, view.nodes.values().find(is_cut_off)) {
        ([only], [], None) => Ok(*only),
        ([_], [], Some(node)) => Err(format!(
            "node {} can't be reached, and may write to it: try again when it is back",
            node.id.short()
        )),
        _ => Err(
            "several nodes serve it: give it an `on` that matches only one node, and apply that"
                .into(),
        ),
    }
}

/// The nodes that copy `from` to `to`: one alone, if it serves both.
fn plan(
    own: NodeId,
    from: &Store<'_>,
    to: &Store<'_>,
    switch: bool,
) -> Result<CopyPlan, ChangeError> {
    if switch {
        check_switch(from, to).map_err(ChangeError::Unknown)?;
    }
    let both: Vec<NodeId> =
        from.nodes.iter().copied().filter(|node| to.nodes.contains(node)).collect();
    let apart = || {
        let (from, to) = (Store::best(own, &from.nodes)?, Store::best(own, &to.nodes)?);
        Some(CopyPlan { from, to })
    };
    let alone = Store::best(own, &both).map(|node| CopyPlan { from: node, to: node });
    alone.or_else(apart).ok_or_else(|| ChangeError::Unknown("no node serves these stores".into()))
}

/// Checks that the apps can switch to `to` without losing a write. The error includes the remedy.
fn check_switch(from: &Store<'_>, to: &Store<'_>) -> Result<(), String> {
    let home = from.only.clone().map_err(|why| {
        format!(
            "a single node has to pause the writes to `{}` while the last changes are copied, but \
             {why}",
            from.id
        )
    })?;
    if to.nodes.contains(&home) {
        return Ok(());
    }
    if from.home.is_none() {
        return Err(format!(
            "node {}, which serves `{}`, does not serve `{}`, to which it would forward calls; \
             give both the same `on`",
            home.short(),
            from.id,
            to.id
        ));
    }
    let at = to.nodes.first().map(NodeId::short).unwrap_or_default();
    Err(format!(
        "node {}, the home of `{from}`, does not serve `{}`, to which it would forward calls; \
         first move `{from}` to a node that does: wattle store mv {from} --to {at}",
        home.short(),
        to.id,
        from = from.id,
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(byte: u8) -> NodeId {
        NodeId::from_bytes([byte; 32])
    }

    #[test]
    fn one_node_copies_if_it_serves_both_stores_and_else_two_do() {
        let [carts, cache]: [ComponentId; 2] =
            ["shop/carts", "shop/cache"].map(|id| id.parse().unwrap());
        let store = |id, home: Option<u8>, nodes: &[u8]| Store {
            id,
            home: home.map(node),
            only: match nodes {
                [only] => Ok(node(*only)),
                _ => Err("several nodes serve it".into()),
            },
            nodes: nodes.iter().copied().map(node).collect(),
        };
        let planned = |own, from: &Store<'_>, to: &Store<'_>, switch| {
            plan(node(own), from, to, switch).map_err(|error| error.to_string())
        };
        let both = |from, to| Ok(CopyPlan { from: node(from), to: node(to) });
        let embedded = store(&carts, Some(2), &[2]);
        let anywhere = store(&cache, None, &[1, 2, 3]);
        assert_eq!(planned(3, &embedded, &anywhere, true), both(2, 2));
        assert_eq!(planned(3, &anywhere, &embedded, false), both(2, 2));
        let uplink = store(&cache, None, &[1, 3]);
        assert_eq!(planned(3, &embedded, &uplink, false), both(2, 3));
        assert_eq!(planned(2, &embedded, &uplink, false), both(2, 1));

        let why = planned(3, &embedded, &uplink, true).unwrap_err();
        let wanted = format!("wattle store mv shop/carts --to {}", node(1).short());
        assert!(why.ends_with(&wanted), "{why}");
        let why = planned(3, &anywhere, &embedded, true).unwrap_err();
        assert!(why.contains("pause the writes") && why.contains("several nodes"), "{why}");
        assert_eq!(planned(3, &store(&cache, None, &[2]), &embedded, true), both(2, 2));
        let why = planned(3, &store(&cache, None, &[1]), &embedded, true).unwrap_err();
        assert!(why.ends_with("give both the same `on`"), "{why}");
    }
}
