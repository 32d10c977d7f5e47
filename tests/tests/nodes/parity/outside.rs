//! The scenario's `[outside]` hosts, served on loopback addresses in the namespace of each node.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use wattle_sim::OutsideHost;
use wattle_tests::network::Place;

/// The servers, which end with the runtime.
pub(super) struct OutsideServers {
    in_progress: Arc<AtomicUsize>,
}

impl OutsideServers {
    pub(super) fn start(hosts: &BTreeMap<String, OutsideHost>, places: &[Place]) -> Self {
        let in_progress = Arc::<AtomicUsize>::default();
        for place in places {
            for (name, host) in hosts {
                let address: Ipv4Addr = name.parse().expect("a host is a loopback address");
                let socket = place.tcp_socket();
                socket.bind((address, 80).into()).unwrap();
                let listener = socket.listen(16).unwrap();
                let (host, in_progress) = (host.clone(), Arc::clone(&in_progress));
                tokio::spawn(async move {
                    while let Ok((stream, _)) = listener.accept().await {
                        tokio::spawn(respond(stream, host.clone(), Arc::clone(&in_progress)));
                    }
                });
            }
        }
        Self { in_progress }
    }

    /// Number of requests that have arrived and have no response yet.
    pub(super) fn in_progress(&self) -> usize {
        self.in_progress.load(Ordering::Relaxed)
    }
}

async fn respond(mut stream: TcpStream, host: OutsideHost, in_progress: Arc<AtomicUsize>) {
    let mut lines = BufReader::new(&mut stream).lines();
    // The head and the courier's chunked body each end with an empty line.
    for _ in 0..2 {
        while lines.next_line().await.is_ok_and(|line| line.is_some_and(|line| !line.is_empty())) {}
    }
    in_progress.fetch_add(1, Ordering::Relaxed);
    let reply = &host.replies[0];
    tokio::time::sleep(reply.takes).await;
    in_progress.fetch_sub(1, Ordering::Relaxed);
    let status = reply.status;
    let body = String::from_utf8(reply.body.fill(&[])).unwrap();
    let headers = format!("connection: close\r\ncontent-length: {}", body.len());
    // A client that has gone shows in the response of its component.
    _ = stream.write_all(format!("HTTP/1.1 {status} \r\n{headers}\r\n\r\n{body}").as_bytes()).await;
}
