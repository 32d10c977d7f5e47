//! Chooses the link and the node for a call, and explains why there is none.

use wattle_contracts::call::{CallError, ErrorKind};
use wattle_contracts::id::{ComponentId, Labels, NodeId};
use wattle_contracts::record::{ComponentSpec, LinkOptions};

use super::{CallTarget, KnownNode, LabelsMissing, RouteCandidate, Share, carries};
use crate::desired_state::{DesiredState, Target};
use crate::links::ImportTarget;
use crate::placement::{self, Placement};
use crate::sites::NoInstance;

/// One node's knowledge of the mesh at one moment.
pub trait MeshView {
    /// All known nodes, including the local one.
    fn known_nodes(&self) -> impl Iterator<Item = impl KnownNode>;

    /// The node `id`, if it is known.
    fn known_node(&self, id: NodeId) -> Option<impl KnownNode>;

    /// Whether a node is across an air gap, and its cell is not [in port](crate::offline).
    fn is_out_of_port(&self, _: NodeId) -> bool {
        false
    }

    /// Whether a node that was called has stopped answering.
    fn is_silent(&self, id: NodeId) -> bool {
        self.known_node(id).is_none_or(|node| !node.is_alive())
    }
}

/// The routing decisions of one node at one moment.
///
/// Some methods take `runs`, which tells whether a component runs on the local node. The node's own
/// statement in the view may lag behind that.
#[derive(Debug)]
pub struct NodeSelector<'a, V> {
    /// The local node.
    pub me: NodeId,
    /// Its desired state.
    pub desired: &'a DesiredState,
    /// Its view of the mesh.
    pub view: &'a V,
}

