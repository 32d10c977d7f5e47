//! Authorization of incoming calls. This node relies on its own records, not on the caller's claims.
//!
//! All calls of one route are alike, and a stream names the route once ([`wattle_contracts::wire::FrameEncoder`]). So
//! decisions are cached per route until the records change, and at most for [`DECISION_LIFETIME`] as far as they
//! depend on placement.

use std::collections::HashMap;
use std::sync::{Arc, PoisonError, Weak};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};
use wattle_contracts::call::{CallError, CallHeader, CallRoute, ErrorKind, Source};
use wattle_contracts::id::{ComponentId, ContractId, Labels, NodeId};
use wattle_contracts::provider::KeyValueRequest;
use wattle_contracts::record::{AccessRequest, Denial, Rule};
use wattle_mesh_core::authorization::Granted;
use wattle_mesh_core::authorization::ingress::{self, OperatorAccess, RecentCallers};
use wattle_mesh_core::desired_state::DesiredState;
use wattle_mesh_core::links::ImportTarget;
use wattle_node_base::rpc::Protocol;
use wattle_node_base::state::homes;

use super::{CallAuthorizer, End};
use crate::calls::import_route::is;
use crate::calls::provider_calls::Provided;
use crate::peers::not_running;

/// Lifetime of a cached decision, after which placement is checked again.
const DECISION_LIFETIME: Duration = Duration::from_secs(1);

/// Maximum number of cached decisions.
const MAX_REMEMBERED: usize = 4096;

/// An authorized call.
#[derive(Clone)]
pub(crate) struct AuthorizedCall {
    pub(crate) desired: Arc<DesiredState>,
    /// The node that it comes from.
    pub(crate) origin: NodeId,
    /// The links that grant it, where it is a component's.
    links: Arc<[(ContractId, ImportTarget)]>,
}

/// The cache of authorization decisions.
#[derive(Default)]
pub(super) struct DecisionCache {
    /// Keyed by the node and the route's address in memory.
    routes: HashMap<(NodeId, usize), Decision>,
    callers: RecentCallers,
}

struct Decision {
    /// Keeps another route from reusing the address.
    route: Weak<CallRoute>,
    desired: Weak<DesiredState>,
    until: Instant,
    links: Arc<[(ContractId, ImportTarget)]>,
}

impl CallAuthorizer {
    /// Authorizes a call received from `from`, or names the rule that refuses it. The caller's node may have learned
    /// of a link, or started a component, just before this node hears of it, so missing facts are [waited
    /// for](ingress::propagation_wait).
    pub(crate) async fn admit(
        &self,
        from: NodeId,
        header: &mut CallHeader,
    ) -> Result<AuthorizedCall, CallError> {
        let origin = header.origin(from);
        match self.known(origin, &header.route) {
            Some(authorized) => Ok(authorized),
            // Boxed to keep every call's future small.
            None => Box::pin(self.admit_anew(origin, header)).await,
        }
    }

    async fn admit_anew(
        &self,
        origin: NodeId,
        header: &mut CallHeader,
    ) -> Result<AuthorizedCall, CallError> {
        let route = Arc::clone(&header.route);
        let mut outcome = self.decide(origin, &route);
        let (Err(denial), Some(mesh)) = (&outcome, self.state.mesh()) else {
            return outcome.map_err(|denial| self.not_admitted(origin, &route, &denial));
        };
        let Some(wait) = ingress::propagation_wait(denial, self.state.now(), header.time_left)
        else {
            return Err(self.not_admitted(origin, &route, denial));
        };
        let asked = Instant::now();
        let until = asked + mesh.timeout(origin, wait).min(header.time_left);
        let (mut records, mut view) = (mesh.watch_records(), mesh.watch_view());
        loop {
            self.refresher.refresh_desired_state(mesh);
            outcome = self.decide(origin, &route);
            let news = async {
                tokio::select! {
                    news = changed(&mut records) => news,
                    news = changed(&mut view) => news,
                }
            };
            let may_change = outcome.as_ref().is_err_and(|denial| denial.rule != Rule::Site);
            if !may_change || !matches!(timeout_at(until, news).await, Ok(true)) {
                break;
            }
        }
        header.time_left = header.time_left.saturating_sub(asked.elapsed());
        outcome.map_err(|denial| self.not_admitted(origin, &route, &denial))
    }

    /// Counts and logs a call that is not admitted, and returns its error. A caller from another site retries at its own.
    fn not_admitted(&self, origin: NodeId, route: &CallRoute, denial: &Denial) -> CallError {
        let error = self.denied_route(End::In, route, denial);
        if denial.rule != Rule::Site {
            return error;
        }

        if self.state.published().hardening().is_some() {
            self.note_denied(&route.source, Some(origin), &route.target.to_string(), &error);
        }
        CallError::new(ErrorKind::Unreachable, not_running(&route.target, self.state.id()))
    }

