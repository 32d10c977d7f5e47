//! Decides whether an air gap lies between a node and a group's subscriber.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use wattle_contracts::id::{CellName, LabelCondition as _, Labels};
use wattle_contracts::message::Group;
use wattle_contracts::record::OfflineSite;

use crate::outbox::MessageRouter;
use crate::outbox::log::lacks_subscription;

/// The air gap that a queue's messages must cross next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Gap {
    /// The offline site of the route.
    pub site: CellName,
    /// The cell that takes the bundles: that site, or its office.
    pub peer: CellName,
    /// The expected maximum time between two bundles.
    pub expect: Option<Duration>,
}

fn cell_of(labels: &Labels) -> Option<&str> {
    labels.get(CellName::LABEL).map(String::as_str)
}

impl MessageRouter<'_> {
    /// The gap to the subscriber of `group`, if no member on this node's side may run it. Reachability does not count, so
    /// an outage sends no message abroad.
    pub fn gap(&self, group: &Group) -> Option<Gap> {
        self.gap_among(self.subscriptions.offline_sites(), group)
    }

    /// Whether the messages of `group` need the line of the online `site`, so that a bundle can stand in for it.
    pub fn needs_line_of(&self, site: &CellName, group: &Group) -> bool {
        self.subscriptions.online_sites().get(site).is_some_and(|declared| {
            self.gap_among(&[(site.clone(), declared.clone())].into(), group).is_some()
        })
    }

    /// The site with which `site` exchanges bundles, if it uses any.
    pub(in crate::outbox) fn office_of(&self, site: &CellName) -> Option<&CellName> {
        let offline = self.subscriptions.offline_sites().get(site);
        offline.or_else(|| self.subscriptions.online_sites().get(site)).map(|it| &it.via)
    }

    fn gap_among(&self, offline: &BTreeMap<CellName, OfflineSite>, group: &Group) -> Option<Gap> {
        // A per-site subscriber gets the messages of its former shared queue at this node's site.
        let is_local = || group.site.is_none() && self.subscriptions.site_rule(group).is_some();
        if offline.is_empty() || is_local() || lacks_subscription(group) {
            return None;
        }
        let side = |cell: Option<&str>| Some(offline.get_key_value(&cell?.parse().ok()?)?.0);
        let here = side(cell_of(self.sites.labels(self.me)?));
        let on = self.subscriptions.placement(group)?;
        let members: Vec<&Labels> = match &group.site {
            Some(site) => self.sites.nodes_at(site).map(|(_, labels)| labels).collect(),
            None => self.sites.members().collect(),
        };
        let eligible = members.into_iter().filter(|labels| on.matches(labels));
        let mut cells: BTreeSet<Option<&str>> = eligible.map(cell_of).collect();
        if cells.is_empty() {
            let named = on.values(CellName::LABEL).into_iter().flatten().map(String::as_str);
            match &group.site {
                Some(site) if site.label() == CellName::LABEL => cells.extend([Some(site.value())]),
                _ => cells.extend(named.map(Some)),
            }
        }
        let sides: BTreeSet<Option<&CellName>> = cells.into_iter().map(side).collect();
        if sides.contains(&here) {
            return None;
        }
        let site = here.or_else(|| *sides.first()?)?;
        let declared = offline.get(site)?;
        Some(Gap {
            site: site.clone(),
            peer: if here.is_some() { &declared.via } else { site }.clone(),
            expect: declared.expect_seconds.map(Duration::from_secs),
        })
    }
}
