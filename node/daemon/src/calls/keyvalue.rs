//! `wasi:keyvalue` for components: opens a bucket, and routes each operation to the node that serves its store.

mod component;
mod serving;
mod traced;

use std::future::ready;
use std::sync::{Arc, OnceLock, Weak};

use futures::future::BoxFuture;
use wattle_contracts::call::{CallError, Encoding, ErrorKind};
use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::provider::{KeyValueOperation as Op, KeyValueReply, KeyValueRequest};
use wattle_contracts::record::{AccessRequest, ProviderSpec};
use wattle_mesh_core::authorization::egress::EgressCall;
use wattle_mesh_core::desired_state::Target;
use wattle_mesh_core::links::Target as Link;
use wattle_mesh_core::mux::MAX_PAYLOAD;
use wattle_mesh_core::routing::{RemoteNode, ServingNode};
use wattle_node_providers::keyvalue::{CONTRACT, StoreBackend, StoreOutcome, granted};
use wattle_runtime::{CallContext, KeyValue, KeyValueError};

use self::component::ComponentStore;
pub(super) use self::traced::traced;
use super::node::Node;
use super::provider_calls::encode;

/// Opens the store that `source` is linked to for `bucket`.
pub(super) fn open(
    weak: &Weak<Node>,
    source: &ComponentId,
    bucket: &str,
) -> Result<Arc<dyn KeyValue>, CallError> {
    let node = Node::of(weak)?;
    let desired = node.desired();
    let contract = CONTRACT.clone();
    let import = node.import(&desired, source, &contract)?;
    // Of several stores, the bucket's name says which: a store that is another one with each
    // call would be none.
    let Some(link) = import.named(bucket) else {
        return Err(CallError::new(ErrorKind::Internal, "an import without any link"));
    };
    let provider = link.to.clone();
    let not_linked = |message| CallError::new(ErrorKind::NotLinked, message);
    let asked = AccessRequest::Store { bucket, keys: Vec::new() };
    let egress_call = EgressCall { source, contract: &contract, function: "open", asked };
    let Target::Provider(spec) = desired.target(&provider)? else {
        node.authorize_egress(&egress_call, &provider, [(import.contract(), link)], 0)?;
        let (node, source) = (Weak::clone(weak), source.clone());
        return Ok(Arc::new(ComponentStore { node, source, target: provider }));
    };
    if StoreBackend::of(spec).has_home() {
        let no_home = || not_linked(format!("`{provider}` has no home yet"));
        node.check_home(link, spec.node.ok_or_else(no_home)?)?;
    }
    node.authorize_egress(&egress_call, &provider, [(import.contract(), link)], 0)?;
    let (node, source, spec) = (Weak::clone(weak), source.clone(), spec.clone());
    Ok(Arc::new(LinkedStore { node, source, provider, spec, switched_to: OnceLock::new() }))
}

/// A store as one component sees it.
struct LinkedStore {
    node: Weak<Node>,
    /// The component.
    source: ComponentId,
    /// The provider that the component is linked to.
    provider: ComponentId,
    /// As it was declared when the bucket was opened.
    spec: ProviderSpec,
    /// The provider that answers in its place, once that is known.
    switched_to: OnceLock<ComponentId>,
}

impl LinkedStore {
    async fn ask(
        &self,
        context: &CallContext,
        bucket: &str,
        operation: Op,
    ) -> Result<KeyValueReply, KeyValueError> {
        let node = Node::of(&self.node)?;
        let request = KeyValueRequest { bucket: bucket.into(), operation };
        // The store asks the same. What is too much is not recorded and sent first.
        request.check().map_err(|why| KeyValueError::Other(why.to_string()))?;
        // Asked again each time: a bucket may be open for longer than its link is there.
        let before = node.desired();
        let after;
        let (source, provider) = (&self.source, &self.provider);
        let linked = node.authorize_store_egress(&before, source, provider, &request)?;
        let (desired, provider, link) = match linked {
            Some(link) => (&before, provider, link),
            // A switched store's links lead to the provider that has its data. A bucket that was opened before goes on there.
            None => {
                let provider = self.switched_to(&node).await.unwrap_or(provider);
                after = node.desired();
                let linked = node.authorize_store_egress(&after, source, provider, &request)?;
                let unlinked = || node.deny_store_egress(source, provider, &request);
                (&after, provider, linked.ok_or_else(unlinked)?)
            }
        };
        // It may have moved since.
        let (spec, is_declared) = match desired.target(provider) {
            Ok(Target::Provider(spec)) => (spec, true),
            _ => (&self.spec, false),
        };
        let backend = StoreBackend::of(spec);
        let call = backend.call(spec, spec.node.or(self.spec.node)).ok_or_else(|| {
            CallError::new(ErrorKind::NotLinked, format!("`{provider}` has no home yet"))
        })?;
        let (to, request) = match node.serving_node(desired, link, call, is_declared) {
            ServingNode::Remote(to) => (to, request),
            ServingNode::Local => {
                match node.served_stores().handle(provider, backend, request).await? {
                    StoreOutcome::Reply(reply) => return Ok(granted(reply, &link.options.grant)),
                    // This call waits for the new home, as one from another node does.
                    StoreOutcome::Moved(request) => (RemoteNode::Home(node.id()), request),
                }
            }
        };
        // In a box, as are all ways to other nodes: each operation's future would have room for them.
        let reply = Box::pin(node.forward_to_store(to, link, context, &request)).await?;
        Ok(granted(reply, &link.options.grant))
    }

    /// The provider that this one was switched to, as its home reports it.
    async fn switched_to(&self, node: &Node) -> Option<&ComponentId> {
        if let Some(known) = self.switched_to.get() {
            return Some(known);
        }
        // In a box: hardly any call comes by here.
        let to = Box::pin(node.find_switched(self.spec.node?, &self.provider)).await?;
        Some(self.switched_to.get_or_init(|| to))
    }
}

impl KeyValue for LinkedStore {
    fn handle<'a>(
        &'a self,
        context: &'a CallContext,
        bucket: &'a str,
        operation: Op,
    ) -> BoxFuture<'a, Result<KeyValueReply, KeyValueError>> {
        match operation {
            // Buckets are made by their first key, so there is nothing to ask the home for.
            Op::Open => Box::pin(ready(Ok(KeyValueReply::Done))),
            operation => Box::pin(self.ask(context, bucket, operation)),
        }
    }
}

impl Node {
    /// Forwards `request` to the store that `link` leads to.
    async fn forward_to_store(
        &self,
        to: RemoteNode,
        link: &Link,
        context: &CallContext,
        request: &KeyValueRequest,
    ) -> Result<KeyValueReply, CallError> {
        let payload = encode(&link.to, request)?;
        let header = self.header(context, &link.to, &CONTRACT, "handle", Encoding::Message);
        let (size, most) = (payload.len(), MAX_PAYLOAD);
        // Only a home can run version 0.1, which can't read the declaration of any other store.
        if let RemoteNode::Home(home) = to
            && size > most
            && !self.streams_values(home)
        {
            let message = format!(
                "{size} bytes are too much for the store on {}, which runs version 0.1: it takes {most} at once",
                home.short()
            );
            return Err(CallError::new(ErrorKind::Overloaded, message));
        }
        self.forward_request(to, link, header, payload).await
    }

    /// Whether `node` takes the values of a store as a body, where they are too long for one frame. Version 0.1 does
    /// not.
    fn streams_values(&self, node: NodeId) -> bool {
        self.reads_more(node)
    }
}
