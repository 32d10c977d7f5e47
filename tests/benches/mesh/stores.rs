//! Key-value stores: remote and external ones compared with Redis, and local ones compared with redb.

use anyhow::Result;
use tempfile::TempDir;
use wattle_tests::requirement::is_there;
use wattle_tests::servers::Server;
use wattle_tests::{ports, servers};

use crate::commands::Options;
use crate::guest_client::{self, DATABASE, GUEST, GuestClient};
use crate::job::Job;
use crate::node::{Node, Site};
use crate::places;
use crate::redb_client::Redb;
use crate::redis_client;
use crate::report::{Comparison, Report, Target};
use crate::timed::{Timed, compared, in_turns};

const STORES: &str = r#"
[provider.near-store]
contract = "wasi:keyvalue"
on = { role = "a" }

[provider.far-store]
contract = "wasi:keyvalue"
on = { role = "b" }
"#;

const MISSING: &str = "not there: `cargo xtask setup` installs redis-server";

/// Operations on values of 100 bytes that are compared.
struct Row {
    what: &'static str,
    operation: &'static str,
    /// Number of concurrent tasks.
    tasks: u32,
    target: Target,
}

const fn row(what: &'static str, operation: &'static str, tasks: u32, target: Target) -> Row {
    Row { what, operation, tasks, target }
}

/// Compared with Redis over TCP.
const ON_ANOTHER_NODE: [Row; 4] = [
    row("value read from another node, p50 (Redis)", "read", 1, Target::AtMost(1.0)),
    row("value written to another node, p50 (Redis)", "write", 1, Target::AtMost(1.0)),
    row("reads from another node per second, 64 at once (Redis)", "read", 64, Target::AtLeast(1.5)),
    row("writes to another node per second, 64 at once (Redis)", "write", 64, Target::AtLeast(1.5)),
];

/// Compared with a direct client of the same Redis.
const OUTSIDE: [Row; 4] = [
    row("value read on Redis, p50 (the crate `redis`)", "read", 1, Target::AtMost(1.2)),
    row("value written on Redis, p50 (the crate `redis`)", "write", 1, Target::AtMost(1.2)),
    row("reads on Redis per second, 64 at once (`redis`)", "read", 64, Target::AtLeast(0.8)),
    row("writes on Redis per second, 64 at once (`redis`)", "write", 64, Target::AtLeast(0.8)),
];

/// Compared with the database in which a node keeps its stores.
const ON_THE_SAME_NODE: [Row; 2] = [
    row("value read on the same node, p50 (redb directly)", "read", 1, Target::MoreAtMost(5.0)),
    row(
        "value written on the same node, p50 (redb directly)",
        "write",
        1,
        Target::MoreAtMost(20.0),
    ),
];

pub(crate) async fn measure(options: &Options, report: &mut Report) -> Result<()> {
    eprintln!("key-value stores");
    let site = Site::at(places::on_disk("stores")?)?;
    let (node, home) = (site.start("a", false).await?, site.start("b", false).await?);
    node.sees(1).await?;
    home.sees(1).await?;
    let redis = if is_there("redis-server") { Some(Redis::start().await?) } else { None };
    let mut clients = vec![
        GuestClient { name: "near", role: "a", store: "near-store" },
        GuestClient { name: "far", role: "a", store: "far-store" },
    ];
    let mut providers = format!("{STORES}{DATABASE}");
    if let Some(Redis { url, .. }) = &redis {
        clients.push(GuestClient { name: "outside", role: "a", store: "redis-store" });
        providers += &format!(
            "\n[provider.redis-store]\ncontract = \"wasi:keyvalue\"\nbackend = \"redis\"\n\
             settings = {{ url = \"{url}\" }}\non = {{ role = \"a\" }}\n"
        );
    }
    site.apply(&node, &guest_client::app(&clients, &providers), &[GUEST])?;
    for client in &clients {
        // Write the values that are read later.
        for task in 0..64 {
            let component = format!("bench/{}", client.name);
            node.call_when_ready(&component, "write", &format!("\"key-{task}\", 1")).await?;
        }
    }
    let server = redis.as_ref().map(|redis| &*redis.url);
    let sides = Sides { options, node: &node, server };
    for row in &ON_ANOTHER_NODE {
        report.compare(sides.beside_redis("bench/far", row).await?);
    }
    for row in &OUTSIDE {
        report.compare(match server {
            Some(_) => sides.beside_redis("bench/outside", row).await?,
            None => Comparison::missing(row.what, row.target, MISSING),
        });
    }
    let redb = Redb::new()?;
    redb.repeat("write", 1)?;
    for row in &ON_THE_SAME_NODE {
        report.compare(sides.beside_redb(&redb, row).await?);
    }
    Ok(())
}

struct Sides<'a> {
    options: &'a Options,
    node: &'a Node,
    /// The Redis server, if it is installed.
    server: Option<&'a str>,
}

impl Sides<'_> {
    fn rounds(&self) -> u32 {
        self.options.pick(8, 2)
    }

    /// Repetitions per task and round. Writes wait for the disk.
    fn times(&self, row: &Row) -> u32 {
        let full = match (row.operation, row.tasks) {
            ("read", 1) => 2_000,
            ("read", _) => 500,
            (_, 1) => 200,
            _ => 50,
        };
        self.options.pick(full, full / 10)
    }

    async fn ours(&self, component: &str, row: &Row) -> Result<Timed> {
        let times = self.times(row);
        let arguments = |task: u32| format!("\"key-{task}\", {times}");
        Timed::calls(self.node, component, row.operation, row.tasks, arguments).await
    }

    async fn beside_redis(&self, component: &str, row: &Row) -> Result<Comparison> {
        let Row { what, operation, tasks, target } = *row;
        let theirs = async || {
            let times = self.times(row);
            let job = self.server.map(|server| Job { server, operation, tasks, times });
            job.map(|job| job.give(redis_client::CLIENT)).transpose()
        };
        let both = in_turns(self.rounds(), async || self.ours(component, row).await, theirs);
        Ok(compared(what, &both.await?, target, MISSING))
    }

    async fn beside_redb(&self, redb: &Redb, row: &Row) -> Result<Comparison> {
        let theirs = async || redb.repeat(row.operation, self.times(row)).map(Some);
        let both = in_turns(self.rounds(), async || self.ours("bench/near", row).await, theirs);
        Ok(compared(row.what, &both.await?, row.target, ""))
    }
}

/// A Redis server that syncs each write before acknowledging it, as a node does.
struct Redis {
    url: String,
    _server: Server,
    _folder: TempDir,
}

impl Redis {
    async fn start() -> Result<Self> {
        let (folder, address) = (places::on_disk("redis")?, ports::tcp());
        let flags = ["--save", "", "--appendonly", "yes", "--appendfsync", "always"];
        let server = servers::redis::start(folder.path(), address.port(), &flags).await;
        Ok(Self { url: format!("redis://{address}"), _server: server, _folder: folder })
    }
}
