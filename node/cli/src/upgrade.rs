//! `wattle mesh upgrade`.

pub(crate) mod describe;
mod progress;
mod window;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use clap::{Args, Subcommand};
use wattle_contracts::artifact;
use wattle_contracts::id::{CellName, Digest};
use wattle_contracts::record::{RecordBody, ReleaseFile, ReleaseVersion, Upgrade, WindowWaiver};
use wattle_node_api::{ArtifactReply, Client, ClientError, TransferInfo, UpgradeReply};
use wattle_node_daemon::ReleaseIdentity;

pub(crate) use self::describe::notice;
pub(crate) use self::progress::settle;
use self::progress::{Postponed, follow};
use self::window::WindowArgs;
use super::operator::{Signer, put};
use super::output::{notes, print, print_json};
use super::site::{NamedSite, fetch_roster, quoted};
use super::status::section;
use super::units::{SECONDS, duration};
use super::{NodeArgs, sign, transfers};

const PATH: &str = "/v1/upgrade";

/// Upgrade Wattle itself on all nodes, site by site.
///
/// Each node fetches the signed program, waits for its turn, finishes its calls and starts the new program. If that
/// fails, the node rolls back and the others stay as they are. Offline sites follow with their next bundle. This needs
/// an admin's key or the mesh's.
#[derive(Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub(super) struct UpgradeArgs {
    #[command(subcommand)]
    verb: Option<UpgradeVerb>,
    /// The `wattle` program of the release, signed with `wattle component sign`: one file for each processor.
    #[arg(value_name = "FILE", required_unless_present = "now")]
    files: Vec<PathBuf>,
    /// Upgrade only this site. Repeatable.
    #[arg(long = "site", value_name = "NAME")]
    sites: Vec<NamedSite>,
    /// Like --site, by the site's id.
    #[arg(long = "cell", value_name = "SITE")]
    cells: Vec<CellName>,
    /// Upgrade this site first. The others begin once the release has proven itself there. Repeatable.
    #[arg(long = "pilot", value_name = "NAME")]
    pilots: Vec<NamedSite>,
    #[command(flatten)]
    window: WindowArgs,
    /// Instead of a file: let the declared upgrade switch outside its window, everywhere or at the sites of --site.
    #[arg(long, conflicts_with_all = ["files", "pilots", "window", "force", "healthy_after", "deadline"])]
    now: bool,
    /// Also replace a later version, or another build of the same one.
    #[arg(long)]
    force: bool,
    /// The time for which the new program must be healthy on a node, in seconds or with a unit.
    #[arg(long, value_name = "SECONDS", default_value = "30", value_parser = duration(SECONDS, 1..=86_400))]
    healthy_after: Duration,
    /// The time from its start after which a node rolls back a program that has not proven itself.
    #[arg(long, value_name = "SECONDS", default_value = "300", value_parser = duration(SECONDS, 2..=86_400))]
    deadline: Duration,
    /// The time without any progress after which this command gives up, not counting the wait for a window. The upgrade
    /// continues.
    #[arg(long, value_name = "SECONDS", default_value = "600", value_parser = duration(SECONDS, 1..=86_400))]
    timeout: Duration,
    /// Return once the upgrade is declared.
    #[arg(long)]
    no_wait: bool,
    #[command(flatten)]
    signer: Signer,
    #[command(flatten)]
    node: NodeArgs,
}

#[derive(Subcommand)]
enum UpgradeVerb {
    /// Show the declared upgrade, and each node's version and state.
    Status(UpgradeStatus),
    /// Withdraw the upgrade. Nodes that have switched keep the new program.
    Cancel(Cancel),
}

#[derive(Args)]
struct UpgradeStatus {
    #[command(flatten)]
    node: NodeArgs,
}

/// The output of `wattle mesh upgrade status` in JSON.
#[derive(serde::Serialize)]
struct Overview {
    #[serde(flatten)]
    upgrade: UpgradeReply,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    transfers: Vec<TransferInfo>,
}

#[derive(Args)]
struct Cancel {
    #[command(flatten)]
    signer: Signer,
    #[command(flatten)]
    node: NodeArgs,
}

