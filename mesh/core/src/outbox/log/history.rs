//! The subscriptions that a log has seen. They tell a message that has lost its subscriber from one that never had any.
//!
//! Each change of the subscriptions begins a *generation*. A group *succeeds* another for a subject if it has begun to take
//! the subject since the other one stopped, unless a third group of its app could equally be its former name. It is never a
//! guess: an inbox would skip the messages that the wrong one has recorded.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use wattle_contracts::id::{ComponentId, Subject, SubjectPattern};
use wattle_contracts::message::Group;

/// Maximum number of remembered subscriptions that have ended. The one that ended first is forgotten.
const MAX_ENDED: usize = 1024;

/// The present and former subscriptions.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct History {
    generation: u64,
    entries: Vec<Entry>,
    /// A number that changes when the store of the log is restored.
    pub(super) lineage: u64,
}

/// One pattern of one group.
#[derive(Debug, Serialize, Deserialize)]
struct Entry {
    group: Group,
    pattern: SubjectPattern,
    /// The last component that has handled it.
    #[serde(default)]
    component: Option<ComponentId>,
    since: u64,
    /// The first generation without it.
    until: Option<u64>,
    /// Its previous `since` and `until`, if it has come back.
    before: Option<(u64, u64)>,
    /// Whether an operator has ended the wait for it. It still succeeds earlier groups.
    #[serde(default)]
    is_given_up: bool,
}

impl Entry {
    fn was_beside(&self, other: &Self) -> bool {
        let began_during = |one: &Self, other: &Self| {
            other.was_current(one.since) || one.before.is_some_and(|(at, _)| other.was_current(at))
        };
        began_during(self, other) || began_during(other, self)
    }

    fn was_current(&self, generation: u64) -> bool {
        (self.since..self.until.unwrap_or(u64::MAX)).contains(&generation)
            || self.before.is_some_and(|(since, until)| (since..until).contains(&generation))
    }
}

impl History {
    /// Records the present subscriptions, and returns whether they have changed.
    pub(super) fn update(&mut self, mut now: BTreeSet<(&Group, &SubjectPattern)>) -> bool {
        let current = self.entries.iter().filter(|entry| entry.until.is_none());
        if current.map(|entry| (&entry.group, &entry.pattern)).collect::<BTreeSet<_>>() == now {
            return false;
        }

        self.generation += 1;
        for entry in &mut self.entries {
            let count = now.len();
            now.retain(|(group, pattern)| (*group, *pattern) != (&entry.group, &entry.pattern));
            match (entry.until, now.len() < count) {
                (None, false) => entry.until = Some(self.generation),
                (Some(until), true) => {
                    entry.before = Some((entry.since, until));
                    entry.since = self.generation;
                    entry.until = None;
                    entry.is_given_up = false;
                }
                _ => {}
            }
        }
        self.entries.extend(now.into_iter().map(|(group, pattern)| Entry {
            group: group.clone(),
            pattern: pattern.clone(),
            component: None,
            since: self.generation,
            until: None,
            before: None,
            is_given_up: false,
        }));

        self.entries.sort_by_key(|entry| entry.until.unwrap_or(u64::MAX));
        let ended = self.entries.partition_point(|entry| entry.until.is_some());
        self.entries.drain(..ended.saturating_sub(MAX_ENDED));
        true
    }

