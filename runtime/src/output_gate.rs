//! Holds back the outputs of an instance while it knows of commits that are not durable.
//!
//! A transaction holds its database's write lock, and sees the commits before it. If it waited for those, each commit
//! would have a sync or a round trip of its own. So it may *run ahead*: its statements return at once, and the instance's
//! gate closes until those commits are durable. If they are lost, it never opens, and the call fails.
//!
//! That is safe because nothing leaves an instance except through the gate:
//!
//! | output | how it waits |
//! | --- | --- |
//! | outbound calls | their context is only available from [`Outbound`] |
//! | other transactions and databases | [`OutputGate::guard`] |
//! | the result or the trap | the actor waits after the component has returned |
//! | an HTTP response | the actor holds its head, and [`GatedBody`] each frame |
//! | log lines | [`OutputGate::log`] |
//! | sockets, uploads, request bodies, replies to requests | they can't wait, so such an instance does not run ahead |
//!
//! The transaction's own statements and its commit pass, since they come after those commits in the same log.

mod body;
mod database;
mod log_lines;

use std::sync::{Mutex, MutexGuard, PoisonError};

use wattle_contracts::call::{CallError, ErrorKind};
use wattle_contracts::provider::{SqlError, SqlErrorKind};

pub(crate) use self::body::GatedBody;
use self::log_lines::HeldLines;
use crate::host_services::{CallContext, PendingCommits};

/// The gate of one instance. It is open at first.
#[derive(Default)]
pub(crate) struct OutputGate(Mutex<GateState>);

#[derive(Default)]
struct GateState {
    /// At most one for each open transaction, since a new one begins only when the gate is open. A failed one stays.
    awaited: Vec<PendingCommits>,
    /// The present call passes its result through the gate.
    is_watched: bool,
    /// The instance has had an output that can't wait.
    has_bypass: bool,
    lines: HeldLines,
}

/// The commits for which one output waits.
#[must_use]
#[derive(Default)]
pub struct GateWait(Vec<PendingCommits>);

/// An outbound call that is counted, and has yet to pass the gate.
#[must_use]
pub(crate) struct Outbound {
    context: CallContext,
    wait: GateWait,
}

impl OutputGate {
    /// Sets whether the present call waits for the gate before its result leaves. No other call runs ahead.
    pub(crate) fn set_watched(&self, is_watched: bool) {
        self.state().is_watched = is_watched;
    }

    /// Notes an output that can't wait. The instance never runs ahead again.
    pub(crate) fn note_bypass(&self) {
        self.state().has_bypass = true;
    }

    /// Closes the gate until the commits that `take` returns are durable, and returns those. `take` is called only if the
    /// instance may run ahead.
    pub(crate) fn close_for(
        &self,
        take: impl FnOnce() -> Option<PendingCommits>,
    ) -> Option<PendingCommits> {
        let mut state = self.state();
        let commits = (state.is_watched && !state.has_bypass).then(take)??;
        state.awaited.push(commits.clone());
        Some(commits)
    }

    /// The wait of an output that the instance has produced by now.
    pub(crate) fn wait(&self) -> GateWait {
        self.wait_except(None)
    }

    /// The same for a step of the transaction that has run ahead of `own`.
    pub(crate) fn wait_except(&self, own: Option<&PendingCommits>) -> GateWait {
        let mut state = self.state();
        state.forget_durable();
        let others = state.awaited.iter().filter(|commits| own != Some(commits));
        GateWait(others.cloned().collect())
    }

    /// Begins an outbound call. It fails if the gate will never open, which ends a component that retries.
    pub(crate) fn outbound(&self, context: CallContext) -> Result<Outbound, CallError> {
        let wait = self.wait();
        if let Some(error) = wait.0.iter().find_map(|commits| commits.outcome()?.err()) {
            return Err(call_error(&lost(&error)));
        }
        Ok(Outbound { context, wait })
    }

    fn state(&self) -> MutexGuard<'_, GateState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl GateState {
    fn forget_durable(&mut self) {
        self.awaited.retain(|commits| commits.outcome() != Some(Ok(())));
    }
}

impl GateWait {
    pub(crate) fn of(commits: &PendingCommits) -> Self {
        Self(vec![commits.clone()])
    }

    /// Whether the output may leave at once.
    pub fn is_over(&self) -> bool {
        self.0.is_empty()
    }

    /// Waits until the output may leave. After an error, it must be discarded.
    pub async fn pass(self) -> Result<(), CallError> {
        self.pass_to_database().await.map_err(|error| call_error(&error))
    }

    async fn pass_to_database(self) -> Result<(), SqlError> {
        for commits in self.0 {
            commits.durable().await.map_err(|error| lost(&error))?;
        }
        Ok(())
    }
}

impl Outbound {
    /// Waits for the gate, and returns the call's context.
    pub(crate) async fn pass(self) -> Result<CallContext, CallError> {
        self.wait.pass().await?;
        Ok(self.context)
    }

    /// The context of a call that reaches only [guarded](OutputGate::guard) databases, which wait by themselves.
    pub(crate) fn for_databases(self) -> CallContext {
        self.context
    }

    /// The context and the wait, for a callee that knows whether the call leaves its transaction.
    pub(crate) fn into_parts(self) -> (CallContext, GateWait) {
        (self.context, self.wait)
    }
}

fn lost(error: &SqlError) -> SqlError {
    let why = format!(
        "the call was stopped, because it has read changes that may be lost: try again ({})",
        error.why
    );
    SqlError::new(SqlErrorKind::Unavailable, why)
}

/// The component has run, so the call must not be repeated as an unprocessed one.
fn call_error(error: &SqlError) -> CallError {
    CallError::new(ErrorKind::Unreachable, error.why.clone())
}
