//! `wattle site confirm`.

use std::fmt::Write as _;

use anyhow::{Result, ensure};
use clap::Args;
use serde_json::json;

use super::ls::PARTIAL;
use super::roster::{Consent, NamedSite, fetch_roster, member_name};
use crate::NodeArgs;
use crate::operator::{Signer, put};
use crate::output::{labels, print_outcome};

#[derive(Args)]
pub(crate) struct Confirm {
    /// The site: its name, or its id.
    site: NamedSite,
    #[command(flatten)]
    consent: Consent,
    #[command(flatten)]
    signer: Signer,
    #[command(flatten)]
    node: NodeArgs,
}

impl Confirm {
    pub(super) async fn run(self) -> Result<()> {
        let client = self.node.client()?;
        let roster = fetch_roster(&client).await?;
        ensure!(!roster.partial, "nothing was confirmed: {PARTIAL}");
        let site = self.site.find_open(&roster)?;
        let claiming: Vec<_> = site.members.iter().filter(|it| !it.claimed.is_empty()).collect();

        if !claiming.is_empty() {
            let signer = self.signer.read(&self.node)?;
            let mut consequences = format!("These nodes of `{}` will be bound to:\n", site.name);
            for member in &claiming {
                let name = member_name(member);
                let _ = writeln!(
                    consequences,
                    "  {name} {}: {}",
                    member.id.short(),
                    labels(&member.claimed)
                );
            }
            consequences.push_str(
                "--label no longer changes these labels then; wattle site move or a new invitation does.",
            );
            self.consent.ask(&consequences)?;

            for member in &claiming {
                let mut binding = member.binding.clone();
                binding.labels.extend(member.claimed.clone());
                put(&client, &signer, binding.key(), binding.to_body()).await?;
            }
        }

        let confirmed: Vec<_> = claiming.iter().map(|member| member.id).collect();
        let text = format!("all labels of the nodes of {} are bound\n", site.name);
        print_outcome(self.node.json, &json!({ "id": site.id, "confirmed": confirmed }), &text)
    }
}
