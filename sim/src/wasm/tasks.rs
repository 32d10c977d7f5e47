//! The tasks that wasmtime spawns for outgoing HTTP requests and blob writes. Their runtime has no
//! thread, and runs only when it is driven.

use std::sync::Arc;

use tokio::runtime::{Builder, EnterGuard, Runtime};

/// A task that waits for its answer is looked at so often at most, one after the other: for what
/// was asked, for the rest of what is sent, and for the answer.
const MAX_POLLS: usize = 4;

/// The tasks of one node's components.
#[derive(Debug, Clone)]
pub(super) struct Tasks(Arc<Runtime>);

impl Tasks {
    pub(super) fn new() -> std::io::Result<Self> {
        Ok(Self(Arc::new(Builder::new_current_thread().build()?)))
    }

    /// While this is held, what is spawned is a task of this node.
    pub(super) fn enter(&self) -> EnterGuard<'_> {
        self.0.enter()
    }

    /// Lets all of them do what they can do now.
    pub(super) fn go_on(&self) {
        self.0.block_on(async {
            for _ in 0..MAX_POLLS {
                tokio::task::yield_now().await;
            }
        });
    }
}
