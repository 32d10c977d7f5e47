//! Secrets: decrypted on the component's node at each request, and re-sealed for nodes that were absent when they were
//! sealed.
//!
//! A secret is a record sealed to the nodes that could run its component when it was put. A node that may run the
//! component now but can't open the secret asks one that can. That node seals it to the requester alone, by the same
//! rule: the requester carries the labels that the component requires.
//!
//! A secret of a component that is not declared yet is sealed only to the node through which it is put.
//!
//! The secret of a per-site component is also sealed to a few nodes that all sites reach ([`sites`]).
//!
//! A secret that the app declares as a node value is read from the node, unless a secret that was put overrides it.

mod keys;
mod sites;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, timeout};
use wattle_contracts::audit::AuditEvent;
use wattle_contracts::call::{CallError, CallHeader, Encoding, ErrorKind, Source};
use wattle_contracts::id::{ComponentId, ConfigName, NodeId, NodeValueName};
use wattle_contracts::record::{
    App, ConfigKey, ProviderKind, ProviderSpec, RecordBody, RecordKey, Secret, Version,
};
use wattle_contracts::secret::SecretError;
use wattle_contracts::wire;
use wattle_mesh_core::desired_state::{DesiredState, Target};
use wattle_mesh_net::{Mesh, NodeStatus, RecordSnapshot, Reply};
use wattle_node_local::timestamp::rfc3339;
use wattle_node_storage::audit::Audit;
use wattle_runtime::CallContext;
use zeroize::Zeroizing;

pub(crate) use self::keys::Secrets;
pub(crate) use self::sites::fetch_site_secrets;
use crate::apps::{NodeValues, Notes};
use crate::peers::{PeerClient, call_header, contract};
use crate::state::NodeState;

/// The contract of re-seal requests.
const RESEAL_CONTRACT: &str = "wattle:secrets/handover";

/// Timeout of a re-seal request to one node.
const SECRET_REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// Maximum number of nodes that are asked to re-seal a secret.
const MAX_HOLDERS_ASKED: usize = 3;

/// A secret that can't be read on this node.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SecretReadError {
    /// The node has no records yet.
    #[error("{}", .0.message)]
    NotStarted(CallError),
    /// It can't be opened, fetched from another node, or read from this node's values.
    #[error("secret `{about}`: {why}")]
    Unavailable { about: ConfigKey, why: String },
}

/// A request to re-seal a secret.
#[derive(Debug, Serialize, Deserialize)]
struct ResealRequest {
    about: ConfigKey,
    version: Version,
}

/// A sealed secret among the records, and its version.
pub(crate) fn secret_in<'r>(
    records: &'r RecordSnapshot,
    about: &ConfigKey,
) -> Option<(&'r Secret, Version)> {
    let record = records.get(&RecordKey::Secret(about.clone()))?;
    match &record.body {
        RecordBody::Secret(secret) => Some((secret, record.version)),
        _ => None,
    }
}

/// The component or provider `id` with its labels for all sites, also if only an update that is under way or has failed declares it.
pub(crate) fn owner<'a>(
    desired: &'a DesiredState,
    id: &ComponentId,
) -> Result<Target<'a>, CallError> {
    let updated = desired.update(&id.app).map(|update| &update.declared);
    let mut versions = desired.unlocalized(&id.app).into_iter().chain(updated);
    versions.find_map(|app| Target::of(app, &id.name)).map_or_else(|| desired.target(id), Ok)
}

/// Reads secrets for the components and providers of this node, and re-seals them for other nodes.
pub(crate) struct SecretService {
    state: Arc<NodeState>,
    peers: Arc<PeerClient>,
    keys: Secrets,
    values: Arc<NodeValues>,
    audit: Arc<Audit>,
}

impl SecretService {
    pub(crate) fn new(
        state: Arc<NodeState>,
        peers: Arc<PeerClient>,
        keys: Secrets,
        values: Arc<NodeValues>,
        audit: Arc<Audit>,
    ) -> Self {
        Self { state, peers, keys, values, audit }
    }

