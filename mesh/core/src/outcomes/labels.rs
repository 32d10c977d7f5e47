//! The failing handlers of a node as reserved labels, which older nodes pass on.

use wattle_contracts::id::Labels;
use wattle_contracts::record::HandlerKey;

use super::FailingHandlers;

/// The prefix of an app's label. A node of 0.3 hides it like those of backlogs, and finds no backlog in it.
const LABEL: &str = "wattle.backlog.failing.";

/// Maximum number of apps in an announcement.
const MAX_APPS: usize = 32;

/// Maximum number of handlers of one app in it.
const MAX_HANDLERS: usize = 8;

/// Adds a node's failing handlers to its labels.
pub fn announce(labels: &mut Labels, failing: &FailingHandlers) {
    for (app, handlers) in failing.iter().take(MAX_APPS) {
        let keys = handlers.iter().take(MAX_HANDLERS).map(|key| format!("{:x}", key.0));
        labels.insert(format!("{LABEL}{app}"), keys.collect::<Vec<_>>().join("-"));
    }
}

/// Removes a node's failing handlers from its labels, and returns them.
pub fn take(labels: &mut Labels) -> FailingHandlers {
    let read = |(key, text): (&String, &String)| {
        let app = key.strip_prefix(LABEL)?.parse().ok()?;
        let keys = text.split('-').filter_map(|key| u32::from_str_radix(key, 16).ok());
        Some((app, keys.take(MAX_HANDLERS).map(HandlerKey).collect()))
    };

    let failing = labels.iter().filter_map(read).take(MAX_APPS).collect();
    labels.retain(|key, _| !key.starts_with(LABEL));
    failing
}
