//! The path of `wattle store sql` and `wattle store kv` to the node that serves a store.

use std::io::{self, IsTerminal as _};
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow, bail};
use clap::Args;
use futures::TryStreamExt as _;
use serde::Serialize;
use tokio::time::sleep;
use wattle_contracts::call::ErrorKind;
use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::manifest::read_limited;
use wattle_contracts::record::{App, ProviderKind, ProviderSpec, ReplicationMode, StoreInstance};
use wattle_contracts::wire::reasons::Reason;
use wattle_mesh_core::desired_state::Target;
use wattle_mesh_core::routing::carries;
use wattle_mesh_core::stores::Writers;
use wattle_node_api::{
    BACKUP_STORE_QUESTION, COPY_IS_READ_ONLY, Client, ClientError, DataLine, DeclaredStore,
    KEY_VALUE_QUESTION, MemberStatus, NODE_IS_REVOKED, NodeInfo, NodesReply, OfficeCopy, PastState,
    RESTORE_POINT_QUESTION, RESTORE_STORE_QUESTION, ReplicaSet, SQL_QUESTION,
};
use wattle_node_local::input::read_file;

use crate::NodeArgs;
use crate::output::shown;
use crate::questions::Asker;
use crate::site::{SiteArgs, declared_app, fetch_roster};
use crate::store::history::FoundFollowers;
use crate::store::moment::Moment;
use crate::store::office_copy::{self, FoundCopies};
use crate::store::replicas::serving_replica;
use crate::store::{closed_namesake, find_store};

/// The time for which a request is repeated while the store's leader changes, and the pause between two attempts.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// The node has stopped serving the store, and has not begun the request.
#[derive(Debug, thiserror::Error)]
#[error("{}", Reason::NotLeading)]
struct NotBegun;

/// Most replicas of the store work, and are about to have a leader.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Electing(String);

/// The flags that select the instance of a store, and the node through which it is reached.
#[derive(Args, Clone)]
pub(crate) struct StoreArgs {
    #[command(flatten)]
    pub(crate) site: SiteArgs,
    #[command(flatten)]
    pub(crate) node: NodeArgs,
    /// The time whose state is read from the store's history, instead of the store.
    #[arg(skip)]
    pub(crate) moment: Option<Moment>,
    /// Whether the question changes the store, and so needs a replica on one of its `writers`.
    #[arg(skip)]
    pub(crate) is_write: bool,
}

impl StoreArgs {
    /// Sends a question about `store` to its node, and passes the response to `on_line` until that returns false. Fails
    /// unless the node confirms its success. Returns the office's copy, if that has answered in place of the store.
    pub(crate) async fn ask(
        &self,
        store: &ComponentId,
        question: (&str, &impl Serialize),
        on_line: &mut dyn FnMut(DataLine) -> Result<bool>,
    ) -> Result<Option<OfficeCopy>> {
        self.ask_at(None, store, question, on_line).await
    }

    /// Like [`Self::ask`], but sends it to `home`, if that is given.
    pub(crate) async fn ask_at(
        &self,
        home: Option<NodeId>,
        store: &ComponentId,
        question: (&str, &impl Serialize),
        on_line: &mut dyn FnMut(DataLine) -> Result<bool>,
    ) -> Result<Option<OfficeCopy>> {
        if let Some(moment) = self.moment {
            return self.ask_history(moment, store, question, on_line).await.map(|()| None);
        }

        let until = Instant::now() + HANDOVER_TIMEOUT;
        loop {
            match self.ask_once(home, store, question, on_line).await {
                Err(error)
                    if (error.is::<NotBegun>() || error.is::<Electing>())
                        && Instant::now() < until =>
                {
                    sleep(RETRY_DELAY).await
                }
                outcome => return outcome,
            }
        }
    }

    /// The way to `home`, or else to the node that serves `store` now, for a series of questions that change it.
    pub(crate) async fn connect(
        &self,
        home: Option<NodeId>,
        store: &ComponentId,
    ) -> Result<(Asker, NodeId)> {
        let client = self.node.client()?;
        let nodes: NodesReply = client.get("/v1/nodes").await?;
        let app = declared_app(&client, store).await?;
        let node = match home {
            Some(node) => node,
            None => {
                self.locate(&client, store, spec_of(app.as_ref(), store)?, &nodes, true).await?.0
            }
        };
        Ok((Asker::new(&self.node, &nodes)?, node))
    }

