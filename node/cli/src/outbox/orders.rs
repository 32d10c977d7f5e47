//! `wattle message outbox replay`, `move` and `dismiss`.

use std::collections::BTreeMap;

use anyhow::{Result, bail, ensure};
use clap::Args;
use serde::Serialize;
use wattle_contracts::id::{NodeId, SubjectPattern};
use wattle_contracts::message::Group;
use wattle_node_api::{LOG_ORDER_QUESTION, LogOrder, LogOrderReply, LogOrderRequest};

use super::holders::{OutboxHolders, OutboxScope};
use super::{CHANGE_TIMEOUT, print_mesh, target};
use crate::NodeArgs;
use crate::audit::moment;
use crate::output::{counted, print};
use crate::questions::first_few;

#[derive(Args)]
pub(super) struct Replay {
    /// The group that gets them: app/group, or just the app if the group has the same name.
    #[arg(value_name = "APP/GROUP")]
    group: Group,
    /// Only messages published since this time: an age such as `2h` or `7d`, or a timestamp such as 2026-01-31T12:00:00Z.
    #[arg(long, value_name = "TIME", value_parser = moment)]
    since: Option<u64>,
    /// Only messages published until this time.
    #[arg(long, value_name = "TIME", value_parser = moment)]
    until: Option<u64>,
    /// Only messages whose subjects match, such as 'sales.>'.
    #[arg(long, value_name = "PATTERN")]
    subject: Option<SubjectPattern>,
    #[command(flatten)]
    scope: OutboxScope,
    #[command(flatten)]
    node: NodeArgs,
}

#[derive(Args)]
pub(super) struct Move {
    /// The group for which they wait: app/group, or just the app if the group has the same name.
    #[arg(value_name = "FROM_GROUP")]
    from: Group,
    /// The group that gets them. It must subscribe to their subjects.
    #[arg(value_name = "TO_GROUP")]
    to: Group,
    #[command(flatten)]
    scope: OutboxScope,
    #[command(flatten)]
    node: NodeArgs,
}

#[derive(Args)]
pub(super) struct Dismiss {
    /// The group whose inbox has lost messages: app/group, or just the app if the group has the same name.
    #[arg(value_name = "APP/GROUP")]
    group: Group,
    #[command(flatten)]
    scope: OutboxScope,
    #[command(flatten)]
    node: NodeArgs,
}

/// The results of an order on the nodes that responded.
struct Results {
    holders: OutboxHolders,
    replies: BTreeMap<NodeId, LogOrderReply>,
    total: LogOrderReply,
}

/// The top-level fields of the JSON output.
#[derive(Serialize)]
struct TotalOutput<'a> {
    group: &'a Group,
    #[serde(flatten)]
    total: &'a LogOrderReply,
}

impl Replay {
    pub(super) async fn run(self) -> Result<()> {
        let Self { group, since, until, subject, scope, node } = self;
        let is_reversed = since.zip(until).is_some_and(|(since, until)| since > until);
        ensure!(!is_reversed, "--since is later than --until");

        let order =
            LogOrder::Replay { since_millis: since, until_millis: until, subjects: subject };
        let done = |count| format!("{} replayed to {group}", counted(count, "message"));
        let results = Results::of(&group, order, &scope, &node, done).await?;
        results.check_subscribed(&group)?;

        let LogOrderReply { count, databases, withheld, .. } = &results.total;
        ensure!(
            withheld.is_empty(),
            "the messages of {} were left out: only a deployer of the app that published them may replay them",
            first_few(withheld.iter().map(ToString::to_string).collect())
        );
        match (count, databases) {
            (0, 0) => bail!(
                "these nodes have no log with messages for `{group}`: nothing has been published there for it"
            ),
            (0, _) => bail!(
                "no retained message matches the subscriptions of `{group}` and these flags, or it waits already. \
                 A handled message stays for its provider's `retain`"
            ),
            _ => Ok(()),
        }
    }
}

