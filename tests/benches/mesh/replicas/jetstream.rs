//! A JetStream key-value bucket with three replicas that sync each write, and a client that talks to its leader.

use std::io::Write as _;

use anyhow::{Context as _, Result, ensure};
use async_nats::jetstream::{self, stream};
use wattle_tests::ports;

use super::pipeline::{self, PATIENCE, Protocol, VALUE};
use crate::jetstream::knows_sync;
use crate::nats::{self, Broker};
use crate::node::wait;
use crate::places;
use crate::timed::Timed;

pub(super) const MISSING: &str = "not there: set WATTLE_NATS_SERVER to nats-server 2.10 or later";

const STREAM: &str = "KV_bench";

pub(super) struct JetStreamKv {
    context: jetstream::Context,
    /// The index of each is its name.
    brokers: Vec<Broker>,
}

impl JetStreamKv {
    /// Returns `None` without a server that can sync each write.
    pub(super) async fn start() -> Result<Option<Self>> {
        let Some(server) = nats::server() else { return Ok(None) };
        if !knows_sync(&server)? {
            return Ok(None);
        }
        let (addresses, mut brokers) = ([(); 3].map(|()| ports::tcp()), Vec::new());
        let routes = addresses.map(|address| format!("\"nats://{address}\"")).join(", ");
        for (name, address) in addresses.into_iter().enumerate() {
            let config = format!(
                "server_name: \"{name}\"\njetstream {{ store_dir: \"FOLDER\", sync_interval: always }}\n\
                 cluster {{ name: bench, listen: \"{address}\", routes: [{routes}] }}\n"
            );
            brokers.push(Broker::start_in(&server, places::on_disk("nats")?, &config).await);
        }
        let first = brokers.first().context("no broker")?;
        let context = jetstream::new(async_nats::connect(&first.address).await?);
        // The stream that a client library creates for a bucket with one value for each key.
        let bucket = stream::Config {
            name: STREAM.into(),
            subjects: vec!["$KV.bench.>".into()],
            storage: stream::StorageType::File,
            num_replicas: 3,
            max_messages_per_subject: 1,
            discard: stream::DiscardPolicy::New,
            allow_rollup: true,
            allow_direct: true,
            deny_delete: true,
            ..Default::default()
        };
        wait("JetStream", async || Ok(context.create_stream(bucket.clone()).await.map(drop)?))
            .await?;
        Ok(Some(Self { context, brokers }))
    }

    pub(super) async fn write(&self, tasks: u32, times: u32) -> Result<Timed> {
        let stream = self.context.get_stream(STREAM).await?;
        let leader = stream.cached_info().cluster.as_ref().and_then(|it| it.leader.as_ref());
        let leader = leader.and_then(|name| self.brokers.get(name.parse::<usize>().ok()?));
        let address =
            leader.context("the bucket has no leader")?.address.trim_start_matches("nats://");
        pipeline::repeat(address.parse()?, Put, (tasks, times), PATIENCE)
    }
}

/// A put in the NATS protocol: a message whose reply is the stream's acknowledgement.
struct Put;

impl Protocol for Put {
    fn request(&mut self, number: usize, key: &str, out: &mut Vec<u8>) {
        if number == 0 {
            out.extend(b"CONNECT {\"verbose\":false}\r\nSUB ack.* 1\r\n");
        }
        // Writing to a vector can't fail.
        let _ = write!(out, "PUB $KV.bench.{key} ack.{number} {}\r\n", VALUE.len());
        out.extend_from_slice(&VALUE);
        out.extend_from_slice(b"\r\n");
    }

    fn parse(&mut self, bytes: &[u8], out: &mut Vec<u8>) -> Result<Option<(usize, Option<usize>)>> {
        let mut lines =
            bytes.split_inclusive(|byte| *byte == b'\n').filter(|it| it.ends_with(b"\n"));
        let Some(line) = lines.next() else { return Ok(None) };
        let Some(rest) = str::from_utf8(line)?.strip_prefix("MSG ack.") else {
            ensure!(!line.starts_with(b"-ERR"), "{}", String::from_utf8_lossy(line));
            if line.starts_with(b"PING") {
                out.extend(b"PONG\r\n");
            }
            return Ok(Some((line.len(), None)));
        };
        let Some(body) = lines.next() else { return Ok(None) };
        ensure!(body.starts_with(b"{\"stream\""), "{}", String::from_utf8_lossy(body));
        let (number, _) = rest.split_once(' ').context("a message has no length")?;
        Ok(Some((line.len() + body.len(), Some(number.parse()?))))
    }
}