impl<V: MeshView> NodeSelector<'_, V> {
    /// Chooses among the `links` that grant a call. `draw` is [`draw_link`](super::draw_link) with
    /// the driver's randomness.
    pub fn choose_link<'t>(
        &self,
        links: &[&'t ImportTarget],
        runs: impl Fn(&ComponentId) -> bool,
        draw: impl FnOnce(&[Share]) -> Option<usize>,
    ) -> Result<&'t ImportTarget, CallError> {
        if let [only] = links {
            return Ok(only);
        }
        let share = |link: &&ImportTarget| Share {
            weight: link.options.weight,
            callable: self.desired.call_target(&link.to).is_ok_and(|target| {
                self.with_own_labels(target, &runs, |own| {
                    target.is_callable(&link.options, own, self.others(target.id))
                })
            }),
        };
        let shares: Vec<Share> = links.iter().map(share).collect();
        let drawn = draw(&shares).and_then(|drawn| links.get(drawn).copied());
        drawn.ok_or_else(|| CallError::new(ErrorKind::Internal, "an import without any link"))
    }

    /// Whether a link with `options` lets the local node answer, given that it serves `target`.
    pub fn may_answer(
        &self,
        target: &ComponentId,
        options: &LinkOptions,
        runs: impl Fn(&ComponentId) -> bool,
    ) -> bool {
        if !options.chooses_nodes() {
            return true;
        }
        let Ok(target) = self.desired.call_target(target) else { return false };
        self.with_own_labels(target, runs, |own| {
            target.is_answered_here(options, own, self.others(target.id))
        })
    }

    /// Whether another node can be called for `target` along a link with `options`.
    pub fn is_callable_elsewhere(&self, target: &ComponentId, options: &LinkOptions) -> bool {
        let target = self.desired.call_target(target);
        target.is_ok_and(|target| target.is_callable(options, None, self.others(target.id)))
    }

    /// Fails if `home`, the only node that can serve the target of `link`, lacks the labels that the link requires.
    pub fn check_home(&self, link: &ImportTarget, home: NodeId) -> Result<(), CallError> {
        let required = &link.options.require;
        let home = self.view.known_node(home);
        if required.is_empty() || home.is_some_and(|home| carries(home.labels(), required)) {
            return Ok(());
        }
        Err(labels_missing(&link.to, &link.options))
    }

    /// Chooses another node for a call of `target`, except for those in `tried`. `pick` is the driver's
    /// [`Router::pick`](super::Router::pick).
    pub fn choose(
        &self,
        target: &ComponentId,
        options: &LinkOptions,
        tried: &[NodeId],
        pick: impl FnOnce(&[RouteCandidate]) -> Option<NodeId>,
    ) -> Result<NodeId, CallError> {
        let candidates = self.candidates(target, options, tried)?;
        match self.or_wake(pick(&candidates), target, options) {
            // It was to wake the target, and did not.
            Ok(to) if tried.contains(&to) => Err(self.no_node(target)),
            picked => picked,
        }
    }

    /// The nodes among which a call of `target` along a link with `options` may choose, except for those in `tried`.
    pub fn candidates(
        &self,
        target: &ComponentId,
        options: &LinkOptions,
        tried: &[NodeId],
    ) -> Result<Vec<RouteCandidate>, CallError> {
        let called = self.desired.call_target(target)?;
        let current = self.desired.preferred_declaration(target);
        let found = called.candidates(current, options, tried, self.others(target));
        found.map_err(|LabelsMissing| labels_missing(target, options))
    }

    /// The `picked` candidate, or else the other node that starts `target` for a call.
    pub fn or_wake(
        &self,
        picked: Option<NodeId>,
        target: &ComponentId,
        options: &LinkOptions,
    ) -> Result<NodeId, CallError> {
        picked.or_else(|| self.remote_waker(target, options)).ok_or_else(|| self.no_node(target))
    }

    /// The node that starts `target` when it is called, if it may scale to zero.
    pub fn waker(&self, target: &ComponentId) -> Option<NodeId> {
        let Ok(Target::Component(spec)) = self.desired.target(target) else { return None };
        let placed = spec.may_sleep().then(|| self.place(target, &spec.with_replicas(1)))?;
        placed.nodes.first().copied()
    }

    /// The [waker](Self::waker), if no node runs `target` and the waker is another node that the link allows.
    fn remote_waker(&self, target: &ComponentId, options: &LinkOptions) -> Option<NodeId> {
        let node = self.view.known_node(self.waker(target)?)?;
        let called = self.desired.call_target(target).ok()?;
        let is_awake = self.usable(target).any(|one| one.is_alive() && called.is_served_by(&one));
        let is_allowed =
            node.id() != self.me && node.is_reachable() && carries(node.labels(), &options.require);
        (is_allowed && !is_awake).then(|| node.id())
    }

    /// The known nodes, except those on which `target` would use another home of its site's store.
    fn usable(&self, target: &ComponentId) -> impl Iterator<Item = impl KnownNode> {
        let nodes = self.view.known_nodes();
        nodes.filter(move |node| self.desired.dividing_store(target, node.id()).is_none())
    }

    fn others(&self, target: &ComponentId) -> impl Iterator<Item = impl KnownNode> {
        self.usable(target).filter(move |node| node.id() != self.me)
    }

    /// Calls `decide` with the local node's labels, if that serves `target`.
    fn with_own_labels(
        &self,
        target: CallTarget<'_>,
        runs: impl Fn(&ComponentId) -> bool,
        decide: impl FnOnce(Option<&Labels>) -> bool,
    ) -> bool {
        let me = self.view.known_node(self.me).filter(|me| match target.provider {
            Some(_) => target.is_served_by(me),
            None => runs(target.id),
        });
        decide(me.as_ref().map(KnownNode::labels))
    }

    fn place(&self, target: &ComponentId, spec: &ComponentSpec) -> Placement {
        let alive: Vec<_> = self.usable(target).filter(KnownNode::is_alive).collect();
        let homes =
            alive.iter().map(|one| placement::Candidate { node: one.id(), labels: one.labels() });
        placement::place(target, spec, &homes.collect::<Vec<_>>())
    }

    /// The error of a call for which there is no node.
    fn no_node(&self, target: &ComponentId) -> CallError {
        CallError::unprocessed(ErrorKind::Unreachable, self.explain(target))
    }

    /// The reason why no node can be called, for an operator.
    fn explain(&self, target: &ComponentId) -> String {
        if let Ok(declared) = self.desired.target(target)
            && let Some(label) = declared.per()
            && !self.view.known_nodes().any(|node| carries(node.labels(), declared.on()))
        {
            return format!("`{target}` {}", NoInstance { label, labels: self.desired.labels() });
        }
        if let Some(why) = self.desired.why_homeless(target) {
            return why;
        }
        let called = self.desired.call_target(target);
        let away: Vec<String> = self
            .others(target)
            .filter(|node| called.as_ref().is_ok_and(|called| called.is_served_by(node)))
            .map(|node| format!("{} ({})", node.id().short(), node.status().name()))
            .collect();
        if !away.is_empty() {
            return format!(
                "`{target}` is on {}, which can't be reached from here now",
                away.join(", ")
            );
        }
        let conflict = self.view.known_nodes().find_map(|node| {
            let store = self.desired.dividing_store(target, node.id())?;
            store.state.problem(&store.instance)
        });
        if let Some(why) = conflict {
            return format!(
                "`{target}` runs on no node that uses the same data as this one: {why}"
            );
        }
        let placed = match self.desired.target(target) {
            Ok(Target::Component(spec)) => match self.place(target, spec).reason {
                Some(shortfall) => shortfall.to_string(),
                None if self.view.known_nodes().any(|node| {
                    carries(node.labels(), &spec.on) && node.fails(target).is_some()
                }) =>
                {
                    format!("it can't start; see: wattle status {}", target.app)
                }
                None => "it is being started".into(),
            },
            Ok(Target::Provider(spec)) => match spec.node {
                Some(home) => format!("its home {} is not known here", home.short()),
                None => "no node that is known carries its labels".into(),
            },
            Err(error) => error.message,
        };
        format!("`{target}` runs on no node that is known here: {placed}")
    }
}

