//! A job for a client process: repeats one operation on a third-party server.

use anyhow::{Context as _, Result};
use futures::future::BoxFuture;

use crate::helper::{self, Helper};
use crate::threads::Threads;
use crate::timed::Timed;

/// The warm-up runs this fraction (1/n) of the job.
const WARM_UP: u32 = 10;

pub(crate) struct Job<'a> {
    pub(crate) server: &'a str,
    pub(crate) operation: &'a str,
    /// Number of concurrent tasks.
    pub(crate) tasks: u32,
    /// Repetitions per task.
    pub(crate) times: u32,
}

impl<'a> Job<'a> {
    /// Runs the job in a new process with this role.
    pub(crate) fn give(&self, role: &str) -> Result<Timed> {
        let Self { server, operation, tasks, times } = self;
        let text = format!("{operation} {tasks} {times} {server}");
        Helper::start(role, Threads::PerCore, Some(&text))?.said.parse()
    }

    /// Parses the job that [`Job::give`] passed to this process.
    pub(crate) fn read(text: &'a str) -> Result<Self> {
        let mut words = text.splitn(4, ' ');
        let mut word = || words.next().context("a job is an operation, two numbers and a server");
        let (operation, tasks, times) = (word()?, word()?.parse()?, word()?.parse()?);
        Ok(Self { server: word()?, operation, tasks, times })
    }

    /// Runs the job with one client per task, and prints the timings.
    pub(crate) async fn work<C, F>(&self, clients: Vec<C>, operation: F) -> Result<()>
    where
        C: Clone + Send + 'static,
        F: for<'c> Fn(&'c mut C) -> BoxFuture<'c, Result<()>> + Clone + Send + Sync + 'static,
    {
        let warm_up = self.times.div_ceil(WARM_UP);
        Timed::repeat(clients.clone(), warm_up, operation.clone()).await?;
        helper::ready(&Timed::repeat(clients, self.times, operation).await?.to_string())
    }
}
