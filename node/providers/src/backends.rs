//! The registry of backends, and the code that backends of several contracts share: clients, TLS and the process
//! supervisor.
//!
//! A new backend is a file in its contract's folder, and two lines in the [`ContractEntry`] there.

pub mod authorities;
#[cfg(any(feature = "amqp", feature = "mqtt", feature = "nats"))]
pub(crate) mod broker_settings;
pub(crate) mod catalog;
pub(crate) mod embedded;
mod file_sender;
#[cfg(any(feature = "openai", feature = "s3"))]
pub(crate) mod http_pool;
#[cfg(feature = "nats")]
pub(crate) mod nats;
#[cfg(feature = "postgres")]
pub(crate) mod postgres;
pub mod processes;
pub(crate) mod shared_data;
#[cfg(any(
    feature = "amqp",
    feature = "mqtt",
    feature = "nats",
    feature = "openai",
    feature = "postgres",
    feature = "redis",
    feature = "s3"
))]
pub(crate) mod tls;

use std::collections::{BTreeMap, HashMap};
use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use wattle_contracts::id::{ComponentId, Digest};
use wattle_contracts::manifest::ProcessContract;
use wattle_contracts::record::{Backend, Version};
use wattle_mesh_net::RecordSnapshot;
use wattle_runtime::{Actor, CallContext};

use self::catalog::CatalogEntry;
pub use self::catalog::is_known_to_0_2;
use self::embedded::FileFormat;
pub use self::embedded::{
    DatabaseFormat, FileSnapshot, StoreFile, check_files, count_entries, repair_files,
};
pub use self::file_sender::FileSender;
use self::processes::client::Client;
pub use self::shared_data::{can_share_data, shared_data_warnings};
use super::blobstore::{self, Containers};
use super::inference::{self, Models};
use super::keyvalue::{self, Store};
use super::messaging::{self, Broker};
use super::sql::{self, Databases, Transactions};
use crate::error::{BackendError, InvalidValue, SettingsError};

/// The contracts that backends serve.
const CONTRACTS: [&ContractEntry; 5] =
    [&blobstore::ENTRY, &inference::ENTRY, &keyvalue::ENTRY, &messaging::ENTRY, &sql::ENTRY];

/// The description of a contract for the shared code. Each contract's module has one.
pub(crate) struct ContractEntry {
    /// The contract as a manifest names it.
    pub(crate) name: &'static str,
    /// Its backends in this build.
    pub(crate) kinds: &'static [Kind],
    /// Its backends in any build.
    pub(crate) catalog: &'static [CatalogEntry],
    /// Creates the service of a backend that is a process.
    pub(crate) process: fn(Arc<Client>) -> Service,
    /// The files that its embedded backend keeps in a provider's folder.
    pub(crate) files: Option<FileFormat>,
}

impl ContractEntry {
    fn of(backend: &Backend) -> Option<&'static Self> {
        CONTRACTS.into_iter().find(|contract| contract.name == backend.contract)
    }

    fn of_process(contract: ProcessContract) -> &'static Self {
        match contract {
            ProcessContract::Blobs => &blobstore::ENTRY,
            ProcessContract::Inference => &inference::ENTRY,
            ProcessContract::KeyValue => &keyvalue::ENTRY,
            ProcessContract::Messaging => &messaging::ENTRY,
            ProcessContract::Sql => &sql::ENTRY,
        }
    }
}

/// Fails only if a backend can never work with these settings, not if its server is unreachable.
pub(crate) type Preflight = fn(&Settings) -> BoxFuture<'_, Result<(), SettingsError>>;

/// The contract of key-value stores.
pub(crate) const KEY_VALUE: &str = "wasi:keyvalue";
/// The contract of models.
pub(crate) const INFERENCE: &str = "wattle:inference";
/// The contract of messages.
pub(crate) const MESSAGING: &str = "wattle:messaging";

/// The error for a password in a manifest.
#[cfg(any(
    feature = "amqp",
    feature = "mqtt",
    feature = "nats",
    feature = "postgres",
    feature = "redis"
))]
pub(crate) const NOT_PUBLIC: InvalidValue =
    InvalidValue::NotPublic { noun: "the password", name: "password" };

