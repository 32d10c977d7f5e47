//! A sale of `examples/retail`, from the HTTP request through SQL to the durable message, compared with a native program.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;
use wattle_tests::http::get;
use wattle_tests::slow_disk;

use crate::commands::Options;
use crate::helper::Helper;
use crate::load::{self, Exchange, Expected};
use crate::node::{Node, Site, run, wait};
use crate::report::{Comparison, Report, Target};
use crate::syncs::SyncTrace;
use crate::threads::Threads;
use crate::timed::{Timed, compared, in_turns};
use crate::{native_till, places};

pub(crate) const SELL: Exchange = Exchange {
    method: "POST",
    path: "/sell/tea",
    authorization: None,
    response: Expected::EndingIn(" tea 119\n"),
};

/// The login `office:password`.
const LOGIN: Option<&str> = Some("Basic b2ZmaWNlOnBhc3N3b3Jk");

/// The office's totals: a call to another node, and a query there.
pub(crate) const TOTALS: Exchange = Exchange {
    method: "GET",
    path: "/office",
    authorization: LOGIN,
    response: Expected::EndingIn("\n"),
};

const SET_PRICE: Exchange = Exchange {
    method: "POST",
    path: "/office/price/tea/100",
    authorization: LOGIN,
    response: Expected::Exactly("tea 100\n"),
};

/// The folders of the example that have migrations.
const PARTS: [&str; 3] = ["till", "office", "catalogue"];

const GUESTS: [&str; 2] = ["retail_till", "retail_office"];

/// The example's manifest for one till and one office, with one replica of each store, as the native program has.
pub(crate) const APP: &str = r#"app = "chain"

[component.till]
wasm = "retail_till.wasm"
on = { role = "till" }
config = { shop = "north", tax-percent = "19" }
uses = ["shop", "sales"]

[component.office]
wasm = "retail_office.wasm"
on = { role = "office" }
uses = ["books"]

[provider.shop]
contract = "wattle:sql"
migrations = "till-sql"
on = { role = "till" }

[provider.books]
contract = "wattle:sql"
migrations = "office-sql"
on = { role = "office" }

[provider.catalogue]
contract = "wattle:sql"
migrations = "catalogue-sql"
on = { role = "office" }
copies = { on = { role = "till" } }

[provider.sales]
contract = "wattle:messaging"
subjects = ["sales.>"]
outbox = "shop"
keep = "until-handled"

[[link]]
from = "till"
contract = "wattle:sql"
name = "catalogue"
to = "catalogue"

[[link]]
from = "office"
contract = "wattle:sql"
name = "catalogue"
to = "catalogue"

[[subscribe]]
component = "office"
subjects = ["sales.>"]
inbox = "books"

[[http]]
component = "till"

[[http]]
component = "office"
path = "/office"
"#;

pub(crate) async fn measure(options: &Options, report: &mut Report) -> Result<()> {
    eprintln!("a sale");
    without_replicas(options, report).await?;
    on_slow_disk(options, report).await?;
    with_replicas(options, report).await
}

async fn without_replicas(options: &Options, report: &mut Report) -> Result<()> {
    let site = Site::at(places::on_disk("sale")?)?;
    let (till, office) = open_shop(&site, APP).await?;
    count_syncs(options, report, &till).await?;
    // The office is another machine, so its work is not part of a sale. The messages wait for it.
    drop(office);

    let rows = [
        (
            "sales of `examples/retail` per second, 64 at once (axum and rusqlite)",
            64,
            Target::AtLeast(0.9),
        ),
        ("one sale, p50 (axum and rusqlite)", 1, Target::AtMost(2.0)),
    ];
    compare(options, report, (&site, &till), rows).await
}

async fn on_slow_disk(options: &Options, report: &mut Report) -> Result<()> {
    let mut site = Site::at(places::on_disk("slow-sale")?)?;
    site.preload = Some(slow_disk::library(&site.path("")));
    let (till, office) = open_shop(&site, APP).await?;
    drop(office);

    let what = "sales per second when a sync takes 5 ms, 64 at once (axum and rusqlite)";
    compare(options, report, (&site, &till), [(what, 64, Target::AtLeast(5.0))]).await
}

