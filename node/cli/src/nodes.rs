//! `wattle node ls`.

mod traffic;

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, ensure};
use clap::Args;
use wattle_contracts::id::CellName;
use wattle_mesh_core::membership::duplicates::REMEDY;
use wattle_mesh_core::problems::{ProblemKind, Subject};
use wattle_mesh_core::sites::AwaitsSite;
use wattle_mesh_net::JoinTarget;
use wattle_node_api::{
    Difference, LinkWarning, MemberStatus, Names, NodeInfo, NodesReply, Reachability, RefusalInfo,
    TrafficReply, Transport,
};

use super::NodeArgs;
use super::output::{labels, print, print_json, rfc3339, shown, table, terminal_width};
use super::questions::first_few;
use super::recovery::Emergencies;
use super::site::SiteArgs;

/// The remark on a status that is known only at second hand, as scripts read it.
const BY_SUMMARY: &str = "by its cell's summary";

#[derive(Args)]
#[command(mut_arg("site_label", |site| site.help("Only the nodes of this site").value_name("NAME")))]
pub(super) struct Nodes {
    #[command(flatten)]
    pub(super) site: SiteArgs,
    /// Show the bytes exchanged with each peer, by kind of traffic.
    #[arg(long)]
    pub(super) traffic: bool,
    #[command(flatten)]
    pub(super) node: NodeArgs,
}

impl Nodes {
    pub(super) async fn run(self) -> Result<()> {
        let client = self.node.client()?;
        let mut reply: NodesReply = client.get("/v1/nodes").await?;
        // Relays are in other cells, too.
        let names = reply.names();
        let cell = self.site.cell()?;
        if let Some(cell) = &cell {
            keep_cell(&mut reply, cell)?;
        }
        if self.traffic {
            let mut traffic: TrafficReply = client.get("/v1/traffic").await?;
            if cell.is_some() {
                traffic.peers.retain(|peer, _| reply.nodes.iter().any(|node| node.id == *peer));
            }
            let text = traffic::describe(&traffic, &reply);
            return if self.node.json { print_json(&traffic) } else { print(&text) };
        }
        if self.node.json {
            return print_json(&reply);
        }
        let table = if terminal_width().is_some() { overview } else { details };
        let table = table(&reply, &names);
        let (reach, certificates) = (reach(&reply), certificates(&reply));
        let clock = reply
            .clock_off
            .as_ref()
            .map(|off| format!("\n{off}: correct the clock; see: wattle help wrong-clock\n"));
        let (versions, clock) = (versions(&reply), clock.unwrap_or_default());
        let (duplicates, refusals) = (
            duplicates(&reply) + &splits(&reply) + &member_warnings(&reply),
            refusals(&reply) + &damage(&reply) + &link_warnings(&reply) + &withheld_apps(&reply),
        );
        let partial = reply.partial_note().map(|note| format!("\n{note}\n")).unwrap_or_default();
        let upgrade = super::upgrade::notice(&client).await;
        let mut offline = String::new();
        if !reply.offline_sites.is_empty() {
            offline = format!("\n{}", super::bundle::offline_sites(&client).await?);
        }
        print(&format!(
            "{}\n{table}{offline}{partial}{reach}{refusals}{duplicates}{certificates}{versions}{upgrade}{clock}",
            reply.mesh
        ))?;

        let mut emergencies = Emergencies::default();
        reply.nodes.iter().for_each(|node| emergencies.add_node(node));
        emergencies.print();
        Ok(())
    }
}

/// Removes everything about other cells.
fn keep_cell(reply: &mut NodesReply, cell: &CellName) -> Result<()> {
    let cells: BTreeSet<&CellName> = reply.nodes.iter().map(|node| &node.cell).collect();
    ensure!(
        cells.contains(cell),
        "this node knows no site `{}`, only {}",
        reply.site_title(cell),
        first_few(cells.iter().map(|cell| reply.site_title(cell).to_owned()).collect())
    );
    reply.nodes.retain(|node| node.cell == *cell);
    reply.differs.retain(|one| reply.nodes.iter().any(|node| node.id == one.of));
    reply.moving.retain(|id, _| reply.nodes.iter().any(|node| node.id == *id));
    reply.split_cells.retain(|other, _| other == cell);
    reply.offline_sites.retain(|other, _| other == cell);
    Ok(())
}

/// The nodes by cell and name.
fn sorted(reply: &NodesReply) -> Vec<&NodeInfo> {
    let mut nodes: Vec<&NodeInfo> = reply.nodes.iter().collect();
    nodes.sort_by_key(|node| (node.cell.to_string(), node.name.is_none(), node.name.clone()));
    nodes
}

