//! Selects the nodes whose outboxes a command covers, and queries them.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use clap::Args;
use serde::Serialize;
use serde::de::DeserializeOwned;
use wattle_contracts::id::{CellName, ComponentId, NodeId, OperatorKey};
use wattle_contracts::message::{Group, GroupSite};
use wattle_contracts::record::StoreSite;
use wattle_node_api::{
    Client, ClientError, Covered, Names, NodesReply, OperatorsReply, OutboxHolder, published_text,
};
use wattle_node_local::data_dir;
use wattle_node_local::timestamp::rfc3339;

use crate::NodeArgs;
use crate::output::{shown, terminal_width};
use crate::questions::{Asker, check_allowed, first_few};
use crate::site::SiteArgs;

/// Number of nodes that are queried at once.
const MAX_CONCURRENT: usize = 64;

/// The part of the mesh that a command covers.
#[derive(Args)]
#[command(
    mut_arg("site_label", |site| site.help("Only the messages that nodes of this site hold, or that wait for its instance"))
)]
pub(super) struct OutboxScope {
    #[command(flatten)]
    site: SiteArgs,
    /// Only the messages that one node holds: its name or id.
    #[arg(long, value_name = "NODE", conflicts_with = "here")]
    on: Option<String>,
    /// Only the messages that the connected node holds.
    #[arg(long)]
    here: bool,
}

/// The nodes that a command covers.
pub(super) struct OutboxHolders {
    pub(super) client: Client,
    pub(super) me: NodeId,
    pub(super) names: Names,
    pub(super) selected: BTreeMap<NodeId, OutboxHolder>,
    /// Whether the scope includes nodes that the connected one does not know.
    pub(super) is_partial: bool,
    site: Option<GroupSite>,
    nodes: NodesReply,
}

/// A node that could not be queried, or not about all of its stores, with its last report.
#[derive(Serialize)]
pub(super) struct UnansweredHolder<'a> {
    #[serde(flatten)]
    pub(super) holder: &'a OutboxHolder,
    pub(super) why: String,
    #[serde(skip)]
    has_responded: bool,
    #[serde(skip)]
    is_refused: bool,
}

impl OutboxScope {
    /// The scope of `--site`.
    pub(super) fn at(site: &StoreSite) -> Self {
        Self { site: SiteArgs::at(site), on: None, here: false }
    }

    /// Whether no flag narrows it.
    pub(super) fn is_whole_mesh(&self) -> bool {
        self.site.named().is_none() && self.on.is_none() && !self.here
    }

    /// Selects the nodes; only the connected one if `is_local`.
    pub(super) async fn holders(&self, args: &NodeArgs, is_local: bool) -> Result<OutboxHolders> {
        let client = args.client()?;
        let nodes: NodesReply = client.get("/v1/nodes").await?;
        let me = nodes.nodes.iter().find(|node| node.is_self).map(|node| node.id);
        let me = me.context("the node's response does not identify the node")?;
        let mut all: Vec<OutboxHolder> = match client.get("/v1/outbox/holders").await {
            Ok(all) => all,
            Err(ClientError::TooOld { .. }) => nodes.nodes.iter().map(OutboxHolder::from).collect(),
            Err(error) => return Err(error.into()),
        };
        let site = self.site.named().map(|site| GroupSite::new(&site.label, &site.value));
        let is_known = |site| all.iter().any(|holder| is_at(holder, site));
        // At an offline site, the nodes that a leaf does not know are across the gap too.
        let is_offline = all.iter().any(|holder| holder.across_gap && !holder.in_leaf);
        let is_site_known = site.as_ref().is_some_and(is_known);
        if let Some(site) = &site {
            // A leaf holds no messages for other sites.
            all.retain(|holder| is_at(holder, site) || !holder.in_leaf);
        }
        let is_local = is_local || self.here;
        if is_local {
            all.retain(|holder| holder.node == me);
        } else if let Some(wanted) = &self.on {
            all.retain(|holder| is_called(holder, wanted));
            match all.len() {
                0 => bail!(
                    "no known node in this scope is called `{}`: see `wattle node ls`",
                    shown(wanted)
                ),
                1 => {}
                _ => bail!("several nodes are called `{}`: use an id", shown(wanted)),
            }
        }
        let is_partial =
            nodes.partial && !is_offline && !is_local && self.on.is_none() && !is_site_known;
        if let Some(site) = site.as_ref().filter(|_| !is_site_known) {
            eprintln!(
                "no known node has the label {site}; only messages that wait for it are covered"
            );
        }
        let selected = all.into_iter().map(|holder| (holder.node, holder)).collect();
        Ok(OutboxHolders { client, me, names: nodes.names(), selected, is_partial, site, nodes })
    }
}

