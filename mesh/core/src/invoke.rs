//! Retries and hedging for a call that its link allows to be repeated.
//!
//! Normally a call is made once, and [`retry`] only finds a node that begins it. This module is for
//! functions that a link marks `idempotent`, where a repetition does no harm:
//!
//! - **Retry.** An attempt that got no response (as opposed to a refusal by the callee) is
//!   repeated, on another node if there is one. The wait is drawn from zero to twice the previous
//!   limit (the "full jitter" of Brooker, "Exponential Backoff and Jitter", 2015).
//! - **Hedge**, if the link asks for it. When an attempt has no response after the hedge delay, a
//!   second one starts elsewhere, and the first response counts (Dean and Barroso, "The Tail at
//!   Scale", 2013).
//! - **Silence.** The connection to a silent node is closed only after seconds, since a short
//!   partition should not abort calls in flight. But another attempt starts elsewhere at once.
//! - **Budget.** For each target, extra attempts are limited to a tenth of its calls, plus a few.
//!   When a target is down for everybody, retries must not keep it down ([`Budget`]; gRPC A6 "retry
//!   throttling", Finagle's `RetryBudget`).
//! - **Deadline.** All attempts share the call's deadline. No attempt begins after it, and no wait
//!   extends past it.
//!
//! The caller gets the next action from [`Invocation::next`], executes it on the node that
//! [`Invocation::place`] finds, and reports the end of each attempt with [`Invocation::ended`]. Attempts still
//! in flight when the call ends are abandoned.
//!
//! Bounds: [`MAX_ATTEMPTS`] attempts of one call, [`MAX_BUDGETS`] budgets.

mod budget;
pub mod retry;
#[cfg(test)]
mod tests;

pub use budget::{Budget, Budgets, MAX_BUDGETS};

use std::time::Duration;

use rand::{Rng, RngExt as _};
use wattle_contracts::call::ErrorKind;
use wattle_contracts::id::NodeId;
use wattle_contracts::record::LinkOptions;

use super::time::Time;

/// Maximum number of attempts of one call.
pub const MAX_ATTEMPTS: u32 = 5;

/// Upper limit of the first backoff.
pub const FIRST_BACKOFF: Duration = Duration::from_millis(20);

/// Upper limit of any backoff.
pub const MAX_BACKOFF: Duration = Duration::from_secs(1);

/// Whether a link with `options` allows calls of `function` to be made more than once.
pub fn may_repeat(options: &LinkOptions, function: &str) -> bool {
    options.idempotent.iter().any(|covered| covered == function)
}

/// The next action for a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// Begin an attempt, on the node that [`Invocation::place`] finds.
    Begin {
        /// The number of the attempt.
        attempt: u32,
        /// Whether it is a hedge. If every node was tried, a hedge is useless: report that with
        /// [`Invocation::skipped`].
        hedge: bool,
    },
    /// Wait until an attempt ends, or until this time.
    Wait(Time),
    /// Abandon all attempts, and fail with the latest error. There may be none if the deadline has
    /// passed.
    GiveUp,
}

/// The effect of a finished attempt on its call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// The call ends with this attempt's outcome.
    Over,
    /// The call continues: ask [`Invocation::next`].
    GoesOn,
}

/// One call.
#[derive(Debug)]
pub struct Invocation {
    deadline: Time,
    hedge: Option<Duration>,
    begun: u32,
    under_way: u32,
    /// When the next attempt is due.
    due: Due,
    /// The nodes that were called.
    tried: Vec<NodeId>,
    /// The called nodes that have not responded.
    waiting: Vec<NodeId>,
    /// The nodes whose silence has triggered an attempt elsewhere.
    silent: Vec<NodeId>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Due {
    /// The first attempt, or a retry after a failure.
    At(Time),
    /// A hedge for a slow attempt.
    Hedge(Time),
    Never,
}

impl Invocation {
    /// A call that has until `deadline`. An attempt that takes longer than `hedge` is hedged.
    pub fn new(now: Time, deadline: Time, hedge: Option<Duration>) -> Self {
        let (tried, waiting, silent) = (Vec::new(), Vec::new(), Vec::new());
        Self { deadline, hedge, begun: 0, under_way: 0, due: Due::At(now), tried, waiting, silent }
    }

