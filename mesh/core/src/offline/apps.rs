//! The effect of the air gaps on an app.
//!
//! A gap is a partition that lasts, so each side runs the components whose `on` selects it, with or without `per`.

use std::collections::BTreeSet;

use wattle_contracts::id::{
    CellName, LabelCondition as _, LabelSelector, Labels, LocalName, SiteName,
};
use wattle_contracts::record::{
    App, ComponentSpec, DuringPartition, ProviderKind, ReplicationMode,
};

use super::OfflineSites;
use crate::health::list;
use crate::roster::SiteTitles;

/// An offline site that `first` selects.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "`first` selects the offline site {name}, so every other site would wait for its bundles: choose a connected pilot, or \
     try the version there with --only cell={id}"
)]
pub struct OfflinePilot {
    id: CellName,
    name: SiteName,
}

impl OfflineSites {
    /// Checks that no offline site is among the pilots that `first` selects.
    pub fn check_pilots(
        &self,
        first: &LabelSelector,
        nodes: &[&Labels],
        titles: &SiteTitles,
    ) -> Result<(), OfflinePilot> {
        match self.selected_by(first, nodes).first() {
            Some(site) if !first.is_empty() => {
                Err(OfflinePilot { id: (*site).clone(), name: titles.of(site) })
            }
            _ => Ok(()),
        }
    }

    /// The sites at which `on` selects one of the known `nodes`, or a node that may join there.
    fn selected_by(&self, on: &LabelSelector, nodes: &[&Labels]) -> BTreeSet<&CellName> {
        let known = nodes.iter().filter(|labels| on.matches(labels));
        let expected = self.iter().filter(|(cell, site)| {
            let bare = Labels::from([(CellName::LABEL.into(), cell.to_string())]);
            on.matches(&bare) || site.invitations.iter().any(|one| on.matches(&one.labels))
        });
        let known = known.filter_map(|labels| self.site_of(labels));
        known.chain(expected.map(|(cell, _)| cell)).collect()
    }

    /// The sites that may run a component of `app` that is not per cell. Each must prove a version for itself.
    pub(crate) fn needing_units(&self, app: &App, nodes: &[&Labels]) -> BTreeSet<String> {
        let known: BTreeSet<_> = nodes.iter().filter_map(|labels| self.site_of(labels)).collect();
        let mut sites = BTreeSet::new();
        for ComponentSpec { on, .. } in app.components.values().filter(|it| !is_per_cell(&it.per)) {
            // The first nodes of a site may have any labels.
            let may_match = |cell: &&CellName| {
                !known.contains(cell)
                    && on.values(CellName::LABEL).is_none_or(|all| all.contains(cell.as_str()))
            };
            sites.extend(self.iter().map(|(cell, _)| cell).filter(may_match));
            sites.extend(self.selected_by(on, nodes));
        }
        sites.into_iter().map(ToString::to_string).collect()
    }

