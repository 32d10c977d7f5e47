//! The findings of an integrity check, for every kind of store.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{Notify, OwnedMutexGuard};
use wattle_contracts::id::ComponentId;
use wattle_contracts::wire::reasons::Reason;
use wattle_node_local::store_report::Damage;

/// The names under which a node's own data is reported and repaired, beside the stores of apps.
pub(crate) const RECORDS: &str = "wattle/records";
pub(crate) const MESSAGES: &str = "wattle/messages";
/// The name under which damaged artifacts are reported and repaired.
pub const ARTIFACTS: &str = "wattle/artifacts";
/// The parts of `state.redb` that belong to no single store.
pub const DATABASE: &str = "wattle/database";

/// Signalled when a read finds damage, so that the background check runs early.
static DAMAGE_SEEN: Notify = Notify::const_new();

/// Polled during a check or a repair; `true` cancels it.
pub type IsCancelled = Arc<dyn Fn() -> bool + Send + Sync>;

/// Reports that a read has found damage.
pub fn note_damage() {
    DAMAGE_SEEN.notify_one();
}

/// Completes once a read has found damage.
pub async fn damage_seen() {
    DAMAGE_SEEN.notified().await;
}

/// The damage that the latest checks have found on a node.
#[derive(Default)]
pub struct KnownDamage {
    found: Mutex<BTreeSet<Damage>>,
    cleared: Notify,
    turn: Arc<tokio::sync::Mutex<()>>,
}

impl KnownDamage {
    /// Each damaged store, with a text for operators.
    pub fn stores(&self) -> BTreeMap<ComponentId, String> {
        let entry = |Damage { store, problem, remedy, .. }: &Damage| {
            Some((store.parse().ok()?, Reason::Damaged.with(format_args!("{problem}; {remedy}"))))
        };
        self.found.lock().iter().filter_map(entry).collect()
    }

    /// Replaces the entries of the stores that `is_settled` selects, logs new ones, and returns whether any changed.
    pub fn update(&self, is_settled: impl Fn(&str) -> bool, damage: &[Damage]) -> bool {
        let mut found = self.found.lock();
        let before = found.clone();
        found.retain(|damage| !is_settled(&damage.store));
        found.extend(damage.iter().cloned());
        found.difference(&before).for_each(|damage| {
            tracing::error!("found damaged data (see: wattle help damaged-data): {damage}")
        });
        if found.is_empty() && !before.is_empty() {
            self.cleared.notify_waiters();
        }
        *found != before
    }

    /// Completes when the last known damage is gone.
    pub async fn cleared(&self) {
        self.cleared.notified().await;
    }

    /// Held during a check or a repair.
    pub async fn turn(&self) -> OwnedMutexGuard<()> {
        Arc::clone(&self.turn).lock_owned().await
    }
}
