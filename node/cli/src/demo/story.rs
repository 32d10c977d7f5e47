//! The steps of the demo, narrated as they happen. Every statement is verified before it is printed.

use std::collections::BTreeSet;
use std::io::Write as _;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use http::{Request, Response};
use http_body_util::{BodyExt as _, Empty};
use hyper_util::rt::TokioIo;
use tempfile::TempDir;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};
use wattle_contracts::artifact;
use wattle_contracts::id::{MeshId, PublisherKey};
use wattle_contracts::key::SigningKey;
use wattle_node_api::{AppsReply, MemberStatus};
use wattle_node_local::data_dir::write_private;

use super::nodes::{DemoNode, Site};
use super::wire::Cut;
use crate::apply::{self, Changes};

/// The counter, as `cargo xtask guests` builds it from `examples/counter`.
const COUNTER: &[u8] = include_bytes!("counter.wasm");

const MANIFEST: &str = r#"app = "counter"

[component.counter]
wasm = "counter.wasm"
on = { role = "compute" }

[provider.counts]
contract = "wasi:keyvalue"
on = { role = "store" }

[[link]]
from = "counter"
contract = "wasi:keyvalue"
to = "counts"

[[http]]
component = "counter"
"#;

/// Timeout of one step.
const STEP_TIMEOUT: Duration = Duration::from_secs(60);

/// Timeout of a whole chapter, which also catches a node that never responds.
const CHAPTER_TIMEOUT: Duration = Duration::from_secs(180);

pub(super) struct Story {
    begun: Instant,
    nodes: Vec<DemoNode>,
    /// The folder with the nodes' data and logs. It is dropped after them.
    folder: Option<TempDir>,
}

impl Story {
    pub(super) fn begin() -> Self {
        Self { begun: Instant::now(), nodes: Vec::new(), folder: None }
    }

    /// Runs all chapters, and returns the address at which the app is served.
    pub(super) async fn play(&mut self) -> Result<SocketAddr> {
        println!("A Wattle mesh on this machine: three processes, no broker, no leader.\n");
        let folder = tempfile::Builder::new().prefix("wattle-demo-").tempdir()?;
        let (site, manifest) = self.prepare(folder.path())?;
        self.folder = Some(folder);
        in_time(CHAPTER_TIMEOUT, "starting the nodes did not finish", self.start_nodes(&site))
            .await?;
        let http =
            in_time(CHAPTER_TIMEOUT, "applying the app did not finish", self.apply(&manifest))
                .await?;
        let counted = in_time(CHAPTER_TIMEOUT, "counting did not finish", self.count(http)).await?;
        in_time(
            CHAPTER_TIMEOUT,
            "the partition and its healing did not finish",
            self.cut_and_heal(&site.cut, http, counted),
        )
        .await?;
        Ok(http)
    }

    /// Stops all nodes. If `kept`, it first waits for Ctrl-C.
    pub(super) async fn end(&mut self, http: SocketAddr, kept: bool) -> Result<()> {
        if kept {
            self.keep(http).await?;
        }
        self.stop().await?;
        self.say("stopped all three nodes and removed their folders. Every step passed.");
        Ok(())
    }

    /// Keys for a mesh and a publisher, and the signed app.
    fn prepare(&self, folder: &std::path::Path) -> Result<(Site, PathBuf)> {
        let authority = SigningKey::generate()?;
        let publisher = SigningKey::generate()?;
        let mesh_key = folder.join("mesh.key");
        write_private(&mesh_key, authority.to_text().as_bytes())?;
        std::fs::write(folder.join("counter.wasm"), artifact::sign(COUNTER, &publisher)?)?;
        let manifest = folder.join("app.toml");
        std::fs::write(&manifest, MANIFEST)?;
        let trust = PublisherKey::from_bytes(publisher.public()).to_string();
        let mesh = MeshId::from_bytes(authority.public());
        self.say(&format!("created {mesh}"));
        self.say(&format!("signed the counter app as {trust}"));
        Ok((Site { folder: folder.into(), mesh_key, trust, cut: Cut::default() }, manifest))
    }

