//! The route of one imported function, resolved through its link and cached until the links, the local components or
//! the other nodes change.
//!
//! Links change while components run, so every call checks the cache. Resolving the route (two lookups by name, all
//! nodes that serve the target, the call's header) took a third of this node's share of a call.

use std::sync::{Arc, Mutex, PoisonError, Weak};

use bytes::Bytes;
use futures::future::BoxFuture;
use wattle_contracts::call::{CallError, CallRoute, Encoding, Source};
use wattle_contracts::id::{ComponentId, ContractId, NodeId};
use wattle_contracts::record::AccessRequest;
use wattle_mesh_core::authorization::egress::EgressCall;
use wattle_mesh_core::desired_state::{DesiredState, Target};
use wattle_mesh_core::invoke::may_repeat;
use wattle_mesh_core::links::ImportTarget;
use wattle_mesh_core::routing::RouteCandidate;
use wattle_mesh_net::View;
use wattle_node_base::state::upgrade;
use wattle_node_providers::inference;
use wattle_runtime::{Actor, CallContext, Destination, ImportRoute, Remote};

use super::CallRouter;
use super::inference::{LinkedModels, NoModels};
use super::retry::RetryableCall;
use crate::peers::header_along;

/// An imported function. Holds everything weakly: the node holds the components, and one component
/// must not keep another that was stopped.
pub(super) struct LinkedImport {
    router: Weak<CallRouter>,
    source: ComponentId,
    contract: ContractId,
    function: String,
    found: Mutex<Option<Found>>,
}

/// The cached destination, with the state for which it is valid.
struct Found {
    desired: Weak<DesiredState>,
    changes: u64,
    to: To,
}

enum To {
    /// Includes the link if its calls are counted.
    Here(Weak<Actor>, Option<Box<(ContractId, ImportTarget)>>),
    Elsewhere(Arc<Elsewhere>),
}

impl LinkedImport {
    pub(super) fn new(
        router: Weak<CallRouter>,
        source: &ComponentId,
        contract: &ContractId,
        function: &str,
    ) -> Self {
        let (source, contract) = (source.clone(), contract.clone());
        Self { router, source, contract, function: function.into(), found: Mutex::default() }
    }

    fn egress_call(&self) -> EgressCall<'_> {
        EgressCall {
            source: &self.source,
            contract: &self.contract,
            function: &self.function,
            asked: AccessRequest::Function,
        }
    }

    fn elsewhere(&self, written: &ContractId, link: &ImportTarget) -> Arc<Elsewhere> {
        let route = CallRoute {
            source: Source::Component(self.source.clone()),
            target: link.to.clone(),
            contract: self.contract.clone(),
            function: self.function.clone(),
            encoding: Encoding::Values,
        };
        Arc::new(Elsewhere {
            router: Weak::clone(&self.router),
            repeats: may_repeat(&link.options, &self.function),
            written: written.clone(),
            link: link.clone(),
            route: Arc::new(route),
            serving: Mutex::default(),
        })
    }
}

impl ImportRoute for LinkedImport {
    fn destination(&self) -> Result<Destination, CallError> {
        let router = upgrade(&self.router)?;
        // Read before the running components, so that the next call sees any concurrent change.
        let (desired, changes) = (router.state.desired(), router.running.changes());
        let mut found = self.found.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(found) = &*found
            && found.changes == changes
            && is(&found.desired, &desired)
        {
            match &found.to {
                To::Here(actor, counted) => {
                    if let Some(actor) = actor.upgrade().filter(|actor| !actor.is_full()) {
                        if let Some((written, link)) = counted.as_deref() {
                            router.authorizer.authorize_egress(
                                &self.egress_call(),
                                &link.to,
                                [(written, link)],
                                0,
                            )?;
                        }
                        return Ok(Destination::Local(actor));
                    }
                }
                To::Elsewhere(elsewhere) => {
                    return Ok(Destination::Remote(Arc::clone(elsewhere) as Arc<dyn Remote>));
                }
            }
        }
        *found = None;
        let import = router.authorizer.import(&desired, &self.source, &self.contract)?;
        let link = match router.choose_link(&desired, import, &self.egress_call()) {
            Err(error) if self.contract.unversioned() == *inference::CONTRACT => {
                return Ok(Destination::Remote(Arc::new(NoModels(error))));
            }
            link => link?,
        };
        let here = router.running.actor(&link.to).filter(|_| router.answers(&desired, link));
        // While the local replica would refuse calls, they go to another node.
        let is_passed_on = here.as_ref().is_some_and(|actor| actor.is_full())
            && (router.is_callable_elsewhere(&desired, &link.to, &link.options)
                // Its retry finds the component here, and joins the backlog.
                || router.replicas.backlog(&link.to).is_some());
        let here = here.filter(|_| !is_passed_on);
        let (destination, to) = match here {
            Some(actor) => {
                let counted = link.options.grant.is_metered();
                let counted = counted.then(|| Box::new((import.contract().clone(), link.clone())));
                if counted.is_some() {
                    // A local call is not encoded, so it has no size.
                    router.authorizer.authorize_egress(
                        &self.egress_call(),
                        &link.to,
                        [(import.contract(), link)],
                        0,
                    )?;
                }
                let to = To::Here(Arc::downgrade(&actor), counted);
                (Destination::Local(actor), to)
            }
            None if leads_to_models(&desired, link) => {
                let (router, written) = (Weak::clone(&self.router), import.contract().clone());
                let models = LinkedModels { router, written, link: link.clone() };
                return Ok(Destination::Remote(Arc::new(models)));
            }
            None => {
                let elsewhere = self.elsewhere(import.contract(), link);
                (Destination::Remote(elsewhere.clone()), To::Elsewhere(elsewhere))
            }
        };
        // If there is a choice of targets, each call chooses anew.
        if import.targets().len() == 1 && !link.options.chooses_nodes() && !is_passed_on {
            *found = Some(Found { desired: Arc::downgrade(&desired), changes, to });
        }
        Ok(destination)
    }
}

