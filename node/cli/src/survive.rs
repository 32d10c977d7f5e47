//! `wattle mesh survive`.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, bail};
use clap::Args;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use wattle_contracts::id::{AppName, ComponentId};
use wattle_mesh_core::health::list;
use wattle_node_api::{CutInfo, CutSideInfo, FailureInfo, Loss, SurviveReply};

use super::NodeArgs;
use super::output::{print, print_json, shown, table};
use super::site::flag::{self, SiteFlag};

#[derive(Args)]
pub(super) struct Survive {
    /// An app. Default: all apps.
    app: Option<AppName>,
    /// Show what goes on and what stops on each side if this site loses its line, such as `north` or `line=3`.
    #[arg(id = flag::SITE, long = "cut", value_name = "NAME|LABEL=VALUE", value_parser = SiteFlag::site)]
    cut: Option<SiteFlag>,
    #[command(flatten)]
    node: NodeArgs,
}

impl Survive {
    pub(super) async fn run(self) -> Result<()> {
        let app = self.app.as_ref().map(|app| format!("app={app}"));
        let cut = self.cut.as_ref().map(|site| site.label().to_string());
        let cut = cut.as_ref().map(|site| utf8_percent_encode(site, NON_ALPHANUMERIC));
        let query: Vec<String> =
            app.into_iter().chain(cut.map(|site| format!("cut={site}"))).collect();
        let query = if query.is_empty() { String::new() } else { format!("?{}", query.join("&")) };
        let reply: SurviveReply = self.node.client()?.get(&format!("/v1/survive{query}")).await?;
        match (&self.cut, reply.cuts.first()) {
            (Some(_), None) => {
                bail!("the node is too old for --cut, which needs Wattle 0.3; upgrade it")
            }
            _ if self.node.json => print_json(&reply),
            (Some(site), Some(cut)) => print(&cut_text(site.typed(), cut)),
            (None, _) => print(&text(&reply)),
        }
    }
}

pub(super) fn text(reply: &SurviveReply) -> String {
    let missing = reply.missing.iter().map(|loss| (&[][..], loss));
    let failures = reply.failures.iter().flat_map(|FailureInfo { nodes, breaks }| {
        breaks.iter().map(move |loss| (&nodes[..], loss))
    });
    let all: Vec<_> = missing.chain(failures).collect();
    // The same loss at several sites is one row.
    let mut sites_of = BTreeMap::<_, BTreeSet<&String>>::new();
    for &(nodes, loss) in &all {
        sites_of.entry((nodes.len(), &loss.why)).or_default().extend(&loss.site);
    }
    let (mut groups, mut places) = (Vec::<(_, &Loss, Vec<&str>)>::new(), BTreeMap::new());
    for (nodes, loss) in all {
        let next = groups.len();
        let key = loss.site.as_ref().map(|_| (nodes.len(), &loss.why));
        let key = key.filter(|key| sites_of.get(key).is_some_and(|sites| sites.len() > 1));
        let place = key.map_or(next, |key| *places.entry(key).or_insert(next));
        match groups.get_mut(place) {
            Some((_, _, sites)) => sites.extend(loss.site.as_deref()),
            None => groups.push((nodes, loss, loss.site.as_deref().into_iter().collect())),
        }
    }
    let rows = groups.into_iter().map(|(nodes, loss, mut sites)| {
        sites.sort_unstable();
        sites.dedup();
        let named: Vec<String> = nodes.iter().map(|node| reply.names.short(*node)).collect();
        let fails = match (nodes.len(), sites.len()) {
            (0, _) => "-".into(),
            (count, 2..) if loss.kind == "quorum" => format!("{count} of a site's voters"),
            (1, 2..) => "one machine of a site".into(),
            (_, 2..) => "two machines of a site".into(),
            _ => named.join(" and "),
        };
        let at = match sites.len() {
            0 => String::new(),
            1 => format!(" at {}", list(&sites)),
            _ if nodes.is_empty() => format!(" at {}", list(&sites)),
            _ => format!(" at that site ({})", list(&sites)),
        };
        let already = if nodes.is_empty() { " already" } else { "" };
        [fails, format!("{}{at}", loss.of), format!("{}{already}", loss.why)]
    });
    let rows: Vec<_> = rows.collect();
    let mut text = format!("{}\n", shown(&reply.summary));
    if !rows.is_empty() {
        text.push_str(&format!("\n{}", table(["IF THIS FAILS", "THIS BREAKS", "BECAUSE"], &rows)));
    }
    let cuts = reply.cuts.iter().map(|CutInfo { sites, inside, outside }| {
        [list(sites), effects(inside).join("; "), effects(outside).join("; ")]
    });
    let cuts: Vec<_> = cuts.collect();
    if !cuts.is_empty() {
        text.push_str(&format!(
            "\n{}",
            table(["IF THIS SITE IS CUT OFF", "THERE", "ELSEWHERE"], &cuts)
        ));
    }
    text
}

fn cut_text(site: &str, CutInfo { inside, outside, .. }: &CutInfo) -> String {
    let site = shown(site);
    let verdict = match (inside.stops.len(), outside.stops.len()) {
        (0, 0) => "nothing that runs on either side stops",
        (_, 0) => "something stops there",
        (0, _) => "something stops elsewhere",
        _ => "something stops on both sides",
    };
    let lines = |side| effects(side).iter().map(|line| format!("  {line}\n")).collect::<String>();
    let (inside, outside) = (lines(inside), lines(outside));
    format!("If {site} is cut off, {verdict}.\n\nat {site}\n{inside}\nelsewhere\n{outside}")
}

/// The effects of a partition on one side, worst first.
fn effects(side: &CutSideInfo) -> Vec<String> {
    let all = |ids: &[ComponentId], one: &str, several: &str| {
        let names: Vec<String> = ids.iter().map(ToString::to_string).collect();
        let verb = if ids.len() == 1 { one } else { several };
        (!ids.is_empty()).then(|| format!("{} {verb}", list(&names)))
    };
    let stops =
        side.stops.iter().map(|(id, target)| format!("{id} stops, since it needs {target}"));
    let waiting = side.waiting.iter();
    let waiting =
        waiting.map(|(id, subjects)| format!("messages on {} wait for {id}", list(subjects)));
    let effects: Vec<String> = stops
        .chain(all(&side.goes_on, "goes on", "go on"))
        .chain(all(&side.out_of_reach, "is out of reach", "are out of reach"))
        .chain(waiting)
        .collect();
    if effects.is_empty() { vec!["nothing runs".into()] } else { effects }
}
