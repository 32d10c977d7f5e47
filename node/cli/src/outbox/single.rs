//! The commands for single messages: `wattle message outbox waiting`, `show` and `skip`, and `retry` and `drop` with a
//! sequence.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result, bail, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;
use wattle_contracts::id::{NodeId, SubjectPattern};
use wattle_contracts::message::Group;
use wattle_node_api::{
    DeliveryState, MESSAGE_CHANGE_QUESTION, MessageChange, MessageChangeRequest, MessageChanged,
    MessageRef, SHOW_MESSAGE_QUESTION, ShownMessage, WAITING_QUESTION, WaitingQuery, WaitingReply,
};

use super::holders::{OutboxHolders, OutboxScope, UnansweredHolder};
use super::{CHANGE_TIMEOUT, LIST_TIMEOUT, age, nothing, print_mesh, target};
use crate::NodeArgs;
use crate::output::{print, print_json, print_outcome, shown, table};
use crate::questions::first_few;

#[derive(Args)]
pub(super) struct Waiting {
    /// The group: app/group, or just the app if the group has the same name. app/group:cell=north is one site's queue.
    #[arg(value_name = "APP/GROUP")]
    group: Group,
    /// Only messages whose subjects match, such as 'sales.>'.
    #[arg(long, value_name = "PATTERN")]
    subject: Option<SubjectPattern>,
    #[command(flatten)]
    scope: OutboxScope,
    #[command(flatten)]
    node: NodeArgs,
}

#[derive(Args)]
pub(super) struct OneMessage {
    /// The group: app/group, or just the app if the group has the same name. app/group:cell=north is one site's queue.
    #[arg(value_name = "APP/GROUP")]
    group: Group,
    /// The message, as `wattle message outbox waiting` or `parked` lists it.
    sequence: u64,
    #[command(flatten)]
    scope: OutboxScope,
    #[command(flatten)]
    node: NodeArgs,
}

/// A message, and the node that holds it.
pub(super) struct Located<'a> {
    holders: OutboxHolders,
    args: &'a NodeArgs,
    node: NodeId,
    message: MessageRef,
    /// Whether every node in the scope was searched.
    is_certain: bool,
}

/// The JSON output of `show`.
#[derive(Serialize)]
struct ShowOutput<'a> {
    node: NodeId,
    #[serde(flatten)]
    message: &'a ShownMessage,
}

impl Waiting {
    pub(super) async fn run(self) -> Result<()> {
        let Self { group, subject, scope, node: args } = self;
        let holders = scope.holders(&args, false).await?;
        let query = WaitingQuery { group, subjects: subject, sequence: None };
        let (all, unanswered) = list(&holders, &args, &query).await?;
        if args.json {
            print_mesh(&holders, &json!({ "group": query.group }), &all, &unanswered)?;
            return holders.check_allowed(&unanswered).await;
        }

        let mut rows = Vec::new();
        let mut notes = holders.gaps(&unanswered);
        for (node, reply) in &all {
            rows.extend(reply.messages.iter().map(|message| {
                let [name, cell] = holders.place(*node);
                [
                    message.queue().to_string(),
                    message.sequence.to_string(),
                    message.subject.to_string(),
                    age(message.age_millis),
                    message.attempts.unwrap_or_default().to_string(),
                    name,
                    cell,
                    state(&message.state),
                ]
            }));
            if reply.omitted > 0 {
                let node = shown(&holders.names.short(*node));
                notes += &format!("{} more wait on {node}\n", reply.omitted);
            }
        }
        let header = ["GROUP", "SEQUENCE", "SUBJECT", "AGE", "ATTEMPTS", "ON", "CELL", "STATE"];
        let list = if rows.is_empty() {
            nothing(&format!("no such message waits for {}", query.group), &notes)
        } else {
            table(header, &rows)
        };
        print(&(list + &notes))?;
        holders.check_allowed(&unanswered).await
    }
}

impl OneMessage {
    pub(super) async fn locate(&self) -> Result<Located<'_>> {
        let holders = self.scope.holders(&self.node, false).await?;
        Located::find(holders, &self.node, &self.group, self.sequence).await
    }
}

impl<'a> Located<'a> {
    /// Searches `holders` for the only message of `group` with this `sequence`.
    pub(super) async fn find(
        holders: OutboxHolders,
        args: &'a NodeArgs,
        group: &Group,
        sequence: u64,
    ) -> Result<Self> {
        let query = WaitingQuery { group: group.clone(), subjects: None, sequence: Some(sequence) };
        let (all, unanswered) = list(&holders, args, &query).await?;
        let missing = holders.gaps(&unanswered);
        let found = all.iter().flat_map(|(node, reply)| {
            reply.messages.iter().map(|message| (*node, message.queue()))
        });

        let (node, queue) = match found.collect::<Vec<_>>().as_slice() {
            [only] => only.clone(),
            [] => {
                eprint!("{missing}");
                let searched = all.keys().map(|node| holders.names.short(*node));
                let searched = first_few(searched.collect());
                bail!(
                    "message {sequence} of `{group}` was not found on {}. It may be handled, or on another node, and \
                     a restart or a retry can change its sequence: see `wattle message outbox waiting {group}`",
                    if searched.is_empty() { "any node that responded" } else { &searched }
                )
            }
            several => {
                let place = |(node, queue): &(NodeId, Group)| {
                    format!("{queue} on {}", holders.names.short(*node))
                };
                bail!(
                    "several queues have a message {sequence}: {}. Name one, and select its node with --on",
                    first_few(several.iter().map(place).collect())
                )
            }
        };
        let message = MessageRef { queue, sequence };
        // A store that this node has missed can't have the same sequence.
        let is_certain =
            !holders.is_partial && unanswered.iter().all(|one| one.holder.node == node);
        Ok(Self { holders, args, node, message, is_certain })
    }

