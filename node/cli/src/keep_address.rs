//! `wattle node keep-address`.
//!
//! This process has the privileges to change addresses, and the node, which runs components, has none. So it takes only
//! addresses from the node, checks them against the machine's routes, and writes keepalived's configuration itself.

mod keepalived;
mod routes;

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result};
use clap::Args;
use tokio::time::{Instant, sleep, timeout};
use wattle_mesh_core::gateways::{Fitness, FitnessTracker, interface_for};
use wattle_mesh_core::time::Time;
use wattle_node_api::{FloatingAddresses, KeeperReport};
use wattle_node_daemon::process::StopSignals;
use wattle_node_local::data_dir::DataDir;

use self::keepalived::Keepalived;
use super::NodeArgs;

/// Interval between two questions to a node that has addresses, and the timeout of each.
const INTERVAL: Duration = Duration::from_millis(250);
const TIMEOUT: Duration = Duration::from_millis(1250);

/// The interval for a node that has none.
const IDLE_INTERVAL: Duration = Duration::from_secs(2);

/// Maximum number of addresses on one machine.
const MAX_ADDRESSES: usize = 16;

/// Keep the site's floating address on a working gateway, with keepalived.
///
/// The packages run this as the service wattle-address. It needs root, or the capabilities CAP_NET_ADMIN and CAP_NET_RAW.
#[derive(Args)]
pub(super) struct KeepAddress {
    /// The node's data folder. If it is omitted and you run no node, the system service is used.
    #[arg(long, value_name = "FOLDER", default_value_os_t = DataDir::default_root())]
    data: PathBuf,
}

impl KeepAddress {
    pub(super) async fn run(self) -> Result<()> {
        let mut keepalived = Keepalived::new()?;
        let mut signals = StopSignals::new()?;
        let outcome = tokio::select! {
            outcome = self.follow(&mut keepalived) => outcome,
            _ = signals.next() => Ok(()),
        };
        keepalived.stop().await;
        outcome
    }

    async fn follow(&self, keepalived: &mut Keepalived) -> Result<()> {
        let started = Instant::now();
        let now = || Time::since_start(started.elapsed());
        let (mut tracker, mut wanted) = (FitnessTracker::default(), FloatingAddresses::default());
        let (mut report, mut is_failing) = (KeeperReport::default(), false);
        loop {
            // The socket is chosen anew, since the service's one appears only when its node starts.
            let client = wattle_node_api::Client::through(NodeArgs::local(&self.data).way()?, None);
            match timeout(TIMEOUT, client.post("/v1/floating-addresses", &report)).await {
                Ok(Ok(addresses)) => {
                    tracker.heard(now());
                    (wanted, is_failing) = (addresses, false);
                }
                Ok(Err(error)) => {
                    if error.is_nobody() {
                        tracker.refused();
                    }
                    if !std::mem::replace(&mut is_failing, true) {
                        eprintln!("{error}");
                    }
                }
                Err(_) => {}
            }

            let claims = wanted
                .addresses
                .iter()
                .map(|(at, is_ready)| (*at, tracker.fitness(now(), *is_ready)));
            let claims: BTreeMap<_, _> =
                claims.filter(|(_, fitness)| *fitness != Fitness::Gone).collect();
            let problems = keep(keepalived, &claims).await?;
            for problem in problems.iter().filter(|problem| !report.problems.contains(problem)) {
                eprintln!("{problem}");
            }
            report = KeeperReport { problems };
            sleep(if claims.is_empty() { IDLE_INTERVAL } else { INTERVAL }).await;
        }
    }
}

/// Lets keepalived compete for those of the addresses in `claims` that suit this machine. Returns the problems.
async fn keep(
    keepalived: &mut Keepalived,
    claims: &BTreeMap<Ipv4Addr, Fitness>,
) -> Result<Vec<String>> {
    let mut problems = Vec::new();
    if claims.len() > MAX_ADDRESSES {
        problems
            .push(format!("a machine keeps at most {MAX_ADDRESSES} addresses: let apps share one"));
    }

    let routes = if claims.is_empty() {
        Vec::new()
    } else {
        routes::read().context("can't read this machine's routes")?
    };
    let mut instances = BTreeMap::new();
    for (address, fitness) in claims.iter().take(MAX_ADDRESSES) {
        match interface_for(*address, &routes) {
            Ok(interface) => _ = instances.insert(*address, (interface.to_owned(), *fitness)),
            Err(why) => problems.push(why.to_string()),
        }
    }
    problems.extend(keepalived.keep(&instances).await.err().map(|why| why.to_string()));
    Ok(problems)
}
