//! The publishers whose files may run on this node. Checked before a file is fetched, before it is compiled, once its
//! imports are known, and whenever a record changes.

use std::sync::Arc;

use wattle_contracts::artifact::ArtifactError;
use wattle_contracts::audit::AuditEvent;
use wattle_contracts::id::{ComponentId, ContractId, Digest, IdError, PublisherKey};
use wattle_contracts::record::{Backend, ComponentSpec, Revoked, SignedComponent, Upgrade};
use wattle_mesh_core::authorization::sockets::SOCKETS;
use wattle_mesh_core::desired_state::DesiredState;
use wattle_mesh_core::publishers::PublisherRefusal;
use wattle_node_storage::audit::Audit;

use crate::running::Running;
use crate::state::NodeState;

/// The reason why a signed file may not run on this node.
#[derive(Debug, thiserror::Error)]
pub enum RunRefusal {
    /// It belongs to a provider whose contract is invalid.
    #[error(transparent)]
    Contract(#[from] IdError),
    /// Its publisher was revoked.
    #[error("`{0}` may not run: its publisher {1} was revoked")]
    Revoked(ComponentId, PublisherKey),
    /// Its publisher is not trusted.
    #[error(transparent)]
    Untrusted(ArtifactError),
    /// Its publisher's rules don't cover it.
    #[error("`{0}` may not run: {1}")]
    Rule(ComponentId, Box<PublisherRefusal>),
    /// Its publisher's rules don't cover its link to sockets.
    #[error("`{0}` may not run with a link of `wasi:sockets`: {1}")]
    Sockets(ComponentId, Box<PublisherRefusal>),
}

/// Decides which signed files may run here, and stops the components that no longer may.
pub struct PublisherPolicy {
    state: Arc<NodeState>,
    trusted: Vec<PublisherKey>,
    running: Arc<Running>,
    audit: Arc<Audit>,
}

impl PublisherPolicy {
    /// The policy of a node that trusts `trusted` beside the publishers of the mesh.
    pub fn new(
        state: Arc<NodeState>,
        trusted: Vec<PublisherKey>,
        running: Arc<Running>,
        audit: Arc<Audit>,
    ) -> Self {
        Self { state, trusted, running, audit }
    }

    /// The publishers that this node trusts locally.
    pub fn trusted(&self) -> &[PublisherKey] {
        &self.trusted
    }

    /// All trusted publishers: those of this node and those of the mesh.
    pub fn publishers(&self) -> Vec<PublisherKey> {
        self.state.desired().publishers().keys(&self.trusted)
    }

    /// The publishers whose files this node stores: the trusted ones, and those that an admin has named in an upgrade.
    pub fn signers_to_store(&self) -> Vec<PublisherKey> {
        let upgrade =
            self.state.mesh().and_then(|mesh| Upgrade::of(mesh.records().get(&Upgrade::key())?));
        let named = upgrade.into_iter().flat_map(|upgrade| upgrade.publishers());
        self.publishers().into_iter().chain(named).collect()
    }

    /// Checks that a file signed by `publisher` may run here as `component`.
    pub fn may_run(
        &self,
        desired: &DesiredState,
        publisher: PublisherKey,
        component: &SignedComponent<'_>,
    ) -> Result<(), RunRefusal> {
        let revoked = Revoked::Publisher(publisher);
        if self.state.mesh().is_some_and(|mesh| mesh.rights().revoked(&revoked)) {
            return Err(RunRefusal::Revoked(component.id.clone(), publisher));
        }
        let refusal = match desired.publishers().check(&self.trusted, publisher, component) {
            Ok(()) => return Ok(()),
            Err(refusal) => refusal,
        };
        Err(match refusal {
            PublisherRefusal::Unknown(signer) => {
                let trusted = desired.publishers().keys(&self.trusted);
                RunRefusal::Untrusted(ArtifactError::Untrusted { signers: vec![signer], trusted })
            }
            other => RunRefusal::Rule(component.id.clone(), Box::new(other)),
        })
    }

    /// The same check for the program or the model of a provider.
    pub fn may_sign(
        &self,
        desired: &DesiredState,
        id: &ComponentId,
        backend: &Backend,
        digest: Digest,
        signer: PublisherKey,
    ) -> Result<(), RunRefusal> {
        let contract: ContractId = backend.contract.parse()?;
        let file = SignedComponent { id, digest, contracts: Some(vec![&contract]) };
        self.may_run(desired, signer, &file)
    }

    /// The same check for a declared component, based on its record.
    pub fn may_run_as(
        &self,
        desired: &DesiredState,
        id: &ComponentId,
        spec: &ComponentSpec,
    ) -> Result<(), RunRefusal> {
        self.may_run_with(desired, id, spec, None)?;
        match desired.links().get(id, &SOCKETS) {
            Some(_) => self.may_use_sockets(desired, id, spec),
            None => Ok(()),
        }
    }

    /// Checks that a component may have a link of `wasi:sockets`. The link counts instead of the import, which the
    /// compilers of some languages add to every component.
    pub fn may_use_sockets(
        &self,
        desired: &DesiredState,
        id: &ComponentId,
        spec: &ComponentSpec,
    ) -> Result<(), RunRefusal> {
        self.may_run_with(desired, id, spec, Some(&SOCKETS)).map_err(|refusal| match refusal {
            RunRefusal::Rule(id, rule) => RunRefusal::Sockets(id, rule),
            other => other,
        })
    }

    fn may_run_with(
        &self,
        desired: &DesiredState,
        id: &ComponentId,
        spec: &ComponentSpec,
        linked: Option<&ContractId>,
    ) -> Result<(), RunRefusal> {
        let imports = spec.imports.iter().map(|import| &import.contract).chain(linked);
        let contracts: Vec<&ContractId> = imports.chain(&spec.exports).collect();
        spec.artifacts().try_for_each(|(digest, publisher)| {
            let contracts = Some(contracts.clone());
            self.may_run(desired, publisher, &SignedComponent { id, digest, contracts })
        })
    }

    /// Stops the components that may no longer run because a publisher or one of its rules was removed.
    pub(crate) fn stop_what_may_not_run(&self, desired: &DesiredState) {
        for (id, spec) in self.running.specs() {
            if let Err(why) = self.may_run_as(desired, &id, &spec) {
                self.forbid(&id, &spec, &why.to_string());
            }
        }
    }

    /// Prevents `id` from running, and logs that if it is a change.
    pub fn forbid(&self, id: &ComponentId, spec: &ComponentSpec, why: &str) {
        if !self.running.refuse(id, why) {
            return;
        }
        tracing::warn!(component = %id, why, "the component may not run on this node");
        self.audit.note(AuditEvent::ComponentForbidden {
            component: id.clone(),
            digest: spec.digest,
            publisher: spec.publisher,
            why: why.into(),
        });
    }
}