fn is_at(holder: &OutboxHolder, site: &GroupSite) -> bool {
    let is_cell =
        holder.cell.as_ref().is_some_and(|cell| *site == GroupSite::new("cell", cell.as_str()));
    is_cell || site.contains(&holder.labels)
}

fn is_called(holder: &OutboxHolder, wanted: &str) -> bool {
    holder.name.as_deref() == Some(wanted)
        || holder.node.to_string() == wanted
        || holder.node.short() == wanted
}

impl OutboxHolders {
    /// The only site whose queues count on `node`; `None` if all its queues do.
    pub(super) fn queues_at(&self, node: NodeId) -> Option<&GroupSite> {
        let holder = self.selected.get(&node)?;
        self.site.as_ref().filter(|site| !is_at(holder, site))
    }

    /// The queues of `group` that count on `node`, if any do.
    pub(super) fn queues_of(&self, node: NodeId, group: &Group) -> Option<Group> {
        match (self.queues_at(node), &group.site) {
            (Some(site), None) => Some(group.at(site.clone())),
            (Some(site), Some(named)) if site != named => None,
            _ => Some(group.clone()),
        }
    }

    /// The selected nodes on which some queues of `group` count.
    pub(super) fn holding(&self, group: &Group) -> Vec<NodeId> {
        let all = self.selected.keys().copied();
        all.filter(|node| self.queues_of(*node, group).is_some()).collect()
    }

    /// Whether a change has reached all nodes of `scope`. Nobody expects one for all nodes to cross an air gap.
    pub(super) fn is_confirmed(
        &self,
        scope: &OutboxScope,
        unanswered: &[UnansweredHolder<'_>],
    ) -> bool {
        let is_excused =
            |one: &UnansweredHolder<'_>| one.holder.across_gap && scope.is_whole_mesh();
        unanswered.iter().all(is_excused) && !self.is_partial
    }

    /// Fails if one of the `unanswered` nodes of a hardened mesh has refused the query.
    pub(super) async fn check_allowed(&self, unanswered: &[UnansweredHolder<'_>]) -> Result<()> {
        check_allowed(&self.client, unanswered.iter().any(|one| one.is_refused)).await
    }

    /// The selected nodes other than the connected one.
    pub(super) fn others(&self) -> Vec<NodeId> {
        self.selected.keys().copied().filter(|node| *node != self.me).collect()
    }

    /// The target of a question about all apps. A node answers it for a deployer of the target's app.
    pub(super) async fn any_target(&self, args: &NodeArgs) -> Result<ComponentId> {
        let mut app = "outbox".to_owned();
        if let Some(path) = args.operator_key().filter(|_| !self.others().is_empty()) {
            let key = OperatorKey::from_bytes(data_dir::read_key(&path)?.public()).to_string();
            let OperatorsReply { operators, .. } = self.client.get("/v1/operators").await?;
            let own = operators.into_iter().filter(|operator| operator.key == key);
            app = own.flat_map(|operator| operator.apps).next().unwrap_or(app);
        }
        Ok(format!("{app}/outbox").parse()?)
    }

    /// Queries `nodes`, each with its `arguments`. Returns the responses, and the nodes that gave no complete one in time.
    pub(super) async fn ask<T: DeserializeOwned + Send + 'static, A: Serialize>(
        &self,
        args: &NodeArgs,
        nodes: &[NodeId],
        (target, question, patience): (&ComponentId, &str, Duration),
        arguments: impl Fn(NodeId) -> A,
    ) -> Result<(BTreeMap<NodeId, T>, Vec<UnansweredHolder<'_>>)> {
        let mut answers = BTreeMap::<NodeId, Covered<T>>::new();
        let mut failed = BTreeMap::new();
        let mut refused = Vec::<NodeId>::new();
        let is_far = |node: &NodeId| self.selected.get(node).is_some_and(|one| one.across_gap);
        let (far, near): (Vec<NodeId>, Vec<NodeId>) = nodes.iter().copied().partition(is_far);
        for batch in near.chunks(MAX_CONCURRENT) {
            let asker = Asker::new(args, &self.nodes)?;
            let one = |node: &NodeId| asker.question(*node, target, question, &arguments(*node));
            let questions = batch.iter().map(one).collect::<Result<_, _>>()?;
            let gathered = asker.gather::<Covered<T>>(questions, patience).await;
            answers.extend(gathered.lines);
            failed.extend(gathered.failed);
            refused.extend(gathered.refused);
        }
        failed.extend(far.into_iter().map(|node| (node, "it is across an air gap".into())));
        let missing = nodes.iter().filter(|node| !answers.contains_key(node)).filter_map(|node| {
            let why = failed.remove(node).unwrap_or_else(|| "its response was interrupted".into());
            Some(UnansweredHolder {
                holder: self.selected.get(node)?,
                why,
                has_responded: false,
                is_refused: refused.contains(node),
            })
        });
        let mut missing: Vec<_> = missing.collect();
        let answer = |(node, reply)| (node, self.answer_of(node, reply, &mut missing));
        let answers = answers.into_iter().map(answer).collect();
        Ok((answers, missing))
    }

    /// The answer in the `reply` of `node`. The node is added to the `unanswered` if it has missed a store.
    pub(super) fn answer_of<'a, T>(
        &'a self,
        node: NodeId,
        Covered { answer, unread_stores }: Covered<T>,
        unanswered: &mut Vec<UnansweredHolder<'a>>,
    ) -> T {
        if let Some(holder) = self.selected.get(&node).filter(|_| !unread_stores.is_empty()) {
            let why = format!(
                "the messages in {} are not covered: such a store is starting or moving, has no leader, or can't be \
                 read. See `wattle store ls`",
                first_few(unread_stores.iter().map(ToString::to_string).collect())
            );
            unanswered.push(UnansweredHolder {
                holder,
                why,
                has_responded: true,
                is_refused: false,
            });
        }
        answer
    }