    /// Warnings about the parts of `app` that don't work across a gap as they do across a network.
    pub fn warnings(&self, app: &App, nodes: &[&Labels], titles: &SiteTitles) -> Vec<String> {
        let connected: Vec<_> = nodes.iter().filter(|one| self.site_of(one).is_none()).collect();
        let is_connected = |on: &LabelSelector| connected.iter().any(|labels| on.matches(labels));
        let id = |name: &LocalName| format!("`{}/{name}`", app.name);
        let mut warnings = BTreeSet::new();
        for (name, spec) in app.components.iter().filter(|(_, spec)| spec.max_replicas() > 0) {
            let sites = self.selected_by(&spec.on, nodes);
            let Some(via) = sites.first().and_then(|cell| Some(&self.get(cell)?.via)) else {
                continue;
            };
            let is_doubled = sites.len() > 1 || is_connected(&spec.on);
            if is_doubled && !is_per_cell(&spec.per) && !spec.is_on_all_nodes() {
                warnings.insert(format!(
                    "{} also runs offline at {}, with replicas of its own; if that is intended, write \
                     per = \"cell\", and otherwise on = {{ cell = \"{via}\" }}",
                    id(name),
                    named(&sites, titles),
                ));
            }
            for link in app.links.iter().filter(|link| link.from == *name) {
                let (on, stays) = match (app.components.get(&link.to), app.providers.get(&link.to))
                {
                    (Some(to), _) if !is_per_cell(&to.per) => (&to.on, false),
                    (_, Some(to)) if matches!(to.kind, ProviderKind::Messaging { .. }) => continue,
                    (_, Some(to)) if !is_per_cell(&to.per) => {
                        let merges = to.replication_mode() == Some(ReplicationMode::EachSide);
                        (&to.on, to.kind.is_stateful() && !merges && is_connected(&to.on))
                    }
                    _ => continue,
                };
                let served = if stays { BTreeSet::new() } else { self.selected_by(on, nodes) };
                let copies = app.providers.get(&link.to).and_then(|to| to.copies());
                let copied = copies.map(|on| self.selected_by(on, nodes)).unwrap_or_default();
                let cut_off = &(&sites - &served) - &copied;
                warnings.extend((!cut_off.is_empty()).then(|| {
                    format!(
                        "calls from {} to {} fail offline at {}; give it per = \"cell\", or send \
                         durable messages",
                        id(name),
                        id(&link.to),
                        named(&cut_off, titles),
                    )
                }));
            }
            let needs_majority = app.timers.iter().filter(|timer| {
                timer.component == *name && timer.during_partition == DuringPartition::Majority
            });
            let mut yielding = sites.clone();
            yielding.retain(|cell| !is_per_cell(&spec.per) && !is_confined_to(&spec.on, cell));
            warnings.extend(needs_majority.filter(|_| !yielding.is_empty()).map(|timer| {
                format!(
                    "the timer {} needs a majority, and so never fires offline at {}",
                    id(&timer.name),
                    named(&yielding, titles)
                )
            }));
        }
        for (name, spec) in app.providers.iter().filter(|(_, spec)| is_per_cell(&spec.per)) {
            let tiebreaker = spec.replication.as_ref().and_then(|one| one.tiebreaker.as_ref());
            let Some(tiebreaker) = tiebreaker else { continue };
            let cut_off = &self.selected_by(&spec.on, nodes) - &self.selected_by(tiebreaker, nodes);
            warnings.extend((!cut_off.is_empty()).then(|| {
                format!(
                    "store {} has no tiebreaker offline at {}: it serves there, but fails over only \
                     with three replicas",
                    id(name),
                    named(&cut_off, titles)
                )
            }));
        }
        warnings.into_iter().collect()
    }
}

/// Whether `on` selects no node outside `cell`.
pub(crate) fn is_confined_to(on: &LabelSelector, cell: &CellName) -> bool {
    on.values(CellName::LABEL).is_some_and(|all| all.iter().all(|one| one == cell.as_str()))
}

fn is_per_cell(per: &Option<String>) -> bool {
    per.as_deref() == Some(CellName::LABEL)
}

fn named(sites: &BTreeSet<&CellName>, titles: &SiteTitles) -> String {
    list(&sites.iter().map(|cell| titles.title(CellName::LABEL, cell.as_str())).collect::<Vec<_>>())
}

#[cfg(test)]
mod tests {
    use wattle_contracts::record::{LinkSpec, OfflineSite, ProviderSpec};

    use super::*;
    use crate::desired_state::tests::component;

    #[test]
    fn a_shared_component_that_would_run_twice_or_lose_its_store_is_reported() {
        let site = OfflineSite::new("hq".parse().unwrap());
        let sites: OfflineSites = [("ship".parse().unwrap(), site)].into_iter().collect();
        let office = Labels::from([("cell".into(), "hq".into())]);
        let warnings = |per: Option<&str>, on: &[&str]| {
            let on: LabelSelector = on.iter().map(|cell| ("cell".into(), (*cell).into())).collect();
            let mut app = App::new("shop".parse().unwrap());
            let web = ComponentSpec { per: per.map(Into::into), on: on.clone(), ..component() };
            app.components.insert("web".parse().unwrap(), web);
            let carts = ProviderSpec { on, ..ProviderSpec::new(ProviderKind::KeyValue) };
            app.providers.insert("carts".parse().unwrap(), carts);
            let (from, to) = ("web".parse().unwrap(), "carts".parse().unwrap());
            let (contract, (name, options)) =
                ("wasi:keyvalue".parse().unwrap(), Default::default());
            app.links.push(LinkSpec { from, contract, name, to, options });
            (
                sites.warnings(&app, &[&office], &SiteTitles::default()),
                sites.needing_units(&app, &[&office]).len(),
            )
        };
        let (both, units) = warnings(None, &[]);
        assert!(both[0].starts_with("`shop/web` also runs offline at ship") && units == 1);
        assert!(both[1].starts_with("calls from `shop/web` to `shop/carts` fail offline at ship"));
        assert_eq!(warnings(Some("cell"), &[]), (vec![both[1].clone()], 0));
        assert_eq!(
            [warnings(None, &["hq"]), warnings(None, &["ship"])],
            [(vec![], 0), (vec![], 1)]
        );
    }
}
