//! A sale of `examples/retail`, from the HTTP request through SQL to the durable message, compared with a native program.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Result, ensure};
use wattle_tests::http::get;

use crate::commands::Options;
use crate::helper::Helper;
use crate::load::{self, Exchange, Expected};
use crate::node::{Node, Site, wait};
use crate::report::{Report, Target};
use crate::threads::Threads;
use crate::timed::{Timed, compared, in_turns};
use crate::{native_till, places};

pub(crate) const SELL: Exchange =
    Exchange { method: "POST", path: "/sell/tea", response: Expected::EndingIn(" tea 119\n") };

const SET_PRICE: Exchange = Exchange {
    method: "POST",
    path: "/office/price/tea/100",
    response: Expected::Exactly("tea 100\n"),
};

const GUESTS: [&str; 2] = ["retail_till", "retail_office"];

/// The example's manifest for one till and one office, with one replica of each store, as the native program has.
pub(crate) const APP: &str = r#"app = "chain"

[component.till]
wasm = "retail_till.wasm"
on = { role = "till" }
config = { shop = "north", tax-percent = "19" }
uses = ["shop", "prices", "sales"]

[component.office]
wasm = "retail_office.wasm"
on = { role = "office" }
uses = ["books", "prices"]

[provider.shop]
contract = "wattle:sql"
migrations = "till-sql"
on = { role = "till" }

[provider.books]
contract = "wattle:sql"
migrations = "office-sql"
on = { role = "office" }

[provider.prices]
contract = "wasi:keyvalue"
on = { role = "till" }

[provider.sales]
contract = "wattle:messaging"
subjects = ["sales.>"]
outbox = "shop"
keep = "until-handled"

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
    let site = Site::at(places::on_disk("sale")?)?;
    let (till, office) = open_shop(&site).await?;
    // The office is another machine, so its work is not part of a sale. The messages wait for it.
    drop(office);
    let gateway = till.http().await?;
    let folder = places::on_disk("native-till")?;
    let native = Helper::start(native_till::SERVER, Threads::PerCore, folder.path().to_str())?;
    let other: SocketAddr = native.said.parse()?;

    let (rounds, time) = options.pick((8, Duration::from_secs(1)), (2, Duration::from_millis(500)));
    let sold = std::cell::Cell::new(receipts(gateway).await?);
    for (what, connections, target) in [
        (
            "sales of `examples/retail` per second, 64 at once (axum and rusqlite)",
            64,
            Target::AtLeast(0.7),
        ),
        ("one sale, p50 (axum and rusqlite)", 1, Target::AtMost(2.0)),
    ] {
        let sell = async |server| {
            let load = load::put(server, SELL, connections, time).await?;
            let all = Duration::from_secs_f64(load.times.len() as f64 / load.rate);
            anyhow::Ok(Timed { all, each: load.times })
        };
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

/// Starts a till and an office, and waits until the till sells.
pub(crate) async fn open_shop(site: &Site) -> Result<(Node, Node)> {
    let (till, office) = (site.start("till", true).await?, site.start("office", true).await?);
    till.sees(1).await?;
    office.sees(1).await?;
    for part in ["till", "office"] {
        let migrations = places::root().join("examples/retail").join(part).join("sql");
        site.sign_folder(&migrations, &format!("{part}-sql"))?;
    }
    site.apply(&till, APP, &GUESTS)?;
    let gateway = till.http().await?;
    for exchange in [SET_PRICE, SELL] {
        wait(exchange.path, async || {
            load::put(gateway, exchange, 1, Duration::ZERO).await.map(drop)
        })
        .await?;
    }
    Ok((till, office))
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