    /// The name and the cell of a node, for a table.
    pub(super) fn place(&self, node: NodeId) -> [String; 2] {
        let cell = self.selected.get(&node).and_then(|holder| holder.cell.as_ref());
        [self.names.short(node), cell.map_or("-".into(), |cell| self.site(cell))]
    }

    /// A site in a table: its name on a terminal, and otherwise its id, which scripts depend on.
    pub(super) fn site(&self, id: &CellName) -> String {
        terminal_width().map_or(id.as_str(), |_| self.nodes.site_title(id)).into()
    }

    /// The lines that name the nodes whose messages are missing from a result.
    pub(super) fn gaps(&self, unanswered: &[UnansweredHolder<'_>]) -> String {
        let line = |UnansweredHolder { holder, why, has_responded, .. }: &UnansweredHolder<'_>| {
            let node = shown(&self.names.short(holder.node));
            let site = holder.cell.as_ref().map_or("-", |cell| self.nodes.site_title(cell));
            if *has_responded {
                return format!("{node} (site {site}): {}\n", shown(why));
            }
            let known = last_known(holder);
            format!("{node} (site {site}) could not be asked: {}; {known}\n", shown(why))
        };
        let partial = self.nodes.partial_note().filter(|_| self.is_partial);
        unanswered.iter().map(line).chain(partial.map(|note| format!("{note}\n"))).collect()
    }
}

/// The last report of a node about its outbox, in words.
fn last_known(holder: &OutboxHolder) -> String {
    let Some(backlog) = &holder.backlog else { return "its outbox is unknown".into() };
    let when = holder.last_contact_millis.map(|at| format!(" at {}", rfc3339(at)));
    let counts = backlog.iter().map(|(app, backlog)| {
        let gap = backlog.lost.map(|lost| format!(" with a gap ({})", published_text(lost)));
        let (waiting, parked) = (backlog.waiting, backlog.parked);
        format!("{waiting} waiting and {parked} parked for {app}{}", gap.unwrap_or_default())
    });
    let counts = Some(counts.collect::<Vec<_>>().join(", ")).filter(|counts| !counts.is_empty());
    let counts = counts.unwrap_or_else(|| "no backlog".into());
    format!("it last reported {counts}{}, and may hold more now", when.unwrap_or_default())
}