impl UpgradeArgs {
    pub(super) async fn run(mut self) -> Result<()> {
        match self.verb.take() {
            None if self.now => self.waive_window().await,
            None => self.declare().await,
            Some(UpgradeVerb::Status(UpgradeStatus { node })) => {
                let client = node.client()?;
                let upgrade: UpgradeReply = client.get(PATH).await?;
                let transfers = transfers::transfers(&client, None, None).await;
                if node.json {
                    return print_json(&Overview { upgrade, transfers });
                }
                let names = upgrade.nodes.iter().filter_map(|it| Some((it.node, it.name.clone()?)));
                let lines = transfers::lines(&transfers, &names.collect());
                print(&(describe::overview(&upgrade) + &section("transfers", lines)))
            }
            Some(UpgradeVerb::Cancel(verb)) => verb.run().await,
        }
    }

    async fn declare(self) -> Result<()> {
        let healthy_seconds = u32::try_from(self.healthy_after.as_secs())?;
        let deadline_seconds = u32::try_from(self.deadline.as_secs())?;
        ensure!(
            healthy_seconds < deadline_seconds,
            "--deadline must be longer than --healthy-after ({healthy_seconds} s), or every node would roll back"
        );
        let (client, key) = (self.node.client()?, self.signer.read(&self.node)?);
        let (version, files) = read_release(&self.files)?;
        let mut upgrade = Upgrade {
            version,
            programs: BTreeMap::new(),
            cells: self.selected_sites(&client).await?,
            is_forced: self.force,
            healthy_seconds,
            deadline_seconds,
            pilots: BTreeSet::new(),
            window: self.window.window()?,
        };
        if !self.pilots.is_empty() || upgrade.window.is_some() {
            upgrade.pilots = self.find_pilots(&client, &upgrade).await?;
        }
        check(&upgrade, &client.get(PATH).await?)?;

        for (processor, (path, file)) in files {
            let file = upload(&client, file).await;
            let file = file.with_context(|| format!("can't upload {}", path.display()))?;
            upgrade.programs.insert(processor.into(), file);
        }
        put(&client, &key, Upgrade::key(), upgrade.to_body()).await?;

        self.await_outcome(&client, &format!("declared Wattle {}", upgrade.version)).await
    }

    /// Lets the declared upgrade switch outside its window.
    async fn waive_window(self) -> Result<()> {
        let client = self.node.client()?;
        let key = self.signer.read(&self.node)?;
        let sites = self.selected_sites(&client).await?;

        let waiver = window::waiver(&client.get(PATH).await?, sites)?;
        put(&client, &key, WindowWaiver::key(), waiver.to_body()).await?;

        self.await_outcome(&client, "the upgrade no longer waits for its window").await
    }

    /// Follows the upgrade and prints its result, or else only the change that was `made`.
    async fn await_outcome(&self, client: &Client, made: &str) -> Result<()> {
        let mut reply = client.get(PATH).await?;
        if !self.node.json {
            eprint!("{}", notes(describe::missing_zones(&reply).as_slice()));
        }

        let mut outcome = Ok(());
        if !self.no_wait {
            // After a waiver for some sites, the others wait as the operator wants them to.
            let postponed = if self.now { Postponed::Skip } else { Postponed::Await };
            (reply, outcome) = follow(client, reply, self.timeout, postponed).await;
        }

        if self.node.json {
            print_json(&reply)?;
        } else if self.no_wait {
            print(&format!("{made}; see: wattle mesh upgrade status\n"))?;
        } else if outcome.is_ok() {
            print(&(describe::summary(&reply) + &notes(&describe::absentees(&reply))))?;
        }
        outcome
    }

    /// The ids of the sites that `--site` and `--cell` name.
    async fn selected_sites(&self, client: &Client) -> Result<BTreeSet<CellName>> {
        let mut cells: BTreeSet<CellName> = self.cells.iter().cloned().collect();
        if self.sites.is_empty() {
            return Ok(cells);
        }

        let roster = match fetch_roster(client).await {
            Err(ClientError::TooOld { .. }) => None,
            roster => Some(roster?),
        };
        for site in &self.sites {
            cells.insert(match (&roster, site) {
                (Some(roster), _) => site.find_open(roster)?.id.clone(),
                // An older node knows only ids.
                (None, NamedSite::Id(id)) => id.clone(),
                (None, NamedSite::Name(name)) => name.as_str().parse()?,
            });
        }
        Ok(cells)
    }

