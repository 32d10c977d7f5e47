//! Chooses the link and the node of a call.

use std::sync::Arc;

use wattle_contracts::call::CallError;
use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::record::LinkOptions;
use wattle_mesh_core::authorization::egress::EgressCall;
use wattle_mesh_core::desired_state::DesiredState;
use wattle_mesh_core::links::{Import, ImportTarget};
use wattle_mesh_core::routing::{self, NodeSelector, RouteCandidate, Share};
use wattle_mesh_net::View;

use super::CallRouter;

/// The options of a call without a link, which any node may serve.
pub(super) static UNCONSTRAINED: LinkOptions = LinkOptions::ONCE;

impl CallRouter {
    /// The link that takes the next call of `import`, of those that grant it.
    pub(super) fn choose_link<'t>(
        &self,
        desired: &DesiredState,
        import: &'t Import,
        leaving: &EgressCall<'_>,
    ) -> Result<&'t ImportTarget, CallError> {
        let links = leaving
            .fitting_links(import)
            .map_err(|(denial, target)| self.authorizer.deny_egress(leaving, target, &denial))?;
        // The usual case needs no view.
        if let [only] = links.as_slice() {
            return Ok(only);
        }
        let draw = |shares: &[Share]| {
            let mut routes = self.peers.routes();
            routing::draw_link(shares, &mut routes.1)
        };
        let runs = |id: &ComponentId| self.running.actor(id).is_some();
        self.selector(desired, &self.view_or_empty()).choose_link(&links, runs, draw)
    }

    /// Whether `link` allows this node, which serves its target, to handle the call.
    pub(super) fn answers(&self, desired: &DesiredState, link: &ImportTarget) -> bool {
        let ImportTarget { to, options, .. } = link;
        let runs = |id: &ComponentId| self.running.actor(id).is_some();
        // The usual case needs no view.
        !options.chooses_nodes()
            || self.selector(desired, &self.view_or_empty()).may_answer(to, options, runs)
    }

    /// Whether another node can be called for `target` along a link with `options`. Used when the local replica is at
    /// its concurrency limit.
    pub(super) fn is_callable_elsewhere(
        &self,
        desired: &DesiredState,
        target: &ComponentId,
        options: &LinkOptions,
    ) -> bool {
        self.selector(desired, &self.view_or_empty()).is_callable_elsewhere(target, options)
    }

    /// Checks that `home`, the only node that can serve the call, is one that `link` requires.
    pub(super) fn check_home(&self, link: &ImportTarget, home: NodeId) -> Result<(), CallError> {
        if link.options.require.is_empty() {
            return Ok(());
        }
        self.selector(&self.state.desired(), &self.view_or_empty()).check_home(link, home)
    }

    fn view_or_empty(&self) -> Arc<View> {
        self.state.mesh().map(|mesh| mesh.view()).unwrap_or_default()
    }

    /// The best node that serves `target`, except those in `tried`.
    pub(super) fn choose(
        &self,
        target: &ComponentId,
        options: &LinkOptions,
        tried: &[NodeId],
    ) -> Result<NodeId, CallError> {
        let (desired, view) = (self.state.desired(), self.state.view()?);
        self.selector(&desired, &view).choose(target, options, tried, |found| self.pick(found))
    }

    /// The routing decisions of this node for `desired` and `view`.
    pub(super) fn selector<'a>(
        &self,
        desired: &'a DesiredState,
        view: &'a View,
    ) -> NodeSelector<'a, View> {
        NodeSelector { me: self.state.id(), desired, view }
    }

    /// The best of `candidates`.
    pub(super) fn pick(&self, candidates: &[RouteCandidate]) -> Option<NodeId> {
        let now = self.state.now();
        let mut state = self.peers.routes();
        let (router, random) = &mut *state;
        router.pick(now, candidates, random)
    }
}
