//! The roster: which sites and members exist, whether or not they can be reached.
//!
//! It is derived from signed records alone, so every node that holds the same records has the same roster, and a mesh of
//! an earlier release has one without any change. A member is listed from its admission until its revocation. A site is
//! listed from the first record that names its id, and stays listed after its closing, so that no id is used twice.
//! Gossip only adds whether a member can be reached now.

mod closed;
pub mod closing;
mod descriptions;
mod exposure;
mod moves;
mod names;
pub mod rebuild;
#[cfg(test)]
mod tests;
mod titles;

use std::collections::BTreeMap;

use wattle_contracts::id::{CellName, Labels, NodeId, SiteName};
use wattle_contracts::record::{
    OfflineSite, Record, RecordBody, RecordKey, Site, SiteRebuild, SiteRecord as _, StoreInstance,
};
use wattle_contracts::trust::UnixMillis;

use crate::cells::listing;
use crate::rights::Rights;
pub use closed::ClosedSites;
pub use descriptions::{Description, Descriptions};
pub use exposure::{SharedKind, SharedPart};
pub use moves::{MoveFacts, MoveRefusal, PendingMove};
pub use names::{NameError, SiteNames};
pub use titles::{SiteTitles, quoted};

/// The sites and members of a mesh.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Roster {
    sites: BTreeMap<CellName, RosterSite>,
    members: BTreeMap<NodeId, RosterMember>,
    moves: Vec<PendingMove>,
}

/// A site of the roster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RosterSite {
    /// Its name, which is its id unless an operator has recorded another.
    pub name: SiteName,
    /// Its state.
    pub state: SiteState,
}

/// The stage of a site's life.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SiteState {
    /// No node has joined it yet.
    Planned,
    /// It has or had members.
    Open,
    /// It was closed at this time.
    Closed(UnixMillis),
}

/// A member of the roster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RosterMember {
    /// The name that it last reported, which need not be unique.
    pub name: Option<String>,
    /// The labels that the mesh's authority or an admin has signed.
    pub bound: Labels,
    /// The labels that only the node itself has stated.
    pub claimed: Labels,
    /// The same in a hardened mesh, where they don't count.
    pub ignored: Labels,
}

