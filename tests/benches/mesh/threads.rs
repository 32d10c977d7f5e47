//! The runtimes of the baselines.

use std::thread;

use anyhow::Result;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::oneshot;

/// The number of threads that a baseline uses.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Threads {
    /// One per core, as with `#[tokio::main]` and in a node.
    PerCore,
    /// One: fewer threads to wake, where there is little to compute.
    One,
}

impl Threads {
    const ONE: &str = "one-thread";
    const PER_CORE: &str = "thread-per-core";

    /// For the command line of a helper.
    pub(crate) fn word(self) -> &'static str {
        match self {
            Self::PerCore => Self::PER_CORE,
            Self::One => Self::ONE,
        }
    }

    /// The inverse of [`Threads::word`].
    pub(crate) fn from_word(word: &str) -> Option<Self> {
        [Self::PerCore, Self::One].into_iter().find(|threads| threads.word() == word)
    }

    pub(crate) fn runtime(self) -> Result<Runtime> {
        let mut builder = match self {
            Self::PerCore => Builder::new_multi_thread(),
            Self::One => Builder::new_current_thread(),
        };
        Ok(builder.enable_all().build()?)
    }
}

/// The executor of a client's tasks: the shared runtime, or a dedicated thread.
pub(crate) struct Workshop {
    handle: Handle,
    /// Dropping this ends the thread.
    _stop: Option<oneshot::Sender<()>>,
}

impl Workshop {
    pub(crate) fn open(threads: Threads) -> Result<Self> {
        if threads == Threads::PerCore {
            return Ok(Self { handle: Handle::current(), _stop: None });
        }
        let runtime = threads.runtime()?;
        let handle = runtime.handle().clone();
        let (stop, stopped) = oneshot::channel::<()>();
        thread::Builder::new().name("client".into()).spawn(move || {
            let _ = runtime.block_on(stopped);
        })?;
        Ok(Self { handle, _stop: Some(stop) })
    }

    /// Runs the work on this executor.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        work: impl Future<Output = Result<T>> + Send + 'static,
    ) -> Result<T> {
        self.handle.spawn(work).await?
    }
}
