//! Waiting until a declared version runs. This decides the exit status of `apply`, `deploy` and `revert`.

mod sites;
mod stores;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use wattle_contracts::id::{AppName, ComponentId, LabelSelector, LocalName};
use wattle_contracts::wire::reasons::Reason;
use wattle_mesh_core::reconciler::SERVICE_START_TIME;
use wattle_mesh_core::routing::carries;
use wattle_mesh_core::sites::AwaitsSite;
use wattle_node_api::{
    AppInfo, AppsReply, Client, ComponentInfo, MemberStatus, NodeInfo, NodesReply, Status,
    UpdateInfo, UpdateState,
};

use super::{Changes, SignedApp, State};
use crate::output::{selector, shown};
use crate::transfers::Arrivals;
use crate::versions;

/// Interval between two queries of the app's status.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Interval between two checks that nobody has replaced the version. It is also checked before every verdict.
const REPLACEMENT_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Default timeout for components to start, not counting the time for transfers and for compiling.
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// Timeout including compilation. By default, a node gives up compiling earlier.
const MAX_START_TIMEOUT: Duration = Duration::from_secs(600);

/// Time for nodes to find each other and fetch files, before a missing node or a failed start counts.
const SETTLE_TIME: Duration = Duration::from_secs(3);

/// The reason why a declared version does not run.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum NotRunning {
    #[error("`{0}` was removed while it was starting")]
    Removed(AppName),
    #[error(
        "this version of `{app}` was replaced meanwhile, by {by}; see: wattle app history {app}"
    )]
    Replaced { app: AppName, by: String },
    #[error("{app} {text}\nsee: wattle help failed-update")]
    RolledBack { app: AppName, text: String },
    #[error("{app}: {text}\nsee: wattle help failed-update")]
    Stopped { app: AppName, text: String },
    #[error("{app}: {text}, by another command; to continue it: {command}")]
    Paused { app: AppName, text: String, command: String },
    #[error("{app}: {text}, after {seconds} s; the update continues, see: wattle app ls")]
    StillUpdating { app: AppName, text: String, seconds: u64 },
    #[error("`{}` is declared, but {id} can't start on {node}: {why}", .id.app)]
    Failing { id: ComponentId, node: String, why: String },
    #[error("`{}` is declared, but {id} can't run everywhere it should: {why}", .id.app)]
    Unplaced { id: ComponentId, why: String },
    #[error(
        "`{}` is declared, but the store {id} waits for a node with the labels {on}; calls to it fail until one has joined",
        .id.app
    )]
    NoHome { id: ComponentId, on: String },
    #[error("`{app}` is declared, but {why}; see: wattle store ls {app}")]
    StoreNotReady { app: AppName, why: String },
    #[error(
        "`{app}` is declared, but after {seconds} s these are not running yet: {components}; \
         see: wattle app ls"
    )]
    Timeout { app: AppName, components: String, seconds: u64 },
    #[error(
        "`{app}` runs, but after {seconds} s its services have not been up for `healthy_after` yet; \
         see: wattle app ls"
    )]
    Unproven { app: AppName, seconds: u64 },
    #[error(
        "{app}: this version has failed{sites}\n{rest}; fix the cause (see: wattle help failed-update), then run: {retry}"
    )]
    FailedAtSites { app: AppName, sites: String, rest: String, retry: String },
    #[error("`{app}` is declared, but does not run at every site; see: wattle status {app}{sites}")]
    NotAtSites { app: AppName, sites: String },
    #[error("`{app}` is declared, but {text}; see: wattle status {app}")]
    Held { app: AppName, text: String },
}

