//! `wattle message outbox`.

mod holders;
mod notes;
mod orders;
mod single;

use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::time::Duration;

use anyhow::{Result, bail};
use clap::{Args, Subcommand};
use serde::Serialize;
use wattle_contracts::id::{CellName, ComponentId, NodeId};
use wattle_contracts::message::{Group, GroupSite};
use wattle_contracts::record::StoreSite;
use wattle_node_api::{
    Covered, MessageChange, OUTBOX_CHANGE_QUESTION, OUTBOX_QUESTION, OutboxChange,
    OutboxChangeRequest, OutboxGap, OutboxGroup, OutboxReply, PARKED_QUESTION, ParkedChange,
    ParkedQuery, ParkedReply,
};

use self::holders::{OutboxHolders, OutboxScope, UnansweredHolder};
use self::single::{Located, OneMessage, Waiting};
use super::NodeArgs;
use super::output::{print, print_json, table, terminal_width};

/// Time for which a node may list its messages.
const LIST_TIMEOUT: Duration = Duration::from_secs(15);

/// Time for which a node may change messages.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(90);

/// List messages that wait for their subscribers, on all nodes.
///
/// A message waits on the node that accepted it, and is parked if its handler fails too often. Nodes that can't be
/// asked are listed with their last report.
#[derive(Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(super) struct OutboxArgs {
    #[command(subcommand)]
    verb: Option<OutboxVerb>,
    #[command(flatten)]
    scope: OutboxScope,
    #[command(flatten)]
    node: NodeArgs,
}

#[derive(Subcommand)]
enum OutboxVerb {
    /// List the messages that wait for a group, with their attempts.
    Waiting(Waiting),
    /// List the parked messages of all nodes, with their handlers' errors.
    Parked(Parked),
    /// Show one waiting or parked message, with its body.
    Show(OneMessage),
    /// Park one message, so that the later ones of its subject go on.
    Skip(OneMessage),
    /// Move a group's parked messages to the end of its queue, or retry one message now.
    ///
    /// Covers all nodes, and exits with status 1 if one could not be asked.
    Retry(Change),
    /// Delete a group's parked messages, all of its messages, or one.
    ///
    /// Covers only the connected node, unless --everywhere, --cell, --site or --on is given.
    Drop(DropMessages),
    /// Send retained messages to a group again, or to a new subscriber.
    ///
    /// A provider retains its messages for its `retain`. The group gets those to which it subscribes. Exits with status 1 if
    /// none matches, or if a node could not be asked.
    Replay(orders::Replay),
    /// Hand the messages that wait for one group to another.
    ///
    /// Exits with status 1 if none waits, if any is left behind, or if a node could not be asked.
    Move(orders::Move),
    /// Stop reporting the messages that a group's inbox has lost for good.
    Dismiss(orders::Dismiss),
}

#[derive(Args)]
struct Parked {
    #[command(flatten)]
    scope: OutboxScope,
    #[command(flatten)]
    node: NodeArgs,
}

#[derive(Args)]
struct Change {
    /// The group: app/group, or just the app if the group has the same name. app/group:cell=north is one site's queue.
    #[arg(value_name = "APP/GROUP")]
    group: Group,
    /// Only this message, as `wattle message outbox waiting` or `parked` lists it.
    sequence: Option<u64>,
    #[command(flatten)]
    scope: OutboxScope,
    #[command(flatten)]
    node: NodeArgs,
}

#[derive(Args)]
struct DropMessages {
    #[command(flatten)]
    change: Change,
    /// Also delete the messages that still wait for delivery.
    #[arg(long, conflicts_with = "sequence")]
    waiting: bool,
    /// Delete them on all nodes of the mesh.
    #[arg(long, conflicts_with_all = ["here", "on", "site_cell", "site_label"])]
    everywhere: bool,
}

/// The JSON output. The top-level fields of `own` are those that earlier versions print.
#[derive(Serialize)]
struct MeshOutput<'a, O, T> {
    #[serde(flatten)]
    own: &'a O,
    nodes: Vec<NodeOutput<'a, T>>,
    unanswered: &'a [UnansweredHolder<'a>],
    /// Whether every node in the scope has responded.
    complete: bool,
}

#[derive(Serialize)]
struct NodeOutput<'a, T> {
    node: NodeId,
    name: Option<&'a str>,
    cell: Option<&'a CellName>,
    #[serde(flatten)]
    answer: &'a T,
}

