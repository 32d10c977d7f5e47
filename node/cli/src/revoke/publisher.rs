//! The apps that the revocation of a publisher stops.

use std::collections::BTreeSet;

use anyhow::Result;
use wattle_contracts::id::{LocalName, PublisherKey};
use wattle_node_api::{
    AppInfo, AppsReply, Client, ClientError, DependentApp, NodesReply, PublisherUses,
    SiteHealthInfo,
};

use super::preview::{Confirmation, Preview};
use crate::questions::first_few;

impl Preview {
    /// Adds the apps that need `publisher`.
    pub(super) async fn add_publisher(
        &mut self,
        client: &Client,
        publisher: PublisherKey,
    ) -> Result<()> {
        let uses: PublisherUses =
            match client.get(&format!("/v1/publishers/{publisher}/uses")).await {
                Err(ClientError::TooOld { .. }) => {
                    self.stops.push(
                        "all that the key has signed, which only a node of Wattle 0.4 can list"
                            .into(),
                    );
                    self.confirmation = Confirmation::AtTerminal;
                    return Ok(());
                }
                reply => reply?,
            };
        let apps: AppsReply = client.get("/v1/apps").await?;
        let nodes: NodesReply = client.get("/v1/nodes").await?;

        for dependent in &uses.apps {
            self.add_app(dependent, apps.apps.iter().find(|info| info.name == dependent.app));
        }
        if nodes.partial && !uses.apps.is_empty() {
            self.stops.push(
                "possibly earlier versions at other sites, which only a central site can check"
                    .into(),
            );
        }
        for app in &uses.unchecked {
            self.stops.push(format!("possibly providers of {app}, whose files this node lacks: check on the node that has deployed it"));
        }
        for provider in &uses.programs {
            self.stops.push(format!(
                "{provider}, on nodes whose --allow-processes names no other signer of its program"
            ));
        }

        if !self.stops.is_empty() {
            self.confirmation =
                if uses.hardened { Confirmation::Always } else { Confirmation::AtTerminal };
            self.advice.push("an app runs without this key once all its sites have a version from: wattle deploy --key NEW-KEY".into());
        }
        Ok(())
    }

    fn add_app(&mut self, dependent: &DependentApp, info: Option<&AppInfo>) {
        let app = &dependent.app;
        let listed = |parts: &BTreeSet<LocalName>| {
            parts.iter().map(|name| format!("{app}/{name}")).collect::<Vec<_>>().join(", ")
        };
        if !dependent.declared.is_empty() {
            self.stops.push(format!("{}, on all nodes", listed(&dependent.declared)));
            return;
        }

        let update = info.and_then(|info| info.update.as_ref());
        if !dependent.previous.is_empty() && update.is_some_and(|update| !update.is_done()) {
            let parts = listed(&dependent.previous);
            self.stops
                .push(format!("the previous version of {parts}, whose update is not complete"));
        }

        // A site that can't tell its version may run any.
        let is_behind = |site: &&SiteHealthInfo| {
            site.versions.iter().any(|version| !dependent.independent.contains(version))
                || (site.versions.is_empty() && site.needs_attention && !site.nodes.is_empty())
        };
        let sites =
            info.and_then(|info| info.health.as_ref()).into_iter().flat_map(|health| &health.sites);
        let behind: Vec<String> = sites.filter(is_behind).map(SiteHealthInfo::title).collect();
        if !behind.is_empty() {
            self.stops.push(format!(
                "{app} at the sites that have not reported a version without this key: {}",
                first_few(behind)
            ));
        }

        if !dependent.earlier.is_empty() {
            let numbers: Vec<String> = dependent.earlier.iter().map(u64::to_string).collect();
            self.advice.push(format!(
                "without this key, {app} can't go back to version {}",
                numbers.join(", ")
            ));
        }
    }
}
