//! An etcd cluster of three with its default settings, and a client of its gRPC API that talks to the leader.

use std::collections::HashSet;
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use prost::encoding::{WireType, encode_key, encode_varint};
use tempfile::TempDir;
use wattle_tests::ports;
use wattle_tests::requirement::is_there;
use wattle_tests::servers::Server;

use super::pipeline::{self, PATIENCE, Protocol, VALUE};
use crate::node::wait;
use crate::places;
use crate::timed::Timed;

pub(super) const MISSING: &str = "not there: install etcd-server, or set WATTLE_ETCD";

/// Timeout of a write during an election. etcd drops a request that it has forwarded to a dead leader.
const ATTEMPT: Duration = Duration::from_millis(50);

/// The types of HTTP/2 frames, and their flags (RFC 9113).
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const WINDOW_UPDATE: u8 = 8;
const END_STREAM: u8 = 1;
const ACK: u8 = 1;
const END_HEADERS: u8 = 4;

pub(super) struct Etcd {
    servers: Vec<Server>,
    /// The addresses of each member, for clients and for its peers.
    members: [(SocketAddr, SocketAddr); 3],
    folder: TempDir,
}

/// The program.
pub(crate) fn server() -> String {
    std::env::var("WATTLE_ETCD").unwrap_or_else(|_| "etcd".into())
}

impl Etcd {
    /// Returns `None` if etcd is not installed.
    pub(super) async fn start() -> Result<Option<Self>> {
        if !is_there(&server()) {
            return Ok(None);
        }
        let members = [(); 3].map(|()| (ports::tcp(), ports::tcp()));
        let mut etcd = Self { servers: Vec::new(), members, folder: places::on_disk("etcd")? };
        for member in members {
            let server = etcd.start_member(member).await;
            etcd.servers.push(server);
        }
        wait("etcd", async || etcd.repeat("write", 1, 1).map(drop)).await?;
        Ok(Some(etcd))
    }

    /// Writes, or reads with the default, linearizable consistency.
    pub(super) fn repeat(&self, operation: &str, tasks: u32, times: u32) -> Result<Timed> {
        let (_, (leader, _)) = self.leader()?;
        pipeline::repeat(leader, Grpc::new(operation == "write"), (tasks, times), PATIENCE)
    }

    /// Kills the leader, and returns the time until a write at another member succeeds. Then starts it again.
    pub(super) async fn kill_leader(&mut self) -> Result<Duration> {
        self.repeat("write", 1, 10)?;
        let (at, leader) = self.leader()?;
        let (other, _) =
            self.members.into_iter().find(|it| *it != leader).context("no follower")?;
        let server = self.servers.get_mut(at).context("no such member")?;
        server.stop();
        let begun = Instant::now();
        while let Err(error) = pipeline::repeat(other, Grpc::new(true), (1, 1), ATTEMPT) {
            ensure!(begun.elapsed() < PATIENCE, "etcd elects no leader: {error:#}");
        }
        let time = begun.elapsed();
        server.restart().await;
        let write =
            async || pipeline::repeat(leader.0, Grpc::new(true), (1, 1), PATIENCE).map(drop);
        wait("the return of etcd's member", write).await?;
        Ok(time)
    }

    async fn start_member(&self, (client, peer): (SocketAddr, SocketAddr)) -> Server {
        let cluster = self.members.map(|(_, peer)| format!("{}=http://{peer}", peer.port()));
        let (name, mut command) = (peer.port().to_string(), Command::new(server()));
        command.args(["--name", &name, "--initial-cluster", &cluster.join(",")]);
        for (flag, address) in [
            ("--listen-client-urls", client),
            ("--advertise-client-urls", client),
            ("--listen-peer-urls", peer),
            ("--initial-advertise-peer-urls", peer),
        ] {
            command.args([flag, &format!("http://{address}")]);
        }
        let data = self.folder.path().join(&name);
        command.args(["--log-level", "error", "--data-dir"]).arg(&data);
        Server::start(&format!("etcd-{name}"), command, self.folder.path(), &[peer.port()]).await
    }

