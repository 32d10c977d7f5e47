//! `wattle store ls`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context as _, Result};
use clap::Args;
use futures::{StreamExt as _, TryStreamExt as _};
use serde::Serialize;
use tokio::time::timeout;
use wattle_contracts::id::{AppName, CellName, ComponentId, NodeId};
use wattle_contracts::record::{StoreInstance, StoreSite};
use wattle_mesh_core::deployment::ReplicaTrouble;
use wattle_node_api::{
    AppsReply, ClientError, DeclaredStore, KeptCopyInfo, MemberStatus, Names, NodesReply,
    OfficeCopy, STORES_OF_ALL, StoreIdentity, StoreInfo, StoreState, last_write_text,
};

use super::office_copy;
use super::replicas::ReplicaRow;
use super::sites::{StoreScope, declared_stores};
use super::{bytes, is_there, name_unanswered};
use crate::NodeArgs;
use crate::output::{print, print_json, shown, table, terminal_width};
use crate::questions::Asker;
use crate::recovery::{Emergencies, Emergency};
use crate::site::SiteArgs;

/// The number of nodes that are queried concurrently.
const ASKED_AT_ONCE: usize = 32;

/// Timeout for a node to count the contents of its stores.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Args)]
pub(crate) struct Ls {
    /// Only the stores of this app.
    app: Option<AppName>,
    #[command(flatten)]
    site: SiteArgs,
    #[command(flatten)]
    node: NodeArgs,
}

/// The data of one store on one node.
#[derive(Debug, Serialize)]
pub(super) struct Row {
    pub(super) store: ComponentId,
    /// The site whose data it is, for a store with `per`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) site: Option<StoreSite>,
    pub(super) node: NodeId,
    /// Whether the node can be reached now.
    pub(super) reachable: bool,
    /// Whether the node is across an air gap.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    offline: bool,
    /// `home`, `undeclared`, `arriving`, `copy`, `switched`, `disputed`, `replica`, `fenced` or `office-copy`.
    pub(super) state: StoreState,
    /// The provider that it was switched to, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) switched_to: Option<ComponentId>,
    /// Whether damage was found in it.
    pub(super) damaged: bool,
    /// Whether it is a copy whose data was never handed to another home.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) only_copy: bool,
    /// The number of keys, rows or objects; `null` if the node has not reported it.
    pub(super) entries: Option<u64>,
    /// The bytes of keys and values.
    pub(super) bytes: Option<u64>,
    /// The name under which the node keeps the data, if that is not the store's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) kept_as: Option<ComponentId>,
    /// Its origin, if it is the office's copy of a site's store.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) office_copy: Option<OfficeCopy>,
    /// The other nodes with replicas of undeclared data.
    #[serde(skip)]
    pub(super) other_replicas: Vec<NodeId>,
    /// Its origin, if it was set aside.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) kept: Option<KeptCopyInfo>,
    /// The number of messages that wait in its outbox, if there are any and no app declares it.
    #[serde(skip_serializing_if = "Option::is_none")]
    undelivered: Option<u64>,
    /// The store's identity, in the rows of its home or its replicas.
    #[serde(flatten)]
    identity: Option<StoreIdentity>,
    #[serde(flatten)]
    replica: Option<ReplicaRow>,
}

