//! Refuses settings and secrets of providers that nothing reads, on this node or on older members of the mesh.

use wattle_contracts::id::{ComponentId, LocalName, NodeId, SubjectPattern, topic_level};
use wattle_contracts::manifest::Manifest;
use wattle_contracts::record::{App, Backend, ConfigKey, ProviderKind};
use wattle_contracts::wire;
use wattle_node_backends::{has_escape, has_vhost_in_url, is_known_to_0_2, kind_named};
use wattle_node_base::change_error::Notes;
use wattle_node_providers::backends;

use super::Deployer;
use super::apply::listed;
use super::release_gate::ReleaseError;

/// A setting or secret of a provider that would have no effect.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SettingError {
    #[error(
        "nothing reads the secret `{secret}`: the backend `{backend}` has only the settings {settings}"
    )]
    Unread { secret: ConfigKey, backend: String, settings: String },
    #[error("nothing reads the secret `{0}`: an embedded provider has no settings or secrets")]
    Embedded(ConfigKey),
    #[error("{0}; remove it: wattle secret rm {arguments}", arguments = .1.as_arguments())]
    PutEarlier(Box<Self>, ConfigKey),
    #[error(
        "the setting `{name}` of the backend `{backend}` needs Wattle 0.3 on all nodes, and these are not known to run \
         it: {}; update them, or revoke those that are gone for good", listed(.nodes)
    )]
    TooNew { name: String, backend: String, nodes: Vec<NodeId> },
    #[error(
        "the escaped topic in `{pattern}` needs Wattle 0.3 on all nodes, and these are not known to run it: {}; update \
         them, or revoke those that are gone for good", listed(.nodes)
    )]
    EscapeTooNew { pattern: SubjectPattern, nodes: Vec<NodeId> },
    #[error(transparent)]
    Release(#[from] ReleaseError),
}

impl Deployer {
    /// Checks a secret that is about to be put. During an update, either version of the provider may read it. Secrets of
    /// components, and of providers that are not declared yet, always pass.
    pub(super) async fn check_provider_secret(
        &self,
        secret: &ConfigKey,
    ) -> Result<(), SettingError> {
        let mut refusal = None;
        for kind in self.declared_kinds(&secret.component) {
            match check_is_read(&kind, secret) {
                Ok(()) => return self.check_members_know(&kind, secret.read_as().as_str()).await,
                Err(error) => refusal = Some(error),
            }
        }
        refusal.map_or(Ok(()), Err)
    }

    /// Checks the settings of a provider that is about to be declared as `kind`, and the secrets that were put for it.
    pub(super) async fn check_provider_settings(
        &self,
        provider: &ComponentId,
        kind: &ProviderKind,
    ) -> Result<Notes, SettingError> {
        let mut notes = Notes::new();
        let mut secrets = self.secrets.secrets_put_for(provider);
        // The secrets of all sites that have the same name are read alike.
        secrets.sort_by_cached_key(ConfigKey::read_as);
        secrets.dedup_by_key(|secret| secret.read_as());
        for secret in secrets {
            let Err(unread) = check_is_read(kind, &secret) else {
                self.check_members_know(kind, secret.read_as().as_str()).await?;
                continue;
            };
            let declared = self.declared_kinds(provider);
            // The previous backend needs it until this version runs, and after a rollback.
            let is_in_use = declared.iter().any(|kind| check_is_read(kind, &secret).is_ok());
            let error = SettingError::PutEarlier(Box::new(unread), secret);
            if !is_in_use {
                return Err(error);
            }
            notes.push(format!("once this version runs, {error}"));
        }
        if let ProviderKind::Backend(backend) = kind {
            if has_vhost_in_url(backend) {
                self.check_members_read(wire::RELEASE_0_4, "a virtual host in the URL needs")
                    .await?;
            }
            for name in backend.settings.keys() {
                self.check_members_know(kind, name).await?;
            }
            for name in backend.secrets.keys() {
                self.check_members_know(kind, name.as_str()).await?;
            }
        }
        Ok(notes)
    }

