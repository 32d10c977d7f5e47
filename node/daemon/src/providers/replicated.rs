//! Decides whether this node serves a store as its home or as a replica.

use wattle_contracts::id::ComponentId;
use wattle_contracts::record::{ProviderSpec, ReplicationMode};
use wattle_mesh_core::desired_state::Target;
use wattle_mesh_core::routing::ProviderCall;
use wattle_node_providers::replication::ReplicaAccess;

use super::ProviderHost;

impl ProviderHost {
    /// The mode in which the embedded store `store` is replicated. A replica counts before the `declared` mode, which
    /// may have reached this node too early or too late.
    pub(crate) fn mode(
        &self,
        store: &ComponentId,
        declared: Option<ReplicationMode>,
    ) -> Option<ReplicationMode> {
        declared.or_else(|| self.replicas.has(store).then_some(ReplicationMode::Majority))
    }

    /// The same, by the present declaration; `None` also for any other provider.
    pub(crate) fn mode_of(&self, store: &ComponentId) -> Option<ReplicationMode> {
        match self.state.desired().target(store) {
            Ok(Target::Provider(spec)) if spec.kind.is_stateful() => {
                self.mode(store, spec.replication_mode())
            }
            _ => None,
        }
    }

    /// This node's access to the embedded store `store`.
    pub(crate) fn access(
        &self,
        store: &ComponentId,
        declared: Option<ReplicationMode>,
    ) -> ReplicaAccess {
        let service = match self.mode(store, declared) {
            None if self.replicas.has_retired(store) => None,
            None => return ReplicaAccess::Unreplicated,
            Some(ReplicationMode::Majority) => self.replicas.service(store),
            Some(ReplicationMode::EachSide) => self.each_side.service(store),
        };
        service.map_or(ReplicaAccess::Elsewhere, ReplicaAccess::Here)
    }

    /// Whether this node serves a provider: as the home or a replica of its data, or as a node that reaches it.
    pub(crate) fn serves_store(&self, store: &ComponentId, spec: &ProviderSpec) -> bool {
        let access = spec.kind.is_stateful().then(|| self.access(store, spec.replication_mode()));
        match access {
            Some(ReplicaAccess::Here(_)) => true,
            Some(ReplicaAccess::Elsewhere) => false,
            Some(ReplicaAccess::Unreplicated) | None => self.serves_call(ProviderCall::to(spec)),
        }
    }
}
