//! Declaring apps, and the links, configuration, secrets and publishers beside them.

mod addressed;
mod alerts;
mod apply;
mod downgrade;
mod elected_stores;
mod groups;
mod https;
mod hubs;
mod migrations;
mod new_stores;
mod offline_sites;
mod overrides;
mod preconditions;
mod provider_settings;
mod publishers;
mod release_gate;
mod replicated_stores;
mod secrets;
mod signer;
mod site_names;
mod site_operators;
mod site_values;
mod sites;
mod store_deletion;
mod store_move;
mod stores;
mod unserved;
mod unverified;
mod update;
mod upgrade_gate;
mod versions;
mod write;
mod writers;

use std::sync::Arc;

use wattle_node_base::publishers::PublisherPolicy;
use wattle_node_base::refresh::StateRefresher;
use wattle_node_base::state::NodeState;
use wattle_node_base::updates::Updates;
use wattle_node_stores::admin::StoreAdmin;

pub(crate) use self::apply::ApplyError;
pub(crate) use self::https::root_recipients;
pub(crate) use self::signer::{Drafts, Signer};
pub(crate) use self::versions::counts_versions;
use crate::apps::Replicas;
use crate::artifacts::ArtifactLoader;
use crate::calls::NodeHostServices;
use crate::providers::ProviderHost;
use crate::secrets::SecretService;

/// Checks and writes what operators declare.
pub(crate) struct Deployer {
    state: Arc<NodeState>,
    refresher: Arc<StateRefresher>,
    policy: Arc<PublisherPolicy>,
    loader: Arc<ArtifactLoader>,
    secrets: Arc<SecretService>,
    providers: Arc<ProviderHost>,
    stores: Arc<StoreAdmin>,
    updates: Arc<Updates>,
    replicas: Arc<Replicas>,
    host_services: NodeHostServices,
    is_dev: bool,
    /// Held while an app is declared, so that no other declaration comes between its checks and its write.
    declaring: tokio::sync::Mutex<()>,
}

impl Deployer {
    #[expect(clippy::too_many_arguments, reason = "each handle is an argument of its own type")]
    pub(crate) fn new(
        state: Arc<NodeState>,
        refresher: Arc<StateRefresher>,
        policy: Arc<PublisherPolicy>,
        loader: Arc<ArtifactLoader>,
        secrets: Arc<SecretService>,
        providers: Arc<ProviderHost>,
        stores: Arc<StoreAdmin>,
        updates: Arc<Updates>,
        replicas: Arc<Replicas>,
        host_services: NodeHostServices,
        is_dev: bool,
    ) -> Self {
        Self {
            state,
            refresher,
            policy,
            loader,
            secrets,
            providers,
            stores,
            updates,
            replicas,
            host_services,
            is_dev,
            declaring: tokio::sync::Mutex::default(),
        }
    }
}
