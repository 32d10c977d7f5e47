//! The open sites whose members were all revoked.

use std::collections::BTreeSet;

use wattle_contracts::id::{Labels, NodeId};
use wattle_contracts::record::MemberBinding;

use super::{BoundLabels, Rights};

impl Rights {
    /// The bound labels of the revoked members of each open site that has no member left. The labels of the nodes that a
    /// rebuild has `replaced` count even if those only claimed them, since an operator has named that site.
    pub fn last_members_of_vacated_sites<'a>(
        &self,
        replaced: impl IntoIterator<Item = (NodeId, &'a Labels)>,
    ) -> Vec<BoundLabels> {
        let present = self.admitted.keys().map(|first| self.present(*first));
        let expelled = present.filter(|node| self.is_expelled(*node));
        let mut last: Vec<BoundLabels> = expelled.map(|node| self.bound_labels(node)).collect();
        last.extend(replaced.into_iter().map(|(node, labels)| {
            let binding =
                MemberBinding { labels: labels.clone(), ..MemberBinding::new(node, None) };
            BoundLabels::new(None, Some(&binding))
        }));
        last.retain(|member| !self.closed_sites.covers(member.labels()));
        if last.is_empty() {
            return last;
        }

        let occupied: BTreeSet<_> = self.roster().filter_map(|node| self.site_of(node)).collect();
        last.retain(|member| member.site().is_some_and(|site| !occupied.contains(&site)));
        last
    }
}