    fn leader(&self) -> Result<(usize, (SocketAddr, SocketAddr))> {
        let leads = |client| -> Result<bool> {
            let (mut stream, mut metrics) = (TcpStream::connect(client)?, String::new());
            stream.set_read_timeout(Some(PATIENCE))?;
            stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n")?;
            stream.read_to_string(&mut metrics)?;
            Ok(metrics.contains("\netcd_server_is_leader 1"))
        };
        let mut members = self.members.into_iter().enumerate();
        members
            .find(|(_, (client, _))| leads(*client).unwrap_or(false))
            .context("etcd has no leader")
    }
}

/// Unary calls of `etcdserverpb.KV/Put` or `Range` over HTTP/2.
struct Grpc {
    writes: bool,
    /// The streams that have had their message, and wait for their trailers.
    answered: HashSet<u32>,
}

impl Grpc {
    fn new(writes: bool) -> Self {
        Self { writes, answered: HashSet::new() }
    }
}

impl Protocol for Grpc {
    fn request(&mut self, number: usize, key: &str, out: &mut Vec<u8>) {
        // HPACK: POST and http from the static table. The first request adds the other four to the dynamic table.
        let mut headers = vec![0x83, 0x86];
        if number == 0 {
            out.extend(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n");
            frame(SETTINGS, 0, 0, &[], out);
            frame(WINDOW_UPDATE, 0, 0, &(1_u32 << 30).to_be_bytes(), out);
            let path = if self.writes { "/etcdserverpb.KV/Put" } else { "/etcdserverpb.KV/Range" };
            for (name, value) in [
                (":path", path),
                (":authority", "etcd"),
                ("content-type", "application/grpc"),
                ("te", "trailers"),
            ] {
                headers.push(0x40);
                for text in [name, value] {
                    headers.push(text.len() as u8);
                    headers.extend(text.as_bytes());
                }
            }
        } else {
            headers.extend_from_slice(&[0xc1, 0xc0, 0xbf, 0xbe]);
        }
        let mut message = Vec::with_capacity(128);
        let fields = [(1, key.as_bytes()), (2, VALUE.as_slice())];
        for (tag, bytes) in fields.into_iter().take(1 + usize::from(self.writes)) {
            encode_key(tag, WireType::LengthDelimited, &mut message);
            encode_varint(bytes.len() as u64, &mut message);
            message.extend_from_slice(bytes);
        }
        let stream = 2 * number as u32 + 1;
        frame(HEADERS, END_HEADERS, stream, &headers, out);
        let prefixed = [[0].as_slice(), &(message.len() as u32).to_be_bytes(), &message].concat();
        frame(DATA, END_STREAM, stream, &prefixed, out);
    }

    fn parse(&mut self, bytes: &[u8], out: &mut Vec<u8>) -> Result<Option<(usize, Option<usize>)>> {
        let [l0, l1, l2, kind, flags, s0, s1, s2, s3, ref rest @ ..] = *bytes else {
            return Ok(None);
        };
        let length = u32::from_be_bytes([0, l0, l1, l2]) as usize;
        let Some(payload) = rest.get(..length) else { return Ok(None) };
        let (stream, mut done) = (u32::from_be_bytes([s0, s1, s2, s3]), None);
        match (kind, flags & END_STREAM) {
            (SETTINGS, 0) => frame(SETTINGS, ACK, 0, &[], out),
            (PING, 0) => frame(PING, ACK, 0, payload, out),
            (DATA, _) => {
                ensure!(self.writes || length > VALUE.len(), "etcd has nothing under the key");
                self.answered.insert(stream);
            }
            (HEADERS, END_STREAM) => {
                // A call that fails has no message.
                ensure!(self.answered.remove(&stream), "etcd refused a request");
                done = Some(stream as usize / 2);
            }
            _ => {}
        }
        Ok(Some((bytes.len() - rest.len() + length, done)))
    }
}

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8], out: &mut Vec<u8>) {
    let [_, l0, l1, l2] = (payload.len() as u32).to_be_bytes();
    out.extend_from_slice(&[l0, l1, l2, kind, flags]);
    out.extend_from_slice(&stream.to_be_bytes());
    out.extend_from_slice(payload);
}
