//! Advice for a name that `wattle access revoke` finds among no nodes.

use anyhow::Result;
use wattle_contracts::id::NodeId;
use wattle_node_api::{Client, NodesReply, OperatorsReply, PublishersReply};

use crate::output::shown;
use crate::questions::first_few;

/// Explains what else has this `name`. An operator or a publisher is revoked only by its key, since anybody who accepts
/// an invitation can choose any name.
pub(super) async fn advice(client: &Client, nodes: &NodesReply, name: &str) -> Result<String> {
    let known: OperatorsReply = client.get("/v1/operators").await?;
    let publishers: PublishersReply = client.get("/v1/publishers").await?;
    let mut lines = Vec::new();

    for operator in known.operators.iter().filter(|one| one.name == name) {
        lines.push(about_key(&operator.role, &operator.key, operator.revoked));
    }
    for one in publishers.publishers.iter().filter(|one| one.publisher.name.as_str() == name) {
        let key = one.key.to_string();
        lines.push(about_key("publisher", &key, known.revoked.iter().any(|it| it.key == key)));
    }
    let revoked = known.revoked.iter().filter_map(|one| one.key.parse::<NodeId>().ok());
    for node in revoked.filter(|node| node.short() == name) {
        lines.push(about_key("node", &node.to_string(), true));
    }

    let names = nodes.names();
    let at_site = nodes.nodes.iter().filter(|node| nodes.site_title(&node.cell) == name);
    let at_site: Vec<String> = at_site.map(|node| names.short(node.id)).collect();
    if !at_site.is_empty() {
        lines.push(format!("it is a site; name one of its nodes: {}", first_few(at_site)));
    }

    if lines.is_empty() {
        lines.push("for the nodes, see: wattle node ls".into());
        lines.push("a node that is revoked already has no name; for its id, see: wattle access operator ls".into());
        lines.extend(nodes.partial_note().map(String::from));
    }
    Ok(lines.iter().map(|line| shown(line)).collect::<Vec<_>>().join("\n"))
}

fn about_key(role: &str, key: &str, is_revoked: bool) -> String {
    if is_revoked {
        return format!("the {role} {key} is revoked already");
    }
    let signer = if role == "admin" { " --key mesh.key" } else { "" };
    format!("for the {role} with that name: wattle access revoke {key}{signer}")
}
