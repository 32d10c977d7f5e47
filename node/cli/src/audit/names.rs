//! The ids behind the names of nodes and operators. A log has only ids, so the running node is asked.

use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use tokio::time::timeout;
use wattle_contracts::id::{NodeId, OperatorKey};
use wattle_node_api::{Client, NodesReply, OperatorsReply, SitesReply};

/// The advice for a name that has found nothing.
pub(super) const LIMIT: &str =
    "a name works only while this node runs and lists it, so try the id or the key";

/// Maximum wait for the node. The log of one that hangs must stay readable.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The ids and keys that the node with the folder `data` knows by `name`.
pub(super) async fn ids_of(data: &Path, name: Option<&str>) -> Vec<String> {
    let mut ids = Vec::new();
    if let Some(name) = name {
        let client = Client::new(&data.join("api.sock"), None);
        _ = timeout(TIMEOUT, collect(&client, name, &mut ids)).await;
    }
    ids
}

async fn collect(client: &Client, name: &str, ids: &mut Vec<String>) -> Result<()> {
    let known: OperatorsReply = client.get("/v1/operators").await?;
    for operator in known.operators.iter().filter(|one| one.name == name) {
        let key: OperatorKey = operator.key.parse()?;
        // The writer of a record has the form of a node's id.
        ids.extend([key.to_string(), NodeId::from_bytes(*key.as_bytes()).to_string()]);
    }

    let known: NodesReply = client.get("/v1/nodes").await?;
    let nodes = known.nodes.iter().filter(|one| one.name.as_deref() == Some(name));
    ids.extend(nodes.map(|one| one.id.to_string()));

    // The roster also has the members that are not in contact.
    let roster: SitesReply = client.get("/v1/sites").await?;
    let members = roster.sites.iter().flat_map(|site| &site.members);
    ids.extend(
        members.filter(|one| one.name.as_deref() == Some(name)).map(|one| one.id.to_string()),
    );
    Ok(())
}
