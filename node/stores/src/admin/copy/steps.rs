//! The state machine of a store copy, on the node that serves the source.
//!
//! If the apps are to switch to the copy, [`Step::Switch`] is the commit point: it is written to this node's disk, and
//! survives a crash. Before it, this node serves the store, and the copy is unused. After it, this node forwards any
//! remaining requests to the copy. So it does not matter when callers learn of the switch.

use crate::admin::move_steps::Rounds;

/// The next step of a copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    /// Finds the keys that only the destination has.
    Compare,
    /// Copies all keys, while the store is in use.
    CopyAll,
    /// Copies what was written meanwhile.
    CopyChanges,
    /// Pauses writes, and copies the remaining changes.
    CopyRest,
    /// Records that the destination serves the store from now on.
    Switch,
    /// The copy has ended.
    Over(End),
}

/// The outcome of a copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum End {
    /// The destination has the source's data.
    Copied,
    /// The destination has the data, and replaces the source.
    Switched,
    /// The destination may have part of the data, and is unused.
    Failed,
}

/// The result of a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Event {
    /// The step succeeded, and processed this many keys.
    Done { keys: usize },
    /// It is not done, or only in part.
    Failed,
}

/// The state machine of a copy.
#[derive(Debug)]
pub(super) struct Copier {
    step: Step,
    /// Whether the apps switch to the copy.
    switches: bool,
    rounds: Rounds,
}

impl Copier {
    pub(super) fn new(switches: bool) -> Self {
        Self { step: Step::Compare, switches, rounds: Rounds::default() }
    }

    pub(super) fn step(&self) -> Step {
        self.step
    }

    /// Whether the operator can still cancel the copy.
    pub(super) fn is_cancellable(&self) -> bool {
        self.step != Step::Switch
    }

    /// Advances past the current step.
    pub(super) fn handle(&mut self, event: Event) {
        use Step::*;
        self.step = match (self.step, event) {
            (Over(end), _) => Over(end),
            (_, Event::Failed) => Over(End::Failed),
            (Compare, _) => CopyAll,
            (CopyAll, _) if self.switches => CopyChanges,
            (CopyAll, _) => Over(End::Copied),
            (CopyChanges, Event::Done { keys }) if self.rounds.are_enough(keys) => CopyRest,
            (CopyChanges, _) => CopyChanges,
            (CopyRest, _) => Switch,
            (Switch, _) => Over(End::Switched),
        };
    }
}

#[cfg(test)]
mod tests;
