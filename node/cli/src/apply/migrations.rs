//! The migrations of an app's providers: reading their folders, checking them, and waiting until they are applied.

mod sites;

use std::collections::BTreeMap;
use std::path::Path;
use std::pin::pin;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use wattle_contracts::call::ErrorKind;
use wattle_contracts::id::{AppName, ComponentId, Digest, LocalName, NodeId};
use wattle_contracts::manifest::Manifest;
use wattle_contracts::provider::{MigrationSet, MigrationStatus, SqlDialect};
use wattle_contracts::record::{App, Migrations, ProviderKind, VersionHealth};
use wattle_mesh_core::migrations::{RewrittenMigration, check_versions};
use wattle_node_api::{
    Client, ClientError, HistoryReply, MIGRATIONS_QUESTION, NodesReply, from_manifest,
};

use self::sites::{OpenSites, Servers};
use super::SignedApp;
use crate::output::shown;
use crate::questions::Asker;
use crate::site::declared_app;
use crate::store::declared_stores;
use crate::transfers::Arrivals;
use crate::{NodeArgs, sign, versions};

/// Time for a declaration to reach a database's node, and for that node to reach the database.
const SETTLE_TIME: Duration = Duration::from_secs(5);

/// Interval between two questions to one node.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Interval between two listings of a store's leaders, each of which asks the replicas at all sites.
const LISTING_INTERVAL: Duration = Duration::from_millis(500);

/// Interval between two reports of a migration in progress.
const NOTICE_INTERVAL: Duration = Duration::from_secs(10);

/// Maximum number of changes of leader that a wait follows.
const MAX_FAILOVERS: usize = 3;

/// Maximum number of sites that are asked at once.
const MAX_CONCURRENT: usize = 32;

/// Reads the migrations in the folder `path`. Returns the file that `signed` makes of them, and its list.
pub(super) fn read(
    path: &Path,
    kind: &ProviderKind,
    signed: impl Fn(Vec<u8>) -> Result<Vec<u8>>,
) -> Result<(Vec<u8>, Migrations)> {
    let (name, dialect) =
        (path.display(), SqlDialect::of_kind(kind).context("its backend has no migrations")?);
    if path.is_file() && path.extension().is_some_and(|end| end.eq_ignore_ascii_case("sql")) {
        bail!("{name} is one file: `migrations` names the folder of numbered .sql files");
    }
    let packed = sign::read_migrations(path, dialect)?;
    let files = MigrationSet::read(&packed, dialect)
        .with_context(|| format!("the migrations in {name}"))?;
    let file = signed(packed)?;
    let migrations = Migrations { digest: Digest::of(&file), files: files.checksums() };
    Ok((file, migrations))
}

/// The migrations of each provider of `app`, unless only the nodes have their files.
pub(super) fn migration_sets(
    app: &SignedApp,
) -> Result<Vec<(&LocalName, SqlDialect, MigrationSet)>> {
    let mut sets = Vec::new();
    for (name, provider) in &app.manifest().providers {
        let signed = provider.migrations.as_ref().and_then(|one| one.signed.as_ref());
        let packed = signed.and_then(|signed| app.signed_file(signed.digest));
        if let Some((packed, dialect)) = packed.zip(SqlDialect::of_kind(&provider.kind)) {
            sets.push((name, dialect, MigrationSet::read(packed, dialect)?));
        }
    }
    Ok(sets)
}

/// Refuses a new file with an undo section before it is sent, since a node of 0.3 would accept it and run all of it.
pub(super) async fn check_new_files(client: &Client, app: &SignedApp) -> Result<()> {
    if migration_sets(app)?.iter().all(|(_, _, files)| files.check_new_files(&[]).is_ok()) {
        return Ok(());
    }
    let refusals = refused_files(app, &versions::of(client, &app.manifest().app).await?)?;
    ensure!(refusals.is_empty(), "{}", refusals.join("\n"));
    Ok(())
}

/// The reasons for refusing files of `app` that no version in its `history` has.
fn refused_files(app: &SignedApp, history: &HistoryReply) -> Result<Vec<String>> {
    let known = history.versions.iter().map(versions::app_of).collect::<Result<Vec<_>>>()?;
    let mut refusals = Vec::new();
    for (name, _, files) in migration_sets(app)? {
        let specs = known.iter().flatten().filter_map(|declared| declared.providers.get(name));
        let declared: Vec<_> = specs.filter_map(|spec| spec.migrations.as_ref()).collect();
        if let Err(why) = files.check_new_files(&declared) {
            refusals.push(format!("provider `{name}`: {why}"));
        }
    }
    Ok(refusals)
}