/// Whether `link` leads to an inference provider. (A component that replaces one is called like any other.)
fn leads_to_models(desired: &DesiredState, link: &ImportTarget) -> bool {
    matches!(desired.target(&link.to), Ok(Target::Provider(spec)) if spec.kind.is_inference())
}

/// Whether `known` points to `now`. The weak reference keeps the allocation, so its address can't have been reused.
pub(super) fn is<T>(known: &Weak<T>, now: &Arc<T>) -> bool {
    std::ptr::eq(known.as_ptr(), Arc::as_ptr(now))
}

/// A component that does not run here, or is not to be called here.
struct Elsewhere {
    router: Weak<CallRouter>,
    /// The link, and its contract as it is written.
    link: ImportTarget,
    written: ContractId,
    /// Whether calls may be made more than once.
    repeats: bool,
    route: Arc<CallRoute>,
    serving: Mutex<Option<Serving>>,
}

/// The nodes that could serve the call when the route was resolved.
struct Serving {
    view: Weak<View>,
    desired: Weak<DesiredState>,
    candidates: Arc<[RouteCandidate]>,
}

impl Elsewhere {
    fn choose(&self, router: &CallRouter) -> Result<NodeId, CallError> {
        let (view, desired) = (router.state.view()?, router.state.desired());
        let (selector, target) = (router.selector(&desired, &view), &self.route.target);
        let mut serving = self.serving.lock().unwrap_or_else(PoisonError::into_inner);
        let candidates = match &*serving {
            Some(known) if is(&known.view, &view) && is(&known.desired, &desired) => {
                Arc::clone(&known.candidates)
            }
            _ => {
                let found = selector.candidates(target, &self.link.options, &[])?;
                let candidates: Arc<[RouteCandidate]> = found.into();
                *serving = Some(Serving {
                    view: Arc::downgrade(&view),
                    desired: Arc::downgrade(&desired),
                    candidates: Arc::clone(&candidates),
                });
                candidates
            }
        };
        drop(serving);
        selector.or_wake(router.pick(&candidates), target, &self.link.options)
    }
}

impl Remote for Elsewhere {
    fn call<'a>(
        &'a self,
        context: CallContext,
        source: &'a ComponentId,
        contract: &'a ContractId,
        function: &'a str,
        arguments: Vec<u8>,
    ) -> BoxFuture<'a, Result<Vec<u8>, CallError>> {
        Box::pin(async move {
            let router = upgrade(&self.router)?;
            let egress_call =
                EgressCall { source, contract, function, asked: AccessRequest::Function };
            let bytes = arguments.len() as u64;
            router.authorizer.authorize_egress(
                &egress_call,
                &self.link.to,
                [(&self.written, &self.link)],
                bytes,
            )?;
            let (options, arguments) = (&self.link.options, Bytes::from(arguments));
            let header = header_along(&context, Arc::clone(&self.route));
            let call = RetryableCall::new(header.clone(), arguments.clone(), None);
            let (to, outcome) = if self.repeats {
                // Boxed to keep every call's future small.
                (None, Box::pin(router.send_again(options, header, arguments)).await)
            } else {
                match self.choose(&router) {
                    Ok(to) => (Some(to), router.peers.send_to(to, header, arguments, None).await),
                    Err(error) => (None, Err(error)),
                }
            };
            let reply = router.or_retry(options, call, to, outcome).await?;
            // The callee has met an outage. Earlier versions ignore this body.
            if let Some(outage) = reply.body.filter(|_| context.outage.is_some())
                && let Ok(outage) = Box::pin(outage.collect(CallError::MAX_MESSAGE)).await
            {
                context.note_outage(String::from_utf8_lossy(&outage));
            }
            Ok(reply.payload.into())
        })
    }
}
