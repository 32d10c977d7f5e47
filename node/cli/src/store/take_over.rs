//! `wattle store take-over`.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use clap::Args;
use futures::TryStreamExt as _;
use serde_json::json;
use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::record::{ReplicationMode, StoreInstance};
use wattle_contracts::wire::reasons::Reason;
use wattle_mesh_core::desired_state::Target;
use wattle_mesh_core::routing::carries;
use wattle_node_api::{
    AssignStatus, Client, NODE_IS_REVOKED, Names, NodesReply, ReplicaInfo, ReplicaRole, ReplicaSet,
    TAKE_OVER_QUESTION,
};

use super::sites::{find_store, named};
use super::{find_node, is_there};
use crate::NodeArgs;
use crate::deploy::{confirm, is_interactive};
use crate::output::{print_outcome, shown};
use crate::questions::Asker;
use crate::site::{SiteArgs, declared_app};

/// Timeout for the store to serve afterwards, without and with the time for copying a tiebreaker's data.
const SERVE_TIMEOUT: Duration = Duration::from_secs(30);
pub(super) const COPY_TIMEOUT: Duration = Duration::from_secs(3600);

/// Interval between two queries of the replicas.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Args)]
pub(crate) struct TakeOver {
    /// The store.
    #[arg(value_name = "APP/STORE")]
    store: ComponentId,
    /// The node whose replica continues: its name or id. Default: the reachable one with the newest data.
    #[arg(long, value_name = "NODE")]
    to: Option<String>,
    /// Don't ask for confirmation.
    #[arg(long, short)]
    yes: bool,
    #[command(flatten)]
    site: SiteArgs,
    #[command(flatten)]
    node: NodeArgs,
}

impl TakeOver {
    pub(super) async fn run(self) -> Result<()> {
        let (client, store) = (self.node.client()?, &self.store);
        let nodes: NodesReply = client.get("/v1/nodes").await?;
        let (instance, names) = (self.instance(&client, &nodes).await?, nodes.names());
        let found = find_store(&client, &instance).await?;
        let is_revoked = nodes
            .refused_by
            .iter()
            .any(|one| !one.other_mesh && Reason::NodeRevoked.matches(&one.reason));
        ensure!(!is_revoked, "nothing was changed: {NODE_IS_REVOKED}");
        let set = found.and_then(|one| one.replication);
        let set =
            set.with_context(|| shown(&format!("this node knows no replica of {instance}")))?;
        if let Some(leader) = set.leader {
            bail!(
                "{instance} serves, with node {} as its leader, so nothing was changed",
                names.short(leader)
            );
        }
        let wanted = self.to.as_ref().map(|to| find_node(&nodes, to)).transpose()?;
        let chosen = choose(&set, wanted.map(|node| node.id), &nodes)?;
        let effect = shown(&effect(&instance, &set, chosen, &names));
        ensure!(self.yes || is_interactive(), "{effect}; confirm with --yes");
        eprintln!("{effect}.");
        if !self.yes {
            confirm()?;
        }

        let (asker, name) = (Asker::new(&self.node, &nodes)?, shown(&names.short(chosen.node)));
        let lines = asker
            .ask::<AssignStatus, _>(chosen.node, store, TAKE_OVER_QUESTION, &instance.site)
            .await;
        let lines = lines.with_context(|| {
            format!("can't ask node {name} (this command also works on that node)")
        })?;
        match lines.try_collect::<Vec<_>>().await?.pop() {
            Some(AssignStatus::Done) => {}
            Some(AssignStatus::Failed { why }) => bail!("node {name}: {}", shown(&why)),
            None => bail!("node {name} stopped responding; see: wattle store ls {}", store.app),
        }
        let leader = until_serving(&client, &instance).await?;
        let outcome =
            json!({ "store": store, "site": instance.site, "from": chosen.node, "leader": leader });
        let text = shown(&format!(
            "{instance} serves again, with node {} as its leader",
            names.short(leader)
        ));
        print_outcome(self.node.json, &outcome, &format!("{text}\n"))
    }