impl Ls {
    pub(super) async fn run(self) -> Result<()> {
        let client = self.node.client()?;
        let nodes: NodesReply = client.get("/v1/nodes").await?;
        let apps: AppsReply = client.get("/v1/apps").await?;
        let mut scope = StoreScope::new(&self.site, &client, &nodes).await?;
        let replicated = scope.add_replicated(&client, self.app.as_ref()).await?;
        let (mut rows, failed) = stored_in(&scope, &self.node, &nodes, self.app.as_ref()).await?;
        add_replicas(&mut rows, &replicated, &scope);
        // A declared store is listed even if its home does not respond, or has no data yet.
        let mut known: BTreeSet<(ComponentId, NodeId)> = rows
            .iter()
            .filter(|row| row.office_copy.is_none())
            .map(|row| (row.store.clone(), row.node))
            .collect();
        let is_wanted = |store: &ComponentId| self.app.as_ref().is_none_or(|app| store.app == *app);
        let elected = || scope.elected.iter().filter(|one| is_wanted(&one.instance.store));
        let elected_homes = elected().flat_map(|one| {
            one.homes
                .iter()
                .map(|home| (&one.instance.store, one.instance.site.clone(), *home, None))
        });
        let providers = apps.apps.iter().flat_map(|app| &app.providers);
        let named_homes = providers
            .filter(|one| is_wanted(&one.id) && one.replication.is_none())
            .filter_map(|one| {
                let home = one.home.filter(|home| scope.has_node(*home))?;
                Some((&one.id, None, home, one.failing.get(&home)))
            });
        for (store, site, home, failure) in elected_homes.chain(named_homes) {
            if !known.insert((store.clone(), home)) {
                continue;
            }
            let is_known = is_there(&nodes, home) && !failed.iter().any(|(node, _)| *node == home);
            let nothing = is_known.then_some(0);
            rows.push(Row {
                reachable: is_known,
                damaged: failure
                    .is_some_and(|why| ReplicaTrouble::of(why) == ReplicaTrouble::Damaged),
                entries: nothing,
                bytes: nothing,
                ..Row::unknown(StoreInstance { store: store.clone(), site }, home, StoreState::Home)
            });
        }
        let far = nodes.nodes.iter().filter(|node| node.status == MemberStatus::Offline);
        let far: BTreeSet<NodeId> = far.map(|node| node.id).collect();
        rows.iter_mut().for_each(|row| row.offline = far.contains(&row.node));
        rows.sort_by_cached_key(|row| {
            let role = row.replica.as_ref().map(ReplicaRow::role);
            (row.store.clone(), row.site.clone(), role.is_none(), role, row.state.clone(), row.node)
        });
        let problems: BTreeSet<&String> =
            elected().chain(&replicated).filter_map(|one| one.problem.as_ref()).collect();
        problems.iter().for_each(|problem| eprintln!("wattle: {}", shown(problem)));
        warn_of_undelivered(&rows, &nodes);
        if self.node.json {
            let plain = declared_stores(&client, &[("replicas", "false"), ("all", "true")]).await?;
            add_identities(&mut rows, plain.iter().chain(&replicated));
            return print_json(&rows);
        }
        let names = nodes.names();
        name_unanswered(&failed, &names);
        for provider in apps.apps.iter().flat_map(|app| &app.providers) {
            let why = provider.home.and_then(|home| provider.failing.get(&home));
            let why = why.filter(|why| !problems.contains(why));
            if let Some(why) = why.filter(|_| rows.iter().any(|row| row.store == provider.id)) {
                eprintln!("wattle: {}: {}", provider.id, shown(why));
            }
        }
        print_rows(&rows, &nodes)?;

        let mut emergencies = Emergencies::default();
        elected().chain(&replicated).for_each(|store| emergencies.add_store(store));
        emergencies.add_if(rows.iter().any(|row| row.damaged), Emergency::DamagedData);
        let is_away = |row: &Row| !row.reachable && !row.offline;
        emergencies.add_if(rows.iter().any(is_away), Emergency::DeadMachine);
        emergencies.print();
        Ok(())
    }
}

fn print_rows(rows: &[Row], nodes: &NodesReply) -> Result<()> {
    let names = nodes.names();
    if rows.iter().any(|row| row.site.is_some()) {
        let with_site = |row: &Row| {
            let [store, node, entries, size, state] = row.cells(nodes, &names);
            let site = row.site.as_ref().map_or("-".into(), |site| site_cell(site, nodes));
            [store, site, node, entries, size, state]
        };
        let rows: Vec<_> = rows.iter().map(with_site).collect();
        return print(&table(["STORE", "SITE", "NODE", "ENTRIES", "SIZE", "STATE"], &rows));
    }
    let rows: Vec<_> = rows.iter().map(|row| row.cells(nodes, &names)).collect();
    print(&table(["STORE", "NODE", "ENTRIES", "SIZE", "STATE"], &rows))
}

/// The column `SITE`. Only a terminal also gets the site's name, since scripts depend on the label.
fn site_cell(site: &StoreSite, nodes: &NodesReply) -> String {
    let is_named = site.label == CellName::LABEL && terminal_width().is_some();
    let id: Option<CellName> = site.value.parse().ok().filter(|_| is_named);
    match id.as_ref().map(|id| nodes.site_title(id)) {
        Some(name) if name != site.value => shown(&format!("{name} ({site})")),
        _ => shown(&site.to_string()),
    }
}