    /// The kind of `store`. At an earlier time it may have had another, or it may have been removed since.
    pub(crate) async fn kind_of(&self, store: &ComponentId) -> Result<ProviderKind> {
        if let Some(moment) = self.moment {
            let (_, _, PastState { contract, .. }) = self.find_past(moment, store).await?;
            return ProviderKind::embedded(&contract).with_context(|| {
                format!("this version of Wattle can't read a store of `{contract}`")
            });
        }

        let app = declared_app(&self.node.client()?, store).await?;
        Ok(spec_of(app.as_ref(), store)?.kind.clone())
    }

    /// The state of `store` at `moment`, and the way to its node. The store may have been removed since.
    async fn find_past(
        &self,
        moment: Moment,
        store: &ComponentId,
    ) -> Result<(Asker, NodeId, PastState)> {
        let client = self.node.client()?;
        let app = declared_app(&client, store).await?;
        let spec = app.as_ref().and_then(|app| app.providers.get(&store.name));
        let nodes: NodesReply = client.get("/v1/nodes").await?;
        let asker = Asker::new(&self.node, &nodes)?;
        let site = match (self.site.named(), spec) {
            // A site that is closed or lost has no nodes.
            (Some(named), Some(spec)) if spec.per.as_ref() == Some(&named.label) => Some(named),
            (_, Some(spec)) => {
                self.site.instance(store, &Target::Provider(spec), &nodes)?.map(|it| it.site)
            }
            (named, None) => named,
        };

        let site = site.map(Into::into);
        let found = FoundFollowers::at(&asker, &nodes, (store, spec), site.clone(), moment).await?;
        let (node, state) = found
            .state_of(site.as_ref(), &nodes)
            .with_context(|| format!("`{store}` can't be read at {moment}"))?;
        Ok((asker, node, state))
    }

    /// Sends a question about that state.
    async fn ask_history(
        &self,
        moment: Moment,
        store: &ComponentId,
        (question, arguments): (&str, &impl Serialize),
        on_line: &mut dyn FnMut(DataLine) -> Result<bool>,
    ) -> Result<()> {
        let (asker, node, state) = self.find_past(moment, store).await?;
        if state.taken_ms != moment.0 {
            eprintln!(
                "wattle: using the snapshot of {}, the last before that time",
                Moment(state.taken_ms)
            );
        }

        let mut lines = asker.ask_for_data(node, &state.name, question, arguments).await?;
        loop {
            let wants_more =
                match lines.try_next().await?.context("the node's response was interrupted")? {
                    DataLine::Done => false,
                    DataLine::Failed(why) => bail!(why),
                    line => on_line(line)?,
                };
            if !wants_more {
                return Ok(());
            }
        }
    }

    /// The node that is to become the home of `store`, if that waits for a backup in a rebuilt site.
    pub(crate) async fn awaiting_home(
        &self,
        store: &ComponentId,
    ) -> Result<Option<(NodeId, StoreInstance)>> {
        let client = self.node.client()?;
        let app = declared_app(&client, store).await?;
        let spec = app.as_ref().and_then(|app| app.providers.get(&store.name));
        let Some(spec) = spec.filter(|spec| spec.keeps_office_copy()) else { return Ok(None) };
        let nodes: NodesReply = client.get("/v1/nodes").await?;
        let Ok(Some(found)) = self.site.instance(store, &Target::Provider(spec), &nodes) else {
            return Ok(None);
        };

        let instance = StoreInstance { store: store.clone(), site: Some(found.site.into()) };
        let awaits_backup = find_store(&client, &instance).await?.is_some_and(is_awaiting_backup);
        // Always the same node, so that an interrupted restore leaves no data on another.
        let live =
            found.nodes.iter().filter(|node| node.is_self || node.status == MemberStatus::Alive);
        Ok(live.map(|node| node.id).min().filter(|_| awaits_backup).map(|node| (node, instance)))
    }

