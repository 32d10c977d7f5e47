//! Refuses a declaration that would turn more leaves into hubs than a mesh can carry.

use std::collections::BTreeMap;

use wattle_contracts::id::{CellName, LabelSelector, Labels, LocalName, NodeId};
use wattle_contracts::record::App;

use super::role::{CellWork, MAX_HUBS, Workloads, is_lone_group};

/// A part of an app would make too many hubs.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "`{part}` is shared by all sites and may run at {about}{hubs} sites, each of which would have \
     to connect to every other; the limit is {MAX_HUBS}. Nothing was changed. Give each site its \
     own with per = \"cell\", or confine it with on = {{ cell = \"ID\" }}",
    about = if *is_estimate { "about " } else { "" }
)]
pub struct TooManyHubs {
    /// The component or provider.
    pub part: LocalName,
    /// The number of hubs that there would be.
    pub hubs: usize,
    /// Whether that includes cells which the deciding node does not see.
    pub is_estimate: bool,
}

/// The cells of a mesh, as the node that declares an app knows them.
#[derive(Debug, Clone, Default)]
pub struct KnownCells<'a> {
    /// The number of hubs.
    pub hubs: usize,
    /// The nodes of each leaf.
    pub leaves: BTreeMap<&'a CellName, Vec<(NodeId, &'a Labels)>>,
    /// On a leaf: the number of members in other leaves. Those are assumed to resemble this one.
    pub unseen_nodes: usize,
}

impl KnownCells<'_> {
    /// Checks that `app` leaves at most [`MAX_HUBS`] hubs, or adds none.
    pub fn check(&self, app: &App) -> Result<(), TooManyHubs> {
        let empty = || App::new(app.name.clone());
        let components = app.components.iter().map(|(name, spec)| {
            (name, &spec.on, App { components: [(name.clone(), spec.clone())].into(), ..empty() })
        });
        let providers = app.providers.iter().map(|(name, spec)| {
            let on = spec.writers.as_ref().filter(|_| spec.on.is_empty()).unwrap_or(&spec.on);
            (name, on, App { providers: [(name.clone(), spec.clone())].into(), ..empty() })
        });
        let (mut leaves, mut hubs) = (self.leaves.clone(), self.hubs);
        let names_cells = |on: &LabelSelector| on.iter().any(|(key, _)| key == CellName::LABEL);
        for (name, on, part) in components.chain(providers) {
            let mut workloads = Workloads::default();
            workloads.add(&part);
            let has_home = part.providers.values().any(|spec| {
                is_lone_group(spec) || (spec.node.is_some() && spec.replication.is_none())
            });
            let is_promoted = |_: &&CellName, nodes: &mut Vec<(NodeId, &Labels)>| {
                workloads.work_of(nodes.iter().copied()) >= CellWork::Home
            };
            let sizes: Vec<usize> =
                leaves.extract_if(.., is_promoted).map(|(_, nodes)| nodes.len()).collect();
            let Some(size) = sizes.first() else { continue };
            let is_confined = has_home || names_cells(on);
            let unseen = if is_confined { 0 } else { self.unseen_nodes / size.max(&1) };
            hubs += sizes.len() + unseen;
            if hubs > MAX_HUBS {
                return Err(TooManyHubs { part: name.clone(), hubs, is_estimate: unseen > 0 });
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use wattle_contracts::record::{ProviderKind, ProviderSpec};

    use super::*;

    fn app(on: &[(&str, &str)], per: Option<&str>) -> App {
        let on = on.iter().map(|(key, value)| ((*key).into(), (*value).into())).collect();
        let kind = ProviderKind::HttpClient { hosts: vec![] };
        let spec = ProviderSpec { on, per: per.map(Into::into), ..ProviderSpec::new(kind) };
        let providers = [("web".parse().unwrap(), spec)].into();
        App { providers, ..App::new("chain".parse().unwrap()) }
    }

    #[test]
    fn a_shared_part_on_every_till_is_refused_among_many_shops() {
        let shop = |number: u8| {
            let name = format!("shop-{number}");
            let labels = [("cell".into(), name.clone()), ("role".into(), "till".into())];
            (name.parse::<CellName>().unwrap(), Labels::from(labels))
        };
        let shops: Vec<(CellName, Labels)> = (0..100).map(shop).collect();
        let known = |count: usize, unseen_nodes| {
            let node = NodeId::from_bytes([1; 32]);
            let leaves =
                shops.iter().take(count).map(|(cell, labels)| (cell, vec![(node, labels)]));
            KnownCells { hubs: 1, leaves: leaves.collect(), unseen_nodes }
        };
        let tills = [("role", "till")];
        let refused = known(100, 0).check(&app(&tills, None)).unwrap_err().to_string();
        assert!(refused.starts_with("`web` is shared by all sites and may run at 101 sites"));
        assert!(known(1, 99).check(&app(&tills, None)).unwrap_err().is_estimate);
        known(MAX_HUBS - 1, 0).check(&app(&tills, None)).unwrap();
        known(100, 0).check(&app(&tills, Some("cell"))).unwrap();
        known(1, 99).check(&app(&[("cell", "shop-0")], None)).unwrap();
        // A mesh of many cells without leaves gets no worse.
        KnownCells { hubs: 60, ..KnownCells::default() }.check(&app(&tills, None)).unwrap();
    }
}
