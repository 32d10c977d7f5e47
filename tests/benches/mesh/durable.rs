//! Durable messages, which are on disk before they are acknowledged, compared with a JetStream file stream.

use anyhow::Result;
use bytes::Bytes;

use crate::commands::Options;
use crate::jetstream::{JetStream, NOT_SYNCED};
use crate::nats;
use crate::node::Site;
use crate::places;
use crate::report::{Comparison, Report, Target};
use crate::statistics::grouped;
use crate::timed::{Rounds, Timed, in_turns};

/// Bytes in a message.
const PAYLOAD: usize = 100;
/// Number of publishers in the concurrent measurements.
const AT_ONCE: u32 = 64;

const APP: &str = r#"app = "bench"

[component.announcer]
wasm = "announcer.wasm"
on = { role = "a" }

[component.ledger]
wasm = "ledger.wasm"
on = { role = "b" }

[provider.book]
contract = "wasi:keyvalue"

[provider.news]
contract = "wattle:messaging"
subjects = ["bench.>"]

[[link]]
from = "announcer"
contract = "wattle:messaging"
to = "news"

[[link]]
from = "ledger"
contract = "wasi:keyvalue"
to = "book"

[[subscribe]]
component = "ledger"
subjects = ["bench.>"]
"#;

pub(crate) async fn measure(options: &Options, report: &mut Report) -> Result<()> {
    eprintln!("durable messages, one node");
    let site = Site::at(places::on_disk("wattle")?)?;
    let node = site.start("a", false).await?;
    let subscriber = site.start("b", false).await?;
    node.sees(1).await?;
    site.apply(&node, APP, &["announcer", "ledger"])?;
    node.call_when_ready("bench/announcer", "keep", "\"bench.first\", \"x\"").await?;
    // From now on messages wait on the disk.
    drop(subscriber);
    let server = nats::server();
    let other = match &server {
        Some(server) => Some(JetStream::start(server).await?),
        None => None,
    };
    let body = Bytes::from(vec![b'x'; PAYLOAD]);
    // As many as fit in an outbox.
    let (rounds, count) = options.pick((8, 100), (2, 10));
    let publish = async |tasks: u32| {
        let ours = async || {
            let arguments = |task: u32| format!("\"bench.lane-{task}\", {PAYLOAD}, {count}");
            Timed::calls(&node, "bench/announcer", "keep-many", tasks, arguments).await
        };
        let theirs = async || match &other {
            Some(other) => other.publish(tasks, count, &body).await.map(Some),
            None => Ok(None),
        };
        in_turns(rounds, ours, theirs).await
    };
    tell(report, other.as_ref(), &publish(AT_ONCE).await?, &publish(1).await?);
    Ok(())
}

fn tell(
    report: &mut Report,
    other: Option<&JetStream>,
    [ours, theirs]: &[Rounds; 2],
    [our_one, their_one]: &[Rounds; 2],
) {
    let (our_rate, their_rate) = (ours.rate(), theirs.rate());
    report.compare(Comparison {
        what: "durable publish, 100 bytes, 64 at once, messages per second (JetStream file stream)",
        ours: grouped(our_rate),
        theirs: match other {
            Some(other) if other.synced => grouped(their_rate),
            Some(_) => NOT_SYNCED.into(),
            None => nats::MISSING.into(),
        },
        found: other.filter(|other| other.synced).map(|_| our_rate / their_rate),
        target: Target::AtLeast(1.0),
    });
    report.print("durable publish, 64 at once, Wattle", ours.times().text());
    report.print("durable publish, one at a time, Wattle", our_one.times().text());
    if let Some(other) = other {
        let how = if other.synced { "synced" } else { "NOT synced" };
        let many = theirs.times().text();
        report.print(format!("durable publish, 64 at once, JetStream, {how}"), many);
        let one = their_one.times().text();
        report.print(format!("durable publish, one at a time, JetStream, {how}"), one);
        if !other.synced {
            let rate = format!("{} messages/s", grouped(their_rate));
            report.print("durable publish, 64 at once, JetStream, NOT synced", rate);
        }
    }
}
