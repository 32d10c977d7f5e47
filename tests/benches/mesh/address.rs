//! The time until a site's URL works again after a fault, beside keepalived in front of nginx.

mod plain;
mod tablet;

use std::fs;
use std::net::Ipv4Addr;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use wattle_tests::network::{Network, Place};
use wattle_tests::process::Process;
use wattle_tests::requirement::{networks, programs};

use self::plain::PlainSite;
use self::tablet::Tablet;
use crate::commands::Options;
use crate::node::{Node, Site, run, wait};
use crate::places;
use crate::report::{Comparison, Report, Target};
use crate::statistics::median;

const ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 100);

const TARGET: Target = Target::Below(5.0, "s");

/// Time after which a URL counts as not working again.
const LIMIT: Duration = Duration::from_secs(15);

/// The rest before each fault, so that the previous one has no effect on it.
const REST: Duration = Duration::from_secs(5);

/// Each request is a write that both tills acknowledge.
const APP: &str = r#"app = "shop"

[component.counter]
wasm = "counter.wasm"
on = { cell = "north" }
per = "cell"
replicas = "all"
uses = ["counts"]

[provider.counts]
contract = "wasi:keyvalue"
on = { cell = "north" }
per = "cell"
replicas = 2
tiebreaker = { cell = "hq" }

[[http]]
component = "counter"

[gateway]
on = { cell = "north" }
address = "10.77.0.100"
https = true
"#;

/// A fault of the machine that has the address.
#[derive(Clone, Copy)]
enum Fault {
    Cable,
    Kill,
    Freeze,
}

const FAULTS: [(Fault, &str); 3] = [
    (Fault::Cable, "a site's URL works again after a pulled cable (keepalived and nginx)"),
    (Fault::Kill, "the same after `kill -9` of the server (keepalived with a check of nginx)"),
    (Fault::Freeze, "the same after `SIGSTOP` of the server (keepalived with a check of nginx)"),
];

/// Two machines that share a floating address.
trait Gateways {
    fn tablet(&self) -> &Tablet;

    /// The place of a machine, and the id of the process that serves there.
    fn machine(&self, number: usize) -> Result<(&Place, u32)>;

    /// Starts the process of a machine again, after it was killed.
    async fn restart(&mut self, number: usize) -> Result<()>;

    /// Checks that both machines could serve.
    async fn check_ready(&self) -> Result<()>;
}

pub(crate) async fn measure(options: &Options, report: &mut Report) -> Result<()> {
    if !options.wants("address") {
        return Ok(());
    }
    eprintln!("a site's URL");
    if !networks("address") || !programs("address", &["curl", "keepalived", "nginx"]) {
        for (_, what) in FAULTS {
            let why = "it needs root, network namespaces, curl, keepalived and nginx";
            report.compare(Comparison::missing(what, TARGET, why));
        }
        return Ok(());
    }

    let mut shop = Shop::open().await?;
    let mut plain = PlainSite::open()?;
    for (fault, what) in FAULTS {
        let [mut ours, mut theirs] = [const { Vec::new() }; 2];
        for round in 0..options.pick(5, 1) {
            // Each round begins at another point between two advertisements of VRRP.
            let rest = REST + Duration::from_millis(200) * round;
            ours.push(outage(&mut shop, rest, fault).await?);
            theirs.push(outage(&mut plain, rest, fault).await?);
        }
        let slowest = ours.iter().map(|it| it.unwrap_or(f64::INFINITY)).reduce(f64::max);
        let ours = describe(&ours);
        let theirs = describe(&theirs);
        report.compare(Comparison { what, ours, theirs, found: slowest, target: TARGET });
    }
    Ok(())
}

/// Causes `fault` after a `rest`, and repairs it. Returns the seconds until the URL worked, if it did within [`LIMIT`].
async fn outage(site: &mut impl Gateways, rest: Duration, fault: Fault) -> Result<Option<f64>> {
    wait("both machines", async || site.check_ready().await).await?;
    tokio::time::sleep(rest).await;
    let holder = wait("one holder of the address", async || holder(site)).await?;
    site.tablet().until_served(LIMIT).await.context("the URL does not work before the fault")?;

    let (place, process) = site.machine(holder)?;
    let process = Pid::from_raw(process.try_into()?).context("no process id")?;
    let begun = Instant::now();
    match fault {
        Fault::Cable => place.unplug(),
        Fault::Kill => kill_process(process, Signal::KILL)?,
        Fault::Freeze => kill_process(process, Signal::STOP)?,
    }
    let seconds = site.tablet().until_served(LIMIT).await.map(|()| begun.elapsed().as_secs_f64());

    match fault {
        Fault::Cable => place.plug(),
        Fault::Kill => site.restart(holder).await?,
        Fault::Freeze => kill_process(process, Signal::CONT)?,
    }
    Ok(seconds)
}

