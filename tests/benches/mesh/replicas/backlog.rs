//! The speed and the memory with which an outbox's backlog reaches an inbox with three replicas.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};

use super::trio::has_voters;
use crate::commands::Options;
use crate::idle::status;
use crate::node::{Node, Site, run, wait};
use crate::places;
use crate::report::{Report, Target};

/// The handler runs the body of a message as SQL, in a new instance.
const APP: &str = r#"app = "chain"

[component.till]
wasm = "clerk.wasm"
on = { role = "till" }
uses = ["shop", "sales"]

[component.office]
wasm = "clerk.wasm"
on = { role = "HANDLER" }
uses = ["books"]

[provider.shop]
contract = "wattle:sql"
on = { role = "till" }

[provider.books]
contract = "wattle:sql"
on = { has = "books" }
replicas = 3

[provider.sales]
contract = "wattle:messaging"
subjects = ["sales.>"]
outbox = "shop"

[[subscribe]]
component = "office"
subjects = ["sales.>"]
inbox = "books"
"#;

const OFFICES: [&str; 3] = ["a", "b", "c"];

/// A body of 100 bytes, without the number at its end.
const BOOK: &str =
    "INSERT INTO booked SELECT 'north', '2027-01-01', 'a pot of green tea, and a scone', 119 * 3, ";

const TIMEOUT: Duration = Duration::from_secs(900);

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Each row's name, number of subjects, and whether the handler runs on the inbox's leader.
const ROWS: [(&str, u64, bool); 3] = [
    ("a backlog into an inbox with 3 replicas, one subject, messages per second", 1, true),
    ("the same with 100 subjects in turns", 100, true),
    ("the same with one subject, and the handler on another node than the leader", 1, false),
];

pub(super) async fn measure(options: &Options, report: &mut Report) -> Result<()> {
    eprintln!("a backlog");
    let count = options.pick(100_000, 10_000);
    for (what, subjects, is_on_leader) in ROWS {
        let chain = Chain::start(is_on_leader).await?;
        let (time, memory) = chain.deliver(count, subjects).await?;

        let rate = count as f64 / time.as_secs_f64();
        let text = format!("{rate:.0} for {count} messages");
        report.check(what, text, rate, Target::Above(2000.0, "a second"));
        report.print(format!("{what}: memory"), memory);
    }
    Ok(())
}

/// A till, and three nodes with the books.
struct Chain {
    till: Node,
    /// The node that runs the handler.
    office: Node,
    _others: Vec<Node>,
    site: Site,
}

impl Chain {
    async fn start(is_on_leader: bool) -> Result<Self> {
        let site = Site::at(places::on_disk("backlog")?)?;
        let till = site.start("till", false).await?;
        let mut offices = Vec::new();
        for name in OFFICES {
            offices.push((name, site.start_with(name, &["--label", "has=books"]).await?));
        }
        till.sees(OFFICES.len()).await?;
        site.apply(&till, &APP.replace("HANDLER", "a"), &["clerk"])?;

        let leader =
            wait("the books", async || has_voters(&till, "chain/books", OFFICES.len()).await)
                .await?;
        let mut fits = Vec::new();
        for (_, node) in &offices {
            fits.push((node.own("id").await? == leader) == is_on_leader);
        }
        let at = fits.iter().position(|fits| *fits).context("no node leads the books")?;
        let (name, office) = offices.remove(at);
        site.apply(&till, &APP.replace("HANDLER", name), &[])?;

        let others = offices.into_iter().map(|(_, node)| node).collect();
        let chain = Self { till, office, _others: others, site };
        let create = "CREATE TABLE IF NOT EXISTS booked (shop, day, item, cents, number)";
        wait("the office", async || chain.sql("books", create)).await?;
        wait("the till", async || {
            let script = "\"begin; publish sales.0 SELECT 1; commit\"";
            let result = chain.till.call("chain/till", "run", script).await?;
            ensure!(result.starts_with("ok("), "{result}");
            Ok(())
        })
        .await?;
        wait("the first message", async || {
            ensure!(chain.sql("shop", "SELECT count(*) FROM wattle_outbox")? == "0", "it waits");
            Ok(())
        })
        .await?;
        Ok(chain)
    }

    /// Commits `count` messages at once. Returns the time until all are acknowledged, and the memory meanwhile.
    async fn deliver(&self, count: u64, subjects: u64) -> Result<(Duration, String)> {
        let memory =
            || anyhow::Ok((status(&self.till, "RssAnon")?, status(&self.office, "RssAnon")?));
        let body = BOOK.replace('\'', "''");
        let fill = format!(
            "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT {count}) \
             INSERT INTO wattle_outbox SELECT NULL, printf('%024d', 1), i, 'sales', '', \
             'sales.' || (i % {subjects}), CAST('{body}' || i AS blob) FROM n"
        );
        let mut samples = vec![memory()?];
        self.sql("shop", &fill)?;

        let begun = Instant::now();
        // A handled row is deleted, so this fails as long as any is left.
        let check = "\"SELECT json((SELECT 'waiting' FROM wattle_outbox LIMIT 1))\"";
        while !self.till.call("chain/till", "run", check).await?.starts_with("ok(") {
            ensure!(begun.elapsed() < TIMEOUT, "the backlog is not delivered");
            samples.push(memory()?);
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let time = begun.elapsed();

        let in_order = format!(
            "SELECT count(*), sum(number = coalesce(previous + {subjects}, (number - 1) % {subjects} + 1)) FROM \
             (SELECT number, lag(number) OVER (PARTITION BY number % {subjects} ORDER BY rowid) AS previous FROM booked)"
        );
        let booked = self.sql("books", &in_order)?;
        ensure!(booked == format!("{count},{count}"), "booked, and of those in order: {booked}");
        let (till, office): (Vec<u64>, Vec<u64>) = samples.into_iter().unzip();
        Ok((time, format!("sender: {}; receiver: {}", peaks(&till), peaks(&office))))
    }

    /// The first row of a statement's result.
    fn sql(&self, store: &str, statement: &str) -> Result<String> {
        let words = ["sql", &format!("chain/{store}"), "--csv", statement];
        let csv = run(&mut self.site.command(&self.till, &words))?;
        Ok(csv.lines().nth(1).unwrap_or_default().into())
    }
}

/// Describes a node's anonymous memory, from samples in KiB.
fn peaks(samples: &[u64]) -> String {
    let peak = |count: usize| samples.iter().take(count).max().unwrap_or(&0) / 1024;
    let [before, quarter, half, all] =
        [1, samples.len() / 4, samples.len() / 2, samples.len()].map(peak);
    format!(
        "{before} MiB before, at most {quarter} in the first quarter, {half} in the first half, {all} in all"
    )
}