impl Move {
    pub(super) async fn run(self) -> Result<()> {
        let Self { from, to, scope, node } = self;
        ensure!(from != to, "FROM_GROUP and TO_GROUP are the same");

        let done = |count| format!("{} moved from {from} to {to}", counted(count, "message"));
        let order = LogOrder::Move { to: to.clone() };
        let results = Results::of(&from, order, &scope, &node, done).await?;
        results.check_subscribed(&to)?;

        let mut left = Vec::new();
        if let count @ 1.. = results.total.left_in_logs {
            left.push(format!(
                "{} left on {}: `{to}` does not subscribe to their subjects at their sites",
                counted(count, "message"),
                results.nodes(|reply| reply.left_in_logs > 0)
            ));
        }
        if let count @ 1.. = results.total.left_on_node {
            left.push(format!(
                "{} left in the queue of {}: those from a bundle, or from before 0.4, are in no log, and can't be moved. To deliver them, \
                 declare `{}` again",
                counted(count, "message"),
                results.nodes(|reply| reply.left_on_node > 0),
                from.declared()
            ));
        }
        ensure!(left.is_empty(), "{}", left.join("; "));
        ensure!(
            results.total.count > 0,
            "no message waits for `{from}` on these nodes: see `wattle message outbox`"
        );
        Ok(())
    }
}

impl Dismiss {
    pub(super) async fn run(self) -> Result<()> {
        let Self { group, scope, node } = self;
        let done = |count| format!("{} of {group} dismissed", counted(count, "gap"));
        let results = Results::of(&group, LogOrder::Dismiss, &scope, &node, done).await?;
        ensure!(
            results.total.count > 0,
            "these nodes report no gap of `{group}`: see `wattle message outbox`. Dismiss that of an \
             offline site on a node of that site"
        );
        Ok(())
    }
}

impl Results {
    /// Gives `order` to the nodes in `scope`, and prints what is `done`. Fails unless all have confirmed it.
    async fn of(
        group: &Group,
        order: LogOrder,
        scope: &OutboxScope,
        args: &NodeArgs,
        done: impl Fn(u64) -> String,
    ) -> Result<Self> {
        let holders = scope.holders(args, false).await?;
        let request = |node| {
            let group = holders.queues_of(node, group)?;
            Some(LogOrderRequest { group, order: order.clone() })
        };
        let question = (&target(group), LOG_ORDER_QUESTION, CHANGE_TIMEOUT);
        let (replies, unanswered) =
            holders.ask(args, &holders.holding(group), question, request).await?;

        let total = total(&replies);
        if args.json {
            print_mesh(&holders, &TotalOutput { group, total: &total }, &replies, &unanswered)?;
        } else {
            print(&format!("{}\n{}", done(total.count), holders.gaps(&unanswered)))?;
        }
        // Repeating a replay would send its messages to the group once more.
        let remedy = match order {
            LogOrder::Replay { .. } => "run it with --on NODE for each of the others",
            _ => "run it again when they respond, or narrow it with --cell, --on or --here",
        };
        ensure!(
            holders.is_confirmed(scope, &unanswered),
            "not all nodes have confirmed this: {remedy}"
        );
        Ok(Self { holders, replies, total })
    }

    fn check_subscribed(&self, group: &Group) -> Result<()> {
        ensure!(
            !self.total.not_subscribed,
            "`{}` has no subscription on {}: check its name, or declare it in a [[subscribe]] first",
            group.declared(),
            self.nodes(|reply| reply.not_subscribed)
        );
        Ok(())
    }

    /// The names of the nodes whose replies `is_meant` selects.
    fn nodes(&self, is_meant: impl Fn(&LogOrderReply) -> bool) -> String {
        let nodes = self.replies.iter().filter(|(_, reply)| is_meant(reply));
        first_few(nodes.map(|(node, _)| self.holders.names.short(*node)).collect())
    }
}

fn total(replies: &BTreeMap<NodeId, LogOrderReply>) -> LogOrderReply {
    let sum =
        |field: fn(&LogOrderReply) -> u64| replies.values().map(field).fold(0, u64::saturating_add);
    let mut withheld: Vec<_> = replies.values().flat_map(|it| it.withheld.clone()).collect();
    withheld.sort();
    withheld.dedup();
    LogOrderReply {
        count: sum(|reply| reply.count),
        not_subscribed: replies.values().any(|reply| reply.not_subscribed),
        databases: sum(|reply| reply.databases),
        withheld,
        left_on_node: sum(|reply| reply.left_on_node),
        left_in_logs: sum(|reply| reply.left_in_logs),
    }
}