/// The stores within `scope`, and the nodes that did not respond.
pub(super) async fn stored_in(
    scope: &StoreScope,
    args: &NodeArgs,
    nodes: &NodesReply,
    app: Option<&AppName>,
) -> Result<(Vec<Row>, Vec<(NodeId, String)>)> {
    // The copies of an offline site's stores are outside of it.
    let is_far =
        !nodes.nodes.iter().any(|node| scope.has_node(node.id) && is_there(nodes, node.id));
    let office: BTreeSet<NodeId> = office_copy::holders(nodes).filter(|_| is_far).collect();
    let is_asked = |node| scope.has_node(node) || office.contains(&node);
    let (mut rows, failed) = stored(args, nodes, app, is_asked).await?;
    let labels: BTreeMap<NodeId, _> =
        nodes.nodes.iter().map(|node| (node.id, &node.labels)).collect();
    rows.retain(|row| match &row.office_copy {
        Some(copy) => scope.site.is_none() || office_copy::is_of(copy, scope.site.as_ref()),
        None => {
            // A site without machines may have nothing left but data that the office has set aside.
            (scope.has_node(row.node) || row.kept.is_some())
                && scope.has_data(row.site.as_ref(), labels.get(&row.node).copied())
        }
    });
    Ok((rows, failed))
}

/// The stores on the nodes that are `asked`, and those of them that did not respond.
pub(super) async fn stored(
    args: &NodeArgs,
    nodes: &NodesReply,
    app: Option<&AppName>,
    asked: impl Fn(NodeId) -> bool,
) -> Result<(Vec<Row>, Vec<(NodeId, String)>)> {
    let asker = Asker::new(args, nodes)?;
    let target = match app {
        Some(app) => format!("{app}/all"),
        None => STORES_OF_ALL.to_owned(),
    };
    let target: ComponentId = target.parse().context("invalid app name")?;
    let asked = nodes
        .nodes
        .iter()
        .filter(|node| asked(node.id) && is_there(nodes, node.id))
        .map(|node| node.id);
    let answers = asked.map(async |node| {
        let answer = async {
            let lines = asker.ask::<StoreInfo, _>(node, &target, "stores", &()).await?;
            lines.try_collect::<Vec<_>>().await
        };
        let within = asker.timeout(ANSWER_TIMEOUT);
        let answer = timeout(within, answer).await;
        (node, answer.map_err(|_| format!("no response within {within:.0?}")))
    });
    let answers: Vec<_> =
        futures::stream::iter(answers).buffer_unordered(ASKED_AT_ONCE).collect().await;
    let (mut rows, mut failed) = (Vec::new(), Vec::new());
    for (node, answer) in answers {
        match answer.and_then(|answer| answer.map_err(|error: ClientError| error.to_string())) {
            Ok(stores) => rows.extend(stores.into_iter().map(
                |StoreInfo {
                     store,
                     site,
                     state,
                     switched_to,
                     damaged,
                     only_copy,
                     size,
                     kept_as,
                     other_replicas,
                     office_copy,
                     kept,
                     undelivered,
                 }| {
                    let (entries, bytes) =
                        ((!damaged).then_some(size.entries), (!damaged).then_some(size.bytes));
                    Row {
                        store,
                        site,
                        node,
                        reachable: true,
                        offline: false,
                        state,
                        switched_to,
                        damaged,
                        only_copy,
                        entries,
                        bytes,
                        kept_as,
                        other_replicas,
                        office_copy,
                        kept,
                        undelivered,
                        identity: None,
                        replica: None,
                    }
                },
            )),
            Err(why) => failed.push((node, why)),
        }
    }
    failed.sort();
    Ok((rows, failed))
}

/// Names the messages that wait in the stores of `rows` which no app declares.
pub(super) fn warn_of_undelivered(rows: &[Row], nodes: &NodesReply) {
    let names = nodes.names();
    for row in rows {
        let Some(count) = row.undelivered else { continue };
        let wait = if count == 1 { "message waits" } else { "messages wait" };
        eprintln!(
            "wattle: {count} {wait} in `{}` on node {}, undelivered until an app declares it as its outbox again",
            row.store,
            names.short(row.node)
        );
    }
}