impl OutboxArgs {
    pub(super) async fn run(self) -> Result<()> {
        match self.verb {
            None => show(&self.scope.holders(&self.node, false).await?, &self.node).await,
            Some(OutboxVerb::Parked(Parked { scope, node })) => {
                parked(&scope.holders(&node, false).await?, &node).await
            }
            Some(OutboxVerb::Waiting(verb)) => verb.run().await,
            Some(OutboxVerb::Show(verb)) => verb.locate().await?.show().await,
            Some(OutboxVerb::Skip(verb)) => verb.locate().await?.change(MessageChange::Skip).await,
            Some(OutboxVerb::Retry(verb)) => match verb.sequence {
                Some(sequence) => verb.apply_to(sequence, MessageChange::Retry, false).await,
                None => verb.apply(OutboxChange::Retry, false).await,
            },
            Some(OutboxVerb::Drop(verb)) => verb.run().await,
            Some(OutboxVerb::Replay(verb)) => verb.run().await,
            Some(OutboxVerb::Move(verb)) => verb.run().await,
            Some(OutboxVerb::Dismiss(verb)) => verb.run().await,
        }
    }
}

impl DropMessages {
    async fn run(self) -> Result<()> {
        let Change { group, sequence, scope, node } = &self.change;
        let is_local = scope.is_whole_mesh() && !self.everywhere;
        if let Some(sequence) = sequence {
            return self.change.apply_to(*sequence, MessageChange::Drop, is_local).await;
        }

        let change = if self.waiting { OutboxChange::DropAll } else { OutboxChange::DropParked };
        self.change.apply(change, is_local).await?;
        if !is_local {
            return Ok(());
        }
        let Ok(all) = scope.holders(node, false).await else { return Ok(()) };
        if !self.waiting
            && let Ok(outbox) = all.client.get::<OutboxReply>("/v1/outbox").await
        {
            let left = outbox.groups.iter().filter(|left| group.includes(&left.queue()));
            if let left @ 1.. = left.map(|left| left.waiting).sum::<u64>() {
                eprintln!(
                    "{left} more wait for delivery; to delete them too: wattle message outbox drop {group} --waiting"
                );
            }
        }
        let others = all.selected.values().filter(|holder| holder.node != all.me);
        let mut backlogs = others.filter_map(|holder| holder.backlog.as_ref()?.get(&group.app));
        if backlogs.any(|backlog| backlog.parked > 0 || (self.waiting && backlog.has_messages())) {
            eprintln!(
                "other nodes hold messages for this app too; to delete those, add --everywhere"
            );
        }
        Ok(())
    }
}

impl Change {
    async fn apply(&self, change: OutboxChange, is_local: bool) -> Result<()> {
        let Self { group, scope, node: args, .. } = self;
        let holders = scope.holders(args, is_local).await?;
        let queues = |node| holders.queues_of(node, group);
        let mut nodes = holders.holding(group);
        // Earlier versions have these routes, but not the question.
        let own = nodes
            .extract_if(.., |node| *node == holders.me && queues(*node) == Some(group.declared()));
        let own = match own.last() {
            Some(me) => Some((me, self.apply_here(&holders, change).await?)),
            None => None,
        };
        let request = |node| queues(node).map(|group| OutboxChangeRequest { group, change });
        let question = (&target(group), OUTBOX_CHANGE_QUESTION, CHANGE_TIMEOUT);
        let (mut done, mut unanswered) = holders.ask(args, &nodes, question, request).await?;
        if let Some((me, reply)) = own {
            done.insert(me, holders.answer_of(me, reply, &mut unanswered));
        }
        let messages = done.values().map(|done: &ParkedChange| done.messages).sum();
        let left_parked = done.values().filter_map(|done| done.left_parked).map(u64::from).sum();
        let left_parked = NonZeroU64::new(left_parked);
        if args.json {
            let total = ParkedChange { group: group.clone(), messages, left_parked };
            print_mesh(&holders, &total, &done, &unanswered)?;
        } else {
            let what = if change == OutboxChange::Retry { "tried again" } else { "dropped" };
            print(&format!("{messages} of {group} {what}\n{}", holders.gaps(&unanswered)))?;
        }
        if change == OutboxChange::DropAll && unanswered.iter().any(|one| one.holder.across_gap) {
            eprintln!(
                "note: this command does not travel in bundles; for the messages from across an air gap, run it there too"
            );
        }
        if !holders.is_confirmed(scope, &unanswered) {
            bail!(
                "not all nodes have confirmed this, so messages may remain there; run it again when they respond, \
                 or narrow it with --cell, --on or --here"
            );
        }
        if let Some(count) = left_parked {
            bail!(
                "`{group}` no longer subscribes to {count} of its parked messages, which came in bundles and stay parked: subscribe \
                 again, or drop them. If another group has taken its place, retry that group at their sender after the next bundle"
            );
        }
        Ok(())
    }