    /// The values that this node has for components and providers.
    pub(crate) fn values(&self) -> &Arc<NodeValues> {
        &self.values
    }

    /// The current value of the secret `name` of `source`, or an error for the component.
    pub(crate) async fn secret_of(
        &self,
        source: &ComponentId,
        name: &str,
    ) -> Result<Option<Vec<u8>>, SecretReadError> {
        let Ok(name) = name.parse::<ConfigName>() else { return Ok(None) };
        let about = ConfigKey { component: source.clone(), name };
        let records = self.state.mesh_started().map_err(SecretReadError::NotStarted)?.records();
        let outcome = match secret_in(&records, &about) {
            Some((secret, version)) => match self.keys.open(&about, secret) {
                Err(SecretError::NotForUs) => self.ask_for_reseal(&about, secret, version).await,
                other => other.map_err(|error| error.to_string()),
            },
            None => match self.value_name(&about) {
                Some(of) => self.secret_from_node(&about, of).await,
                None => return Ok(None),
            },
        };
        let (component, name) = (source.clone(), about.name.to_string());
        let why = outcome.as_ref().err().cloned();
        self.audit.note(AuditEvent::SecretUsed { component, name, why });
        let value = outcome.map_err(|why| SecretReadError::Unavailable { about, why })?;
        Ok(Some(value.to_vec()))
    }

    /// The value of this node that is declared to be the secret.
    fn value_name(&self, about: &ConfigKey) -> Option<NodeValueName> {
        match self.state.desired().target(&about.component) {
            Ok(Target::Component(spec)) => spec.from_node.secrets.get(&about.name).cloned(),
            _ => None,
        }
    }

    async fn secret_from_node(
        &self,
        about: &ConfigKey,
        of: NodeValueName,
    ) -> Result<Zeroizing<Vec<u8>>, String> {
        let (values, app) = (Arc::clone(&self.values), about.component.app.clone());
        let read = spawn_blocking(move || values.secret(&app, &of).map_err(|why| why.to_string()));
        read.await.map_err(|error| format!("can't read the values of this node: {error}"))?
    }

    /// The version of the secret `name` of `source`, if it exists.
    pub(crate) fn secret_version(&self, source: &ComponentId, name: &str) -> Option<Version> {
        let about = ConfigKey { component: source.clone(), name: name.parse().ok()? };
        secret_in(&self.state.mesh()?.records(), &about).map(|(_, version)| version)
    }

    /// All secrets of `source`, each with its version.
    pub(crate) fn secret_versions(&self, source: &ComponentId) -> BTreeMap<String, Version> {
        let records = self.state.mesh().map(Mesh::records).unwrap_or_default();
        let of_source = records.iter().filter_map(|record| match (&record.key, &record.body) {
            (RecordKey::Secret(about), RecordBody::Secret(_)) if about.component == *source => {
                Some((about.name.to_string(), record.version))
            }
            _ => None,
        });
        of_source.collect()
    }