/// A kind of backend that a manifest can name.
pub struct Kind {
    pub(crate) name: &'static str,
    /// The contract that it serves.
    pub(crate) contract: &'static str,
    pub(crate) settings: &'static [Setting],
    /// Opens the backend for a provider. It connects on first use.
    pub(crate) open: OpenBackend,
}

/// Opens a backend. The path is the folder for the provider's files, which may not exist yet.
pub(crate) type OpenBackend = fn(&ComponentId, &Path, &Settings) -> Result<Service, SettingsError>;

/// An open backend, as the trait of the contract that it serves.
#[derive(Clone)]
pub enum Service {
    /// A `wasi:blobstore` backend.
    Blobs(Arc<dyn Containers>),
    /// A `wattle:inference` backend.
    Inference(Arc<dyn Models>),
    /// A `wasi:keyvalue` backend.
    KeyValue(Arc<dyn Store>),
    /// A `wattle:sql` backend.
    Sql(Arc<dyn Databases>),
    /// A `wattle:messaging` backend.
    Messaging(Arc<dyn Broker>),
}

impl Service {
    /// Runs the health check. The error is meant for an operator.
    pub async fn check(&self) -> Result<(), BackendError> {
        match self {
            Self::Blobs(containers) => containers.check().await,
            Self::Inference(models) => models.check().await,
            Self::KeyValue(store) => store.check().await,
            Self::Sql(databases) => databases.check().await,
            Self::Messaging(broker) => broker.check().await,
        }
    }

    /// [`Self::check`], which fails if it takes longer than [`CHECK_TIMEOUT`].
    pub async fn check_in_time(&self) -> Result<(), BackendError> {
        in_time(self.check()).await
    }
}

/// The node's access to backends: it resolves their secrets, opens them and keeps them open.
pub trait BackendSource: Sync {
    /// The open `backend` of `provider`.
    fn open_backend(
        &self,
        provider: &ComponentId,
        backend: &Backend,
    ) -> impl Future<Output = Result<Service, BackendError>> + Send;
}

/// The implementation of a provider on this node.
pub enum LocalProvider<'a> {
    /// A backend, as it is declared.
    Backend(&'a Backend),
    /// A component that exports the contract, with the context of the call.
    Component(Arc<Actor>, CallContext),
}

/// Timeout of a health check.
const CHECK_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs a health check with a timeout.
pub async fn in_time(
    check: impl Future<Output = Result<(), BackendError>>,
) -> Result<(), BackendError> {
    let outcome = tokio::time::timeout(CHECK_TIMEOUT, check).await;
    outcome.unwrap_or_else(|_| {
        Err(BackendError::Unreachable(format!("no answer within {CHECK_TIMEOUT:?}").into()))
    })
}

/// A setting of a backend, given in the manifest or as a secret of the provider.
pub(crate) struct Setting {
    pub(crate) name: &'static str,
    /// Validates a value.
    pub(crate) check: fn(&str) -> Result<(), InvalidValue>,
}

/// Settings by name, including secrets.
pub type Settings = BTreeMap<String, String>;

impl Kind {
    /// The kinds in this build that serve the contract of `backend`.
    fn serving(backend: &Backend) -> &'static [Self] {
        ContractEntry::of(backend).map_or(&[], |contract| contract.kinds)
    }

    /// The kind that `backend` names, if this build has it. Its settings are not checked.
    pub fn named(backend: &Backend) -> Option<&'static Self> {
        catalog::find(Self::serving(backend), backend).ok()
    }

    /// Looks up the kind that `backend` names, and validates its settings.
    pub fn of(backend: &Backend) -> Result<&'static Self, SettingsError> {
        let kind = catalog::find(Self::serving(backend), backend)
            .map_err(|missing| SettingsError::NoBackend(missing.into()))?;
        let setting = |name: &str| {
            let setting = kind.settings.iter().find(|setting| setting.name == name);
            setting.ok_or_else(|| {
                let names = kind.settings.iter().map(|setting| setting.name);
                SettingsError::Unknown {
                    backend: kind.name,
                    name: name.into(),
                    known: listed(names),
                }
            })
        };
        backend.secrets.keys().try_for_each(|name| setting(name.as_str()).map(drop))?;
        for (name, value) in &backend.settings {
            (setting(name)?.check)(value).map_err(|why| SettingsError::invalid(name, why))?;
        }
        Ok(kind)
    }

    /// The check of its server before an app is declared, if it has one.
    pub fn preflight(&self) -> Option<Preflight> {
        keyvalue::PREFLIGHTS
            .iter()
            .find(|(name, _)| *name == self.name)
            .map(|(_, preflight)| *preflight)
    }

    /// The names of its settings.
    pub fn settings(&self) -> impl Iterator<Item = &'static str> {
        self.settings.iter().map(|setting| setting.name)
    }

    /// Opens a backend of this kind for `provider`. `files` is the folder in which it may keep files.
    pub fn open(
        &self,
        provider: &ComponentId,
        files: &Path,
        settings: &Settings,
    ) -> Result<Service, SettingsError> {
        (self.open)(provider, files, settings)
    }
}