    async fn apply_to(&self, sequence: u64, change: MessageChange, is_local: bool) -> Result<()> {
        let holders = self.scope.holders(&self.node, is_local).await?;
        Located::find(holders, &self.node, &self.group, sequence).await?.change(change).await
    }

    async fn apply_here(
        &self,
        holders: &OutboxHolders,
        change: OutboxChange,
    ) -> Result<Covered<ParkedChange>> {
        let (client, group) = (&holders.client, &self.group);
        Ok(match change {
            OutboxChange::Retry => {
                client.post(&format!("/v1/outbox/parked/{group}/retry"), &()).await?
            }
            OutboxChange::DropParked => {
                client.delete(&format!("/v1/outbox/parked/{group}")).await?
            }
            OutboxChange::DropAll => client.delete(&format!("/v1/outbox/waiting/{group}")).await?,
        })
    }
}

/// The queues at `site` and those that wait for it, by node, with the nodes that have not answered. Outside the site,
/// only the nodes in `may_ask` are asked.
pub(crate) async fn of_site(
    args: &NodeArgs,
    site: &StoreSite,
    may_ask: &[NodeId],
) -> Result<serde_json::Value> {
    let mut holders = OutboxScope::at(site).holders(args, false).await?;
    let mut spared = holders.others();
    spared.retain(|node| holders.queues_at(*node).is_some() && !may_ask.contains(node));
    for node in &spared {
        holders.selected.remove(node);
    }

    let (nodes, unanswered) = list(&holders, args).await?;
    Ok(serde_json::json!({ "nodes": nodes, "unanswered": unanswered, "spared": spared.len() }))
}

async fn list<'a>(
    holders: &'a OutboxHolders,
    args: &NodeArgs,
) -> Result<(BTreeMap<NodeId, OutboxReply>, Vec<UnansweredHolder<'a>>)> {
    let question = (&holders.any_target(args).await?, OUTBOX_QUESTION, LIST_TIMEOUT);
    let (mut all, mut unanswered) = holders.ask(args, &holders.others(), question, |_| ()).await?;
    if holders.selected.contains_key(&holders.me) {
        let own: Covered<OutboxReply> = holders.client.get("/v1/outbox").await?;
        all.insert(holders.me, holders.answer_of(holders.me, own, &mut unanswered));
    }
    for (node, reply) in &mut all {
        reply.groups.retain(|group| is_selected(holders.queues_at(*node), group.site.as_ref()));
    }
    Ok((all, unanswered))
}

async fn show(holders: &OutboxHolders, args: &NodeArgs) -> Result<()> {
    let (all, unanswered) = list(holders, args).await?;

    // The counts are status, which needs no key, so any node's response is a result.
    let outcome = if all.is_empty() { holders.check_allowed(&unanswered).await } else { Ok(()) };
    if args.json {
        let none = OutboxReply::default();
        print_mesh(holders, all.get(&holders.me).unwrap_or(&none), &all, &unanswered)?;
        return outcome;
    }
    let mut rows = Vec::new();
    for (node, reply) in &all {
        let is_shown = |group: &&OutboxGroup| {
            group.waiting + group.parked + group.expired > 0
                || (*node == holders.me && group.site.is_none())
        };
        let queues = reply.groups.iter().filter(|group| !group.is_unclaimed());
        rows.extend(queues.filter(is_shown).map(|group| {
            let [name, cell] = holders.place(*node);
            // The notes below the table explain such a queue. Scripts get its name.
            let (queue, problem) = match group.is_unsubscribed() {
                true if terminal_width().is_some() => (group.group.clone(), Some("unsubscribed")),
                true => (group.queue(), Some("unsubscribed")),
                false => (group.queue(), group.problem.as_deref()),
            };
            [
                queue.to_string(),
                group.waiting.to_string(),
                group.bytes.to_string(),
                group.oldest_millis.map_or("-".into(), age),
                group.parked.to_string(),
                group.expired.to_string(),
                name,
                cell,
                match &group.bundle {
                    Some(OutboxGap { cell, arrived: 0 }) => {
                        format!("{}, by bundle", holders.site(cell))
                    }
                    Some(OutboxGap { cell, arrived }) => {
                        format!("{}, by bundle ({arrived} arrived)", holders.site(cell))
                    }
                    None => group.node.map_or("-".into(), |node| holders.names.short(node)),
                },
                problem.unwrap_or("-").into(),
            ]
        }));
    }
    rows.sort_by_key(|[group, .., node, cell, _, _]| (group.clone(), cell.clone(), node.clone()));
    let header =
        ["GROUP", "WAITING", "BYTES", "OLDEST", "PARKED", "EXPIRED", "ON", "CELL", "TO", "PROBLEM"];
    let gaps = holders.gaps(&unanswered);
    let list =
        if rows.is_empty() { nothing("no message waits", &gaps) } else { table(header, &rows) };
    print(&(list + &notes::describe(holders, &all) + &gaps))?;
    outcome
}