/// Adds its role to the row of each replica, and a row for each replica whose node has not listed it.
fn add_replicas(rows: &mut Vec<Row>, replicated: &[DeclaredStore], scope: &StoreScope) {
    // The only replica of a store without `replicas` is listed as its home.
    let listed = rows.extract_if(.., |row| {
        let is_its_group =
            |one: &DeclaredStore| one.instance.store == row.store && one.replication.is_some();
        row.state == StoreState::Replica
            || (matches!(row.state, StoreState::Home | StoreState::Switched)
                && replicated.iter().any(is_its_group))
    });
    let mut listed: BTreeMap<_, _> =
        listed.map(|row| ((row.store.clone(), row.site.clone(), row.node), row)).collect();
    for (instance, set) in
        replicated.iter().filter_map(|one| Some((&one.instance, one.replication.as_ref()?)))
    {
        for member in set.members.iter().filter(|member| scope.has_node(member.node)) {
            // The tiebreaker of a site that is closing is listed as the office's copy.
            let is_its_copy = |copy: &OfficeCopy| copy.is_replica && copy.instance == *instance;
            let mut own = rows.iter().filter(|row| scope.site.is_some() && row.node == member.node);
            if own.any(|row| row.office_copy.as_ref().is_some_and(is_its_copy)) {
                continue;
            }

            let row = listed.remove(&(instance.store.clone(), instance.site.clone(), member.node));
            let row = row.unwrap_or_else(|| {
                Row::unknown(instance.clone(), member.node, StoreState::Replica)
            });
            rows.push(Row {
                reachable: member.reachable,
                replica: Some(ReplicaRow::new(set, member)),
                ..row
            });
        }
    }
    rows.extend(listed.into_values());
}

fn add_identities<'a>(rows: &mut [Row], stores: impl Iterator<Item = &'a DeclaredStore>) {
    let all: BTreeMap<_, _> = stores.map(|one| (one.instance.clone(), &one.identity)).collect();
    for row in
        rows.iter_mut().filter(|row| matches!(row.state, StoreState::Home | StoreState::Replica))
    {
        let instance = StoreInstance { store: row.store.clone(), site: row.site.clone() };
        row.identity = all.get(&instance).copied().cloned();
    }
}

/// The state of data that was set aside.
fn origin(copy: &KeptCopyInfo) -> String {
    let deleted = if copy.of_deleted { "the deleted " } else { "" };
    let fate = if copy.temporary {
        "goes away once it is replaced"
    } else {
        "stays until wattle store rm"
    };
    format!(
        "set aside from {deleted}{}, {}; {fate}",
        copy.of.store,
        last_write_text(copy.last_write)
    )
}

impl Row {
    /// The row of data that its node has not reported.
    fn unknown(
        StoreInstance { store, site }: StoreInstance,
        node: NodeId,
        state: StoreState,
    ) -> Self {
        let (switched_to, entries, bytes, kept_as, replica) = Default::default();
        let (reachable, damaged, only_copy) = Default::default();
        Self {
            store,
            site,
            node,
            reachable,
            offline: false,
            state,
            switched_to,
            damaged,
            only_copy,
            entries,
            bytes,
            kept_as,
            other_replicas: Vec::new(),
            office_copy: None,
            kept: None,
            undelivered: None,
            identity: None,
            replica,
        }
    }

    fn cells(&self, nodes: &NodesReply, names: &Names) -> [String; 5] {
        let dash = |text: Option<String>| text.unwrap_or_else(|| "-".into());
        let state = match (&self.state, self.reachable) {
            _ if self.damaged => "damaged (see wattle store check)".into(),
            _ if self.offline => "across an air gap".into(),
            (StoreState::Replica, _) => self
                .replica
                .as_ref()
                .map_or("a replica that is joining or leaving".into(), |one| one.text.clone()),
            (StoreState::Fenced, _) if let Some(copy) = &self.kept => origin(copy),
            (StoreState::Fenced, _) => {
                "set aside by a take-over or a deletion; may have writes that the store lacks"
                    .into()
            }
            (StoreState::Home, true) => "".into(),
            (StoreState::Home, false) => "its home can't be reached".into(),
            (StoreState::Undeclared, _) => "no app declares it".into(),
            (StoreState::Arriving, _) => "on its way here".into(),
            (StoreState::Copy, _) if self.only_copy => {
                "unused data with writes that the store may lack".into()
            }
            (StoreState::Copy | StoreState::OfficeCopy, _) => self
                .office_copy
                .as_ref()
                .map_or("an old copy".into(), |copy| office_copy::origin(copy, nodes)),
            (StoreState::Switched, _) => {
                format!(
                    "an old copy: switched to {}",
                    dash(self.switched_to.as_ref().map(ToString::to_string))
                )
            }
            (StoreState::Disputed, _) => {
                "not served: its data has moved (see wattle store mv)".into()
            }
            (StoreState::Other(word), _) => format!("{} (unknown to this version)", shown(word)),
        };
        [
            self.store.to_string(),
            names.short(self.node),
            dash(self.entries.map(|entries| entries.to_string())),
            dash(self.bytes.map(bytes)),
            state,
        ]
    }
}
