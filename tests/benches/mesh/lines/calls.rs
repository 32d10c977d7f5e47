//! The time of a call over TCP, compared with QUIC.

use anyhow::{Context as _, Result, ensure};
use wattle_tests::network::Network;

use super::host::{CALLS, Host};
use crate::commands::Options;
use crate::node::{Site, wait};
use crate::report::{Report, Target};
use crate::timed::{Timed, compared, in_turns};

/// Bytes in a payload.
const PAYLOAD: usize = 100;

/// Two nodes that are connected by one transport.
struct Pair {
    caller: Host,
    callee: Host,
    transport: &'static str,
    _site: Site,
}

pub(super) async fn measure(options: &Options, report: &mut Report) -> Result<()> {
    let (tcp, quic) = (Pair::start("tcp").await?, Pair::start("quic").await?);
    let (rounds, calls) = options.pick((20, 1500), (3, 200));
    let sides = in_turns(
        rounds,
        async || tcp.calls(calls).await,
        async || quic.calls(calls).await.map(Some),
    )
    .await?;
    let what = "a call over TCP, 100 bytes, p50 (over QUIC)";
    report.compare(compared(what, &sides, Target::AtMost(1.5), ""));
    Ok(())
}

impl Pair {
    async fn start(transport: &'static str) -> Result<Self> {
        let (site, mut network) = (Site::new()?, Network::new());
        let callee = Host::first(&site, &mut network, &[]).await?;
        let place = network.place();
        if transport == "tcp" {
            place.line().block_udp();
        }
        let caller = callee.add(&site, "site", place, &[]).await?;
        callee.node.sees(1).await?;
        site.apply(&callee.node, CALLS, &["relay", "echo"])?;
        caller.node.call_when_ready("calls/relay", "relay", "[7]").await?;
        let pair = Self { caller, callee, transport, _site: site };
        wait("the transport", async || pair.check_transport().await).await?;
        Ok(pair)
    }

    /// One round of calls, as the calling component timed them.
    async fn calls(&self, count: u32) -> Result<Timed> {
        let arguments = format!("{count}, [{}]", ["7"; PAYLOAD].join(", "));
        let list = self.caller.node.call("calls/relay", "timed", &arguments).await?;
        self.check_transport().await?;
        let each = list.trim_matches(['[', ']']).split(',').map(|nanos| nanos.trim().parse());
        let each: Vec<u64> = each.collect::<Result<_, _>>().context("no list of times")?;
        Ok(Timed { all: std::time::Duration::from_nanos(each.iter().sum()), each })
    }

    async fn check_transport(&self) -> Result<()> {
        let found = self.caller.field(&self.callee, "transport").await?;
        ensure!(found == self.transport, "the nodes use {found} instead of {}", self.transport);
        Ok(())
    }
}