    /// The office's newest copy of the addressed instance of `store`, with its node.
    async fn find_copy(
        &self,
        asker: &Asker,
        store: &ComponentId,
        spec: &ProviderSpec,
        nodes: &NodesReply,
    ) -> Result<Option<(NodeId, OfficeCopy)>> {
        let instance = self.site.instance(store, &Target::Provider(spec), nodes);
        let site = self.site.named().or(instance.ok().flatten().map(|found| found.site));
        let instance = StoreInstance { store: store.clone(), site: site.map(Into::into) };
        let set = find_store(asker.client(), &instance).await?.and_then(|one| one.replication);
        let mut found =
            FoundCopies::ask(asker, nodes, (store, instance.site.as_ref()), set.as_ref()).await;

        // A site that responds may have newer data, and its own trouble is what the operator needs to hear.
        let is_at_site = |id: NodeId| {
            nodes.nodes.iter().any(|it| it.id == id && instance.is_used_by(&it.labels))
        };
        if set.iter().flat_map(|set| &set.members).any(|one| one.reachable && is_at_site(one.node))
        {
            found.copies.retain(|(_, copy)| copy.is_carried());
        }
        match (found.newest()?, found.failure) {
            (None, Some(error)) if spec.office_copy => Err(error.into()),
            (newest, _) => Ok(newest),
        }
    }

    async fn ask_once(
        &self,
        home: Option<NodeId>,
        store: &ComponentId,
        (question, arguments): (&str, &impl Serialize),
        on_line: &mut dyn FnMut(DataLine) -> Result<bool>,
    ) -> Result<Option<OfficeCopy>> {
        let client = self.node.client()?;
        let app = declared_app(&client, store).await?;
        let spec = spec_of(app.as_ref(), store)?;
        let nodes: NodesReply = client.get("/v1/nodes").await?;
        let asker = Asker::new(&self.node, &nodes)?;
        let is_write =
            self.is_write || [RESTORE_STORE_QUESTION, RESTORE_POINT_QUESTION].contains(&question);
        let located = match home {
            Some(node) => Ok((node, String::new(), false)),
            None => self.locate(&client, store, spec, &nodes, is_write).await,
        };
        let (node, copy, place, is_replicated) = match located {
            Ok((node, place, is_replicated)) => (node, None, place, is_replicated),
            Err(error) if spec.keeps_office_copy() && !error.is::<Electing>() => {
                let Some((node, copy)) = self.find_copy(&asker, store, spec, &nodes).await? else {
                    if let Some(site) = self.site.named()
                        && let Ok(roster) = fetch_roster(&client).await
                        && let Some(advice) = closed_namesake(&roster, &site.into())
                    {
                        bail!("{error:#}; {advice}");
                    }
                    if spec.office_copy && !nodes.offline_sites.is_empty() {
                        bail!(
                            "{error:#}; no bundle has brought a copy of it to a reachable node of this site"
                        );
                    }
                    return Err(error);
                };
                if ![SQL_QUESTION, KEY_VALUE_QUESTION, BACKUP_STORE_QUESTION].contains(&question) {
                    let refusal = if question == RESTORE_POINT_QUESTION {
                        // That command has its own ways to a site without contact.
                        anyhow!("{} can't be reached", copy.instance)
                    } else {
                        anyhow!("{} can't be reached, and {COPY_IS_READ_ONLY}", copy.instance)
                    };
                    return Err(with_rebuild(refusal, &client, Some(&copy)).await);
                }
                eprintln!("wattle: using the {}", office_copy::origin(&copy, &nodes));
                (node, Some(copy), String::new(), false)
            }
            Err(error) => return Err(error),
        };

        let target = copy.as_ref().map_or(store, |copy| &copy.name).clone();
        let on_node = || format!("`{store}`{place} on {}", shown(&nodes.names().short(node)));
        let lines = asker.ask_for_data(node, &target, question, arguments).await;
        let not_running = Reason::NotRunning { target: store, node }.to_string();
        let has_moved = |why: &str| {
            is_replicated
                && (why.ends_with(&Reason::NotLeading.to_string()) || why.ends_with(&not_running))
        };
        let mut lines = match lines {
            Err(error) if has_moved(&error.to_string()) => bail!(NotBegun),
            // A leader that stops hands over first, and then closes its connections.
            Err(ClientError::Refused(error))
                if is_replicated
                    && error.not_begun
                    && error.kind == Some(ErrorKind::Unreachable) =>
            {
                return Err(anyhow!(error.error).context(NotBegun).context(on_node()));
            }
            Err(error) => {
                return Err(with_rebuild(
                    anyhow!(error).context(on_node()),
                    &client,
                    copy.as_ref(),
                )
                .await);
            }
            Ok(lines) => lines,
        };
        let mut has_begun = false;
        let interrupted =
            || format!("the response of {} was interrupted, so the outcome is unknown", on_node());
        loop {
            match lines.try_next().await.with_context(interrupted)?.with_context(interrupted)? {
                DataLine::Done => {
                    // Its stores still respond, so that their data can be saved.
                    if nodes.is_told_revoked() {
                        eprintln!("wattle: warning: {NODE_IS_REVOKED}");
                    }
                    return Ok(copy);
                }
                DataLine::Failed(why) if !has_begun && Reason::NotLeading.matches(&why) => {
                    bail!(NotBegun)
                }
                DataLine::Failed(why) => {
                    return Err(with_rebuild(anyhow!(why), &client, copy.as_ref()).await);
                }
                line => {
                    has_begun = true;
                    if !on_line(line)? {
                        return Ok(copy);
                    }
                }
            }
        }
    }

