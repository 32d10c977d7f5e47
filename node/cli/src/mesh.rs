//! `wattle mesh`: a mesh's key, and the certificates that it signs.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use clap::{Args, Subcommand};
use serde_json::json;
use wattle_contracts::id::{MeshId, NodeId};
use wattle_contracts::key::SigningKey;
use wattle_contracts::record::{RecordBody, RecordKey};
use wattle_contracts::trust::{AuthoritySigner as _, Delegation, DelegationBody, NodeCertificate};
use wattle_node_api::signing::moment;
use wattle_node_api::{CertificateRequest, CertificatesReply, RecordReply};
use wattle_node_local::data_dir;
use wattle_node_local::timestamp;

use super::NodeArgs;
use super::harden::Harden;
use super::https::Https;
use super::operator::{causal_context, put};
use super::output::{print, print_outcome, rfc3339};
use super::revoke::replacement::member_id;
use super::rotate_mesh::Rotate;
use super::survive::Survive;
use super::units::{DAYS, duration, lifetime};
use super::upgrade::UpgradeArgs;
use crate::user_keys::usual_mesh_key;

#[derive(Subcommand)]
pub(super) enum MeshVerb {
    /// Create a mesh: a private key that admits nodes. Keep the key offline.
    Init(Init),
    /// Admit a node by signing its certificate.
    Admit(Admit),
    /// Renew a node's certificate. The mesh delivers the new one to the node.
    Renew(Renew),
    /// Let a node renew the certificates of members, without the mesh's key.
    Renewer(Renewer),
    /// Turn on the checks that confine the thief of a machine to its site.
    Harden(Harden),
    Https(Box<Https>),
    Rotate(Rotate),
    Upgrade(Box<UpgradeArgs>),
    /// Show which failures of machines and lines the apps survive.
    Survive(Survive),
}

#[derive(Args)]
pub(super) struct Init {
    /// The file for the mesh's private key.
    #[arg(long, value_name = "FILE", default_value = "mesh.key")]
    out: PathBuf,
}

#[derive(Args)]
pub(super) struct Admit {
    /// The node's id, as `wattle node id` shows it on that machine.
    node: NodeId,
    /// The mesh's private key: `mesh.key` in this folder, or else the one that `wattle up -d` created.
    #[arg(long, value_name = "FILE", default_value_os_t = usual_mesh_key())]
    key: PathBuf,
    /// The file for the certificate.
    #[arg(long, value_name = "FILE", default_value = "node.paper")]
    out: PathBuf,
    /// Lifetime of the certificate, in days. Default: no expiry.
    #[arg(long, value_name = "DAYS", value_parser = duration(DAYS, 1..=36_500))]
    days: Option<Duration>,
}

#[derive(Args)]
pub(super) struct Renew {
    /// The node: its name, short id or id.
    renewed: String,
    /// The mesh's private key: `mesh.key` in this folder, or else the one that `wattle up -d` created.
    #[arg(long, value_name = "FILE", default_value_os_t = usual_mesh_key())]
    key: PathBuf,
    /// Lifetime of the new certificate, in days. Default: no expiry.
    #[arg(long, value_name = "DAYS", value_parser = duration(DAYS, 1..=36_500))]
    days: Option<Duration>,
    #[command(flatten)]
    node: NodeArgs,
}

#[derive(Args)]
pub(super) struct Renewer {
    /// The node: its name, short id or id.
    renewer: String,
    /// The mesh's private key: `mesh.key` in this folder, or else the one that `wattle up -d` created.
    #[arg(long, value_name = "FILE", default_value_os_t = usual_mesh_key())]
    key: PathBuf,
    /// Lifetime of the certificates that it renews: 30d, 90d.
    #[arg(long, value_name = "TIME", default_value = "90d", value_parser = lifetime)]
    papers: Duration,
    /// Duration of its right to renew certificates. Anyone who steals its key can renew members' certificates for as
    /// long.
    #[arg(long, value_name = "TIME", default_value = "365d", value_parser = lifetime)]
    expires: Duration,
    #[command(flatten)]
    node: NodeArgs,
}

