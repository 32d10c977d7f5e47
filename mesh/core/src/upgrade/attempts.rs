//! Tells a release that breaks networking from a line that drops during its trial.
//!
//! The program on trial can't tell them apart, and is rolled back in both cases. The previous program then takes the same
//! test. If it has no steady contact either, the trial says nothing about the release. If it has, the line may still have
//! returned just then, so only the second such result condemns the release. Until then the node repeats the trial.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use wattle_contracts::record::{Hlc, Upgrade};

use crate::time::Time;

/// Maximum number of trials of one upgrade on a node.
const MAX_TRIALS: u32 = 5;

/// Number of trials without contact, each followed by contact after the rollback, that condemn a release.
const MAX_STRIKES: u32 = 2;

/// Time that the previous program gets to find its peers after a rollback.
const REJOIN_TIME: Duration = Duration::from_secs(30);

/// Time that stores and components take to recover once contact is back.
const RECOVERY_TIME: Duration = Duration::from_secs(5);

/// A node's trials of one upgrade. The previous program and the one on trial share it on disk, so fields can only be added.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attempts {
    upgrade: Hlc,
    /// The node's contact before its last switch.
    contact: Contact,
    trials: u32,
    strikes: u32,
    /// Whether the last trial lacked that contact, and has not been judged yet.
    was_cut_off: bool,
}

/// The parts of the mesh that a node reaches.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Contact {
    /// Whether it reaches another node of its site.
    pub has_neighbours: bool,
    /// Whether it reaches another site.
    pub has_line: bool,
}

/// The timer of a process's contact, which starts over whenever a part of it is missing.
#[derive(Debug, Clone, Copy)]
pub struct ContactWatch {
    wanted: Contact,
    healthy_time: Duration,
    /// The last time at which a part was missing, or not yet observed.
    missed: Time,
}

/// The judgement of a trial that lacked contact.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Retrial {
    /// The node tries again, once its contact is steady.
    Due,
    /// The release is at fault, and its rollback stops the upgrade.
    Refused,
}

impl Attempts {
    /// Counts a trial of the upgrade `id`, by a node that has `contact` now.
    pub fn begin(earlier: Option<&Self>, id: Hlc, contact: Contact) -> Self {
        let earlier = earlier.filter(|earlier| earlier.is_of(id));
        Self {
            upgrade: id,
            contact,
            trials: earlier.map_or(0, |it| it.trials).saturating_add(1),
            strikes: earlier.map_or(0, |it| it.strikes),
            was_cut_off: false,
        }
    }

    /// Whether these are the trials of the upgrade `id`.
    pub fn is_of(&self, id: Hlc) -> bool {
        self.upgrade == id
    }

    /// Begins to watch for the contact that the node had before its last switch.
    pub fn watch(&self, now: Time, healthy_seconds: u32) -> ContactWatch {
        let healthy_time = Duration::from_secs(healthy_seconds.into());
        ContactWatch { wanted: self.contact, healthy_time, missed: now }
    }

    /// Notes that the program on trial starts. If it crashes or hangs, no line is to blame.
    pub fn note_start(&mut self) {
        self.was_cut_off = false;
    }

    /// Notes that the program on trial is being stopped before its proof.
    pub fn note_stop(&mut self, now: Time, watch: &ContactWatch) {
        self.was_cut_off = !watch.has_lasted(now, watch.healthy_time + RECOVERY_TIME);
    }

    /// Whether the last rollback has yet to be [judged](Self::judge).
    pub fn is_in_doubt(&self) -> bool {
        self.was_cut_off
    }

    /// Judges the last trial by the contact of the previous program; `None` while it is too early.
    pub fn judge(&mut self, now: Time, watch: &ContactWatch) -> Option<Retrial> {
        if watch.is_steady(now) {
            self.strikes = self.strikes.saturating_add(1);
        } else if now.elapsed() < REJOIN_TIME + watch.healthy_time {
            return None;
        }

        self.was_cut_off = false;
        Some(if self.strikes < MAX_STRIKES { Retrial::Due } else { Retrial::Refused })
    }