/// Waits until the version `app` runs, or with `--pause` or `--only` until its first nodes are healthy. Returns notes about the limits of
/// that result.
pub(super) async fn until_running(
    client: &Client,
    app: &SignedApp,
    patience: Option<Duration>,
    changes: &Changes,
    arrivals: &Arrivals,
) -> Result<(State, Vec<String>)> {
    let pause = changes.pause || !changes.only.is_empty();
    let (name, command) = (&app.manifest().app, app.command());
    let lost = || format!("`{name}` is declared, but it is unknown whether it runs");
    let deadline = app.manifest().update.time();
    let mut watch = Watch::new(name.clone(), command.clone(), patience, pause, deadline);
    let services = app.manifest().components.iter().filter(|(_, component)| component.service);
    watch.services = services.map(|(name, _)| name.clone()).collect();
    watch.healthy_after = app.manifest().update.healthy_after();
    let (begun, mut checked) = (Instant::now(), Instant::now());
    let mut may_be_withheld = true;
    loop {
        let asked = Instant::now();
        let reply: AppsReply = client.get("/v1/apps").await.with_context(lost)?;
        let queried = asked.elapsed();
        if std::mem::take(&mut may_be_withheld) && reply.apps.iter().all(|info| info.name != *name)
        {
            until_not_withheld(client, name).await.with_context(lost)?;
            continue;
        }

        watch.arriving = arrivals.of_files().map(|at| at.saturating_duration_since(begun));
        let verdict = watch.step(begun.elapsed(), &reply);
        // After the status was read: a verdict about somebody else's version must not count.
        if verdict != Ok(None) || checked.elapsed() >= REPLACEMENT_CHECK_INTERVAL {
            check_not_replaced(client, app).await?;
            checked = Instant::now();
        }
        let info = reply.apps.iter().find(|info| info.name == *name);
        if let (Some(state), Some(info)) = (verdict?, info) {
            let mut nodes: NodesReply = client.get("/v1/nodes").await.with_context(lost)?;
            let sites = info.update.as_ref().and_then(|update| update.sites.as_ref());
            if sites.is_none() {
                check_sleepers(info, &nodes.nodes)?;
                stores::check_nodes(info, &nodes.nodes)?;
            }
            let mut notes = Vec::new();
            // After `--pause`, it is unknown which nodes run this version. A site elects the homes of new stores only
            // in its maintenance window.
            let is_scheduled = info.update.as_ref().is_some_and(sites::is_scheduled);
            if !is_scheduled && (state != State::Paused || !changes.only.is_empty()) {
                let only = LabelSelector::from_iter(changes.only.clone());
                let until = patience.map(|patience| begun + patience);
                let served =
                    stores::until_serving(client, info, (&mut nodes.nodes, &only), until, arrivals)
                        .await;
                check_not_replaced(client, app).await?;
                notes = served?;
            }
            if let Some(all) = sites {
                let version = versions::of(client, name).await?.version;
                notes.extend(sites::notes(all, version, &command));
                return Ok((state, notes));
            }
            notes.extend(unreachable_replicas(name, &nodes));
            match (state, &info.update) {
                (State::Paused, Some(UpdateInfo { proven, nodes, .. })) => notes.push(format!(
                    "this version is healthy on {proven} of {nodes} nodes, and the others keep the previous one; to \
                     continue: {command}"
                )),
                _ if pause => notes.push("nothing was left to pause: this version runs everywhere".into()),
                _ => {}
            }
            return Ok((state, notes));
        }
        // With hundreds of sites, the queries must leave the node time for the update.
        tokio::time::sleep(POLL_INTERVAL.max(queried * 2).min(REPLACEMENT_CHECK_INTERVAL)).await;
    }
}

/// Whether `update` has failed where the command waits for it.
pub(super) fn has_failed(update: &UpdateInfo) -> bool {
    match &update.sites {
        Some(all) => sites::failed(all).next().is_some(),
        None => update.went_back() || (update.state == UpdateState::Stopped && update.nodes > 0),
    }
}

/// Waits briefly while the node withholds `app`, as one does that is new at its site.
async fn until_not_withheld(client: &Client, app: &AppName) -> Result<()> {
    let begun = Instant::now();
    loop {
        let nodes: NodesReply = client.get("/v1/nodes").await?;
        let is_withheld = nodes.withheld_apps.contains(app);
        if is_withheld && begun.elapsed() >= SETTLE_TIME {
            return Err(AwaitsSite(app.clone()).into());
        }

        // The node lists an app a moment after it has released it.
        tokio::time::sleep(POLL_INTERVAL).await;
        if !is_withheld {
            return Ok(());
        }
    }
}

/// Fails unless `app` is still the declared version. Moving a store or repeating the declaration does not replace it.
async fn check_not_replaced(client: &Client, app: &SignedApp) -> Result<()> {
    let name = app.manifest().app.clone();
    let history = versions::of(client, &name).await?;
    match (versions::current(&history)?, history.current) {
        (Some(declared), _) if app.is(&declared)? => Ok(()),
        (Some(_), Some(change)) => {
            Err(NotRunning::Replaced { app: name, by: shown(&change.by) }.into())
        }
        _ => Err(NotRunning::Removed(name).into()),
    }
}

/// Fails if a component that is scaled to zero has no node on which a call could wake it.
fn check_sleepers(app: &AppInfo, nodes: &[NodeInfo]) -> Result<(), NotRunning> {
    for component in app.components.iter().filter(|component| is_asleep(component)) {
        if !nodes.iter().any(|node| is_alive(node) && carries(&node.labels, &component.on)) {
            let why = format!("no live node has the labels {}", selector(&component.on));
            return Err(NotRunning::Unplaced { id: component.id.clone(), why });
        }
    }
    Ok(())
}

