//! `wattle app ls`.

use anyhow::Result;
use clap::Args;
use wattle_contracts::id::{LabelSelector, NodeId};
use wattle_node_api::{
    AppInfo, AppsReply, ComponentInfo, HealthState, Names, NodesReply, Status, TimerInfo,
};
use wattle_node_local::timestamp::{self, rfc3339};

use super::NodeArgs;
use super::call_stats::{self, Total};
use super::output::{print, print_json, selector, table};
use super::questions::{Asker, name_unanswered};
use super::status::site_notes;

/// Maximum number of nodes that are named in a row; more are counted.
const MAX_NAMED: usize = 12;

#[derive(Args)]
pub(super) struct Apps {
    #[command(flatten)]
    node: NodeArgs,
}

impl Apps {
    pub(super) async fn run(self) -> Result<()> {
        let client = self.node.client()?;
        let mut reply: AppsReply = client.get("/v1/apps").await?;
        let nodes: NodesReply = client.get("/v1/nodes").await?;
        let asker = Asker::new(&self.node, &nodes)?;
        call_stats::name_out_of_range(&asker, &reply);
        let unanswered = call_stats::gather(&asker, &mut reply).await?;
        name_unanswered("call counts", &unanswered, &reply.names);
        if self.node.json {
            return print_json(&reply);
        }
        if let Some(off) = &reply.clock_off {
            print(&format!("{off}: correct the clock; see: wattle help wrong-clock\n\n"))?;
        }
        print(&super::nodes::withheld_apps(&nodes))?;
        if reply.apps.is_empty() && nodes.withheld_apps.is_empty() {
            return print(
                "no app is declared in this mesh; declare one with: wattle app apply APP.toml\n",
            );
        }
        let rows: Vec<_> = reply.apps.iter().flat_map(|app| rows(app, &reply.names)).collect();
        print(&table(["NAME", "IS", "ON", "RUNS", "WHERE", "CALLS", "FAILED", "NOTE"], &rows))
    }
}

pub(super) fn rows(app: &AppInfo, names: &Names) -> Vec<[String; 8]> {
    let has = |state| app.health.iter().flat_map(|all| &all.sites).any(|site| site.state == state);
    let is_offline = has(HealthState::Offline) && !has(HealthState::NoContact);
    let components = app.components.iter().map(|component| {
        let total = Total::of(component);
        // No report is not the same as no calls.
        let count =
            |count: u64| if component.calls.is_empty() { "-".into() } else { count.to_string() };
        [
            component.id.to_string(),
            "component".into(),
            on(&component.on, component.per.as_ref()),
            runs(component),
            named(&component.serving(), names),
            count(total.calls),
            count(total.failures),
            if is_offline && component.is_out_of_contact() {
                "runs across an air gap".into()
            } else {
                note(component, &total, names)
            },
        ]
    });
    let providers = app.providers.iter().map(|provider| {
        let place = match provider.connected.as_slice() {
            [] => match (provider.home, &provider.per) {
                (Some(home), _) => names.short(home),
                (None, Some(_)) => "each site".into(),
                (None, None) if !provider.replicas.is_empty() => named(&provider.replicas, names),
                (None, None) if provider.is_store => "-".into(),
                (None, None) => "any".into(),
            },
            connected => named(connected, names),
        };
        let away = provider.failing.first_key_value();
        [
            provider.id.to_string(),
            provider.contract.clone(),
            on(&provider.on, provider.per.as_ref()),
            "-".into(),
            place,
            "-".into(),
            "-".into(),
            away.map(|(node, why)| format!("{}: {why}", names.short(*node))).unwrap_or_default(),
        ]
    });
    let timers = app.timers.iter().map(|timer| {
        [
            format!("{}/{}", app.name, timer.name),
            "timer".into(),
            String::new(),
            "-".into(),
            timer.last.as_ref().map_or("-".into(), |last| names.short(last.node)),
            "-".into(),
            "-".into(),
            timer_note(timer),
        ]
    });
    let update = app.update.iter().filter(|update| !update.is_done()).map(|update| {
        [
            app.name.to_string(),
            "update".into(),
            String::new(),
            format!("{}/{}", update.proven, update.nodes),
            "-".into(),
            "-".into(),
            "-".into(),
            update.text.clone(),
        ]
    });
    health(app).into_iter().chain(components).chain(providers).chain(timers).chain(update).collect()
}

