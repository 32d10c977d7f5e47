//! `wattle alert`.

use std::io::{BufRead as _, Read as _};

use anyhow::{Context as _, Result, anyhow};
use clap::{Args, Subcommand};
use http::Method;
use serde_json::json;
use wattle_contracts::id::LocalName;
use wattle_contracts::record::{
    AlertDestination, AlertFormat, AlertSilence, RecordBody, RecordKey, Secret,
};
use wattle_contracts::secret;
use wattle_contracts::trust::UnixMillis;
use wattle_mesh_core::alerts::guess_format;
use wattle_mesh_core::health::list;
use wattle_mesh_core::problems::ProblemId;
use wattle_node_api::signing::Asked;
use wattle_node_api::{AlertsReply, ChangeReply, DestinationInfo, ProblemsReply, WebhookUrl};
use zeroize::Zeroizing;

use super::NodeArgs;
use super::output::{changed, counted, notes, print, print_json, rfc3339, shown, table};
use super::store::moment::Moment;

#[derive(Subcommand)]
pub(super) enum AlertVerb {
    /// Send the start and the end of every problem to a webhook.
    ///
    /// The machines of the connected node's site send them, so run this at the office, which sees all sites. The URL is
    /// sealed (encrypted) to those machines, and is never shown again.
    Add(Add),
    /// List the webhooks with the state of their delivery, and the silences.
    Ls(Ls),
    /// Remove a webhook.
    Rm(Named),
    /// Send a test message to a webhook, and wait for its response.
    Test(Named),
    /// Report a problem neither to webhooks nor by `status --check`, until a date.
    Silence(Silence),
    /// End the silence of a problem early.
    Unsilence(Unsilence),
}

#[derive(Args)]
pub(super) struct Add {
    /// The webhook's URL, or - to read it from standard input, which keeps it out of the shell's history.
    url: String,
    /// The name by which other commands call it. The default is that of the format.
    #[arg(long)]
    name: Option<LocalName>,
    /// alertmanager, discord, mattermost, slack or teams. It is needed unless the URL tells.
    #[arg(long)]
    format: Option<AlertFormat>,
    #[command(flatten)]
    node: NodeArgs,
}

#[derive(Args)]
pub(super) struct Ls {
    #[command(flatten)]
    node: NodeArgs,
}

#[derive(Args)]
pub(super) struct Named {
    /// The webhook's name.
    name: LocalName,
    #[command(flatten)]
    node: NodeArgs,
}

#[derive(Args)]
pub(super) struct Silence {
    /// The problem's id, as `wattle status` shows it. The problem need not have begun.
    id: ProblemId,
    /// The end: 2027-02-01 or '2027-02-01 08:00' in this machine's time zone, or a time from now, such as 3d.
    #[arg(long, value_name = "DATE")]
    until: String,
    #[command(flatten)]
    node: NodeArgs,
}

#[derive(Args)]
pub(super) struct Unsilence {
    /// The problem's id.
    id: ProblemId,
    #[command(flatten)]
    node: NodeArgs,
}

impl AlertVerb {
    pub(super) async fn run(self) -> Result<()> {
        match self {
            Self::Add(verb) => verb.run().await,
            Self::Ls(verb) => verb.run().await,
            Self::Rm(Named { name, node }) => {
                let path = format!("/v1/alerts/{name}");
                let reply = delete(&node, &path, AlertDestination::key(&name)).await?;
                changed(&reply, "removed webhook", node.json)
            }
            Self::Test(Named { name, node }) => {
                let path = format!("/v1/alerts/{name}/test");
                let reply: ChangeReply = node.client()?.post(&path, &json!({})).await?;
                changed(&reply, "the test was accepted by", node.json)
            }
            Self::Silence(verb) => verb.run().await,
            Self::Unsilence(Unsilence { id, node }) => {
                let path = format!("/v1/silences/{id}");
                let reply = delete(&node, &path, AlertSilence::key(id.as_str())).await?;
                changed(&reply, "ended the silence of", node.json)
            }
        }
    }
}

impl Add {
    async fn run(self) -> Result<()> {
        let text = if self.url == "-" { first_line_of_input()? } else { Zeroizing::new(self.url) };
        let text = text.trim_start_matches('\u{feff}').trim();
        let url: WebhookUrl = text.parse()?;
        let guessed = guess_format(url.uri().host().unwrap_or_default(), url.uri().path());
        let format = self.format.or(guessed).ok_or_else(|| {
            anyhow!(
                "the URL does not tell which tool it belongs to: add --format with discord, mattermost, slack or \
                 teams. That of an Alertmanager ends with /api/v2/alerts"
            )
        })?;
        let name = self.name.map_or_else(|| format.name().parse(), Ok)?;

        let client = self.node.client()?;
        let AlertsReply { site, recipients, names, .. } = client.get("/v1/alerts").await?;
        let url = secret::seal(&AlertDestination::sealed_as(&name)?, text.as_bytes(), &recipients)
            .context("can't seal the URL")?;
        let destination = AlertDestination { site, format, url };
        let asked = Asked::record(AlertDestination::key(&name), destination.to_body());
        let path = format!("/v1/alerts/{name}");
        let reply: ChangeReply = client.declare(Method::PUT, &path, &destination, &asked).await?;

        if self.node.json {
            return print_json(&reply);
        }
        print(&format!(
            "added webhook {name} ({format}), sealed to {}\n{}to try it: wattle alert test {name}\n",
            names.all(&recipients),
            notes(&reply.notes)
        ))
    }
}