/// The table for pipes and files. Scripts depend on its columns.
fn details(reply: &NodesReply, names: &Names) -> String {
    let row = |node: &NodeInfo| {
        let mut row = row(node, names);
        if let ([_, _, _, status, ..], Some(Transport::Tcp)) = (&mut row, node.transport) {
            status.push_str(" (over TCP)");
        }
        row
    };
    let rows: Vec<_> = sorted(reply).into_iter().map(row).collect();
    table(["NODE", "NAME", "CELL", "STANDING", "RTT", "LABELS", "RUNS", "HTTP", "ADDRESS"], &rows)
}

/// The table for terminals.
fn overview(reply: &NodesReply, names: &Names) -> String {
    let row = |node: &NodeInfo| {
        let [_, name, _, status, rtt, labels, _, http, address] = row(node, names);
        let cell = reply.site_title(&node.cell).to_owned();
        let status = status.replace(BY_SUMMARY, "as its site reports");
        let address = address.parse::<JoinTarget>().map_or(address, |to| to.host_and_port());
        let http = http.strip_prefix("0.0.0.0:").map_or(http.clone(), |port| format!("*:{port}"));
        let runs = node.runs.len().to_string();
        [name, node.id.short(), cell, status, line(node), rtt, runs, address, http, labels]
    };
    let rows: Vec<_> = sorted(reply).into_iter().map(row).collect();
    table(
        ["NAME", "ID", "SITE", "STATUS", "LINE", "RTT", "RUNS", "ADDRESS", "HTTP", "LABELS"],
        &rows,
    ) + "(full ids and components: wattle node ls | cat, or --json)\n"
}

/// The transport of the connection to a node.
fn line(node: &NodeInfo) -> String {
    match node.transport {
        Some(transport) if node.metered => format!("{transport}, metered"),
        Some(transport) => transport.to_string(),
        None => "-".into(),
    }
}

/// Lists the members that refuse the responding node and the addresses that it can't connect to, with the reasons.
pub(crate) fn refusals(reply: &NodesReply) -> String {
    let members = reply.refused_by.iter().filter(|refusal| !refusal.other_mesh);
    let names = reply.names();
    let text = members.map(|RefusalInfo { node, reason, .. }| {
        format!("\n{} refuses this node: {reason}\n", names.short(*node))
    });
    text.chain(failed_dials(reply).into_iter().map(|line| format!("\n{line}\n"))).collect()
}

/// One line for each cause of failed TCP dials.
pub(crate) fn failed_dials(reply: &NodesReply) -> Vec<String> {
    let mut causes = BTreeMap::<&str, Vec<String>>::new();
    for dial in &reply.failed_dials {
        causes.entry(&dial.reason).or_default().push(dial.address.clone());
    }
    let line = |(reason, addresses): (&str, Vec<String>)| {
        format!("can't connect to {} over TCP: {}", first_few(addresses), shown(reason))
    };
    causes.into_iter().map(line).collect()
}

/// A line for each app that waits on the responding node.
pub(crate) fn withheld_apps(reply: &NodesReply) -> String {
    reply.withheld_apps.iter().map(|app| format!("{}\n", AwaitsSite(app.clone()))).collect()
}

/// The warnings about slow and metered links.
pub(crate) fn link_warnings(reply: &NodesReply) -> String {
    let warnings = reply.link_warnings.iter();
    warnings.map(|one| format!("\n{}; {}\n", shown(&one.text), shown(&one.remedy))).collect()
}

/// The moves that have not ended.
pub(crate) fn moves(reply: &NodesReply) -> Vec<LinkWarning> {
    let names = reply.names();
    let moves = reply.moving.iter().map(|(node, site)| LinkWarning {
        text: format!(
            "{} is moving to {}, and still hands over its data or is on the trial of an upgrade",
            names.short(*node),
            reply.site_title(site)
        ),
        remedy: "if that lasts, see its log, and: wattle store ls".into(),
    });
    moves.collect()
}

/// The moves, and the renewers whose right ends.
fn member_warnings(reply: &NodesReply) -> String {
    let names = reply.names();
    let renewers = reply.ending_renewers.iter().map(|(node, until)| {
        let ends = if reply.renewers.contains(node) { "ends" } else { "ended" };
        LinkWarning {
            text: format!(
                "the right of {} to renew certificates {ends} at {}",
                names.short(*node),
                rfc3339(*until)
            ),
            remedy: ProblemKind::Renewer
                .advice(&Subject { node: Some(*node), ..Subject::default() }),
        }
    });
    let notices = moves(reply).into_iter().chain(renewers);
    notices.map(|one| format!("\n{}; {}\n", shown(&one.text), one.remedy)).collect()
}

/// The nodes that have found damage on their disks.
fn damage(reply: &NodesReply) -> String {
    let names = reply.names();
    let text = reply.nodes.iter().filter(|node| !node.damaged.is_empty()).map(|node| {
        let stores: Vec<String> = node.damaged.iter().map(ToString::to_string).collect();
        format!(
            "\n{} has damaged data: {}; run wattle store check, and see: wattle help damaged-data\n",
            names.short(node.id),
            stores.join(", ")
        )
    });
    text.collect()
}

