//! `wattle store restore`: its arguments, and the restores without a file.

mod migration;
mod overview;
mod status;
mod subject;
mod switch;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use clap::{ArgGroup, Args};
use futures::{StreamExt as _, stream};
use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::record::{ProviderSpec, ReplicationMode, RestoreState, StoreInstance};
use wattle_mesh_core::desired_state::Target;
use wattle_mesh_core::restores::Restores;
use wattle_node_api::{DataLine, HistoryReply, NodesReply, PointRequest, RESTORE_POINT_QUESTION};

use self::overview::{SiteOutcome, instances_of, site_flag};
pub(crate) use self::status::{OpenRestores, unfinished, unprotected};
pub(crate) use self::switch::stopped;
use super::backup;
use super::moment::Moment;
use crate::age::Decryption;
use crate::data_access::StoreArgs;
use crate::site::SiteArgs;
use crate::site::flag::{self, SiteFlag};
use crate::units::{SECONDS, duration};
use crate::{NodeArgs, versions};

/// Maximum number of sites that are asked at once.
const CONCURRENT_SITES: usize = 16;

#[derive(Args)]
#[command(
    override_usage = "wattle store restore [OPTIONS] <APP/STORE> <--before-version <N>|--at <TIME>|--undo>\n       \
                      wattle store restore [OPTIONS] <FILE> <APP/STORE>",
    group = ArgGroup::new("source").required(true).multiple(true).args(["into", "before_version", "moment", "undo"]),
)]
pub(crate) struct Restore {
    /// The store to restore, or a file that `wattle store backup` has written, in this mesh or another.
    #[arg(value_name = "APP/STORE|FILE")]
    first: PathBuf,
    /// After a file: the store to fill. An app must declare it, with the contract of the original.
    #[arg(value_name = "APP/STORE", conflicts_with_all = ["before_version", "moment", "undo", "all_sites", "keep_data", "yes", "dry_run", "wait"])]
    into: Option<ComponentId>,
    /// With a file: delete the data that the store has. By default, such a store is refused.
    #[arg(long, conflicts_with_all = ["before_version", "moment", "undo"])]
    replace: bool,
    /// With a file from Wattle 0.3: the site whose store it was, or `none` if the store had no `per`.
    #[arg(id = flag::FROM_SITE, long = "from-site", value_name = "NAME|LABEL=VALUE", requires = "into", value_parser = SiteFlag::site_or_none)]
    from_site: Option<SiteFlag>,
    #[command(flatten)]
    decryption: Decryption,
    /// Restore the data from before this version's migrations, withdraw them, and revert the app. This includes the app's
    /// other stores that were migrated since.
    #[arg(long, value_name = "N")]
    before_version: Option<u64>,
    /// Restore to this time of the store's `history`: '2026-12-28 14:00' in this machine's time zone, 2026-12-28T13:00Z, or
    /// '10min ago'.
    #[arg(long = "at", value_name = "TIME", conflicts_with_all = ["before_version", "undo"])]
    moment: Option<Moment>,
    /// Undo the last restore, or the last import with --replace. With --before-version, undo that command.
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
struct PointRestore {
    args: Restore,
    history: HistoryReply,
    restores: Restores,
    nodes: NodesReply,
    spec: ProviderSpec,
    /// The store at the selected site; without a site if it has none, or all are selected.
    scope: StoreInstance,
    /// The store at each selected site.
    instances: Vec<StoreInstance>,
}

impl Restore {
    pub(super) async fn run(self) -> Result<()> {
        if let Some(store) = self.into {
            let Self { first: file, replace, decryption, at, .. } = self;
            let from_site = self.from_site.map(|site| site.label().value);
            return backup::Restore { file, store, replace, from_site, decryption, at }.run().await;
        }
        let command = PointRestore::new(self).await?;
        match (command.args.before_version, command.args.moment) {
            (Some(version), _) if command.args.undo => command.reinstate(version).await,
            (Some(version), _) => command.before_version(version).await,
            (None, Some(moment)) => command.at_time(moment).await,
            (None, None) => command.undo().await,
        }
    }
}

impl PointRestore {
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
        let instances = if args.all_sites {
            ensure!(
                !nodes.partial || spec.per.is_none(),
                "this node does not know all sites: run the command at a central site, such as the office"
            );
            instances_of(store, &spec, &nodes)
        } else {
            let found = args.at.site.instance(store, &Target::Provider(&spec), &nodes)?;
            scope.site = found.map(|found| found.site.into());
            vec![scope.clone()]
        };
        Ok(Self { args, restores: history.restores(), history, nodes, spec, scope, instances })
    }

    /// Sends each site its state at `moment`, one after another, and restores that.
    async fn at_time(&self, moment: Moment) -> Result<()> {
        let mut sites = Vec::new();
        for instance in &self.instances {
            let preview = self.preview_moment(instance, moment).await;
            sites.push(preview.unwrap_or_else(|error| SiteOutcome::failed(instance, &error)));
        }
        self.confirm_previews(sites).await
    }