/// A note about the unreachable nodes that ran the app when they were last heard.
fn unreachable_replicas(app: &AppName, nodes: &NodesReply) -> Option<String> {
    let away = nodes.nodes.iter().filter(|node| {
        !is_alive(node) && !matches!(node.status, MemberStatus::Left | MemberStatus::Offline)
    });
    let away = away.filter(|node| node.runs.iter().any(|id| id.app == *app));
    let away: Vec<_> = away.map(|node| node.id).collect();
    (!away.is_empty()).then(|| {
        let names = shown(&nodes.names().all(&away));
        format!("unreachable nodes may serve an earlier version until they are back: {names}")
    })
}

pub(super) fn is_alive(node: &NodeInfo) -> bool {
    node.is_self || node.status == MemberStatus::Alive
}

fn is_asleep(component: &ComponentInfo) -> bool {
    component.range.is_some() && component.replicas == 0
}

/// Judges the status reports of an app. All times count from the start of the wait.
struct Watch {
    app: AppName,
    command: String,
    /// The operator's limit for the whole wait.
    patience: Option<Duration>,
    /// Whether the operator has asked for a pause, or confined the update.
    pause: bool,
    /// The time that the manifest allows for an update.
    deadline: Duration,
    /// The number of healthy nodes that was last reported, and since when.
    progress: (usize, Duration),
    /// The last time at which the update was under way.
    updating: Duration,
    /// The last time at which a component was being compiled, or may have been.
    compiling: Duration,
    /// The last time at which a file was arriving at a node.
    arriving: Option<Duration>,
    /// The components that are services.
    services: BTreeSet<LocalName>,
    /// The time for which they must stay up.
    healthy_after: Duration,
    /// The time since which all components have been running.
    running_since: Option<Duration>,
}

impl Watch {
    fn new(
        app: AppName,
        command: String,
        patience: Option<Duration>,
        pause: bool,
        deadline: Duration,
    ) -> Self {
        let (progress, updating, compiling) = Default::default();
        Self {
            app,
            command,
            patience,
            pause,
            deadline,
            progress,
            updating,
            compiling,
            arriving: None,
            services: BTreeSet::new(),
            healthy_after: Duration::ZERO,
            running_since: None,
        }
    }

    /// The time since a file was last arriving. Only this counts against a default timeout.
    fn since_arrival(&self, now: Duration) -> Duration {
        now.saturating_sub(self.arriving.unwrap_or_default())
    }

    /// Whether a failed start may be due to an interrupted transfer, which resumes.
    fn may_resume(&self, now: Duration) -> bool {
        self.arriving.is_some() && self.since_arrival(now) <= START_TIMEOUT
    }

    /// Whether the wait is over: at the operator's limit, or else if `is_timed_out`.
    fn is_over(&self, now: Duration, is_timed_out: bool) -> bool {
        self.patience.map_or(is_timed_out, |patience| now >= patience)
    }

    /// Whether components have had their time to start.
    fn is_start_over(&self, now: Duration) -> bool {
        let waited = now.saturating_sub(self.updating).min(self.since_arrival(now));
        let idle = waited.min(now.saturating_sub(self.compiling));
        self.is_over(now, idle > START_TIMEOUT || waited > MAX_START_TIMEOUT)
    }

    /// The verdict on a report; `None` to keep waiting.
    fn step(&mut self, now: Duration, reply: &AppsReply) -> Result<Option<State>, NotRunning> {
        let app = reply.apps.iter().find(|info| info.name == self.app);
        let app = app.ok_or_else(|| NotRunning::Removed(self.app.clone()))?;
        let is_compiling = reply.compiling.iter().any(|info| info.component.app == self.app);
        if is_compiling || reply.may_compile.contains(&self.app) {
            self.compiling = now;
        }
        if let Some(update @ UpdateInfo { sites: Some(sites), .. }) = &app.update {
            return self.step_sites(now, update, sites);
        }
        let Some(update) = app.update.as_ref().filter(|update| !update.is_done()) else {
            return self.step_components(now, app, reply);
        };
        let (name, text) = (self.app.clone(), update.text.clone());
        match update.state {
            UpdateState::RolledBack => Err(NotRunning::RolledBack { app: name, text }),
            UpdateState::Stopped if update.proven < update.nodes => {
                Err(NotRunning::Stopped { app: name, text })
            }
            // The update probably waits for a node. Only components with `replicas = 0` need none.
            UpdateState::Stopped => match self.step_components(now, app, reply)? {
                Some(_) if update.nodes > 0 || app.components.iter().any(is_asleep) => {
                    let is_settled = now.saturating_sub(self.updating) > SETTLE_TIME;
                    if is_settled { Err(NotRunning::Stopped { app: name, text }) } else { Ok(None) }
                }
                verdict => Ok(verdict),
            },
            UpdateState::Paused if !self.pause => {
                Err(NotRunning::Paused { app: name, text, command: self.command.clone() })
            }
            UpdateState::Paused if update.proven > 0 => Ok(Some(State::Paused)),
            _ => self.step_update(now, app, update).map(|()| None),
        }
    }

