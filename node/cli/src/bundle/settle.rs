//! Waits at an offline site until its apps have taken what a bundle brought, so that the answer has their verdicts.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::Result;
use tokio::time::{Instant, sleep};
use wattle_contracts::id::{AppName, CellName, NodeId};
use wattle_node_api::{
    AppInfo, AppsReply, Client, HealthState, NodesReply, SiteUpdateState, UpdateState,
};

use crate::output::shown;
use crate::site::{fetch_machines, fetch_roster};
use crate::store::restore::{OpenRestores, stopped};
use crate::versions;

/// Interval between two checks.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Time for which an app may fail without rolling back, before that is its outcome. Its parts start together.
const FAILURE_PATIENCE: Duration = Duration::from_secs(15);

/// Time after which the wait is announced, and for which an app may fail if none is starting.
const NOTICE_DELAY: Duration = Duration::from_secs(2);

/// Time for which a closed site may take to report that nothing remains. Messages that still wait need another bundle.
const DRAIN_PATIENCE: Duration = Duration::from_secs(10);

/// The state of an app at this site.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Progress {
    /// It is starting or restoring, or a version is on trial.
    Busy,
    /// It fails, and may yet recover.
    Failing,
    /// Nothing will change by itself.
    Settled,
}

/// Waits at most `timeout` until the apps of this site have restored their stores, and have started, finished their update or
/// rolled back, and the records say so. Returns a line for each app; none outside an offline site.
pub(super) async fn settle(client: &Client, timeout: Duration) -> Result<Vec<String>> {
    let nodes: NodesReply = client.get("/v1/nodes").await?;
    let own = nodes.nodes.iter().find(|node| node.is_self);
    let Some(own) = own.filter(|own| nodes.offline_sites.contains_key(&own.cell)) else {
        return Ok(Vec::new());
    };
    let roster = fetch_roster(client).await.ok();
    if roster.is_some_and(|all| all.site(&own.cell).is_some_and(|site| site.closed_at.is_some())) {
        return settle_closing(client, &own.cell, timeout.min(DRAIN_PATIENCE)).await;
    }

    let (begun, mut is_announced, mut before) = (Instant::now(), false, None);
    let mut without_orders = BTreeSet::new();
    let mut patient_until = begun + NOTICE_DELAY;
    loop {
        let reply: AppsReply = client.get("/v1/apps").await?;
        let states =
            reply.apps.iter().filter_map(|app| Some((app.name.clone(), state(app, own.id)?)));
        let mut states: BTreeMap<AppName, (Progress, String)> = states.collect();
        for app in &reply.apps {
            if without_orders.contains(&app.name) {
                continue;
            }
            let history = versions::of(client, &app.name).await?;
            if history.restore_orders.is_empty() {
                without_orders.insert(app.name.clone());
            }

            let open = OpenRestores::at(&history, &nodes, &own.cell);
            if open.awaits_version {
                // The report may be older than the files that the bundle has brought.
                patient_until = patient_until.max(begun + FAILURE_PATIENCE);
            }
            let state =
                with_restores(states.remove(&app.name), &open, &stopped(&history, app, None));
            states.extend(state.map(|state| (app.name.clone(), state)));
        }

        let any = |wanted| states.values().any(|(progress, _)| *progress == wanted);
        if any(Progress::Busy) {
            patient_until = Instant::now() + FAILURE_PATIENCE;
        }
        let is_settled = !any(Progress::Busy)
            && (!any(Progress::Failing) || Instant::now() >= patient_until)
            && !reply.unreported;
        // A node's view follows its own state a moment later, so one check is not enough.
        if (is_settled && before.as_ref() == Some(&states)) || begun.elapsed() >= timeout {
            let line = |(app, (progress, text)): (AppName, (Progress, String))| {
                let later = if progress == Progress::Busy {
                    "; a later sync reports the outcome"
                } else {
                    ""
                };
                shown(&format!("{app} {text}{later}"))
            };
            return Ok(states.into_iter().map(line).collect());
        }
        if !is_announced && any(Progress::Busy) && begun.elapsed() >= NOTICE_DELAY {
            eprintln!(
                "waiting for the apps, so that the answer reports how they run (--wait 0 skips this)"
            );
            is_announced = true;
        }
        before = is_settled.then_some(states);
        sleep(POLL_INTERVAL).await;
    }
}

