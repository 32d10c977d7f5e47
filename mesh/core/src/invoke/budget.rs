//! The retry budget: a token bucket that calls fill and extra attempts drain.

use std::collections::BTreeMap;

use wattle_contracts::id::ComponentId;

/// Credit that a call earns, in thousandths of an attempt: one call in ten may be retried.
const CREDIT_PER_CALL: u32 = 100;

/// Cost of an attempt after the first.
const CREDIT_PER_RETRY: u32 = 1000;

/// Maximum and initial credit: ten attempts.
const MAX_CREDIT: u32 = 10 * CREDIT_PER_RETRY;

/// Maximum number of targets with a budget. Calls of further targets are not retried.
pub const MAX_BUDGETS: usize = 4096;

/// The budget of one target.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Budget(u32);

impl Default for Budget {
    fn default() -> Self {
        Self(MAX_CREDIT)
    }
}

impl Budget {
    /// Adds the credit for one call.
    pub fn earn(&mut self) {
        self.0 = self.0.saturating_add(CREDIT_PER_CALL).min(MAX_CREDIT);
    }

    /// Pays for another attempt, if that can be afforded.
    pub fn spend(&mut self) -> bool {
        let left = self.0.checked_sub(CREDIT_PER_RETRY);
        self.0 = left.unwrap_or(self.0);
        left.is_some()
    }

    /// Refunds an attempt that was paid for but not made.
    pub fn give_back(&mut self) {
        self.0 = self.0.saturating_add(CREDIT_PER_RETRY).min(MAX_CREDIT);
    }
}

/// The budgets of all targets.
#[derive(Debug, Default)]
pub struct Budgets {
    of: BTreeMap<ComponentId, Budget>,
    /// An empty budget for the targets beyond the limit.
    none: Budget,
}

impl Budgets {
    /// The budget of `target`.
    pub fn of(&mut self, target: &ComponentId) -> &mut Budget {
        if !self.of.contains_key(target) && self.of.len() >= MAX_BUDGETS {
            // A full budget is equivalent to a new one.
            self.of.retain(|_, budget| *budget != Budget::default());
            if self.of.len() >= MAX_BUDGETS {
                self.none = Budget(0);
                return &mut self.none;
            }
        }
        self.of.entry(target.clone()).or_default()
    }
}
