//! Describes the update of an app with sites.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::slice;

use wattle_contracts::id::CellName;
use wattle_contracts::record::{App, Hlc, RolloutUnit, SiteRecord as _, SiteValues};
use wattle_contracts::wire::RELEASE_0_4;
use wattle_mesh_core::health::{FindingLevel, HealthFinding};
use wattle_mesh_core::problems::ProblemKind::{MissingValue, UpdateFailed, UpdateStuck};
use wattle_mesh_core::rollout::{NextSwitch, SiteUpdate, SitesPhase, UnitNode, UnitStatus};
use wattle_mesh_core::roster::SiteTitles;
use wattle_mesh_core::sites::SiteSupply;
use wattle_mesh_net::{NodeStatus, NodeView, RecordSnapshot, View, WallClock};
use wattle_node_api::{
    SiteUpdateInfo, SiteUpdateState, SitesUpdateInfo, SwitchInfo, UpdateInfo, UpdateState,
};
use wattle_node_base::updates::Updates;

use crate::snapshot::{of_closed_sites, second_trial};

/// The nodes that an update of `app` concerns. A site whose nodes were all stopped is one without contact.
pub(crate) fn nodes_of_update<'a>(view: &'a View, app: &App) -> Vec<&'a NodeView> {
    view.nodes.values().chain(of_closed_sites(view, slice::from_ref(app))).collect()
}

/// The update of `app`, which was declared at `at`; `None` if it has no sites. Without `with_reasons`, the text of
/// failures is left out.
pub(crate) fn describe_sites(
    updates: &Updates,
    (view, records): (&View, &RecordSnapshot),
    titles: &SiteTitles,
    (app, at): (&App, Hlc),
    with_reasons: bool,
) -> Option<UpdateInfo> {
    let holds_all = holds_all_values(updates, view);
    let supplies = |site: CellName| supply_of(site, holds_all, view, records);
    let (label, overview) = updates.with(|rollouts| {
        let report = rollouts.site_report(app, at, WallClock::default().now(), &supplies)?;
        let known = nodes_of_update(view, app).into_iter().map(|node| UnitNode {
            id: node.id,
            labels: &node.about.labels,
            is_alive: node.status == NodeStatus::Alive,
            is_offline: view.is_offline(node),
            runs: &node.runs,
            last_contact: node.last_contact,
        });
        Some((
            report.label().to_owned(),
            report.overview(&known.collect::<Vec<_>>(), view.is_partial),
        ))
    })?;
    let names = NodeNamer::new(view);
    let site = |status: &UnitStatus| SiteUpdateInfo {
        name: status.unit.site().map(Into::into),
        site_name: status.unit.site().and_then(|site| titles.name(&label, site)).cloned(),
        state: state_of(&status.update),
        why: match &status.update {
            SiteUpdate::LostValues(values) => Some(values.to_string()),
            SiteUpdate::LacksValues(values) => Some(values.to_string()),
            update => update.reason().or(status.failure.as_deref()).map(|why| {
                if with_reasons { names.in_text(why) } else { "the new version has failed".into() }
            }),
        },
        reachable: status.is_reachable,
        offline: status.is_offline,
        last_contact: status.last_contact.map(|at| at.0),
        selected: status.is_selected,
        serves: status.serves,
        switch: status.update.next_switch().map(SwitchInfo::from),
        earlier_values: status.earlier_values.clone(),
    };
    let title = |unit: &RolloutUnit| match unit.site() {
        Some(site) => titles.title(&label, site).to_owned(),
        None => unit.to_string(),
    };
    let done = overview.units.iter().filter(|status| status.update.runs());
    Some(UpdateInfo {
        state: match overview.phase {
            SitesPhase::Updating => UpdateState::Updating,
            SitesPhase::Confined => UpdateState::Paused,
            SitesPhase::Scheduled => UpdateState::Scheduled,
            SitesPhase::Blocked => UpdateState::Stopped,
            SitesPhase::RolledBack => UpdateState::RolledBack,
            SitesPhase::Partial => UpdateState::Partial,
            SitesPhase::Done => UpdateState::Done,
        },
        text: names.in_text(&overview.describe(with_reasons, &title)),
        proven: done.map(|status| status.nodes).sum(),
        nodes: overview.units.iter().map(|status| status.nodes).sum(),
        sites: Some(SitesUpdateInfo {
            label: label.clone(),
            partial: view.is_partial,
            halted: overview.is_halted(),
            has_window: overview.has_window,
            sites: overview.units.iter().map(site).collect(),
            unplaced: overview.unplaced.clone(),
        }),
    })
}