    /// The reason why the node tries `upgrade` no more, if its trials are used up.
    pub fn exhaustion(&self, upgrade: &Upgrade) -> Option<String> {
        (self.trials >= MAX_TRIALS).then(|| {
            format!(
                "it lost contact in {MAX_TRIALS} trials of {}; repeat the upgrade when its line is stable",
                upgrade.version
            )
        })
    }
}

impl ContactWatch {
    /// Notes the node's present contact.
    pub fn observe(&mut self, now: Time, contact: Contact) {
        let lacks_neighbours = self.wanted.has_neighbours && !contact.has_neighbours;
        if lacks_neighbours || (self.wanted.has_line && !contact.has_line) {
            self.missed = now;
        }
    }

    /// Whether the contact has lasted as long as a proof takes.
    pub fn is_steady(&self, now: Time) -> bool {
        self.has_lasted(now, self.healthy_time)
    }

    fn has_lasted(&self, now: Time, time: Duration) -> bool {
        self.wanted == Contact::default() || now.since(self.missed) >= time
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: Hlc = Hlc { millis: 7, counter: 0 };
    const LINE: Contact = Contact { has_neighbours: false, has_line: true };
    const HEALTHY: u32 = 30;

    fn at(second: u64) -> Time {
        Time::since_start(Duration::from_secs(second))
    }

    fn contact(has_line: bool) -> Contact {
        Contact { has_neighbours: false, has_line }
    }

    /// A trial that fails at its deadline. `is_up` tells whether it has its line in a second.
    fn failed(earlier: Option<&Attempts>, before: Contact, is_up: fn(u64) -> bool) -> Attempts {
        let mut attempts = Attempts::begin(earlier, ID, before);
        let mut watch = attempts.watch(at(0), HEALTHY);
        (0..=300).for_each(|second| watch.observe(at(second), contact(is_up(second))));
        attempts.note_stop(at(300), &watch);
        attempts
    }

    fn judged(attempts: &mut Attempts, is_up: fn(u64) -> bool) -> Retrial {
        assert!(attempts.is_in_doubt());
        let mut watch = attempts.watch(at(0), HEALTHY);
        let judge = |second| {
            watch.observe(at(second), contact(is_up(second)));
            attempts.judge(at(second), &watch)
        };
        (0..300).find_map(judge).unwrap()
    }

    #[test]
    fn a_release_is_condemned_when_only_the_previous_program_has_contact_twice() {
        let mut first = failed(None, LINE, |_| false);
        assert_eq!(judged(&mut first, |second| second > 3), Retrial::Due);
        let mut second = failed(Some(&first), LINE, |_| false);
        assert_eq!(judged(&mut second, |second| second > 3), Retrial::Refused);
        assert!(!second.is_in_doubt());
    }

    #[test]
    fn a_line_that_is_down_or_flaps_condemns_nothing_and_the_trials_are_bounded() {
        let upgrade = crate::upgrade::tests::upgrade("0.4.0");
        let lines: [fn(u64) -> bool; 2] = [|_| false, |second| second % 40 < 20];
        for is_up in lines {
            let mut last = None;
            for number in 1..=MAX_TRIALS {
                let mut attempts = failed(last.as_ref(), LINE, is_up);
                assert_eq!(judged(&mut attempts, is_up), Retrial::Due);
                assert_eq!(attempts.exhaustion(&upgrade).is_some(), number == MAX_TRIALS);
                last = Some(attempts);
            }
        }
    }

    #[test]
    fn a_trial_is_in_doubt_only_if_it_lacked_the_time_for_a_proof() {
        assert!(failed(None, LINE, |second| second > 290).is_in_doubt());
        assert!(!failed(None, LINE, |second| second > 100).is_in_doubt());
        assert!(!failed(None, Contact::default(), |_| false).is_in_doubt());
    }
}
