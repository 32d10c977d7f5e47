//! `wattle invite`, and the parsing of invitation tokens.

use std::io::IsTerminal as _;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use clap::{Args, ValueEnum};
use qrcode::render::unicode::Dense1x2;
use qrcode::{EcLevel, QrCode};
use tokio::time::timeout;
use wattle_contracts::credential::Credential;
use wattle_contracts::id::{AppName, InviteKey, Labels, MeshId};
use wattle_contracts::key::SigningKey;
use wattle_contracts::trust::{
    Authority, AuthoritySigner as _, Invitation, InvitationBody, Invited, Token,
};
use wattle_mesh_net::JoinTarget;
use wattle_node_api::{Client, NodeInfo, NodesReply};
use wattle_node_daemon::process::DEFAULT_PORT;
use wattle_node_local::data_dir::{self, DataDir};
use wattle_node_local::input::credential_argument;
use wattle_node_local::timestamp;

use super::node_args::socket_of;
use super::output::{print, rfc3339};
use super::units::lifetime;
use super::up::label;
use crate::user_keys::usual_mesh_key;

/// Timeout for the local node to report its addresses.
const LOCAL_NODE_TIMEOUT: Duration = Duration::from_secs(2);

/// The role that an invitation gives.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum As {
    /// A node.
    Node,
    /// An operator of some apps (`--app`).
    Operator,
    /// An operator who only looks.
    Viewer,
}

/// Makes an invitation: one line with all that a new machine, or a new operator, needs. Needs the
/// mesh's private key and no network.
#[derive(Args)]
pub(super) struct Invite {
    /// The role that the invitation gives.
    #[arg(long = "role", value_enum, value_name = "ROLE", default_value = "node")]
    invited: As,
    /// Labels of a node that it admits, whatever the node says: KEY=VALUE[,KEY=VALUE…]. Repeatable.
    #[arg(long, value_name = "LABELS", value_delimiter = ',', value_parser = label)]
    labels: Vec<(String, String)>,
    /// An app that the operator may declare. Repeatable.
    #[arg(long = "app", value_name = "APP")]
    apps: Vec<AppName>,
    /// How many nodes or operators may use it.
    #[arg(long, value_name = "COUNT", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=i64::from(Invitation::MAX_USES)))]
    uses: u32,
    /// How long it can be used: 30m, 12h, 7d.
    #[arg(long, value_name = "TIME", default_value = "7d", value_parser = lifetime)]
    expires: Duration,
    /// How long the certificate of a node that it admits is valid: 12h, 90d. Without end, if it is
    /// left out; see: wattle mesh renewer.
    #[arg(long, value_name = "TIME", value_parser = lifetime)]
    papers: Option<Duration>,
    /// A node to connect to first: HOST:PORT or a multiaddress. Repeatable. The node of this machine, if one of the
    /// mesh runs here. Not needed on a network with multicast.
    #[arg(long, value_name = "ADDRESS")]
    join: Vec<JoinTarget>,
    /// The mesh's private key: `mesh.key` here, or else the one that `wattle up -d` has made.
    #[arg(long, value_name = "FILE", default_value_os_t = usual_mesh_key())]
    key: PathBuf,
    /// Draw the QR code, even if standard output is not a terminal.
    #[arg(long)]
    qr: bool,
}