    /// The addressed store, if it is one that a live node can continue.
    async fn instance(&self, client: &Client, nodes: &NodesReply) -> Result<StoreInstance> {
        let (store, app) = (&self.store, declared_app(client, &self.store).await?);
        let spec = app.as_ref().and_then(|app| app.providers.get(&store.name));
        let spec = spec.with_context(|| {
            format!("no store `{store}` is declared in this mesh; see: wattle store ls")
        })?;
        match spec.replication_mode() {
            Some(ReplicationMode::Majority) => {}
            Some(_) => bail!("`{store}` is an each-side store, which needs no quorum"),
            None => bail!("`{store}` has no replicas, so no other node has its data"),
        }
        let site = match self.site.instance(store, &Target::Provider(spec), nodes) {
            // A site that has lost all its nodes may have left a tiebreaker.
            Err(_) if named(&self.site).is_some_and(|site| spec.per == Some(site.label)) => {
                named(&self.site)
            }
            found => found?.map(|found| found.site.into()),
        };
        let instance = StoreInstance { store: store.clone(), site };
        let mut live = nodes.nodes.iter().filter(|node| is_there(nodes, node.id));
        ensure!(
            live.any(|node| instance.is_used_by(&node.labels) && carries(&node.labels, &spec.on)),
            "no reachable node can serve {}, so nothing was changed: run this command at its site, or first replace a \
             node there (wattle up --replaces)",
            shown(&instance.to_string())
        );
        Ok(instance)
    }
}

/// The replica on the node `wanted`, or else the one with the greatest log.
fn choose<'s>(
    set: &'s ReplicaSet,
    wanted: Option<NodeId>,
    nodes: &NodesReply,
) -> Result<&'s ReplicaInfo> {
    let able = set
        .members
        .iter()
        .filter(|one| one.log.is_some() && wanted.is_none_or(|node| one.node == node));
    let is_self = |id| nodes.nodes.iter().any(|node| node.is_self && node.id == id);
    let best =
        able.max_by_key(|one| (one.log, one.role != ReplicaRole::Tiebreaker, is_self(one.node)));
    best.context(match wanted {
        Some(_) => "that node can't be reached, or has no complete replica; see: wattle store ls",
        None => "no reachable node has a complete replica: start one, or restore its backup (wattle restore)",
    })
}

/// The consequences of continuing with `chosen` alone.
fn effect(
    instance: &StoreInstance,
    set: &ReplicaSet,
    chosen: &ReplicaInfo,
    names: &Names,
) -> String {
    let named = |is_one: &dyn Fn(&ReplicaInfo) -> bool| {
        let nodes: Vec<NodeId> =
            set.members.iter().filter(|one| is_one(one)).map(|one| one.node).collect();
        (!nodes.is_empty()).then(|| names.all(&nodes))
    };
    let mut text =
        format!("this continues {instance} with the data on node {}", names.short(chosen.node));
    if chosen.role == ReplicaRole::Detached {
        text.push_str(", which is from a backup: later writes are lost");
    }
    text.extend(
        named(&|one| one.log > chosen.log)
            .map(|newer| format!("; the newer writes on {newer} are lost")),
    );
    text.extend(named(&|one| !one.reachable).map(|away| {
        format!(
            "; writes that only {away} received are lost, including any that they accept from now on. If they return, \
             they are fenced, and their data is set aside"
        )
    }));
    text
}

/// Waits until `instance` serves, and returns its leader.
async fn until_serving(client: &Client, instance: &StoreInstance) -> Result<NodeId> {
    let begun = Instant::now();
    loop {
        let store =
            find_store(client, instance).await?.context("the store is no longer declared")?;
        let set = store.replication.context("the store no longer has replicas")?;
        if let Some(leader) = set.leader {
            return Ok(leader);
        }
        let is_copying =
            set.members.iter().any(|one| one.reachable && one.role == ReplicaRole::Learner);
        ensure!(
            begun.elapsed() < if is_copying { COPY_TIMEOUT } else { SERVE_TIMEOUT },
            "the store was taken over, but does not serve yet: {}",
            shown(&store.problem.unwrap_or_default())
        );
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
