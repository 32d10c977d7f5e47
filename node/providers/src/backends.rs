//! The description of a backend, the table of open backends, and the code that is shared by the embedded backends and by
//! the processes of all contracts.
//!
//! The list of a build's backends is in `node/backends`, with the clients of external servers.

pub mod authorities;
pub(crate) mod embedded;
mod file_sender;
pub mod processes;

use std::collections::{BTreeMap, HashMap};
use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use wattle_contracts::id::{ComponentId, Digest};
use wattle_contracts::manifest::ProcessContract;
use wattle_contracts::record::{Backend, Version};
use wattle_mesh_net::RecordSnapshot;
use wattle_runtime::{Actor, CallContext};

pub use self::embedded::{
    DatabaseFormat, FileSnapshot, StoreFile, check_files, count_entries, count_undelivered,
    database_files, repair_files,
};
pub use self::file_sender::FileSender;
use self::processes::client::Client;
use super::blobstore::Containers;
use super::blobstore::process::ProcessContainers;
use super::inference::Models;
use super::keyvalue::Store;
use super::messaging::Broker;
use super::sql::{Databases, Transactions};
use crate::error::{BackendError, InvalidValue, SettingsError};

/// A kind of backend that a manifest can name.
pub struct Kind {
    /// Its name in a manifest.
    pub name: &'static str,
    /// The contract that it serves.
    pub contract: &'static str,
    /// The settings that it accepts.
    pub settings: &'static [Setting],
    /// Opens the backend for a provider. It connects on first use.
    pub open: OpenBackend,
}

/// Opens a backend. The path is the folder for the provider's files, which may not exist yet.
pub type OpenBackend = fn(&ComponentId, &Path, &Settings) -> Result<Service, SettingsError>;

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
    /// The service of a backend that is a process.
    fn of_process(contract: ProcessContract, client: Arc<Client>) -> Self {
        match contract {
            ProcessContract::Blobs => Self::Blobs(Arc::new(ProcessContainers(client))),
            ProcessContract::Inference => Self::Inference(client),
            ProcessContract::KeyValue => Self::KeyValue(client),
            ProcessContract::Messaging => Self::Messaging(client),
            ProcessContract::Sql => Self::Sql(client),
        }
    }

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
pub struct Setting {
    /// Its key in a manifest, or the name of the secret.
    pub name: &'static str,
    /// Validates a value.
    pub check: fn(&str) -> Result<(), InvalidValue>,
}

/// Settings by name, including secrets.
pub type Settings = BTreeMap<String, String>;

impl Kind {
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
mod tests {
    use futures::future::BoxFuture;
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
}
