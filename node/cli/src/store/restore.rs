//! `wattle store restore`: its arguments, and going back without a file.

mod migration;
mod overview;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use clap::{ArgGroup, Args};
use futures::{StreamExt as _, stream};
use wattle_contracts::id::ComponentId;
use wattle_contracts::record::{ProviderSpec, RestoreState, StoreInstance, StoreSite};
use wattle_mesh_core::desired_state::Target;
use wattle_node_api::{DataLine, GO_BACK_QUESTION, GoBack, HistoryReply, NodesReply};

use self::overview::{SiteOutcome, sites_of};
pub(crate) use self::overview::{obstacle, unfinished};
use super::backup;
use super::moment::Moment;
use crate::data_access::StoreArgs;
use crate::site::SiteArgs;
use crate::units::{SECONDS, duration};
use crate::{NodeArgs, versions};

/// Maximum number of sites that are asked at once.
const CONCURRENT_SITES: usize = 16;

#[derive(Args)]
#[command(
    override_usage = "wattle store restore [OPTIONS] <APP/STORE> <--before-version <N>|--at <TIME>|--undo>\n       \
                      wattle store restore [OPTIONS] <FILE> <APP/STORE>",
    group = ArgGroup::new("source").required(true).args(["into", "before_version", "moment", "undo"]),
)]
pub(crate) struct Restore {
    /// The store that is to go back, or a file that `wattle store backup` has written, in this mesh or another.
    #[arg(value_name = "APP/STORE|FILE")]
    first: PathBuf,
    /// After a file: the store to fill. An app must declare it, with the contract of the original.
    #[arg(value_name = "APP/STORE", conflicts_with_all = ["all_sites", "keep_data", "yes", "dry_run", "wait"])]
    into: Option<ComponentId>,
    /// With a file: delete the data that the store has. By default, such a store is refused.
    #[arg(long, conflicts_with_all = ["before_version", "moment", "undo"])]
    replace: bool,
    /// Go back to the data before the migrations that this version of the app has added, withdraw them, and revert the app.
    #[arg(long, value_name = "N")]
    before_version: Option<u64>,
    /// Go back to this time of the store's `history`: '2026-12-28 14:00' in this machine's time zone, 2026-12-28T13:00Z, or
    /// '10min ago'.
    #[arg(long = "at", value_name = "TIME")]
    moment: Option<Moment>,
    /// Take back the last restore that used no file.
    #[arg(long)]
    undo: bool,
    /// With --before-version: change neither the data nor the app, but accept corrected files in place of those migrations.
    /// Only databases that lack the originals run them.
    #[arg(long, conflicts_with_all = ["moment", "undo"])]
    keep_data: bool,
    /// Restore the store at each of its sites.
    #[arg(long, conflicts_with_all = ["site_label", "site_cell"])]
    all_sites: bool,
    /// Discard what the preview lists without asking.
    #[arg(short, long)]
    yes: bool,
    /// Show the preview, and change nothing.
    #[arg(long, conflicts_with = "yes")]
    dry_run: bool,
    /// Time to wait for the reachable sites to undo a migration, in seconds or with a unit (5min).
    #[arg(long, value_name = "SECONDS", default_value = "300", value_parser = duration(SECONDS, 1..=u32::MAX))]
    wait: Duration,
    #[command(flatten)]
    at: StoreArgs,
}

/// A restore without a file, with what it applies to.
struct GoingBack {
    args: Restore,
    history: HistoryReply,
    spec: ProviderSpec,
    /// The store at the selected site; without a site if it has none, or all are selected.
    scope: StoreInstance,
    /// The selected sites. A store without sites has one entry.
    sites: Vec<Option<StoreSite>>,
}

impl Restore {
    pub(super) async fn run(self) -> Result<()> {
        if let Some(store) = self.into {
            let Self { first: file, replace, at, .. } = self;
            return backup::Restore { file, store, replace, at }.run().await;
        }
        let command = GoingBack::new(self).await?;
        match (command.args.before_version, command.args.moment) {
            (Some(version), _) => command.before_version(version).await,
            (None, Some(moment)) => command.at_time(moment).await,
            (None, None) => command.undo().await,
        }
    }
}