/// Lists the keys that two nodes share, with the remedy.
fn duplicates(reply: &NodesReply) -> String {
    let duplicates = reply.nodes.iter().filter(|node| node.duplicate_key);
    let text = duplicates.map(|NodeInfo { id, is_self, addresses, .. }| {
        let where_seen = if *is_self {
            "one of them is this node".into()
        } else {
            format!("seen at {}", addresses.join(", "))
        };
        format!(
            "\n\
             two nodes run with the key of {id} and are treated as one ({where_seen}): most \
             likely a disk image or a data folder was copied; {REMEDY}\n"
        )
    });
    text.collect()
}

/// Lists the cells that are split, with the likely causes.
fn splits(reply: &NodesReply) -> String {
    let names = reply.names();
    let text = reply.split_cells.iter().map(|(cell, [one, other])| {
        format!(
            "\nthe site {} is split: {} and {} don't reach each other. Check its network; if \
             they are in different places, give each place its own label `cell`\n",
            reply.site_title(cell),
            names.short(*one),
            names.short(*other)
        )
    });
    text.collect()
}

/// Lists the certificates that expire soon, with the remedy.
fn certificates(reply: &NodesReply) -> String {
    let mut text = String::new();
    for node in &reply.nodes {
        let Some(certificate) = node.certificate.as_ref().filter(|certificate| certificate.late)
        else {
            continue;
        };
        let (id, until) = (node.id, rfc3339(certificate.until));
        text.push_str(&if certificate.expired {
            format!("the certificate of {id} expired at {until}, by this node's clock: ")
        } else {
            format!("the certificate of {id} is valid until {until} only: ")
        });
        let remedy = "renew it with the mesh's key: wattle mesh renew";
        text.push_str(&if reply.renewers.is_empty() {
            format!("{remedy} {id} (or let a node do it: wattle mesh renewer)\n")
        } else {
            let names: Vec<String> = reply.renewers.iter().map(ToString::to_string).collect();
            let names = names.join(", ");
            format!("check that a renewer is up ({names}), or {remedy} {id}\n")
        });
    }
    if !text.is_empty() {
        text.push_str("see: wattle help expired-certificate\n");
    }
    text
}

/// Describes the reachability between nodes and any disagreements about it, unless all is well.
fn reach(reply: &NodesReply) -> String {
    let own = reply.nodes.iter().find(|node| node.is_self).map(|node| &node.cell);
    let is_near = |node: &&NodeInfo| Some(&node.cell) == own;
    // The table shows the nodes that are down, and their own reports are outdated.
    let is_up = |node: &&NodeInfo| node.status == MemberStatus::Alive || node.one_way;
    let members = || reply.nodes.iter().filter(is_up).filter(is_near);
    let whole = members().all(|from| {
        let reaches =
            |to: &NodeInfo| from.sees.get(&to.id).is_some_and(|seen| *seen == Reachability::Direct);
        from.sees.is_empty() || members().all(|to| to.id == from.id || reaches(to))
    });
    let (mut text, names) = (String::new(), reply.names());
    if !whole {
        text.push_str("\nwho reaches whom:\n");
        for from in members().filter(|node| !node.sees.is_empty()) {
            let seen = members().filter_map(|to| Some((to.id, from.sees.get(&to.id)?)));
            let seen = seen.map(|(to, seen)| format!("{} {seen}", names.short(to)));
            let seen: Vec<String> = seen.collect();
            text.push_str(&format!("  {}: {}\n", names.short(from.id), seen.join(", ")));
        }
    }
    for Difference { by, of, here, there } in &reply.differs {
        let (by, of) = (names.short(*by), names.short(*of));
        text.push_str(&format!("{by} sees {of} as {there}, this node as {here}\n"));
    }
    text
}

/// Lists the nodes that keep the mesh at an older protocol version, if any.
fn versions(reply: &NodesReply) -> String {
    let names = reply.names();
    let newest = reply.nodes.iter().filter_map(|node| node.reads).max();
    // A node that has just joined is listed before it has described itself.
    let is_new = |node: &NodeInfo| {
        node.status == MemberStatus::Alive && node.version.is_empty() && node.name.is_none()
    };
    let behind =
        reply.nodes.iter().filter(|node| node.reads < newest && node.status != MemberStatus::Left);
    let behind = behind.filter(|node| !is_new(node) && !node.is_only_on_roster());
    let behind: Vec<String> = behind
        .map(|node| match node.version.as_str() {
            "" => names.short(node.id),
            version => format!("{}, version {version}", names.short(node.id)),
        })
        .collect();
    if behind.is_empty() {
        String::new()
    } else {
        format!(
            "\nnot updated yet: {}; until then, features of later versions can't be declared\n",
            behind.join(", ")
        )
    }
}

