//! Decides whether a site may close, and when its machines may be revoked.
//!
//! A closing has two steps. The record comes first: the site stops taking work when it learns of it, which may be weeks
//! later. Each machine then reports once it has handed everything over, and only then are they all revoked. A revoked
//! machine can deliver nothing, so the other order would lose what the site has sold meanwhile.
//!
//! The machines that an interrupted command has left may lack a quorum, and then withdraw their reports for good. So the
//! command first records whose reports it has seen, and a repetition relies on that record.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use wattle_contracts::id::{CellName, ComponentId, NodeId};
use wattle_contracts::record::{
    DrainReport, Hlc, Record, RecordKey, SiteHandover, SiteRecord as _, StoreInstance,
};

use crate::health::list;
use crate::rights::Rights;
use crate::statement::Backlog;

/// The office's knowledge of a site that is to close.
#[derive(Debug, Clone, Default)]
pub struct ClosingFacts {
    /// Whether its closing is recorded already.
    pub is_closed: bool,
    /// The state of its members' reports.
    pub progress: DrainProgress,
    /// Whether the deciding node is in the site.
    pub is_own: bool,
    /// An offline site that exchanges its bundles with this one.
    pub serves: Option<CellName>,
    /// Whether it exchanges bundles itself.
    pub is_offline: bool,
    /// Whether machines may have been set up from its stick, although none has ever answered.
    pub awaits_first_bundle: bool,
    /// Its members.
    pub members: Vec<ClosingMember>,
    /// The stores that have data on them.
    pub stores: Vec<(StoreInstance, StoreFate)>,
    /// The other histories of those stores that its members have set aside.
    pub forks: Vec<ComponentId>,
}

/// A member of a site that is to close.
#[derive(Debug, Clone)]
pub struct ClosingMember {
    /// The node.
    pub node: NodeId,
    /// Its name for messages.
    pub name: String,
    /// Whether it is known to run a release that stops and reports.
    pub can_drain: bool,
    /// The messages that it held at the last contact.
    pub backlog: Backlog,
}

/// The progress of a site's members in handing everything over.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum DrainProgress {
    /// These members have not reported that nothing remains.
    Awaits(Vec<NodeId>),
    /// All members have reported that.
    Reported,
    /// A closing has recorded the reports of all members, and its revocations have begun.
    Revoking,
}

impl DrainProgress {
    /// The progress of the `members` of `site`, by the records that `get` finds and the `rights` that those grant.
    pub fn of<'a>(
        site: &CellName,
        members: &[NodeId],
        rights: &Rights,
        get: impl Fn(&RecordKey) -> Option<&'a Record>,
    ) -> Self {
        let handover = get(&SiteHandover::key(site)).and_then(SiteHandover::of);
        let listed = handover.iter().flat_map(|(_, handover)| &handover.drained);
        let listed: Vec<NodeId> = listed.map(|node| rights.present(*node)).collect();
        // A machine that has joined since may have written to the stores of the others, so all must report anew.
        let lists_all = members.iter().all(|member| listed.contains(member));
        if lists_all && listed.iter().any(|node| rights.is_expelled(*node)) {
            return Self::Revoking;
        }

        let is_drained = |node: NodeId| {
            let report = get(&DrainReport::key(node)).and_then(|it| DrainReport::of(it, site));
            report.is_some_and(|report| report.is_drained())
        };
        let awaited: Vec<NodeId> = members.iter().copied().filter(|it| !is_drained(*it)).collect();
        if awaited.is_empty() { Self::Reported } else { Self::Awaits(awaited) }
    }

    /// Whether the site has handed everything over.
    pub fn is_complete(&self) -> bool {
        !matches!(self, Self::Awaits(_))
    }
}

impl Default for DrainProgress {
    fn default() -> Self {
        Self::Awaits(Vec::new())
    }
}

