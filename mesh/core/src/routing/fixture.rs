//! Nodes and desired states for the tests of routing and retries.

use proptest::prelude::*;
use wattle_contracts::id::{ComponentId, Labels, NodeId};
use wattle_contracts::key::SigningKey;
use wattle_contracts::record::{
    App, ComponentSpec, Declaration, Hlc, LinkOptions, ProviderSpec, Record, RecordBody, RecordKey,
};

use super::{KnownNode, MeshView, RouteCandidate};
use crate::desired_state::DesiredState;
use crate::membership::NodeStatus;

/// A node as it might be known.
#[derive(Debug, Clone)]
pub(crate) struct NodeFixture {
    pub(crate) id: NodeId,
    pub(crate) is_reachable: bool,
    pub(crate) is_alive: bool,
    pub(crate) labels: Labels,
    pub(crate) serves: Option<Declaration>,
    pub(crate) fails: Option<Declaration>,
}

impl NodeFixture {
    /// A reachable node that runs nothing.
    pub(crate) fn idle(number: u8) -> Self {
        let (id, labels) = (node(number), Labels::new());
        Self { id, is_reachable: true, is_alive: true, labels, serves: None, fails: None }
    }

    /// A reachable node that serves the target.
    pub(crate) fn serving(number: u8) -> Self {
        Self { serves: Some(CURRENT), ..Self::idle(number) }
    }

    pub(crate) fn unreachable(self) -> Self {
        Self { is_reachable: false, is_alive: false, ..self }
    }
}

impl MeshView for Vec<NodeFixture> {
    fn known_nodes(&self) -> impl Iterator<Item = impl KnownNode> {
        self.iter()
    }

    fn known_node(&self, id: NodeId) -> Option<impl KnownNode> {
        self.iter().find(|known| known.id == id)
    }
}

impl KnownNode for &NodeFixture {
    fn id(&self) -> NodeId {
        self.id
    }

    fn is_reachable(&self) -> bool {
        self.is_reachable
    }

    fn status(&self) -> NodeStatus {
        if self.is_alive { NodeStatus::Alive } else { NodeStatus::Unreachable }
    }

    fn labels(&self) -> &Labels {
        &self.labels
    }

    fn serves(&self, _: &ComponentId) -> Option<&Declaration> {
        self.serves.as_ref()
    }

    fn fails(&self, _: &ComponentId) -> Option<&Declaration> {
        self.fails.as_ref()
    }

    fn candidate(&self, _: &ComponentId) -> RouteCandidate {
        RouteCandidate { node: self.id, rtt: None, detour: false, in_other_cell: false, busy: 0 }
    }
}

pub(crate) const CURRENT: Declaration = declaration(1);

const fn declaration(config: u64) -> Declaration {
    Declaration { app: Hlc { millis: 0, counter: 0 }, config }
}

pub(crate) fn node(number: u8) -> NodeId {
    NodeId::from_bytes([number; 32])
}

pub(crate) fn labels() -> impl Strategy<Value = Labels> {
    proptest::collection::btree_map("[ab]", "[xy]", 0..3)
}

pub(crate) fn options() -> impl Strategy<Value = LinkOptions> {
    let wanted = (labels(), labels());
    wanted.prop_map(|(require, prefer)| LinkOptions { require, prefer, ..LinkOptions::default() })
}

/// Most nodes can be called, so that several are often left to choose among.
pub(crate) fn nodes() -> impl Strategy<Value = Vec<NodeFixture>> {
    let often = || prop::bool::weighted(0.8);
    let serves = prop::option::weighted(0.8, (0..2u64).prop_map(declaration));
    let known = (often(), often(), labels(), serves);
    proptest::collection::vec(known, 0..8).prop_map(|nodes| {
        let known = |(number, (is_reachable, is_alive, labels, serves))| NodeFixture {
            id: node(number),
            is_reachable,
            is_alive,
            labels,
            serves,
            fails: None,
        };
        (0..).zip(nodes).map(known).collect()
    })
}

/// The component or provider that is called.
pub(crate) fn target() -> ComponentId {
    "shop/pricing".parse().unwrap()
}

/// A desired state in which the target is this component.
pub(crate) fn declared(spec: ComponentSpec) -> DesiredState {
    desired(App { components: [(target().name, spec)].into(), ..App::new(target().app) })
}

/// A desired state in which the target is this provider.
pub(crate) fn provided(spec: ProviderSpec) -> DesiredState {
    desired(App { providers: [(target().name, spec)].into(), ..App::new(target().app) })
}

/// A desired state with this app.
pub(crate) fn desired(app: App) -> DesiredState {
    let (signer, key) = (SigningKey::from_seed([1; 32]).unwrap(), RecordKey::App(app.name.clone()));
    let record = Record::sign(&signer, key, CURRENT.app, RecordBody::of_app(app));
    DesiredState::new([&record.unwrap()])
}