/// The row of the app as a whole, if it has per-site parts or the rows of its parts don't tell the whole story.
fn health(app: &AppInfo) -> Option<[String; 8]> {
    let health = app.health.as_ref()?;
    let has_per = app.components.iter().any(|component| component.per.is_some())
        || app.providers.iter().any(|provider| provider.per.is_some());
    let is_lacking = matches!(health.state, HealthState::Failing | HealthState::NoContact);
    let is_offline = health.sites.iter().any(|site| site.state == HealthState::Offline);
    if !has_per && !is_lacking && !is_offline && health.parked == 0 {
        return None;
    }
    let worst = health.sites.iter().find(|site| site.needs_attention);
    let why = worst.and_then(|site| {
        // The age of an offline site's last word is not its problem.
        let skipped = usize::from(site.state == HealthState::Offline);
        site_notes(site, timestamp::now().0).into_iter().nth(skipped)
    });
    let why = why.or_else(|| Some(health.notes.iter().find(|note| !note.is_remark)?.to_string()));
    let note = health.summary.clone() + &why.map(|why| format!(" ({why})")).unwrap_or_default();
    let none = || "-".to_owned();
    Some([app.name.to_string(), "app".into(), String::new(), none(), none(), none(), none(), note])
}

fn on(labels: &LabelSelector, per: Option<&String>) -> String {
    match per {
        Some(label) if labels.is_empty() => format!("per {label}"),
        Some(label) => format!("{} per {label}", selector(labels)),
        None => selector(labels),
    }
}

fn named(nodes: &[NodeId], names: &Names) -> String {
    if nodes.len() > MAX_NAMED { format!("{} nodes", nodes.len()) } else { names.all(nodes) }
}

/// The actual and the desired number of replicas.
fn runs(component: &ComponentInfo) -> String {
    let running = component.serving().len();
    match &component.range {
        _ if component.is_out_of_contact() => "?".into(),
        Some(_) if component.per.is_some() => format!("{running}/{}", component.replicas),
        None => format!("{running}/{}", component.replicas),
        Some(range) => format!("{running} of {}..{}{}", range.min, range.max, range.busy()),
    }
}

/// The next run of a timer, and the outcome of its last one.
pub(super) fn timer_note(timer: &TimerInfo) -> String {
    let next = timer.next.map_or("never again".into(), |at| format!("next {}", rfc3339(at)));
    let last = timer.last.as_ref().map(|last| {
        let why = last.failure.as_ref().map(|why| format!(" ({why})")).unwrap_or_default();
        format!("; last {}: {}{why}", rfc3339(last.planned), last.outcome)
    });
    format!("{}: {next}{}", timer.schedule, last.unwrap_or_default())
}

fn note(component: &ComponentInfo, total: &Total<'_>, names: &Names) -> String {
    if let Some((node, why)) = component.failing.first_key_value() {
        return format!("fails on {}: {why}", names.short(*node));
    }
    match (&component.here, &component.shortfall) {
        _ if component.is_out_of_contact() => "no contact with its nodes".into(),
        (Some(Status::Failed(why)), _) => format!("fails here: {why}"),
        (_, Some(shortfall)) => shortfall.clone(),
        (Some(Status::Starting), _) => "starting here".into(),
        _ => match total.last_failure(names) {
            Some(last) => format!("failed at {last}"),
            None if component.former.is_empty() => String::new(),
            None => format!("previous version on {}", named(&component.former, names)),
        },
    }
}