/// The things that a machine of a closed site has yet to hand over.
#[derive(Debug, Clone, Default)]
pub struct DrainFacts {
    /// A component that may still take work.
    pub stopping: Option<ComponentId>,
    /// A database with messages that are due later.
    pub with_scheduled: Option<ComponentId>,
    /// A database whose outbox has rows, or a provider whose log on the node is not read yet.
    pub with_rows: Option<ComponentId>,
    /// Whether messages wait or are parked in its queues.
    pub has_messages: bool,
    /// A `majority` store whose writes may not all be at the office.
    pub uncopied: Option<ComponentId>,
    /// An `each-side` store with writes that a peer lacks.
    pub unmerged: Option<ComponentId>,
    /// Whether it reaches an open site.
    pub has_contact: bool,
    /// Whether its site exchanges bundles instead.
    pub is_offline: bool,
}

impl DrainFacts {
    /// The report of a machine at `site`, with the first reason why a revocation would lose something.
    pub fn report(&self, site: CellName) -> DrainReport {
        let remaining = if let Some(id) = &self.stopping {
            Some(format!("`{id}` is still stopping"))
        } else if let Some(store) = &self.with_scheduled {
            Some(format!("messages are scheduled in the table `wattle_outbox_later` of `{store}`"))
        } else if let Some(store) = &self.with_rows {
            Some(format!("messages wait in `{store}`; see: wattle message outbox"))
        } else if self.has_messages {
            Some("messages wait or are parked; see: wattle message outbox".into())
        } else if let Some(store) = &self.uncopied {
            Some(format!("`{store}` has no leader, or its tiebreaker is behind"))
        } else if let Some(store) = &self.unmerged {
            Some(format!("`{store}` has writes that other sites lack"))
        } else {
            // Without contact, an each-side store has no peer elsewhere that could be behind.
            let is_cut_off = !self.has_contact && !self.is_offline;
            is_cut_off.then(|| "it has no contact with the office".into())
        };
        DrainReport { site, remaining }
    }
}

/// The effect on a store of revoking all machines of a site.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StoreFate {
    /// It serves on at other sites.
    Serves,
    /// It ends, and the office has a copy.
    Copied,
    /// It ends, and the office's copy may lack the last writes until another bundle comes.
    CopiedEarlier,
    /// It has no copy elsewhere that the site updates.
    Lost,
    /// Other sites use it, and their replicas are no majority.
    LosesQuorum,
}

/// The data of one store, as far as its fate depends on it.
#[derive(Debug, Clone, Copy, Default)]
pub struct StoreSpread {
    /// Whether a machine in another site is its home, or has a replica that may serve.
    pub serves_elsewhere: bool,
    /// Whether the site is offline. Only bundles update a copy then, and otherwise only replication does.
    pub is_offline: bool,
    /// Whether a replica elsewhere can be read now.
    pub has_replica: bool,
    /// Whether the store has `office_copy`, and a bundle has brought a copy, which shows that the site knows of that.
    pub is_carried: bool,
    /// Whether a copy [follows](ReportDates::follows) the present reports of all members.
    pub follows_reports: bool,
    /// The number of its voters in the site.
    pub voters_inside: usize,
    /// The number of its voters elsewhere.
    pub voters_outside: usize,
}

impl StoreSpread {
    /// The effect of revoking all machines of the site.
    pub fn fate(self) -> StoreFate {
        // One of two voters continues alone once the other is revoked.
        let keeps_quorum = self.voters_outside > self.voters_inside
            || self.voters_inside <= self.voters_outside.min(1);
        if self.serves_elsewhere {
            return if keeps_quorum { StoreFate::Serves } else { StoreFate::LosesQuorum };
        }

        match (self.is_offline, self.is_carried) {
            (false, _) if self.has_replica => StoreFate::Copied,
            (true, true) if self.follows_reports => StoreFate::Copied,
            (true, true) => StoreFate::CopiedEarlier,
            _ => StoreFate::Lost,
        }
    }
}

/// The date of each machine's report about the closing of one site.
///
/// The reports may arrive without a store's copy: over a line, or in a bundle that had no room for it. So a copy states
/// the reports that its node had before it read the store.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportDates(BTreeMap<NodeId, Hlc>);