    /// Asks other nodes to re-seal a secret to this one, and opens it.
    async fn ask_for_reseal(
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
        let mesh = self.state.mesh_started().map_err(|error| error.message)?;
        if let Some(recorded) = sites::recorded(mesh, about, secret, version) {
            let opened = open(&recorded)?;
            self.keys.keep(about.clone(), version, recorded);
            return Ok(opened);
        }
        let view = mesh.view();
        let holders = view.others().filter(|node| node.is_reachable() && secret.is_for(node.id));
        let mut holders: Vec<_> = holders.collect();
        holders.sort_by_key(|node| (node.from_summary, !node.connected));
        let holders: Vec<NodeId> = holders.into_iter().map(|node| node.id).collect();
        let mut why =
            "it is not sealed to this node, and no node that could re-seal it is reachable"
                .to_string();
        for holder in holders.into_iter().take(MAX_HOLDERS_ASKED) {
            let asked = timeout(SECRET_REQUEST_TIMEOUT, self.ask_for(holder, about, version)).await;
            let asked = asked
                .unwrap_or_else(|_| Err(format!("no response within {SECRET_REQUEST_TIMEOUT:?}")));
            let opened = asked.and_then(|resealed| Ok((open(&resealed)?, resealed)));
            match opened {
                Ok((opened, resealed)) => {
                    self.keys.keep(about.clone(), version, resealed);
                    return Ok(opened);
                }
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
    ) -> Result<Secret, String> {
        let context = CallContext::new(Source::Secrets, Instant::now() + SECRET_REQUEST_TIMEOUT);
        let contract = contract(RESEAL_CONTRACT).map_err(|error| error.message)?;
        let header = call_header(&context, &about.component, &contract, "seal", Encoding::Message);
        let asks = ResealRequest { about: about.clone(), version };
        let payload = wire::encode(&asks).map_err(|error| error.to_string())?;
        let reply = self.peers.send_to(holder, header, payload.into(), None).await;
        let reply = reply.map_err(|error| error.message)?;
        wire::decode(&reply.payload).map_err(|error| error.to_string())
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
        let sealed = self.keys.seal_on(&about, secret, from);
        let sealed = sealed.map_err(|error| refused(format!("`{about}`: {error}")))?;
        let (component, name) = (about.component.clone(), about.name.to_string());
        self.audit.note(AuditEvent::SecretHandedOver { component, name, to: from });
        let payload = wire::encode(&sealed)
            .map_err(|error| CallError::new(ErrorKind::Internal, error.to_string()))?;
        Ok(Reply::new(payload))
    }

    /// The nodes that may run `component`: those known that carry its labels, have not left and
    /// were not revoked.
    pub(crate) fn may_have(
        &self,
        desired: &DesiredState,
        component: &ComponentId,
    ) -> Result<Vec<NodeId>, CallError> {
        let owner = owner(desired, component)?;
        match owner {
            Target::Component(_) => {}
            Target::Provider(ProviderSpec { kind: ProviderKind::Backend(backend), .. })
                if !backend.is_embedded() => {}
            Target::Provider(_) => {
                let message =
                    format!("`{component}` is an embedded provider, which reads no secrets");
                return Err(CallError::new(ErrorKind::NotLinked, message));
            }
        }
        self.members_for(&owner)
    }

    /// The known nodes that may run `owner` at some site, have not left and were not revoked.
    fn members_for(&self, owner: &Target<'_>) -> Result<Vec<NodeId>, CallError> {
        let view = self.state.mesh_started()?.view();
        let rights = self.state.mesh_started()?.rights();
        let may = view.nodes.values().filter(|node| owner.may_run_on(&node.about.labels));
        let may = may.filter(|node| node.status != NodeStatus::Left && !rights.is_revoked(node.id));
        Ok(may.map(|node| node.id).collect())
    }

    /// Notes about the secrets that components of `app` get when they are first declared: those put in advance, and those
    /// that a removed component has left. Also about secrets whose component or provider is still not declared.
    pub(crate) fn earlier_secrets(&self, app: &App) -> Notes {
        let (desired, records) =
            (self.state.desired(), self.state.mesh().map(Mesh::records).unwrap_or_default());
        let notes = records.iter().filter_map(|record| {
            let (RecordKey::Secret(about), RecordBody::Secret(secret)) = (&record.key, &record.body)
            else {
                return None;
            };
            let id = &about.component;
            if id.app != app.name || desired.target(id).is_ok() {
                return None;
            }
            let Some(owner) = Target::of(app, &id.name) else {
                let name = &about.name;
                return Some(format!(
                    "nothing reads the secret `{about}`, since `{id}` is not declared; to remove it: wattle secret rm \
                     {id} {name}"
                ));
            };
            let (name, at) = (&about.name, rfc3339(record.version.at.written().0));
            let mut note = format!("`{id}` gets the secret `{name}` that was put at {at}");
            if !self.members_for(&owner).ok()?.into_iter().all(|node| secret.is_for(node)) {
                note.push_str(
                    "; some of its nodes have to fetch it from another node, until you put it again",
                );
            }
            Some(note)
        });
        notes.collect()
    }
}