    /// Uploads the backup of `instance` at `moment`, and previews its restore.
    async fn preview_moment(
        &self,
        instance: &StoreInstance,
        moment: Moment,
    ) -> Result<SiteOutcome> {
        // Without a name, no other user can read it, and an interrupted command leaves nothing behind.
        let mut file = tempfile::tempfile().context("can't create a temporary file")?;
        let store = &instance.store;
        let past = StoreArgs { moment: Some(moment), ..self.at(instance) };
        backup::receive(&past, store, &mut file, &std::env::temp_dir()).await?;
        // The history of an each-side store has only snapshots.
        let head = backup::head(&file);
        let taken_at =
            head.and_then(|head| head.get("taken_at")?.as_str()?.parse().ok()).unwrap_or(moment);

        let Ok(replica) = self.replica_of(instance).await else {
            let site = site_flag(instance);
            bail!(
                "no node that serves it responds. Write that state to a file here: `wattle store backup {store} {0}.backup{site} \
                 --at {moment}`. Take the file there, and run: `wattle store restore {0}.backup {store}{site} --replace`",
                store.name
            );
        };
        let (upload, digest) = backup::upload(&self.at(instance), store, replica, &file).await?;

        let mut outcome =
            self.ask(instance, replica, PointRequest::PreviewUpload { upload, digest }).await;
        if let Some(RestoreState::Unconfirmed(preview)) = &mut outcome.state {
            preview.taken_at.0 = taken_at.0;
        }
        Ok(outcome)
    }

    /// Undoes the last order, or the restores that are newer than it.
    async fn undo(&self) -> Result<()> {
        let order = self.last_order();
        let preview = |instance: StoreInstance| async move {
            let replica = if self.is_each_side() {
                self.replica_of(&instance).await.ok().flatten()
            } else {
                None
            };
            self.ask(&instance, replica, PointRequest::PreviewUndo).await
        };
        let mut sites: Vec<_> = stream::iter(self.instances.clone())
            .map(preview)
            .buffered(CONCURRENT_SITES)
            .collect()
            .await;
        sites.retain(|site| match &site.state {
            Some(RestoreState::Unconfirmed(preview)) => {
                order.is_none_or(|order| order.id < preview.point)
            }
            state => *state != Some(RestoreState::NoPoint),
        });

        match order {
            Some(order) if sites.iter().all(|site| site.state.is_none()) => {
                self.check_is_last(order, &sites)?;
                self.undo_order(order).await
            }
            _ if sites.is_empty() => bail!(
                "`{}` has no restore to undo here. That of a migration at one site needs the same --site, and that of an \
                 each-side store the same node",
                self.scope.store
            ),
            _ => self.confirm_previews(sites).await,
        }
    }

    /// Confirms the previews of `sites`, each at its node.
    async fn confirm_previews(&self, sites: Vec<SiteOutcome>) -> Result<()> {
        ensure!(!sites.is_empty(), "`{}` has no site yet", self.scope.store);
        if sites.iter().all(|site| site.preview().is_none()) {
            return self.finish(&sites, None);
        }
        let plan = if self.is_each_side() {
            "One replica is restored, and the others merge that. Writes that have not reached it yet are merged later."
        } else {
            ""
        };
        if !self.approve(plan, &sites)? {
            return Ok(());
        }

        let confirm = |site: SiteOutcome| async move {
            let Some(preview) = site.preview() else { return site };
            let request = PointRequest::Confirm { point: preview.point, token: preview.token };
            self.ask(&site.instance, site.replica, request).await
        };
        let sites: Vec<_> =
            stream::iter(sites).map(confirm).buffered(CONCURRENT_SITES).collect().await;
        self.finish(&sites, None)
    }

    /// The replica that gets all steps, if several serve `instance`. Fails if no node does.
    async fn replica_of(&self, instance: &StoreInstance) -> Result<Option<NodeId>> {
        let (_, node) = self.at(instance).connect(None, &instance.store).await?;
        Ok(self.is_each_side().then_some(node))
    }

    async fn ask(
        &self,
        instance: &StoreInstance,
        replica: Option<NodeId>,
        request: PointRequest,
    ) -> SiteOutcome {
        let mut state = None;
        let mut on_line = |line| {
            if let DataLine::Restore(found) = line {
                state = Some(found);
            }
            Ok(true)
        };
        let question = (RESTORE_POINT_QUESTION, &request);
        match self.at(instance).ask_at(replica, &instance.store, question, &mut on_line).await {
            Ok(_) => SiteOutcome { instance: instance.clone(), state, error: None, replica },
            Err(error) => SiteOutcome::failed(instance, &error),
        }
    }

    /// The flags that address the present data of `instance`.
    fn at(&self, instance: &StoreInstance) -> StoreArgs {
        let mut at = self.args.at.clone();
        at.site = instance.site.as_ref().map(SiteArgs::at).unwrap_or_default();
        at
    }

    fn is_each_side(&self) -> bool {
        self.spec.replication_mode() == Some(ReplicationMode::EachSide)
    }

    fn node(&self) -> &NodeArgs {
        &self.args.at.node
    }
}
