//! `wattle:inference`, at the calling and at the serving end. A failure on the way is an error of the contract, and does
//! not end the component.

use std::sync::Weak;

use bytes::Bytes;
use futures::future::BoxFuture;
use tokio::time::Instant;
use wattle_contracts::call::{CallError, CallHeader, Encoding, ErrorKind};
use wattle_contracts::id::{ComponentId, ContractId};
use wattle_contracts::record::{AccessRequest, ProviderSpec};
use wattle_mesh_core::authorization::egress::EgressCall;
use wattle_mesh_core::links::ImportTarget;
use wattle_mesh_core::mux::MAX_PAYLOAD;
use wattle_mesh_core::routing::RemoteNode;
use wattle_mesh_net::Reply;
use wattle_node_base::state::upgrade;
use wattle_node_providers::backends::LocalProvider;
use wattle_node_providers::inference::{CONTRACT, failed, serve};
use wattle_runtime::value::inference::{InferenceError, InferenceReply};
use wattle_runtime::{CallContext, Remote};

use super::CallRouter;
use super::grants::AuthorizedCall;
use super::provider_calls::Route;
use crate::peers::call_header;

/// Models as one component sees them.
pub(super) struct LinkedModels {
    pub(super) router: Weak<CallRouter>,
    /// The contract of the link, as it is written.
    pub(super) written: ContractId,
    pub(super) link: ImportTarget,
}

impl LinkedModels {
    async fn ask(
        &self,
        context: &CallContext,
        (source, contract, function): (&ComponentId, &ContractId, &str),
        arguments: Vec<u8>,
    ) -> Result<Vec<u8>, CallError> {
        let (router, link) = (upgrade(&self.router)?, &self.link);
        let leaving = EgressCall { source, contract, function, asked: AccessRequest::Function };
        let granted = [(&self.written, link)];
        router.authorizer.authorize_egress(&leaving, &link.to, granted, arguments.len() as u64)?;
        let desired = router.state.desired();
        let to = match router.route_along(&desired, link, context, None, "provider of models") {
            Ok(Route::Local(LocalProvider::Backend(backend))) => {
                let until = context.deadline;
                return serve(&*router.providers, (&link.to, backend), function, &arguments, until)
                    .await;
            }
            Ok(Route::Remote(to)) => to,
            // The provider was removed or replaced since the link was chosen. Forwarding retries, or reports that.
            Ok(Route::Local(LocalProvider::Component(..))) | Err(_) => RemoteNode::Any,
        };
        let header = call_header(context, &link.to, contract, function, Encoding::Message);
        Ok(router.forward(to, link, header, (Bytes::from(arguments), None)).await?.payload.into())
    }
}

impl Remote for LinkedModels {
    fn call<'a>(
        &'a self,
        context: CallContext,
        source: &'a ComponentId,
        contract: &'a ContractId,
        function: &'a str,
        arguments: Vec<u8>,
    ) -> BoxFuture<'a, Result<Vec<u8>, CallError>> {
        Box::pin(async move {
            // Enforced locally too, so that the behavior does not depend on where the models are.
            let (size, most) = (arguments.len(), MAX_PAYLOAD);
            if size > most {
                let why = format!(
                    "the texts total {size} bytes, but at most {most} are allowed: pass fewer at \
                     a time"
                );
                return Ok(InferenceReply::write(&Err(InferenceError::TooLarge(why))));
            }
            let answer = self.ask(&context, (source, contract, function), arguments).await;
            match answer.as_ref().map(|bytes| InferenceReply::error_in(bytes)) {
                Ok(Some(InferenceError::Busy(why))) => context.note_outage(why),
                Ok(Some(error)) => context.note_failure(error),
                Ok(None) => {}
                Err(error) => context.note_failure(error),
            }
            match answer {
                // It was built against another definition, and could not read an error of this one.
                Err(error) if error.kind == ErrorKind::Internal => Err(error),
                Err(error) => Ok(InferenceReply::write(&Err(failed(error)))),
                answer => answer,
            }
        })
    }
}

/// A stub for models that no link grants.
pub(super) struct NoModels(pub(super) CallError);

impl Remote for NoModels {
    fn call<'a>(
        &'a self,
        _: CallContext,
        _: &'a ComponentId,
        _: &'a ContractId,
        _: &'a str,
        _: Vec<u8>,
    ) -> BoxFuture<'a, Result<Vec<u8>, CallError>> {
        let refused = InferenceReply::write(&Err(failed(self.0.clone())));
        Box::pin(async move { Ok(refused) })
    }
}

impl CallRouter {
    /// Answers a call that has come from another node.
    pub(super) async fn serve_models(
        &self,
        authorized: &AuthorizedCall,
        spec: &ProviderSpec,
        header: &CallHeader,
        payload: &[u8],
    ) -> Result<Reply, CallError> {
        let (route, until) = (&header.route, Instant::now() + header.time_left);
        let provider = &route.target;
        let backend = self.providers.served_backend(provider, spec)?;
        if route.contract.unversioned() != *CONTRACT {
            return Err(self.deny_contract(route, &CONTRACT));
        }
        let asked = AccessRequest::Function;
        self.authorizer.authorize_request_ingress(
            authorized,
            route,
            &asked,
            payload.len() as u64,
        )?;
        let answer =
            serve(&*self.providers, (provider, backend), &route.function, payload, until).await?;
        Ok(Reply::new(answer))
    }
}
