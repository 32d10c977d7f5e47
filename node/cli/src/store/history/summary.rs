//! The words for the state of histories and copies, and their section in `wattle status`.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use wattle_contracts::id::ComponentId;
use wattle_contracts::record::StoreSite;
use wattle_mesh_core::following::{Period, Purpose};
use wattle_node_api::{AppInfo, FollowerAction, FollowerInfo, FollowerQuery, NodesReply};
use wattle_node_local::timestamp;

use super::{FollowerRow, FoundFollowers, followers};
use crate::questions::{Asker, first_few};
use crate::site::declared_app;
use crate::status::ago;
use crate::store::moment::Moment;

/// Maximum number of lines about one store in `wattle status`.
const MAX_LINES: usize = 8;

/// The followers of the stores of `app`, at one site or at all, and the lines that describe them.
pub(crate) async fn for_status(
    asker: &Asker,
    nodes: &NodesReply,
    app: &AppInfo,
    site: Option<StoreSite>,
) -> Result<(Vec<FollowerRow>, Vec<String>)> {
    let mut rows = Vec::new();
    let mut lines = Vec::new();
    let Some(any) = app.providers.first().filter(|_| app.may_ask) else { return Ok((rows, lines)) };
    let declared = declared_app(asker.client(), &any.id).await?;
    // The rest of `status` leaves a site out once it is closing.
    let closing = &nodes.closed_sites;

    for (name, spec) in
        declared.iter().flat_map(|app| &app.providers).filter(|(_, it)| it.followers.is_some())
    {
        let store = ComponentId::new(app.name.clone(), name.clone());
        let keepers = super::keepers(Some(spec), nodes);
        if spec.history().is_some() && keepers.is_empty() {
            lines.push(format!(
                "{name}: no history is kept, since no known node has the labels of its `on`"
            ));
        }

        let mut asked = followers(Some(spec), nodes, site.as_ref());
        asked.retain(|node| keepers.contains(node) || asker.is_in_range(*node));
        for node in nodes.nodes.iter().filter(|node| closing.contains(&node.cell)) {
            asked.remove(&node.id);
        }
        let site = site.clone().filter(|site| spec.per.as_ref() == Some(&site.label));
        let query = FollowerQuery { site, action: FollowerAction::List };
        let mut found = FoundFollowers::ask(asker, nodes, &asked, &store, query).await?;
        found.rows.retain(|row| row.info.instance.cell().is_none_or(|it| !closing.contains(&it)));
        lines.extend(lines_of(&store, &found, nodes));
        rows.extend(found.rows);
    }
    Ok((rows, lines))
}

/// The problems first, and then the best history of each site and the oldest copy.
fn lines_of(store: &ComponentId, found: &FoundFollowers, nodes: &NodesReply) -> Vec<String> {
    let names = nodes.names();
    let title = |info: &FollowerInfo| match site_name(info, nodes) {
        Some(site) => format!("{} at {site}", store.name),
        None => store.name.to_string(),
    };
    let active = || found.rows.iter().filter(|row| row.info.active);

    let mut lines = Vec::new();
    if !found.failed.is_empty() {
        let silent = first_few(found.failed.keys().map(|node| names.short(*node)).collect());
        lines.push(format!("{}: no report from {silent}", store.name));
    }
    let mut reported = BTreeSet::new();
    for FollowerRow { node, info } in active() {
        if let Some(problem) =
            info.problem.as_ref().filter(|_| reported.insert((&info.instance, info.kind)))
        {
            lines.push(format!(
                "{}: the {} on {}: {problem}",
                title(info),
                info.kind.word(),
                names.short(*node)
            ));
        }
    }

    let copies: Vec<_> = active().filter(|row| row.info.kind == Purpose::Copy).collect();
    if let Some(oldest) = copies.iter().min_by_key(|row| row.info.periods.last().map(|it| it.to_ms))
    {
        let count = copies.len();
        let node = names.short(oldest.node);
        lines.push(format!(
            "{}: oldest of {count} copies, on {node}: {}",
            store.name,
            coverage(&oldest.info)
        ));
    }

    let mut histories: Vec<_> =
        active().map(|row| &row.info).filter(|info| info.kind == Purpose::History).collect();
    histories.sort_by_key(|info| {
        (
            info.verified_ms.is_some(),
            info.periods.iter().map(|it| it.to_ms.saturating_sub(it.from_ms)).sum::<u64>(),
        )
    });
    let best: BTreeMap<_, _> = histories.into_iter().map(|info| (&info.instance, info)).collect();
    let mut best: Vec<_> = best.into_values().collect();
    best.sort_by_key(|info| Reverse(info.periods.len() != 1));
    lines.extend(
        best.into_iter()
            .map(|info| format!("{}: {}; {}", title(info), coverage(info), trial(info))),
    );

    if lines.len() > MAX_LINES {
        let more = lines.split_off(MAX_LINES - 1).len();
        lines.push(format!("and {more} more; see: wattle store history {store}"));
    }
    lines
}

pub(super) fn site_name(info: &FollowerInfo, nodes: &NodesReply) -> Option<String> {
    let site = info.instance.site.as_ref()?;
    Some(
        info.instance
            .cell()
            .map_or_else(|| site.to_string(), |id| nodes.site_title(&id).to_owned()),
    )
}

/// The times for which it has data. Each is rounded to a second within its period, if that has one.
pub(super) fn coverage(info: &FollowerInfo) -> String {
    let period = |period: &Period| {
        let (from, to) = match period.from_ms.next_multiple_of(1000) {
            from if from <= period.to_ms => (from, period.to_ms / 1000 * 1000),
            _ => (period.from_ms, period.to_ms),
        };
        format!("from {} to {}", Moment(from), Moment(to))
    };
    match (info.kind, info.periods.last()) {
        (_, None) => "not complete yet".into(),
        (Purpose::Copy | Purpose::OfficeCopy, Some(last)) => {
            format!("current as of {}", ago(last.to_ms, timestamp::now().0))
        }
        (Purpose::History, Some(_)) => {
            let periods: Vec<String> = info.periods.iter().map(period).collect();
            format!("restorable {}", periods.join(", then a GAP, and restorable again "))
        }
    }
}

pub(super) fn state(info: &FollowerInfo) -> String {
    match info.failure.as_ref().or(info.problem.as_ref()) {
        Some(problem) => problem.clone(),
        None if info.active => trial(info),
        None => format!("unused; {}", trial(info)),
    }
}

fn trial(info: &FollowerInfo) -> String {
    match info.verified_ms {
        Some(at) => format!("trial restore passed {}", ago(at, timestamp::now().0)),
        None => "not proven by a trial restore".into(),
    }
}
