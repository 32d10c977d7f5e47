//! This node's histories and read-only copies of stores, as metrics.

use wattle_node_api::FollowerInfo;

use super::{Family, gauge};

pub(super) fn families(followers: &[FollowerInfo]) -> [Family; 6] {
    let family = |name: &'static str, help, value_of: fn(&FollowerInfo) -> u64| {
        followers
            .iter()
            .fold(gauge(name, help), |family, one| family.with(labels(one), value_of(one)))
    };
    [
        family(
            "follower_from_timestamp_seconds",
            "The earliest restorable time of a history",
            |one| one.periods.first().map_or(0, |period| period.from_ms.div_ceil(1000)),
        ),
        family(
            "follower_to_timestamp_seconds",
            "The time up to which a history or a copy has all changes",
            |one| one.periods.last().map_or(0, |period| period.to_ms / 1000),
        ),
        family("follower_gaps", "Gaps between the restorable periods of a history", |one| {
            one.periods.len().saturating_sub(1) as u64
        }),
        family(
            "follower_trial_timestamp_seconds",
            "The time of the last trial restore; 0 if that has failed",
            |one| one.verified_ms.map_or(0, |time| time / 1000),
        ),
        family("follower_bytes", "The compressed size of a history or a copy", |one| one.bytes),
        family(
            "follower_problem",
            "1 if a history or a copy gets no changes, or has failed its trial restore",
            |one| one.problem.is_some().into(),
        ),
    ]
}

fn labels(follower: &FollowerInfo) -> Vec<(&'static str, String)> {
    let FollowerInfo { instance, kind, .. } = follower;
    let site = instance.site.as_ref().map(|site| site.value.clone()).unwrap_or_default();
    vec![("store", instance.store.to_string()), ("site", site), ("kind", kind.word().into())]
}
