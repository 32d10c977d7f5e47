//! `wattle message publish`.

use std::io::{BufRead as _, Read as _};
use std::path::PathBuf;

use anyhow::{Context as _, Result};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use wattle_contracts::manifest::{read_limited, too_large};
use wattle_contracts::message::{GroupSite, MAX_BODY};
use wattle_node_api::{PublishMessageReply, PublishMessageRequest};
use wattle_node_local::input::read_file;

use super::NodeArgs;
use super::output::{print, print_json};
use super::site::SiteArgs;

/// Publish a message to the subscribers of its subject.
#[derive(Args)]
#[command(
    mut_arg("site_cell", |cell| cell.help("The only site whose per-site subscribers (`per`) get it. Default: all sites"))
)]
pub(super) struct Publish {
    /// The subject: tokens separated by dots, such as orders.eu.placed.
    subject: String,
    /// The message. Default: all of standard input.
    #[arg(conflicts_with_all = ["file", "lines"])]
    message: Option<String>,
    /// Read the message from a file.
    #[arg(long, value_name = "FILE", conflicts_with = "lines")]
    file: Option<PathBuf>,
    /// Publish each line of standard input as a separate message, in order.
    #[arg(long)]
    lines: bool,
    /// Keep the message on the node's disk until every subscribing group has handled it, and print its name once it
    /// is stored. Otherwise only the currently reachable subscribers get it, at most once.
    #[arg(long)]
    durable: bool,
    #[command(flatten)]
    site: SiteArgs,
    #[command(flatten)]
    node: NodeArgs,
}

impl Publish {
    pub(super) async fn run(self) -> Result<()> {
        if self.lines {
            return self.publish_lines().await;
        }
        let body = match (&self.message, &self.file) {
            (Some(message), _) => message.clone().into_bytes(),
            (None, Some(file)) => read_file(file, MAX_BODY)
                .with_context(|| format!("can't read the message {}", file.display()))?,
            (None, None) => read_limited(std::io::stdin().lock(), MAX_BODY)
                .context("can't read the message from standard input")?,
        };
        self.publish(&body).await
    }

    async fn publish_lines(&self) -> Result<()> {
        loop {
            let mut line = Vec::new();
            let limit = (MAX_BODY + "\r\n".len()) as u64;
            if std::io::stdin().lock().take(limit).read_until(b'\n', &mut line)? == 0 {
                return Ok(());
            }
            let body = line.strip_suffix(b"\r\n").or_else(|| line.strip_suffix(b"\n"));
            let body = body.unwrap_or(&line);
            if body.len() > MAX_BODY {
                return Err(too_large(MAX_BODY)).context("can't publish a line of standard input");
            }
            str::from_utf8(body).context("--lines needs text in UTF-8")?;
            self.publish(body).await?;
        }
    }

    async fn publish(&self, body: &[u8]) -> Result<()> {
        let request = PublishMessageRequest {
            subject: self.subject.clone(),
            body: STANDARD.encode(body),
            durable: self.durable,
            site: self.site.named().map(|site| GroupSite::new(&site.label, &site.value)),
        };
        let reply: Result<PublishMessageReply, _> =
            self.node.client()?.post("/v1/messages", &request).await;
        match reply {
            Ok(reply) if self.node.json => print_json(&reply),
            Ok(PublishMessageReply { id: Some(id) }) => print(&format!("{id}\n")),
            Ok(PublishMessageReply { id: None }) => Ok(()),
            Err(error) => self.node.failed(error),
        }
    }
}