impl ReportDates {
    /// The dates of the reports about `site` among `records`.
    pub fn of<'a>(site: &CellName, records: impl IntoIterator<Item = &'a Record>) -> Self {
        let reports = records.into_iter().filter(|record| DrainReport::of(record, site).is_some());
        Self(reports.map(|report| (report.version.writer, report.version.at)).collect())
    }

    /// Whether there is no report.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether these include each report of `others`, or a later one of the same machine.
    pub fn follows(&self, others: &Self) -> bool {
        others.0.iter().all(|(node, date)| self.0.get(node) >= Some(date))
    }
}

/// The next step of a closing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ClosingStep {
    /// Record the closing.
    Record,
    /// Wait for the reports of these members.
    Wait(Vec<NodeId>),
    /// Revoke the members.
    Revoke {
        /// The record to write first, if their reports have just been checked.
        handover: Option<SiteHandover>,
        /// The members.
        nodes: Vec<NodeId>,
    },
    /// The site is closed, and has no members.
    Done,
}

/// The reason why a site does not close.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ClosingRefusal {
    /// The node would revoke itself, and take the copies with it.
    #[error("this node belongs to the site: run the command at the office")]
    OwnSite,
    /// An offline site depends on it.
    #[error(
        "it exchanges the bundles of the offline site {0}: first assign that to another site \
         (wattle bundle offline {0} --via SITE)"
    )]
    ServesOfflineSite(CellName),
    /// Machines that the office doesn't know could never deliver.
    #[error(
        "machines may have been set up from its stick, and none has answered yet: bring the stick \
         back first, or give up their data with --abandon-stores"
    )]
    NoFirstBundle,
    /// Messages are known to be stuck.
    #[error(
        "{count} undelivered message(s) are on {nodes}: let them arrive, or retry or drop them \
         (see: wattle message outbox), or give them up with --abandon-stores"
    )]
    Undelivered {
        /// Their number.
        count: u64,
        /// The names of the nodes that hold them.
        nodes: String,
    },
    /// Members would go on selling, and never report.
    #[error(
        "Wattle 0.4 is needed to hand over their messages, and these are not known to run it: \
         {0}; upgrade them and wait for the end of their trial, or give the messages up with \
         --abandon-stores"
    )]
    OldNodes(String),
    /// A store's data would be gone.
    #[error(
        "{0} has no current copy elsewhere that can be reached: give it a `tiebreaker`, or at an \
         offline site an `office_copy` and bring a bundle back, or move it; or save it at the site \
         (wattle store backup), and add --abandon-stores"
    )]
    OnlyCopy(StoreInstance),
    /// The reports have arrived without the copy.
    #[error(
        "its messages are delivered, but the office's copy of {0} may lack the last writes: bring \
         one more bundle from the site, with room for that copy; or save the store at the site \
         (wattle store backup) unless it is lost there, and add --abandon-stores"
    )]
    OldCopy(StoreInstance),
    /// A member has writes that neither the store nor its copy has.
    #[error(
        "`{0}` has writes that were set aside at the site: save or delete them (see: wattle help \
         two-histories), or give them up with --abandon-stores"
    )]
    Fork(ComponentId),
    /// Other sites would lose a store.
    #[error(
        "{0} has no quorum without the site: first move its replicas (change `on`), or accept \
         the outage with --abandon-stores"
    )]
    Quorum(StoreInstance),
}

impl ClosingFacts {
    /// The next step. If the operator `abandons` the site, what it has not handed over is given up.
    pub fn next_step(&self, abandons: bool) -> Result<ClosingStep, ClosingRefusal> {
        if self.is_own {
            return Err(ClosingRefusal::OwnSite);
        }
        if !self.is_closed {
            if let Some(site) = &self.serves {
                return Err(ClosingRefusal::ServesOfflineSite(site.clone()));
            }
            if !abandons {
                self.check_messages()?;
                self.check_stores()?;
            }
            return Ok(ClosingStep::Record);
        }
        if self.members.is_empty() {
            return Ok(ClosingStep::Done);
        }

        let nodes: Vec<NodeId> = self.members.iter().map(|member| member.node).collect();
        let handover = match &self.progress {
            _ if abandons => None,
            DrainProgress::Revoking => None,
            // One machine may lead a store for the others, so none is revoked before all have reported.
            DrainProgress::Awaits(awaited) => return Ok(ClosingStep::Wait(awaited.clone())),
            DrainProgress::Reported => {
                // The office may have lost its copy since the first step.
                self.check_stores()?;
                Some(SiteHandover { drained: nodes.iter().copied().collect() })
            }
        };
        Ok(ClosingStep::Revoke { handover, nodes })
    }

