//! The backends under test, by the names that a manifest gives them.

use std::path::Path;

use wattle_contracts::id::ComponentId;
use wattle_contracts::record::Backend;
use wattle_node_providers::backends::{Kind, Service, Settings};
use wattle_node_providers::error::SettingsError;

const BLOBS: &str = "wasi:blobstore";
pub(crate) const INFERENCE: &str = "wattle:inference";
pub(crate) const KEY_VALUE: &str = "wasi:keyvalue";
pub(crate) const MESSAGING: &str = "wattle:messaging";
const SQL: &str = "wattle:sql";

pub(crate) const AMQP: NamedBackend = NamedBackend { contract: MESSAGING, name: "amqp" };
pub(crate) const FILES: NamedBackend = NamedBackend { contract: BLOBS, name: "embedded" };
pub(crate) const MQTT: NamedBackend = NamedBackend { contract: MESSAGING, name: "mqtt" };
pub(crate) const NATS_BROKER: NamedBackend = NamedBackend { contract: MESSAGING, name: "nats" };
pub(crate) const NATS_STORE: NamedBackend = NamedBackend { contract: KEY_VALUE, name: "nats" };
pub(crate) const ONNX: NamedBackend = NamedBackend { contract: INFERENCE, name: "onnx" };
pub(crate) const OPENAI: NamedBackend = NamedBackend { contract: INFERENCE, name: "openai" };
pub(crate) const POSTGRES_DATABASES: NamedBackend =
    NamedBackend { contract: SQL, name: "postgres" };
pub(crate) const POSTGRES_STORE: NamedBackend =
    NamedBackend { contract: KEY_VALUE, name: "postgres" };
pub(crate) const REDIS: NamedBackend = NamedBackend { contract: KEY_VALUE, name: "redis" };
pub(crate) const S3: NamedBackend = NamedBackend { contract: BLOBS, name: "s3" };
pub(crate) const SQLITE: NamedBackend = NamedBackend { contract: SQL, name: "embedded" };

/// A backend of one contract.
pub(crate) struct NamedBackend {
    pub(crate) contract: &'static str,
    pub(crate) name: &'static str,
}

impl NamedBackend {
    pub(crate) fn kind(&self) -> &'static Kind {
        let (contract, name) = (self.contract.into(), self.name.into());
        let (settings, secrets) = Default::default();
        wattle_node_backends::kind_named(&Backend { contract, name, settings, secrets }).unwrap()
    }

    pub(crate) fn open(
        &self,
        provider: &ComponentId,
        files: &Path,
        settings: &Settings,
    ) -> Result<Service, SettingsError> {
        self.kind().open(provider, files, settings)
    }
}
