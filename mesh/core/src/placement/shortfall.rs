//! The nodes that a replicated store lacks.

use wattle_contracts::id::LabelSelector;
use wattle_contracts::record::Replication;

use super::Candidate;
use crate::health::list;
use crate::routing::carries;
use crate::sites::nodes_by_site;

/// The reasons why a store would not have its declared replicas on `nodes`. Each follows the store's name. A store
/// without any node is left out.
pub fn replica_shortfalls(
    replication: &Replication,
    (on, per): (&LabelSelector, Option<&str>),
    nodes: &[Candidate<'_>],
) -> Vec<String> {
    let wanted = replication.replicas as usize;
    let is_short = |count| (1..wanted).contains(&count) && replication.replicas != Replication::ALL;
    let with = if on.is_empty() { String::new() } else { format!(" with {on}") };
    let short = match per {
        None => Some(nodes.iter().filter(|node| carries(node.labels, on)).count())
            .filter(|count| is_short(*count))
            .map(|count| format!("has nodes for only {count} of its {wanted} replicas")),
        Some(label) => {
            let mut sites = nodes_by_site(label, on, nodes.iter().map(|node| (*node, node.labels)));
            sites.retain(|_, nodes| is_short(nodes.len()));
            let sites: Vec<&str> = sites.into_keys().collect();
            (!sites.is_empty())
                .then(|| format!("has too few nodes for {wanted} replicas at {}", list(&sites)))
        }
    };
    let short = short.map(|short| format!("{short}; it gets the rest when more nodes{with} join"));
    let tiebreaker = replication.tiebreaker.iter();
    let tiebreaker = tiebreaker.filter(|&on| !nodes.iter().any(|node| carries(node.labels, on)));
    let tiebreaker = tiebreaker.map(|on| {
        format!("has no tiebreaker, and can't fail over, until a node with {on} has joined")
    });
    short.into_iter().chain(tiebreaker).collect()
}