/// The reasons why a node would refuse the migrations of `app`, which has this `history`.
pub(crate) fn refused_migrations(app: &SignedApp, history: &HistoryReply) -> Result<Vec<String>> {
    let manifest = app.manifest();
    let is_declared = history.versions.first().is_some_and(|version| version.is_current);
    if manifest.providers.values().all(|one| one.migrations.is_none()) {
        return Ok(Vec::new());
    }
    // Its components matter only if it is an earlier version, which may lack the last files.
    let mut next = from_manifest::app(manifest, BTreeMap::new(), &BTreeMap::new());
    let mut known = Vec::new();
    for version in &history.versions {
        let Some(declared) = versions::app_of(version)? else { continue };
        if app.is(&declared)? {
            next = declared.alone();
        }
        known.push((version, declared));
    }
    let restores = history.restores();
    let mut refusals = refused_files(app, history)?;
    for name in manifest.providers.keys().filter(|_| is_declared) {
        let store = ComponentId::new(manifest.app.clone(), name.clone());
        if let Err(why) = restores.check_declare(&store, &next) {
            refusals.push(format!("provider `{name}`: {why}"));
        }
        let mut applied: Vec<(&App, bool)> = Vec::new();
        for (version, declared) in &known {
            let may_be_applied = if version.is_current {
                !history.unmigrated.contains(name)
            } else {
                version.health == Some(VersionHealth::Healthy)
            };
            applied.push((declared, may_be_applied));
        }
        if let Err(conflict) = check_versions(&next, name, &applied, &restores) {
            refusals.push(format!("provider `{name}`: {}", RewrittenMigration(conflict)));
        }
    }
    Ok(refusals)
}

/// A database has refused a migration.
#[derive(Debug, thiserror::Error)]
#[error("`{app}` is declared, but a migration of {place} failed, and changed nothing: {why}")]
struct MigrationFailure {
    app: AppName,
    place: String,
    why: String,
}

/// A wait for the migrations that are due. Those on trial are not: the update reports their failure.
pub(super) struct MigrationWatch<'a> {
    pub(super) node: &'a NodeArgs,
    pub(super) manifest: &'a Manifest,
    /// The operator's limit for the wait.
    pub(super) until: Option<Instant>,
    pub(super) arrivals: &'a Arrivals,
    /// Whether the components run already. Before that, only a failed migration is an error.
    pub(super) is_final: bool,
}

