//! Warns about messages that a change would leave without a receiver, before a node is asked to make it.

use anyhow::Result;
use wattle_contracts::record::{App, ProviderKind};
use wattle_mesh_core::outbox::receiver_warnings;
use wattle_node_api::{AppsReply, Client};

use crate::versions;

/// The warnings if `after` replaced the `declared` app. A node adds the same ones to its notes when it applies the change.
pub(crate) async fn lost_receivers(
    client: &Client,
    declared: Option<&App>,
    after: &App,
) -> Result<Vec<String>> {
    let has_messages = |app: &&App| {
        let has_outbox = app.providers.values().any(|provider| provider.outbox.is_some());
        has_outbox || !app.subscriptions.is_empty() || !app.bridges.is_empty()
    };
    let Some(before) = declared.filter(has_messages) else { return Ok(Vec::new()) };

    let apps: AppsReply = client.get("/v1/apps").await?;
    let is_messaging =
        |contract: &str| ProviderKind::embedded(contract).is_some_and(|kind| kind.is_messaging());
    let mut publishers = Vec::new();
    for app in apps.apps.iter().filter(|app| app.name != before.name) {
        if app.providers.iter().any(|provider| is_messaging(&provider.contract)) {
            publishers.extend(versions::declared(&versions::of(client, &app.name).await?, &apps)?);
        }
    }
    Ok(receiver_warnings(before, Some(after), &publishers))
}
