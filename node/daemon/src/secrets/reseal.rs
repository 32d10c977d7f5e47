//! Re-sealing: the request of a node that can't open a secret, and the response of one that can.

use std::time::Duration;

use bytes::Bytes;
use rand::rngs::SmallRng;
use rand::seq::SliceRandom as _;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout_at};
use wattle_contracts::audit::AuditEvent;
use wattle_contracts::call::{CallError, CallHeader, ErrorKind};
use wattle_contracts::id::NodeId;
use wattle_contracts::record::{ConfigKey, ResealedKey, Secret, Version};
use wattle_contracts::secret::SecretError;
use wattle_contracts::wire::{self, WireError};
use wattle_mesh_net::Reply;
use wattle_node_base::rpc::{self, Protocol};
use zeroize::Zeroizing;

use super::{SecretService, bound_site, secret_in, sites, with_key};

/// Timeout of a re-seal request to one node.
const SECRET_REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// Maximum number of nodes that are asked to re-seal a secret.
const MAX_HOLDERS_ASKED: usize = 3;

/// A request to re-seal a secret.
#[derive(Debug, Serialize, Deserialize)]
struct ResealRequest {
    about: ConfigKey,
    version: Version,
}

impl rpc::Request for ResealRequest {
    const PROTOCOL: Protocol = Protocol::Secrets;
    type Response = Secret;

    fn decode(response: Bytes) -> Result<Secret, WireError> {
        wire::decode(&response)
    }
}

impl SecretService {
    /// Waits briefly for the key of a secret, which follows the secret's record in a bundle.
    pub(super) async fn await_carried(
        &self,
        about: &ConfigKey,
        secret: &Secret,
        version: Version,
    ) -> Option<Zeroizing<Vec<u8>>> {
        let (mut keys, until) = (self.carried.watch(), Instant::now() + SECRET_REQUEST_TIMEOUT);
        loop {
            if let Ok(opened) = self.open_carried(about, secret, version) {
                return Some(opened);
            }
            timeout_at(until, keys.changed()).await.ok()?.ok()?;
        }
    }

    /// Asks other nodes to re-seal a secret to this one, and opens it.
    pub(super) async fn ask_for_reseal(
        &self,
        about: &ConfigKey,
        secret: &Secret,
        version: Version,
    ) -> Result<Zeroizing<Vec<u8>>, String> {
        // Accept only the key to the record's ciphertext from another node, never a value.
        let open = |resealed: &Secret| {
            if resealed.sealed == secret.sealed {
                self.keys.open(about, resealed).map_err(|error| error.to_string())
            } else {
                Err(SecretError::Damaged.to_string())
            }
        };
        if let Some(resealed) = self.keys.resealed(about, version) {
            return open(&resealed);
        }
        if let Ok(opened) = self.open_carried(about, secret, version) {
            return Ok(opened);
        }
        let mesh = self.state.mesh_started().map_err(|error| error.message)?;
        if let Some(recorded) = sites::recorded(mesh, about, secret, version)
            && let Ok(opened) = open(&recorded)
        {
            self.keys.keep(about.clone(), version, recorded);
            return Ok(opened);
        }
        let view = mesh.view();
        // At an offline site, any node may have a carried key.
        let is_offline = self.state.is_at_offline_site();
        let holders = view
            .others()
            .filter(|node| node.is_reachable() && (is_offline || secret.is_for(node.id)));
        let mut holders: Vec<_> = holders.collect();
        if is_offline {
            holders.shuffle(&mut rand::make_rng::<SmallRng>());
        }
        // Other shops come last, so that a stolen one can't use up the attempts.
        let rights = mesh.rights();
        holders.sort_by_key(|node| {
            let is_other_shop = node.from_summary && !rights.is_central(node.id);
            (!secret.is_for(node.id), node.from_summary, is_other_shop, !node.connected)
        });
        let holders: Vec<NodeId> = holders.into_iter().map(|node| node.id).collect();
        let mut why =
            "it is not sealed to this node, and no node that could re-seal it is reachable"
                .to_string();
        for holder in holders.into_iter().take(MAX_HOLDERS_ASKED) {
            let asked = self.ask_for(holder, about, version).await.map_err(|error| error.message);
            let opened = asked.and_then(|resealed| {
                // Only a key that opens the secret is kept, whatever else the response has.
                let each =
                    resealed.keys.iter().take(Secret::MAX_NODES).map(|key| with_key(secret, key));
                let mut opening = each.filter_map(|one| Some((open(&one).ok()?, one)));
                opening.next().ok_or_else(|| "its response does not open the secret".to_string())
            });
            match opened {
                Ok((opened, resealed)) if is_offline => {
                    let carry = |key| ResealedKey { about: about.clone(), version, key };
                    let keys = resealed.keys.into_iter().map(carry).collect();
                    if let Err(error) = self.keep_carried(keys, &mesh.records()).await {
                        tracing::warn!(%about, "failed to save the key of a secret: {error:#}");
                    }
                    return Ok(opened);
                }
                Ok((opened, resealed)) => {
                    self.keys.keep(about.clone(), version, resealed);
                    return Ok(opened);
                }
                Err(_) if !secret.is_for(holder) => {}
                Err(error) => {
                    why = format!(
                        "it is not sealed to this node, and {holder} did not re-seal it: {error}"
                    );
                    tracing::warn!(%about, %holder, %error, "failed to re-seal a secret");
                }
            }
        }
        Err(why)
    }

