//! `wattle access token`, and the parsing of access tokens.

use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use clap::Args;
use wattle_contracts::credential::Credential;
use wattle_contracts::id::{MeshId, NodeId, OperatorKey};
use wattle_contracts::trust::{AccessBody, AccessToken};
use wattle_node_local::data_dir::{self, DataDir};
use wattle_node_local::input::credential_argument;
use wattle_node_local::timestamp;

use super::output::{print, rfc3339};
use super::units::lifetime;
use crate::user_keys::usual_operator_key;

/// Create a temporary token whose bearer acts as an operator at a node's API. This requires the operator's private
/// key, but no network.
#[derive(Args)]
pub(super) struct Token {
    /// The operator's private key. Default: `operator.key` in the data folder, or else your own (`~/.config/wattle`).
    #[arg(long, value_name = "FILE", env = "WATTLE_OPERATOR_KEY")]
    operator_key: Option<PathBuf>,
    /// Lifetime of the token: 30m, 8h, 7d; at most 30d. It can only be revoked together with its key.
    #[arg(long = "for", value_name = "TIME", default_value = "8h", value_parser = lifetime)]
    life: Duration,
    /// Allow only reading, whatever the key may do.
    #[arg(long)]
    read_only: bool,
    /// The only node that accepts it. Default: all nodes, but in a hardened mesh then only for metrics.
    #[arg(long, value_name = "NODE-ID")]
    at: Option<NodeId>,
    /// The mesh that it is for. Default: that of the node with this data folder.
    #[arg(long, value_name = "MESH")]
    mesh: Option<MeshId>,
    /// The data folder.
    #[arg(long, value_name = "FOLDER", default_value_os_t = DataDir::default_root())]
    data: PathBuf,
    /// Write it to this private file, instead of printing it.
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
}

impl Token {
    pub(super) fn run(self) -> Result<()> {
        let path = self.operator_key.clone().unwrap_or_else(|| usual_operator_key(&self.data));
        let key = data_dir::read_key(&path)
            .context("can't read the operator's key; specify it with --operator-key")?;
        let issued = timestamp::now();
        let body = AccessBody {
            mesh: self.mesh()?,
            key: OperatorKey::from_bytes(key.public()),
            issued,
            expires: issued.plus(self.life),
            read_only: self.read_only,
            node: self.at,
        };
        let (operator, expires) = (body.key, body.expires);
        let text = AccessToken::sign(&key, body)?.to_text()? + "\n";
        match &self.out {
            Some(out) => data_dir::write_private(out, text.as_bytes())?,
            None => print(&text)?,
        }
        // On standard error, so that the token alone can be piped.
        eprintln!(
            "for {operator}, until {}; its holder acts as that operator{}",
            rfc3339(expires.0),
            if self.read_only { ", read-only" } else { "" }
        );
        Ok(())
    }

    fn mesh(&self) -> Result<MeshId> {
        if let Some(mesh) = self.mesh {
            return Ok(mesh);
        }
        let certificate =
            if self.data.exists() { DataDir::open(&self.data)?.certificate()? } else { None };
        match certificate {
            Some(certificate) => Ok(certificate.body.mesh),
            None => bail!(
                "the mesh is unknown, because there is no node in {}: use --mesh (wattle node ls \
                 --json on any node shows it)",
                self.data.display()
            ),
        }
    }
}

/// Reads a token for `node` from the argument itself, a file, or (`-`) standard input. Returns its text form.
///
/// A token for all nodes is limited to `node` if `key_file` has its key, so that this node can't use it at another.
pub(super) fn read(said: &str, node: NodeId, key_file: &Path) -> Result<String> {
    let token = parse(said)?;
    if let Some(only) = token.body.node {
        ensure!(only == node, "the token was not sent, because it is valid only for node {only}");
        return Ok(token.to_text()?);
    }

    let is_genuine = token.verify(token.body.mesh, node, token.body.issued).is_ok();
    let token = match data_dir::read_key(key_file) {
        Ok(key) if is_genuine && key.public() == *token.body.key.as_bytes() => {
            AccessToken::sign(&key, AccessBody { node: Some(node), ..token.body })?
        }
        _ => token,
    };
    Ok(token.to_text()?)
}

fn parse(said: &str) -> Result<AccessToken> {
    // A command may create several clients, and standard input can be read only once.
    static FROM_INPUT: OnceLock<AccessToken> = OnceLock::new();
    if let Some(token) = FROM_INPUT.get().filter(|_| said == "-") {
        return Ok(token.clone());
    }

    let text = credential_argument(Credential::Token, said)?;
    let token = AccessToken::from_text(&text).context("this token can't be used")?;
    Ok(if said == "-" { FROM_INPUT.get_or_init(|| token).clone() } else { token })
}