/// The findings about the update of `app`, which was declared at `at`, by the label and the name of each site and
/// cell that does not run that version; `None` if the app has no sites.
pub(crate) fn site_findings(
    updates: &Updates,
    (view, records): (&View, &RecordSnapshot),
    (app, at): (&App, Hlc),
) -> Option<BTreeMap<(String, String), HealthFinding>> {
    let holds_all = holds_all_values(updates, view);
    let supplies = |site: CellName| supply_of(site, holds_all, view, records);
    updates.with(|rollouts| {
        let report = rollouts.site_report(app, at, WallClock::default().now(), &supplies)?;
        let names = NodeNamer::new(view);
        let mut sites = BTreeMap::<(&str, &str), Vec<&NodeView>>::new();
        for node in nodes_of_update(view, app) {
            sites.entry((CellName::LABEL, node.cell.as_str())).or_default().push(node);
            if report.label() != CellName::LABEL
                && let Some(site) = node.about.labels.get(report.label())
            {
                sites.entry((report.label(), site.as_str())).or_default().push(node);
            }
        }
        let mut findings = BTreeMap::new();
        for ((label, site), nodes) in sites {
            let state = report.at(nodes.iter().map(|node| (node.id, &node.about.labels)));
            let Some(state) = state else { continue };
            let labels = || nodes.iter().map(|node| &node.about.labels);
            let is_back = matches!(state, SiteUpdate::Done | SiteUpdate::Updating);
            let finding = match state.reason() {
                _ if is_back && report.is_on_second_trial(labels()) => second_trial(),
                _ if is_back && report.halts_others(labels()) => {
                    let text = "has the new version again, but its earlier failure stands, so no further \
                                site would begin it; see: wattle help failed-update";
                    HealthFinding::new(FindingLevel::Warning, UpdateFailed, text)
                }
                _ if state == SiteUpdate::Done => continue,
                Some(why) => {
                    HealthFinding::new(FindingLevel::Warning, UpdateFailed, state.to_string())
                        .with_error(names.in_text(why))
                }
                None if state == SiteUpdate::Halted && nodes.iter().any(|it| is_older(it)) => {
                    let text = format!(
                        "runs an older Wattle, and so may take the update although it has failed at \
                         other sites; to prevent that: wattle app revert {}",
                        app.name
                    );
                    HealthFinding::new(FindingLevel::Warning, UpdateFailed, text)
                }
                None if matches!(state, SiteUpdate::LostValues(_)) => {
                    HealthFinding::new(FindingLevel::Warning, MissingValue, state.to_string())
                }
                None if state.next_switch().is_some_and(NextSwitch::needs_attention) => {
                    HealthFinding::new(FindingLevel::Warning, UpdateStuck, state.to_string())
                }
                None if matches!(state, SiteUpdate::LacksValues(_)) => {
                    HealthFinding::new(FindingLevel::Waiting, MissingValue, state.to_string())
                }
                None => match report.failed_values(site).filter(|_| label == CellName::LABEL) {
                    Some(why) => {
                        let text = format!("{state}; its last values were rolled back");
                        HealthFinding::new(FindingLevel::Warning, UpdateFailed, text)
                            .with_error(names.in_text(&why))
                    }
                    None => HealthFinding::remark(state.to_string()),
                },
            };
            findings.insert((label.to_owned(), site.to_owned()), finding);
        }
        Some(findings)
    })
}

/// Whether `node` runs a release that heeds only the reports of pilots.
fn is_older(node: &NodeView) -> bool {
    node.has_known_version() && node.reads < RELEASE_0_4
}

/// Whether this node gets the values of all sites.
fn holds_all_values(updates: &Updates, view: &View) -> bool {
    let is_among = |cells: &BTreeSet<CellName>| {
        view.nodes.values().any(|node| node.is_self && cells.contains(&node.cell))
    };
    !view.is_partial
        && updates.with(|rollouts| rollouts.hardening().is_none_or(|it| is_among(&it.central)))
}

/// The values of `site`, unless this node can't tell whether it has any: a leaf gets only its own.
fn supply_of(
    site: CellName,
    holds_all: bool,
    view: &View,
    records: &RecordSnapshot,
) -> Option<SiteSupply> {
    let is_own = || view.nodes.values().any(|node| node.is_self && node.cell == site);
    let is_known = holds_all || records.get(&SiteValues::key(&site)).is_some() || is_own();
    is_known.then(|| SiteSupply::read(site, |key| records.get(key)))
}

fn state_of(update: &SiteUpdate) -> SiteUpdateState {
    match update {
        SiteUpdate::RolledBack(_) => SiteUpdateState::RolledBack,
        SiteUpdate::Stopped(_) => SiteUpdateState::Stopped,
        SiteUpdate::ValuesRolledBack(_) => SiteUpdateState::ValuesRolledBack,
        SiteUpdate::LostValues(_) => SiteUpdateState::LostValues,
        SiteUpdate::LacksValues(_) => SiteUpdateState::LacksValues,
        SiteUpdate::Obstructed(_) => SiteUpdateState::Failing,
        SiteUpdate::Updating => SiteUpdateState::Updating,
        SiteUpdate::Unseen => SiteUpdateState::NotSeen,
        SiteUpdate::AwaitsWindow(_) => SiteUpdateState::Scheduled,
        SiteUpdate::Withheld | SiteUpdate::Halted => SiteUpdateState::Withheld,
        SiteUpdate::AwaitsPilots => SiteUpdateState::Waiting,
        SiteUpdate::Excluded => SiteUpdateState::Excluded,
        SiteUpdate::Done => SiteUpdateState::Done,
    }
}

type NamesByShortId<'a> = BTreeMap<String, &'a str>;

/// Adds the names of nodes to texts that have their short ids.
pub(crate) struct NodeNamer<'a>(
    LazyCell<NamesByShortId<'a>, Box<dyn FnOnce() -> NamesByShortId<'a> + 'a>>,
);

impl<'a> NodeNamer<'a> {
    pub(crate) fn new(view: &'a View) -> Self {
        Self(LazyCell::new(Box::new(move || {
            let nodes = view.nodes.values();
            nodes.filter_map(|node| Some((node.id.short(), node.name.as_deref()?))).collect()
        })))
    }

    /// Prefixes the short node ids in `text` with the nodes' names.
    pub(crate) fn in_text(&self, text: &str) -> String {
        let named = |word: &str| match self.0.get(word.trim_end_matches([' ', ':', ',', ';', ')']))
        {
            Some(name) => format!("{name} {word}"),
            None => word.into(),
        };
        text.split_inclusive(' ').map(named).collect()
    }
}
