//! `wattle mesh rotate`: replaces the key of a mesh's authority while the mesh runs.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use clap::Args;
use serde_json::json;
use wattle_contracts::id::{AuthorityKey, NodeId};
use wattle_contracts::key::SigningKey;
use wattle_contracts::quantity;
use wattle_contracts::record::{CausalContext, KeyRotationRecord, Record, RecordBody, RecordKey};
use wattle_contracts::trust::{
    Authority, AuthoritySigner as _, Delegation, DelegationBody, KeyRotationChain, NodeCertificate,
    UnixMillis,
};
use wattle_node_api::signing::{moment, sign};
use wattle_node_api::{
    Base64Wire, CausalContextReply, CertificateRequest, CertificatesReply, Client, OperatorsReply,
    RecordReply, RecordRequest,
};
use wattle_node_local::data_dir;
use wattle_node_local::timestamp;

use super::NodeArgs;
use super::operator::{prints, put};
use super::output::{print_outcome, rfc3339};
use super::units::{ValueError, lifetime};
use crate::revoke::safeguards::Safeguards;
use crate::user_keys::usual_mesh_key;

/// Replace the mesh's key.
///
/// The mesh keeps its name, its nodes and its declarations; members get a certificate signed by the new key. Repeat
/// the command, on other nodes' machines too, until every node has one. It requires a node's local socket (--data).
#[derive(Args)]
pub(super) struct Rotate {
    /// The mesh's current private key: `mesh.key` in this folder, or else the one that `wattle up -d` created.
    #[arg(long, value_name = "FILE", default_value_os_t = usual_mesh_key())]
    key: PathBuf,
    /// The file for the new key.
    #[arg(long, value_name = "FILE", default_value = "mesh-next.key")]
    out: PathBuf,
    /// Grace period in which certificates and node invitations signed by the old key are still accepted: 12h, 30d.
    /// Use `0` if that key was compromised.
    #[arg(long, value_name = "TIME", default_value = "30d", value_parser = grace)]
    grace: Duration,
    #[command(flatten)]
    node: NodeArgs,
}

impl Rotate {
    pub(super) async fn run(self) -> Result<()> {
        let old = data_dir::read_authority(&self.key)?;
        let client = self.node.client()?;
        let former = public(old.key());
        let about = RecordKey::KeyRotation(former);
        let at: CausalContextReply = client.get(&format!("/v1/stamps/{about}")).await?;
        if at.mesh != old.mesh() {
            let file = self.key.display();
            bail!("{file} is a key of {}, and this node is of {}", old.mesh(), at.mesh);
        }
        let begun = self.begun(former)?;
        let known: OperatorsReply = client.get("/v1/operators").await?;
        // Only the node's owner may read these, so request them before anything is created.
        let certificates: CertificatesReply = client.get("/v1/papers").await?;
        let safeguards = if known.authority != former {
            Safeguards::default()
        } else if begun.is_some() {
            // A repeat may run at a site with outdated records, which a new signature would make the newest. Only those
            // that were signed since the first run need one, because the saved rotation does not retain them.
            let saved: Record = self.written()?.read()?;
            Safeguards::since(&client, old.key().public(), saved.version.at).await?
        } else {
            Safeguards::of(&client, old.key().public()).await?
        };
        let (new, rotation) = match begun {
            Some(begun) if known.authority == public(begun.key()) => (begun, None),
            Some(begun) if known.authority == former => (begun, Some(self.written()?)),
            None if known.authority == former => {
                let causal_context = at.causal_context.read()?;
                let (new, record) = self.rotate_key(&client, &old, &causal_context).await?;
                (new, Some(record))
            }
            _ => bail!(
                "the mesh's authority has the key {}, which is neither that in {} nor that in {}",
                known.authority,
                self.key.display(),
                self.out.display()
            ),
        };
        // Re-sign before the old key becomes invalid, so that no member is evicted in between. The new certificates
        // are valid whether or not the rotation is known.
        let (given, missed) = resign(&client, &new, &known, &certificates).await?;
        if let Some(record) = rotation {
            let taken =
                client.post("/v1/records", &RecordRequest { record, preconditions: None }).await;
            let _: RecordReply = taken.with_context(|| {
                let out = self.out.display();
                format!(
                    "the node did not accept the key rotation; run this again: the new key is in {out}"
                )
            })?;
        }
        safeguards.sign_again(&client, new.key()).await?;
        let renewers = delegate(&client, &new, &known).await?;
        self.report(&new, given, renewers, safeguards.descriptions(), &missed)?;
        if missed.is_empty() {
            Ok(())
        } else {
            bail!("can't renew the certificates of these nodes:\n  {}", missed.join("\n  "))
        }
    }

    fn report(
        &self,
        new: &Authority,
        given: usize,
        renewers: usize,
        signed_again: &[String],
        missed: &[String],
    ) -> Result<()> {
        let until = new.key_rotations().last().map_or(0, |last| last.body.until.0);
        let (mesh, key, out) = (new.mesh(), public(new.key()), self.out.display());
        let outcome = json!({
            "mesh": mesh.to_string(),
            "authority": key.to_string(),
            "key_file": out.to_string(),
            "certificates": given,
            "renewers": renewers,
            "grace_until": until,
            "signed_again": signed_again,
            "missed": missed,
        });
        let mut signed_again: String =
            signed_again.iter().map(|one| format!("signed again: {one}\n")).collect();
        if !signed_again.is_empty() {
            signed_again.push_str(&format!("note: {}\n", Safeguards::CORRECTION));
        }
        print_outcome(
            self.node.json,
            &outcome,
            &format!(
                "the authority of {mesh} is {key} from now on; its private key is in {out}\n\
                 {given} nodes have a certificate signed by it, and {renewers} the right to \
                 renew certificates\n\
                 admins and operators keep their roles: see wattle access operator ls\n\
                 the old key's signatures for nodes are accepted until {}. A node that joins \
                 with one meanwhile, or is unknown to this node, needs a new certificate before \
                 then: run this again, also on a node of each other site, or: wattle mesh renew \
                 NODE --key {out}\n{signed_again}",
                rfc3339(until)
            ),
        )
    }

