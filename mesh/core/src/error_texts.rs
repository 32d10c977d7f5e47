//! The replacements of error texts that a hardened mesh keeps from other sites.
//!
//! Every site stores the reports and the summary of a hub, and an error at the office may quote any shop's data.

use wattle_contracts::id::AppName;
use wattle_contracts::wire::reasons::{Reason, awaits_model};

use crate::deployment::ReplicaTrouble;
use crate::rights::Rights;

/// The replacement of the details in a failure that a node announces.
const AT_OWN_SITE: &str = "run `wattle status` at that node's site for the reason";

/// The failure that a pilot reports to all sites, if the real one may contain one of its values, or the mesh is hardened.
pub(crate) const AT_CENTRAL_SITE: &str = "run `wattle status` at a central site for the reason";

/// Whether the reports of a node must quote no error of an app. All sites get them, unless it `is_leaf`.
pub fn are_withheld(rights: &Rights, is_leaf: bool) -> bool {
    rights.is_hardened() && !is_leaf
}

/// The replacement of an error that is in the log of `app`.
pub fn see_log(app: &AppName) -> String {
    format!("see: wattle logs {app}")
}

/// The announced failure `why` without its details. Other nodes interpret it in the same way.
pub fn without_details(why: &str) -> String {
    match ReplicaTrouble::of(why) {
        // These have only names and numbers.
        ReplicaTrouble::NoQuorum => why.into(),
        ReplicaTrouble::Unusable if Reason::LacksValue.matches(why) => why.into(),
        ReplicaTrouble::Unusable if awaits_model(why) => Reason::LoadingModel.to_string(),
        ReplicaTrouble::Unusable => AT_OWN_SITE.into(),
        ReplicaTrouble::Degraded => Reason::Degraded.with(AT_OWN_SITE),
        ReplicaTrouble::LogFailed => Reason::Degraded.with(Reason::LogFailed.with(AT_OWN_SITE)),
        ReplicaTrouble::Migrating => Reason::Migrating.with(AT_OWN_SITE),
        ReplicaTrouble::MigrationFailed => Reason::MigrationFailed.with(AT_OWN_SITE),
        ReplicaTrouble::Damaged => Reason::Damaged.with(AT_OWN_SITE),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_keeps_its_meaning_without_its_details() {
        let detail = "can't write `receipt-4711.pdf`";
        for why in [
            detail.into(),
            Reason::Degraded.with(detail),
            Reason::Degraded.with(Reason::LogFailed.with(detail)),
            Reason::Migrating.with(detail),
            Reason::MigrationFailed.with(detail),
            Reason::Damaged.with(detail),
        ] {
            let public = without_details(&why);
            assert!(!public.contains("4711"), "{public}");
            assert_eq!(ReplicaTrouble::of(&public), ReplicaTrouble::of(&why));
            // Each summary starts from the previous one.
            assert_eq!(without_details(&public), public);
        }
    }
}