impl MigrationWatch<'_> {
    /// Waits for the databases of each site, and returns notes about those whose status is unknown.
    pub(super) async fn run(&self) -> Result<Vec<String>> {
        let mut notes = Vec::new();
        for (name, declared) in &self.manifest.providers {
            let Some(migrations) = declared.migrations.as_ref().and_then(|one| one.signed.as_ref())
            else {
                continue;
            };
            let provider = ComponentId::new(self.manifest.app.clone(), name.clone());
            notes.extend(self.wait_for_provider(&provider, migrations.digest).await?);
        }
        Ok(notes)
    }

    async fn wait_for_provider(
        &self,
        provider: &ComponentId,
        digest: Digest,
    ) -> Result<Option<String>> {
        let client = self.node.client()?;
        let app = declared_app(&client, provider).await?;
        let Some(spec) = app.as_ref().and_then(|app| app.providers.get(&provider.name)) else {
            return Ok(None);
        };
        let list = async || {
            let stores = if spec.is_elected() || spec.replication.is_some() {
                declared_stores(&client, &[("store", &provider.to_string())]).await?
            } else {
                Vec::new()
            };
            let nodes: NodesReply = client.get("/v1/nodes").await?;
            anyhow::Ok((Servers::new(provider, spec, &stores, &nodes), nodes))
        };

        let (servers, mut nodes) = list().await?;
        let mut open = OpenSites::new(servers);
        self.wait_at_sites((provider, digest), &mut open, &nodes).await?;

        // A new leader repeats the migrations.
        let failovers = if self.is_final && spec.replication.is_some() { MAX_FAILOVERS } else { 0 };
        for _ in 0..failovers {
            if open.is_empty() || self.is_late() {
                break;
            }
            let begun = Instant::now();
            let mut has_new_leader = false;
            while let Ok((servers, current)) = list().await {
                has_new_leader |= open.follow(servers);
                nodes = current;
                if !open.has_vacancy() || begun.elapsed() >= SETTLE_TIME || self.is_late() {
                    break;
                }
                tokio::time::sleep(LISTING_INTERVAL).await;
            }
            if !has_new_leader {
                break;
            }
            self.wait_at_sites((provider, digest), &mut open, &nodes).await?;
        }

        let reasons = open.into_reasons(provider)?;
        let Some((why, others)) = reasons.split_first() else { return Ok(None) };
        let more = match others.len() {
            0 => String::new(),
            count => format!(" (and at {count} more sites)"),
        };
        Ok(Some(format!("migrations are not confirmed yet: {why}{more}")))
    }

    /// Waits on the server of each open site, until the first error. Only a failed migration is final.
    async fn wait_at_sites(
        &self,
        (provider, digest): (&ComponentId, Digest),
        open: &mut OpenSites,
        nodes: &NodesReply,
    ) -> Result<()> {
        let asker = Asker::new(self.node, nodes)?;
        let names = nodes.names();
        let waits = stream::iter(open.servers()).map(async |(site, node)| {
            let place = format!("`{provider}` on {}", shown(&names.short(node)));
            (site, self.wait_on(&asker, node, (provider, digest), &place).await)
        });

        let mut outcomes = pin!(waits.buffer_unordered(MAX_CONCURRENT));
        while let Some((site, outcome)) = outcomes.next().await {
            match outcome {
                Ok(None) => open.confirm(site),
                Ok(Some(why)) => open.record(&site, Ok(why)),
                Err(error) if error.is::<MigrationFailure>() => return Err(error),
                Err(error) => {
                    open.record(&site, Err(error));
                    break;
                }
            }
        }
        Ok(())
    }

    /// Waits for the databases on one node. Returns the reason if that node can't tell their status.
    async fn wait_on(
        &self,
        asker: &Asker,
        node: NodeId,
        (provider, digest): (&ComponentId, Digest),
        place: &str,
    ) -> Result<Option<String>> {
        let app = &provider.app;
        let mut begun = Instant::now();
        let mut told = None::<Instant>;
        let mut is_interrupted = false;
        loop {
            let status = async {
                let lines = asker.ask(node, provider, MIGRATIONS_QUESTION, &digest).await?;
                Ok::<_, ClientError>(lines.try_collect::<Vec<MigrationStatus>>().await?.pop())
            };
            let status = status.await;
            let is_late = self.is_late();
            let since = self.arrivals.of_files().map_or(begun, |at| at.max(begun));
            let is_settled = is_late || since.elapsed() >= SETTLE_TIME;
            match status {
                Ok(Some(MigrationStatus::Applied | MigrationStatus::NotDue)) => return Ok(None),
                Ok(Some(MigrationStatus::Failed(why))) => {
                    bail!(MigrationFailure { app: app.clone(), place: place.into(), why })
                }
                Ok(Some(MigrationStatus::Running(step))) if is_late => {
                    bail!(
                        "`{app}` is declared, but {place} is still migrating: {step}; see: wattle status {app}"
                    )
                }
                Ok(Some(MigrationStatus::Running(step))) => {
                    // After a failover, the next leader needs that time too. Endless retries must not extend it.
                    if !is_interrupted {
                        begun = Instant::now();
                    }
                    if told.is_none_or(|told| told.elapsed() >= NOTICE_INTERVAL) {
                        eprintln!("wattle: {place} is migrating: {}", shown(&step));
                        told = Some(Instant::now());
                    }
                }
                Ok(Some(MigrationStatus::Unreachable(_))) | Err(_) if !self.is_final => {
                    return Ok(None);
                }
                Err(ClientError::Refused(error)) if error.kind == Some(ErrorKind::NotAllowed) => {
                    return Ok(Some(format!("{place}: {}", error.error)));
                }
                _ if !is_settled => is_interrupted |= told.is_some(),
                Ok(Some(MigrationStatus::Unreachable(why))) => {
                    bail!(
                        "`{app}` is declared, but {place} can't be migrated yet, and keeps trying: {why}"
                    )
                }
                Ok(_) => return Ok(Some(format!("{place}: it does not serve this version"))),
                Err(error) => return Ok(Some(format!("{place}: {error}"))),
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    fn is_late(&self) -> bool {
        self.until.is_some_and(|until| Instant::now() >= until)
    }
}
