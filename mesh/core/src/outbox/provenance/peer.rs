//! A node that sends or receives messages, as the records describe it.

use wattle_contracts::id::{CellName, Labels, NodeId};

use crate::rights::Rights;

/// The sites and labels of one node. A driver keeps it while the rights and its view stay the same.
#[derive(Debug)]
pub struct MessagePeer {
    /// Its original id.
    pub(super) first: NodeId,
    /// Whether it may publish anything, for any site: it is central, or nothing keeps it from claiming any labels.
    pub(super) is_trusted: bool,
    /// Its site, with its labels there. A moved node also has the sites that it has left, whose messages it still delivers.
    pub(super) places: Vec<(CellName, Labels)>,
}

impl MessagePeer {
    /// Describes `node`, which may have `stated` a site and labels.
    pub fn new(rights: &Rights, node: NodeId, stated: Option<(CellName, &Labels)>) -> Self {
        let bound = rights.bound_labels(node);
        let (stated_site, stated_labels) = stated.unzip();
        let former = rights.binding(node).into_iter().flat_map(|it| &it.former_sites).cloned();

        let mut places: Vec<(CellName, Labels)> = Vec::new();
        for site in stated_site.into_iter().chain(bound.site()).chain(former) {
            if !bound.admits(&site) || places.iter().any(|(other, _)| *other == site) {
                continue;
            }
            let mut labels = stated_labels.cloned().unwrap_or_default();
            if bound.is_moved_from(&site) {
                labels.insert(CellName::LABEL.into(), site.to_string());
            }
            bound.apply(&mut labels, &site);
            places.push((site, labels));
        }

        let is_trusted =
            if rights.is_hardened() { rights.is_central(node) } else { bound.site().is_none() };
        Self { first: rights.first(node), is_trusted, places }
    }

    /// The site at which it runs, if that is known.
    pub fn site(&self) -> Option<&CellName> {
        self.sites().next()
    }

    pub(super) fn sites(&self) -> impl Iterator<Item = &CellName> {
        self.places.iter().map(|(site, _)| site)
    }

    pub(super) fn is_at(&self, site: &CellName) -> bool {
        self.sites().any(|own| own == site)
    }
}
