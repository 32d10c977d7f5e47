//! `wattle store take-over`.

mod choice;

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use clap::Args;
use futures::TryStreamExt as _;
use serde_json::json;
use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::record::{ProviderSpec, ReplicationMode, StoreInstance};
use wattle_mesh_core::desired_state::Target;
use wattle_mesh_core::routing::carries;
use wattle_node_api::{
    AppsReply, CONTINUE_STORE_QUESTION, Client, ContinueStatus, ContinueStore, ContinueWith,
    NODE_IS_REVOKED, NodesReply, ReplicaRole, ReplicaSet, StoreState, TAKE_OVER_QUESTION,
};

use self::choice::Choice;
use super::ls::stored;
use super::sites::{find_store, named};
use super::{find_node, is_there, name_unanswered};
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
    /// Switch to this copy that was set aside, even while the store serves. Its present data is set aside instead.
    #[arg(long, value_name = "APP/COPY")]
    from: Option<ComponentId>,
    /// The node whose data continues: its name or id. Default: the reachable one with the newest data. If no reachable
    /// node has a replica's data, the store starts again on this node without it.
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
        let client = self.node.client()?;
        let store = &self.store;
        let nodes: NodesReply = client.get("/v1/nodes").await?;
        let app = declared_app(&client, store).await?;
        let spec = app.as_ref().and_then(|app| app.providers.get(&store.name));
        let spec = spec.with_context(|| {
            format!("no store `{store}` is declared in this mesh; see: wattle store ls")
        })?;
        ensure!(!nodes.is_told_revoked(), "nothing was changed: {NODE_IS_REVOKED}");

        let instance = self.instance(spec, &nodes)?;
        match spec.replication_mode() {
            Some(ReplicationMode::Majority) => {
                self.continue_group(&client, &nodes, &instance, spec).await
            }
            Some(_) => bail!("`{store}` is an each-side store, which needs no quorum"),
            None => self.confirm_restored(&client, &nodes, &instance).await,
        }
    }

    async fn continue_group(
        &self,
        client: &Client,
        nodes: &NodesReply,
        instance: &StoreInstance,
        spec: &ProviderSpec,
    ) -> Result<()> {
        let mut live = nodes.nodes.iter().filter(|node| is_there(nodes, node.id));
        ensure!(
            live.any(|node| instance.is_used_by(&node.labels) && carries(&node.labels, &spec.on)),
            "no reachable node can serve {}, so nothing was changed: run this command at its site, or first add a \
             node with the labels of the store and its site, or give them to a node such as its tiebreaker",
            shown(&instance.to_string())
        );
        let set = find_store(client, instance).await?.and_then(|one| one.replication);
        let set =
            set.with_context(|| shown(&format!("this node knows no replica of {instance}")))?;

        let names = nodes.names();
        let choice = self.choose(nodes, instance, &set).await?;
        self.confirm(&choice.effect(instance, &set, &names))?;
        let epoch = self.ask(nodes, choice.node, instance, choice.with).await?;

        let leader = until_serving(client, instance, epoch).await?;
        let outcome = json!({
            "store": self.store,
            "site": instance.site,
            "from": choice.node,
            "leader": leader,
            "epoch": epoch.map(|epoch| epoch.to_string()),
        });
        let text =
            format!("{instance} serves again, with node {} as its leader", names.short(leader));
        print_outcome(self.node.json, &outcome, &format!("{}\n", shown(&text)))
    }

    async fn choose(
        &self,
        nodes: &NodesReply,
        instance: &StoreInstance,
        set: &ReplicaSet,
    ) -> Result<Choice> {
        let names = nodes.names();
        let wanted = self.wanted(nodes)?;
        let app = Some(&self.store.app);
        let is_asked = |node| wanted.is_none_or(|wanted| node == wanted);
        if let Some(name) = &self.from {
            let (rows, failed) = stored(&self.node, nodes, app, is_asked).await?;
            name_unanswered(&failed, &names);
            let copies = rows.into_iter().filter_map(|row| row.kept);
            let copies: Vec<_> =
                copies.filter(|copy| copy.name == *name && copy.of == *instance).collect();
            return Choice::named(name, &copies, &names);
        }

        if let Some(leader) = set.leader {
            bail!(
                "{instance} serves, with node {} as its leader, so nothing was changed",
                names.short(leader)
            );
        }
        if let Some(node) = wanted.filter(|node| set.is_lost() && is_there(nodes, *node)) {
            let (rows, failed) = stored(&self.node, nodes, app, is_asked).await?;
            if let Some((_, why)) = failed.first() {
                bail!("can't ask node {} for its data: {}", shown(&names.short(node)), shown(why));
            }
            let mut own =
                rows.iter().filter(|row| row.store == self.store && row.kept_as.is_none());
            let has_data = own.any(|row| row.state != StoreState::Replica && row.bytes != Some(0));
            return Ok(Choice::anew(node, has_data));
        }
        let own = nodes.nodes.iter().find(|node| node.is_self).map(|node| node.id);
        Choice::newest(set, wanted, own)
    }

    /// Lets the home of an unreplicated store serve the data that it has from a backup.
    async fn confirm_restored(
        &self,
        client: &Client,
        nodes: &NodesReply,
        instance: &StoreInstance,
    ) -> Result<()> {
        let refusal = || format!("`{}` has no replicas, so no other node has its data", self.store);
        let home = home_of(client, instance).await?.with_context(refusal)?;
        ensure!(self.from.is_none() && self.wanted(nodes)?.is_none_or(|to| to == home), refusal());
        let request = |is_dry_run| Some(ContinueWith::Restored { is_dry_run });
        self.ask(nodes, home, instance, request(true)).await.with_context(refusal)?;

        let name = nodes.names().short(home);
        self.confirm(&format!(
            "this continues {instance} with the data on node {name}, which is from a backup. If the store was moved or \
             deleted after that backup, the writes that this node accepts from now on won't be part of it"
        ))?;
        self.ask(nodes, home, instance, request(false)).await?;

        let outcome = json!({ "store": self.store, "site": instance.site, "from": home });
        let text = shown(&format!("{instance} serves again, on node {name}"));
        print_outcome(self.node.json, &outcome, &format!("{text}\n"))
    }

    /// Makes `node` continue the store, `with` other data or else with its replica. Returns the new epoch.
    async fn ask(
        &self,
        nodes: &NodesReply,
        node: NodeId,
        instance: &StoreInstance,
        with: Option<ContinueWith>,
    ) -> Result<Option<u64>> {
        let site = instance.site.clone();
        let (question, arguments) = match with {
            Some(with) => {
                (CONTINUE_STORE_QUESTION, serde_json::to_value(ContinueStore { site, with })?)
            }
            None => (TAKE_OVER_QUESTION, serde_json::to_value(site)?),
        };

        let asker = Asker::new(&self.node, nodes)?;
        let name = shown(&nodes.names().short(node));
        let lines = asker.ask::<ContinueStatus, _>(node, &self.store, question, &arguments).await;
        let lines = lines.with_context(|| {
            format!("can't ask node {name} (this command also works on that node)")
        })?;
        match lines.try_collect::<Vec<_>>().await?.pop() {
            Some(ContinueStatus::Done { epoch }) => Ok(epoch),
            Some(ContinueStatus::Failed { why }) => bail!("node {name}: {}", shown(&why)),
            None => {
                bail!("node {name} stopped responding; see: wattle store ls {}", self.store.app)
            }
        }
    }

    fn confirm(&self, effect: &str) -> Result<()> {
        let effect = shown(effect);
        ensure!(self.yes || is_interactive(), "{effect}; confirm with --yes");
        eprintln!("{effect}.");
        if self.yes { Ok(()) } else { confirm() }
    }

    fn wanted(&self, nodes: &NodesReply) -> Result<Option<NodeId>> {
        self.to.as_ref().map(|to| find_node(nodes, to).map(|node| node.id)).transpose()
    }

    /// The addressed store.
    fn instance(&self, spec: &ProviderSpec, nodes: &NodesReply) -> Result<StoreInstance> {
        let site = match self.site.instance(&self.store, &Target::Provider(spec), nodes) {
            // A site that has lost all its nodes may have left a tiebreaker.
            Err(_) if named(&self.site).is_some_and(|site| spec.per == Some(site.label)) => {
                named(&self.site)
            }
            found => found?.map(|found| found.site.into()),
        };
        Ok(StoreInstance { store: self.store.clone(), site })
    }
}

/// The home of an unreplicated store, if it has exactly one.
async fn home_of(client: &Client, instance: &StoreInstance) -> Result<Option<NodeId>> {
    if let Some(elected) = find_store(client, instance).await? {
        return Ok(elected.homes.first().copied().filter(|_| elected.homes.len() == 1));
    }
    let apps: AppsReply = client.get("/v1/apps").await?;
    let mut providers = apps.apps.iter().flat_map(|app| &app.providers);
    Ok(providers.find(|one| one.id == instance.store).and_then(|one| one.home))
}

/// Waits until `instance` serves in the `epoch`, if that is known, and returns its leader.
async fn until_serving(
    client: &Client,
    instance: &StoreInstance,
    epoch: Option<u64>,
) -> Result<NodeId> {
    let begun = Instant::now();
    loop {
        let store =
            find_store(client, instance).await?.context("the store is no longer declared")?;
        let set = store.replication.context("the store no longer has replicas")?;
        if let Some(leader) = set.leader.filter(|_| set.serving_epoch() >= epoch) {
            ensure!(
                epoch.is_none() || set.serving_epoch() == epoch,
                "a later take-over has replaced this one; see: wattle store ls {}",
                instance.store.app
            );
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
