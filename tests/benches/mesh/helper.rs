//! Helper processes for baselines: this program, started in another role.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use anyhow::{Context as _, Result, bail};

use crate::threads::Threads;
use crate::{
    framed, jetstream_rally, native_till, nats, plain_http, postgres_client, redis_client, streams,
    websockets,
};

/// A process that plays a role until this is dropped.
pub(crate) struct Helper {
    process: Child,
    /// Its first line of output, which has its address.
    pub(crate) said: String,
}

impl Helper {
    /// Starts the helper, and waits until it reports that it is ready.
    pub(crate) fn start(role: &str, threads: Threads, argument: Option<&str>) -> Result<Self> {
        Self::start_with(role, threads, argument, None)
    }

    /// The same, with a library to `preload`.
    pub(crate) fn start_with(
        role: &str,
        threads: Threads,
        argument: Option<&str>,
        preload: Option<&Path>,
    ) -> Result<Self> {
        let mut process = Command::new(std::env::current_exe()?)
            .envs(preload.map(|library| ("LD_PRELOAD", library)))
            .args(["--helper", role, threads.word()])
            .args(argument)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .with_context(|| format!("can't start the {role}"))?;
        let mut said = String::new();
        if let Some(output) = process.stdout.take() {
            BufReader::new(output).read_line(&mut said)?;
        }
        let helper = Self { process, said: said.trim().into() };
        if helper.said.is_empty() {
            bail!("the {role} ended before it was ready; what it said stands above");
        }
        Ok(helper)
    }
}

impl Drop for Helper {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// The entry point of a helper process.
pub(crate) async fn play(role: &str, argument: Option<&str>) -> Result<()> {
    end_with_parent();
    match (role, argument) {
        (nats::RESPONDER, Some(address)) => nats::respond(address).await,
        (jetstream_rally::RESPONDER, Some(address)) => jetstream_rally::respond(address).await,
        (redis_client::CLIENT, Some(job)) => redis_client::work(job).await,
        (postgres_client::CLIENT, Some(job)) => postgres_client::work(job).await,
        (native_till::SERVER, Some(folder)) => native_till::serve(folder.as_ref()).await,
        (framed::SERVER, None) => framed::serve().await,
        (streams::SERVER, None) => streams::serve().await,
        (plain_http::SERVER, None) => plain_http::serve().await,
        (websockets::SERVER, None) => websockets::serve().await,
        _ => bail!("there is no helper `{role}`, or not with this argument"),
    }
}

/// Reports to the parent process that this helper is ready.
pub(crate) fn ready(line: &str) -> Result<()> {
    let mut out = std::io::stdout().lock();
    writeln!(out, "{line}")?;
    Ok(out.flush()?)
}

/// Exits when standard input closes, which happens however the parent dies.
fn end_with_parent() {
    std::thread::spawn(|| {
        let mut byte = [0];
        while std::io::stdin().read(&mut byte).is_ok_and(|read| read > 0) {}
        std::process::exit(0);
    });
}
