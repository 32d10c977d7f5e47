//! The memory of idle WebSockets, and an echo compared with a plain `tokio-tungstenite` server.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Instant;

use anyhow::{Context as _, Result, ensure};
use futures::{SinkExt as _, StreamExt as _};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::net::{TcpListener, TcpStream};
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::protocol::WebSocketConfig;
use tokio_tungstenite::{WebSocketStream, accept_async_with_config, client_async_with_config};

use crate::commands::Options;
use crate::helper::{self, Helper};
use crate::idle::status;
use crate::node::{Node, Site};
use crate::report::{Comparison, Report, Target};
use crate::statistics::{Latencies, micros, nanos_since};
use crate::threads::Threads;

/// The role of the plain server's process.
pub(crate) const SERVER: &str = "websocket-server";

const IDLE_CONNECTIONS: usize = 10_000;

const APP: &str = r#"app = "bench"

[component.fresh]
wasm = "switchboard.wasm"

[component.reused]
wasm = "switchboard.wasm"
limits = { reuse = 1000 }

[[http]]
component = "fresh"

[[http]]
component = "reused"
path = "/reused"
"#;

type Client = WebSocketStream<TcpStream>;

pub(crate) async fn measure(options: &Options, report: &mut Report) -> Result<()> {
    eprintln!("WebSockets");
    let site = Site::new()?;
    let node = site.start("a", true).await?;
    site.apply(&node, APP, &["switchboard"])?;
    let gateway = node.http().await?;
    let plain = Helper::start(SERVER, Threads::PerCore, None)?;
    let servers = [(gateway, "/"), (gateway, "/reused"), (plain.said.parse()?, "/")];
    let (rounds, count) = options.pick((8, 10_000), (2, 500));
    let mut times = [(); 3].map(|()| Latencies::default());
    for round in 0..=rounds {
        for ((server, path), times) in servers.into_iter().zip(&mut times) {
            // A task is polled by the thread that sees its socket become ready.
            let nanos = tokio::spawn(time_echoes(server, path, count)).await??;
            if round > 0 {
                times.round(nanos);
            }
        }
    }
    let [fresh, reused, theirs] = times.map(|times| times.p50());
    for (what, ours) in [
        ("WebSocket echo, 100 bytes, p50 (`tokio-tungstenite`)", fresh),
        ("WebSocket echo, `reuse = 1000`, p50 (`tokio-tungstenite`)", reused),
    ] {
        let (found, target) = (Some(ours / theirs), Target::AtMost(2.0));
        report.compare(Comparison {
            what,
            ours: micros(ours),
            theirs: micros(theirs),
            found,
            target,
        });
    }
    measure_idle(&node, gateway, report).await
}

async fn measure_idle(node: &Node, gateway: SocketAddr, report: &mut Report) -> Result<()> {
    let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum })?;
    let before = status(node, "VmRSS")? as f64;
    let mut clients = Vec::new();
    for _ in 0..IDLE_CONNECTIONS {
        clients.push(connect(gateway, "/").await.context("is `ulimit -Hn` below 20,000?")?);
    }
    for client in &mut clients {
        echo(client).await?;
    }
    let after = status(node, "VmRSS")? as f64;
    let (total, each) = (after / 1024.0, (after - before) / IDLE_CONNECTIONS as f64);
    report.check(
        "node with 10,000 idle WebSockets, resident memory",
        format!("{total:.1} MiB, {each:.1} KiB each"),
        total,
        Target::Below(200.0, "MiB"),
    );
    Ok(())
}

async fn time_echoes(server: SocketAddr, path: &str, count: usize) -> Result<Vec<u64>> {
    let mut client = connect(server, path).await?;
    let mut nanos = Vec::with_capacity(count);
    for _ in 0..count {
        let begun = Instant::now();
        echo(&mut client).await?;
        nanos.push(nanos_since(begun));
    }
    Ok(nanos)
}

/// The gateway's buffer size. The default buffer has 128 KiB, which are zeroed for each read.
fn config() -> Option<WebSocketConfig> {
    Some(WebSocketConfig::default().read_buffer_size(4096))
}

async fn connect(server: SocketAddr, path: &str) -> Result<Client> {
    let socket = TcpStream::connect(server).await?;
    socket.set_nodelay(true)?;
    Ok(client_async_with_config(format!("ws://{server}{path}"), socket, config()).await?.0)
}

async fn echo(client: &mut Client) -> Result<()> {
    let message = Message::binary(&[7_u8; 100][..]);
    client.send(message.clone()).await?;
    loop {
        let reply = client.next().await.context("the server has disconnected")??;
        // Skip the guest's greeting.
        if !reply.is_text() && !reply.is_ping() {
            ensure!(reply == message, "the echo is {reply:?}");
            return Ok(());
        }
    }
}

/// Echoes messages on a free port.
pub(crate) async fn serve() -> Result<()> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
    helper::ready(&listener.local_addr()?.to_string())?;
    loop {
        let (socket, _) = listener.accept().await?;
        socket.set_nodelay(true)?;
        tokio::spawn(async move {
            let mut client = accept_async_with_config(socket, config()).await?;
            while let Some(message) = client.next().await {
                client.send(message?).await?;
            }
            anyhow::Ok(())
        });
    }
}
