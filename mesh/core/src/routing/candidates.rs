//! The nodes that may answer a call, according to this node's view.
//!
//! Of those that serve the target, at the caller's own site if it has an instance for each, and can be reached, a call may choose among:
//!
//! 1. **Current**: nodes that serve the target as it is declared now. While a declaration is on its
//!    way, those that serve an earlier one.
//! 2. **With the link's labels**: nodes that carry all that the link requires; of those, the ones
//!    that carry all that it prefers, if there are any.
//! 3. **Alive**: a node that has just fallen silent may be back in a moment; until then, others are
//!    called.

use wattle_contracts::id::{ComponentId, LabelSelector, Labels, NodeId};
use wattle_contracts::record::{Declaration, LinkOptions, ProviderSpec};

use super::RouteCandidate;
use super::link::{carries, narrow, prefer, provides};
use crate::membership::NodeStatus;
use crate::sites::OwnSite;

/// This node's view of another node.
pub trait KnownNode {
    /// The node.
    fn id(&self) -> NodeId;

    /// Whether calls can be sent to it: directly, or through another node.
    fn is_reachable(&self) -> bool;

    /// Its status, as far as this node can tell.
    fn status(&self) -> NodeStatus;

    /// Whether it answers, as far as this node can tell.
    fn is_alive(&self) -> bool {
        self.status() == NodeStatus::Alive
    }

    /// Its labels.
    fn labels(&self) -> &Labels;

    /// The declaration with which it reports serving `target`.
    fn serves(&self, target: &ComponentId) -> Option<&Declaration>;

    /// The declaration of `target` that it reports it can't run.
    fn fails(&self, target: &ComponentId) -> Option<&Declaration>;

    /// The data that the router compares for a call of `target`.
    fn candidate(&self, target: &ComponentId) -> RouteCandidate;
}

/// A component or provider that is called.
#[derive(Debug, Clone, Copy)]
pub struct CallTarget<'a> {
    /// Its name.
    pub id: &'a ComponentId,
    /// Its declaration, if it is a provider.
    pub provider: Option<&'a ProviderSpec>,
    /// The site whose instance is called.
    pub site: OwnSite<'a>,
    /// In a hardened mesh, the `on` of a component in each known version. No other node is believed to run it.
    pub hosts: Option<[&'a LabelSelector; 3]>,
}

/// Nodes that serve the target can be reached, and none carries the labels that the link requires.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LabelsMissing;

impl CallTarget<'_> {
    /// The nodes among which a call along a link with `options` may choose, but for those in
    /// `tried`. The `current` declaration is the target's.
    pub fn candidates<N: KnownNode>(
        &self,
        current: Option<Declaration>,
        options: &LinkOptions,
        tried: &[NodeId],
        others: impl Iterator<Item = N>,
    ) -> Result<Vec<RouteCandidate>, LabelsMissing> {
        let may_answer = |node: &N| self.is_reached_on(node) && !tried.contains(&node.id());
        let mut serving: Vec<N> = others.filter(may_answer).collect();
        prefer(&mut serving, |node| node.serves(self.id) == current.as_ref());
        let asked = serving.len();
        let mut serving = narrow(options, serving, |node, wanted| carries(node.labels(), wanted));
        if serving.is_empty() && asked > 0 {
            return Err(LabelsMissing);
        }
        prefer(&mut serving, N::is_alive);
        Ok(serving.iter().map(|node| node.candidate(self.id)).collect())
    }

    /// Whether a link with `options` lets this node answer a call itself. `own` are its labels, if
    /// it serves the target.
    pub fn is_answered_here<N: KnownNode>(
        &self,
        options: &LinkOptions,
        own: Option<&Labels>,
        mut others: impl Iterator<Item = N>,
    ) -> bool {
        let is_better = |node: N| {
            self.is_callable_on(&node, options) && carries(node.labels(), &options.prefer)
        };
        own.is_some_and(|own| {
            carries(own, &options.require)
                && (carries(own, &options.prefer) || !others.any(is_better))
        })
    }

    /// Whether any node can be called along a link with `options`, this one included. `own` are its
    /// labels, if it serves the target.
    pub fn is_callable<N: KnownNode>(
        &self,
        options: &LinkOptions,
        own: Option<&Labels>,
        mut others: impl Iterator<Item = N>,
    ) -> bool {
        own.is_some_and(|own| carries(own, &options.require))
            || others.any(|node| self.is_callable_on(&node, options))
    }

    /// Whether a node serves the target, according to its statements.
    pub fn is_served_by(&self, node: &impl KnownNode) -> bool {
        match self.provider {
            Some(spec) => provides(spec, node.id(), node.labels()),
            None => {
                node.serves(self.id).is_some()
                    && carries(node.labels(), &self.site)
                    && self
                        .hosts
                        .is_none_or(|all| all.into_iter().any(|on| carries(node.labels(), on)))
            }
        }
    }

    fn is_reached_on(&self, node: &impl KnownNode) -> bool {
        node.is_reachable() && self.is_served_by(node)
    }

    fn is_callable_on(&self, node: &impl KnownNode, options: &LinkOptions) -> bool {
        self.is_reached_on(node) && carries(node.labels(), &options.require)
    }
}

#[cfg(test)]
mod tests;
