//! The threads of a node.
//!
//! The mesh, its calls and the API share **one** thread, so a short call is received, run and answered without waking
//! another, which costs more than the call itself (docs/internals/decisions/0007). External requests and long computations go to
//! a pool with one thread per core, which keeps the mesh thread free.

use std::io;
use std::thread::{self, JoinHandle};

use tokio::runtime::{Builder, Handle, Runtime};
use tokio_util::sync::CancellationToken;

/// The two runtimes of a node.
pub(super) struct Threads {
    /// Dropped first.
    network: NetworkThread,
    work: Runtime,
}

/// A thread that runs its tasks in the order in which they were woken. A worker of tokio's multi-thread scheduler runs
/// the most recently woken task first, so a socket's writer would run once per call instead of batching.
struct NetworkThread {
    handle: Handle,
    stop: CancellationToken,
    thread: Option<JoinHandle<()>>,
}

impl Threads {
    pub(super) fn start() -> io::Result<Self> {
        Ok(Self {
            network: NetworkThread::start()?,
            work: Builder::new_multi_thread().enable_all().thread_name("work").build()?,
        })
    }

    /// Runs `main` on this thread. What it spawns goes to the thread of the mesh.
    pub(super) fn block_on<F: Future>(&self, main: F) -> F::Output {
        self.network.handle.block_on(main)
    }

    /// The runtime for long computations.
    pub(super) fn work(&self) -> Handle {
        self.work.handle().clone()
    }
}

impl NetworkThread {
    fn start() -> io::Result<Self> {
        let runtime = Builder::new_current_thread().enable_all().thread_name("blocking").build()?;
        let (handle, stop) = (runtime.handle().clone(), CancellationToken::new());
        let stopped = stop.clone().cancelled_owned();
        let thread = thread::Builder::new().name("network".into());
        let thread = thread.spawn(move || runtime.block_on(stopped))?;
        Ok(Self { handle, stop, thread: Some(thread) })
    }
}

impl Drop for NetworkThread {
    /// Waits until its tasks are dropped: they close files and end processes.
    fn drop(&mut self) {
        self.stop.cancel();
        if self.thread.take().is_some_and(|thread| thread.join().is_err()) {
            tracing::error!("the mesh thread panicked");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use super::*;

    #[test]
    fn tasks_of_a_node_run_on_the_mesh_thread_and_end_with_it() {
        let (threads, held) = (Threads::start().unwrap(), Arc::new(()));
        let holder = Arc::clone(&held);
        let name = threads.block_on(async {
            tokio::spawn(async move { (std::future::pending::<()>().await, holder) });
            tokio::time::sleep(Duration::from_millis(1)).await;
            tokio::spawn(async { thread::current().name().map(String::from) }).await.unwrap()
        });
        assert_eq!(name.as_deref(), Some("network"));
        drop(threads);
        assert_eq!(Arc::strong_count(&held), 1);
    }
}
