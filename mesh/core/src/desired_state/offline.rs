//! The members on one node's side of the air gaps. Only they count for a majority, and only they can be waited for.

use std::collections::BTreeSet;
use std::time::Duration;

use wattle_contracts::id::{CellName, NodeId};
use wattle_contracts::record::{MemberBinding, Record, RecordBody, RecordKey};
use wattle_contracts::trust::UnixMillis;

use super::DesiredState;
use crate::cells::listing;
use crate::offline::OfflineSites;
use crate::rights::BoundLabels;
use crate::time::Time;

/// Time in which a node of an offline site finds the neighbours that were set up with it. No office introduces them.
const DISCOVERY_TIME: Duration = Duration::from_secs(3);

impl DesiredState {
    /// The cells that are declared offline.
    pub fn offline_sites(&self) -> &OfflineSites {
        &self.offline_sites
    }

    /// The cell of this node, if that is an offline site.
    pub fn own_offline_site(&self) -> Option<&CellName> {
        self.offline_sites.site_of(&self.labels)
    }

    /// Those of `members` that no air gap separates from this node. `get` looks up a record.
    pub fn on_this_side<'a>(
        &self,
        members: impl IntoIterator<Item = NodeId>,
        get: impl Fn(&RecordKey) -> Option<&'a Record>,
    ) -> impl Iterator<Item = NodeId> {
        let own = self.own_offline_site();
        let matters = move |cell: &&CellName| own.is_none_or(|own| own == *cell);
        let bound_labels = move |node: NodeId, get: &dyn Fn(&RecordKey) -> Option<&'a Record>| {
            let RecordBody::Membership(record) = &get(&RecordKey::Membership(node))?.body else {
                return None;
            };
            let binding = get(&MemberBinding::new(node, None).key()).and_then(MemberBinding::of);
            let certificate = Some(&record.first_certificate);
            Some(BoundLabels::in_mesh(self.hardening(), node, certificate, binding.as_ref()))
        };

        let mut listed = BTreeSet::new();
        for cell in self.offline_sites.iter().map(|(cell, _)| cell).filter(matters) {
            if let Some(RecordBody::Cell(summary)) =
                get(&RecordKey::Cell(cell.clone())).map(|record| &record.body)
            {
                // A site can't take the nodes of another out of a majority by listing them.
                let may_be_there =
                    |node: &NodeId| bound_labels(*node, &get).is_none_or(|it| it.admits(cell));
                let entries = listing::entries(summary, UnixMillis(0));
                listed.extend(entries.iter().map(|(member, _)| member.node).filter(may_be_there));
            }
        }

        let invited_to = move |node| {
            let bound = bound_labels(node, &get)?;
            let is_bound = bound.site().is_some();
            self.offline_sites.site_of(bound.labels()).filter(|cell| is_bound && matters(cell))
        };
        members.into_iter().filter(move |node| {
            self.offline_sites.is_empty()
                || Some(*node) == self.me
                || own.is_some() == (listed.contains(node) || invited_to(*node).is_some())
        })
    }

    /// Whether this node can expect no other of `members` to connect.
    pub fn is_only_member<'a>(
        &self,
        now: Time,
        members: impl IntoIterator<Item = NodeId>,
        get: impl Fn(&RecordKey) -> Option<&'a Record>,
    ) -> bool {
        (self.own_offline_site().is_none() || now.elapsed() >= DISCOVERY_TIME)
            && self.on_this_side(members, get).nth(1).is_none()
    }
}
