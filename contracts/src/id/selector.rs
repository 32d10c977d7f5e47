//! Conditions on the labels of a node, as `on` states them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::Labels;

/// A condition that the labels of a node meet or don't.
pub trait LabelCondition {
    /// Whether a node with `labels` meets it.
    fn matches(&self, labels: &Labels) -> bool;
}

/// The node carries each of these labels.
impl LabelCondition for Labels {
    fn matches(&self, labels: &Labels) -> bool {
        self.iter().all(|(key, value)| labels.get(key) == Some(value))
    }
}

/// Selects the nodes that have one of the listed values for each label. An empty selector selects all nodes.
///
/// With one value for each label, it is encoded like [`Labels`].
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct LabelSelector(BTreeMap<String, BTreeSet<String>>);

impl LabelCondition for LabelSelector {
    fn matches(&self, labels: &Labels) -> bool {
        self.0.iter().all(|(key, values)| labels.get(key).is_some_and(|own| values.contains(own)))
    }
}

impl LabelSelector {
    /// The selector of all nodes.
    pub const fn new() -> Self {
        Self(BTreeMap::new())
    }

    /// Whether it selects all nodes.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether a node could meet it.
    pub fn is_satisfiable(&self) -> bool {
        self.0.values().all(|values| !values.is_empty())
    }

    /// Whether it has one value for each label, as Wattle 0.1 and 0.2 require.
    pub fn is_plain(&self) -> bool {
        self.0.values().all(|values| values.len() == 1)
    }

    /// Each label with its allowed values.
    pub fn iter(&self) -> impl Iterator<Item = (&String, &BTreeSet<String>)> {
        self.0.iter()
    }

    /// Allows exactly these `values` for the label `key`.
    pub fn set(&mut self, key: String, values: impl IntoIterator<Item = String>) {
        self.0.insert(key, values.into_iter().collect());
    }

    /// Keeps only the selected nodes whose label `key` is `value`. With `None`, no node remains.
    pub fn narrow(&mut self, key: &str, value: Option<&String>) {
        let is_allowed = |value: &&String| self.0.get(key).is_none_or(|all| all.contains(*value));
        let value = value.filter(is_allowed).cloned();
        self.set(key.into(), value);
    }

    /// The allowed values of the label `key`; `None` if the selector does not name it.
    pub fn values(&self, key: &str) -> Option<&BTreeSet<String>> {
        self.0.get(key)
    }

    /// Allows only those values of `key` that `other` allows too.
    pub fn narrow_like(&mut self, key: &str, other: &Self) {
        let Some(theirs) = other.values(key) else { return };
        let both = self.values(key).map_or_else(|| theirs.clone(), |own| own & theirs);
        self.0.insert(key.into(), both);
    }

    /// Whether a node could meet both selectors.
    pub fn overlaps(&self, other: &Self) -> bool {
        self.0.iter().all(|(key, own)| other.0.get(key).is_none_or(|all| !all.is_disjoint(own)))
    }

    /// Whether it selects every node that `other` selects.
    pub fn includes(&self, other: &Self) -> bool {
        self.0.iter().all(|(key, own)| other.0.get(key).is_some_and(|all| all.is_subset(own)))
    }

    /// The selector of the nodes that both select.
    #[must_use]
    pub fn and(&self, other: &Self) -> Self {
        let mut both = self.clone();
        for (key, values) in &other.0 {
            let own = both.0.entry(key.clone()).or_insert_with(|| values.clone());
            own.retain(|value| values.contains(value));
        }
        both
    }

    /// Each listed label and value, with this selector narrowed to it.
    pub fn alternatives(&self) -> impl Iterator<Item = (&String, &String, Self)> {
        let pairs = self.0.iter().flat_map(|(key, all)| all.iter().map(move |value| (key, value)));
        pairs.map(|(key, value)| {
            let mut narrowed = self.clone();
            narrowed.narrow(key, Some(value));
            (key, value, narrowed)
        })
    }

    /// Labels that a selected node may have: the first value of each.
    pub fn example(&self) -> Labels {
        let first = |(key, values): (&String, &BTreeSet<String>)| {
            Some((key.clone(), values.first()?.clone()))
        };
        self.0.iter().filter_map(first).collect()
    }
}

impl FromIterator<(String, String)> for LabelSelector {
    fn from_iter<I: IntoIterator<Item = (String, String)>>(labels: I) -> Self {
        let mut selector = Self::new();
        for (key, value) in labels {
            selector.0.entry(key).or_default().insert(value);
        }
        selector
    }
}

impl From<Labels> for LabelSelector {
    fn from(labels: Labels) -> Self {
        labels.into_iter().collect()
    }
}

