//! The demo's app, and its clients: the counter example twice, each with a replicated store.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use http::Request;
use http_body_util::{BodyExt as _, Empty};
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use wattle_contracts::artifact;
use wattle_contracts::id::NodeId;
use wattle_contracts::key::SigningKey;
use wattle_node_api::{AppsReply, Client, DeclaredStore};

/// The counter, as `cargo xtask guests` builds it from `examples/counter`.
const COUNTER: &[u8] = include_bytes!("counter.wasm");

const MANIFEST: &str = r#"app = "shop"

[component.receipts]
wasm = "counter.wasm"
replicas = "all"
uses = ["numbers"]

[provider.numbers]
contract = "wasi:keyvalue"
replicas = 3

[component.sales]
wasm = "counter.wasm"
replicas = "all"
uses = ["totals"]

[provider.totals]
contract = "wasi:keyvalue"
replicas = "all"
during_partition = "each-side"

[[http]]
component = "receipts"

[[http]]
component = "sales"
host = "sales.localhost"
"#;

/// Writes the signed app into `folder`, and returns the path of its manifest.
pub(super) fn write(folder: &Path, publisher: &SigningKey) -> Result<PathBuf> {
    std::fs::write(folder.join("counter.wasm"), artifact::sign(COUNTER, publisher)?)?;
    let manifest = folder.join("app.toml");
    std::fs::write(&manifest, MANIFEST)?;
    Ok(manifest)
}

/// The leader of the receipt numbers, once the node sees both components and both stores on `nodes` nodes.
pub(super) async fn leader_when_whole(client: &Client, nodes: usize) -> Result<Option<NodeId>> {
    let apps: AppsReply = client.get("/v1/apps").await?;
    let components = apps.apps.iter().flat_map(|app| &app.components);
    let running = components.filter(|component| component.running.len() == nodes).count();
    let stores: Vec<DeclaredStore> = client.get("/v1/stores").await?;
    let sets = || stores.iter().filter_map(|store| store.replication.as_ref());
    let whole = sets().filter(|set| {
        set.complete && set.members.iter().filter(|member| member.reachable).count() == nodes
    });
    Ok(sets().find_map(|set| set.leader).filter(|_| running == 2 && whole.count() == 2))
}

/// Draws the next receipt number at a till.
pub(super) async fn receipt(till: SocketAddr) -> Result<u64> {
    count(till, "localhost", "/").await
}

/// Records a sale at a till, and returns the till's total.
pub(super) async fn sell(till: SocketAddr) -> Result<u64> {
    count(till, "sales.localhost", "/").await
}

/// The total of sales that a till knows.
pub(super) async fn total(till: SocketAddr) -> Result<u64> {
    count(till, "sales.localhost", "/peek").await
}

/// One request on a connection of its own.
async fn count(till: SocketAddr, host: &str, path: &str) -> Result<u64> {
    let stream = TokioIo::new(TcpStream::connect(till).await?);
    let (mut sender, connection) = hyper::client::conn::http1::handshake(stream).await?;
    tokio::spawn(connection);
    let request = Request::get(path).header(http::header::HOST, host);
    let response = sender.send_request(request.body(Empty::<bytes::Bytes>::new())?).await?;
    let status = response.status();
    let body = response.into_body().collect().await?.to_bytes();
    let text = String::from_utf8_lossy(&body);
    ensure!(status.is_success(), "a request failed with {status}: {}", text.trim());
    text.trim().parse().with_context(|| format!("not a number: {text}"))
}
