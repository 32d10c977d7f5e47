//! Calls by an operator at the command line.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use wattle_contracts::call::{CallError, Encoding, ErrorKind, Source};
use wattle_contracts::id::{ComponentId, ContractId, MeshId, NodeId};
use wattle_contracts::record::{Denial, Rule};
use wattle_mesh_core::desired_state::Target;
use wattle_node_api::{ANY_CONTRACT, CallRequest, SignedCall, addressed};
use wattle_runtime::{Actor, CallContext};

use super::CallRouter;
use super::grants::End;
use super::retry::RetryableCall;
use super::selection::UNCONSTRAINED;
use crate::peers::call_header;
use crate::telemetry::{ClientTrace, end_span, operator_call};

impl CallRouter {
    /// The mesh and the node for which an operator is to sign a call of `target`, so that it can be
    /// made now; `None` where nothing needs to be signed.
    pub(crate) async fn to_be_signed(
        &self,
        target: &ComponentId,
    ) -> Result<Option<(MeshId, NodeId)>, CallError> {
        check_callable(&self.state.desired().target(target)?, target)?;
        if self.running.actor(target).is_some() || !self.state.has_operators() {
            return Ok(None);
        }
        let mesh = self.state.mesh_started()?.mesh_id();
        match self.wait_for_node(target, &UNCONSTRAINED, Instant::now() + WAIT_TO_SIGN).await {
            // It has started here in the meantime.
            Err(_) if self.running.actor(target).is_some() => Ok(None),
            chosen => Ok(Some((mesh, chosen?))),
        }
    }

    /// Whether `target` runs here, where operators may call it only through this node's own socket.
    pub(crate) fn refuses_remote_operators(&self, target: &ComponentId) -> bool {
        !self.authorizer.takes_remote_operators() && self.running.actor(target).is_some()
    }

    /// Makes an operator's call in a task of its own, as the root of a trace.
    pub(crate) async fn call_for_operator(
        self: Arc<Self>,
        request: CallRequest,
        signed: Option<SignedCall>,
    ) -> Result<String, CallError> {
        let deadline = Instant::now() + Duration::from_millis(request.timeout_millis);
        let context = CallContext::new(Source::Operator, deadline);
        let CallRequest { target, function, arguments, node, .. } = request;
        let start = || operator_call(&target, &function);
        let (trace, span) = self.tracer.begin_trace(ClientTrace::default(), start);
        let context = CallContext { trace, ..context };
        let (router, called) = (Arc::clone(&self), target.clone());
        let call =
            async move { router.wave(context, &called, &function, &arguments, node, signed).await };
        let called = self.executor.run_in_task(&target, call).await;
        end_span(span, &called);
        called
    }

    /// Calls a function with arguments in WAVE text, and returns its result as WAVE. `function` is `name`, or
    /// `contract#name` if several contracts have that name. In a mesh with operators, another node only serves calls
    /// that an operator has signed for it. With a `node`, only that one is called.
    async fn wave(
        self: &Arc<Self>,
        context: CallContext,
        target: &ComponentId,
        function: &str,
        arguments: &str,
        node: Option<NodeId>,
        signed: Option<SignedCall>,
    ) -> Result<String, CallError> {
        check_callable(&self.state.desired().target(target)?, target)?;
        let (contract, function) = addressed(function)?;
        let node = node.filter(|node| *node != self.state.id());
        if let Some(actor) = self.running.actor(target).filter(|_| node.is_none()) {
            return wave_here(&actor, context, &contract, function, arguments).await;
        }
        let reply = match (signed.filter(|_| self.state.has_operators()), node) {
            (Some(SignedCall { to, proof }), _) => {
                let payload = proof
                    .with(arguments)
                    .map_err(|error| CallError::new(ErrorKind::Internal, error.to_string()))?;
                let header = call_header(&context, target, &contract, function, Encoding::Signed);
                self.peers.send_to(to, header, payload.into(), None).await?
            }
            (None, Some(to)) => {
                self.check_unsigned(&context, target, &contract, function, node)?;
                let header = call_header(&context, target, &contract, function, Encoding::Wave);
                self.peers.send_to(to, header, arguments.to_string().into(), None).await?
            }
            (None, None) => {
                self.check_unsigned(&context, target, &contract, function, None)?;
                let header = call_header(&context, target, &contract, function, Encoding::Wave);
                let call = RetryableCall::new(header, arguments.to_string().into(), None);
                self.send_along(&UNCONSTRAINED, call).await?
            }
        };
        String::from_utf8(reply.payload.into())
            .map_err(|_| CallError::new(ErrorKind::Internal, "the result is not valid UTF-8"))
    }

    /// Refuses an unsigned call to another `node`, or to any that runs the target, in a mesh with operators.
    pub(super) fn check_unsigned(
        &self,
        context: &CallContext,
        target: &ComponentId,
        contract: &ContractId,
        function: &str,
        node: Option<NodeId>,
    ) -> Result<(), CallError> {
        if !self.state.has_operators() {
            return Ok(());
        }
        if node.is_none() {
            self.choose(target, &UNCONSTRAINED, &[])?;
        }
        let denial = Denial::new(Rule::Operator, UNSIGNED);
        Err(self.authorizer.denied(
            End::Out,
            &context.source,
            (function, contract, target),
            &denial,
        ))
    }
}

/// Maximum wait for a serving node when a call is to be signed.
pub(super) const WAIT_TO_SIGN: Duration = Duration::from_secs(10);

/// The error for an unsigned call to another node.
const UNSIGNED: &str = "it runs on another node, and in a mesh with operators such a call must be signed: provide an \
     operator's key (--operator-key, or operator.key in the data folder)";

/// Providers are for components only.
pub(super) fn check_callable(found: &Target<'_>, target: &ComponentId) -> Result<(), CallError> {
    match found {
        Target::Component(_) => Ok(()),
        Target::Provider(_) => {
            let message =
                format!("`{target}` is a provider; only components can be called directly");
            Err(CallError::new(ErrorKind::NotAllowed, message))
        }
    }
}

/// Calls a function of a component on this node, looked up by name where the contract is [`ANY_CONTRACT`].
pub(super) async fn wave_here(
    actor: &Actor,
    context: CallContext,
    contract: &ContractId,
    function: &str,
    arguments: &str,
) -> Result<String, CallError> {
    let named = Some(contract).filter(|contract| **contract != *ANY_CONTRACT);
    let exports = actor.component().exports().iter();
    let having: Vec<&ContractId> = exports
        .filter(|export| named.is_none_or(|named| named.covers(&export.contract)))
        .filter(|export| export.functions.iter().any(|found| found.name == function))
        .map(|export| &export.contract)
        .collect();
    match having.as_slice() {
        // Perhaps a function outside any interface; if not, the runtime lists what there is.
        [] => actor.call_wave(context, named, function, arguments).await,
        [contract] => actor.call_wave(context, Some(contract), function, arguments).await,
        several => {
            let names: Vec<String> =
                several.iter().map(|contract| format!("{contract}#{function}")).collect();
            let message =
                format!("several functions have this name: {}; choose one", names.join(", "));
            Err(CallError::new(ErrorKind::NotLinked, message))
        }
    }
}