impl GoingBack {
    async fn new(args: Restore) -> Result<Self> {
        let store = &args.first.to_string_lossy().parse::<ComponentId>()?;
        let client = args.at.node.client()?;
        let history = versions::of(&client, &store.app).await?;
        let spec =
            versions::current(&history)?.and_then(|mut app| app.providers.remove(&store.name));
        let spec = spec.with_context(|| {
            format!("no provider `{store}` is declared in this mesh; see: wattle app ls")
        })?;
        ensure!(
            spec.kind.is_stateful() || args.keep_data,
            "`{store}` is not embedded, so it has no restore points: use the tools of its backend"
        );

        let nodes: NodesReply = client.get("/v1/nodes").await?;
        let mut scope = StoreInstance { store: store.clone(), site: None };
        let sites = if args.all_sites {
            ensure!(
                !nodes.partial || spec.per.is_none(),
                "this node does not know all sites: run the command at a central site, such as the office"
            );
            sites_of(&spec, &nodes)
        } else {
            let found = args.at.site.instance(store, &Target::Provider(&spec), &nodes)?;
            scope.site = found.map(|found| found.site.into());
            vec![scope.site.clone()]
        };
        Ok(Self { args, history, spec, scope, sites })
    }

    /// Sends each site its state at `moment`, one after another, and takes them back to that.
    async fn at_time(&self, moment: Moment) -> Result<()> {
        let mut sites = Vec::new();
        for site in &self.sites {
            let mut outcome = match self.upload(site, moment).await {
                Ok(request) => self.ask(site, &request).await,
                Err(error) => SiteOutcome {
                    site: site.clone(),
                    state: None,
                    error: Some(format!("{error:#}")),
                },
            };
            if let Some(RestoreState::Unconfirmed(preview)) = &mut outcome.state {
                preview.taken_at.0 = moment.0;
            }
            sites.push(outcome);
        }
        self.go_back(sites).await
    }

    /// Uploads the backup of `site` at `moment`, and returns the request for its preview.
    async fn upload(&self, site: &Option<StoreSite>, moment: Moment) -> Result<GoBack> {
        let folder = tempfile::tempdir().context("can't create a temporary folder")?;
        let file = folder.path().join("backup");
        let store = self.scope.store.clone();
        let past = StoreArgs { moment: Some(moment), ..self.at(site) };
        backup::Backup { store: store.clone(), file: file.clone(), at: past }.write().await?;

        let restore = backup::Restore { file, store, replace: true, at: self.at(site) };
        let (upload, digest) = restore.upload().await?;
        Ok(GoBack::PreviewUpload { upload, digest })
    }

    /// Takes back the last order, or the restores that are newer than it.
    async fn undo(&self) -> Result<()> {
        let order = self.last_order();
        let mut sites = self.ask_all(&GoBack::PreviewUndo).await;
        sites.retain(|site| match &site.state {
            Some(RestoreState::Unconfirmed(preview)) => {
                order.is_none_or(|order| order.id < preview.point)
            }
            state => state.is_none(),
        });
        match order {
            Some(order) if sites.iter().all(|site| site.state.is_none()) => {
                self.undo_order(order).await
            }
            _ if sites.is_empty() => bail!(
                "`{}` has no restore to undo here. That of a file can't be undone, and that of a migration at one site \
                 needs the same --site",
                self.scope.store
            ),
            _ => self.go_back(sites).await,
        }
    }

    /// Confirms the previews of `sites`, each at its node.
    async fn go_back(&self, sites: Vec<SiteOutcome>) -> Result<()> {
        ensure!(!sites.is_empty(), "`{}` has no site yet", self.scope.store);
        if sites.iter().all(|site| site.preview().is_none()) {
            return self.finish(&sites, None);
        }
        if !self.approve("", &sites)? {
            return Ok(());
        }
        let confirm = |site: SiteOutcome| async move {
            let Some(preview) = site.preview() else { return site };
            self.ask(&site.site, &GoBack::Confirm { point: preview.point, token: preview.token })
                .await
        };
        let sites: Vec<_> =
            stream::iter(sites).map(confirm).buffered(CONCURRENT_SITES).collect().await;
        self.finish(&sites, None)
    }

    async fn ask_all(&self, request: &GoBack) -> Vec<SiteOutcome> {
        let asked = stream::iter(&self.sites).map(|site| self.ask(site, request));
        asked.buffered(CONCURRENT_SITES).collect().await
    }

    async fn ask(&self, site: &Option<StoreSite>, request: &GoBack) -> SiteOutcome {
        let mut state = None;
        let mut on_line = |line| {
            if let DataLine::Restore(found) = line {
                state = Some(found);
            }
            Ok(true)
        };
        let asked =
            self.at(site).ask(&self.scope.store, (GO_BACK_QUESTION, request), &mut on_line).await;
        SiteOutcome {
            site: site.clone(),
            state,
            error: asked.err().map(|error| format!("{error:#}")),
        }
    }

    /// The flags that address the present data at `site`.
    fn at(&self, site: &Option<StoreSite>) -> StoreArgs {
        let mut at = self.args.at.clone();
        at.site = site.as_ref().map(SiteArgs::at).unwrap_or_default();
        at
    }

    fn node(&self) -> &NodeArgs {
        &self.args.at.node
    }
}
