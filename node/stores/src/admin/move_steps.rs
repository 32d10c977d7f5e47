//! The state machine of a store move, on the old home.
//!
//! Before [`Step::Leave`], the new home only has an inactive copy. That step is the commit point: it is written to the
//! old home's disk, with the record that names the new home, and survives a crash. From then on the old home serves no
//! requests, so no read is stale and no write is lost.

/// If a round copied at most this many rows, writes are paused and the rest is copied.
const FEW_ROWS: usize = 500;

/// Maximum number of rounds before writes are paused regardless.
const MAX_ROUNDS: u32 = 8;

/// The next step of a move.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    /// The new home prepares to receive a copy.
    Prepare,
    /// All values are sent to it, while the store is in use.
    CopyAll,
    /// The changes since the previous round are sent.
    CopyChanges,
    /// Writes are paused, and the remaining changes are sent.
    CopyRest,
    /// The new home records that its copy is complete.
    Finish,
    /// This node records that it is no longer the home.
    Leave,
    /// The record that names the new home is published.
    Publish,
    /// The new home discards the copy. If it is not told, it finds out.
    Discard,
    /// Another record has won. The new home is asked for the store, which it gives back if it has not served it.
    TakeBack,
    /// This node records that it is the home.
    Stay,
    /// The move has ended.
    Over(End),
}

/// The outcome of a move.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum End {
    /// The new home serves the store.
    Moved,
    /// The old home still serves the store.
    Stayed,
    /// The old home has left, and could not publish the record yet: it goes on trying.
    Unpublished,
    /// The new home has the data, and the records name the old one.
    Disputed,
}

/// The result of a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Event {
    /// The step succeeded, and sent this many rows.
    Done { rows: usize },
    /// The record is published, and another one has won.
    Superseded,
    /// It is not done, or not known to be.
    Failed,
}

/// The state machine of a move.
#[derive(Debug)]
pub(super) struct Mover {
    step: Step,
    rounds: Rounds,
}

/// Counts the catch-up rounds.
#[derive(Debug, Default)]
pub(super) struct Rounds(u32);

impl Rounds {
    /// Whether to pause writes and copy the rest, after a round that copied `rows` rows.
    pub(super) fn are_enough(&mut self, rows: usize) -> bool {
        self.0 += 1;
        rows <= FEW_ROWS || self.0 >= MAX_ROUNDS
    }
}

impl Mover {
    /// The move of a store that this node serves.
    pub(super) fn new() -> Self {
        Self::at(Step::Prepare)
    }

    /// Resumes a move that was interrupted after this node had left the store.
    pub(super) fn resumed(is_published: bool) -> Self {
        Self::at(if is_published { Step::TakeBack } else { Step::Publish })
    }

    fn at(step: Step) -> Self {
        Self { step, rounds: Rounds::default() }
    }

    pub(super) fn step(&self) -> Step {
        self.step
    }

    /// Whether the operator can still cancel the move.
    pub(super) fn is_cancellable(&self) -> bool {
        use Step::*;
        matches!(self.step, Prepare | CopyAll | CopyChanges | CopyRest | Finish)
    }

    /// Advances past the current step.
    pub(super) fn handle(&mut self, event: Event) {
        use Step::*;
        let sent = match event {
            Event::Done { rows } => Some(rows),
            Event::Superseded | Event::Failed => None,
        };
        self.step = match (self.step, sent) {
            (Prepare, Some(_)) => CopyAll,
            (CopyAll, Some(_)) => CopyChanges,
            (CopyChanges, Some(rows)) if self.rounds.are_enough(rows) => CopyRest,
            (CopyChanges, Some(_)) => CopyChanges,
            (CopyRest, Some(_)) => Finish,
            (Finish, Some(_)) => Leave,
            (Leave, Some(_)) => Publish,
            (Prepare | CopyAll | CopyChanges | CopyRest | Finish | Leave, None) => Discard,
            (Discard, _) | (Stay, Some(_)) => Over(End::Stayed),
            (Publish, Some(_)) => Over(End::Moved),
            (Publish, None) if event == Event::Superseded => TakeBack,
            (Publish, None) => Over(End::Unpublished),
            (TakeBack, Some(_)) => Stay,
            (TakeBack | Stay, None) => Over(End::Disputed),
            (Over(end), _) => Over(end),
        };
    }
}

#[cfg(test)]
mod tests;