    /// Returns the next action.
    pub fn next(&mut self, now: Time, budget: &mut Budget) -> Step {
        if now >= self.deadline {
            return Step::GiveUp;
        }
        let (at, hedge) = match self.due {
            Due::At(at) => (at, false),
            Due::Hedge(at) => (at, true),
            Due::Never if self.under_way == 0 => return Step::GiveUp,
            Due::Never => return Step::Wait(self.deadline),
        };
        if now < at {
            return Step::Wait(at.min(self.deadline));
        }
        let allowed = match self.begun {
            0 => {
                budget.earn();
                true
            }
            MAX_ATTEMPTS.. => false,
            _ => budget.spend(),
        };
        if !allowed {
            self.due = Due::Never;
            return self.next(now, budget);
        }
        let attempt = self.begun;
        self.begun += 1;
        self.under_way += 1;
        self.due = self.hedge.map_or(Due::Never, |hedge| Due::Hedge(now.plus(hedge)));
        Step::Begin { attempt, hedge }
    }

    /// Chooses the node for an attempt with `choose`, which excludes the nodes passed to it.
    /// Prefers an untried node, and otherwise picks one that was tried and may be back. Returns
    /// `None` for a hedge when there is no other node ([`Invocation::skipped`]).
    pub fn place<E>(
        &self,
        hedge: bool,
        mut choose: impl FnMut(&[NodeId]) -> Result<NodeId, E>,
    ) -> Option<Result<NodeId, E>> {
        match choose(&self.tried) {
            Err(_) if hedge => None,
            Err(_) if !self.tried.is_empty() => Some(choose(&[])),
            chosen => Some(chosen),
        }
    }

    /// Records that the new attempt goes to `node`.
    pub fn asked(&mut self, node: NodeId) {
        self.tried.push(node);
        self.waiting.push(node);
    }

    /// The called nodes that have not responded. If another node has, they have lost a hedge.
    pub fn waiting(&self) -> &[NodeId] {
        &self.waiting
    }

    /// Handles the end of an attempt, on `node` if one was called.
    pub fn ended(
        &mut self,
        now: Time,
        node: Option<NodeId>,
        outcome: Result<(), ErrorKind>,
        random: &mut impl Rng,
    ) -> Verdict {
        self.waiting.retain(|waiting| Some(*waiting) != node);
        self.under_way = self.under_way.saturating_sub(1);
        match outcome {
            Err(kind) if is_retryable(kind) => {}
            _ => return Verdict::Over,
        }
        // Other attempts may still succeed. The last one to fail schedules the retry.
        if self.under_way == 0 {
            let doubled = FIRST_BACKOFF.saturating_mul(1 << self.begun.saturating_sub(1).min(16));
            let wait = doubled.min(MAX_BACKOFF).mul_f64(random.random_range(0.0..=1.0));
            let at = now.plus(wait);
            self.due = if at < self.deadline { Due::At(at) } else { Due::Never };
        }
        Verdict::GoesOn
    }

    /// Schedules an attempt elsewhere once all the awaited nodes have fallen silent.
    pub fn check_silence(&mut self, now: Time, is_silent: impl Fn(&NodeId) -> bool) {
        if self.silent != self.waiting && self.waiting.iter().all(is_silent) {
            self.silent.clone_from(&self.waiting);
            self.unheard(now);
        }
    }

    fn unheard(&mut self, now: Time) {
        if self.under_way > 0 {
            self.due = Due::Hedge(now);
        }
    }

    /// Cancels a hedge for which there was no other node, and disables hedging for this call.
    pub fn skipped(&mut self, budget: &mut Budget) {
        self.under_way = self.under_way.saturating_sub(1);
        self.begun = self.begun.saturating_sub(1);
        (self.due, self.hedge) = (Due::Never, None);
        budget.give_back();
    }
}

/// Whether a retry may succeed after this error: it may after a missing response, but not after a
/// refusal.
fn is_retryable(kind: ErrorKind) -> bool {
    match kind {
        ErrorKind::Unreachable | ErrorKind::Overloaded | ErrorKind::Internal => true,
        ErrorKind::NotLinked
        | ErrorKind::NotAllowed
        | ErrorKind::Deadline
        | ErrorKind::Trapped
        | ErrorKind::Cancelled => false,
    }
}