    async fn start_nodes(&mut self, site: &Site) -> Result<()> {
        let begun = Instant::now();
        for (role, http) in [("store", false), ("compute", false), ("edge", true)] {
            self.nodes.push(DemoNode::start(site, role, http).await?);
        }
        self.say("started three nodes: store, compute, edge; no addresses were given to them");
        for at in 0..self.nodes.len() {
            self.wait_for_mesh(at).await?;
        }
        self.say(&format!("each node sees the two others alive, after {}", seconds(begun)));
        Ok(())
    }

    async fn wait_for_mesh(&mut self, at: usize) -> Result<()> {
        let begun = Instant::now();
        loop {
            let node = self.node(at)?;
            if let Some(reply) = node.nodes().await? {
                // A node's labels arrive by gossip, so a connection alone is not enough.
                let known = |node: &wattle_node_api::NodeInfo| {
                    node.is_self
                        || (node.status == MemberStatus::Alive
                            && node.connected
                            && !node.labels.is_empty())
                };
                if reply.nodes.iter().filter(|node| known(node)).count() == 3 {
                    return Ok(());
                }
            }
            ensure!(
                begun.elapsed() < STEP_TIMEOUT,
                "the {} node does not see the others",
                node.role
            );
            sleep(Duration::from_millis(20)).await;
        }
    }

    async fn apply(&mut self, manifest: &std::path::Path) -> Result<SocketAddr> {
        let begun = Instant::now();
        let edge = self.node(2)?;
        apply::send(&edge.client(), manifest, Changes::default()).await?;
        let component = loop {
            let apps: AppsReply = edge.client().get("/v1/apps").await?;
            let running = apps.apps.first().and_then(|app| app.components.first());
            if let Some(node) = running.and_then(|component| component.running.first()) {
                break *node;
            }
            ensure!(begun.elapsed() < STEP_TIMEOUT, "the component was not started: {apps:?}");
            sleep(Duration::from_millis(20)).await;
        };
        let nodes = edge.nodes().await?.context("the edge node does not respond")?;
        let label = |id| {
            let node = nodes.nodes.iter().find(|node| node.id == id);
            node.and_then(|node| node.labels.get("role").cloned()).unwrap_or_default()
        };
        ensure!(label(component) == "compute", "the component runs on the wrong node");
        let apps: AppsReply = edge.client().get("/v1/apps").await?;
        let home = apps.apps.first().and_then(|app| app.providers.first()?.home);
        ensure!(home.is_some_and(|home| label(home) == "store"), "the store has the wrong home");
        let http = edge.http().await?;
        self.say(&format!(
            "applied the app on edge: its component went to compute (fetched, verified, compiled), \
             its store to store, after {}",
            seconds(begun)
        ));
        self.say(&format!("edge serves it at http://{http}/"));
        Ok(http)
    }

    /// Counts to twenty from four clients at once. Each number must come exactly once.
    async fn count(&mut self, http: SocketAddr) -> Result<u64> {
        let begun = Instant::now();
        let clients = (0..4).map(|_| async move {
            let mut numbers = Vec::new();
            for _ in 0..5 {
                numbers.push(number(&get(http).await?)?);
            }
            Ok::<_, anyhow::Error>(numbers)
        });
        let all = futures::future::try_join_all(clients).await?;
        let numbers: Vec<u64> = all.into_iter().flatten().collect();
        let distinct: BTreeSet<u64> = numbers.iter().copied().collect();
        ensure!(
            distinct.into_iter().eq(1..=20),
            "expected each number from 1 to 20 once, got {numbers:?}"
        );
        self.say(&format!(
            "20 requests from 4 clients went edge -> compute -> store and back, in {}: counted 1 \
             to 20, none twice, none lost",
            seconds(begun)
        ));
        Ok(20)
    }

