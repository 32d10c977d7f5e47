//! PostgreSQL point queries, compared with `tokio-postgres`.

use anyhow::Result;
use wattle_tests::servers::Postgres;

use crate::commands::Options;
use crate::guest_client::{self, GUEST, GuestClient};
use crate::job::Job;
use crate::node::{Node, Site};
use crate::postgres_client::{self, POINT_QUERY, ROW};
use crate::report::{Comparison, Report, Target};
use crate::timed::{Timed, compared, in_turns};

const STORE: &str = r#"
[provider.store]
contract = "wasi:keyvalue"
"#;

const MISSING: &str = "not there: `cargo xtask setup` installs PostgreSQL";

/// Queries that are compared.
struct Row {
    what: &'static str,
    /// Whether both sides use prepared statements.
    is_prepared: bool,
    /// Number of concurrent tasks.
    tasks: u32,
    /// Repetitions per task and round.
    times: u32,
    target: Target,
}

const fn time(what: &'static str, is_prepared: bool) -> Row {
    Row { what, is_prepared, tasks: 1, times: 1_000, target: Target::AtMost(1.2) }
}

const fn rate(what: &'static str, is_prepared: bool) -> Row {
    Row { what, is_prepared, tasks: 64, times: 100, target: Target::AtLeast(0.7) }
}

const ROWS: [Row; 4] = [
    time("point query, p50 (`tokio-postgres`)", false),
    rate("point queries per second, 64 at once (`tokio-postgres`)", false),
    time("point query, prepared, p50 (`tokio-postgres`)", true),
    rate("point queries per second, prepared, 64 at once (`tokio-postgres`)", true),
];

pub(crate) async fn measure(options: &Options, report: &mut Report) -> Result<()> {
    eprintln!("SQL on PostgreSQL");
    let folder = tempfile::Builder::new().prefix("wattle-bench-postgres-").tempdir()?;
    let Some(server) = Postgres::start(folder.path()).await else {
        for Row { what, target, .. } in ROWS {
            report.compare(Comparison::missing(what, target, MISSING));
        }
        return Ok(());
    };
    let (url, password) = (server.url(), Postgres::PASSWORD);
    let with_password = url.replace("wattle@", &format!("wattle:{password}@"));
    postgres_client::fill(&with_password).await?;

    let (prepared_site, plain_site) = (Site::new()?, Site::new()?);
    let (prepared, plain) =
        (asker(&prepared_site, &url, 100).await?, asker(&plain_site, &url, 0).await?);

    let rounds = options.pick(8, 2);
    for Row { what, is_prepared, tasks, times, target } in ROWS {
        let times = options.pick(times, times / 10);
        let (node, operation) =
            if is_prepared { (&prepared, "prepared") } else { (&plain, "unprepared") };
        let ours =
            async || Timed::calls(node, "bench/asker", "query", tasks, |_| arguments(times)).await;
        let job = Job { server: &with_password, operation, tasks, times };
        let theirs = async || job.give(postgres_client::CLIENT).map(Some);
        report.compare(compared(what, &in_turns(rounds, ours, theirs).await?, target, MISSING));
    }
    Ok(())
}

/// Starts a node with a component that queries the server, over connections that cache `prepared` statements.
async fn asker(site: &Site, url: &str, prepared: u32) -> Result<Node> {
    let node = site.start("a", false).await?;
    let database = format!(
        "\n[provider.database]\ncontract = \"wattle:sql\"\nbackend = \"postgres\"\n\
         settings = {{ url = \"{url}\", prepared_statements = {prepared} }}\n"
    );
    let client = GuestClient { name: "asker", role: "a", store: "store" };
    site.apply(&node, &guest_client::app(&[client], &format!("{STORE}{database}")), &[GUEST])?;
    site.put_password(&node, "bench/database", Postgres::PASSWORD)?;
    node.call_when_ready("bench/asker", "query", &arguments(1)).await?;
    Ok(node)
}

fn arguments(times: u32) -> String {
    format!("\"{POINT_QUERY}\", {ROW}, {times}")
}
