//! A provider in the extensible format: a contract, a backend name and settings.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::id::{ConfigName, LabelSelector, LocalName, NodeId, NodeValueName, SubjectPattern};
use crate::record::{
    Backend, FollowerSpec, Migrations, ProviderKind, ProviderSpec, QueueLimits, Replication,
};

#[derive(Serialize, Deserialize)]
pub(super) struct OpenProvider {
    contract: String,
    backend: String,
    #[serde(default)]
    settings: BTreeMap<String, String>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    secrets: BTreeMap<ConfigName, NodeValueName>,
    #[serde(default)]
    hosts: Vec<String>,
    #[serde(default)]
    subjects: Vec<SubjectPattern>,
    node: Option<NodeId>,
    on: LabelSelector,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    per: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    migrations: Option<Migrations>,
    #[serde(default, skip_serializing_if = "QueueLimits::is_empty")]
    queue: QueueLimits,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    retain_millis: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    outbox: Option<LocalName>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    replication: Option<Box<Replication>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    writers: Option<LabelSelector>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    office_copy: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    followers: Option<Box<FollowerSpec>>,
}

impl From<ProviderSpec> for OpenProvider {
    fn from(spec: ProviderSpec) -> Self {
        let ProviderSpec {
            kind,
            node,
            on,
            per,
            migrations,
            queue,
            retain_millis,
            outbox,
            replication,
            writers,
            office_copy,
            followers,
        } = spec;
        let contract = kind.contract().to_owned();
        let (mut hosts, mut subjects) = (Vec::new(), Vec::new());
        let (backend, settings, secrets) = match kind {
            ProviderKind::Backend(backend) => (backend.name, backend.settings, backend.secrets),
            kind => {
                match kind {
                    ProviderKind::HttpClient { hosts: all }
                    | ProviderKind::Sockets { hosts: all } => hosts = all,
                    ProviderKind::Messaging { subjects: all } => subjects = all,
                    ProviderKind::KeyValue | ProviderKind::Backend(_) => {}
                }
                (Backend::EMBEDDED.to_owned(), BTreeMap::new(), BTreeMap::new())
            }
        };
        Self {
            contract,
            backend,
            settings,
            secrets,
            hosts,
            subjects,
            node,
            on,
            per,
            migrations,
            queue,
            retain_millis,
            outbox,
            replication,
            writers,
            office_copy,
            followers,
        }
    }
}

impl From<OpenProvider> for ProviderSpec {
    fn from(provider: OpenProvider) -> Self {
        let OpenProvider {
            contract,
            backend,
            settings,
            secrets,
            hosts,
            subjects,
            node,
            on,
            per,
            migrations,
            queue,
            retain_millis,
            outbox,
            replication,
            writers,
            office_copy,
            followers,
        } = provider;
        let own = ProviderKind::embedded(&contract).filter(|_| backend == Backend::EMBEDDED);
        let kind = match own {
            Some(ProviderKind::HttpClient { .. }) => ProviderKind::HttpClient { hosts },
            Some(ProviderKind::Messaging { .. }) => ProviderKind::Messaging { subjects },
            Some(ProviderKind::Sockets { .. }) => ProviderKind::Sockets { hosts },
            Some(ProviderKind::KeyValue) => ProviderKind::KeyValue,
            Some(ProviderKind::Backend(_)) | None => ProviderKind::Backend(Box::new(Backend {
                contract,
                name: backend,
                settings,
                secrets,
            })),
        };
        Self {
            kind,
            node,
            on,
            per,
            migrations,
            queue,
            retain_millis,
            outbox,
            replication,
            writers,
            office_copy,
            followers,
        }
    }
}