    pub(super) async fn show(&self) -> Result<()> {
        let message: ShownMessage = self.ask(SHOW_MESSAGE_QUESTION, &self.message).await?;
        if self.args.json {
            return print_json(&ShowOutput { node: self.node, message: &message });
        }

        let ShownMessage { info, id, origin_site, origin_app, body: encoded } = &message;
        let body = STANDARD.decode(encoded).context("the node's response has no valid body")?;
        let text = std::str::from_utf8(&body).ok();
        let encoding = if text.is_some() { "" } else { ", in base64" };
        let fields = [
            ("group", Some(info.queue().to_string())),
            ("sequence", Some(info.sequence.to_string())),
            ("on", Some(self.holders.names.short(self.node))),
            ("id", id.clone()),
            ("from site", origin_site.clone()),
            ("from app", origin_app.clone()),
            ("subject", Some(info.subject.to_string())),
            ("age", Some(age(info.age_millis))),
            ("attempts", info.attempts.map(|attempts| attempts.to_string())),
            ("state", Some(state(&info.state))),
            ("body", Some(format!("{} bytes{encoding}", body.len()))),
        ];
        let fields =
            fields.into_iter().filter_map(|(name, value)| Some(format!("{name:<10}{}", value?)));
        let body = text.unwrap_or(encoded).split('\n').map(String::from);
        let lines = fields.chain([String::new()]).chain(body);
        print(&lines.map(|line| shown(&line) + "\n").collect::<String>())
    }

    pub(super) async fn change(&self, change: MessageChange) -> Result<()> {
        let MessageRef { queue, sequence } = &self.message;
        let node = self.holders.names.short(self.node);
        ensure!(
            self.is_certain || change != MessageChange::Drop,
            "a node that could not be asked may have a message {sequence} too. To delete the one on {node}, select \
             that node with --on"
        );

        let request = MessageChangeRequest { message: self.message.clone(), change };
        let MessageChanged { new_sequence } = self.ask(MESSAGE_CHANGE_QUESTION, &request).await?;
        let result = match (change, new_sequence) {
            (MessageChange::Skip, _) => {
                format!("is parked; to deliver it: wattle message outbox retry {queue} {sequence}")
            }
            (MessageChange::Retry, Some(new)) => format!("is at the end of its queue, as {new}"),
            (MessageChange::Retry, None) => "is tried again now".into(),
            (MessageChange::Drop, _) => "is deleted".into(),
        };
        let value = json!({
            "group": queue, "sequence": sequence, "node": self.node, "change": change, "new_sequence": new_sequence,
        });
        let text = format!("message {sequence} of {queue} on {} {result}\n", shown(&node));
        print_outcome(self.args.json, &value, &text)
    }

    async fn ask<T: DeserializeOwned + Send + 'static>(
        &self,
        question: &str,
        arguments: &impl Serialize,
    ) -> Result<T> {
        let MessageRef { queue, sequence } = &self.message;
        let question = (&target(queue), question, CHANGE_TIMEOUT);
        let (mut answers, unanswered) =
            self.holders.ask(self.args, &[self.node], question, |_| arguments).await?;
        answers.remove(&self.node).with_context(|| {
            let why = unanswered.first().map_or("no response", |one| &one.why);
            let node = self.holders.names.short(self.node);
            format!("message {sequence} of `{queue}` on {node}: {why}")
        })
    }
}

/// Asks each of `holders` for its part of `query`.
async fn list<'a>(
    holders: &'a OutboxHolders,
    args: &NodeArgs,
    query: &WaitingQuery,
) -> Result<(BTreeMap<NodeId, WaitingReply>, Vec<UnansweredHolder<'a>>)> {
    let WaitingQuery { group, subjects, sequence } = query;
    let part = |node| {
        let group = holders.queues_of(node, group)?;
        Some(WaitingQuery { group, subjects: subjects.clone(), sequence: *sequence })
    };
    let question = (&target(group), WAITING_QUESTION, LIST_TIMEOUT);
    holders.ask(args, &holders.holding(group), question, part).await
}

fn state(state: &DeliveryState) -> String {
    match state {
        DeliveryState::Waiting => "waiting".into(),
        DeliveryState::InFlight => "in flight".into(),
        DeliveryState::Backoff { retry_in_millis } => {
            format!("next attempt in {}", age(*retry_in_millis))
        }
        DeliveryState::Parked { why } => format!("parked: {why}"),
    }
}
