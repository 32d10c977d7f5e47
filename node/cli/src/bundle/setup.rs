//! `wattle bundle setup`: makes this machine a node of an offline site. Each step is skipped if it is done.

mod readiness;

use std::ffi::OsString;
use std::io::{self, IsTerminal as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::OnceLock;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use clap::Args;
use serde_json::json;
use tokio::time::sleep;
use wattle_contracts::id::{CellName, NodeId};
use wattle_contracts::trust::NodeCertificate;
use wattle_node_api::{BundleArrival, BundlesReply, Client};
use wattle_node_bundle::{Stick, StickError};
use wattle_node_daemon::process;
use wattle_node_local::data_dir::{self, CERTIFICATE, DataDir};

use super::new_site::{Backups, Kit, SetupCode};
use super::pack::{PackOptions, Packed, fail_with};
use super::sites::Sites;
use super::{labelled, sync};
use crate::output::{print, print_json};
use crate::site::NamedSite;
use crate::{NodeArgs, settings, units, up};

/// Interval between two checks of the node or the stick.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Set up this machine from a stick that `pack --new-site` has written, and wait until its site's apps run.
///
/// It joins without a network, starts the node as `wattle up -d` does, takes the bundle and packs the answer. It can be
/// repeated. The script `sh STICK/wattle/setup` installs the program first, and takes the same flags.
#[derive(Args)]
pub(crate) struct Setup {
    /// The mounted stick, or any other folder.
    #[arg(value_name = "STICK")]
    stick: PathBuf,
    /// The setup code that `pack` has printed. Without it, it is read from standard input.
    #[arg(long, value_name = "CODE", env = "WATTLE_SETUP_CODE", hide_env_values = true)]
    code: Option<String>,
    /// The site, if the stick sets up several.
    #[arg(long, value_name = "SITE")]
    site: Option<NamedSite>,
    /// The node's data folder. Default: that of `wattle up -d`.
    #[arg(long, value_name = "FOLDER")]
    data: Option<PathBuf>,
    /// Maximum wait for the apps, and for the site's other machines.
    #[arg(long, value_name = "TIME", default_value = "10min", value_parser = units::lifetime)]
    timeout: Duration,
    /// Pack no answer: for a read-only medium.
    #[arg(long)]
    no_answer: bool,
    #[command(flatten)]
    options: PackOptions,
    /// Print JSON.
    #[arg(long)]
    json: bool,
    /// Flags of `wattle up`, such as --http or --watch-bundles.
    #[arg(last = true, value_name = "FLAGS")]
    flags: Vec<OsString>,
    /// The code, once it has been read.
    #[arg(skip)]
    known_code: OnceLock<SetupCode>,
}

impl Setup {
    pub(super) async fn run(self) -> Result<()> {
        let stick = Stick::open(&self.stick)?;
        let (kit, data) = (Kit::on(&stick), self.data.clone().unwrap_or_else(up::background_data));
        let (cell, data) = (kit.site(self.site.as_ref())?, std::path::absolute(data)?);
        let certificate = self.join(&stick, &kit, &cell, &data)?;
        let client = Client::new(&data.join("api.sock"), None);
        if client.get::<BundlesReply>("/v1/bundles").await.is_err() {
            self.start(&certificate, &data)?;
        } else if !self.flags.is_empty() {
            eprintln!(
                "the node is already running, with its earlier flags; to change them: wattle node leave, then repeat this command"
            );
        }
        let own: BundlesReply = client.get("/v1/bundles").await?;
        ensure!(
            own.cell == cell,
            "this machine is a node of the site {}, but the stick sets up {cell}",
            own.cell
        );
        // Two parts of a site that don't know each other would each create its stores.
        let is_first =
            kit.machines(&cell).first().is_none_or(|first| *first == certificate.body.node);
        if !is_first {
            readiness::until_connected(&client, self.timeout).await.with_context(|| {
                let list = kit.machines_path(&cell);
                format!("another machine of {cell} was set up from this stick (if that one is gone, delete {})", list.display())
            })?;
        }

        let mut packed = Packed::default();
        let (mut taken, mut answers) = (Vec::new(), Vec::new());
        let sites = Sites::fetch(&client).await;
        for bundle in sync::addressed(&stick, &self.stick, &own, &sites, &mut packed.errors)? {
            let from = &bundle.index.from;
            let report = sync::take(&client, &bundle)
                .await
                .with_context(|| format!("can't take the bundle from {from}"))?;
            // The site's other machines may have taken later ones.
            let is_current = !matches!(report.arrival, BundleArrival::Outdated { .. });
            if report.arrival != BundleArrival::New
                && let Err(error) = sync::until_received(&client, &bundle, self.timeout).await
            {
                packed.errors.push(format!("{error:#}"));
            }
            let sites = Sites::fetch(&client).await;
            packed
                .errors
                .extend(sync::errors_of(&report, &sites).into_iter().filter(|_| is_current));
            if is_current && !bundle.index.omitted.is_empty() {
                packed.errors.push(format!(
                    "apps may be missing, since {from} has left something out: sync the next bundle"
                ));
            }
            self.say(&sync::text(&report, &sites))?;
            taken.push(report);
            if !self.no_answer && !bundle.index.is_one_way {
                answers.push(if is_current {
                    self.options.answer_to_office(&bundle)
                } else {
                    self.options.request(from.clone())
                });
            }
        }
        if taken.is_empty() {
            return fail_with(packed.errors);
        }
        // That older releases can no longer join means nothing to a new site.
        Client::notices().clear();
        // The office learns of the site even if its apps fail.
        let apps = async {
            // A later machine may not have heard yet that the stores were restored.
            if is_first {
                self.restore(&stick, &cell, &data).await?;
            }
            readiness::until_serving(&client, self.timeout).await
        };
        let apps = apps.await;
        let apps = apps.map_err(|error| packed.errors.push(format!("{error:#}"))).ok();
        let sites = Sites::fetch(&client).await;
        if !answers.is_empty() {
            if apps.is_some() {
                super::settle::settle(&client, self.timeout).await?;
            }
            let mut writer = loop {
                match stick.writer() {
                    // The node may watch this folder.
                    Err(StickError::Busy(_)) => sleep(POLL_INTERVAL).await,
                    other => {
                        break other
                            .context("can't write the answer (--no-answer leaves it out)")?;
                    }
                }
            };
            packed.pack_all(&client, &sites, &mut writer, answers).await;
        }
        self.say(&packed.text(&sites))?;
        if self.json {
            let (node, errors) = (certificate.node(), &packed.errors);
            print_json(
                &json!({ "node": node, "cell": cell, "taken": taken, "apps": apps, "packed": packed.reports, "errors": errors }),
            )?;
        } else if let Some(apps) = apps {
            let serving =
                if apps.serving.is_empty() { "no app yet".into() } else { apps.serving.join(", ") };
            print(&format!(
                "{}{} runs {serving}\n",
                labelled("not at this site", &apps.elsewhere),
                kit.name(&cell)
            ))?;
        }
        fail_with(packed.errors)
    }

    /// The node's certificate. A machine that has none joins with the stick's invitation.
    fn join(
        &self,
        stick: &Stick,
        kit: &Kit,
        cell: &CellName,
        data: &Path,
    ) -> Result<NodeCertificate> {
        let indexes = stick.indexes()?.into_iter().filter_map(|found| found.read.ok());
        let meshes: Vec<_> =
            indexes.filter(|(_, index)| index.to == *cell).map(|(_, index)| index.mesh()).collect();
        ensure!(!meshes.is_empty(), "the stick has no intact bundle for {cell}; pack it again");
        if data.join(CERTIFICATE).exists()
            && let Some(certificate) = DataDir::open(data)?.certificate()?
        {
            ensure!(
                meshes.contains(&certificate.body.mesh),
                "this machine is a node of another mesh. To leave that for good: wattle node leave, and move {} away",
                data.display()
            );
            return Ok(certificate);
        }
        let token = kit.invitation(cell, || self.code())?;
        let node = data_dir::node_id(&DataDir::open(data)?.node_key()?);
        let mut machines: Vec<NodeId> =
            kit.machines(cell).into_iter().filter(|other| *other != node).collect();
        let uses = token.invitation.body.uses;
        ensure!(
            machines.len() < uses as usize,
            "the invitation is for {uses} machine(s), and is used up. At the office: wattle bundle pack STICK --new-site \
             {cell} --uses COUNT. If an earlier attempt was abandoned, delete {}",
            kit.machines_path(cell).display()
        );
        machines.push(node);
        let certificate = process::join_offline(data, &token)?;
        if let Err(error) = kit.write_machines(cell, &machines) {
            eprintln!("wattle: the stick won't know that this machine is set up: {error:#}");
        }
        self.say(&format!("joined {} as a node of {}\n", certificate.body.mesh, kit.name(cell)))?;
        Ok(certificate)
    }

    /// Restores the stores of a rebuilt site from the stick.
    async fn restore(&self, stick: &Stick, cell: &CellName, data: &Path) -> Result<()> {
        let node = NodeArgs::local(data);
        for store in Backups::on(stick, cell, &node).restore(data, || self.code()).await? {
            self.say(&format!("restored {store} from the office's copy\n"))?;
        }
        Ok(())
    }

    fn code(&self) -> Result<SetupCode> {
        let code = self.known_code.get().cloned().map_or_else(|| self.read_code(), Ok)?;
        Ok(self.known_code.get_or_init(|| code).clone())
    }

    fn read_code(&self) -> Result<SetupCode> {
        if let Some(code) = &self.code {
            return Ok(code.parse()?);
        }
        let is_typed = io::stdin().is_terminal();
        loop {
            if is_typed {
                eprint!("setup code: ");
            }
            let mut line = zeroize::Zeroizing::new(String::new());
            if io::stdin().read_line(&mut line).context("can't read the setup code")? == 0 {
                bail!(
                    "this needs the setup code that `wattle bundle pack` has printed: type it, or use --code"
                );
            }
            match line.parse::<SetupCode>() {
                Err(why) if is_typed => eprintln!("{why}"),
                code => return Ok(code?),
            }
        }
    }

    /// Runs `wattle up -d`.
    fn start(&self, certificate: &NodeCertificate, data: &Path) -> Result<()> {
        let mut command = Command::new(std::env::current_exe()?);
        command
            .args(["up", "-d", "--data"])
            .arg(data)
            .args(&self.flags)
            .env_remove("WATTLE_SETUP_CODE");
        // As settings, the labels outlast a certificate that the mesh's key issues later.
        let is_first = !data.join(settings::FILE).exists();
        let labels =
            certificate.invitation.iter().filter(|_| is_first).flat_map(|by| &by.body.labels);
        command.args(labels.map(|(key, value)| format!("--label={key}={value}")));
        let output = command.stderr(Stdio::inherit()).output().context("can't start the node")?;
        ensure!(
            output.status.success(),
            "the node has not started; fix the cause, and repeat this command"
        );
        self.say(&String::from_utf8_lossy(&output.stdout))
    }

    fn say(&self, text: &str) -> Result<()> {
        if self.json { Ok(()) } else { print(text) }
    }
}
