//! Applies a link's requirements, before the router picks a node.
//!
//! In this order:
//!
//! 1. **The link**: if an import has several links, [`draw_link`] chooses at random, in proportion
//!    to their weights, among those with a callable node. A link of weight 0 is a standby, used
//!    only if no other link is callable.
//! 2. **Its labels**: only nodes with all the labels that the link requires are called; and among
//!    those, the nodes with all the labels that it prefers, if there are any.
//! 3. **This node first**, if it qualifies ([`super::CallTarget::is_answered_here`]); otherwise the
//!    nearest and least busy of the [`super::CallTarget::candidates`] ([`super::Router::pick`]).
//!
//! So a link may send a call away from a node that could have served it locally.

use rand::{Rng, RngExt as _};
use wattle_contracts::id::{LabelCondition, Labels, NodeId};
use wattle_contracts::record::{LinkOptions, ProviderSpec};

/// One of the links of an import.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Share {
    /// Its weight ([`LinkOptions::weight`]).
    pub weight: u32,
    /// Whether there is a node that may be called along it now.
    pub callable: bool,
}

/// Chooses the link for a call, and returns its index in `links`; `None` only if there are no
/// links. If none is callable, one is chosen anyway, so that the caller gets its error.
pub fn draw_link(links: &[Share], random: &mut impl Rng) -> Option<usize> {
    let best = links.iter().map(Share::class).min()?;
    let drawn = || links.iter().enumerate().filter(|(_, link)| link.class() == best);
    // Standby links, which have weight 0, are equally likely.
    let weight = |link: &Share| u64::from(link.weight.max(1));
    let total: u64 = drawn().map(|(_, link)| weight(link)).sum();
    let mut left = random.random_range(0..total.max(1));
    drawn().find_map(|(place, link)| match left.checked_sub(weight(link)) {
        Some(rest) => {
            left = rest;
            None
        }
        None => Some(place),
    })
}

impl Share {
    /// The priority class of the link. Only the lowest class that is present is drawn from.
    fn class(&self) -> (bool, bool) {
        (!self.callable, self.weight == 0)
    }
}

/// Narrows the nodes that serve a link's target to those with its required labels, and further to
/// those with its preferred labels, if there are any.
pub(super) fn narrow<T>(
    options: &LinkOptions,
    mut serving: Vec<T>,
    carries: impl Fn(&T, &Labels) -> bool,
) -> Vec<T> {
    serving.retain(|node| carries(node, &options.require));
    prefer(&mut serving, |node| carries(node, &options.prefer));
    serving
}

/// Keeps only the better ones, if there are any.
pub(super) fn prefer<T>(nodes: &mut Vec<T>, is_better: impl Fn(&T) -> bool) {
    if nodes.iter().any(&is_better) {
        nodes.retain(is_better);
    }
}

/// Whether a node with `labels` is one that serves a provider: its home, where it keeps state, and
/// else any node that carries its labels. No node serves a store that has no home yet.
pub fn provides(spec: &ProviderSpec, node: NodeId, labels: &Labels) -> bool {
    match spec.node {
        Some(home) => home == node,
        None => !spec.kind.is_stateful() && carries(labels, &spec.on),
    }
}

/// Whether a node with `labels` carries all of `wanted`.
pub fn carries(labels: &Labels, wanted: &impl LabelCondition) -> bool {
    wanted.matches(labels)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use rand::SeedableRng as _;
    use rand::rngs::SmallRng;

    use super::*;

    fn shares() -> impl Strategy<Value = Vec<Share>> {
        let share = (0..5u32, any::<bool>());
        let share = share.prop_map(|(weight, callable)| Share { weight, callable });
        proptest::collection::vec(share, 0..8)
    }

    fn labels() -> impl Strategy<Value = Labels> {
        let text = |range: &'static str| proptest::string::string_regex(range).unwrap();
        proptest::collection::btree_map(text("[ab]"), text("[xy]"), 0..3)
    }

    proptest! {
        #[test]
        fn a_spare_or_dangling_link_is_chosen_only_as_a_last_resort(
            links in shares(),
            seed in any::<u64>(),
        ) {
            let Some(drawn) = draw_link(&links, &mut SmallRng::seed_from_u64(seed)) else {
                prop_assert!(links.is_empty());
                return Ok(());
            };
            let drawn = links[drawn];
            prop_assert!(drawn.callable || links.iter().all(|link| !link.callable));
            let alike = links.iter().filter(|link| link.callable == drawn.callable);
            prop_assert!(drawn.weight > 0 || alike.into_iter().all(|link| link.weight == 0));
        }

        #[test]
        fn calls_are_shared_by_weight(
            weights in proptest::collection::vec(1..10u32, 1..5),
            seed in any::<u64>(),
        ) {
            const CALLS: u32 = 20_000;
            let mut random = SmallRng::seed_from_u64(seed);
            let link = |weight: &u32| Share { weight: *weight, callable: true };
            let links: Vec<Share> = weights.iter().map(link).collect();
            let mut taken = vec![0u32; links.len()];
            for _ in 0..CALLS {
                taken[draw_link(&links, &mut random).unwrap()] += 1;
            }
            let total: u32 = weights.iter().sum();
            for (weight, taken) in weights.iter().zip(taken) {
                let expected = f64::from(CALLS) * f64::from(*weight) / f64::from(total);
                // Six standard deviations of a binomial distribution, at the most.
                let off = (f64::from(taken) - expected).abs();
                prop_assert!(off <= 6.0 * expected.sqrt() + 1.0, "{taken} of {expected}");
            }
        }

        #[test]
        fn only_nodes_with_the_required_labels_are_left_and_the_preferred_ones_if_there_are_any(
            nodes in proptest::collection::vec(labels(), 0..6),
            require in labels(),
            prefer in labels(),
        ) {
            let options = LinkOptions { require, prefer, ..LinkOptions::default() };
            let all: Vec<usize> = (0..nodes.len()).collect();
            let has = |node: &usize, wanted: &Labels| carries(&nodes[*node], wanted);
            let left = narrow(&options, all.clone(), has);
            let allowed: Vec<usize> =
                all.into_iter().filter(|node| has(node, &options.require)).collect();
            let preferred: Vec<usize> =
                allowed.iter().copied().filter(|node| has(node, &options.prefer)).collect();
            prop_assert_eq!(left, if preferred.is_empty() { allowed } else { preferred });
        }

        #[test]
        fn a_link_without_requirements_keeps_all_nodes(
            nodes in proptest::collection::vec(labels(), 0..6),
        ) {
            let all: Vec<usize> = (0..nodes.len()).collect();
            let has = |node: &usize, wanted: &Labels| carries(&nodes[*node], wanted);
            let left = narrow(&LinkOptions::default(), all.clone(), has);
            prop_assert_eq!(left, all);
        }
    }
}