    /// Refuses patterns with escaped topics while the mesh has members of Wattle 0.2, which would use other topics.
    /// Returns a note for each pattern with an escape that its broker takes literally.
    pub(super) async fn check_escapes(
        &self,
        manifest: &Manifest,
        provider: &LocalName,
    ) -> Result<Notes, SettingError> {
        let kind = manifest.providers.get(provider).map(|declared| &declared.kind);
        let (Some(ProviderKind::Backend(backend)), Some(mesh)) = (kind, self.state.mesh()) else {
            return Ok(Notes::new());
        };
        let subscriptions =
            manifest.subscriptions.iter().filter(|spec| spec.provider.as_ref() == Some(provider));
        let bridges = manifest.bridges.iter().filter(|spec| spec.provider == *provider);
        let subscribed = subscriptions.flat_map(|spec| &spec.subjects);
        let patterns: Vec<_> = subscribed.chain(bridges.flat_map(|spec| &spec.subjects)).collect();
        let Some(&pattern) = patterns.iter().find(|pattern| has_escape(backend, pattern)) else {
            return Ok(patterns
                .into_iter()
                .filter_map(|one| literal_escape(backend, one))
                .collect());
        };
        let nodes = mesh.behind_once_reported(wire::RELEASE_0_3).await;
        if nodes.is_empty() {
            return Ok(Notes::new());
        }
        Err(SettingError::EscapeTooNew { pattern: pattern.clone(), nodes })
    }

    /// The provider as it runs here, and as an update declares it.
    fn declared_kinds(&self, provider: &ComponentId) -> Vec<ProviderKind> {
        let desired = self.refresher.fresh_desired_state();
        let updated = desired.update(&provider.app).map(|update| &update.declared);
        let versions: Vec<&App> = desired.app(&provider.app).into_iter().chain(updated).collect();
        if versions.iter().any(|app| app.components.contains_key(&provider.name)) {
            return Vec::new();
        }
        let specs = versions.iter().filter_map(|app| app.providers.get(&provider.name));
        specs.map(|spec| spec.kind.clone()).collect()
    }

    /// Refuses a setting that Wattle 0.2 does not know while the mesh has such members.
    async fn check_members_know(
        &self,
        kind: &ProviderKind,
        name: &str,
    ) -> Result<(), SettingError> {
        let (ProviderKind::Backend(backend), Some(mesh)) = (kind, self.state.mesh()) else {
            return Ok(());
        };
        if is_known_to_0_2(backend, name) {
            return Ok(());
        }
        let nodes = mesh.behind_once_reported(wire::RELEASE_0_3).await;
        if nodes.is_empty() {
            return Ok(());
        }
        Err(SettingError::TooNew { name: name.to_owned(), backend: backend.name.clone(), nodes })
    }
}

/// The note for a pattern that looks as if it matched a name that is escaped on its way into the mesh.
fn literal_escape(backend: &Backend, pattern: &SubjectPattern) -> Option<String> {
    let is_literal = ["amqp", "nats"].contains(&backend.name.as_str());
    let token = pattern.as_str().split('.').find(|token| token.starts_with(topic_level::PREFIX));
    token.filter(|_| is_literal).map(|token| {
        format!(
            "the backend `{}` takes `{token}` in `{pattern}` literally: to receive the names that are \
             escaped to it, write `*` in its place",
            backend.name
        )
    })
}

fn check_is_read(kind: &ProviderKind, secret: &ConfigKey) -> Result<(), SettingError> {
    let backend = match kind {
        ProviderKind::Backend(backend) if !backend.is_embedded() => backend,
        _ => return Err(SettingError::Embedded(secret.clone())),
    };
    // A process gets all its secrets, and the settings of a backend that this build lacks are unknown.
    let Some(kind) = kind_named(backend) else { return Ok(()) };
    if kind.settings().any(|name| name == secret.read_as().as_str()) {
        return Ok(());
    }
    let (backend, settings) = (backend.name.clone(), backends::listed(kind.settings()));
    Err(SettingError::Unread { secret: secret.clone(), backend, settings })
}
