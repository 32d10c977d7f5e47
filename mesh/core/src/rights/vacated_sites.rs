//! The open sites whose members were all revoked.

use std::collections::BTreeSet;

use super::{BoundLabels, Rights};

impl Rights {
    /// The bound labels of the revoked members of each open site that has no member left.
    pub fn last_members_of_vacated_sites(&self) -> Vec<BoundLabels> {
        let present = self.admitted.keys().map(|first| self.present(*first));
        let expelled = present.filter(|node| self.is_expelled(*node));
        let mut last: Vec<BoundLabels> = expelled.map(|node| self.bound_labels(node)).collect();
        last.retain(|member| !self.closed_sites.covers(member.labels()));
        if last.is_empty() {
            return last;
        }

        let occupied: BTreeSet<_> = self.roster().filter_map(|node| self.site_of(node)).collect();
        last.retain(|member| member.site().is_some_and(|site| !occupied.contains(&site)));
        last
    }
}
