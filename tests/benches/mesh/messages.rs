//! Messages between components on two nodes, compared with NATS and JetStream.
//!
//! Two subscribers pass messages back and forth: each handler publishes the next. So publishing never outpaces
//! handling, and no message is lost on either side.

use std::cell::Cell;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;

use crate::commands::Options;
use crate::guest_client::{self, DATABASE, GUEST, GuestClient};
use crate::jetstream::{JetStream, NOT_SYNCED};
use crate::jetstream_rally::Rally;
use crate::nats::{self, Broker, Nats};
use crate::node::{Node, Site, wait};
use crate::places;
use crate::report::{Report, Target};
use crate::threads::Threads;
use crate::timed::{Timed, compared, in_turns};

const STORE: &str = r#"
[provider.store]
contract = "wasi:keyvalue"
on = { role = "a" }
"#;

const SUBSCRIPTIONS: &str = r#"
[[subscribe]]
component = "here"
subjects = ["bench.back.*"]
group = "here"

[[subscribe]]
component = "there"
subjects = ["bench.there.*"]
group = "there"
"#;

/// Number of messages in flight in the concurrent measurements.
const LANES: u32 = 64;

/// Bytes in a message, as the guest publishes them.
const PAYLOAD: usize = 100;

/// Each row's label, durability, number of lanes, messages per lane and round, and target.
const ROWS: [(&str, bool, u32, u32, Target); 4] = [
    ("live message, one at a time, until it is handled (NATS)", false, 1, 4_000, AT_MOST),
    ("live messages per second, 64 at once (NATS)", false, LANES, 1_000, AT_LEAST),
    ("durable message, one at a time, until it is handled (JetStream)", true, 1, 400, AT_MOST),
    ("durable messages per second, 64 at once (JetStream)", true, LANES, 100, AT_LEAST),
];
const AT_MOST: Target = Target::AtMost(1.0);
const AT_LEAST: Target = Target::AtLeast(1.0);

pub(crate) async fn measure(options: &Options, report: &mut Report) -> Result<()> {
    eprintln!("messages from node to node");
    let site = Site::at(places::on_disk("messages")?)?;
    let (here, there) = (site.start("a", false).await?, site.start("b", false).await?);
    here.sees(1).await?;
    there.sees(1).await?;
    let clients = [("here", "a"), ("there", "b")];
    let clients = clients.map(|(name, role)| GuestClient { name, role, store: "store" });
    let app = guest_client::app(&clients, &format!("{STORE}{DATABASE}"));
    site.apply(&here, &format!("{app}{SUBSCRIPTIONS}"), &[GUEST])?;
    let ours = Subscribers { node: &here, run: Cell::new(0) };
    // These wait until both subscribers are there.
    ours.pass(1, 2, true).await?;

    let server = nats::server();
    let broker = Broker::start("").await?;
    let live = match &broker {
        Some(broker) => Some(Nats::start(broker, Threads::PerCore).await?),
        None => None,
    };
    let stream = match &server {
        Some(server) => Some(JetStream::start(server).await?),
        None => None,
    };
    let durable = match stream.as_ref().filter(|stream| stream.synced) {
        Some(stream) => Some(Rally::start(stream, LANES).await?),
        None => None,
    };
    let not_synced = if stream.is_some() { NOT_SYNCED } else { nats::MISSING };
    let (rounds, body) = (options.pick(8, 2), Bytes::from(vec![b'x'; PAYLOAD]));
    for (what, is_durable, lanes, messages, target) in ROWS {
        let messages = options.pick(messages, messages / 10);
        let theirs = async || match (is_durable, &live, &durable) {
            (false, Some(nats), _) => {
                // A request and its response are two messages.
                let all = nats.in_flight(lanes, messages / 2, &body).await?;
                Ok(Some(Timed::together(lanes * messages, all)))
            }
            (true, _, Some(rally)) => rally.pass(lanes, messages / 2, &body).await.map(Some),
            _ => Ok(None),
        };
        let both = in_turns(rounds, async || ours.pass(lanes, messages, is_durable).await, theirs);
        let missing = if is_durable { not_synced } else { nats::MISSING };
        report.compare(compared(what, &both.await?, target, missing));
    }
    Ok(())
}

/// The two components.
struct Subscribers<'a> {
    node: &'a Node,
    /// Number of runs so far.
    run: Cell<u32>,
}

impl Subscribers<'_> {
    /// Passes `messages` sequential messages on each of `lanes` concurrent lanes. The handler of a lane's last
    /// message timestamps it with this machine's clock.
    async fn pass(&self, lanes: u32, messages: u32, durable: bool) -> Result<Timed> {
        let run = self.run.replace(self.run.get() + 1);
        let begun = SystemTime::now();
        let begin = (0..lanes).map(|lane| async move {
            let arguments = format!("{run}, {lane}, {messages}, {durable}");
            let said = self.node.call("bench/here", "begin", &arguments).await?;
            ensure!(said == "ok", "`begin` gave back {said}");
            Ok::<_, anyhow::Error>(())
        });
        futures::future::try_join_all(begin).await?;
        let mut ended = Duration::ZERO;
        for lane in 0..lanes {
            wait("the last message", async || {
                let said = self.node.call("bench/here", "ended", &format!("{run}, {lane}")).await?;
                let nanos = said.strip_prefix("ok(").and_then(|rest| rest.strip_suffix(')'));
                let nanos = nanos.with_context(|| format!("`ended` gave back {said}"))?.parse()?;
                ended = ended.max(Duration::from_nanos(nanos));
                Ok(())
            })
            .await?;
        }
        Ok(Timed::together(lanes * messages, (UNIX_EPOCH + ended).duration_since(begun)?))
    }
}
