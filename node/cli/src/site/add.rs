//! `wattle site add`.

use anyhow::{Result, ensure};
use clap::Args;
use serde_json::json;
use wattle_contracts::id::{CellName, Labels, SiteName};
use wattle_contracts::trust::{AuthoritySigner as _, Invitation};
use wattle_node_api::{Client, RosterSiteInfo, SitesReply};

use super::lookalike::lookalike;
use super::roster::{Consent, fetch_roster, quoted, record_name};
use crate::NodeArgs;
use crate::invite::{InvitationArgs, bound_label};
use crate::output::print_json;

#[derive(Args)]
pub(crate) struct Add {
    /// The name of the site, such as 0042 or München. If it exists already, its machines are invited again.
    name: SiteName,
    /// Number of machines that may join with the invitation.
    #[arg(long, value_name = "COUNT", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=i64::from(Invitation::MAX_USES)))]
    machines: u32,
    /// Labels for its machines, which they can't override: KEY=VALUE[,KEY=VALUE…]. Repeatable.
    #[arg(long, value_name = "LABELS", value_delimiter = ',', value_parser = bound_label)]
    labels: Vec<(String, String)>,
    #[command(flatten)]
    invitation: InvitationArgs,
    #[command(flatten)]
    consent: Consent,
    #[command(flatten)]
    node: NodeArgs,
}

impl Add {
    pub(super) async fn run(self) -> Result<()> {
        let mut labels: Labels = self.labels.iter().cloned().collect();
        ensure!(
            !labels.contains_key(CellName::LABEL),
            "the site's id becomes the label `cell`: leave it out of --labels"
        );
        let authority = self.invitation.authority()?;
        let client = self.node.client()?;
        let roster = fetch_roster(&client).await?;
        ensure!(
            roster.mesh == authority.mesh().to_string(),
            "the running node belongs to another mesh than the key"
        );

        // Signing comes first, so that a refused invitation adds no site.
        let (id, is_new) = roster.names().find_or_add(&self.name)?;
        labels.insert(CellName::LABEL.into(), id.to_string());
        let invitation =
            self.invitation.for_nodes(&authority, &client, labels, self.machines).await?;

        // A new site changes nothing that exists, so it needs consent only if its name may be a typo.
        if let Some(other) = lookalike(&roster, &self.name).filter(|_| is_new) {
            self.consent.ask(&format!(
                "This adds a new site `{}` beside `{other}`. If you mean that one: wattle site add {}",
                self.name,
                quoted(other)
            ))?;
        }
        if let Some(site) = roster.site(&id).filter(|site| site.state != "planned") {
            self.consent.ask(&joining(site))?;
        }
        if is_new {
            record_name(&client, &id, &self.name, true).await?;
        }

        let name = roster.site(&id).map_or(&self.name, |site| &site.name);
        if self.node.json {
            return print_json(&json!({ "id": id, "name": name, "invitation": invitation.token }));
        }
        invitation.print("")?;
        let site = if is_new { "the new site" } else { "the site" };
        eprintln!("the machines join {site} {name}, and get the label {}={id}", CellName::LABEL);
        Ok(())
    }
}

/// The id of the open or planned site that is called `name`. If there is none, it is added.
pub(crate) async fn find_or_add(
    client: &Client,
    roster: &SitesReply,
    name: &SiteName,
) -> Result<CellName> {
    let (id, is_new) = roster.names().find_or_add(name)?;
    if is_new {
        record_name(client, &id, name, true).await?;
    }
    Ok(id)
}

/// The consequences of inviting machines to a site that is open already.
fn joining(site: &RosterSiteInfo) -> String {
    format!(
        "The site `{}` (id {}) exists, with {} machine(s). The invited machines will share its \
         stores and secrets; a new site needs a name of its own.\nIf its machines are lost, use \
         this instead (see: wattle help lost-site): wattle site rebuild {}",
        site.name,
        site.id,
        site.members.len(),
        quoted(&site.name)
    )
}
