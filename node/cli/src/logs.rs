//! `wattle logs`.

mod follow;
mod merge;
mod nodes;
mod offline;

use std::collections::BTreeSet;

use anyhow::{Context as _, Result, bail};
use clap::Args;
use futures::StreamExt as _;
use serde::Serialize;
use wattle_contracts::id::{AppName, ComponentId, LocalName, NodeId};
use wattle_node_api::{AppsReply, Client, ClientError, LogLine, Names, NodesReply};
use wattle_node_local::timestamp;

pub(super) use self::follow::follow_app;
use self::nodes::{LogReader, site_of};
use super::NodeArgs;
use super::output::{print, rfc3339, shown};
use super::questions::{Asker, check_allowed, name_unanswered};
use super::site::{SiteArgs, listed};

const DAY_MILLIS: u64 = 86_400_000;

#[derive(Args)]
#[command(
    mut_arg("site_cell", |arg| arg.help("Only lines logged at this site")),
    mut_arg("site_label", |arg| arg.help("Only lines logged on nodes with this label"))
)]
pub(super) struct LogsVerb {
    /// An app or a component, on every node that runs or ran it. Default: all components on this node.
    #[arg(value_name = "APP[/COMPONENT]")]
    of: Option<String>,
    /// Wait for new lines, including those of nodes that start running it later.
    #[arg(short, long)]
    follow: bool,
    /// Number of past lines to show.
    #[arg(short = 'n', long, default_value_t = 100)]
    lines: usize,
    /// Only lines logged on this node.
    #[arg(long, conflicts_with_all = ["site_cell", "site_label"])]
    here: bool,
    #[command(flatten)]
    site: SiteArgs,
    #[command(flatten)]
    node: NodeArgs,
}

/// The app or component whose lines are selected.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Wanted {
    /// The component; any component of the app if all are selected.
    target: ComponentId,
    whole_app: bool,
}

/// A line, and the node that it was logged on.
#[derive(Debug, Clone, Serialize)]
pub(super) struct NodeLine {
    node: NodeId,
    #[serde(flatten)]
    line: LogLine,
}

impl LogsVerb {
    pub(super) async fn run(self) -> Result<()> {
        let mut wanted = self.of.as_deref().map(Wanted::parse).transpose()?;
        let client = self.node.client()?;
        let nodes: NodesReply = client.get("/v1/nodes").await?;
        let here = nodes.nodes.iter().find(|node| node.is_self).map(|node| node.id);
        let here = here.context("the node's response does not identify the node")?;
        let site = self.site.named();
        if let Some(site) = &site {
            let known: BTreeSet<&str> =
                nodes.nodes.iter().filter_map(|node| site_of(node, &site.label)).collect();
            if !known.contains(site.value.as_str()) {
                let titles = nodes.site_titles();
                let known: Vec<&str> =
                    known.iter().map(|value| titles.title(&site.label, value)).collect();
                let known =
                    if known.is_empty() { "none".into() } else { listed(known.into_iter()) };
                bail!("this node knows no node with {site}; it knows these sites: {known}");
            }
            if wanted.is_none() {
                wanted = Some(Wanted::only_app(&client).await?);
            }
        }
        if let (Some(wanted), false) = (&wanted, self.here) {
            if self.follow {
                // It may be declared soon.
                wanted.check_declared(&client).await.unwrap_or_else(|error| eprintln!("{error}"));
            }
            let reader = LogReader::new(Asker::new(&self.node, &nodes)?, wanted.clone(), here);
            let any = self.show_all(&client, reader.at(site), &nodes).await?;
            return if any { Ok(()) } else { wanted.check_declared(&client).await };
        }
        let of = self.of.as_ref().map(|of| format!("&of={of}")).unwrap_or_default();
        let names = nodes.names();
        let path = format!("/v1/logs?lines={}&follow={}{of}", self.lines, self.follow);
        let (mut lines, mut any) = (Box::pin(client.lines::<LogLine>(&path).await?), false);
        while let Some(line) = lines.next().await {
            any = true;
            self.print(&NodeLine { node: here, line: line? }, &names)?;
        }
        match wanted {
            Some(wanted) if !any => wanted.check_declared(&client).await,
            _ => Ok(()),
        }
    }

    /// Shows the lines of all nodes. Returns whether there were any.
    async fn show_all(
        &self,
        client: &Client,
        reader: LogReader,
        nodes: &NodesReply,
    ) -> Result<bool> {
        let names = nodes.names();
        // At least one line, which gives each node's position.
        let last = reader.last_lines_with_offline(nodes, self.lines.max(1)).await?;
        name_unanswered("log lines", &last.failed, &names);
        let any = !last.lines.is_empty();
        for line in last.lines.iter().skip(last.lines.len().saturating_sub(self.lines)) {
            self.print(line, &names)?;
        }

        let has_nodes_to_follow = self.follow && !last.read.is_empty();
        check_allowed(client, last.is_refused && !has_nodes_to_follow).await?;
        if self.follow {
            follow::follow(reader, last, |line, names| self.print(line, names)).await?;
        }
        Ok(any || self.follow)
    }