    /// The ids of the pilots. Fails on an older node, which would accept pilots and a window, and ignore them.
    async fn find_pilots(&self, client: &Client, upgrade: &Upgrade) -> Result<BTreeSet<CellName>> {
        let roster = match fetch_roster(client).await {
            Err(ClientError::TooOld { version }) => bail!(
                "--pilot and --window need Wattle 0.4, but this node runs {version}, so nothing was changed: upgrade \
                 without these flags (--site selects sites)"
            ),
            roster => roster?,
        };

        let mut pilots = BTreeSet::new();
        for pilot in &self.pilots {
            let site = pilot.find_open(&roster)?;
            let name = quoted(&site.name);
            ensure!(
                !site.members.is_empty(),
                "the site {name} has no machine, so it can't be the pilot: name another"
            );
            ensure!(
                upgrade.covers(&site.id),
                "the pilot {name} is not among the sites to upgrade: add --site {name}"
            );
            pilots.insert(site.id.clone());
        }
        Ok(pilots)
    }
}

impl Cancel {
    async fn run(self) -> Result<()> {
        let (client, key) = (self.node.client()?, self.signer.read(&self.node)?);
        let before: UpgradeReply = client.get(PATH).await?;
        let version = before.upgrade.context("no upgrade is declared")?.release.version;
        put(&client, &key, Upgrade::key(), RecordBody::Tombstone).await?;
        if self.node.json {
            return print_json(&client.get::<UpgradeReply>(PATH).await?);
        }
        print(&format!(
            "withdrew the upgrade to Wattle {version}; nodes that have switched keep it\n"
        ))
    }
}

/// The signed files of a release by their processors, each with its path.
type ReleaseFiles<'a> = BTreeMap<&'static str, (&'a Path, Vec<u8>)>;

/// Reads the programs of one release, and returns them with their version.
fn read_release(paths: &[PathBuf]) -> Result<(ReleaseVersion, ReleaseFiles<'_>)> {
    let (mut version, mut files) = (None, ReleaseFiles::new());
    for path in paths {
        let (file, name) = (sign::read(path)?, path.display());
        let program = artifact::program(&file).filter(|program| artifact::is_program(program));
        let program = program.with_context(|| {
            format!("{name} is not a program: expected the file `wattle` from a release's archive")
        })?;
        let found = ReleaseIdentity::of(program).with_context(|| format!("can't use {name}"))?;
        ensure!(
            !artifact::signers(&file)?.is_empty(),
            "{name} is not signed; sign it as a trusted publisher: wattle component sign {name}"
        );
        let first = version.get_or_insert_with(|| found.version.clone());
        ensure!(
            *first == found.version,
            "{name} is Wattle {}, but another file {first}",
            found.version
        );
        if files.insert(found.processor, (path.as_path(), file)).is_some() {
            bail!("{name} is the second program for {}: name one for each", found.processor);
        }
    }
    Ok((version.context("name the program of a release")?, files))
}

/// Refuses an upgrade that would do nothing: one for an unknown cell, or a downgrade without `--force`.
fn check(upgrade: &Upgrade, now: &UpgradeReply) -> Result<()> {
    let cells = now.nodes.iter().map(|node| &node.cell).chain(&now.offline_sites);
    let cells: BTreeSet<&CellName> = cells.collect();
    if let Some(cell) = upgrade.cells.iter().find(|cell| !now.partial && !cells.contains(cell)) {
        bail!(
            "this node knows no machine of the site `{}`; see: wattle node ls",
            describe::site(now, cell)
        );
    }
    let covered = now.nodes.iter().filter(|node| upgrade.covers(&node.cell));
    match covered.map(|node| node.version.as_ref()).min().flatten() {
        Some(oldest) if *oldest > upgrade.version && !upgrade.is_forced => bail!(
            "this is Wattle {}, but the nodes run {oldest} or later; to downgrade them, add --force",
            upgrade.version
        ),
        _ => Ok(()),
    }
}

async fn upload(client: &Client, file: Vec<u8>) -> Result<ReleaseFile> {
    let digest = Digest::of(&file);
    let reply: ArtifactReply = client.put(&format!("/v1/artifacts/{digest}"), file.into()).await?;
    let publisher = *reply.publishers.first().context("no trusted publisher has signed it")?;
    Ok(ReleaseFile { digest, publisher })
}