/// Whether `backend` reads an escape in `pattern`, which Wattle 0.2 takes literally.
#[cfg_attr(not(feature = "mqtt"), allow(unused_variables, reason = "only MQTT has escapes"))]
pub fn has_escape(backend: &Backend, pattern: &wattle_contracts::id::SubjectPattern) -> bool {
    #[cfg(feature = "mqtt")]
    if backend.name == crate::messaging::mqtt::KIND.name {
        return crate::messaging::mqtt::has_escape(pattern);
    }
    false
}

/// Names in backticks, separated by commas.
pub fn listed(names: impl Iterator<Item = &'static str>) -> String {
    names.map(|name| format!("`{name}`")).collect::<Vec<_>>().join(", ")
}

/// The fingerprint of an open backend: the provider's settings, and the versions of its secrets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MadeOf {
    /// The backend as the provider declares it.
    pub backend: Backend,
    /// The versions of the provider's secrets, by name.
    pub secrets: BTreeMap<String, Version>,
    /// The digest of the secrets that are values of this node.
    pub values: Option<Digest>,
}

/// The backends that this node has connections to, and the transactions that are open on them.
#[derive(Default)]
pub struct Backends {
    open: Mutex<Opened>,
    transactions: Transactions,
}

/// The open backends, by provider.
type Opened = HashMap<ComponentId, Connected>;

/// An open backend.
struct Connected {
    of: MadeOf,
    /// The records that last confirmed the fingerprint. Weak, so that changing them needs no copy.
    by: Weak<RecordSnapshot>,
    service: Service,
}

impl Backends {
    /// The open transactions of all providers that this node serves.
    pub fn transactions(&self) -> &Transactions {
        &self.transactions
    }

    /// The open backend of `provider`, if neither its declaration nor the records have changed. In that case its
    /// secrets are unchanged too.
    pub fn unchanged(
        &self,
        provider: &ComponentId,
        backend: &Backend,
        by: &Arc<RecordSnapshot>,
    ) -> Option<Service> {
        let open = self.open.lock();
        let is_it = |open: &&Connected| {
            std::ptr::eq(open.by.as_ptr(), Arc::as_ptr(by)) && open.of.backend == *backend
        };
        open.get(provider).filter(is_it).map(|open| open.service.clone())
    }

    /// The open backend of `provider`, if its fingerprint is `of`, which was computed from the current records `by`.
    pub fn get(
        &self,
        provider: &ComponentId,
        of: &MadeOf,
        by: &Arc<RecordSnapshot>,
    ) -> Option<Service> {
        let mut open = self.open.lock();
        let open = open.get_mut(provider).filter(|open| open.of == *of)?;
        open.by = Arc::downgrade(by);
        Some(open.service.clone())
    }

    /// Stores the open backend of `provider`, replacing the previous one. `by` are the records that declare it.
    pub fn insert(
        &self,
        provider: ComponentId,
        of: MadeOf,
        by: &Arc<RecordSnapshot>,
        service: Service,
    ) {
        self.open.lock().insert(provider, Connected { of, by: Arc::downgrade(by), service });
    }

