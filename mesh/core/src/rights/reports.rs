//! The rules for the records that members write: summaries and reports.
//!
//! A record under the key of another node or site is refused, because it would replace the true one. The contents of a node's
//! own report are judged by its readers instead. They depend on bindings and apps, which change and arrive in any order, and
//! a report that was dropped for one part would lose its other parts too. [`Rights::overreach`] names a part that the readers
//! leave out, for the audit log.

use wattle_contracts::id::{AppName, CellName, NodeId};
use wattle_contracts::record::{
    DrainReport, HomeClaims, HomeRole, PilotVerdicts, Record, RecordBody, RecordKey, ReportKind,
    RestoreReports, StoreEpochs, StoreInstance, TimerRuns, UpdateVerdicts, UpgradeReport,
};

use super::{Rights, Unauthorized};
use crate::cells::listing;
use crate::records::leaf_of;

/// A subject of a report for which its writer does not speak.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Overreach {
    /// Another site.
    #[error("the site {0}")]
    Site(CellName),
    /// A node of another site.
    #[error("the node {0}")]
    Node(NodeId),
    /// A store that the writer may not hold.
    #[error("the store {0}")]
    Store(Box<StoreInstance>),
    /// Timers that the writer may not run.
    #[error("the timers of `{0}` at other sites")]
    Timers(AppName),
    /// A trial in which the writer has no part.
    #[error("the update of `{0}` at other sites")]
    Update(AppName),
    /// The results of an upgrade at all sites.
    #[error("the upgrade at other sites")]
    Upgrade,
    /// The dates that other sites accept.
    #[error("the clocks of other sites")]
    Clocks,
}

impl Rights {
    /// The first subject of `record` that does not count in a hardened mesh, if it is a summary or a report. `get` looks up
    /// any other record.
    pub fn overreach<'a>(
        &self,
        record: &Record,
        get: &dyn Fn(&RecordKey) -> Option<&'a Record>,
    ) -> Option<Overreach> {
        let writer = record.version.writer;
        if !self.is_confined(writer) {
            return None;
        }
        if let (RecordKey::Cell(site), RecordBody::Cell(summary)) = (&record.key, &record.body) {
            let entries = listing::entries(summary, record.version.at.written());
            let mut listed = entries.iter().map(|(member, _)| member.node);
            let stranger = listed.find(|node| self.is_on_roster(*node) && !self.is_at(*node, site));
            return stranger.map(Overreach::Node);
        }

        let app = |name: &AppName| get(&RecordKey::App(name.clone())).and_then(Record::app);
        let site = |site: CellName| (!self.is_at(writer, &site)).then_some(Overreach::Site(site));
        let store = |instance: &StoreInstance| {
            let counts = self.may_report_on(writer, instance, app(&instance.store.app));
            (!counts).then(|| Overreach::Store(Box::new(instance.clone())))
        };

        let of_contents = match ReportKind::of(&record.key)? {
            ReportKind::ClockCorrection => Some(Overreach::Clocks),
            ReportKind::Drain => site(DrainReport::of_any_site(record)?.site),
            ReportKind::Homes | ReportKind::RelabelledHomes => {
                let claims = HomeClaims::of(record)?;
                // Every caller of a shared store follows its home.
                let mut roles = claims.roles.iter().filter(|(instance, role)| {
                    instance.site.is_some() || !matches!(role, HomeRole::Follower(_))
                });
                roles
                    .find_map(|(instance, _)| store(instance))
                    .or_else(|| site(CellName::of(&claims.labels)))
            }
            ReportKind::PilotVerdicts => {
                PilotVerdicts::of(record)?.apps.into_iter().find_map(|(name, verdict)| {
                    (!self.may_judge(writer, app(&name)?, &verdict.trial))
                        .then_some(Overreach::Update(name))
                })
            }
            // Only their writer reads them.
            ReportKind::ResealedKeys => None,
            ReportKind::Restores => {
                RestoreReports::of(record)?.stores.iter().find_map(|it| store(&it.instance))
            }
            ReportKind::StoreEpochs => {
                StoreEpochs::of(record)?.events.iter().find_map(|it| store(&it.instance))
            }
            ReportKind::TimerRuns => {
                let mut runs = TimerRuns::of(record)?;
                let declared = app(&runs.app);
                (!self.confine_runs(writer, &mut runs, declared))
                    .then_some(Overreach::Timers(runs.app))
            }
            ReportKind::UpdateVerdicts => {
                UpdateVerdicts::of(record)?.apps.into_iter().find_map(|(name, verdict)| {
                    // A bystander reports too, but no result.
                    let has_result =
                        verdict.is_done || verdict.is_piloted || verdict.failure.is_some();
                    let is_ignored =
                        has_result && !self.may_judge(writer, app(&name)?, &verdict.update);
                    is_ignored.then_some(Overreach::Update(name))
                })
            }
            ReportKind::Upgrade => site(UpgradeReport::of(record)?.cell),
            ReportKind::UpgradeOutcome => Some(Overreach::Upgrade),
        };
        of_contents.or_else(|| site(leaf_of(record)?))
    }

    /// Checks that a report, or its deletion, has a key of its writer.
    pub(super) fn check_report(&self, record: &Record) -> Result<(), Unauthorized> {
        let writer = record.version.writer;
        self.check_member(writer)?;

        // Released versions promise to carry the kinds of later ones under any name.
        let is_free = ReportKind::of(&record.key).is_none() && !self.is_hardened();
        if is_free || ReportKind::has_own_key(record) {
            Ok(())
        } else {
            Err(Unauthorized::ForeignReport { writer })
        }
    }

    /// Checks that the summary of `site`, or its deletion, is by a node of that site.
    pub(super) fn check_summary(
        &self,
        site: &CellName,
        record: &Record,
    ) -> Result<(), Unauthorized> {
        let writer = record.version.writer;
        self.check_member(writer)?;

        // Wattle 0.3 keeps the summary of a node that was invited to another site since, and would send it again and again.
        let is_free = !self.is_hardened() && !record.is_tombstone();
        if is_free || self.is_at(writer, site) {
            Ok(())
        } else {
            Err(Unauthorized::ForeignSummary { writer, site: site.clone() })
        }
    }
}