impl Ls {
    async fn run(self) -> Result<()> {
        let reply: AlertsReply = self.node.client()?.get("/v1/alerts").await?;
        if self.node.json {
            return print_json(&reply);
        }

        let rows: Vec<_> = reply.destinations.iter().map(|one| row(one, &reply)).collect();
        let mut text = if rows.is_empty() {
            "no webhooks; to add one: wattle alert add URL\n".into()
        } else {
            table(["NAME", "FORMAT", "SITE", "SENDER", "STATE"], &rows)
        };
        for DestinationInfo { name, delivery, .. } in &reply.destinations {
            let Some(delivery) = delivery else { continue };
            if !delivery.firing.is_empty() {
                text.push_str(&format!("\nfiring at {name}: {}\n", shown(&list(&delivery.firing))));
            }
            if let Some(error) = &delivery.save_error {
                text.push_str(&format!(
                    "\nthis node can't save what {name} was told, so its restart may repeat or lose alerts: {}\n",
                    shown(error)
                ));
            }
            if !delivery.excluded.is_empty() {
                text.push_str(&format!(
                    "\nthese nodes only claim to be at this site, and can't send to {name}: {}; run: wattle site \
                     confirm cell={}\n",
                    reply.names.all(&delivery.excluded),
                    reply.site
                ));
            }
        }
        if !reply.silences.is_empty() {
            let rows = reply.silences.iter().map(|(id, until)| [id.clone(), rfc3339(*until)]);
            text.push_str(&format!(
                "\n{}",
                table(["SILENCED", "UNTIL"], &rows.collect::<Vec<_>>())
            ));
        }
        print(&text)
    }
}

impl Silence {
    async fn run(self) -> Result<()> {
        let Self { id, until, node } = self;
        let Moment(until) = Moment::in_future(&until).context("can't read --until")?;
        let silence = AlertSilence { until: UnixMillis(until) };

        let client = node.client()?;
        let ProblemsReply { problems, .. } = client.get("/v1/problems").await?;
        let asked = Asked::record(AlertSilence::key(id.as_str()), silence.to_body());
        let path = format!("/v1/silences/{id}");
        let mut reply: ChangeReply = client.declare(Method::PUT, &path, &silence, &asked).await?;

        if !problems.iter().any(|problem| problem.id == id.as_str()) {
            reply.notes.push(format!(
                "this node sees no problem with that id now; if it is a typo: wattle alert unsilence {id}"
            ));
        }
        if node.json {
            return print_json(&reply);
        }
        print(&format!("silenced {id} until {}\n{}", rfc3339(until), notes(&reply.notes)))
    }
}

async fn delete(node: &NodeArgs, path: &str, key: RecordKey) -> Result<ChangeReply> {
    let asked = Asked::record(key, RecordBody::Tombstone);
    Ok(node.client()?.declare(Method::DELETE, path, &json!({}), &asked).await?)
}

fn first_line_of_input() -> Result<Zeroizing<String>> {
    let mut line = Zeroizing::new(String::with_capacity(Secret::MAX_VALUE));
    let mut input = std::io::stdin().lock().take(Secret::MAX_VALUE as u64);
    input.read_line(&mut line).context("can't read the URL from standard input")?;
    Ok(line)
}

fn row(destination: &DestinationInfo, reply: &AlertsReply) -> [String; 5] {
    let DestinationInfo { name, format, site_name, abandoned, delivery, .. } = destination;
    let sender = delivery.as_ref().and_then(|delivery| delivery.sender);
    let state = match delivery {
        _ if *abandoned => {
            "its site is closed or has no machine: remove it, and add it again".into()
        }
        None => format!("known only at {site_name}"),
        Some(_) if sender.is_none() => "no live node can send to it".into(),
        Some(delivery) => {
            let waiting = counted(delivery.waiting as u64, "notification");
            match &delivery.error {
                Some(error) => format!("failing, {waiting} waiting: {error}"),
                None => format!("{} firing, {waiting} waiting", delivery.firing.len()),
            }
        }
    };
    let sender = sender.map_or_else(|| "-".into(), |node| reply.names.short(node));
    [name.to_string(), format.clone(), site_name.clone(), sender, state]
}
