//! The tasks that wasmtime spawns for outgoing HTTP requests and blob writes. Their runtime has no
//! thread, and runs only when it is driven.

use std::sync::Arc;

use tokio::runtime::{Builder, EnterGuard, Runtime};

/// Maximum number of consecutive polls of a waiting task: for the request, the rest of its body, and the response.
const MAX_POLLS: usize = 4;

/// The tasks of one node's components.
#[derive(Debug, Clone)]
pub(super) struct Tasks(Arc<Runtime>);

impl Tasks {
    pub(super) fn new() -> std::io::Result<Self> {
        Ok(Self(Arc::new(Builder::new_current_thread().build()?)))
    }

    /// Returns a guard under which spawned tasks belong to this node.
    pub(super) fn enter(&self) -> EnterGuard<'_> {
        self.0.enter()
    }

    /// Runs all tasks until they block.
    pub(super) fn go_on(&self) {
        self.0.block_on(async {
            for _ in 0..MAX_POLLS {
                tokio::task::yield_now().await;
            }
        });
    }
}