async fn parked(holders: &OutboxHolders, args: &NodeArgs) -> Result<()> {
    let question = (&holders.any_target(args).await?, PARKED_QUESTION, LIST_TIMEOUT);
    let query = |node| ParkedQuery { site: holders.queues_at(node).cloned() };
    let (mut all, mut unanswered) = holders.ask(args, &holders.others(), question, query).await?;
    if holders.selected.contains_key(&holders.me) {
        let own: Covered<ParkedReply> = holders.client.get("/v1/outbox/parked").await?;
        let mut own = holders.answer_of(holders.me, own, &mut unanswered);
        own.messages.retain(|one| is_selected(holders.queues_at(holders.me), one.site.as_ref()));
        all.insert(holders.me, own);
    }
    if args.json {
        let none = ParkedReply::default();
        print_mesh(holders, all.get(&holders.me).unwrap_or(&none), &all, &unanswered)?;
        return holders.check_allowed(&unanswered).await;
    }
    let (mut rows, mut gaps) = (Vec::new(), holders.gaps(&unanswered));
    for (node, reply) in &all {
        rows.extend(reply.messages.iter().map(|message| {
            let [name, cell] = holders.place(*node);
            [
                message.queue().to_string(),
                message.sequence.to_string(),
                message.subject.to_string(),
                age(message.age_millis),
                name,
                cell,
                message.why.clone(),
            ]
        }));
        if reply.omitted > 0 {
            gaps +=
                &format!("{} more are parked on {}\n", reply.omitted, holders.names.short(*node));
        }
    }
    let header = ["GROUP", "SEQUENCE", "SUBJECT", "AGE", "ON", "CELL", "WHY"];
    let list =
        if rows.is_empty() { nothing("nothing is parked", &gaps) } else { table(header, &rows) };
    print(&(list + &gaps))?;
    holders.check_allowed(&unanswered).await
}

/// The target of a question about `group`. A node answers it for a deployer of the group's app.
fn target(group: &Group) -> ComponentId {
    ComponentId::new(group.app.clone(), group.name.clone())
}

fn is_selected(only: Option<&GroupSite>, site: Option<&GroupSite>) -> bool {
    only.is_none() || only == site
}

/// The line for an empty list, which claims nothing about the nodes that `gaps` names.
fn nothing(claim: &str, gaps: &str) -> String {
    format!("{claim}{}\n", if gaps.is_empty() { "" } else { " on the nodes that responded" })
}

fn print_mesh<T: Serialize>(
    holders: &OutboxHolders,
    own: &impl Serialize,
    answers: &BTreeMap<NodeId, T>,
    unanswered: &[UnansweredHolder<'_>],
) -> Result<()> {
    let nodes = answers.iter().filter_map(|(node, answer)| {
        let holder = holders.selected.get(node)?;
        Some(NodeOutput {
            node: *node,
            name: holder.name.as_deref(),
            cell: holder.cell.as_ref(),
            answer,
        })
    });
    let complete = unanswered.is_empty() && !holders.is_partial;
    print_json(&MeshOutput { own, nodes: nodes.collect(), unanswered, complete })
}

fn age(millis: u64) -> String {
    let age = Duration::from_millis(millis).as_secs();
    match age {
        0..60 => format!("{age}s"),
        60..3600 => format!("{}min", age / 60),
        3600..86_400 => format!("{}h", age / 3600),
        _ => format!("{}d", age / 86_400),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_age_is_short() {
        let ages = [999, 59_999, 60_000, 7_200_000, 172_800_000].map(age);
        assert_eq!(ages, ["0s", "59s", "1min", "2h", "2d"]);
    }
}
