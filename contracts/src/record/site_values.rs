//! The values that differ between sites, such as a tax rate. Apps read them with `{ from_site = "NAME" }`.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{Kept, Record, Right, SiteRecord};
use crate::id::ConfigName;
use crate::trust::UnixMillis;

/// Maximum number of earlier states that are kept of one value.
const MAX_EARLIER: usize = 16;

/// Maximum size of all earlier states together, in bytes of JSON.
const MAX_EARLIER_BYTES: usize = 32 * 1024;

/// Maximum number of removed values whose history is kept.
const MAX_REMOVED: usize = 64;

/// The values of one site, for all apps.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct SiteValues {
    /// The values, by name.
    pub values: BTreeMap<ConfigName, String>,
    /// The changes of each value. A machine that is new at the site finds the values that were proven there in them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    history: BTreeMap<ConfigName, History>,
}

/// The states of one value. The time at which a state began identifies it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct History {
    /// The time of the last change.
    since: UnixMillis,
    /// The earlier states, oldest first; `None` where the value was removed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    earlier: Vec<(UnixMillis, Option<String>)>,
}

impl SiteValues {
    /// The value that holds the site's time zone, which maintenance windows use.
    pub const ZONE: &str = "zone";

    /// The value that holds the site's name. The roster supplies it, so it can't be set.
    pub const NAME: &str = "name";

    /// The record that follows `current` if the site gets exactly these `values` at the time `now`.
    pub fn changed(
        current: Option<&Self>,
        values: BTreeMap<ConfigName, String>,
        now: UnixMillis,
    ) -> Self {
        Self::restated(current, values, &BTreeSet::new(), now)
    }

    /// Like [`Self::changed`], but the values in `confirmed` count as set `now` even if they stay the same.
    pub fn restated(
        current: Option<&Self>,
        values: BTreeMap<ConfigName, String>,
        confirmed: &BTreeSet<ConfigName>,
        now: UnixMillis,
    ) -> Self {
        let Self { values: before, mut history } = current.cloned().unwrap_or_default();

        // The time identifies a state, so it advances even if the clock is set back.
        let last = history.values().map(|one| one.since.0).max().unwrap_or(0);
        let now = UnixMillis(now.0.max(last.saturating_add(1)));

        let names = before.keys().chain(values.keys());
        let changed = names.filter(|name| before.get(*name) != values.get(*name));
        for name in changed.chain(confirmed).collect::<BTreeSet<_>>() {
            let one = history
                .entry(name.clone())
                .or_insert(History { since: UnixMillis(0), earlier: Vec::new() });
            if one.since != UnixMillis(0) {
                one.earlier.push((one.since, before.get(name).cloned()));
            }
            one.earlier.drain(..one.earlier.len().saturating_sub(MAX_EARLIER));
            one.since = now;
        }

        let mut next = Self { values, history };
        next.trim();
        next
    }

    /// The changes in the `superseded` records of a site that its `current` one has undone without knowing them. `None`
    /// is a removal. Of two changes to the same value, the later one counts, so the earlier one is not among these.
    pub fn overwritten<'a>(
        current: &Record,
        superseded: impl IntoIterator<Item = &'a Record>,
    ) -> BTreeMap<ConfigName, Option<String>> {
        let others: Vec<Self> =
            superseded.into_iter().filter_map(|record| Some(Self::of(record)?.1)).collect();
        let mut overwritten = BTreeMap::new();
        if others.is_empty() {
            return overwritten;
        }

        let Some((_, current)) = Self::of(current) else { return overwritten };
        for name in others.iter().flat_map(|other| other.history.keys()) {
            if let Some(last) = others.iter().max_by_key(|other| other.changed_at(name))
                && last.changed_at(name) > current.changed_at(name)
                && last.values.get(name) != current.values.get(name)
            {
                overwritten.insert(name.clone(), last.values.get(name).cloned());
            }
        }
        overwritten
    }

    /// The time at which `name` was last set or removed; 0 if it never was.
    pub fn changed_at(&self, name: &ConfigName) -> UnixMillis {
        self.history.get(name).map_or(UnixMillis(0), |one| one.since)
    }

    /// The state that `name` got at the time `since`, which is `None` if it had no value. The outer `None` means that
    /// this record does not have that state.
    pub fn state(&self, name: &ConfigName, since: UnixMillis) -> Option<Option<&str>> {
        if since == self.changed_at(name) {
            return Some(self.values.get(name).map(String::as_str));
        }
        if since == UnixMillis(0) {
            return Some(None);
        }
        let mut earlier = self.history.get(name)?.earlier.iter();
        earlier.find(|(at, _)| *at == since).map(|(_, value)| value.as_deref())
    }

    /// The earlier values of `name` that this record still has.
    pub fn earlier(&self, name: &ConfigName) -> impl Iterator<Item = &str> {
        let states = self.history.get(name).into_iter().flat_map(|one| &one.earlier);
        states.filter_map(|(_, value)| value.as_deref())
    }

    /// Drops the oldest history until the rest is within its limits.
    fn trim(&mut self) {
        let removed = self.history.iter().filter(|(name, _)| !self.values.contains_key(*name));
        let mut removed: Vec<_> = removed.map(|(name, one)| (one.since, name.clone())).collect();
        removed.sort();
        for (_, name) in removed.iter().rev().skip(MAX_REMOVED) {
            self.history.remove(name);
        }

        let size = |state: &(UnixMillis, Option<String>)| {
            serde_json::to_vec(state).map_or(0, |bytes| bytes.len())
        };
        let mut bytes: usize = self.history.values().flat_map(|one| &one.earlier).map(size).sum();
        while bytes > MAX_EARLIER_BYTES {
            // The value that has changed most often loses a state first, so that the others keep their last ones.
            let longest = self.history.values_mut().max_by_key(|one| one.earlier.len());
            let Some(one) = longest.filter(|one| !one.earlier.is_empty()) else { break };
            bytes -= size(&one.earlier.remove(0));
        }
    }
}