impl Invite {
    pub(super) async fn run(self) -> Result<()> {
        let authority = data_dir::read_authority(&self.key)?;
        let key = SigningKey::generate()?;
        let issued = timestamp::now();
        let invited = match self.invited {
            As::Node | As::Viewer if !self.apps.is_empty() => {
                bail!("--app is for operators: --role operator")
            }
            As::Node => Invited::Node,
            As::Operator | As::Viewer if self.papers.is_some() => bail!("--papers is for nodes"),
            As::Operator if self.apps.is_empty() => {
                bail!(
                    "which apps may the operator declare? Say --app (an admin is made by name: \
                       wattle operator add --admin)"
                )
            }
            As::Operator | As::Viewer => Invited::Operator(self.apps.into_iter().collect()),
        };
        let body = InvitationBody {
            mesh: authority.mesh(),
            key: InviteKey::from_bytes(key.public()),
            invited,
            labels: self.labels.into_iter().collect(),
            uses: self.uses,
            issued,
            expires: issued.plus(self.expires),
            certificate_lifetime: self.papers,
        };
        let (id, uses, expires) = (body.key, body.uses, body.expires);
        let verb = match body.invited {
            Invited::Node => "wattle up -d --invite TOKEN",
            Invited::Operator(_) => "wattle operator accept TOKEN",
        };
        let mut join: Vec<String> = self.join.iter().map(ToString::to_string).collect();
        let is_for_node = body.invited == Invited::Node;
        if is_for_node && join.is_empty() {
            join = local_addresses(authority.mesh()).await;
        }
        let names_no_address = is_for_node && join.is_empty();
        let token = Token::new(Invitation::sign(&authority, body)?, &key, join)?.to_text()?;
        print(&format!("{token}\n"))?;
        if self.qr || std::io::stdout().is_terminal() {
            print(&format!("\n{}\n", drawn(&token)?))?;
        }
        // On standard error, so that the token alone can be piped.
        eprintln!(
            "{id}: for {uses}, until {}; there: {verb}\nwhoever has this line can use it; to take \
             it back: wattle revoke {id}",
            rfc3339(expires.0)
        );
        if names_no_address {
            eprintln!(
                "it names no address: a node finds the mesh by it where multicast gets through; for elsewhere, say \
                 --join ADDRESS:{DEFAULT_PORT}"
            );
        }
        Ok(())
    }
}

/// The token of an invitation for one node, which finds the mesh at one of the addresses in `join`.
pub(super) fn for_one_node(authority: &Authority, join: Vec<String>) -> Result<String> {
    let key = SigningKey::generate()?;
    let issued = timestamp::now();
    let body = InvitationBody {
        mesh: authority.mesh(),
        key: InviteKey::from_bytes(key.public()),
        invited: Invited::Node,
        labels: Labels::default(),
        uses: 1,
        issued,
        expires: issued.plus(Duration::from_secs(7 * 24 * 3600)),
        certificate_lifetime: None,
    };
    Ok(Token::new(Invitation::sign(authority, body)?, &key, join)?.to_text()?)
}

/// The addresses of the local node, if one is running in this mesh.
async fn local_addresses(mesh: MeshId) -> Vec<String> {
    let client = Client::new(&socket_of(&DataDir::default_root()), None);
    let asked = timeout(LOCAL_NODE_TIMEOUT, client.get::<NodesReply>("/v1/nodes")).await;
    let Ok(Ok(reply)) = asked else { return Vec::new() };
    let own = reply.nodes.iter().find(|node| node.is_self && reply.mesh == mesh.to_string());
    own.map(addresses).unwrap_or_default()
}

/// The addresses at which another machine reaches a node; loopback only if there is no other.
pub(super) fn addresses(node: &NodeInfo) -> Vec<String> {
    const MOST: usize = 4;
    let is_local = |address: &&String| {
        ["/ip4/127.", "/ip6/::1/", "/ip6/fe80:"].iter().any(|start| address.starts_with(start))
    };
    let (local, far): (Vec<&String>, Vec<&String>) = node.addresses.iter().partition(is_local);
    let all = if far.is_empty() { local } else { far };
    all.into_iter().take(MOST).cloned().collect()
}

/// The QR code of a text, in half blocks.
fn drawn(text: &str) -> Result<String> {
    let code = QrCode::with_error_correction_level(text, EcLevel::L)
        .context("the token does not fit into a QR code")?;
    Ok(code.render::<Dense1x2>().quiet_zone(true).build())
}

/// Reads a token from the argument itself, a file, or (`-`) standard input.
pub(super) fn read_token(said: &str) -> Result<Token> {
    Ok(Token::from_text(&credential_argument(Credential::Invitation, said)?)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_of_the_usual_size_has_a_picture() {
        let picture = drawn(&format!("wattle-invite:{}", "x".repeat(700))).unwrap();
        assert!(picture.lines().count() > 20, "{picture}");
    }
}
