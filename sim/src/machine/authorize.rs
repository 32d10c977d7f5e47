//! Drives [`wattle_mesh_core::authorization`] for the calls and messages of simulated components.

use std::sync::Arc;

use wattle_contracts::call::{CallRoute, Encoding, ErrorKind, Source};
use wattle_contracts::id::{ComponentId, ContractId, NodeId, Subject};
use wattle_contracts::record::{AccessRequest, Denial};
use wattle_mesh_core::authorization::egress::{EgressCall, MessageSink};
use wattle_mesh_core::authorization::ingress::{self, OperatorAccess};
use wattle_mesh_core::authorization::{Granted, authorize};
use wattle_mesh_core::grants::Meters;
use wattle_mesh_core::links::{Import, ImportTarget};
use wattle_mesh_core::outbox::{MessageOrigin, PublishedFrom};
use wattle_mesh_core::placement::Candidate;
use wattle_mesh_core::routing::MeshView as _;
use wattle_mesh_core::time::Time;

use super::{Calling, Cx, Machine};
use crate::mutant::Mutant;
use crate::wasm::http::{destination, unpack_request};
use crate::wasm::{Input, StoreCall};

/// The payload of a component's call, decoded as far as a grant needs it.
pub(super) enum Request {
    /// The arguments of a function.
    Function,
    /// An operation on a store.
    Store(Arc<StoreCall>),
    /// An outgoing HTTP request.
    Http(Box<http::Request<Vec<u8>>>),
    /// A stub call of a capability. It names no key, host or subject, so any link grants it.
    MadeUp,
}

impl Request {
    pub(super) fn read(contract: &ContractId, input: &Input) -> Result<Self, ErrorKind> {
        let is_capability = matches!(
            (contract.namespace(), contract.package()),
            ("wasi", _) | ("wattle", "sql" | "messaging")
        );
        match input {
            Input::Store(call) => Ok(Self::Store(Arc::clone(call))),
            Input::Http(bytes) => {
                let request = unpack_request(bytes).map_err(|error| error.kind)?;
                Ok(Self::Http(Box::new(request)))
            }
            Input::Nothing | Input::Text(_) if is_capability => Ok(Self::MadeUp),
            _ => Ok(Self::Function),
        }
    }

    /// The call that a link has to grant, and its size. `bytes` is the size of the whole payload.
    fn access<'a>(
        &'a self,
        source: &'a ComponentId,
        contract: &'a ContractId,
        function: &'a str,
        bytes: usize,
    ) -> Option<(EgressCall<'a>, u64)> {
        let (contract, function, asked, bytes) = match self {
            Self::Function => (contract, function, AccessRequest::Function, bytes as u64),
            Self::Store(call) => call.request.access()?,
            Self::Http(request) => {
                let (host, port, usual) = destination(request.uri());
                let method = request.method().as_str();
                let asked = AccessRequest::Http { method, host, port, usual };
                (contract, function, asked, request.body().len() as u64)
            }
            Self::MadeUp => return None,
        };
        Some((EgressCall { source, contract, function, asked }, bytes))
    }
}

/// An operator's call through another node. A simulated mesh has no operators' keys.
const OPERATOR: OperatorAccess = OperatorAccess {
    is_local: false,
    accepts_remote: true,
    has_operators: false,
    is_question: false,
};