impl MeshVerb {
    pub(super) async fn run(self) -> Result<()> {
        match self {
            Self::Init(verb) => verb.run(),
            Self::Admit(verb) => verb.run(),
            Self::Renew(verb) => verb.run().await,
            Self::Renewer(verb) => verb.run().await,
            Self::Harden(verb) => verb.run().await,
            Self::Https(verb) => verb.run().await,
            Self::Rotate(verb) => verb.run().await,
            Self::Upgrade(verb) => verb.run().await,
            Self::Survive(verb) => verb.run().await,
        }
    }
}

impl Init {
    fn run(self) -> Result<()> {
        let key = SigningKey::generate()?;
        data_dir::write_private(&self.out, key.to_text().as_bytes())?;
        let mesh = MeshId::from_bytes(key.public());
        let out = self.out.display();
        print(&format!(
            "made {mesh}\nits private key is in {out}: its holder can admit nodes\n\
             start a node with: wattle up --mesh-key {out}\n"
        ))
    }
}

impl Admit {
    fn run(self) -> Result<()> {
        let (authority, now) = (data_dir::read_authority(&self.key)?, timestamp::now());
        let certificate = NodeCertificate::issue(
            &authority,
            self.node,
            now,
            self.days.map(|days| now.plus(days)),
        )?;
        std::fs::write(&self.out, certificate.to_text()?)
            .with_context(|| format!("can't write {}", self.out.display()))?;
        let out = self.out.display();
        print(&format!(
            "admitted {} to {}\nits certificate is in {out}; there: wattle up --paper {out}\n",
            self.node, certificate.body.mesh
        ))
    }
}

impl Renew {
    async fn run(self) -> Result<()> {
        let (authority, client) = (data_dir::read_authority(&self.key)?, self.node.client()?);
        let renewed = member_id(&client, &self.renewed).await?;
        let known: CertificatesReply = client.get(&format!("/v1/papers/{renewed}")).await?;
        let Some(earlier) = known.certificates.first() else {
            bail!(
                "no certificate of {renewed} is known to this node, so the terms of its admission are \
                 unknown; use a node that knows it, or admit it again: wattle mesh admit {renewed}"
            );
        };
        let earlier = NodeCertificate::from_text(earlier)?;
        // The node may be compromised, so verify that this is the right node's certificate.
        earlier.prove(authority.mesh(), renewed)?;
        // Use the node's clock, and a time after the renewals that it knows.
        let known = moment(&causal_context(&client, &RecordKey::Renewed(renewed)).await?)?;
        let now = known.plus(Duration::from_millis(1));
        let certificate = NodeCertificate::issue_again(
            &authority,
            &earlier,
            now,
            self.days.map(|days| now.plus(days)),
        )?;
        let request = CertificateRequest { certificate: certificate.to_text()? };
        let _: RecordReply = client.post("/v1/papers", &request).await?;
        let until = certificate.validity().map(|validity| validity.until.0);
        print_outcome(
            self.node.json,
            &json!({ "node": renewed, "until": until }),
            &format!("{renewed} has a new certificate; the mesh delivers it to the node\n"),
        )
    }
}

impl Renewer {
    async fn run(self) -> Result<()> {
        let authority = data_dir::read_authority(&self.key)?;
        let client = self.node.client()?;
        let renewer = member_id(&client, &self.renewer).await?;
        let issued = timestamp::now();
        let body = DelegationBody {
            mesh: authority.mesh(),
            renewer,
            certificate_lifetime: self.papers,
            issued,
            expires: issued.plus(self.expires),
        };
        let outcome = json!({ "renewer": renewer, "until": body.expires.0 });
        let until = rfc3339(body.expires.0);
        let delegation = RecordBody::Renewer(Box::new(Delegation::sign(&authority, body)?));
        let key = RecordKey::Renewer(renewer);
        put(&client, authority.key(), key, delegation).await?;
        print_outcome(
            self.node.json,
            &outcome,
            &format!(
                "{renewer} renews the certificates of members until {until}; to revoke that: wattle \
                 access revoke renewer/{renewer}\n"
            ),
        )
    }
}
