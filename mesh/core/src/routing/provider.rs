//! Chooses the node that serves a call of a provider, whatever its contract.
//!
//! 1. A call that is pinned to a node, as those of an open transaction are, goes to that node.
//! 2. A provider with a home is served there, and nowhere else. The call of a store that has none yet waits for it.
//! 3. Any other is served by the local node if that has the provider's labels and may answer;
//!    otherwise by any node that reaches it, which the [`Router`](super::Router) picks.

use wattle_contracts::id::{LabelSelector, NodeId};
use wattle_contracts::record::ProviderSpec;

/// The facts about the deciding node. Each is queried only if the decision needs it, since some take a lock.
pub trait LocalNode {
    /// The id of this node.
    fn id(&self) -> NodeId;

    /// The id that `node` has now, after any rotations of its key.
    fn current_id(&self, node: NodeId) -> NodeId;

    /// Whether this node has all of `labels`.
    fn carries(&self, labels: &LabelSelector) -> bool;

    /// Whether the call's link allows this node to answer, and the target is available on it.
    fn may_answer(&self) -> bool;
}

/// The constraints on the node that serves a call. The default has none, and is that of a component
/// that acts as a provider.
#[derive(Debug, Clone, Copy, Default)]
pub struct ProviderCall<'a> {
    /// The node that holds the call's session.
    pub pinned: Option<NodeId>,
    /// The node that holds the provider's data.
    pub home: Option<NodeId>,
    /// Whether the provider is a store that only a home may serve.
    pub needs_home: bool,
    /// The labels of the nodes that reach the provider.
    pub on: Option<&'a LabelSelector>,
}

/// The node that serves a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ServingNode {
    /// The deciding node.
    Local,
    /// Another node.
    Remote(RemoteNode),
}

/// The destination of a forwarded call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RemoteNode {
    /// The node of the call's session. The call is not retried, since the session ends with that node.
    Pinned(NodeId),
    /// The provider's home. The call is retried while the home restarts or moves.
    Home(NodeId),
    /// Any node that reaches the provider and that the link allows.
    Any,
}

impl<'a> ProviderCall<'a> {
    /// A call of the provider that `spec` declares.
    pub fn to(spec: &'a ProviderSpec) -> Self {
        Self {
            pinned: None,
            home: spec.node,
            needs_home: spec.kind.is_stateful(),
            on: Some(&spec.on),
        }
    }

    /// Chooses the node that serves this call.
    pub fn serving_node(self, local: &impl LocalNode) -> ServingNode {
        let only_on = |node, remote: fn(NodeId) -> RemoteNode| {
            let node = local.current_id(node);
            if node == local.id() { ServingNode::Local } else { ServingNode::Remote(remote(node)) }
        };
        if let Some(node) = self.pinned {
            only_on(node, RemoteNode::Pinned)
        } else if let Some(home) = self.home {
            only_on(home, RemoteNode::Home)
        } else if !self.needs_home
            && self.on.is_none_or(|on| local.carries(on))
            && local.may_answer()
        {
            ServingNode::Local
        } else {
            ServingNode::Remote(RemoteNode::Any)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::RemoteNode::{Any, Home, Pinned};
    use super::ServingNode::{Local, Remote};
    use super::*;

    fn node(number: u8) -> NodeId {
        NodeId::from_bytes([number; 32])
    }

    /// Node 1, without labels. The nodes 11 and 12 have rotated their keys, and are now 1 and 2.
    struct First {
        may_answer: bool,
    }

    impl LocalNode for First {
        fn id(&self) -> NodeId {
            node(1)
        }

        fn current_id(&self, id: NodeId) -> NodeId {
            (1..=2).find(|number| node(number + 10) == id).map_or(id, node)
        }

        fn carries(&self, labels: &LabelSelector) -> bool {
            labels.is_empty()
        }

        fn may_answer(&self) -> bool {
            self.may_answer
        }
    }

    #[test]
    fn a_session_overrides_the_home_and_the_home_overrides_the_link() {
        for may_answer in [false, true] {
            for (pinned, home, expected) in [
                (None, Some(1), Local),
                (None, Some(11), Local),
                (None, Some(12), Remote(Home(node(2)))),
                (Some(11), Some(2), Local),
                (Some(12), Some(1), Remote(Pinned(node(2)))),
                (Some(2), None, Remote(Pinned(node(2)))),
            ] {
                let call = ProviderCall {
                    pinned: pinned.map(node),
                    home: home.map(node),
                    ..Default::default()
                };
                assert_eq!(call.serving_node(&First { may_answer }), expected, "{call:?}");
            }
        }
    }

    #[test]
    fn a_provider_without_a_home_is_served_locally_if_labels_and_link_allow_it() {
        let (none, zone) =
            (LabelSelector::new(), LabelSelector::from([("zone".into(), "a".into())]));
        for (on, may_answer, expected) in [
            (None, true, Local),
            (None, false, Remote(Any)),
            (Some(&none), true, Local),
            (Some(&none), false, Remote(Any)),
            (Some(&zone), true, Remote(Any)),
        ] {
            let call = ProviderCall { on, ..ProviderCall::default() };
            assert_eq!(call.serving_node(&First { may_answer }), expected, "{call:?}");
        }
    }
}