fn row(node: &NodeInfo, names: &Names) -> [String; 9] {
    let status = match (&node.via, node.connected) {
        _ if node.is_self => "this node".to_string(),
        _ if node.status == MemberStatus::Offline => node.status.to_string(),
        (None, false) if let Some(at) = node.last_contact.filter(|_| !node.one_way) => {
            format!("{} (no contact since {})", node.status, rfc3339(at))
        }
        (None, false) if node.from_summary => format!("{} ({BY_SUMMARY})", node.status),
        (Some(via), _) => format!("{} (via {})", node.status, names.short(*via)),
        _ if node.one_way => format!("{} (it does not hear this node)", node.status),
        (None, true) => node.status.to_string(),
        (None, false) => format!("{} (not connected)", node.status),
    };
    let rtt = node.rtt_micros.map_or("-".into(), |rtt| match rtt {
        0..1000 => format!("{rtt} µs"),
        _ => format!("{}.{} ms", rtt / 1000, rtt % 1000 / 100),
    });
    let runs: Vec<String> = node.runs.iter().map(ToString::to_string).collect();
    let dash = |text: String| if text.is_empty() { "-".to_string() } else { text };
    [
        node.id.to_string(),
        dash(node.name.clone().unwrap_or_default()),
        if node.bridge { format!("{} (ambassador)", node.cell) } else { node.cell.to_string() },
        status,
        rtt,
        labels(&node.labels),
        dash(runs.join(",")),
        dash(node.http.clone().unwrap_or_default()),
        dash(address(node).cloned().unwrap_or_default()),
    ]
}

/// The most promising address of a node, over the transport that is in use if it has one.
fn address(node: &NodeInfo) -> Option<&String> {
    let is_used = |address: &&String| Some(Transport::of_address(address)) == node.transport;
    node.addresses.iter().find(is_used).or(node.addresses.first())
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use wattle_contracts::id::NodeId;

    use super::*;

    #[test]
    fn a_terminal_gets_names_first_and_a_pipe_the_released_columns() {
        let [till, office] = [1, 2].map(|byte| NodeId::from_bytes([byte; 32]));
        let node = |id: NodeId, name: &str| {
            json!({
                "id": id, "name": name, "self": false, "cell": "default", "told": false, "ambassador": false,
                "standing": "alive", "connected": true, "transport": "tcp", "one_way": false, "sees": {}, "rtt_micros": 1200,
                "addresses": ["/ip4/192.0.2.1/udp/4747/quic-v1", "/ip4/192.0.2.1/tcp/443"], "found_by": "peer", "labels": { "role": "store" },
                "version": "0.3.0", "http": "0.0.0.0:8080", "runs": ["shop/basket"], "busy": 0, "memory_bytes": 0,
            })
        };
        let nodes = [node(till, "till"), node(office, "office")];
        let reply = json!({ "mesh": "", "nodes": nodes, "differs": [], "renewers": [] });
        let reply: NodesReply = serde_json::from_value(reply).unwrap();
        let first_row = |text: &str| {
            text.lines().nth(1).unwrap().split_whitespace().collect::<Vec<_>>().join(" ")
        };

        let text = overview(&reply, &reply.names());
        assert!(text.lines().all(|line| line.len() <= 90), "{text}");
        let short = office.short();
        assert_eq!(
            first_row(&text),
            format!("office {short} default alive tcp 1.2 ms 1 192.0.2.1:443 *:8080 role=store")
        );
        let [id, name, cell, ..] = row(&reply.nodes[1], &reply.names());
        assert_eq!([id, name, cell], [office.to_string(), "office".into(), "default".into()]);
        let text = details(&reply, &reply.names());
        assert!(text.starts_with("NODE ") && text.contains(" alive (over TCP) "), "{text}");

        // A node that was killed has its last contact, and no row in the reachability.
        let mut reply = reply;
        let [me, dead] = &mut reply.nodes[..] else { unreachable!() };
        (me.is_self, me.sees) = (true, [(office, Reachability::Unreachable)].into());
        (dead.status, dead.connected) = (MemberStatus::Unreachable, false);
        (dead.last_contact, dead.sees) = (Some(0), [(till, Reachability::Direct)].into());
        let [_, _, _, status, ..] = row(&reply.nodes[1], &reply.names());
        assert_eq!(status, format!("unreachable (no contact since {})", rfc3339(0)));
        assert_eq!(reach(&reply), "");
        let error = keep_cell(&mut reply, &"north".parse().unwrap()).unwrap_err();
        assert_eq!(error.to_string(), "this node knows no site `north`, only default");
    }
}
