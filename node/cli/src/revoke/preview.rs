//! The consequences of a revocation, as the operator sees them.

use anyhow::Result;
use serde::Serialize;
use wattle_contracts::id::{InviteKey, NodeId};
use wattle_node_api::{Client, Names, SitesReply};

use super::invitation::OpenInvitation;
use super::safeguards::signed_records;
use crate::output::shown;
use crate::questions::first_few;
use crate::site::fetch_roster;

/// The consequences of one revocation.
#[derive(Default, Serialize)]
pub(super) struct Preview {
    /// The components, providers, members and declarations that end with the key.
    pub(super) stops: Vec<String>,
    /// The stores whose data is on the node's disk.
    pub(super) stores: Vec<String>,
    pub(super) secrets: Vec<ExposedSecret>,
    /// The invitation that is revoked with the node.
    pub(super) invitation: Option<InviteKey>,
    /// The safeguards that get a new signature.
    pub(super) signed_again: Vec<String>,
    pub(super) advice: Vec<String>,
    #[serde(skip)]
    pub(super) confirmation: Confirmation,
}

/// A secret that a node could read.
#[derive(Serialize)]
pub(super) struct ExposedSecret {
    /// Its component and its name.
    pub(super) secret: String,
    /// The command or the step that replaces it.
    pub(super) replace: String,
}

/// The consent that a revocation needs, unless `--yes` gives it.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Confirmation {
    #[default]
    Unneeded,
    /// Scripts are not asked.
    AtTerminal,
    Always,
}

impl Preview {
    /// Adds the declarations of `signer`, for a revocation that retains none.
    pub(super) async fn add_declarations(
        &mut self,
        client: &Client,
        signer: [u8; 32],
    ) -> Result<()> {
        let keys = signed_records(client, signer).await?.others;
        if keys.iter().any(|key| key.starts_with("revocation/")) {
            self.confirmation = Confirmation::AtTerminal;
            self.advice.push("a key whose revocation ends is valid again: first repeat your own revocations with --key mesh.key".into());
        }

        if keys.iter().any(|key| key.starts_with("app/")) {
            self.advice.push(
                "an app whose declaration ends stops at all sites, and keeps its data. Deploy it, and put its secrets, \
                 with another operator's key; before the revocation, that avoids the outage"
                    .into(),
            );
        }

        for key in keys {
            self.stops.push(match key.strip_prefix("revocation/") {
                Some(revoked) => format!(
                    "the revocation of {revoked}; to repeat it: wattle access revoke {revoked}"
                ),
                None => format!("the declaration {key}"),
            });
        }
        Ok(())
    }

    /// Adds the nodes that have joined with `invitation`, for a revocation that retains none.
    pub(super) async fn add_invited(
        &mut self,
        client: &Client,
        invitation: InviteKey,
    ) -> Result<()> {
        let names = Names::known_to(client).await?;
        let invited = members_of(&fetch_roster(client).await?, invitation);
        self.stops.extend(invited.into_iter().map(|id| format!("the node {}", names.short(id))));
        Ok(())
    }

    /// Adds the invitation with which the thief of `node` could join again.
    pub(super) async fn add_invitation_of(&mut self, client: &Client, node: NodeId) -> Result<()> {
        let Some(open) = OpenInvitation::of(client, node).await? else { return Ok(()) };
        self.invitation = open.ends.then_some(open.key);
        self.advice.push(open.advice());

        let roster = fetch_roster(client).await?;
        let names = Names::known_to(client).await?;
        let others = members_of(&roster, open.key).into_iter().filter(|other| *other != node);
        let others: Vec<String> = others.map(|other| names.short(other)).collect();
        if !others.is_empty() {
            self.advice.push(format!(
                "these have joined with the same invitation, and stay; check that they are yours: {}",
                first_few(others)
            ));
        }
        Ok(())
    }

    pub(super) fn text(&self) -> String {
        let secrets: Vec<String> =
            self.secrets.iter().map(|secret| secret.replace.clone()).collect();
        let sections = [
            ("the revocation stops:", &self.stops),
            ("the node has the data of these stores:", &self.stores),
            (
                "the node could read these secrets; change each where it was issued, and then:",
                &secrets,
            ),
            ("these stay, with a new signature; check that they are yours:", &self.signed_again),
        ];

        let mut text = String::new();
        for (heading, lines) in sections.into_iter().filter(|(_, lines)| !lines.is_empty()) {
            text.push_str(&format!("{heading}\n"));
            text.extend(lines.iter().map(|line| format!("  {}\n", shown(line))));
        }
        text.extend(self.advice.iter().map(|line| format!("note: {}\n", shown(line))));
        text
    }
}

/// The members that have joined with `invitation`.
fn members_of(roster: &SitesReply, invitation: InviteKey) -> Vec<NodeId> {
    let members = roster.sites.iter().flat_map(|site| &site.members);
    let invited = members.filter(|member| member.binding.invitation == Some(invitation));
    invited.map(|member| member.id).collect()
}