impl<const N: usize> From<[(String, String); N]> for LabelSelector {
    fn from(labels: [(String, String); N]) -> Self {
        labels.into_iter().collect()
    }
}

/// Formats it as `cell=north|south, role=till`, or with `{:#}` without the spaces.
impl fmt::Display for LabelSelector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let comma = if f.alternate() { "," } else { ", " };
        for (index, (key, values)) in self.0.iter().enumerate() {
            let values: Vec<&str> = values.iter().map(String::as_str).collect();
            write!(f, "{}{key}={}", if index == 0 { "" } else { comma }, values.join("|"))?;
        }
        Ok(())
    }
}

/// The values of one label in JSON.
#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum AllowedValues {
    One(String),
    Several(BTreeSet<String>),
}

/// The binary encoding has no lists. `App::check_plain` keeps them out of it.
impl Serialize for LabelSelector {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if !serializer.is_human_readable() {
            return self.example().serialize(serializer);
        }
        serializer.collect_map(self.0.iter().map(|(key, values)| match values.first() {
            Some(only) if values.len() == 1 => (key, AllowedValues::One(only.clone())),
            _ => (key, AllowedValues::Several(values.clone())),
        }))
    }
}

impl<'de> Deserialize<'de> for LabelSelector {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if !deserializer.is_human_readable() {
            return Labels::deserialize(deserializer).map(Self::from);
        }
        let all = BTreeMap::<String, AllowedValues>::deserialize(deserializer)?;
        let all = all.into_iter().map(|(key, values)| match values {
            AllowedValues::One(only) => (key, BTreeSet::from([only])),
            AllowedValues::Several(values) => (key, values),
        });
        Ok(Self(all.collect()))
    }
}

/// Serde adapter for a flattened `on` in the API. Released clients read `on` as plain labels, so lists go into
/// `on_any`.
pub mod split_selector {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    use super::LabelSelector;

    #[derive(Serialize, Deserialize)]
    struct SplitSelector {
        on: LabelSelector,
        #[serde(default, skip_serializing_if = "LabelSelector::is_empty")]
        on_any: LabelSelector,
    }

    /// Writes the fields `on` and `on_any`.
    pub fn serialize<S: Serializer>(all: &LabelSelector, serializer: S) -> Result<S::Ok, S::Error> {
        let (on, on_any) = all.0.clone().into_iter().partition(|(_, values)| values.len() == 1);
        SplitSelector { on: LabelSelector(on), on_any: LabelSelector(on_any) }.serialize(serializer)
    }

    /// Reads the fields `on` and `on_any`.
    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<LabelSelector, D::Error> {
        let SplitSelector { mut on, on_any } = SplitSelector::deserialize(from)?;
        on.0.extend(on_any.0);
        Ok(on)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire;

    fn pairs<T: FromIterator<(String, String)>>(text: &str) -> T {
        let pairs = text.split(',').filter_map(|pair| pair.split_once('='));
        pairs.map(|(key, value)| (key.into(), value.into())).collect()
    }

    #[test]
    fn a_node_needs_one_of_the_values_of_each_label() {
        let tills: LabelSelector = pairs("cell=north,cell=south,role=till");
        assert_eq!(tills.to_string(), "cell=north|south, role=till");
        assert!(tills.matches(&pairs("cell=south,role=till,os=linux")));
        assert!(!tills.matches(&pairs("cell=east,role=till")));
        assert!(!tills.matches(&pairs("cell=south")));
    }

    #[test]
    fn narrowing_never_adds_a_node() {
        for (site, selected) in [(Some("north"), "north"), (Some("east"), ""), (None, "")] {
            let mut tills: LabelSelector = pairs("cell=north,cell=south");
            tills.narrow("cell", site.map(String::from).as_ref());
            for cell in ["north", "south", "east"] {
                assert_eq!(tills.matches(&pairs(&format!("cell={cell}"))), cell == selected);
            }
        }
    }

    #[test]
    fn a_plain_selector_is_encoded_like_labels() {
        let (labels, plain): (Labels, LabelSelector) = (pairs("a=1,b=2"), pairs("a=1,b=2"));
        assert_eq!(wire::encode(&plain).unwrap(), wire::encode(&labels).unwrap());
        assert_eq!(serde_json::to_value(&plain).unwrap(), serde_json::to_value(&labels).unwrap());
        let list: LabelSelector = pairs("a=1,a=2,b=2");
        let text = serde_json::to_string(&list).unwrap();
        assert_eq!(text, r#"{"a":["1","2"],"b":"2"}"#);
        assert_eq!(serde_json::from_str::<LabelSelector>(&text).unwrap(), list);
    }
}