    /// Follows an update that is under way, and reports each wave on standard error.
    fn step_update(
        &mut self,
        now: Duration,
        app: &AppInfo,
        update: &UpdateInfo,
    ) -> Result<(), NotRunning> {
        self.updating = now;
        if update.proven != self.progress.0 {
            self.progress = (update.proven, now);
            if update.nodes > 1 {
                eprintln!("wattle: {}: {}", self.app, update.text);
            }
        }
        let stalled = now.saturating_sub(self.progress.1);
        let mut nowhere = app.components.iter().filter(|component| component.placed.is_empty());
        if let Some(unplaced) = nowhere.find_map(unplaced).filter(|_| stalled > SETTLE_TIME) {
            return Err(unplaced);
        }
        // The nodes end an update at its deadline, unless none of them hears of it.
        if self.is_over(now, self.since_arrival(now) >= self.deadline.saturating_add(START_TIMEOUT))
        {
            let (app, text) = (self.app.clone(), update.text.clone());
            return Err(NotRunning::StillUpdating { app, text, seconds: now.as_secs() });
        }
        Ok(())
    }

    /// Checks that every component runs as often as it should, and that no node serves another version of it.
    fn step_components(
        &mut self,
        now: Duration,
        app: &AppInfo,
        reply: &AppsReply,
    ) -> Result<Option<State>, NotRunning> {
        let lacking = app
            .components
            .iter()
            .filter(|one| self.running(one) < one.replicas as usize || !one.outdated.is_empty());
        let lacking: Vec<&ComponentInfo> = lacking.collect();
        if lacking.is_empty() {
            return self.step_services(now, app);
        }
        self.running_since = None;
        let waited = now.saturating_sub(self.updating);
        let may_pass = |why: &str| Reason::StillComputing.matches(why) && !self.is_start_over(now);
        let failing = lacking.iter().find_map(|component| {
            let (node, why) = component.failing.iter().find(|(_, why)| !may_pass(why))?;
            let (id, node) = (component.id.clone(), reply.names.short(*node));
            Some(NotRunning::Failing { id, node, why: why.clone() })
        });
        let failing = failing.filter(|_| !self.may_resume(now));
        let hopeless = failing.or_else(|| lacking.iter().copied().find_map(unplaced));
        if let Some(error) = hopeless.filter(|_| waited > SETTLE_TIME) {
            return Err(error);
        }
        if !self.is_start_over(now) {
            return Ok(None);
        }
        let components = lacking.iter().map(|component| match &component.here {
            Some(Status::Failed(why)) => format!("{} ({why})", component.id),
            _ if !component.outdated.is_empty() => {
                let nodes = shown(&reply.names.all(&component.outdated));
                format!("{} (another version still serves on {nodes})", component.id)
            }
            _ => component.id.to_string(),
        });
        let components = components.collect::<Vec<_>>().join(", ");
        Err(NotRunning::Timeout { app: self.app.clone(), components, seconds: now.as_secs() })
    }

    /// The number of running replicas. A service is still listed as running while it is restarted.
    fn running(&self, component: &ComponentInfo) -> usize {
        let is_service = self.services.contains(&component.id.name);
        let has_ended = |node| is_service && component.failing.contains_key(node);
        component.running.iter().filter(|node| !has_ended(*node)).count()
    }

    /// Waits until the services have stayed up, unless an update has proven that.
    fn step_services(&mut self, now: Duration, app: &AppInfo) -> Result<Option<State>, NotRunning> {
        let since = *self.running_since.get_or_insert(now);
        let has_stayed_up = now >= since + SERVICE_START_TIME + self.healthy_after;
        if self.services.is_empty() || app.update.is_some() || has_stayed_up {
            return Ok(Some(State::Running));
        }
        if self.is_over(now, false) {
            return Err(NotRunning::Unproven { app: self.app.clone(), seconds: now.as_secs() });
        }
        Ok(None)
    }
}

fn unplaced(component: &ComponentInfo) -> Option<NotRunning> {
    Some(NotRunning::Unplaced { id: component.id.clone(), why: component.shortfall.clone()? })
}

#[cfg(test)]
mod tests;