    fn check_messages(&self) -> Result<(), ClosingRefusal> {
        if self.awaits_first_bundle {
            return Err(ClosingRefusal::NoFirstBundle);
        }

        // A bundle brings the messages that its summary counts as waiting.
        let stuck = |member: &ClosingMember| {
            let Backlog { waiting, parked, .. } = member.backlog;
            if self.is_offline { parked } else { parked.saturating_add(waiting) }
        };
        if let Some(nodes) = self.names_of(|member| stuck(member) > 0) {
            let count = self.members.iter().map(stuck).fold(0, u64::saturating_add);
            return Err(ClosingRefusal::Undelivered { count, nodes });
        }

        let old = self.names_of(|member| !member.can_drain);
        old.map_or(Ok(()), |nodes| Err(ClosingRefusal::OldNodes(nodes)))
    }

    fn check_stores(&self) -> Result<(), ClosingRefusal> {
        // Without members, there is nothing left to save.
        for (store, fate) in self.stores.iter().filter(|_| !self.members.is_empty()) {
            match fate {
                StoreFate::CopiedEarlier if self.is_closed => {
                    return Err(ClosingRefusal::OldCopy(store.clone()));
                }
                StoreFate::Serves | StoreFate::Copied | StoreFate::CopiedEarlier => {}
                StoreFate::Lost => return Err(ClosingRefusal::OnlyCopy(store.clone())),
                StoreFate::LosesQuorum => return Err(ClosingRefusal::Quorum(store.clone())),
            }
        }
        self.forks.first().map_or(Ok(()), |name| Err(ClosingRefusal::Fork(name.clone())))
    }

