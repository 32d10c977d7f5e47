//! `wattle apps`.

use anyhow::Result;
use clap::Args;
use wattle_node_api::{AppInfo, AppsReply, ComponentInfo, Names, Status, TimerInfo};
use wattle_node_local::timestamp::rfc3339;

use super::NodeArgs;
use super::call_stats::{self, Total};
use super::output::{print, print_json, selector, table};
use super::questions::{Asker, name_unanswered};

#[derive(Args)]
pub(super) struct Apps {
    #[command(flatten)]
    node: NodeArgs,
}

impl Apps {
    pub(super) async fn run(self) -> Result<()> {
        let client = self.node.client()?;
        let mut reply: AppsReply = client.get("/v1/apps").await?;
        let asker = Asker::new(&self.node, &client.get("/v1/nodes").await?)?;
        let unanswered = call_stats::gather(&asker, &mut reply).await?;
        name_unanswered("calls", &unanswered, &reply.names);
        if self.node.json {
            return print_json(&reply);
        }
        if let Some(off) = &reply.clock_off {
            print(&format!("{off}: correct the clock\n\n"))?;
        }
        if reply.apps.is_empty() {
            return print(
                "no app is declared in this mesh; declare one with: wattle apply APP.toml\n",
            );
        }
        let rows: Vec<_> = reply.apps.iter().flat_map(|app| rows(app, &reply.names)).collect();
        print(&table(["NAME", "IS", "ON", "RUNS", "WHERE", "CALLS", "FAILED", "NOTE"], &rows))
    }
}

fn rows(app: &AppInfo, names: &Names) -> Vec<[String; 8]> {
    let components = app.components.iter().map(|component| {
        let total = Total::of(component);
        // No report is not the same as no calls.
        let count =
            |count: u64| if component.calls.is_empty() { "-".into() } else { count.to_string() };
        [
            component.id.to_string(),
            "component".into(),
            selector(&component.on),
            runs(component),
            names.all(&component.serving()),
            count(total.calls),
            count(total.failures),
            note(component, &total, names),
        ]
    });
    let providers = app.providers.iter().map(|provider| {
        let place = match provider.connected.as_slice() {
            [] => provider.home.map_or("any".into(), |home| names.short(home)),
            connected => names.all(connected),
        };
        let away = provider.failing.first_key_value();
        [
            provider.id.to_string(),
            provider.contract.clone(),
            selector(&provider.on),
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
    components.chain(providers).chain(timers).chain(update).collect()
}

/// The actual and the desired number of replicas.
fn runs(component: &ComponentInfo) -> String {
    let running = component.serving().len();
    match &component.range {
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
        (Some(Status::Failed(why)), _) => format!("fails here: {why}"),
        (_, Some(shortfall)) => shortfall.clone(),
        (Some(Status::Starting), _) => "starting here".into(),
        _ => match total.last_failure(names) {
            Some(last) => format!("failed at {last}"),
            None if component.former.is_empty() => String::new(),
            None => format!("previous version on {}", names.all(&component.former)),
        },
    }
}
