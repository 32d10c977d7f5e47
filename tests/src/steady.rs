//! Sends continuous requests while the nodes that serve them are disturbed.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::TestNode;
use crate::http::{HttpAnswer, HttpConnection};
use crate::wait::PATIENCE;

/// One client at each gateway.
pub struct Steady {
    gateways: Arc<[Gateway]>,
    over: Arc<AtomicBool>,
    clients: Vec<tokio::task::JoinHandle<()>>,
    seen: Arc<Mutex<Answers>>,
}

/// The results of the clients' requests.
#[derive(Debug, Default)]
pub struct Answers {
    /// The numbers in the successful responses.
    pub numbers: Vec<u64>,
    /// Descriptions of the failures.
    pub failed: Vec<String>,
}

struct Gateway {
    address: SocketAddr,
    /// Whether failures at this gateway count.
    open: AtomicBool,
}

impl Steady {
    /// Requests `/` from each of these nodes, twenty times a second.
    pub async fn start(nodes: &[&TestNode]) -> Self {
        let mut gateways = Vec::new();
        for node in nodes {
            gateways.push(Gateway { address: node.http().await, open: AtomicBool::new(true) });
        }
        let (gateways, over): (Arc<[Gateway]>, _) = (gateways.into(), Arc::<AtomicBool>::default());
        let seen = Arc::<Mutex<Answers>>::default();
        let client = |at| {
            let (gateways, over, seen) = (gateways.clone(), over.clone(), seen.clone());
            tokio::spawn(async move {
                while !over.load(Ordering::Relaxed) {
                    ask(&gateways[at], &seen).await;
                    tokio::time::sleep(Duration::from_millis(50)).await;
                }
            })
        };
        let clients = (0..gateways.len()).map(client).collect();
        Self { gateways, over, clients, seen }
    }

    /// Marks a gateway as up or down. While it is down, it gets no requests, and those in flight don't count.
    pub fn is_open(&self, at: usize, open: bool) {
        self.gateways[at].open.store(open, Ordering::Relaxed);
    }

    /// Ends the requests.
    pub async fn stop(self) -> Answers {
        self.over.store(true, Ordering::Relaxed);
        for client in self.clients {
            client.await.unwrap();
        }
        std::mem::take(&mut self.seen.lock().unwrap())
    }
}

async fn ask(gateway: &Gateway, seen: &Mutex<Answers>) {
    if !gateway.open.load(Ordering::Relaxed) {
        return;
    }
    let address = gateway.address;
    // A failure to connect panics.
    let ask = async move { HttpConnection::open(address).await.get("any.example", "/").await };
    let answer = tokio::time::timeout(PATIENCE, tokio::spawn(ask)).await;
    let mut seen = seen.lock().unwrap();
    match answer {
        Ok(Ok(HttpAnswer { status: 200, text, .. })) => {
            seen.numbers.push(text.trim().parse().unwrap());
        }
        _ if gateway.open.load(Ordering::Relaxed) => seen.failed.push(format!("{answer:?}")),
        _ => {}
    }
}