impl Machine {
    /// The links of `import` among which a call of `from` may choose.
    pub(super) fn fitting_links<'t>(
        &self,
        from: &ComponentId,
        import: &'t Import,
        request: &Request,
        calling: &Calling,
    ) -> Result<Vec<&'t ImportTarget>, ErrorKind> {
        if let Request::Store(call) = request {
            return Ok(vec![call.link(import)?]);
        }
        match request.access(from, &calling.contract, &calling.function, calling.bytes) {
            Some((call, _)) if self.checks_egress() => {
                call.fitting_links(import).map_err(|_| ErrorKind::NotAllowed)
            }
            _ => Ok(import.targets().iter().collect()),
        }
    }

    /// Authorizes a call that leaves `from` with a payload of `bytes`.
    pub(super) fn authorize_egress(
        &mut self,
        from: &ComponentId,
        route: &CallRoute,
        request: &Request,
        bytes: usize,
        now: Time,
    ) -> Result<(), ErrorKind> {
        let access = request.access(from, &route.contract, &route.function, bytes);
        let Some((call, bytes)) = access.filter(|_| self.checks_egress()) else {
            return Ok(());
        };
        let links = self.desired.links_between(from, call.contract, &route.target, now);
        spend(&mut self.meters, now, None, &call, links, bytes)
    }

    fn checks_egress(&self) -> bool {
        !self.is_broken(Mutant::IgnoreGrants) && !self.is_broken(Mutant::IgnoreEgressGrants)
    }

    /// Checks the route of a call from the node `origin`, and that the node may call for its source.
    pub(super) fn admit(
        &mut self,
        origin: NodeId,
        route: &CallRoute,
        now: Time,
    ) -> Result<(), Denial> {
        let (desired, node) = (&self.desired, &self.node);
        match &route.source {
            _ if route.contract == wattle_mesh_core::migrations::contract() => Ok(()),
            Source::Component(caller) => {
                if !self.is_broken(Mutant::IgnoreGrants) {
                    let is_provided = route.encoding == Encoding::Message;
                    ingress::granted_links(desired, caller, route, is_provided, now)?;
                }
                let said = node.runs(origin).and_then(|runs| runs.components.get(caller));
                let member = node.status(origin).map(|_| (node.labels(origin), said));
                let homes = || {
                    let alive = node.everybody().filter(|id| !node.is_silent(*id));
                    alive.map(|id| Candidate { node: id, labels: node.labels(id) }).collect()
                };
                let runs = ingress::runs_caller(desired, caller, origin, member, homes)?;
                self.serving.callers.check(now, origin, caller, runs)?;
                ingress::check_site(desired, &route.target, node.labels(origin))?;
                ingress::check_side(desired, &route.target, origin)
            }
            Source::Gateway => {
                ingress::check_gateway(desired, route, node.labels(origin))?;
                let about = node.statements(origin).map(|said| &said.about.about);
                let is_remote = node.remote_member(origin).is_some() || !node.is_near(origin);
                ingress::check_gateway_node(origin, about, is_remote)?;
                ingress::check_site(desired, &route.target, node.labels(origin))?;
                ingress::check_side(desired, &route.target, origin)
            }
            _ => OPERATOR.check(desired, route),
        }
    }

    /// Counts an admitted call of `bytes` from the node `origin` against the link that grants it.
    pub(super) fn authorize_ingress(
        &mut self,
        route: &CallRoute,
        input: &Input,
        (origin, bytes): (NodeId, usize),
        now: Time,
    ) -> Result<(), ErrorKind> {
        let Source::Component(caller) = &route.source else { return Ok(()) };
        if self.is_broken(Mutant::IgnoreGrants) {
            return Ok(());
        }
        let request = Request::read(&route.contract, input)?;
        let access = request.access(caller, &route.contract, &route.function, bytes);
        let Some((call, bytes)) = access else { return Ok(()) };
        let links = self.desired.links_between(caller, call.contract, &route.target, now);
        spend(&mut self.meters, now, Some(origin), &call, links, bytes)
    }

    /// The source of a message of `bytes` about `subject`, if `from` may publish it.
    pub(super) fn authorize_publish(
        &mut self,
        from: &ComponentId,
        subject: &Subject,
        function: &str,
        bytes: usize,
        cx: &mut Cx<'_>,
    ) -> Option<PublishedFrom> {
        let contract = ContractId::fixed("wattle", "messaging", "producer");
        let import = self.desired.import(from, &contract).ok()?;
        let asked = AccessRequest::Publish(subject);
        let call = EgressCall { source: from, contract: &contract, function, asked };
        let target = call.publish_target(&self.desired, import, subject);
        let (provider, sink, links) = target.ok()?;
        spend(&mut self.meters, cx.now, None, &call, links, bytes as u64).ok()?;
        let origin = match sink {
            MessageSink::Mesh => MessageOrigin::Mesh,
            MessageSink::Broker => MessageOrigin::Component(provider.clone()),
            MessageSink::Component => {
                cx.lacks(
                    from,
                    format!(
                        "it publishes through the component {provider}, which is not simulated"
                    ),
                );
                return None;
            }
        };
        PublishedFrom::of(&self.desired, origin, from, provider).ok()
    }
}

/// Counts `call` against the first of `links` that grants it. `origin` is the node that it came from, `None` where it leaves.
pub(crate) fn spend<'t>(
    meters: &mut Meters,
    now: Time,
    origin: Option<NodeId>,
    call: &EgressCall<'_>,
    links: impl Iterator<Item = Granted<'t>>,
    bytes: u64,
) -> Result<(), ErrorKind> {
    let granted =
        authorize(call.source, links, call.function, &call.asked, bytes, |link, grant| {
            meters.take(now, link, origin, grant, bytes)
        });
    granted.map(drop).map_err(|_| ErrorKind::NotAllowed)
}
