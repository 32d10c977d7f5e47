//! `wattle bundle sync`.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use clap::Args;
use tokio::time::{Instant, sleep};
use wattle_contracts::id::CellName;
use wattle_node_api::{BundleArrival, BundlesReply, Client, NodesReply, PackRequest, TakeReport};
use wattle_node_bundle::{FoundIndex, Stick};

use super::pack::{PackOptions, Packed, fail_with};
use super::settle::settle;
use super::sites::Sites;
use super::transfer::Bundle;
use super::{labelled, listed};
use crate::output::{print, print_json, rfc3339};
use crate::{NodeArgs, units, upgrade};

/// Time after which declarations that another machine has taken are reported as missing.
const RECEIVE_TIMEOUT: Duration = Duration::from_secs(30);

/// Interval between two checks for them.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Take the bundles on a stick that are for this site, and pack the answers.
///
/// A bundle is verified completely before anything changes. Taking one twice does no harm.
#[derive(Args)]
pub(crate) struct SyncVerb {
    /// The mounted stick, or any other folder.
    #[arg(value_name = "STICK")]
    stick: PathBuf,
    /// Only take, and write nothing: for a read-only medium.
    #[arg(long)]
    no_answer: bool,
    /// At an offline site: the longest wait for the apps to restore, start, update or roll back, so that the answer reports it.
    #[arg(long, value_name = "TIME", default_value = "10min", value_parser = units::duration(units::SECONDS, 0..=86_400))]
    wait: Duration,
    #[command(flatten)]
    options: PackOptions,
    #[command(flatten)]
    node: NodeArgs,
}

impl SyncVerb {
    pub(super) async fn run(self) -> Result<()> {
        let (stick, client) = (Stick::open(&self.stick)?, self.node.client()?);
        let mut errors = Vec::new();
        let mut own: BundlesReply = client.get("/v1/bundles").await?;
        let sites = Sites::fetch(&client).await;
        let bundles = addressed(&stick, &self.stick, &own, &sites, &mut errors)?;
        let is_answered = |bundle: &Bundle| !self.no_answer && !bundle.index.is_one_way;
        let writer = bundles.iter().any(is_answered).then(|| stick.writer()).transpose();
        let writer = writer.context(
            "nothing was taken, since no answer can be written (--no-answer only takes)",
        )?;

        let (mut taken, mut answers) = (Vec::new(), Vec::new());
        for bundle in &bundles {
            let from = &bundle.index.from;
            let mut report = match take(&client, bundle).await {
                Ok(report) => report,
                Err(error) => {
                    let files = stick.folder().join(format!("{from}.{}.*.index", own.cell));
                    let name = sites.name(from);
                    errors.push(format!("can't take the bundle from {name}: {error:#}. The next one from there replaces it; to discard it, delete {}", files.display()));
                    // The stick is about to leave. It should take this site's data along, and the reason.
                    if is_answered(bundle) && is_from_office(&client, &own, bundle).await {
                        let not_taken = Some(format!("{error:#}"));
                        answers
                            .push(PackRequest { not_taken, ..self.options.request(from.clone()) });
                    }
                    continue;
                }
            };
            let sites = Sites::fetch(&client).await;
            errors.extend(errors_of(&report, &sites));
            // A machine that has just joined its site may know none of the declarations yet, or only some.
            let is_from_site = own.sites.iter().any(|one| one.site == *from);
            if report.arrival != BundleArrival::New && !is_from_site {
                let received = until_received(&client, bundle, self.wait).await;
                own = client.get("/v1/bundles").await?;
                let lacks_answer = is_answered(bundle) && !is_end(&own, from);
                let remarks = if lacks_answer { &mut errors } else { &mut report.warnings };
                remarks.extend(received.err().map(|error| format!("{error:#}")));
            }

            if is_answered(bundle) && (is_end(&own, from) || report.arrival == BundleArrival::New) {
                answers.push(self.answer(&client, bundle, &mut report).await?);
            }
            if !self.node.json {
                print(&text(&report, &sites))?;
            }
            taken.push(report);
        }

        // This comes before other waits, since the node restarts.
        let upgrade = upgrade::settle(&client, &own.cell, self.wait).await;
        if let Some(outcome) = upgrade.as_ref().filter(|_| !self.node.json) {
            print(outcome)?;
        }

        let mut apps = Vec::new();
        if !taken.is_empty() {
            match settle(&client, self.wait).await {
                Ok(lines) => apps = lines,
                Err(error) => errors.push(format!("can't tell how the apps run: {error:#}")),
            }
        }
        if !self.node.json {
            print(&apps.iter().map(|line| format!("{line}\n")).collect::<String>())?;
        }

        let mut packed = Packed { errors, ..Packed::default() };
        let sites = Sites::fetch(&client).await;
        if let Some(mut writer) = writer {
            packed.pack_all(&client, &sites, &mut writer, answers).await;
        }
        if self.node.json {
            print_json(
                &serde_json::json!({ "taken": taken, "upgrade": upgrade, "apps": apps, "packed": packed.reports, "errors": packed.errors }),
            )?;
        } else {
            print(&packed.text(&sites))?;
        }
        fail_with(packed.errors)
    }

    /// The request for the answer to `bundle`. Only the office turns encryption off, and not with a lost old bundle.
    async fn answer(
        &self,
        client: &Client,
        bundle: &Bundle,
        report: &mut TakeReport,
    ) -> Result<PackRequest> {
        let from = &bundle.index.from;
        if bundle.index.is_clear && !matches!(report.arrival, BundleArrival::Outdated { .. }) {
            // The bundle itself may have brought the site's declaration.
            if is_office(&client.get("/v1/bundles").await?, from) {
                return Ok(self.options.answer_to_office(bundle));
            }
            if !self.options.clear {
                let warning = "that bundle was not encrypted, but the answer is; if guards must read it, repeat this with --clear";
                report.warnings.push(warning.into());
            }
        }
        Ok(self.options.request(from.clone()))
    }
}