    /// Drops backends that are no longer declared. Their connections close after the last request.
    pub fn retain(&self, is_declared: impl Fn(&ComponentId) -> bool) {
        self.open.lock().retain(|provider, _| is_declared(provider));
    }

    /// The open backend of `provider`, whatever its settings.
    pub fn service(&self, provider: &ComponentId) -> Option<Service> {
        self.open.lock().get(provider).map(|open| open.service.clone())
    }

    /// The providers whose backends use values of this node, with their fingerprints.
    pub fn made_of_values(&self) -> Vec<(ComponentId, MadeOf)> {
        let open = self.open.lock();
        let made = open.iter().filter(|(_, open)| open.of.values.is_some());
        made.map(|(provider, open)| (provider.clone(), open.of.clone())).collect()
    }
}

#[cfg(test)]
#[cfg(feature = "redis")]
mod tests {
    use wattle_contracts::provider::{KeyValueReply, KeyValueRequest};

    use super::*;
    use crate::keyvalue::KeyPage;

    struct Nothing;

    impl Store for Nothing {
        fn handle(&self, _: KeyValueRequest) -> BoxFuture<'_, KeyValueReply> {
            Box::pin(async move { KeyValueReply::Done })
        }

        fn keys(&self, _: Option<String>) -> BoxFuture<'_, Result<KeyPage, BackendError>> {
            Box::pin(async move { Ok(KeyPage::default()) })
        }

        fn check(&self) -> BoxFuture<'_, Result<(), BackendError>> {
            Box::pin(async move { Ok(()) })
        }
    }

    #[test]
    fn open_backends_are_rechecked_when_any_record_changes() {
        let (backends, provider) = (Backends::default(), "shop/cache".parse().unwrap());
        let backend = |name: &str| Backend {
            contract: "wasi:keyvalue".into(),
            name: name.into(),
            settings: BTreeMap::new(),
            secrets: BTreeMap::new(),
        };
        let of = MadeOf { backend: backend("redis"), secrets: BTreeMap::new(), values: None };
        let [first, next] = [(); 2].map(|()| Arc::new(RecordSnapshot::default()));
        let unchanged = |backend: &Backend, by: &Arc<RecordSnapshot>| {
            backends.unchanged(&provider, backend, by).is_some()
        };
        backends.insert(provider.clone(), of.clone(), &first, Service::KeyValue(Arc::new(Nothing)));
        assert!(unchanged(&of.backend, &first) && !unchanged(&backend("other"), &first));
        assert!(!unchanged(&of.backend, &next));
        // A secret has another version.
        let version = Version::LEAST;
        let changed = MadeOf { secrets: BTreeMap::from([("url".into(), version)]), ..of.clone() };
        assert!(backends.get(&provider, &changed, &next).is_none());
        assert!(!unchanged(&of.backend, &next));
        // An unrelated record has changed.
        assert!(backends.get(&provider, &of, &next).is_some());
        assert!(unchanged(&of.backend, &next) && !unchanged(&of.backend, &first));
    }

    #[test]
    fn an_unknown_backend_is_reported_with_the_available_ones() {
        let backend = |name: &str, settings: &[(&str, &str)]| Backend {
            contract: "wasi:keyvalue".into(),
            name: name.into(),
            settings: settings
                .iter()
                .map(|(name, value)| ((*name).into(), (*value).into()))
                .collect(),
            secrets: BTreeMap::new(),
        };
        Kind::of(&backend("redis", &[("url", "redis://cache.example:6380/2")])).unwrap();
        for (other, part) in [
            (backend("rediss", &[]), "no backend `rediss`; this build has `"),
            (backend("redis", &[("uri", "x")]), "no setting `uri`; it has `url`"),
            (backend("redis", &[("url", "cache.example")]), "the setting `url`: expected"),
            (backend("redis", &[("url", "redis://:secret@cache.example")]), "wattle secret put"),
            (
                Backend { contract: "wasi:blobstore".into(), ..backend("redis", &[]) },
                "`wasi:blobstore` has no",
            ),
        ] {
            let why = Kind::of(&other).err().unwrap().to_string();
            assert!(why.contains(part), "{why}");
        }
    }
}
