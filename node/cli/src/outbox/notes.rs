//! The lines below the table of `wattle message outbox`: gaps, and messages without a subscriber.

use std::collections::{BTreeMap, BTreeSet};

use wattle_contracts::id::NodeId;
use wattle_contracts::message::Group;
use wattle_node_api::{OutboxGroup, OutboxReply, published_text};

use super::holders::OutboxHolders;
use crate::output::{counted, shown};

/// The notes about the outboxes of `all` nodes, the most urgent first.
pub(super) fn describe(holders: &OutboxHolders, all: &BTreeMap<NodeId, OutboxReply>) -> String {
    let queues = all.iter().flat_map(|(node, reply)| reply.groups.iter().map(|it| (*node, it)));
    let queues: Vec<(NodeId, &OutboxGroup)> = queues.collect();
    let lines = [lost(holders, &queues), unsubscribed(&queues), unclaimed(&queues)].concat();
    lines.iter().map(|line| shown(line) + "\n").collect()
}

fn lost(holders: &OutboxHolders, queues: &[(NodeId, &OutboxGroup)]) -> Vec<String> {
    let mut lines = Vec::new();
    let mut groups = BTreeSet::new();
    for (node, queue) in queues {
        for gap in &queue.lost {
            let [name, site] = holders.place(*node);
            lines.push(format!(
                "gap: the inbox of {} has lost messages of site {site} ({name}), {}",
                queue.queue(),
                published_text(*gap)
            ));
            groups.insert(&queue.group);
        }
    }
    lines.sort();
    lines.extend(groups.into_iter().map(|group| {
        format!(
            "  they are no longer retained; once that is dealt with: wattle message outbox dismiss {group}"
        )
    }));
    lines
}

fn unsubscribed(queues: &[(NodeId, &OutboxGroup)]) -> Vec<String> {
    let own = queues.iter().filter(|(_, it)| it.is_unsubscribed() && it.waiting + it.parked > 0);
    let groups: BTreeSet<&Group> = own.map(|(_, queue)| &queue.group).collect();
    let note = |group| {
        [
            format!("unsubscribed: messages wait until {group} subscribes to their subjects again"),
            format!("  to hand them to another group: wattle message outbox move {group} TO_GROUP"),
            format!(
                "  to delete them: wattle message outbox drop {group}:subscription=none --waiting --everywhere"
            ),
        ]
    };
    groups.into_iter().flat_map(note).collect()
}

fn unclaimed(queues: &[(NodeId, &OutboxGroup)]) -> Vec<String> {
    let mut providers: BTreeMap<&Group, (u64, u64)> = BTreeMap::new();
    for (_, queue) in queues.iter().filter(|(_, queue)| queue.is_unclaimed()) {
        let (kept, expired) = providers.entry(&queue.group).or_default();
        *kept = kept.saturating_add(queue.unclaimed);
        *expired = expired.saturating_add(queue.expired);
    }
    providers.retain(|_, counts| *counts != (0, 0));
    let note = |(provider, (kept, expired))| {
        format!(
            "unclaimed: {provider} keeps {} to which nobody has subscribed; {expired} expired",
            counted(kept, "message")
        )
    };
    providers.into_iter().map(note).collect()
}
