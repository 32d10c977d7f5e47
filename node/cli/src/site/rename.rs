//! `wattle site rename`.

use anyhow::Result;
use clap::Args;
use serde_json::json;
use wattle_contracts::id::{CellName, SiteName};

use super::roster::{Consent, NamedSite, fetch_roster, record_name};
use crate::NodeArgs;
use crate::output::{notes, print_outcome};

#[derive(Args)]
pub(crate) struct Rename {
    /// The site: its name, or its id.
    site: NamedSite,
    /// Its new name.
    name: SiteName,
    #[command(flatten)]
    consent: Consent,
    #[command(flatten)]
    node: NodeArgs,
}

impl Rename {
    pub(super) async fn run(self) -> Result<()> {
        let client = self.node.client()?;
        let roster = fetch_roster(&client).await?;
        let mut names = roster.names();
        let site = self.site.find_open(&roster)?;
        let id = &site.id;
        names.set(id, &self.name)?;

        let mut said = Vec::new();
        if site.name != self.name {
            self.consent.ask(&format!(
                "The site `{}` will be called `{}`.\nIts id stays: its machines keep the label \
                 {}={id}, and its stores, subjects and values don't change.",
                site.name,
                self.name,
                CellName::LABEL
            ))?;
            said = record_name(&client, id, &self.name, false).await?.notes;
        }

        let outcome = json!({ "id": id, "name": self.name, "notes": said });
        let text = format!("the site with the id {id} is called {}\n{}", self.name, notes(&said));
        print_outcome(self.node.json, &outcome, &text)
    }
}
