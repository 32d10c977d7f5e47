//! The link of a call, and whether the local node serves it.

use wattle_contracts::call::{CallRoute, Encoding, ErrorKind, Source};
use wattle_contracts::id::{ComponentId, ContractId, LabelSelector, NodeId};
use wattle_contracts::record::LinkOptions;
use wattle_mesh_core::desired_state::Target;
use wattle_mesh_core::node::MeshNode;
use wattle_mesh_core::routes::InternalRoute;
use wattle_mesh_core::routing::{self, LocalNode, NodeSelector, ProviderCall, ServingNode};

use super::Calling;
use crate::machine::authorize::Request;
use crate::machine::{Cx, Machine};
use crate::wasm::Input;

/// A simulated node as the caller along a link, which may let it answer. Its key is never rotated.
struct LinkedCaller<'a>(&'a Machine, bool);

impl LocalNode for LinkedCaller<'_> {
    fn id(&self) -> NodeId {
        self.0.me
    }

    fn current_id(&self, node: NodeId) -> NodeId {
        node
    }

    fn carries(&self, labels: &LabelSelector) -> bool {
        routing::carries(&self.0.labels, labels)
    }

    fn may_answer(&self) -> bool {
        self.1
    }
}

impl Machine {
    /// The routing decisions of this node.
    pub(in crate::machine) fn selector(&self) -> NodeSelector<'_, MeshNode<u64>> {
        NodeSelector { me: self.me, desired: &self.desired, view: &self.node }
    }

    /// The route of a call and the options of its link, if a link grants the call.
    pub(super) fn resolve(
        &mut self,
        calling: &Calling,
        cx: &mut Cx<'_>,
    ) -> Result<(CallRoute, LinkOptions), ErrorKind> {
        let route = |source, target, encoding| {
            let (contract, function) = (calling.contract.clone(), calling.function.clone());
            CallRoute { source, target, contract, function, encoding }
        };
        let Some(from) = &calling.from else {
            let to = calling.to.clone().ok_or(ErrorKind::NotLinked)?;
            self.desired.target(&to).map_err(|error| error.kind)?;
            let route = match calling.input {
                Input::Http(_) => route(Source::Gateway, to, Encoding::Message),
                // A request for migrations.
                Input::Store(_) => route(Source::Component(to.clone()), to, Encoding::Message),
                _ => route(Source::Operator, to, Encoding::Wave),
            };
            return Ok((route, LinkOptions::ONCE));
        };
        let request = Request::read(&calling.contract, &calling.input)?;
        if let Request::Http(http) = &request
            && let (host, path) = (http.uri().host().unwrap_or_default(), http.uri().path())
            && let Some(internal) = InternalRoute::find(&self.desired, from, host, path)
        {
            let (to, options) = match internal {
                InternalRoute::Linked((_, link)) => {
                    (link.to.clone(), LinkOptions::clone(&link.options))
                }
                InternalRoute::NotFound => return Err(ErrorKind::NotLinked),
                InternalRoute::Denied(..) => return Err(ErrorKind::NotAllowed),
            };
            let route = route(Source::Component(from.clone()), to, Encoding::Message);
            let route = CallRoute { contract: ContractId::http_handler(), ..route };
            self.authorize_egress(from, &route, &request, calling.bytes, cx.now)?;
            return Ok((route, options));
        }
        let import = self.desired.import(from, &calling.contract).map_err(|error| error.kind)?;
        let links = self.fitting_links(from, import, &request, calling)?;
        let draw = |shares: &[_]| routing::draw_link(shares, cx.rng);
        let link = self.selector().choose_link(&links, |id| self.runs(id), draw);
        let link = link.map_err(|error| error.kind)?;
        let target = self.desired.target(&link.to).map_err(|error| error.kind)?;
        if let (Target::Provider(spec), Request::Store(_)) = (&target, &request)
            && let Some(home) = spec.node.filter(|_| spec.replication.is_none())
        {
            self.selector().check_home(link, home).map_err(|error| error.kind)?;
        }
        let encoding = match (target, &request) {
            (Target::Component(_), Request::Function) => Encoding::Values,
            _ => Encoding::Message,
        };
        let (to, options) = (link.to.clone(), LinkOptions::clone(&link.options));
        let route = route(Source::Component(from.clone()), to, encoding);
        self.authorize_egress(from, &route, &request, calling.bytes, cx.now)?;
        Ok((route, options))
    }

    /// The node that serves a call of `target` along a link with `options`.
    pub(super) fn serving_node(&self, target: &ComponentId, options: &LinkOptions) -> ServingNode {
        let provider = self.desired.call_target(target).ok().and_then(|target| target.provider);
        let may_answer = (provider.is_some() || self.runs(target))
            && self.selector().may_answer(target, options, |id| self.runs(id));
        let call = provider.map(ProviderCall::to).unwrap_or_default();
        call.serving_node(&LinkedCaller(self, may_answer))
    }
}