    async fn ask_for(
        &self,
        holder: NodeId,
        about: &ConfigKey,
        version: Version,
    ) -> Result<Secret, CallError> {
        let request = ResealRequest { about: about.clone(), version };
        let client = self.state.client()?.about(&about.component);
        client.call(holder, &request, SECRET_REQUEST_TIMEOUT).await
    }

    /// Seals a secret to the node `from`, if that may run its component. Whichever node asked
    /// in that node's name, only that node can open it.
    pub(crate) async fn reseal(
        &self,
        from: NodeId,
        header: &CallHeader,
        payload: &Bytes,
    ) -> Result<Reply, CallError> {
        let refused = |why: String| CallError::new(ErrorKind::NotAllowed, why);
        let asks: ResealRequest =
            wire::decode(payload).map_err(|error| refused(error.to_string()))?;
        let about = asks.about;
        if about.component != header.route.target {
            return Err(refused("the request is for the secret of another component".into()));
        }
        let records = self.state.mesh_started()?.records();
        let (secret, version) = secret_in(&records, &about).ok_or_else(|| {
            refused(format!("there is no secret `{about}`, as far as this node knows"))
        })?;
        if version != asks.version {
            return Err(refused(format!("this node has a different version of `{about}`")));
        }
        if !self.may_have(&self.state.desired(), &about.component)?.contains(&from) {
            let message = format!(
                "node {from} may not have `{about}`: it does not carry the labels that `{}` \
                 requires",
                about.component
            );
            return Err(refused(message));
        }
        if let Some(site) = about.site()
            && bound_site(&self.state.mesh_started()?.roster(), from).as_ref() != Some(&site)
        {
            return Err(refused(format!(
                "node {from} may not have `{about}`: no invitation or admin has bound it to that \
                 site; if it belongs there: wattle site confirm cell={site}"
            )));
        }
        let sealed = self.hand_over(&about, secret, version, from).or_else(|error| {
            // This node may have taken a bundle with a key that only the caller can open.
            let carried = self.carried.of(&about, secret, version);
            if carried.keys.is_empty() { Err(error) } else { Ok(carried) }
        });
        let sealed = sealed.map_err(|error| refused(format!("`{about}`: {error}")))?;
        let payload = wire::encode(&sealed)
            .map_err(|error| CallError::new(ErrorKind::Internal, error.to_string()))?;
        Ok(Reply::new(payload))
    }

    /// Seals a secret to the node `to`, which may run its component, and records that in the audit log.
    pub(crate) fn hand_over(
        &self,
        about: &ConfigKey,
        secret: &Secret,
        version: Version,
        to: NodeId,
    ) -> Result<Secret, SecretError> {
        let sealed = match self.keys.seal_on(about, secret, to) {
            Err(SecretError::NotForUs) => {
                self.keys.seal_on(about, &self.carried.of(about, secret, version), to)
            }
            other => other,
        }?;
        let (component, name) = (about.component.clone(), about.name.to_string());
        self.audit.note(AuditEvent::SecretHandedOver { component, name, to });
        Ok(sealed)
    }
}