    async fn cut_and_heal(&mut self, cut: &Cut, http: SocketAddr, counted: u64) -> Result<()> {
        let compute = self.node(1)?;
        cut.around(&compute.wire);
        self.say("PARTITION: every packet to and from compute is now dropped");
        let mut kinds = BTreeSet::new();
        for _ in 0..2 {
            let begun = Instant::now();
            let response = get(http).await?;
            let kind = response.kind.clone().unwrap_or_default();
            ensure!(
                response.status >= 500 && ["unreachable", "deadline"].contains(&&*kind),
                "expected a typed error during the partition, got {response:?}"
            );
            self.say(&format!(
                "a request got HTTP {} after {}: {}",
                response.status,
                seconds(begun),
                response.body.trim()
            ));
            kinds.insert(kind);
        }
        ensure!(kinds.contains("unreachable"), "the partition was never reported: {kinds:?}");
        cut.heal();
        self.say("HEAL: packets flow again");
        let begun = Instant::now();
        let next = loop {
            let response = get(http).await?;
            if response.status == 200 {
                break number(&response)?;
            }
            ensure!(begun.elapsed() < STEP_TIMEOUT, "the mesh did not heal: {response:?}");
            sleep(Duration::from_millis(100)).await;
        };
        ensure!(next == counted + 1, "expected {} after the partition, got {next}", counted + 1);
        self.say(&format!(
            "after {} the count continues with {next}: nothing was lost, nothing ran twice",
            seconds(begun)
        ));
        for at in 0..self.nodes.len() {
            self.wait_for_mesh(at).await?;
        }
        self.say("each node sees the two others alive again");
        Ok(())
    }

    async fn keep(&mut self, http: SocketAddr) -> Result<()> {
        let binary = std::env::current_exe()?;
        println!("\nThe mesh stays up until Ctrl-C. Talk to it:\n  curl http://{http}/");
        for node in &self.nodes {
            println!(
                "  {} nodes --data {}   # {}",
                binary.display(),
                node.data().display(),
                node.role
            );
        }
        tokio::signal::ctrl_c().await?;
        println!();
        Ok(())
    }

    async fn stop(&mut self) -> Result<()> {
        for node in &mut self.nodes {
            node.stop().await?;
        }
        self.nodes.clear();
        self.folder.take().map_or(Ok(()), TempDir::close)?;
        Ok(())
    }

    pub(super) fn failed(&mut self, error: &anyhow::Error) {
        println!("{:>7}  FAILED: {error:#}", seconds(self.begun));
        for node in &self.nodes {
            println!("\nthe end of the log of {}:\n{}", node.role, node.tail());
        }
    }

    fn node(&mut self, at: usize) -> Result<&mut DemoNode> {
        self.nodes.get_mut(at).context("the demo lost a node")
    }

    fn say(&self, sentence: &str) {
        println!("{:>7}  {sentence}", seconds(self.begun));
        let _ = std::io::stdout().flush();
    }
}

/// Waits for `part` for at most `limit`. `late` is the start of the timeout error.
async fn in_time<T>(
    limit: Duration,
    late: &str,
    part: impl Future<Output = Result<T>>,
) -> Result<T> {
    match timeout(limit, part).await {
        Ok(outcome) => outcome,
        Err(_) => bail!("{late} within {limit:?}"),
    }
}

fn seconds(since: Instant) -> String {
    format!("{:.2} s", since.elapsed().as_secs_f64())
}

#[derive(Debug)]
struct Answer {
    status: u16,
    /// The kind of error, as the gateway reports it.
    kind: Option<String>,
    body: String,
}

/// One request on a connection of its own.
async fn get(http: SocketAddr) -> Result<Answer> {
    let ask = async {
        let stream = TcpStream::connect(http).await?;
        let (mut sender, connection) =
            hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
        tokio::spawn(connection);
        let request = Request::builder()
            .method("POST")
            .uri("/")
            .header(http::header::HOST, http.to_string())
            .body(Empty::<bytes::Bytes>::new())?;
        let response: Response<_> = sender.send_request(request).await?;
        let header = response.headers().get("wattle-error");
        let kind = header.and_then(|kind| kind.to_str().ok()).map(String::from);
        let status = response.status().as_u16();
        let body = response.into_body().collect().await?.to_bytes();
        Ok(Answer { status, kind, body: String::from_utf8_lossy(&body).into_owned() })
    };
    in_time(STEP_TIMEOUT, "a request got no response", ask).await
}

fn number(answer: &Answer) -> Result<u64> {
    ensure!(answer.status == 200, "a request failed: {answer:?}");
    answer.body.trim().parse().with_context(|| format!("not a number: {answer:?}"))
}