    /// The node that serves `store`, the words for its site, and whether it is replicated.
    async fn locate(
        &self,
        client: &Client,
        store: &ComponentId,
        spec: &ProviderSpec,
        nodes: &NodesReply,
        is_write: bool,
    ) -> Result<(NodeId, String, bool)> {
        let instance = self.site.instance(store, &Target::Provider(spec), nodes);
        // A site whose home has left it may have no node.
        let found = instance.as_ref().ok().and_then(Option::as_ref);
        let site = found.map(|found| found.site.clone()).or_else(|| self.site.named());
        let wanted = StoreInstance { store: store.clone(), site: site.map(Into::into) };
        let is_listed = spec.is_elected() || spec.replication.is_some();
        let mut elected = if is_listed { find_store(client, &wanted).await? } else { None };
        if let Some(set) = elected.as_mut().and_then(|one| one.replication.as_mut()) {
            keep_trusted(set, &wanted, spec, nodes, is_write)?;
        }
        self.choose_node(&wanted, spec, nodes, elected)
    }

    /// The same for the store `wanted`, given its entry in the list of the `elected` and replicated stores.
    pub(crate) fn choose_node(
        &self,
        wanted: &StoreInstance,
        spec: &ProviderSpec,
        nodes: &NodesReply,
        mut elected: Option<DeclaredStore>,
    ) -> Result<(NodeId, String, bool)> {
        let store = &wanted.store;
        let instance = self.site.instance(store, &Target::Provider(spec), nodes);
        let replicas = elected.as_mut().and_then(|one| one.replication.take());
        // Replicas keep serving at a site of which `on` selects no node.
        if instance.is_err()
            && let Some(site) = self.site.named()
            && let Some(node) = replicas.as_ref().and_then(|set| serving_replica(set, nodes))
            // A node answers from the store of the site that it belongs to now.
            && wanted.is_used_by(&node.labels)
        {
            return Ok((node.id, format!(" at {site}"), true));
        }

        let is_divided = elected.as_ref().is_some_and(|one| one.homes.len() > 1);
        let home = elected
            .as_ref()
            .filter(|one| one.problem.is_none())
            .and_then(|one| one.homes.first().copied());
        let problem = elected.and_then(|one| one.problem);
        if let Some(why) = problem.as_deref().filter(|_| is_divided || instance.is_err()) {
            bail!("{}", shown(why));
        }
        let (candidates, place) = match instance? {
            Some(instance) => (instance.nodes, format!(" at {}", instance.site)),
            None => (nodes.nodes.iter().collect(), String::new()),
        };
        let node = match &replicas {
            Some(set) => serving_replica(set, nodes),
            None => serving_node(store, spec, home.as_slice(), &candidates),
        };
        let Some(node) = node else {
            let is_far = !candidates.is_empty()
                && candidates.iter().all(|node| node.status == MemberStatus::Offline);
            if is_far && !spec.office_copy {
                bail!(
                    "`{store}`{place} is across an air gap: run the command there. With `office_copy = true`, \
                     bundles bring a read-only copy of it to the office"
                );
            }
            if let Some(why) = problem {
                if replicas.as_ref().is_some_and(ReplicaSet::has_majority) {
                    bail!(Electing(shown(&why).to_string()));
                }
                bail!("{}", shown(&why));
            }
            bail!(
                "`{store}`{place} can't be reached now: no node that serves it responds; \
                see: wattle help no-contact"
            );
        };

        // Such a node would answer from the store of its own site.
        if !wanted.is_used_by(&node.labels) {
            bail!(Electing(format!(
                "`{store}`{place} is led by a node of another site; see: wattle store ls"
            )));
        }
        Ok((node.id, place, replicas.is_some()))
    }
}

