//! The revocation of a dead node that another one replaces.

use anyhow::{Result, bail, ensure};
use wattle_contracts::id::NodeId;
use wattle_contracts::key::SigningKey;
use wattle_contracts::record::{Record, RecordBody, RecordKey, Revocation, Revoked};
use wattle_node_api::{Client, MemberStatus, NodeInfo, NodesReply, signing};

use super::stores::Holdings;
use crate::operator::{causal_context, prints, publish};
use crate::output::shown;

/// The node with the name, short id or id `text`. A revocation is permanent, so no other abbreviation is accepted.
pub(crate) fn find<'n>(nodes: &'n NodesReply, text: &str) -> Result<&'n NodeInfo> {
    let mut meant: Vec<&NodeInfo> =
        nodes.nodes.iter().filter(|node| is_named(node, text)).collect();
    // A new machine may have the host name of the old one.
    if meant.len() > 1 {
        meant.retain(|node| !node.is_self);
    }
    match meant.as_slice() {
        [] => bail!(
            "`{}` is not a key, nor the name or short id of a node of this mesh; see: wattle node ls",
            shown(text)
        ),
        [node] => Ok(node),
        several => {
            let ids: Vec<String> = several
                .iter()
                .map(|node| format!("{} (at {})", node.id.short(), nodes.site_title(&node.cell)))
                .collect();
            bail!("several nodes are called `{}`: name one of {}", shown(text), ids.join(", "))
        }
    }
}

/// The id of the member that `text` names. A full id needs no lookup.
pub(crate) async fn member_id(client: &Client, text: &str) -> Result<NodeId> {
    match text.parse() {
        Ok(id) => Ok(id),
        Err(_) => Ok(find(&client.get("/v1/nodes").await?, text)?.id),
    }
}

/// Whether `text` is the name, the short id or the id of `node`.
pub(crate) fn is_named(node: &NodeInfo, text: &str) -> bool {
    node.name.as_deref() == Some(text) || node.id.short() == text || text.parse() == Ok(node.id)
}

/// Fails unless the nodes of its cell have lost `node`.
pub(crate) fn check_dead(nodes: &NodesReply, node: &NodeInfo) -> Result<()> {
    let is_up = |node: &NodeInfo| {
        node.is_self || matches!(node.status, MemberStatus::Alive | MemberStatus::Suspect)
    };
    let name = shown(&nodes.names().short(node.id));
    ensure!(!is_up(node), "node {name} is alive, so it was not replaced: stop it first");
    ensure!(
        nodes.nodes.iter().any(|other| other.cell == node.cell && is_up(other)),
        "there is no contact with the site of node {name}, which may be alive, so it was not \
         replaced: start the new node at that site, with an invitation from `wattle invite \
         --replaces`"
    );
    Ok(())
}

/// Signs the records that revoke all keys of `node`, and reports what that costs.
pub(crate) async fn revocations(
    client: &Client,
    signer: &SigningKey,
    node: NodeId,
) -> Result<Vec<Record>> {
    let holdings = Holdings::of(client, node).await?;
    holdings.confirm_loss()?;
    holdings.forecast().iter().for_each(|note| eprintln!("wattle: note: {}", shown(note)));
    sign_revocations(client, signer, node, "replaced").await
}

/// Revokes all keys of `node`, whose stores the caller has taken care of.
pub(crate) async fn revoke(
    client: &Client,
    signer: &SigningKey,
    node: NodeId,
    reason: &str,
) -> Result<()> {
    for record in sign_revocations(client, signer, node, reason).await? {
        publish(client, &record).await?;
    }
    Ok(())
}

async fn sign_revocations(
    client: &Client,
    signer: &SigningKey,
    node: NodeId,
    reason: &str,
) -> Result<Vec<Record>> {
    let former = prints(client, &node.to_string()).await?.former;
    let mut records = Vec::new();
    for key in former.into_iter().rev().chain([node]) {
        let retained = prints(client, &key.to_string()).await?.retained;
        let body = RecordBody::Revocation(Revocation { reason: reason.into(), retained });
        let about = RecordKey::Revocation(Revoked::Node(key));
        records.push(signing::sign(&causal_context(client, &about).await?, signer, about, body)?);
    }
    Ok(records)
}
