//! The records and files that belong into a bundle, and the nodes that may read it.

use std::collections::BTreeSet;

use wattle_contracts::bundle::Tag;
use wattle_contracts::id::{CellName, Digest, LabelSelector, NodeId};
use wattle_contracts::record::{
    App, Hardening, OfflineSite, Record, RecordBody, RecordKey, Upgrade, UpgradeReport,
};

use super::{Tags, acts_at};
use crate::desired_state::artifacts_of;
use crate::records::leaf_of;
use crate::rights::Rights;

/// The two ends of an exchange, as one of them sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Route {
    /// The offline cell.
    pub site: CellName,
    /// Its declaration, which names the other end.
    pub declared: OfflineSite,
    /// Whether this node belongs to the offline cell.
    pub is_at_site: bool,
    /// The processors of the site's nodes, if all of them have reported on an upgrade.
    pub processors: Option<BTreeSet<String>>,
}

impl Route {
    /// The route of a declared site, as a node of the cell `own` sees it. `record` returns the current record of a key.
    pub fn new<'a>(
        own: &CellName,
        (site, declared): (CellName, OfflineSite),
        record: &impl Fn(&RecordKey) -> Option<&'a Record>,
    ) -> Self {
        Self { is_at_site: site == *own, processors: processors_of(&site, record), site, declared }
    }

    /// The route between the cells `own` and `peer`, if one is declared. `record` returns the current record of a key.
    pub fn between<'a>(
        own: &CellName,
        peer: &CellName,
        record: impl Fn(&RecordKey) -> Option<&'a Record>,
    ) -> Option<Self> {
        let route = |site: &CellName, via: &CellName| {
            let (site, declared) =
                OfflineSite::offline_or_online(record(&OfflineSite::key(site))?)?;
            (declared.via == *via).then(|| Self::new(own, (site, declared), &record))
        };
        route(own, peer).or_else(|| route(peer, own))
    }

    /// The end on this node's side of the gap.
    pub fn near(&self) -> &CellName {
        if self.is_at_site { &self.site } else { &self.declared.via }
    }

    /// The end on the other side.
    pub fn peer(&self) -> &CellName {
        if self.is_at_site { &self.declared.via } else { &self.site }
    }

    /// Whether both ends need `record`. The site gets no reports, values or secrets of other leaves.
    fn carries(&self, record: &Record) -> bool {
        leaf_of(record).is_none_or(|leaf| leaf == self.site)
    }
}

/// The tags of the records that travel on `route`.
pub fn record_tags<'a>(
    route: &Route,
    current: impl Iterator<Item = &'a Record>,
    lost: impl Iterator<Item = &'a Record>,
) -> Tags {
    carried(route, current, lost).map(|(_, _, tag)| tag).collect()
}

/// The records that travel on `route`, each with whether it is a superseded write, and with its tag.
///
/// A superseded write has another tag, since a peer that holds it as current may replace it without keeping it.
fn carried<'a>(
    route: &Route,
    current: impl Iterator<Item = &'a Record>,
    lost: impl Iterator<Item = &'a Record>,
) -> impl Iterator<Item = (&'a Record, bool, Tag)> {
    let all = current.map(|record| (record, false)).chain(lost.map(|record| (record, true)));
    all.filter(|(record, _)| route.carries(record)).filter_map(|(record, is_lost)| {
        let Tag(bytes) = tag_of(record)?;
        Some((record, is_lost, Tag(if is_lost { bytes.map(|byte| !byte) } else { bytes })))
    })
}

pub(super) fn tag_of(record: &Record) -> Option<Tag> {
    record.digest().ok().map(|digest| Tag::of(&digest))
}

/// A record that the peer lacks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Lacking<'a> {
    /// The record.
    pub record: &'a Record,
    /// Whether it is a superseded write.
    pub is_lost: bool,
    /// Whether the peer's inventory has it. The office repeats the site's declaration all the same: a site that was
    /// restored to a time before it could neither take a bundle nor pack one. It also repeats the site's values and
    /// secrets, since the machine that takes the bundle may be new there. Both ends repeat the hardening, so that a
    /// restored peer has it before it answers.
    pub is_repeated: bool,
    /// The files that the peer needs for it, and lacks.
    pub files: Vec<Digest>,
}

