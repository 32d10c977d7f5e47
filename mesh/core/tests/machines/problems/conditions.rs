//! The announcements of what only a node knows.

use proptest::prelude::*;
use wattle_contracts::id::Labels;
use wattle_mesh_core::backlog;
use wattle_mesh_core::problems::{ConditionAnnouncer, Conditions, LOW_DISK_BYTES, Sample};

use super::at;

/// The announcements during a day with a sample every five seconds.
fn announcements(sample: impl Fn(u64) -> Sample) -> Vec<String> {
    let mut announcer = ConditionAnnouncer::default();
    let announce = |second: u64| {
        let conditions = announcer.handle(at(second).0, sample(second))?;
        Some(conditions.names().collect::<Vec<_>>().join(","))
    };
    (0..24 * 3600).step_by(5).filter_map(announce).collect()
}

fn disk(left: u64) -> Sample {
    Sample { disk_left: Some(left), ..Sample::default() }
}

#[test]
fn a_healthy_node_announces_nothing_and_a_disk_at_the_limit_once() {
    assert!(announcements(|second| disk(2 * LOW_DISK_BYTES + second)).is_empty());
    assert_eq!(announcements(|second| disk(LOW_DISK_BYTES - 500 + second % 1000)), ["disk-low"]);

    let filling = |second: u64| disk([1 << 20, 0, 1 << 40][(second / 30_000) as usize]);
    assert_eq!(announcements(filling), ["disk-low", "disk-low,disk-full", ""]);
}

#[test]
fn a_flapping_condition_is_announced_ever_more_seldom() {
    let flapping = |second| Sample { has_wrong_clock: second % 200 < 100, ..Sample::default() };
    assert_eq!(announcements(flapping).len(), 7);

    let stepped = |second| Sample { has_wrong_clock: second % 600 < 20, ..Sample::default() };
    assert!(announcements(stepped).is_empty());

    let moving = |second| Sample { has_stale_history: second % 600 < 200, ..Sample::default() };
    assert!(announcements(moving).is_empty());
}

proptest! {
    #[test]
    fn only_known_conditions_are_read_and_a_release_without_them_hides_their_label(text in ".*") {
        let known = Conditions::named(["disk-low", "wrong-clock"]);
        let mut labels = Labels::new();
        known.announce(&mut labels);

        let mut older = labels.clone();
        prop_assert!(backlog::take(&mut older).is_empty() && older.is_empty());

        labels.values_mut().for_each(|value| value.push_str(&format!(",!{}", text.replace(',', ""))));
        prop_assert_eq!(Conditions::take(&mut labels), known);
        prop_assert!(labels.is_empty());
    }
}
