//! Signs and prints an invitation, for each command that invites.

use std::io::IsTerminal as _;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use qrcode::render::unicode::Dense1x2;
use qrcode::{EcLevel, QrCode};
use tokio::time::timeout;
use wattle_contracts::id::{InviteKey, Labels, MeshId};
use wattle_contracts::key::SigningKey;
use wattle_contracts::record::Record;
use wattle_contracts::trust::{
    Authority, AuthoritySigner as _, Invitation, InvitationBody, Invited, Token,
};
use wattle_mesh_net::JoinTarget;
use wattle_node_api::{Client, NodesReply};
use wattle_node_daemon::process::DEFAULT_PORT;
use wattle_node_local::{data_dir, timestamp};

use super::{LOCAL_NODE_TIMEOUT, addresses};
use crate::output::{print, rfc3339};
use crate::units::lifetime;
use crate::user_keys::usual_mesh_key;

/// The flags of every command that prints an invitation.
#[derive(Args)]
pub(crate) struct InvitationArgs {
    /// Lifetime of the invitation: 30m, 12h, 7d.
    #[arg(long, value_name = "TIME", default_value = "7d", value_parser = lifetime)]
    expires: Duration,
    /// Lifetime of an admitted node's certificate: 12h, 90d. Default: no expiry. See: wattle mesh renewer.
    #[arg(long, value_name = "TIME", value_parser = lifetime)]
    pub(crate) papers: Option<Duration>,
    /// A node to connect to first: HOST:PORT or a multiaddress. Repeatable. Default: this machine's node, if it is in
    /// the mesh. Not needed on a network with multicast.
    #[arg(long, value_name = "ADDRESS")]
    join: Vec<JoinTarget>,
    /// The mesh's private key: `mesh.key` in this folder, or else the one that `wattle up -d` created.
    #[arg(long, value_name = "FILE", default_value_os_t = usual_mesh_key())]
    pub(crate) key: PathBuf,
    /// Draw the QR code, even if standard output is not a terminal.
    #[arg(long)]
    qr: bool,
}

/// The parts of an invitation that depend on the command.
pub(super) struct Terms {
    pub(super) invited: Invited,
    pub(super) labels: Labels,
    pub(super) uses: u32,
    /// The revocations of a node that the invited one replaces.
    pub(super) revocations: Vec<Record>,
}

/// An invitation that has not been shown yet.
pub(crate) struct SignedInvitation {
    /// The token, as text.
    pub(crate) token: String,
    body: InvitationBody,
    has_address: bool,
    draws_code: bool,
}

impl InvitationArgs {
    /// Reads the mesh's key.
    pub(crate) fn authority(&self) -> Result<Authority> {
        data_dir::read_authority(&self.key)
    }

    /// Signs an invitation for `uses` nodes with `labels`. Without `--join`, they connect to the node of `client`.
    pub(crate) async fn for_nodes(
        &self,
        authority: &Authority,
        client: &Client,
        labels: Labels,
        uses: u32,
    ) -> Result<SignedInvitation> {
        let terms = Terms { invited: Invited::Node, labels, uses, revocations: Vec::new() };
        self.sign(authority, client, terms).await
    }

    pub(super) async fn sign(
        &self,
        authority: &Authority,
        client: &Client,
        terms: Terms,
    ) -> Result<SignedInvitation> {
        let is_for_node = terms.invited == Invited::Node;
        ensure!(is_for_node || self.papers.is_none(), "--papers is for nodes");
        let key = SigningKey::generate()?;
        let issued = timestamp::now();
        let body = InvitationBody {
            mesh: authority.mesh(),
            key: InviteKey::from_bytes(key.public()),
            invited: terms.invited,
            labels: terms.labels,
            uses: terms.uses,
            issued,
            expires: issued.plus(self.expires),
            certificate_lifetime: self.papers,
        };

        let mut join: Vec<String> = self.join.iter().map(ToString::to_string).collect();
        if is_for_node && join.is_empty() {
            join = local_addresses(client, authority.mesh()).await;
        }
        let has_address = !join.is_empty();

        let mut token = Token::new(Invitation::sign(authority, body.clone())?, &key, join)?;
        token.revocations = terms.revocations;
        Ok(SignedInvitation { token: token.to_text()?, body, has_address, draws_code: self.qr })
    }
}

impl SignedInvitation {
    /// Prints the token, and explains its use. `flags` follow the command that uses it.
    pub(crate) fn print(&self, flags: &str) -> Result<()> {
        print(&format!("{}\n", self.token))?;
        if self.draws_code || std::io::stdout().is_terminal() {
            print(&format!("\n{}\n", drawn(&self.token)?))?;
        }

        let InvitationBody { key: id, uses, expires, invited, .. } = &self.body;
        let verb = match invited {
            Invited::Node => "wattle up -d --invite TOKEN",
            Invited::Operator(_) => "wattle access operator accept TOKEN --name NAME [--node URL]",
        };
        // On standard error, so that the token alone can be piped.
        eprintln!(
            "{id}: valid for {uses} use(s), until {}; to use it: {verb}{flags}\n\
             anyone who has this token can use it; to revoke it: wattle access revoke {id}",
            rfc3339(expires.0)
        );
        if *invited == Invited::Node && !self.has_address {
            eprintln!(
                "it names no address, so it only works on a network with multicast; otherwise \
                 add --join ADDRESS:{DEFAULT_PORT}"
            );
        }
        Ok(())
    }
}

/// The addresses of the local node, if one is running in this mesh.
async fn local_addresses(client: &Client, mesh: MeshId) -> Vec<String> {
    let asked = timeout(LOCAL_NODE_TIMEOUT, client.get::<NodesReply>("/v1/nodes")).await;
    let Ok(Ok(reply)) = asked else { return Vec::new() };
    let own = reply.nodes.iter().find(|node| node.is_self && reply.mesh == mesh.to_string());
    own.map(addresses).unwrap_or_default()
}

/// The QR code of a text, in half blocks.
fn drawn(text: &str) -> Result<String> {
    let code = QrCode::with_error_correction_level(text, EcLevel::L)
        .context("the token does not fit into a QR code")?;
    Ok(code.render::<Dense1x2>().quiet_zone(true).build())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_of_the_usual_size_has_a_qr_code() {
        let picture = drawn(&format!("wattle-invite:{}", "x".repeat(700))).unwrap();
        assert!(picture.lines().count() > 20, "{picture}");
    }
}
