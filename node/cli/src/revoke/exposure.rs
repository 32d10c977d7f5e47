//! The components, stores and secrets of a node that is revoked.

use anyhow::Result;
use wattle_contracts::id::{CellName, LabelCondition as _, Labels, NodeId};
use wattle_contracts::record::{App, ProviderSpec};
use wattle_mesh_core::desired_state::Target;
use wattle_mesh_core::rights::RESERVED_LABEL_PREFIX;
use wattle_node_api::{
    AlertsReply, AppsReply, Client, NodesReply, ProviderInfo, SecretInfo, SecretsReply,
};

use super::preview::{ExposedSecret, Preview};
use super::stores::Holdings;
use crate::site::quoted;
use crate::{output, versions};

impl Preview {
    /// Adds the things that `node` runs and holds. `keys` are its present and former ids.
    pub(super) async fn add_node(
        &mut self,
        client: &Client,
        node: NodeId,
        keys: &[NodeId],
        holdings: &Holdings,
    ) -> Result<()> {
        let nodes: NodesReply = client.get("/v1/nodes").await?;
        let apps: AppsReply = client.get("/v1/apps").await?;
        let secrets: SecretsReply = client.get("/v1/secrets").await?;
        let labels = nodes.nodes.iter().find(|one| one.id == node).map(|one| &one.labels);

        self.stores = holdings.descriptions();
        let mut declared = Vec::new();
        for info in &apps.apps {
            for component in &info.components {
                if component.serving().contains(&node) || component.no_contact.contains(&node) {
                    self.stops.push(format!("{}, on this node", component.id));
                }
            }

            let Some(app) = versions::declared(&versions::of(client, &info.name).await?, &apps)?
            else {
                continue;
            };
            for store in &info.providers {
                // The replicas at a site without contact can't be asked.
                if store.replicas.contains(&node) && !holdings.includes(&store.id) {
                    self.stores.push(format!("{}: a replica", store.id));
                }
                if let Some((spec, labels)) = app.providers.get(&store.id.name).zip(labels) {
                    self.add_copies(store, spec, labels);
                }
            }
            declared.push(app);
        }

        let is_exposed = |secret: &&SecretInfo| {
            secret.sealed_to.iter().chain(&secret.not_sealed_to).any(|holder| keys.contains(holder))
                || labels.is_some_and(|labels| may_read(secret, &declared, labels))
        };
        self.secrets = secrets.secrets.iter().filter(is_exposed).map(exposed).collect();

        // An older node has no webhooks.
        let alerts = client.get::<AlertsReply>("/v1/alerts").await.ok();
        let site = labels.map(CellName::of);
        for webhook in alerts.iter().flat_map(|alerts| &alerts.destinations) {
            if site.as_ref().is_none_or(|site| *site == webhook.site) {
                self.advice.push(format!(
                    "it may have the URL of the webhook `{0}`: if it was stolen, replace that in the other tool, then run \
                     wattle alert rm {0}, and wattle alert add URL",
                    webhook.name
                ));
            }
        }
        if secrets.partial {
            self.advice.push("only a central site can list the secrets of other sites".into());
        }
        match labels {
            Some(labels) if !self.stops.is_empty() || !self.stores.is_empty() => {
                self.advice
                    .push(format!("to invite a machine in its place: {}", invite_command(labels)));
            }
            Some(_) => {}
            None => self.advice.push(
                "the node's labels are unknown, so it may have had other stores and secrets too"
                    .into(),
            ),
        }
        Ok(())
    }

    /// Adds the copies of `store` that a node has because of its `labels`.
    fn add_copies(&mut self, store: &ProviderInfo, spec: &ProviderSpec, labels: &Labels) {
        if spec.is_copied_to(labels) {
            self.stores.push(format!("{}: a read-only copy", store.id));
        }
        if spec.history().is_some_and(|history| history.on.matches(labels)) {
            self.stores.push(format!("{}: its history", store.id));
        }
        if spec.office_copy && !spec.on.matches(labels) {
            self.stores.push(format!(
                "{}: the copies from offline sites, if it took their bundles",
                store.id
            ));
        }
    }
}

/// Whether a node with `labels` gets `secret` when it asks, or has it as a node value.
fn may_read(secret: &SecretInfo, declared: &[App], labels: &Labels) -> bool {
    let app = declared.iter().find(|app| app.name == secret.component.app);
    let reader = app.and_then(|app| Target::of(app, &secret.component.name));
    reader.is_some_and(|reader| reader.may_run_on(labels))
        && secret.site.as_ref().is_none_or(|site| *site == CellName::of(labels))
}

fn exposed(info: &SecretInfo) -> ExposedSecret {
    let SecretInfo { component, name, .. } = info;
    let site = info.site.as_ref().map(|site| format!(" --site {}={site}", CellName::LABEL));
    let replace = match &info.from_node {
        Some(value) => format!("replace the node value `{value}` on the machines that share it"),
        None => format!(
            "wattle secret put {component} {}{} < FILE",
            quoted(name),
            site.unwrap_or_default()
        ),
    };
    ExposedSecret { secret: format!("{component}/{name}"), replace }
}

fn invite_command(labels: &Labels) -> String {
    let mut labels = labels.clone();
    labels.retain(|key, _| !key.starts_with(RESERVED_LABEL_PREFIX));
    if labels.is_empty() {
        return "wattle invite".into();
    }
    format!("wattle invite --labels {}", quoted(&output::labels(&labels)))
}