    /// The cached decision for this route and node, if it is still valid.
    fn known(&self, origin: NodeId, route: &Arc<CallRoute>) -> Option<AuthorizedCall> {
        let desired = self.state.desired();
        let decisions = self.decisions.lock().unwrap_or_else(PoisonError::into_inner);
        let decision = decisions.routes.get(&(origin, Arc::as_ptr(route) as usize))?;
        let holds = is(&decision.route, route)
            && is(&decision.desired, &desired)
            && Instant::now() < decision.until;
        let links = holds.then(|| Arc::clone(&decision.links))?;
        drop(decisions);
        Some(AuthorizedCall { desired, origin, links })
    }

    fn decide(&self, origin: NodeId, route: &Arc<CallRoute>) -> Result<AuthorizedCall, Denial> {
        let desired = self.state.desired();
        let (view, unknown) = (self.state.view().unwrap_or_default(), Labels::new());
        let labels = match view.node(origin) {
            _ if origin == self.state.id() => desired.labels(),
            node => node.map_or(&unknown, |node| &node.about.labels),
        };
        let links: Arc<[(ContractId, ImportTarget)]> = match &route.source {
            Source::Component(caller) if ingress::is_websocket_command(route) => {
                self.check_caller_identity(&desired, origin, caller)?;
                ingress::check_websocket_site(&desired, caller, labels)?;
                Arc::default()
            }
            Source::Component(caller) => {
                let links_of = |route: &CallRoute| {
                    let is_provided = Provided::by(route).is_some();
                    ingress::granted_links(&desired, caller, route, is_provided, self.state.now())
                };
                let granted = links_of(route);
                let switched = granted.is_err().then(|| self.switched_route(route)).flatten();
                let links = match &switched {
                    Some(route) => links_of(route)?,
                    None => granted?,
                };
                self.check_caller_identity(&desired, origin, caller)?;
                ingress::check_site(&desired, &route.target, labels)?;
                ingress::check_side(&desired, &route.target, origin)?;
                links.into_iter().map(|(contract, link)| (contract.clone(), link.clone())).collect()
            }
            Source::Gateway => {
                ingress::check_gateway(&desired, route, labels)?;
                self.check_gateway(origin)?;
                ingress::check_site(&desired, &route.target, labels)?;
                ingress::check_side(&desired, &route.target, origin)?;
                Arc::default()
            }
            Source::Operator => {
                let access = OperatorAccess {
                    is_local: origin == self.state.id(),
                    accepts_remote: self.remote_operators,
                    has_operators: self.state.has_operators(),
                    is_question: Protocol::of(route) == Some(Protocol::Questions),
                };
                access.check(&desired, route)?;
                Arc::default()
            }
            // The messenger delivers messages; this source may call nothing else.
            Source::Messages => {
                return Err(Denial::new(Rule::Contract, "a message delivery can't make this call"));
            }
            // Re-seal requests are handled before links are looked up.
            Source::Secrets => {
                return Err(Denial::new(Rule::Contract, "a re-seal request can't make this call"));
            }
        };
        let decision = Decision {
            route: Arc::downgrade(route),
            desired: Arc::downgrade(&desired),
            until: Instant::now() + DECISION_LIFETIME,
            links: Arc::clone(&links),
        };
        let mut decisions = self.decisions.lock().unwrap_or_else(PoisonError::into_inner);
        if decisions.routes.len() >= MAX_REMEMBERED {
            let now = Instant::now();
            decisions.routes.retain(|_, known| known.until > now && known.route.strong_count() > 0);
            if decisions.routes.len() >= MAX_REMEMBERED {
                // Too many routes within a second: drop the cache and decide each again.
                decisions.routes.clear();
            }
        }
        decisions.routes.insert((origin, Arc::as_ptr(route) as usize), decision);
        drop(decisions);
        Ok(AuthorizedCall { desired, origin, links })
    }

    /// The same route to the provider that has the data of its target, a store of this node that was switched. The links of
    /// such a store lead there, and a caller may not have heard of that yet.
    fn switched_route(&self, route: &CallRoute) -> Option<CallRoute> {
        let target = self.providers.served_stores().switched_to(&route.target)?;
        Some(CallRoute { target, ..route.clone() })
    }

