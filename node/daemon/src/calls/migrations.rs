//! The requests with which a start has its databases migrated, at the calling and at the serving end.
//!
//! Any node of the provider's site may send one, along no link: it names a version that is declared, and returns no data.

use tokio::time::Instant;
use wattle_contracts::call::{CallError, CallRoute, Encoding, ErrorKind, Source};
use wattle_contracts::id::{ComponentId, Digest, NodeId};
use wattle_contracts::provider::MigrationStatus;
use wattle_contracts::wire;
use wattle_mesh_core::authorization::senders::StoreSenders;
use wattle_mesh_core::desired_state::Target;
use wattle_mesh_core::following::Purpose;
use wattle_mesh_core::migrations::{ASK_TIMEOUT, CopySchema, Schema, SchemaNeed, contract};
use wattle_mesh_net::Reply;
use wattle_node_base::state::upgrade;
use wattle_runtime::CallContext;

use super::provider_calls::{encode, wire_error};
use super::retry::RetryableCall;
use super::selection::UNCONSTRAINED;
use super::{CallRouter, NodeHostServices};
use crate::peers::{call_header, not_running};

/// The only function of the contract.
const MIGRATE: &str = "migrate";

/// Whether a call is a request for migrations.
pub(crate) fn is_migration(route: &CallRoute) -> bool {
    route.function == MIGRATE && route.contract == contract()
}

impl NodeHostServices {
    /// Asks the node that serves a provider at this site to apply a schema.
    pub(crate) async fn ask_to_migrate(&self, need: &SchemaNeed) -> MigrationStatus {
        let asked =
            async { upgrade(&self.router)?.migrate_for_start(&need.provider, need.schema).await };
        asked.await.unwrap_or_else(|error| MigrationStatus::Unreachable(error.message))
    }
}

impl CallRouter {
    async fn migrate_for_start(
        &self,
        provider: &ComponentId,
        id: Digest,
    ) -> Result<MigrationStatus, CallError> {
        let copy = self.copy_schema(provider, id).await;
        match copy.known_status() {
            Some(status) => Ok(status),
            None => Ok(copy.status(self.route_migration(provider, id).await?)),
        }
    }

    async fn copy_schema(&self, provider: &ComponentId, id: Digest) -> CopySchema {
        let desired = self.state.desired();
        let copied =
            Schema::find(&desired, provider, id).zip(Purpose::Copy.declaration(&desired, provider));
        let Some(((schema, _), spec)) = copied else {
            return CopySchema::NoCopy;
        };
        match self.followers.copy(provider, spec, Instant::now() + ASK_TIMEOUT).await {
            Some(copy) => CopySchema::of_copy(copy.has_migrations(schema.migrations).await),
            None => CopySchema::NoCopy,
        }
    }

    async fn route_migration(
        &self,
        provider: &ComponentId,
        schema: Digest,
    ) -> Result<MigrationStatus, CallError> {
        if let Some(status) = self.providers.migrate(provider, schema).await {
            return Ok(status);
        }
        let desired = self.state.desired();
        let Target::Provider(spec) = desired.target(provider)? else {
            return Ok(MigrationStatus::NotDeclared);
        };
        let time = self.state.mesh().map_or(ASK_TIMEOUT, |mesh| mesh.longest_timeout(ASK_TIMEOUT));
        let context = CallContext::new(Source::Component(provider.clone()), Instant::now() + time);
        let header = call_header(&context, provider, &contract(), MIGRATE, Encoding::Message);
        let payload = encode(provider, &schema)?;
        let reply = match spec.node {
            _ if let Some(mode) = self.providers.mode_of(provider) => {
                let call = RetryableCall::new(header, payload, None);
                self.send_to_replica(mode, &UNCONSTRAINED, call).await?
            }
            Some(home) => self.send_home(home, header, payload, None).await?,
            None if spec.kind.is_stateful() => {
                return Err(CallError::new(
                    ErrorKind::Unreachable,
                    format!("`{provider}` has no home yet"),
                ));
            }
            None => {
                self.send_along(&UNCONSTRAINED, RetryableCall::new(header, payload, None)).await?
            }
        };
        wire::decode(&reply.payload).map_err(|error| wire_error(provider, &error))
    }

    /// Answers such a request from the node `origin`.
    pub(crate) async fn serve_migration(
        &self,
        origin: NodeId,
        provider: &ComponentId,
        payload: &[u8],
    ) -> Result<Reply, CallError> {
        self.state.check_sender_here(StoreSenders::Site, origin, provider)?;
        let schema = wire::decode(payload).map_err(|error| wire_error(provider, &error))?;
        let desired = self.state.published();
        if Schema::has_failed(&desired, provider, schema) {
            self.state.check_writer(&desired, provider, origin).map_err(|denial| {
                CallError::new(
                    ErrorKind::NotAllowed,
                    format!("the update has failed, and {denial}"),
                )
            })?;
        }

        let elsewhere =
            || CallError::new(ErrorKind::Unreachable, not_running(provider, self.state.id()));
        let status = self.providers.migrate(provider, schema).await.ok_or_else(elsewhere)?;
        encode(provider, &status).map(Reply::new)
    }
}