    fn names_of(&self, is_meant: impl Fn(&ClosingMember) -> bool) -> Option<String> {
        let members = self.members.iter().filter(|member| is_meant(member));
        let names: Vec<String> = members.map(|member| member.name.clone()).collect();
        (!names.is_empty()).then(|| list(&names))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(number: u8, waiting: u64) -> ClosingMember {
        ClosingMember {
            node: NodeId::from_bytes([number; 32]),
            name: format!("till-{number}"),
            can_drain: true,
            backlog: Backlog { waiting, parked: 0, ..Backlog::default() },
        }
    }

    fn shop(fate: StoreFate) -> Vec<(StoreInstance, StoreFate)> {
        vec![(StoreInstance { store: "chain/shop".parse().unwrap(), site: None }, fate)]
    }

    #[test]
    fn undelivered_messages_keep_a_site_open_unless_a_bundle_has_brought_them() {
        let mut facts = ClosingFacts { members: vec![member(1, 3)], ..Default::default() };
        let refusal = ClosingRefusal::Undelivered { count: 3, nodes: "till-1".into() };
        assert_eq!(facts.next_step(false), Err(refusal));
        assert_eq!(facts.next_step(true), Ok(ClosingStep::Record));

        facts.is_offline = true;
        assert_eq!(facts.next_step(false), Ok(ClosingStep::Record));
    }

    #[test]
    fn a_site_without_members_closes_at_once_even_if_its_data_is_gone() {
        let mut facts = ClosingFacts { stores: shop(StoreFate::Lost), ..Default::default() };
        assert_eq!(facts.next_step(false), Ok(ClosingStep::Record));
        facts.is_closed = true;
        assert_eq!(facts.next_step(false), Ok(ClosingStep::Done));
    }

    #[test]
    fn no_machine_is_revoked_before_all_have_handed_over_and_each_store_has_a_copy() {
        let members = vec![member(1, 0), member(2, 0)];
        let nodes: Vec<NodeId> = members.iter().map(|member| member.node).collect();
        let mut facts = ClosingFacts { is_closed: true, members, ..Default::default() };
        facts.stores = shop(StoreFate::Copied);
        facts.progress = DrainProgress::Awaits(vec![nodes[1]]);
        assert_eq!(facts.next_step(false), Ok(ClosingStep::Wait(vec![nodes[1]])));

        facts.progress = DrainProgress::Reported;
        let handover = Some(SiteHandover { drained: nodes.iter().copied().collect() });
        assert_eq!(facts.next_step(false), Ok(ClosingStep::Revoke { handover, nodes }));

        facts.stores = shop(StoreFate::Lost);
        assert!(matches!(facts.next_step(false), Err(ClosingRefusal::OnlyCopy(_))));
    }

    #[test]
    fn a_closing_that_abandons_or_resumes_checks_nothing_and_records_no_handover() {
        let members = vec![member(1, 0)];
        let revoke = Ok(ClosingStep::Revoke { handover: None, nodes: vec![members[0].node] });
        let stores = shop(StoreFate::Lost);
        let mut facts = ClosingFacts { is_closed: true, members, stores, ..Default::default() };
        assert_eq!(facts.next_step(true), revoke);

        facts.progress = DrainProgress::Reported;
        assert_eq!(facts.next_step(true), revoke);

        facts.progress = DrainProgress::Revoking;
        assert_eq!(facts.next_step(false), revoke);
    }

    #[test]
    fn a_history_that_a_member_has_set_aside_keeps_a_site_open() {
        let fork: ComponentId = "chain/shop-fenced-1".parse().unwrap();
        let members = vec![member(1, 0)];
        let facts = ClosingFacts { members, forks: vec![fork.clone()], ..Default::default() };
        assert_eq!(facts.next_step(false), Err(ClosingRefusal::Fork(fork)));
        assert_eq!(facts.next_step(true), Ok(ClosingStep::Record));
    }

    #[test]
    fn a_copy_from_a_bundle_is_old_unless_it_follows_the_report_of_each_machine() {
        let dates = |all: &[(u8, u64)]| {
            let date = |(number, millis): &(u8, u64)| {
                (NodeId::from_bytes([*number; 32]), Hlc { millis: *millis, counter: 0 })
            };
            ReportDates(all.iter().map(date).collect())
        };
        let fate = |of_copy: &[(u8, u64)]| {
            // The clock of the second machine is behind.
            let follows_reports = dates(of_copy).follows(&dates(&[(1, 9), (2, 5)]));
            StoreSpread {
                is_offline: true,
                is_carried: true,
                follows_reports,
                ..Default::default()
            }
            .fate()
        };
        for old in [&[][..], &[(1, 9)], &[(1, 9), (2, 4)]] {
            assert_eq!(fate(old), StoreFate::CopiedEarlier, "{old:?}");
        }
        assert_eq!(fate(&[(1, 9), (2, 5), (3, 1)]), StoreFate::Copied);
    }

    #[test]
    fn a_copy_that_the_site_no_longer_updates_does_not_count() {
        let tiebreaker = StoreSpread { has_replica: true, ..Default::default() };
        assert_eq!(tiebreaker.fate(), StoreFate::Copied);
        assert_eq!(StoreSpread { is_offline: true, ..tiebreaker }.fate(), StoreFate::Lost);

        let carried = StoreSpread { is_carried: true, follows_reports: true, ..Default::default() };
        assert_eq!(carried.fate(), StoreFate::Lost);
    }

    #[test]
    fn a_shared_store_needs_a_quorum_outside_the_site() {
        let fate = |voters_inside, voters_outside| {
            StoreSpread {
                serves_elsewhere: true,
                voters_inside,
                voters_outside,
                ..Default::default()
            }
            .fate()
        };
        assert_eq!([fate(0, 0), fate(1, 1), fate(1, 2)], [StoreFate::Serves; 3]);
        assert_eq!([fate(1, 0), fate(2, 1), fate(2, 2)], [StoreFate::LosesQuorum; 3]);
    }
}