    /// Records the components of the present groups, and returns whether one has changed.
    pub(super) fn update_components<'a>(
        &mut self,
        component_of: impl Fn(&Group) -> Option<&'a ComponentId>,
    ) -> bool {
        let mut is_changed = false;
        for entry in self.entries.iter_mut().filter(|entry| entry.until.is_none()) {
            let component = component_of(&entry.group);
            if entry.component.as_ref() != component {
                entry.component = component.cloned();
                is_changed = true;
            }
        }
        is_changed
    }

    /// Lets no new message wait for the former subscriptions of `group`. With an `heir`, only for those whose subjects that
    /// one takes. Returns whether any did.
    pub(super) fn give_up(&mut self, group: &Group, heir: Option<&Group>) -> bool {
        let current =
            self.entries.iter().filter(|it| it.until.is_none() && Some(&it.group) == heir);
        let taken: Vec<SubjectPattern> = current.map(|entry| entry.pattern.clone()).collect();

        let mut is_changed = false;
        for entry in self.entries.iter_mut().filter(|it| it.until.is_some() && it.group == *group) {
            if heir.is_none() || entry.pattern.is_covered_by(&taken) {
                is_changed |= !std::mem::replace(&mut entry.is_given_up, true);
            }
        }
        is_changed
    }

    /// The groups that take `subject`.
    pub(super) fn current(&self, subject: &Subject) -> BTreeSet<&Group> {
        let current = self.entries.iter().filter(|entry| entry.until.is_none());
        current.filter(|entry| entry.pattern.matches(subject)).map(|entry| &entry.group).collect()
    }

    /// Whether `group` takes any subject.
    pub(super) fn is_current(&self, group: &Group) -> bool {
        self.entries.iter().any(|entry| entry.until.is_none() && entry.group == *group)
    }

    /// Whether `group` has given up a subject, or has none.
    pub(super) fn has_stopped(&self, group: &Group) -> bool {
        self.entries.iter().any(|entry| entry.until.is_some() && entry.group == *group)
            || !self.is_current(group)
    }

    /// The generation of the newest subscription that `group` has.
    pub(super) fn last_subscribed(&self, group: &Group) -> Option<u64> {
        let own = self.entries.iter().filter(|it| it.until.is_none() && it.group == *group);
        own.map(|entry| entry.since).max()
    }

    /// The groups that have never subscribed beside `group`, such as its other names.
    pub(super) fn never_beside(&self, group: &Group) -> BTreeSet<&Group> {
        let own = || self.entries.iter().filter(|entry| entry.group == *group);
        let is_beside = |one: &&Entry| own().any(|it| it.was_beside(one));
        let beside: BTreeSet<&Group> =
            self.entries.iter().filter(is_beside).map(|it| &it.group).collect();
        self.entries.iter().map(|entry| &entry.group).filter(|it| !beside.contains(it)).collect()
    }

    /// Whether two groups have taken `subject` at the same time.
    pub(super) fn have_shared(&self, one: &Group, other: &Group, subject: &Subject) -> bool {
        self.of(one, subject).any(|one| self.of(other, subject).any(|it| it.was_beside(one)))
    }

    /// The groups that `group` succeeds for `subject`.
    pub(super) fn predecessors(&self, group: &Group, subject: &Subject) -> BTreeSet<&Group> {
        let ended = self.entries.iter().take_while(|entry| entry.until.is_some());
        let mut groups: BTreeSet<&Group> =
            ended.filter(|entry| entry.pattern.matches(subject)).map(|it| &it.group).collect();
        groups.retain(|former| self.succeeds(group, former, subject));
        groups
    }

    /// The groups that have stopped taking `subject`, and that no other [replaces](History::replaces).
    pub(super) fn bereft(
        &self,
        subject: &Subject,
        is_declared: impl Fn(&Group) -> bool,
    ) -> BTreeSet<&Group> {
        let ended = self.entries.iter().filter(|it| it.until.is_some() && !it.is_given_up);
        let ended = ended.filter(|entry| entry.pattern.matches(subject));
        let mut groups: BTreeSet<&Group> = ended.map(|entry| &entry.group).collect();
        groups.retain(|group| {
            let mut others = self.entries.iter().map(|entry| &entry.group);
            self.stopped(group, subject).is_some()
                && !others.any(|other| self.replaces(other, (group, is_declared(group)), subject))
        });
        groups
    }

    /// Whether `later` succeeds `former` for `subject`.
    pub(super) fn succeeds(&self, later: &Group, former: &Group, subject: &Subject) -> bool {
        let component = |group: &Group| {
            let own = |it: &&Entry| it.group == *group && it.pattern.matches(subject);
            self.entries.iter().rfind(own).and_then(|entry| entry.component.as_ref())
        };
        let is_own =
            |group: &Group| component(group).is_some_and(|it| Some(it) == component(later));
        // One change has replaced it with `later`, and its own component has no new group.
        let is_renamed = |group: &Group| {
            let stopped = self.stopped(group, subject);
            let mut heirs = self.entries.iter().map(|entry| &entry.group);
            self.of(later, subject).any(|entry| Some(entry.since) == stopped)
                && !heirs
                    .any(|it| component(it) == component(group) && self.follows(it, group, subject))
        };
        let is_rival = |other: &Group| {
            let is_as_recent = self.stopped(other, subject) >= self.stopped(former, subject);
            let has_claim = match (is_own(former), is_own(other)) {
                (false, true) => is_as_recent || !is_renamed(former),
                (true, false) => {
                    self.stopped(other, subject) > self.stopped(former, subject)
                        && is_renamed(other)
                }
                _ => is_as_recent,
            };
            has_claim && !self.never_beside(former).contains(other)
        };
        let groups = self.entries.iter().map(|entry| &entry.group);
        let mut others = groups.filter(|it| *it != former && it.app == later.app);
        self.follows(later, former, subject)
            && !others.any(|other| self.follows(later, other, subject) && is_rival(other))
    }

    /// Whether `later` has begun to take `subject` since `former` stopped.
    fn follows(&self, later: &Group, former: &Group, subject: &Subject) -> bool {
        self.stopped(former, subject).is_some_and(|stopped| {
            // A node that starts may lack the records of both groups for a moment.
            let was_beside = |entry: &Entry| entry.was_current(stopped.saturating_sub(1));
            self.of(later, subject).any(|entry| entry.since >= stopped)
                && !self.of(later, subject).any(was_beside)
        })
    }

    /// Whether `later` succeeds `former` for good. One that `is_declared` may only have a typing error, and keeps its claim unless
    /// the same change of its app has given the subject to `later`.
    pub(super) fn replaces(
        &self,
        later: &Group,
        (former, is_declared): (&Group, bool),
        subject: &Subject,
    ) -> bool {
        let stopped = self.stopped(former, subject);
        let is_handed_over = later.app == former.app
            && self.of(later, subject).any(|entry| Some(entry.since) == stopped);
        self.succeeds(later, former, subject) && (!is_declared || is_handed_over)
    }

    /// The generation since which `group` no longer takes `subject`.
    fn stopped(&self, group: &Group, subject: &Subject) -> Option<u64> {
        let ends = self.of(group, subject).map(|entry| entry.until.unwrap_or(u64::MAX));
        ends.max().filter(|until| *until != u64::MAX)
    }

    fn of<'a>(&'a self, group: &'a Group, subject: &'a Subject) -> impl Iterator<Item = &'a Entry> {
        self.entries.iter().filter(|entry| entry.group == *group && entry.pattern.matches(subject))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    /// The history of `steps`, each a list of `GROUP:PATTERN`.
    fn history(steps: &[&str]) -> History {
        let mut history = History::default();
        for step in steps {
            let pairs = step.split_whitespace().map(|pair| pair.split_once(':').unwrap());
            let all: Vec<(Group, SubjectPattern)> =
                pairs.map(|(group, it)| (group.parse().unwrap(), it.parse().unwrap())).collect();
            assert!(history.update(all.iter().map(|(group, it)| (group, it)).collect()));
            assert!(!history.update(all.iter().map(|(group, it)| (group, it)).collect()));
        }
        history
    }

    #[test]
    fn a_move_ends_the_wait_only_for_the_subjects_that_the_other_group_takes() {
        let [a, b] = ["a", "b"].map(|name| name.parse::<Group>().unwrap());
        let mut history = history(&["a:sales.> a:stock b:stock", "b:stock"]);
        assert!(history.give_up(&a, Some(&b)));
        assert!(history.bereft(&"stock".parse().unwrap(), |_| false).is_empty());
        assert_eq!(
            Vec::from_iter(history.bereft(&"sales.north".parse().unwrap(), |_| false)),
            [&a]
        );
    }

    #[test]
    fn a_declared_group_keeps_its_claim_unless_its_app_hands_the_subject_over() {
        let subject = "sales.north".parse().unwrap();
        let books = "chain/books".parse::<Group>().unwrap();
        for (steps, keeps_claim) in [
            (&["chain/books:sales.>", "", "chain/reports:sales.>"][..], true),
            (&["chain/books:sales.>", "reports:sales.>"], true),
            (&["chain/books:sales.>", "chain/reports:sales.>"], false),
        ] {
            let history = history(steps);
            assert_eq!(
                history.bereft(&subject, |_| true).contains(&books),
                keeps_claim,
                "{steps:?}"
            );
            assert!(history.bereft(&subject, |_| false).is_empty(), "{steps:?}");
        }
    }

    #[test]
    fn a_group_succeeds_one_of_several_only_if_their_components_tell_which() {
        let (subject, pattern) = ("sales".parse().unwrap(), "sales".parse().unwrap());
        // Each step lists `GROUP:COMPONENT`.
        for (steps, predecessors) in [
            (&["a:x b:y", "new:x other:y"][..], "a"),
            (&["a:x b:y", "new:x"], "a"),
            (&["a:x b:y", "new:z"], ""),
            (&["a:x b:x", "new:x other:x"], ""),
            (&["a:x b:x", "b:x", "new:x"], "b"),
            (&["a:x b:y", "b:y", "new:z"], "b"),
            (&["a:x b:y", "b:y", "new:x"], "b"),
            (&["a:x b:y", "b:y", "new:x other:y"], "a"),
            (&["a:x", "b:y", "new:z"], "a b"),
        ] {
            let mut history = History::default();
            for step in steps {
                let pairs = step.split(' ').map(|pair| pair.split_once(':').unwrap());
                let in_app = |name| format!("app/{name}");
                let all: BTreeMap<Group, ComponentId> = pairs
                    .map(|(group, it)| {
                        (in_app(group).parse().unwrap(), in_app(it).parse().unwrap())
                    })
                    .collect();
                history.update(all.keys().map(|group| (group, &pattern)).collect());
                history.update_components(|group| all.get(group));
            }
            let found = history.predecessors(&"app/new".parse().unwrap(), &subject);
            let found: Vec<String> = found.iter().map(|group| group.name.to_string()).collect();
            assert_eq!(found.join(" "), predecessors, "{steps:?}");
        }
    }

    #[test]
    fn giving_up_a_group_does_not_revive_its_predecessor() {
        let subject = "sales.north".parse().unwrap();
        let [a, b] = ["a", "b"].map(|name| name.parse::<Group>().unwrap());
        let mut history = history(&["a:sales.>", "b:sales.>", ""]);
        assert!(history.give_up(&b, None) && !history.give_up(&b, None));
        assert!(history.bereft(&subject, |_| false).is_empty());
        assert_eq!(Vec::from_iter(history.predecessors(&b, &subject)), [&a]);
    }

    #[test]
    fn a_subject_waits_for_its_last_group_until_that_returns_or_has_a_successor() {
        let subject = "sales.north".parse().unwrap();
        let [a, b] = ["a", "b"].map(|name| name.parse::<Group>().unwrap());
        for (steps, bereft, b_succeeds_a) in [
            (&["a:stock", "b:stock"][..], vec![], false),
            (&["a:sales.>", "a:sale.>"], vec![&a], false),
            (&["a:sales.>", "a:sale.>", "a:sales.*"], vec![], false),
            (&["a:sales.>", "b:sales.>"], vec![], true),
            (&["a:sales.>", "", "b:>"], vec![], true),
            (&["a:sales.>", "b:sales.>", "b:sale.>"], vec![&b], true),
            (&["b:sales.>", "a:sales.>", "b:sales.>"], vec![], true),
            (&["a:sales.> b:sales.>", "b:sales.>"], vec![&a], false),
            (&["a:sales.> b:sales.>", "", "b:sales.>"], vec![&a], false),
        ] {
            let history = history(steps);
            assert_eq!(Vec::from_iter(history.bereft(&subject, |_| false)), bereft, "{steps:?}");
            assert_eq!(history.succeeds(&b, &a, &subject), b_succeeds_a, "{steps:?}");
        }
    }
}
