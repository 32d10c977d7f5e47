//! `wattle outbox`.

use std::time::Duration;

use anyhow::Result;
use clap::{Args, Subcommand};
use wattle_contracts::message::Group;
use wattle_node_api::{Names, OutboxReply, ParkedChange, ParkedReply};

use super::NodeArgs;
use super::output::{print, print_json, table};

/// List messages that wait for their subscribers.
///
/// These are the messages that this node accepted. A message is parked if its handler fails too often.
#[derive(Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(super) struct OutboxArgs {
    #[command(subcommand)]
    verb: Option<OutboxVerb>,
    #[command(flatten)]
    node: NodeArgs,
}

#[derive(Subcommand)]
enum OutboxVerb {
    /// List the parked messages, with their handlers' errors.
    Parked(Parked),
    /// Move a group's parked messages to the end of its queue.
    Retry(Change),
    /// Delete a group's parked messages, or all of its messages.
    Drop(DropMessages),
}

#[derive(Args)]
struct Parked {
    #[command(flatten)]
    node: NodeArgs,
}

#[derive(Args)]
struct Change {
    /// The group: app/group, or just the app if the group has the same name.
    #[arg(value_name = "APP/GROUP")]
    group: Group,
    #[command(flatten)]
    node: NodeArgs,
}

#[derive(Args)]
struct DropMessages {
    #[command(flatten)]
    change: Change,
    /// Also delete the messages that still wait for delivery.
    #[arg(long)]
    waiting: bool,
}

impl OutboxArgs {
    pub(super) async fn run(self) -> Result<()> {
        match self.verb {
            None => show(&self.node).await,
            Some(OutboxVerb::Parked(verb)) => parked(&verb.node).await,
            Some(OutboxVerb::Retry(verb)) => {
                let Group { app, name } = &verb.group;
                let path = format!("/v1/outbox/parked/{app}/{name}/retry");
                let done: ParkedChange = verb.node.client()?.post(&path, &()).await?;
                changed(&verb.node, &done, "tried again")
            }
            Some(OutboxVerb::Drop(verb)) => verb.run().await,
        }
    }
}

impl DropMessages {
    async fn run(self) -> Result<()> {
        let Change { group, node } = &self.change;
        let client = node.client()?;
        let scope = if self.waiting { "waiting" } else { "parked" };
        let path = format!("/v1/outbox/{scope}/{}/{}", group.app, group.name);
        let done: ParkedChange = client.delete(&path).await?;
        changed(node, &done, "dropped")?;
        if !self.waiting
            && let Ok(outbox) = client.get::<OutboxReply>("/v1/outbox").await
            && let Some(left) = outbox.groups.iter().find(|left| left.group == *group)
            && left.waiting > 0
        {
            eprintln!(
                "{} more wait for delivery; to delete them too: wattle outbox drop {group} --waiting",
                left.waiting
            );
        }
        Ok(())
    }
}

async fn show(node: &NodeArgs) -> Result<()> {
    let client = node.client()?;
    let reply: OutboxReply = client.get("/v1/outbox").await?;
    if node.json {
        return print_json(&reply);
    }
    if reply.groups.is_empty() {
        return print("no message has been queued on this node\n");
    }
    let names = Names::known_to(&client).await?;
    let rows: Vec<_> = reply
        .groups
        .iter()
        .map(|group| {
            [
                group.group.to_string(),
                group.waiting.to_string(),
                group.bytes.to_string(),
                group.oldest_millis.map_or("-".into(), age),
                group.parked.to_string(),
                group.expired.to_string(),
                group.node.map_or("-".into(), |node| names.short(node)),
                group.problem.clone().unwrap_or("-".into()),
            ]
        })
        .collect();
    let header = ["GROUP", "WAITING", "BYTES", "OLDEST", "PARKED", "EXPIRED", "TO", "PROBLEM"];
    print(&table(header, &rows))
}

async fn parked(node: &NodeArgs) -> Result<()> {
    let reply: ParkedReply = node.client()?.get("/v1/outbox/parked").await?;
    if node.json {
        return print_json(&reply);
    }
    if reply.messages.is_empty() {
        return print("nothing is parked\n");
    }
    let rows: Vec<_> = reply
        .messages
        .iter()
        .map(|message| {
            [
                message.group.to_string(),
                message.sequence.to_string(),
                message.subject.to_string(),
                age(message.age_millis),
                message.why.clone(),
            ]
        })
        .collect();
    print(&table(["GROUP", "SEQUENCE", "SUBJECT", "AGE", "WHY"], &rows))
}

fn changed(node: &NodeArgs, done: &ParkedChange, what: &str) -> Result<()> {
    if node.json {
        return print_json(done);
    }
    print(&format!("{} of {} {what}\n", done.messages, done.group))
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