impl Roster {
    /// The roster of `records`, which grant `rights`. `described` has the descriptions that are newer than the summaries:
    /// the [`Descriptions`] that this node has of members.
    pub fn of<'a>(
        records: impl IntoIterator<Item = &'a Record>,
        rights: &Rights,
        described: impl IntoIterator<Item = (NodeId, Description)>,
    ) -> Self {
        let mut roster = Self::default();
        let mut closed = ClosedSites::default();
        let mut sightings: BTreeMap<NodeId, (Option<UnixMillis>, Description)> = BTreeMap::new();
        for record in records {
            closed.add(record);
            if let Some((id, site)) = Site::of(record) {
                roster.site_entry(&id).name = site.name;
            } else if let Some((id, _)) = OfflineSite::of(record) {
                roster.site_entry(&id);
            } else if let Some((id, _)) = SiteRebuild::of(record) {
                // The summary of a revoked machine is void, and may have been the only record with the id.
                roster.site_entry(&id).state = SiteState::Open;
            } else if let RecordKey::Cell(site) = &record.key
                && let RecordBody::Cell(summary) = &record.body
            {
                // A summary alone is no site: nobody deletes it when the cell's nodes get another label.
                for (member, sighting) in listing::entries(summary, record.version.at.written()) {
                    if rights.is_hardened() && !rights.is_at(member.node, site) {
                        continue;
                    }

                    // After a move, two sites list the node.
                    if sightings.get(&member.node).is_none_or(|(at, _)| *at < sighting.at) {
                        let description = Description::of_labels(listing::about(&member).labels);
                        sightings.insert(member.node, (sighting.at, description));
                    }
                }
            }
        }

        let listed = sightings.into_iter().map(|(node, (_, description))| (node, description));
        let mut descriptions: BTreeMap<NodeId, Description> = listed.collect();
        let seen: Vec<NodeId> = described
            .into_iter()
            .map(|(node, description)| {
                descriptions.insert(node, description);
                node
            })
            .collect();
        // A node that has never had a peer has no membership record.
        let recorded = rights.recorded().map(|node| rights.present(node));
        for node in recorded.chain(seen) {
            let description = descriptions.get(&node).cloned().unwrap_or_default();
            roster.admit(node, rights, description);
        }

        for (id, at) in closed.iter() {
            roster.site_entry(id).state = SiteState::Closed(at);
        }
        roster
    }

    /// All sites by id, also the closed ones.
    pub fn sites(&self) -> impl Iterator<Item = (&CellName, &RosterSite)> {
        self.sites.iter()
    }

    /// The site with this id.
    pub fn site(&self, id: &CellName) -> Option<&RosterSite> {
        self.sites.get(id)
    }

    /// All members that are not revoked.
    pub fn members(&self) -> impl Iterator<Item = (NodeId, &RosterMember)> {
        self.members.iter().map(|(node, member)| (*node, member))
    }

    /// The members that belong to the site `id`, also those that are still moving there.
    pub fn members_of(&self, id: &CellName) -> impl Iterator<Item = (NodeId, &RosterMember)> {
        self.members().filter(move |(_, member)| member.site() == *id)
    }

    /// Whether the site of `instance` is closed, and has no member left that could take its data.
    pub fn has_ended(&self, instance: &StoreInstance) -> bool {
        let Some(id) = instance.cell() else { return false };
        let is_closed = self.site(&id).is_some_and(RosterSite::is_closed);
        is_closed && self.members_of(&id).next().is_none()
    }

    /// The member with this id.
    pub fn member(&self, node: NodeId) -> Option<&RosterMember> {
        self.members.get(&node)
    }

    /// The moves of members that have not been seen at their new sites.
    pub fn pending_moves(&self) -> &[PendingMove] {
        &self.moves
    }

    /// The index of the sites' names.
    pub fn names(&self) -> SiteNames {
        self.sites().map(|(id, site)| (id.clone(), site.name.clone(), site.is_closed())).collect()
    }

    fn admit(&mut self, node: NodeId, rights: &Rights, description: Description) {
        let bound = rights.bound_labels(node);
        let left = Some(CellName::of(&description.labels)).filter(|it| bound.is_moved_from(it));
        let bound = bound.labels().clone();
        let mut claimed = description.labels;
        claimed.retain(|label, _| !bound.contains_key(label));
        let ignored =
            if rights.is_hardened() { std::mem::take(&mut claimed) } else { Labels::new() };
        let member = RosterMember { name: description.name, bound, claimed, ignored };

        // The site of a revoked member may still have data, so it keeps its id.
        let is_revoked = rights.is_expelled(node);
        if (!is_revoked && member.is_described()) || member.label(CellName::LABEL).is_some() {
            self.site_entry(&member.site()).state = SiteState::Open;
        }
        if !is_revoked {
            self.moves.extend(left.map(|from| PendingMove { node, from, to: member.site() }));
            self.members.insert(node, member);
        }
    }

    fn site_entry(&mut self, id: &CellName) -> &mut RosterSite {
        let planned = || RosterSite { name: id.into(), state: SiteState::Planned };
        self.sites.entry(id.clone()).or_insert_with(planned)
    }
}

impl RosterSite {
    fn is_closed(&self) -> bool {
        matches!(self.state, SiteState::Closed(_))
    }
}

impl RosterMember {
    /// The value of a label, bound or claimed.
    pub fn label(&self, label: &str) -> Option<&str> {
        self.bound.get(label).or_else(|| self.claimed.get(label)).map(String::as_str)
    }

    /// Whether its site is known. A leaf lacks the claimed labels of the other leaves.
    pub fn is_described(&self) -> bool {
        self.name.is_some() || !self.claimed.is_empty() || self.label(CellName::LABEL).is_some()
    }

    /// All its labels, bound or claimed.
    pub fn labels(&self) -> Labels {
        self.claimed.clone().into_iter().chain(self.bound.clone()).collect()
    }

    /// The id of its site.
    pub fn site(&self) -> CellName {
        self.label(CellName::LABEL).and_then(|id| id.parse().ok()).unwrap_or_default()
    }
}