    fn print(&self, line: &NodeLine, names: &Names) -> Result<()> {
        let text =
            if self.node.json { serde_json::to_string(line)? } else { in_place(line, names) };
        print(&(text + "\n"))
    }
}

/// The last lines that an app's components have logged, on all nodes that respond.
pub(super) async fn last_lines(
    asker: Asker,
    nodes: &NodesReply,
    app: &AppName,
    count: usize,
) -> Result<Vec<String>> {
    let here = nodes.nodes.iter().find(|node| node.is_self).map(|node| node.id);
    let here = here.context("the node's response does not identify the node")?;
    let reader = LogReader::new(asker, Wanted::parse(app.as_str())?, here);
    let last = match reader.last_lines(nodes, count).await {
        // In a hardened mesh, the status needs no key, but the log does.
        Err(ClientError::Refused(refusal)) => return Ok(vec![shown(&refusal.error)]),
        last => last?,
    };

    let names = nodes.names();
    let lines = last.lines.iter().skip(last.lines.len().saturating_sub(count));
    Ok(lines.map(|line| in_place(line, &names)).collect())
}

/// A line with its time and node, and with its date unless it is of the last 24 hours.
fn in_place(NodeLine { node, line }: &NodeLine, names: &Names) -> String {
    let (mut at, node, width) = (clock(line.at), names.short(*node), names.width());
    if timestamp::now().0.abs_diff(line.at) >= DAY_MILLIS {
        at.insert_str(0, rfc3339(line.at).split_inclusive('T').next().unwrap_or_default());
    }
    format!("{at} {node:width$} {}", text(line))
}

/// A line without its time and node.
pub(super) fn text(line: &LogLine) -> String {
    let context = match line.context.as_str() {
        "" => String::new(),
        context => format!("[{}] ", shown(context)),
    };
    let (level, component, message) = (shown(&line.level), &line.component, shown(&line.message));
    format!("{level:8} {component} {context}{message}")
}

impl Wanted {
    fn parse(text: &str) -> Result<Self> {
        let no_name = || format!("`{text}` is not a valid app or component name");
        if text.contains('/') {
            let target = text.parse().with_context(no_name)?;
            return Ok(Self { target, whole_app: false });
        }
        let (app, any): (AppName, LocalName) =
            (text.parse().with_context(no_name)?, text.parse().with_context(no_name)?);
        Ok(Self { target: ComponentId::new(app, any), whole_app: true })
    }

    /// The app of a mesh that has only one.
    async fn only_app(client: &Client) -> Result<Self> {
        let reply: AppsReply = client.get("/v1/apps").await?;
        match reply.apps.as_slice() {
            [] => bail!("no app is declared"),
            [app] => Self::parse(app.name.as_str()),
            apps => bail!(
                "name the app whose logs to show: {}",
                listed(apps.iter().map(|app| app.name.as_str()))
            ),
        }
    }

    fn covers(&self, component: &ComponentId) -> bool {
        if self.whole_app { component.app == self.target.app } else { *component == self.target }
    }

    /// As it is written on the command line.
    fn name(&self) -> String {
        if self.whole_app { self.target.app.to_string() } else { self.target.to_string() }
    }

    /// Fails if nothing of this name is declared.
    async fn check_declared(&self, client: &Client) -> Result<()> {
        let reply: AppsReply = client.get("/v1/apps").await?;
        let mut declared = reply.apps.iter().flat_map(|app| {
            let providers = app.providers.iter().map(|provider| &provider.id);
            app.components.iter().map(|component| &component.id).chain(providers)
        });
        if declared.any(|id| self.covers(id)) {
            return Ok(());
        }
        bail!("no app or component `{}` is declared; see: wattle app ls", self.name())
    }
}

/// The time of day (UTC).
fn clock(millis: u64) -> String {
    let (seconds, millis) = (millis / 1000 % 86_400, millis % 1000);
    let (hours, minutes) = (seconds / 3600, seconds / 60 % 60);
    format!("{hours:02}:{minutes:02}:{:02}.{millis:03}Z", seconds % 60)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_clock_shows_the_time_of_day() {
        assert_eq!(clock(1_800_000_000_123), "08:00:00.123Z");
    }

    #[test]
    fn an_app_name_selects_all_of_its_components() {
        let covers =
            |text: &str, id: &str| Wanted::parse(text).unwrap().covers(&id.parse().unwrap());
        assert!(covers("shop", "shop/basket") && covers("shop/basket", "shop/basket"));
        assert!(!covers("shop", "bank/shop") && !covers("shop/basket", "shop/till"));
        assert!(Wanted::parse("a/b/c").is_err() && Wanted::parse("shop&x=1").is_err());
    }
}