impl SiteRecord for SiteValues {
    const KIND: &'static str = "site-values";
    const RIGHT: Right = Right::Mesh;
    const KEPT: Kept = Kept::History;
}

#[cfg(test)]
mod tests {
    use proptest::collection::{btree_map, vec};
    use proptest::prelude::*;

    use super::*;
    use crate::key::SigningKey;
    use crate::record::Hlc;

    fn tax(value: &str) -> BTreeMap<ConfigName, String> {
        [("tax".parse().unwrap(), value.to_owned())].into()
    }

    #[test]
    fn a_record_has_a_fixed_format_and_changes_only_with_a_value() {
        let first = SiteValues::changed(None, tax("19"), UnixMillis(7));
        let second = SiteValues::changed(Some(&first), tax("20"), UnixMillis(3));
        assert_eq!(
            serde_json::to_string(&second).unwrap(),
            r#"{"values":{"tax":"20"},"history":{"tax":{"since":8,"earlier":[[7,"19"]]}}}"#
        );
        assert_eq!(SiteValues::changed(Some(&second), tax("20"), UnixMillis(99)), second);
    }

    #[test]
    fn a_change_counts_as_overwritten_until_its_value_is_set_again_or_confirmed() {
        let overwritten = |current: &SiteValues, superseded: &[&SiteValues]| {
            let signer = SigningKey::from_seed([6; 32]).unwrap();
            let record = |values: &SiteValues| {
                let key = SiteValues::key(&"north".parse().unwrap());
                Record::sign(&signer, key, Hlc::default(), values.to_body()).unwrap()
            };
            let superseded: Vec<Record> = superseded.iter().copied().map(record).collect();
            serde_json::to_string(&SiteValues::overwritten(&record(current), &superseded)).unwrap()
        };
        let set = |before: &SiteValues, name: &str, value: &str, now| {
            let mut values = before.values.clone();
            values.insert(name.parse().unwrap(), value.into());
            SiteValues::changed(Some(before), values, UnixMillis(now))
        };

        let base = SiteValues::changed(None, tax("19"), UnixMillis(10));
        let raised = set(&base, "tax", "20", 20);
        let removed = SiteValues::changed(Some(&raised), BTreeMap::new(), UnixMillis(25));
        let other = set(&base, "plc", "a", 30);
        assert_eq!(overwritten(&raised, &[&base]), "{}");
        assert_eq!(overwritten(&other, &[&raised]), r#"{"tax":"20"}"#);
        assert_eq!(overwritten(&other, &[&removed, &raised]), r#"{"tax":null}"#);
        assert_eq!(overwritten(&set(&other, "plc", "b", 40), &[&raised]), r#"{"tax":"20"}"#);
        assert_eq!(overwritten(&set(&other, "tax", "7", 40), &[&raised]), "{}");

        let names = ["tax".parse().unwrap()].into();
        let kept = SiteValues::restated(Some(&other), other.values.clone(), &names, UnixMillis(40));
        assert_eq!(overwritten(&kept, &[&raised]), "{}");
    }

    #[test]
    fn the_history_of_long_values_is_bounded() {
        let mut record = SiteValues::default();
        for number in 0..100 {
            let values = tax(&format!("{number:4000}"));
            record = SiteValues::changed(Some(&record), values, UnixMillis(0));
        }
        assert!(serde_json::to_vec(&record).unwrap().len() < MAX_EARLIER_BYTES + 5000);
        assert!(record.state(&"tax".parse().unwrap(), UnixMillis(99)).is_some());
    }

    proptest! {
        #[test]
        fn every_recent_state_is_found_by_its_time(
            changes in vec((btree_map("[ab]", "[xy]", 0..3), 0u64..9), 1..=MAX_EARLIER),
        ) {
            let mut all: Vec<SiteValues> = Vec::new();
            for (values, now) in changes {
                let values = values.into_iter().map(|(name, value)| (name.parse().unwrap(), value));
                all.push(SiteValues::changed(all.last(), values.collect(), UnixMillis(now)));
            }

            for earlier in &all {
                for name in ["a", "b"] {
                    let name: ConfigName = name.parse().unwrap();
                    let found = all.last().unwrap().state(&name, earlier.changed_at(&name));
                    prop_assert_eq!(found, Some(earlier.values.get(&name).map(String::as_str)));
                }
            }
        }
    }
}
