//! `wattle app run`.

use std::io::{ErrorKind, IsTerminal as _, Read as _, Write};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use futures::StreamExt as _;
use tokio::sync::oneshot;
use wattle_contracts::id::ComponentId;
use wattle_node_api::{
    COMMAND, ClientError, CommandLine, CommandRequest, CommandStart, MAX_STDIN, RUN,
};
use wattle_node_local::data_dir;

use super::NodeArgs;
use super::call::{sign, way_to_site};
use super::plain_text::PlainText;
use super::site::SiteArgs;
use super::units::{MILLISECONDS, whole};

/// The exit status if the command did not finish, as in env(1) and timeout(1). Most commands don't use it themselves.
const NOT_RUN: u8 = 125;

/// The exit status of a program whose reader has gone away (128 and SIGPIPE).
const NOT_READ: u8 = 141;

/// Delay after which the user is told that the command is waiting for the end of standard input.
const INPUT_NOTE: Duration = Duration::from_secs(5);

/// Run a component as a command-line program.
///
/// The component gets the arguments, its configuration as environment variables, and standard input unless that is a
/// terminal. `wattle app run` exits with the component's status, or with 125 if it could not run to completion.
#[derive(Args)]
pub(super) struct Run {
    /// The component (app/component) and its arguments. Flags for wattle must come first.
    #[arg(value_names = ["APP/COMPONENT", "ARGUMENT"], required = true, num_args = 1.., trailing_var_arg = true)]
    command: Vec<String>,
    /// An environment variable for it. Repeatable.
    #[arg(short, long = "env", value_name = "NAME=VALUE", value_parser = variable)]
    environment: Vec<(String, String)>,
    /// Timeout, in milliseconds or with a unit (5min). Default: the app's limit.
    #[arg(long, value_name = "MS", value_parser = whole::<u64>(MILLISECONDS))]
    timeout: Option<u64>,
    #[command(flatten)]
    site: SiteArgs,
    #[command(flatten)]
    node: NodeArgs,
}

impl Run {
    pub(super) async fn run(self) -> ExitCode {
        match self.run_to_completion().await {
            Ok(status) => ExitCode::from(status),
            Err(error) => {
                super::output::print_error(&error);
                ExitCode::from(NOT_RUN)
            }
        }
    }

    async fn run_to_completion(&self) -> Result<u8> {
        let (target, arguments) = self.command.split_first().context("no component was given")?;
        let target: ComponentId = target.parse()?;
        let client = self.node.client()?;
        let stdin = input().await?;
        let way = way_to_site(&self.site, &client, &target).await?;
        let environment = self.environment.iter().cloned().collect();
        let start = CommandStart::new(arguments.to_vec(), environment, &stdin);
        let key = self.node.operator_key().map(|path| data_dir::read_key(&path)).transpose()?;
        let lines = async {
            let mut request = CommandRequest {
                target,
                arguments: arguments.to_vec(),
                environment: self.environment.iter().cloned().collect(),
                stdin: STANDARD.encode(&stdin),
                timeout_millis: self.timeout,
                node: way.as_ref().map(|way| way.to),
                signed: None,
            };
            if let Some(key) = &key {
                let text = start.text().map_err(|error| ClientError::Unsigned(error.message))?;
                let function = format!("{COMMAND}#{RUN}");
                request.signed = sign(&client, key, way, &request.target, &function, &text).await?;
            }
            client.post_lines::<CommandLine, _>("/v1/commands", &request).await
        };
        let mut lines = match lines.await {
            Ok(lines) => Box::pin(lines),
            Err(error) => return self.node.failed(error).map(|()| NOT_RUN),
        };
        let (mut stdout, mut stderr) =
            (Output::new(std::io::stdout()), Output::new(std::io::stderr()));
        while let Some(line) = lines.next().await {
            let line = line?;
            let written = match &line {
                _ if self.node.json => stdout.write(&line.to_bytes()),
                CommandLine::Stdout(bytes) => stdout.write(&STANDARD.decode(bytes)?),
                CommandLine::Stderr(bytes) => stderr.write(&STANDARD.decode(bytes)?),
                CommandLine::Exit(_) | CommandLine::Failed(_) => {
                    stdout.end().and_then(|()| stderr.end())
                }
            };
            match written {
                Err(error) if error.kind() == ErrorKind::BrokenPipe => return Ok(NOT_READ),
                written => written.context("can't write the command's output")?,
            }
            match line {
                CommandLine::Exit(status) => return Ok(status),
                CommandLine::Failed(error) => return Err(error.into()),
                CommandLine::Stdout(_) | CommandLine::Stderr(_) => {}
            }
        }
        anyhow::bail!(
            "the node's response ended before the command did: is the node being stopped?"
        )
    }
}

/// An output stream: unchanged to a pipe or a file, and as plain text to a terminal.
struct Output<W> {
    to: W,
    plain: Option<PlainText>,
}

impl<W: Write + std::io::IsTerminal> Output<W> {
    fn new(to: W) -> Self {
        let plain = to.is_terminal().then(PlainText::default);
        Self { to, plain }
    }

    fn write(&mut self, bytes: &[u8]) -> std::io::Result<()> {
        match &mut self.plain {
            Some(plain) => self.to.write_all(plain.next(bytes).as_bytes())?,
            None => self.to.write_all(bytes)?,
        }
        self.to.flush()
    }

    fn end(&mut self) -> std::io::Result<()> {
        let rest = self.plain.as_mut().map(PlainText::end).unwrap_or_default();
        self.to.write_all(rest.as_bytes())?;
        self.to.flush()
    }
}

/// Reads all of standard input, unless it is a terminal.
async fn input() -> Result<Vec<u8>> {
    if std::io::stdin().is_terminal() {
        return Ok(Vec::new());
    }
    let (done, mut read) = oneshot::channel();
    // Use a detached thread, because the input may never end.
    std::thread::spawn(move || {
        let mut bytes = Vec::new();
        let most = MAX_STDIN as u64 + 1;
        let read = std::io::stdin().lock().take(most).read_to_end(&mut bytes);
        let _ = done.send(read.map(|_| bytes));
    });
    let read = match tokio::time::timeout(INPUT_NOTE, &mut read).await {
        Ok(read) => read,
        Err(_) => {
            eprintln!("wattle: waiting for the end of standard input (for none: < /dev/null)");
            read.await
        }
    };
    let bytes =
        read.context("standard input was not read")?.context("can't read standard input")?;
    ensure!(
        bytes.len() <= MAX_STDIN,
        "standard input exceeds the {} MiB that a command accepts; put it into a store, or send \
         it over HTTP",
        MAX_STDIN >> 20
    );
    Ok(bytes)
}

fn variable(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((name, value)) if !name.is_empty() => Ok((name.into(), value.into())),
        _ => Err("expected NAME=VALUE, such as LANG=C".into()),
    }
}