/// Counts the till's syncs while it sells one item at a time, and delivers the sales to the office.
async fn count_syncs(options: &Options, report: &mut Report, till: &Node) -> Result<()> {
    let what = "syncs of the till for one sale, until the office has booked it";
    // The log writes its results four times a second, and SQLite has checkpoints.
    let target = Target::Below(1.1, "syncs");
    let trace = match SyncTrace::start(till) {
        Ok(trace) => trace,
        Err(error) => {
            report.compare(Comparison::missing(what, target, &error.to_string()));
            return Ok(());
        }
    };

    let gateway = till.http().await?;
    let time = Duration::from_secs(options.pick(10, 1));
    let sales = load::put(gateway, SELL, 1, time).await?.times.len();
    until_booked(gateway).await?;

    let syncs = trace.count()?;
    let each = syncs as f64 / sales as f64;
    report.check(what, format!("{each:.2}: {syncs} for {sales} sales in {time:?}"), each, target);
    Ok(())
}

/// Measures the example as it ships, at the till that leads the shop's database and at the other one.
async fn with_replicas(options: &Options, report: &mut Report) -> Result<()> {
    let site = Site::at(places::on_disk("replicated-sale")?)?;
    let start =
        async |name, cell| site.start_with(name, &["--http", "127.0.0.1:0", "--label", cell]).await;
    let office = start("office", "cell=hq").await?;
    let one = start("till-1", "cell=north").await?;
    let other = start("till-2", "cell=north").await?;
    wait("the office to know both tills", async || {
        let nodes = office.get("/v1/nodes").await?.to_string();
        ensure!(nodes.contains("till-1") && nodes.contains("till-2"), "it knows {nodes}");
        Ok(())
    })
    .await?;

    // Only paths and labels differ: the role of a benchmark's node is its name.
    let mut manifest = std::fs::read_to_string(places::root().join("examples/retail/app.toml"))?
        .replace(r#"role = "till""#, r#"role = ["till-1", "till-2"]"#);
    for part in PARTS {
        manifest = manifest
            .replace(&format!("source = \"{part}\""), &format!("wasm = \"retail_{part}.wasm\""))
            .replace(&format!("{part}/sql"), &format!("{part}-sql"));
    }
    deploy(&site, &manifest, &office, &one).await?;

    let leader =
        wait("three voters of the shop's database", async || shop_leader(&site, &one)).await?;
    let is_first = run(&mut site.command(&one, &["node", "id"]))?.contains(&leader);
    let [leader, follower] = if is_first { [&one, &other] } else { [&other, &one] };
    succeeds(leader.http().await?, SELL).await?;
    succeeds(follower.http().await?, SELL).await?;
    drop(office);

    let what = "replicated sales per second, 64 at once (axum and rusqlite, unreplicated)";
    compare(options, report, (&site, leader), [(what, 64, Target::AtLeast(0.4))]).await?;
    let what = "replicated sales per second at the other till (axum and rusqlite, unreplicated)";
    compare(options, report, (&site, follower), [(what, 64, Target::AtLeast(0.2))]).await
}

/// The id of the node that leads the shop's database, if both tills and the tiebreaker vote.
fn shop_leader(site: &Site, till: &Node) -> Result<String> {
    let listed = run(&mut site.command(till, &["store", "ls", "--json"]))?;
    let rows: Vec<Value> = serde_json::from_str(&listed)?;
    let shop = rows
        .iter()
        .find(|row| row["store"] == "chain/shop" && row["role"] == "leader")
        .context("it has no leader")?;

    let members =
        shop.pointer("/replication/members").and_then(Value::as_array).into_iter().flatten();
    let voters = members.filter(|member| member["voter"] == true).count();
    ensure!(voters == 3, "it has {voters}");
    Ok(shop["node"].as_str().context("its leader has no id")?.into())
}

/// Sells at `till` and at the native program in turns. Each row has its name, number of connections and target.
async fn compare(
    options: &Options,
    report: &mut Report,
    (site, till): (&Site, &Node),
    rows: impl IntoIterator<Item = (&'static str, usize, Target)>,
) -> Result<()> {
    let folder = places::on_disk("native-till")?;
    let native = Helper::start_with(
        native_till::SERVER,
        Threads::PerCore,
        folder.path().to_str(),
        site.preload.as_deref(),
    )?;
    let gateway = till.http().await?;
    let other: SocketAddr = native.said.parse()?;

    let (rounds, time) = options.pick((8, Duration::from_secs(1)), (2, Duration::from_millis(500)));
    let sold = std::cell::Cell::new(receipts(gateway).await?);
    for (what, connections, target) in rows {
        let sell = async |server| sell_for(server, connections, time).await;
        let ours = async || {
            sell(gateway).await.inspect(|round| sold.update(|sold| sold + round.each.len()))
        };
        let both = in_turns(rounds, ours, async || sell(other).await.map(Some)).await?;
        report.compare(compared(what, &both, target, ""));
    }
    let (sold, stored) = (sold.get(), receipts(gateway).await?);
    ensure!(stored == sold, "{sold} sales were confirmed, but the shop has {stored} receipts");
    Ok(())
}

/// One round of sales.
pub(crate) async fn sell_for(
    server: SocketAddr,
    connections: usize,
    time: Duration,
) -> Result<Timed> {
    Timed::requests(server, SELL, connections, time).await
}

/// Waits until the office has booked all sales of the till at `gateway`.
pub(crate) async fn until_booked(gateway: SocketAddr) -> Result<()> {
    let sold = receipts(gateway).await?;
    wait("the office to book the sales", async || {
        let booked = count_in(&TOTALS.text(gateway).await?)?;
        ensure!(booked == sold, "it has {booked} of {sold}");
        Ok(())
    })
    .await
}

/// Starts a till and an office, and waits until the till sells.
pub(crate) async fn open_shop(site: &Site, manifest: &str) -> Result<(Node, Node)> {
    let (till, office) = (site.start("till", true).await?, site.start("office", true).await?);
    till.sees(1).await?;
    office.sees(1).await?;
    deploy(site, manifest, &till, &till).await?;
    Ok((till, office))
}

/// Applies `manifest` and sets a price through `admin`, and waits until `till` sells.
pub(crate) async fn deploy(site: &Site, manifest: &str, admin: &Node, till: &Node) -> Result<()> {
    for part in PARTS {
        let migrations = places::root().join("examples/retail").join(part).join("sql");
        site.sign_folder(&migrations, &format!("{part}-sql"))?;
    }
    site.apply(admin, manifest, &GUESTS)?;
    site.put_password(admin, "chain/office", "password")?;
    succeeds(admin.http().await?, SET_PRICE).await?;
    // Without its copy, a till needs the office for each price.
    let fetch = ["store", "history", "chain/catalogue", "--verify"];
    wait("the copies", async || run(&mut site.command(admin, &fetch))).await?;
    succeeds(till.http().await?, SELL).await
}

pub(crate) async fn succeeds(gateway: SocketAddr, exchange: Exchange) -> Result<()> {
    wait(exchange.path, async || load::put(gateway, exchange, 1, Duration::ZERO).await.map(drop))
        .await
}

/// The number of receipts in the shop's database.
pub(crate) async fn receipts(gateway: SocketAddr) -> Result<usize> {
    count_in(&get(gateway, "bench", "/").await.text)
}

/// The number of sales in a summary of the till or of the office.
pub(crate) fn count_in(summary: &str) -> Result<usize> {
    let count = summary.split(' ').nth(1).and_then(|count| count.parse().ok());
    count.ok_or_else(|| anyhow::anyhow!("the summary has no number of sales: {summary}"))
}