/// Whether a known member of this site's office has signed the index of `bundle`. Anybody can sign one that is refused.
async fn is_from_office(client: &Client, own: &BundlesReply, bundle: &Bundle) -> bool {
    let from = &bundle.index.from;
    if !is_office(own, from) {
        return false;
    }

    let nodes = client.get::<NodesReply>("/v1/nodes").await.map(|reply| reply.nodes);
    nodes
        .unwrap_or_default()
        .iter()
        .any(|node| node.id == bundle.index.signer() && node.cell == *from)
}

/// Whether `cell` is the office of the responding node's site.
fn is_office(own: &BundlesReply, cell: &CellName) -> bool {
    own.sites.iter().any(|one| one.site == own.cell && one.via == *cell)
}

/// Whether `cell` is an offline site, or exchanges the bundles of one.
fn is_end(own: &BundlesReply, cell: &CellName) -> bool {
    own.sites.iter().any(|one| one.site == *cell || one.via == *cell)
}

/// The bundles on `stick` that are for the responding node's cell. Damaged ones are added to `errors`.
pub(super) fn addressed(
    stick: &Stick,
    path: &Path,
    own: &BundlesReply,
    sites: &Sites,
    errors: &mut Vec<String>,
) -> Result<Vec<Bundle>> {
    let (mut bundles, mut others) = (Vec::new(), Vec::new());
    for FoundIndex { path, named_receiver, read } in stick.indexes()? {
        match read {
            Ok((_, index)) if index.mesh() != own.mesh => {
                others.push(format!("one of another mesh ({})", index.mesh()));
            }
            Ok((_, index)) if index.to != own.cell => {
                others.push(format!("one for {}", sites.name(&index.to)))
            }
            Ok((file, index)) => bundles.push(Bundle { parts: stick.parts(), file, index }),
            Err(_) if named_receiver.is_some_and(|cell| cell != own.cell) => {}
            Err(why) => errors.push(format!(
                "can't take {}: {why}; have the bundle packed again",
                path.display()
            )),
        }
    }
    if bundles.is_empty() && errors.is_empty() {
        others.sort();
        others.dedup();
        let others =
            if others.is_empty() { String::new() } else { format!(", only {}", others.join(", ")) };
        let path = path.display();
        let advice = if is_end(own, &own.cell) {
            format!(". To send one from here: wattle bundle pack {path}")
        } else {
            String::new()
        };
        bail!("{path} has no bundle for the site {}{others}{advice}", sites.name(&own.cell));
    }
    // A copy of an older bundle then changes nothing.
    bundles.sort_by_key(|bundle| {
        (bundle.index.from.clone(), std::cmp::Reverse(bundle.index.sequence))
    });
    bundles.dedup_by_key(|bundle| bundle.index.from.clone());
    Ok(bundles)
}

pub(super) async fn take(client: &Client, bundle: &Bundle) -> Result<TakeReport> {
    let arrival = bundle.check(client).await?.arrival;
    let report = if arrival == BundleArrival::New {
        bundle.take(client).await?
    } else if matches!(arrival, BundleArrival::Outdated { .. }) {
        bundle.offer_outdated(client).await?
    } else {
        TakeReport {
            from: bundle.index.from.clone(),
            packed: bundle.index.packed.0,
            arrival,
            contents: Vec::new(),
            failures: Vec::new(),
            warnings: Vec::new(),
        }
    };

    // It must neither count as taken nor be answered.
    if let BundleArrival::Other(value) = &report.arrival {
        bail!("the node reports it as {value}, which is unknown here: upgrade the command line");
    }
    Ok(report)
}

/// Waits until this machine has the declarations of a bundle that its site has taken. If another machine took it, they
/// arrive some time after the connection.
pub(super) async fn until_received(
    client: &Client,
    bundle: &Bundle,
    timeout: Duration,
) -> Result<()> {
    let deadline = Instant::now() + timeout.min(RECEIVE_TIMEOUT);
    loop {
        let missing = bundle.check(client).await?.changes;
        let Some(example) = missing.first() else { return Ok(()) };
        if Instant::now() >= deadline {
            bail!(
                "the site has taken this bundle or a later one, but this machine lacks {} of its declarations, such as \
                 {example}. If another machine has taken it, check that one and repeat this command; otherwise sync the next bundle",
                missing.len()
            );
        }
        sleep(POLL_INTERVAL).await;
    }
}

pub(super) fn text(report: &TakeReport, sites: &Sites) -> String {
    let bundle = format!(
        "the bundle that {} packed at {}",
        sites.name(&report.from),
        rfc3339(report.packed)
    );
    let outcome = match report.arrival {
        BundleArrival::New => format!("took {bundle}: {}\n", listed(&report.contents)),
        BundleArrival::Repeated => format!("{bundle} was taken before\n"),
        BundleArrival::Outdated { .. } | BundleArrival::Other(_) => String::new(),
    };
    outcome + &labelled("warning", &report.warnings)
}

pub(super) fn errors_of(report: &TakeReport, sites: &Sites) -> Vec<String> {
    let from = sites.name(&report.from);
    if let BundleArrival::Outdated { last } = report.arrival {
        let (packed, last) = (rfc3339(report.packed), rfc3339(last));
        return vec![format!(
            "the bundle that {from} packed at {packed} was not taken: it is older than the last one, packed at {last}"
        )];
    }
    let failed =
        |why| format!("some of the bundle is missing here, and {from} will send it again: {why}");
    report.failures.iter().map(failed).collect()
}
