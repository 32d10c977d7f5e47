//! A sale and a call in a hardened mesh, compared with the same mesh without hardening.

use std::time::Duration;

use anyhow::{Result, ensure};

use crate::commands::Options;
use crate::load::HELLO;
use crate::node::{Node, Site, run, wait};
use crate::report::{Report, Target};
use crate::timed::{Timed, compared, in_turns};
use crate::{places, sale};

const CONNECTIONS: usize = 64;

const ROUND: Duration = Duration::from_secs(1);

const TARGET: Target = Target::AtLeast(0.95);

/// The till's gateway passes each request to the office.
const REMOTE_APP: &str = r#"app = "bench"
component.hello = { wasm = "hello.wasm", on = { role = "office" } }
http = [{ component = "hello" }]
"#;

/// A till and an office at two sites.
struct Chain {
    till: Node,
    office: Node,
    site: Site,
}

pub(crate) async fn measure(options: &Options, report: &mut Report) -> Result<()> {
    eprintln!("a hardened mesh");
    let deploy = async |it: &Chain| sale::deploy(&it.site, sale::APP, &it.office, &it.till).await;
    let sell = async |chain: &Chain| {
        let gateway = chain.till.http().await?;
        let round = sale::sell_for(gateway, CONNECTIONS, ROUND).await?;
        // Its backlog would slow the other mesh's round.
        sale::until_booked(gateway).await.map(|()| round)
    };
    let what = "sales per second in a hardened mesh, 64 at once (not hardened)";
    compare(options, report, what, deploy, sell).await?;

    let deploy = async |chain: &Chain| {
        chain.site.apply(&chain.office, REMOTE_APP, &["hello"])?;
        sale::succeeds(chain.till.http().await?, HELLO).await
    };
    let call =
        async |it: &Chain| Timed::requests(it.till.http().await?, HELLO, CONNECTIONS, ROUND).await;
    let what = "calls to another site per second in a hardened mesh, 64 at once (not hardened)";
    compare(options, report, what, deploy, call).await
}

async fn compare(
    options: &Options,
    report: &mut Report,
    what: &'static str,
    deploy: impl AsyncFn(&Chain) -> Result<()>,
    round: impl AsyncFn(&Chain) -> Result<Timed>,
) -> Result<()> {
    let hardened = Chain::start().await?;
    let plain = Chain::start().await?;
    deploy(&hardened).await?;
    deploy(&plain).await?;
    hardened.harden().await?;

    let ours = async || round(&hardened).await;
    let rounds =
        in_turns(options.pick(40, 1), ours, async || round(&plain).await.map(Some)).await?;
    report.compare(compared(what, &rounds, TARGET, ""));
    Ok(())
}

impl Chain {
    async fn start() -> Result<Self> {
        let site = Site::at(places::on_disk("hardened")?)?;
        let flags = |cell| ["--http", "127.0.0.1:0", "--label", cell];
        let office = site.start_with("office", &flags("cell=hq")).await?;
        let till = site.start_with("till", &flags("cell=north")).await?;
        office.sees(1).await?;
        till.sees(1).await?;
        Ok(Self { till, office, site })
    }

    async fn harden(&self) -> Result<()> {
        let admin = self.site.add_admin(&self.office)?;
        run(self.site.command(&self.office, &["mesh", "harden", "--yes"]).arg("--key").arg(admin))?;
        wait("the till to know of the hardening", async || {
            let roster = self.till.get("/v1/sites").await?;
            ensure!(roster.get("hardening").is_some(), "it has {roster}");
            Ok(())
        })
        .await
    }
}