/// The error of a call whose link excludes every node that could serve it.
fn labels_missing(target: &ComponentId, options: &LinkOptions) -> CallError {
    let labels: Vec<String> =
        options.require.iter().map(|(key, value)| format!("{key}={value}")).collect();
    let message = format!(
        "`{target}` runs on no node that can be reached from here now and carries {}, which the \
         link requires",
        labels.join(", ")
    );
    CallError::new(ErrorKind::Unreachable, message)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use wattle_contracts::record::ReplicaRange;

    use super::*;
    use crate::desired_state::tests::component;
    use crate::routing::fixture::{NodeFixture, declared, node, nodes, options, target};

    fn first(candidates: &[RouteCandidate]) -> Option<NodeId> {
        candidates.first().map(|candidate| candidate.node)
    }

    #[test]
    fn the_error_names_the_nodes_that_are_unreachable() {
        let desired = declared(component());
        let error = |view: &Vec<NodeFixture>| {
            let selector = NodeSelector { me: node(0), desired: &desired, view };
            selector.choose(&target(), &LinkOptions::ONCE, &[], first).unwrap_err()
        };
        let starting = error(&vec![NodeFixture::idle(0)]);
        assert!(starting.is_unprocessed() && starting.message.ends_with("it is being started"));
        let away = error(&vec![NodeFixture::idle(0), NodeFixture::serving(1).unreachable()]);
        assert!(away.is_unprocessed() && away.message.contains(&node(1).short().to_string()));
    }

    #[test]
    fn a_sleeping_component_is_called_once_on_the_node_that_wakes_it() {
        let range = Some(ReplicaRange::new(0, 2));
        let desired = declared(ComponentSpec { replicas: 0, range, ..component() });
        let view = vec![NodeFixture::idle(0), NodeFixture::idle(1)];
        let selector = |me| NodeSelector { me, desired: &desired, view: &view };
        let waker = selector(node(0)).waker(&target()).unwrap();
        let other = if waker == node(0) { node(1) } else { node(0) };
        let choose = |me, tried: &[NodeId]| {
            selector(me).choose(&target(), &LinkOptions::ONCE, tried, first).ok()
        };
        assert_eq!(choose(other, &[]), Some(waker));
        assert_eq!(choose(other, &[waker]), None);
        assert_eq!(choose(waker, &[]), None);
    }

    proptest! {
        #[test]
        fn a_chosen_node_is_another_one_that_is_reachable_untried_and_allowed(
            view in nodes(),
            options in options(),
            tried in proptest::collection::vec((0..8u8).prop_map(node), 0..3),
            may_sleep in any::<bool>(),
        ) {
            let range = may_sleep.then(|| ReplicaRange::new(0, 2));
            let desired = declared(ComponentSpec { range, ..component() });
            let selector = NodeSelector { me: node(0), desired: &desired, view: &view };
            if let Ok(to) = selector.choose(&target(), &options, &tried, first) {
                let chosen = view.iter().find(|known| known.id == to).unwrap();
                prop_assert!(to != node(0) && !tried.contains(&to) && chosen.is_reachable);
                prop_assert!(carries(&chosen.labels, &options.require));
                prop_assert!(may_sleep || chosen.serves.is_some());
            }
        }
    }
}