    /// The new key, if an earlier run has created it.
    fn begun(&self, former: AuthorityKey) -> Result<Option<Authority>> {
        if !self.out.exists() {
            return Ok(None);
        }
        let found = data_dir::read_authority(&self.out)?;
        let is_it = found.key_rotations().last().is_some_and(|last| last.body.former == former);
        if is_it {
            Ok(Some(found))
        } else {
            bail!(
                "{} already exists, and is not a key that {} was rotated to: choose another file \
                 with --out",
                self.out.display(),
                self.key.display()
            )
        }
    }

    /// The path at which the rotation record is kept for the next run.
    fn record(&self) -> PathBuf {
        let mut name = self.out.clone().into_os_string();
        name.push(".handover");
        name.into()
    }

    /// The record that an earlier run has created. There must be only one.
    fn written(&self) -> Result<Base64Wire> {
        let path = self.record();
        let text = std::fs::read_to_string(&path).with_context(|| {
            let (out, path) = (self.out.display(), path.display());
            format!("the key {out} was created by an earlier run, and {path} is missing beside it")
        })?;
        Ok(serde_json::from_str(&text)?)
    }

    /// Creates the new key and the rotation record. Both are saved before they are published, because a lost mesh key
    /// can't be replaced.
    async fn rotate_key(
        &self,
        client: &Client,
        old: &Authority,
        causal_context: &CausalContext,
    ) -> Result<(Authority, Base64Wire)> {
        // Use the node's clock, because the certificates that depend on this record are dated by it.
        let (retained, now) =
            (prints(client, "authority").await?.retained, moment(causal_context)?);
        let new = old.rotate_key(SigningKey::generate()?, now, now.plus(self.grace), &retained)?;
        let body = KeyRotationRecord { key_rotations: new.key_rotations().clone(), retained };
        let about = RecordKey::KeyRotation(public(old.key()));
        let record =
            sign(causal_context, new.key(), about, RecordBody::KeyRotation(Box::new(body)))?;
        let record = Base64Wire::of(&record)?;
        data_dir::replace_file(&self.record(), serde_json::to_string(&record)?.as_bytes())?;
        data_dir::write_private(&self.out, new.to_text()?.as_bytes())?;
        Ok((new, record))
    }
}

/// Re-signs each known node's certificate with the new key. Returns the number of successes, and the failures with
/// their reasons.
async fn resign(
    client: &Client,
    new: &Authority,
    known: &OperatorsReply,
    certificates: &CertificatesReply,
) -> Result<(usize, Vec<String>)> {
    let (mesh, now) = (new.mesh(), timestamp::now());
    let is_new = |chain: &KeyRotationChain| chain.leads_to(mesh) == public(new.key());
    let renewers: BTreeSet<NodeId> =
        known.renewers.iter().filter(|one| !one.revoked).map(|one| one.node).collect();
    let (mut given, mut missed) = (0, Vec::new());
    for text in &certificates.certificates {
        let certificate = NodeCertificate::from_text(text)?;
        let give = async {
            if certificate.chains().all(is_new) {
                return Ok(());
            }
            // The node may be compromised, so only valid certificates are re-signed.
            certificate.prove(mesh, certificate.node())?;
            let certificate =
                certificate.resigned(new, now, |renewer| renewers.contains(&renewer))?;
            let request = CertificateRequest { certificate: certificate.to_text()? };
            let _: RecordReply = client.post("/v1/papers", &request).await?;
            anyhow::Ok(())
        };
        match give.await {
            Ok(()) => given += 1,
            // One failure is no reason to keep the old key.
            Err(why) => missed.push(format!("{}: {why:#}", certificate.node())),
        }
    }
    Ok((given, missed))
}

/// Re-signs each renewer's right with the new key.
async fn delegate(client: &Client, new: &Authority, known: &OperatorsReply) -> Result<usize> {
    let issued = timestamp::now();
    let mut count = 0;
    for renewer in known.renewers.iter().filter(|one| !one.revoked) {
        let body = DelegationBody {
            mesh: new.mesh(),
            renewer: renewer.node,
            certificate_lifetime: Duration::from_secs(renewer.certificate_lifetime_secs),
            issued,
            expires: UnixMillis(renewer.until),
        };
        let right = RecordBody::Renewer(Box::new(Delegation::sign(new, body)?));
        put(client, new.key(), RecordKey::Renewer(renewer.node), right).await?;
        count += 1;
    }
    Ok(count)
}

fn public(key: &SigningKey) -> AuthorityKey {
    AuthorityKey::from_bytes(key.public())
}

fn grace(text: &str) -> Result<Duration, ValueError> {
    if quantity::duration(text)?.is_zero() { Ok(Duration::ZERO) } else { lifetime(text) }
}
