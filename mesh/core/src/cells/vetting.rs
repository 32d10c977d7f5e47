//! Reduces the summaries of a hardened mesh to what their writers may say.
//!
//! A site that is not central describes only its own nodes, and offers no transit, since a relay can read calls and forge their
//! responses. Where it would be a leaf by the bound labels of its nodes, it is taken for one, whatever role it states.

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::sync::Arc;

use wattle_contracts::id::{CellName, ComponentId};
use wattle_contracts::record::{Record, RecordBody, RecordKey, StoreInstance, Summary};
use wattle_contracts::trust::UnixMillis;

use super::listing;
use super::role::{CellRole, CellWork, Workloads};
use super::transit::OFFERS_LABEL;
use crate::offline::OfflineSites;
use crate::rights::Rights;

/// The vetted summaries, kept while their inputs are unchanged.
#[derive(Debug, Default)]
pub struct VettedSummaries {
    rights: Option<Arc<Rights>>,
    /// The records that decide the roles of cells.
    declared: Vec<Arc<Record>>,
    /// The signed record of each cell, and the vetted one.
    by_cell: BTreeMap<CellName, (Arc<Record>, Arc<Record>)>,
}

impl VettedSummaries {
    /// The summaries among `records`, for a node of the cell `own`. A changed one no longer matches its signature.
    pub fn of<'a>(
        &mut self,
        records: impl Iterator<Item = &'a Arc<Record>>,
        rights: &Arc<Rights>,
        own: &CellName,
    ) -> Vec<Arc<Record>> {
        let is_summary = |record: &Arc<Record>| matches!(record.body, RecordBody::Cell(_));
        let relevant =
            records.filter(|record| is_summary(record) || Workloads::depends_on(&record.key));
        let (mut summaries, declared): (Vec<_>, Vec<_>) = relevant.cloned().partition(is_summary);
        let Some(hardening) = rights.hardening() else { return summaries };

        let mut known = std::mem::take(&mut self.by_cell);
        let is_same = self.rights.as_ref().is_some_and(|it| Arc::ptr_eq(it, rights))
            && declared.iter().map(Arc::as_ptr).eq(self.declared.iter().map(Arc::as_ptr));
        if !is_same {
            known.clear();
            self.rights = Some(Arc::clone(rights));
            self.declared = declared;
        }

        let judge = LazyCell::new(|| Judge::new(rights, &self.declared));
        for record in &mut summaries {
            let signed = Arc::clone(record);
            let RecordKey::Cell(cell) = &signed.key else { continue };
            if cell == own || hardening.central.contains(cell) {
                continue;
            }

            *record = match known.remove(cell) {
                Some((earlier, vetted)) if Arc::ptr_eq(&earlier, &signed) => vetted,
                _ => judge.vet(cell, &signed),
            };
            self.by_cell.insert(cell.clone(), (Arc::clone(&signed), Arc::clone(record)));
        }
        summaries
    }
}

/// The signed facts against which a summary is checked.
pub(crate) struct Judge<'a> {
    rights: &'a Rights,
    declared: &'a [Arc<Record>],
    workloads: Workloads,
    offline: OfflineSites,
}

impl<'a> Judge<'a> {
    pub(crate) fn new(rights: &'a Rights, declared: &'a [Arc<Record>]) -> Self {
        let workloads = Workloads::of(declared.iter().map(Arc::as_ref));
        let offline = OfflineSites::of(declared.iter().map(Arc::as_ref));
        Self { rights, declared, workloads, offline }
    }

    fn vet(&self, cell: &CellName, signed: &Arc<Record>) -> Arc<Record> {
        let RecordBody::Cell(stated) = &signed.body else { return Arc::clone(signed) };
        let mut summary = stated.clone();
        listing::retain(&mut summary, |node| self.rights.is_at(node, cell));
        for member in &mut summary.members {
            member.labels.remove(OFFERS_LABEL);
        }

        let role = CellRole::of(stated);
        let is_true = role.is_leaf() || self.may_be_hub(cell, &summary);
        let role = if is_true { role } else { CellRole::Leaf };
        role.mark(&mut summary);
        if summary == *stated {
            return Arc::clone(signed);
        }

        let mut vetted = Record::clone(signed);
        vetted.body = RecordBody::Cell(summary);
        Arc::new(vetted)
    }

    fn may_be_hub(&self, cell: &CellName, summary: &Summary) -> bool {
        !self.workloads.has_per_cell()
            || self.offline.is_via(cell)
            || self.has_shared_work(cell, summary)
    }

    /// Whether the bound labels of a node of `cell` select it for work that other sites use.
    pub(crate) fn has_shared_work(&self, cell: &CellName, summary: &Summary) -> bool {
        listing::entries(summary, UnixMillis(0)).iter().any(|(member, _)| {
            let holds = |store: &ComponentId| {
                let mut apps = self.declared.iter().filter_map(|record| record.app());
                let app = apps.find(|app| app.name == store.app);
                let instance = StoreInstance { store: store.clone(), site: None };
                member.serves.contains_key(store)
                    && self.rights.may_report_on(member.node, &instance, app)
            };
            let labels = self.rights.labels_of(member.node, &member.labels);
            let work = self.workloads.work_of([(member.node, &labels)]);
            self.rights.is_at(member.node, cell)
                && work.max(self.workloads.announced_work(holds)) >= CellWork::Home
        })
    }
}
