//! The check before a restore that the version which fits the restored data can start.

use serde::{Deserialize, Serialize};
use wattle_contracts::id::LocalName;
use wattle_contracts::record::{App, RestoreState, StoreInstance};

use super::uses_store;
use crate::desired_state::Target;

/// Whether a component or a provider can start, as far as that is known without its data. The variants go from worst to best.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Startability {
    /// It can't, for this reason.
    Refused(String),
    /// It is being fetched or compiled.
    Pending,
    /// It can.
    Ready,
}

impl Startability {
    /// The result for several parts.
    pub fn of_all(parts: impl IntoIterator<Item = Self>) -> Self {
        parts.into_iter().min().unwrap_or(Self::Ready)
    }

    /// The state of a store that has to wait because of this result.
    pub fn obstacle(self) -> Option<RestoreState> {
        match self {
            Self::Refused(why) => Some(RestoreState::Unstartable(why)),
            Self::Pending => Some(RestoreState::Preparing),
            Self::Ready => None,
        }
    }
}

/// The components and providers of `next` that must be able to start before `instance` is restored.
///
/// Those that are the same in the `replaced` version don't count: waiting would gain nothing. Neither do the parts of sites
/// count for a shared store, which no single site may hold up.
pub fn parts_to_check<'a>(
    next: &'a App,
    replaced: Option<&App>,
    instance: &StoreInstance,
) -> Vec<(&'a LocalName, Target<'a>)> {
    let mut parts = Vec::new();
    for (name, spec) in &next.components {
        let before = replaced.and_then(|app| app.components.get(name));
        if spec.max_replicas() > 0 && before != Some(spec) {
            parts.push((name, Target::Component(spec)));
        }
    }
    for (name, spec) in &next.providers {
        let before = replaced.and_then(|app| app.providers.get(name));
        if before.is_none_or(|old| old.kind != spec.kind || old.migrations != spec.migrations) {
            parts.push((name, Target::Provider(spec)));
        }
    }

    parts.retain(|(name, part)| match instance.site {
        Some(_) => part.per().is_some() || uses_store(next, name, instance),
        None => part.per().is_none(),
    });
    parts
}
