//! The values with which a site tries or runs a version, as verdicts name them. They state when each value was set, and
//! never the value itself.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::id::{ConfigName, Digest};
use crate::trust::UnixMillis;

/// Number of digest characters in the [tag](ValueRevisions::tag) of revisions.
const TAG_LENGTH: usize = 12;

/// The time at which each value got its state. Values that a site has never set are left out.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ValueRevisions(BTreeMap<ConfigName, UnixMillis>);

impl ValueRevisions {
    /// Whether the site has set none of the values.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The revision of `name`; 0 if the site had never set it.
    pub fn of(&self, name: &ConfigName) -> UnixMillis {
        self.0.get(name).copied().unwrap_or(UnixMillis(0))
    }

    /// The values with their revisions.
    pub fn iter(&self) -> impl Iterator<Item = (&ConfigName, UnixMillis)> {
        self.0.iter().map(|(name, since)| (name, *since))
    }

    /// The time of the last change; 0 if there was none.
    pub fn newest(&self) -> UnixMillis {
        self.0.values().copied().max().unwrap_or(UnixMillis(0))
    }

    /// A number that grows with each change of a value.
    pub fn rank(&self) -> u64 {
        self.0.values().fold(0, |sum: u64, since| sum.saturating_add(since.0))
    }

    /// A short text that tells these revisions from others, in the id of a trial.
    pub(super) fn tag(&self) -> String {
        let text = serde_json::to_vec(self).unwrap_or_default();
        Digest::of(&text).hex().chars().take(TAG_LENGTH).collect()
    }
}

impl FromIterator<(ConfigName, UnixMillis)> for ValueRevisions {
    fn from_iter<I: IntoIterator<Item = (ConfigName, UnixMillis)>>(all: I) -> Self {
        Self(all.into_iter().filter(|(_, since)| *since != UnixMillis(0)).collect())
    }
}

/// The part of an app that a trial at a site changes, and against which its failure counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum TrialSubject {
    /// The version, with the values that were proven at the site as far as it has the same ones.
    #[default]
    Version,
    /// The version and some values. After a failure, the site tries the version with the proven values.
    Both,
    /// Only the values of a version that the site runs.
    Values,
}

impl TrialSubject {
    pub(super) fn is_version(&self) -> bool {
        *self == Self::Version
    }
}