/// Waits at most `timeout` until the machines of the closed site `id` have reported that nothing remains.
async fn settle_closing(client: &Client, id: &CellName, timeout: Duration) -> Result<Vec<String>> {
    let until = Instant::now() + timeout;
    while !fetch_machines(client, id).await?.progress.is_complete() {
        if Instant::now() >= until {
            let text = "this site is closed: keep its machines running until a later bundle confirms their messages";
            return Ok(vec![text.into()]);
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(vec!["this site is closed, and this answer hands over all that is left".into()])
}

/// The `state` of an app, given its `open` restores and the lines about those after which it is `stopped`.
fn with_restores(
    state: Option<(Progress, String)>,
    open: &OpenRestores,
    stopped: &[String],
) -> Option<(Progress, String)> {
    if !open.obstacles.is_empty() {
        let progress = if open.awaits_version { Progress::Failing } else { Progress::Settled };
        Some((progress, format!("keeps its version: {}", open.obstacles.join("; "))))
    } else if open.has_any {
        Some((Progress::Busy, "is still restoring its data".into()))
    } else if !stopped.is_empty() {
        Some((Progress::Failing, format!("fails: {}", stopped.join("; "))))
    } else {
        state
    }
}

/// The state of `app` at the site of the node `me`, with the words that follow its name; `None` if it has no part there.
fn state(app: &AppInfo, me: NodeId) -> Option<(Progress, String)> {
    // Sites are listed worst first.
    let site = app.health.as_ref()?.sites.iter().find(|site| site.nodes.contains(&me))?;
    let version = site.version().map(|number| format!(" version {number}")).unwrap_or_default();
    let notes: Vec<String> = site.notes.iter().map(ToString::to_string).collect();
    let notes = if notes.is_empty() { String::new() } else { format!(" ({})", notes.join("; ")) };
    let update = app.update.as_ref();
    let unit =
        update.and_then(|update| update.sites.as_ref()?.sites.iter().find(|one| one.reachable));
    let is_outdated = || app.components.iter().any(|one| !one.outdated.is_empty());
    let is_updating = match (unit, update) {
        (Some(unit), _) if unit.state == SiteUpdateState::Done => {
            unit.why.is_none() && (!unit.serves || is_outdated())
        }
        (Some(unit), _) => {
            matches!(unit.state, SiteUpdateState::Updating | SiteUpdateState::NotSeen)
        }
        (None, Some(update)) if !update.is_done() => update.state == UpdateState::Updating,
        (None, _) => is_outdated(),
    };
    let is_obstructed = unit.is_some_and(|unit| unit.state == SiteUpdateState::Failing);
    let is_on_trial = is_updating && unit.is_some_and(|unit| unit.state != SiteUpdateState::Done);
    let (progress, text) = match &site.state {
        // A version that fails on trial is about to be rolled back.
        HealthState::Failing if !is_on_trial => (Progress::Failing, "fails".into()),
        HealthState::Serving if is_obstructed => (Progress::Failing, format!("runs{version}")),
        HealthState::Starting if is_obstructed => (Progress::Failing, "can't start".into()),
        HealthState::Starting => (Progress::Busy, "is still starting".into()),
        HealthState::Waiting
            if unit.is_some_and(|unit| unit.state == SiteUpdateState::LacksValues) =>
        {
            (Progress::Settled, "waits for values of its site".into())
        }
        HealthState::Waiting => (Progress::Settled, "waits for machines".into()),
        _ if is_updating => (Progress::Busy, "is still updating".into()),
        _ => (Progress::Settled, format!("runs{version}")),
    };
    Some((progress, text + &notes))
}