impl<'a> Lacking<'a> {
    /// The records that a peer with `theirs` lacks, the most important first: rights, then those without files.
    pub fn list(
        route: &Route,
        theirs: &Tags,
        current: impl Iterator<Item = &'a Record>,
        lost: impl Iterator<Item = &'a Record>,
    ) -> Vec<Self> {
        let declaration = (!route.is_at_site).then(|| OfflineSite::key(&route.site));
        let lacking = carried(route, current, lost).filter_map(|(record, is_lost, tag)| {
            let is_repeated = theirs.contains(&tag);
            let is_always_sent = Hardening::is_key(&record.key)
                || declaration.as_ref().is_some_and(|declaration| {
                    record.key == *declaration || record.key.addressee().is_some()
                });
            if is_repeated && (is_lost || !is_always_sent) {
                return None;
            }
            let mut files = if is_lost { Vec::new() } else { files_of(route, record) };
            files.retain(|file| !theirs.contains(&Tag::of(file)));
            Some(Self { record, is_lost, is_repeated, files })
        });
        let mut lacking: Vec<Self> = lacking.collect();
        lacking.sort_by_key(|one| (one.is_lost, !one.is_essential(), !one.files.is_empty()));
        lacking
    }

    /// Whether the peer needs it in order to judge the bundle or to run its apps, so that no size limit leaves it out.
    pub fn is_essential(&self) -> bool {
        let key = &self.record.key;
        !self.is_lost
            && (Rights::is_about_rights(key)
                || OfflineSite::cell_of(key).is_some()
                || key.addressee().is_some())
    }
}

/// The files that the peer needs for `record`. An update includes the version that a site takes if it is held back.
pub fn files_of(route: &Route, record: &Record) -> Vec<Digest> {
    if let Some(upgrade) = Upgrade::of(record) {
        return programs_of(route, &upgrade);
    }
    let Some(app) = record.app() else { return Vec::new() };
    let previous = app.update.as_ref().map(|update| &*update.previous);
    let may_run = |on: &LabelSelector| {
        let cells = on.values(CellName::LABEL);
        route.is_at_site || cells.is_none_or(|cells| cells.contains(route.site.as_str()))
    };
    let files = |app: &App| {
        let mut app = app.alone();
        app.components.retain(|_, spec| may_run(&spec.on));
        app.providers.retain(|_, spec| may_run(&spec.on));
        artifacts_of(&app).collect::<Vec<Digest>>()
    };
    let mut seen = BTreeSet::new();
    let all = [app].into_iter().chain(previous).flat_map(files);
    all.filter(|file| seen.insert(*file)).collect()
}

/// The programs of `upgrade` that the peer may need.
fn programs_of(route: &Route, upgrade: &Upgrade) -> Vec<Digest> {
    let programs: Vec<_> = match &route.processors {
        _ if route.is_at_site => {
            let is_for_others =
                upgrade.cells.is_empty() || upgrade.cells.iter().any(|cell| *cell != route.site);
            upgrade.programs.values().copied().filter(|_| is_for_others).collect()
        }
        _ if !upgrade.covers(&route.site) => Vec::new(),
        Some(processors) => processors.iter().filter_map(|one| upgrade.program(one)).collect(),
        None => upgrade.programs.values().copied().collect(),
    };
    let digests: BTreeSet<Digest> = programs.iter().map(|program| program.digest).collect();
    digests.into_iter().collect()
}

/// The processors of the nodes in the summary of `cell`, if each has reported its own.
fn processors_of<'a>(
    cell: &CellName,
    record: &impl Fn(&RecordKey) -> Option<&'a Record>,
) -> Option<BTreeSet<String>> {
    let RecordBody::Cell(summary) = &record(&RecordKey::Cell(cell.clone()))?.body else {
        return None;
    };
    let reports = summary.members.iter().map(|member| record(&UpgradeReport::key(member.node)));
    reports.map(|report| Some(UpgradeReport::of(report?)?.processor)).collect()
}

/// The members of `cell`: those in its `summary`, those that an invitation binds to it, and `known` ones.
pub fn recipients(
    cell: &CellName,
    summary: Option<&Record>,
    known: impl IntoIterator<Item = NodeId>,
    rights: &Rights,
) -> BTreeSet<NodeId> {
    let listed = match summary.map(|record| &record.body) {
        Some(RecordBody::Cell(summary)) => summary.members.as_slice(),
        _ => &[],
    };
    let invited =
        rights.recorded().filter(|node| rights.bound_labels(*node).site().as_ref() == Some(cell));
    let all = listed.iter().map(|member| member.node).chain(invited).chain(known);
    let belongs = |node: &NodeId| rights.is_on_roster(*node) && acts_at(*node, cell, rights);
    all.map(|node| rights.present(node)).filter(belongs).collect()
}
