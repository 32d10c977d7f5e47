//! `wattle site confirm`.

use std::fmt::Write as _;

use anyhow::{Result, ensure};
use clap::Args;
use serde_json::json;
use wattle_contracts::id::Labels;
use wattle_node_api::{MemberInfo, NodesReply};

use super::ls::PARTIAL;
use super::roster::{Consent, NamedSite, fetch_roster, member_name};
use crate::NodeArgs;
use crate::operator::{Signer, put};
use crate::output::{labels, print_outcome};
use crate::revoke::replacement::find;

#[derive(Args)]
pub(crate) struct Confirm {
    /// The site: its name, or its id.
    site: NamedSite,
    /// In a hardened mesh, a node whose claimed labels are right. Repeatable.
    #[arg(long, value_name = "NODE")]
    labels_of: Vec<String>,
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
        let nodes: NodesReply = client.get("/v1/nodes").await?;
        let mut named = Vec::new();
        for text in &self.labels_of {
            let id = find(&nodes, text)?.id;
            let is_member = site.members.iter().any(|member| member.id == id);
            ensure!(is_member, "nothing was confirmed: {text} is not a node of `{}`", site.name);
            named.push(id);
        }

        // A claim in a hardened mesh may be a thief's, so it is never bound in passing.
        let to_bind = |it: &MemberInfo| {
            if named.contains(&it.id) { claims(it).clone() } else { it.claimed.clone() }
        };
        let is_unconfirmed = |it: &&MemberInfo| !to_bind(it).is_empty() || it.has_arrived;
        let claiming: Vec<_> = site.members.iter().filter(is_unconfirmed).collect();

        if !claiming.is_empty() {
            let signer = self.signer.read(&self.node)?;
            let mut consequences = format!("These nodes of `{}` will be bound to:\n", site.name);
            for member in &claiming {
                let name = member_name(member);
                let id = member.id.short();
                if !to_bind(member).is_empty() {
                    let _ = writeln!(consequences, "  {name} {id}: {}", labels(&to_bind(member)));
                }
                if member.has_arrived {
                    let _ = writeln!(consequences, "  {name} {id}: this site, and no former one");
                }
            }
            consequences.push_str(
                "--label no longer changes these labels then; wattle site move or a new invitation does.",
            );
            self.consent.ask(&consequences)?;

            for member in &claiming {
                let mut binding = member.binding.clone();
                binding.labels.extend(to_bind(member));
                if member.has_arrived {
                    binding.confirm_arrival();
                }
                put(&client, &signer, binding.key(), binding.to_body()).await?;
            }
        }

        let confirmed: Vec<_> = claiming.iter().map(|member| member.id).collect();
        let mut text = String::new();
        for member in site.members.iter().filter(|it| to_bind(it) != *claims(it)) {
            let _ = writeln!(
                text,
                "{} claims {}, which is not bound; if it is right, add: --labels-of {}",
                member_name(member),
                labels(claims(member)),
                member.id.short()
            );
        }
        if text.is_empty() {
            text = format!("all labels of the nodes of {} are bound\n", site.name);
        }
        print_outcome(self.node.json, &json!({ "id": site.id, "confirmed": confirmed }), &text)
    }
}

/// The labels that only `member` has stated, whether or not they count in this mesh.
pub(super) fn claims(member: &MemberInfo) -> &Labels {
    if member.claimed.is_empty() { &member.ignored } else { &member.claimed }
}
