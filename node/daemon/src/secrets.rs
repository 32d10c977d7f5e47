//! Secrets: decrypted on the component's node at each request, and re-sealed for nodes that were absent when they were
//! sealed.
//!
//! A secret is a record sealed to the nodes that could run its component when it was put. A node that may run the
//! component now but can't open the secret asks one that can. That node seals it to the requester alone, by the same
//! rule: the requester carries the labels that the component requires.
//!
//! A secret of a component that is not declared yet is sealed only to the node through which it is put, or in a
//! hardened mesh to central nodes.
//!
//! The secret of a per-site component is also sealed to a few nodes that all sites reach ([`sites`]).
//!
//! A secret may also belong to one site ([`addressed`]).
//!
//! Across an air gap, bundles carry the re-sealed keys ([`carried`]).
//!
//! A secret that the app declares as a node value is read from the node, unless a secret that was put overrides it.

mod addressed;
mod carried;
mod keys;
mod reseal;
mod sites;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tokio::task::spawn_blocking;
use wattle_contracts::audit::AuditEvent;
use wattle_contracts::call::{CallError, ErrorKind};
use wattle_contracts::id::{ComponentId, ConfigName, NodeId, NodeValueName};
use wattle_contracts::record::{
    App, ConfigKey, ProviderKind, ProviderSpec, RecordBody, RecordKey, ResealedKey, SealedKey,
    Secret, Version,
};
use wattle_contracts::secret::SecretError;
use wattle_mesh_core::desired_state::{DesiredState, Target};
use wattle_mesh_net::{Mesh, NodeStatus, RecordSnapshot};
use wattle_node_base::change_error::Notes;
use wattle_node_base::state::NodeState;
use wattle_node_local::timestamp::rfc3339;
use wattle_node_storage::audit::Audit;
use zeroize::Zeroizing;

pub(crate) use self::addressed::{bound_site, unbound_members};
pub(crate) use self::carried::CarriedKeys;
use self::carried::{KeptKeys, KeyCheck};
pub(crate) use self::keys::Secrets;
pub(crate) use self::sites::fetch_site_secrets;
use crate::apps::NodeValues;

/// A secret that can't be read on this node.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SecretReadError {
    /// The node has no records yet.
    #[error("{}", .0.message)]
    NotStarted(CallError),
    /// The node can't tell yet whether its site has a secret in place of the shared one.
    #[error(
        "secret `{0}`: this node is new at its site, and does not know yet whether the site has its \
         own; it needs contact with a neighbour or the office, or a bundle"
    )]
    AwaitsSite(ConfigKey),
    /// It can't be opened, fetched from another node, or read from this node's values.
    #[error("secret `{about}`: {why}")]
    Unavailable { about: ConfigKey, why: String },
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

/// `secret` with `key` instead of its own keys.
fn with_key(secret: &Secret, key: &SealedKey) -> Secret {
    Secret { sealed: secret.sealed.clone(), keys: vec![key.clone()] }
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

/// The [`owner`] of the secrets of `component`, unless it can't read any.
pub(crate) fn reader<'a>(
    desired: &'a DesiredState,
    component: &ComponentId,
) -> Result<Target<'a>, CallError> {
    let owner = owner(desired, component)?;
    match owner {
        Target::Component(_) => {}
        Target::Provider(ProviderSpec { kind: ProviderKind::Backend(backend), .. })
            if !backend.is_embedded() => {}
        Target::Provider(_) => {
            let message = format!("`{component}` is an embedded provider, which reads no secrets");
            return Err(CallError::new(ErrorKind::NotLinked, message));
        }
    }
    Ok(owner)
}

/// Reads secrets for the components and providers of this node, and re-seals them for other nodes.
pub(crate) struct SecretService {
    state: Arc<NodeState>,
    keys: Secrets,
    carried: CarriedKeys,
    values: Arc<NodeValues>,
    audit: Arc<Audit>,
}

impl SecretService {
    pub(crate) fn new(
        state: Arc<NodeState>,
        keys: Secrets,
        carried: CarriedKeys,
        values: Arc<NodeValues>,
        audit: Arc<Audit>,
    ) -> Self {
        Self { state, keys, carried, values, audit }
    }

    /// The values that this node has for components and providers.
    pub(crate) fn values(&self) -> &Arc<NodeValues> {
        &self.values
    }

    /// Saves keys that have come across an air gap.
    pub(crate) async fn keep_carried(
        &self,
        keys: Vec<ResealedKey>,
        records: &RecordSnapshot,
    ) -> anyhow::Result<KeptKeys> {
        let check = |one: &ResealedKey| match secret_in(records, &one.about) {
            Some((secret, version)) if version == one.version => {
                match self.keys.open(&one.about, &with_key(secret, &one.key)) {
                    Ok(_) => KeyCheck::Opens,
                    Err(SecretError::NotForUs) => KeyCheck::Unknown,
                    Err(_) => KeyCheck::Forged,
                }
            }
            _ => KeyCheck::Unknown,
        };
        self.carried.keep(keys, records, &check).await
    }