    /// Checks that `origin` may call for the component `caller`.
    fn check_caller_identity(
        &self,
        desired: &DesiredState,
        origin: NodeId,
        caller: &ComponentId,
    ) -> Result<(), Denial> {
        if origin == self.state.id() {
            return Ok(());
        }
        let view =
            self.state.view().map_err(|error| Denial::new(Rule::CallerIdentity, error.message))?;
        let node = view.node(origin);
        let member = node.map(|node| (&node.about.labels, node.runs.components.get(caller)));
        let runs = ingress::runs_caller(desired, caller, origin, member, || homes(&view))?;
        let mut decisions = self.decisions.lock().unwrap_or_else(PoisonError::into_inner);
        decisions.callers.check(self.state.now(), origin, caller, runs)
    }

    /// Checks that `origin` is a gateway. For nodes of other cells, that is unknown.
    fn check_gateway(&self, origin: NodeId) -> Result<(), Denial> {
        let view = self.state.view().map_err(|error| Denial::new(Rule::Route, error.message))?;
        if origin == self.state.id() {
            return Ok(());
        }
        let node = view.node(origin);
        let own = view.node(self.state.id()).map(|own| &own.cell);
        let is_remote = node.is_some_and(|node| node.from_summary || Some(&node.cell) != own);
        ingress::check_gateway_node(origin, node.map(|node| &node.about), is_remote)
    }

    /// Whether operators may call this node's components other than through its own socket.
    pub(in crate::calls) fn takes_remote_operators(&self) -> bool {
        self.remote_operators
    }

    /// Counts an incoming component call and the size of its arguments.
    pub(crate) fn authorize_ingress(
        &self,
        authorized: &AuthorizedCall,
        route: &CallRoute,
        bytes: usize,
    ) -> Result<(), CallError> {
        let Source::Component(caller) = &route.source else { return Ok(()) };
        let links = authorized.links.iter().map(|(contract, link)| (contract, link));
        let (asked, bytes) = (AccessRequest::Function, bytes as u64);
        self.spend(Some(authorized.origin), caller, links, &route.function, &asked, bytes)
            .map(drop)
            .map_err(|denial| self.denied_route(End::In, route, &denial))
    }

    /// Counts an incoming store operation, and returns the link that grants it.
    pub(in crate::calls) fn authorize_store_ingress<'t>(
        &self,
        authorized: &'t AuthorizedCall,
        route: &CallRoute,
        request: &KeyValueRequest,
    ) -> Result<&'t ImportTarget, CallError> {
        let caller = component(&route.source)?;
        if request.operation.is_write() {
            self.authorize_write_ingress(authorized, route)?;
        }

        let (contract, function, asked, bytes) = request.access();
        let desired = &authorized.desired;
        let mut links =
            desired.links_between(caller, contract, &route.target, self.state.now()).peekable();
        if links.peek().is_none()
            && let Some(switched) = self.providers.served_stores().switched_to(&route.target)
        {
            links = desired.links_between(caller, contract, &switched, self.state.now()).peekable();
        }
        self.spend(Some(authorized.origin), caller, links, function, &asked, bytes).map_err(
            |denial| {
                let what = (function, contract, &route.target);
                self.denied(End::In, &route.source, what, &denial)
            },
        )
    }

    /// Refuses an incoming write that the store's `writers` don't allow.
    pub(in crate::calls) fn authorize_write_ingress(
        &self,
        authorized: &AuthorizedCall,
        route: &CallRoute,
    ) -> Result<(), CallError> {
        let checked =
            self.state.check_write(&authorized.desired, &route.target, Some(authorized.origin));
        checked.map_err(|denial| self.denied_route(End::In, route, &denial))
    }

    /// Refuses an incoming call for something that its provider does not serve.
    pub(in crate::calls) fn deny_unserved(&self, route: &CallRoute, denial: &Denial) -> CallError {
        self.denied_route(End::In, route, denial)
    }

    /// Counts an incoming request for outgoing HTTP, and returns the link that grants it.
    pub(in crate::calls) fn authorize_request_ingress<'t>(
        &self,
        authorized: &'t AuthorizedCall,
        route: &CallRoute,
        asked: &AccessRequest<'_>,
        bytes: u64,
    ) -> Result<&'t ImportTarget, CallError> {
        let caller = component(&route.source)?;
        let links: Vec<Granted<'t>> =
            authorized.links.iter().map(|(contract, link)| (contract, link)).collect();
        self.spend(Some(authorized.origin), caller, links, &route.function, asked, bytes)
            .map_err(|denial| self.denied_route(End::In, route, &denial))
    }
}

/// Providers are for components only.
pub(in crate::calls) fn component(source: &Source) -> Result<&ComponentId, CallError> {
    match source {
        Source::Component(caller) => Ok(caller),
        other => {
            let message = format!("{other} may not call a provider (rule: contract)");
            Err(CallError::new(ErrorKind::NotAllowed, message))
        }
    }
}

/// Waits for a change. Returns false if the sender is gone.
async fn changed<T>(news: &mut watch::Receiver<T>) -> bool {
    news.changed().await.is_ok()
}
