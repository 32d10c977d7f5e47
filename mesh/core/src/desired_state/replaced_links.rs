//! Links that were recently pointed at another target. Calls in progress along them may finish.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use wattle_contracts::id::{ComponentId, ContractId};

use crate::links::{ImportTarget, Links};
use crate::time::Time;

/// The grace period of a replaced link. No new call takes such a link, and a link that was only removed has none.
const GRACE_TIME: Duration = Duration::from_secs(10);

/// The replaced links, by source component.
#[derive(Debug, Default)]
pub(super) struct ReplacedLinks(BTreeMap<ComponentId, Arc<[Replaced]>>);

#[derive(Debug)]
struct Replaced {
    contract: ContractId,
    link: ImportTarget,
    until: Time,
}

impl ReplacedLinks {
    /// The replaced links at `now`, when `after` replaces `before`. The two differ only in the
    /// links of the components that have `changed`.
    pub(super) fn next(
        &self,
        (before, after): (&Links, &Links),
        changed: impl Fn(&ComponentId) -> bool,
        now: Time,
    ) -> Self {
        let earlier = self.0.iter().filter(|(from, _)| changed(from)).flat_map(|(from, all)| {
            all.iter().map(move |one| (from, &one.contract, &one.link, one.until))
        });
        let latest = before.iter().filter(|(from, ..)| changed(from));
        let latest =
            latest.map(|(from, contract, link)| (from, contract, link, now.plus(GRACE_TIME)));
        let mut anew: BTreeMap<ComponentId, Vec<Replaced>> = BTreeMap::new();
        for (from, contract, link, until) in earlier.chain(latest) {
            let import = after.get(from, contract);
            let leads_elsewhere = import
                .is_some_and(|import| import.targets().iter().all(|other| other.to != link.to));
            if leads_elsewhere && now < until {
                let replaced = Replaced { contract: contract.clone(), link: link.clone(), until };
                anew.entry(from.clone()).or_default().push(replaced);
            }
        }
        let mut next = self.0.clone();
        next.retain(|from, all| !changed(from) && all.iter().any(|one| now < one.until));
        next.extend(anew.into_iter().map(|(from, all)| (from, all.into())));
        Self(next)
    }

    /// The replaced links of `from` for `contract` that are still in their grace period.
    pub(super) fn of<'t>(
        &'t self,
        from: &ComponentId,
        contract: &ContractId,
        now: Time,
    ) -> impl Iterator<Item = (&'t ContractId, &'t ImportTarget)> {
        let all = self.0.get(from).into_iter().flat_map(|all| all.iter());
        all.filter(move |one| one.contract.covers(contract) && now < one.until)
            .map(|one| (&one.contract, &one.link))
    }

    /// The time until which a replaced link leads to `target`.
    pub(super) fn lead_to(&self, target: &ComponentId) -> Option<Time> {
        self.0
            .values()
            .flat_map(|all| all.iter())
            .filter(|one| one.link.to == *target)
            .map(|one| one.until)
            .max()
    }
}