/// The number of the only machine that has the address.
fn holder(site: &impl Gateways) -> Result<usize> {
    let has_it = |number| -> Result<bool> {
        let addresses = run(site.machine(number)?.0.command(Path::new("ip")).arg("address"))?;
        Ok(addresses.contains(&format!("inet {ADDRESS}/")))
    };
    let second = has_it(1)?;
    ensure!(has_it(0)? != second, "both machines have the address, or none has");
    Ok(second.into())
}

fn describe(outages: &[Option<f64>]) -> String {
    match outages.iter().copied().collect::<Option<Vec<f64>>>() {
        Some(seconds) => {
            let slowest = seconds.iter().copied().fold(0.0, f64::max);
            format!("{:.1} s, at most {slowest:.1} s", median(&seconds))
        }
        None => format!("not within {} s", LIMIT.as_secs()),
    }
}

/// An office, and a shop with two tills and a tablet.
struct Shop {
    tills: Vec<Till>,
    _office: Node,
    join: String,
    tablet: Tablet,
    site: Site,
}

struct Till {
    _keeper: Process,
    node: Node,
    name: &'static str,
    place: Place,
}

impl Shop {
    async fn open() -> Result<Self> {
        let site = Site::new()?;
        let mut network = Network::new();
        let at_office = network.place();
        let office = site.start_in("office", &at_office, &["--label", "cell=hq"]).await?;
        let join = at_office.join_address();

        let mut tills = Vec::new();
        for name in ["till-1", "till-2"] {
            let place = network.place();
            let node = start_till(&site, name, &place, &join).await?;
            let mut keeper = place.command(&places::wattle()?);
            keeper.args(["node", "keep-address", "--data"]).arg(site.path(name));
            keeper.env("RUNTIME_DIRECTORY", site.path(""));
            let keeper = Process::start(keeper, &site.path(&format!("{name}-keeper.log")));
            tills.push(Till { _keeper: keeper, node, name, place });
        }
        office.sees(tills.len()).await?;

        run(site.command(&office, &["mesh", "https"]).current_dir(site.path("")))?;
        let root = site.path("root.crt");
        fs::write(&root, run(&mut site.command(&office, &["mesh", "https", "root"]))?)?;
        site.apply(&office, APP, &["counter"])?;
        let tablet = Tablet::new(network.place(), &root)?;
        Ok(Self { tills, _office: office, join, tablet, site })
    }
}

impl Gateways for Shop {
    fn tablet(&self) -> &Tablet {
        &self.tablet
    }

    fn machine(&self, number: usize) -> Result<(&Place, u32)> {
        let till = self.tills.get(number).context("no such till")?;
        Ok((&till.place, till.node.process_id()))
    }

    async fn restart(&mut self, number: usize) -> Result<()> {
        let till = self.tills.get_mut(number).context("no such till")?;
        till.node.kill()?;
        till.node = start_till(&self.site, till.name, &till.place, &self.join).await?;
        Ok(())
    }

    async fn check_ready(&self) -> Result<()> {
        let till = self.tills.first().context("no till")?;
        let report = run(&mut self.site.command(&till.node, &["site", "gateways", "--json"]))?;
        let report: Value = serde_json::from_str(&report)?;
        let nodes = report.get("nodes").and_then(Value::as_array).context("no list of nodes")?;
        let endpoints = nodes.iter().filter_map(|node| node.pointer("/gateway/endpoints/0"));
        let ready = endpoints.filter(|it| it.get("not_ready").is_none_or(Value::is_null)).count();
        ensure!(ready == self.tills.len(), "{ready} tills are ready: {report}");
        Ok(())
    }
}

async fn start_till(site: &Site, name: &str, place: &Place, join: &str) -> Result<Node> {
    let flags = ["--label", "cell=north", "--http", "0.0.0.0:8080", "--join", join];
    site.start_in(name, place, &flags).await
}