    /// Opens a secret with those keys.
    pub(crate) fn open_carried(
        &self,
        about: &ConfigKey,
        secret: &Secret,
        version: Version,
    ) -> Result<Zeroizing<Vec<u8>>, SecretError> {
        self.keys.open(about, &self.carried.of(about, secret, version))
    }

    /// The current value of the secret `name` of `source`, or an error for the component.
    pub(crate) async fn secret_of(
        &self,
        source: &ComponentId,
        name: &str,
    ) -> Result<Option<Vec<u8>>, SecretReadError> {
        let Ok(name) = name.parse::<ConfigName>() else { return Ok(None) };
        let mesh = self.state.mesh_started().map_err(SecretReadError::NotStarted)?;
        let records = addressed::with_site_secrets(mesh).await;
        let Some(about) = self.in_force(&records, source, name) else { return Ok(None) };
        if about.site().is_none() && records.may_lack_site_secrets() {
            return Err(SecretReadError::AwaitsSite(about));
        }

        let outcome = match secret_in(&records, &about) {
            Some((secret, version)) => match self.keys.open(&about, secret) {
                Err(SecretError::NotForUs) => {
                    match self.ask_for_reseal(&about, secret, version).await {
                        Err(why) if self.state.is_at_offline_site() => {
                            let opened = self.await_carried(&about, secret, version).await;
                            opened.ok_or_else(|| {
                                format!("{why}; a bundle from the office brings its key")
                            })
                        }
                        other => other,
                    }
                }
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

    /// The version of the secret that `source` reads as `name` on this node, if it exists.
    pub(crate) fn secret_version(&self, source: &ComponentId, name: &str) -> Option<Version> {
        let records = self.state.mesh()?.records();
        let about = self.in_force(&records, source, name.parse().ok()?)?;
        secret_in(&records, &about).map(|(_, version)| version)
    }

    /// All secrets that `source` reads on this node, each with its version.
    pub(crate) fn secret_versions(&self, source: &ComponentId) -> BTreeMap<String, Version> {
        let names: BTreeSet<ConfigName> =
            self.secrets_put_for(source).iter().map(ConfigKey::read_as).collect();
        let with_version = |name: ConfigName| {
            Some((name.to_string(), self.secret_version(source, name.as_str())?))
        };
        names.into_iter().filter_map(with_version).collect()
    }

    /// The secrets of `source` that this node holds, whichever site they are for.
    pub(crate) fn secrets_put_for(&self, source: &ComponentId) -> Vec<ConfigKey> {
        let records = self.state.mesh().map(Mesh::records).unwrap_or_default();
        let of_source = records.iter().filter_map(|record| match (&record.key, &record.body) {
            (RecordKey::Secret(about), RecordBody::Secret(_)) if about.component == *source => {
                Some(about.clone())
            }
            _ => None,
        });
        of_source.collect()
    }

    /// The nodes that may run `component`: those known that carry its labels, have not left and
    /// were not revoked.
    pub(crate) fn may_have(
        &self,
        desired: &DesiredState,
        component: &ComponentId,
    ) -> Result<Vec<NodeId>, CallError> {
        self.members_for(&reader(desired, component)?)
    }

    /// The known nodes that may run `owner` at some site, have not left and were not revoked.
    fn members_for(&self, owner: &Target<'_>) -> Result<Vec<NodeId>, CallError> {
        let view = self.state.mesh_started()?.view();
        let rights = self.state.mesh_started()?.rights();
        let may = view.nodes.values().filter(|node| owner.may_run_on(&node.about.labels));
        let may = may.filter(|node| node.status != NodeStatus::Left && !rights.is_revoked(node.id));
        // A summary can list any key, which would carry the labels of a component that requires none.
        let may = may
            .filter(|node| !rights.is_hardened() || node.is_self || rights.is_on_roster(node.id));
        Ok(may.map(|node| node.id).collect())
    }

    /// Notes about the secrets that components of `app` get when they are first declared: those put in advance, and those
    /// that a removed component has left. Also about secrets whose component or provider is still not declared.
    pub(crate) fn earlier_secrets(&self, app: &App) -> Notes {
        let (desired, records) =
            (self.state.desired(), self.state.mesh().map(Mesh::records).unwrap_or_default());
        let mut noted = BTreeSet::new();
        let notes = records.iter().filter_map(|record| {
            let (RecordKey::Secret(about), RecordBody::Secret(secret)) = (&record.key, &record.body)
            else {
                return None;
            };
            let id = &about.component;
            if id.app != app.name || desired.target(id).is_ok() {
                return None;
            }
            // One note stands for the secrets of all sites that have the same name.
            let is_of_site = about.site().is_some();
            if is_of_site && !noted.insert((id.clone(), about.read_as())) {
                return None;
            }
            let Some(owner) = Target::of(app, &id.name) else {
                let arguments = about.as_arguments();
                return Some(format!(
                    "nothing reads the secret `{about}`, since `{id}` is not declared; to remove it: wattle secret rm \
                     {arguments}"
                ));
            };
            if is_of_site {
                let name = about.read_as();
                return Some(format!(
                    "`{id}` gets the secret `{name}` of each site that has its own; see: wattle secret ls"
                ));
            }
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
