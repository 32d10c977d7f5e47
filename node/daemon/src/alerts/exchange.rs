//! The exchange of a ledger, and of the key of a URL, between two nodes of a site.
//!
//! It is a call and not a record: the records of an office go to all shops, and a ledger describes every one of them.

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use wattle_contracts::audit::AuditEvent;
use wattle_contracts::call::{CallError, ErrorKind};
use wattle_contracts::id::{Digest, NodeId};
use wattle_contracts::record::{AlertDestination, SealedKey, Secret};
use wattle_contracts::wire::{self, WireError};
use wattle_mesh_core::alerts::Ledger;
use wattle_mesh_net::{BodyStream, Reply};
use wattle_node_base::rpc::{self, Protocol};
use wattle_node_providers::keyvalue::{in_parts, whole};

use super::{Alerts, Channel};

/// Timeout of one exchange.
pub(super) const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(3);

/// A request to a neighbour. Ledgers are JSON, so that later versions can add fields.
#[derive(Serialize, Deserialize)]
pub(super) struct Exchange {
    channel: Digest,
    /// The caller's ledger, or `None` to ask for the key.
    ledger: Option<String>,
}

/// The neighbour's response.
#[derive(Serialize, Deserialize)]
pub(super) enum Response {
    /// It has taken the caller's ledger, or had it already.
    Taken,
    /// Its own ledger has changes that the caller's lacks.
    Ahead(String),
    /// It is still the sender.
    Sending,
    /// The key of the URL, sealed to the caller.
    Key(SealedKey),
}

impl rpc::Request for Exchange {
    const PROTOCOL: Protocol = Protocol::Alerts;
    type Response = Response;

    fn decode(response: Bytes) -> Result<Response, WireError> {
        wire::decode(&response)
    }
}

impl Exchange {
    /// The request that offers `ledger`.
    pub(super) fn offer(channel: &Channel, ledger: &Ledger) -> Self {
        // A ledger has only strings as keys, so this can't fail.
        let ledger = serde_json::to_string(ledger).unwrap_or_default();
        Self { channel: channel.id, ledger: Some(ledger) }
    }
}

impl Alerts {
    /// Answers the [`Exchange`] of `caller`.
    pub(crate) async fn serve(
        &self,
        caller: NodeId,
        payload: Bytes,
        body: Option<BodyStream>,
    ) -> Result<Reply, CallError> {
        let mesh = self.state.mesh_started()?;
        let mut channels = self.channels();
        channels.retain(|channel| channel.admits(mesh, caller));
        // A neighbour may get a new destination first, and then tries again.
        let unknown = || CallError::new(ErrorKind::Unreachable, "this node has no such webhook");
        if channels.is_empty() {
            return Err(unknown());
        }
        let request: Exchange = wire::decode(&whole(payload, body).await?).map_err(internal)?;
        let channel = channels.iter().find(|it| it.id == request.channel).ok_or_else(unknown)?;

        let response = match request.ledger {
            Some(ledger) => take(channel, serde_json::from_str(&ledger).map_err(internal)?).await?,
            None => Response::Key(self.hand_over(channel, caller)?),
        };
        let (payload, body) = in_parts(wire::encode(&response).map_err(internal)?);
        Ok(Reply { body, ..Reply::new(payload) })
    }

    /// Asks `holders` for the key of the URL, and keeps the first one that opens it.
    pub(super) async fn fetch_key(&self, channel: &Channel, holders: Vec<NodeId>) {
        let (Ok(client), Ok(about)) =
            (self.state.client(), AlertDestination::sealed_as(&channel.name))
        else {
            return;
        };
        let request = Exchange { channel: channel.id, ledger: None };
        for holder in holders {
            let Ok(Response::Key(key)) = client.call(holder, &request, EXCHANGE_TIMEOUT).await
            else {
                continue;
            };
            let sealed = channel.destination.url.sealed.clone();
            if self.keys.open(&about, &Secret { sealed, keys: vec![key.clone()] }).is_ok() {
                channel.lock().key = Some(key);
                return channel.save().await;
            }
        }
    }

    fn hand_over(&self, channel: &Channel, to: NodeId) -> Result<SealedKey, CallError> {
        let about = AlertDestination::sealed_as(&channel.name).map_err(internal)?;
        let mut sealed = self.keys.seal_on(&about, &channel.sealed_url(), to).map_err(internal)?;
        let component = about.component;
        let name = channel.name.to_string();
        self.audit.note(AuditEvent::SecretHandedOver { component, name, to });
        sealed.keys.pop().ok_or_else(|| internal("no key was sealed"))
    }
}

/// Takes the `offered` ledger, unless this node still sends, or knows more.
async fn take(channel: &Channel, offered: Ledger) -> Result<Response, CallError> {
    {
        let mut copy = channel.lock();
        if copy.is_sending {
            return Ok(Response::Sending);
        }
        if offered.revision() == copy.ledger.revision() {
            return Ok(Response::Taken);
        }
        if !offered.revision().covers(copy.ledger.revision()) {
            return serde_json::to_string(&copy.ledger).map(Response::Ahead).map_err(internal);
        }
        copy.ledger.follow(offered);
    }
    channel.save().await;
    Ok(Response::Taken)
}

fn internal(error: impl ToString) -> CallError {
    CallError::new(ErrorKind::Internal, error.to_string())
}