/// Drops the replicas of an each-side store that its `writers` rule out. Fails if a write has none left.
fn keep_trusted(
    set: &mut ReplicaSet,
    instance: &StoreInstance,
    spec: &ProviderSpec,
    nodes: &NodesReply,
    is_write: bool,
) -> Result<()> {
    let Some(labels) = spec
        .writers
        .as_ref()
        .filter(|_| spec.replication_mode() == Some(ReplicationMode::EachSide))
    else {
        return Ok(());
    };
    let writers = Writers(Some(labels));
    let reader = nodes.nodes.iter().find(|node| node.is_self && !is_write);
    let is_trusted = |node: &NodeInfo| {
        writers.include(&node.labels)
            || reader.is_some_and(|own| writers.let_pass(&node.labels, &own.labels))
    };

    set.members
        .retain(|one| nodes.nodes.iter().any(|node| node.id == one.node && is_trusted(node)));
    if is_write && serving_replica(set, nodes).is_none() {
        bail!(
            "only nodes with {labels} may change {instance} (`writers`), and none with a replica can be reached; see: wattle store ls"
        );
    }
    Ok(())
}

fn is_awaiting_backup(store: DeclaredStore) -> bool {
    store.identity.awaits_backup && !store.replication.is_some_and(|set| set.has_contact())
}

/// Adds the cause to an `error` of the office's `copy`, if that has answered because a rebuild is unfinished.
async fn with_rebuild(
    error: anyhow::Error,
    client: &Client,
    copy: Option<&OfficeCopy>,
) -> anyhow::Error {
    if let Some(OfficeCopy { instance, .. }) = copy
        && let Some(command) = instance.rebuild_command()
        && let Ok(Some(store)) = find_store(client, instance).await
        && is_awaiting_backup(store)
    {
        return anyhow!(
            "{instance} takes no writes until the rebuild of its site is finished. Once a new machine has joined, run \
             `{command}` again; at an offline site, `wattle bundle setup` finishes it (the office's copy has answered: {error:#})"
        );
    }
    error
}

/// The live node that serves `store`, among the nodes of one site or of the whole mesh. Its `elected` homes count
/// before the nodes' own reports, which lag behind a move.
pub(crate) fn serving_node<'a>(
    store: &ComponentId,
    spec: &ProviderSpec,
    elected: &[NodeId],
    nodes: &[&'a NodeInfo],
) -> Option<&'a NodeInfo> {
    let is_home = |node: &NodeInfo| spec.node == Some(node.id) || elected.contains(&node.id);
    let serves = |node: &&NodeInfo| {
        if spec.kind.is_stateful() {
            is_home(node) || (node.runs.contains(store) && carries(&node.labels, &spec.on))
        } else {
            carries(&node.labels, &spec.on)
        }
    };
    let live =
        nodes.iter().copied().filter(|node| node.is_self || node.status == MemberStatus::Alive);
    live.filter(serves).max_by_key(|node| (is_home(node), node.is_self, node.connected))
}

/// The declaration of `store` in its `app`.
pub(crate) fn spec_of<'a>(app: Option<&'a App>, store: &ComponentId) -> Result<&'a ProviderSpec> {
    app.and_then(|app| app.providers.get(&store.name)).with_context(|| {
        format!("no provider `{store}` is declared in this mesh; see: wattle app ls")
    })
}

/// Reads a file of at most `max` bytes; standard input for `-`.
pub(crate) fn read_input(path: &Path, max: usize) -> Result<Vec<u8>> {
    if path != Path::new("-") {
        return read_file(path, max).with_context(|| format!("can't read {}", path.display()));
    }
    if io::stdin().is_terminal() {
        eprintln!("wattle: reading standard input; end it with Ctrl-D");
    }
    read_limited(io::stdin().lock(), max).context("can't read standard input")
}
