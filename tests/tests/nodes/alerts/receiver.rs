//! A webhook that keeps what it accepts.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex};

use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::routing::post;
use axum::{Json, Router};
use serde_json::Value;
use tokio::net::TcpListener;

/// The part of its URL that is a credential.
pub(super) const TOKEN: &str = "k3v9q2x7w1";

#[derive(Clone)]
pub(super) struct Receiver {
    address: SocketAddr,
    inbox: Arc<Mutex<Inbox>>,
}

#[derive(Default)]
struct Inbox {
    bodies: Vec<Value>,
    login: Option<String>,
    is_down: bool,
}

impl Receiver {
    pub(super) async fn start() -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let receiver = Self { address: listener.local_addr().unwrap(), inbox: Arc::default() };
        let router = Router::new()
            .route(&format!("/hooks/{TOKEN}"), post(accept))
            .route("/slow", post(std::future::pending::<()>))
            .with_state(receiver.clone());
        tokio::spawn(async { axum::serve(listener, router).await });
        receiver
    }

    pub(super) fn url(&self) -> String {
        format!("http://{}/hooks/{TOKEN}", self.address)
    }

    /// The URL of a webhook that never responds.
    pub(super) fn slow_url(&self) -> String {
        format!("http://{}/slow", self.address)
    }

    pub(super) fn set_down(&self, is_down: bool) {
        self.inbox.lock().unwrap().is_down = is_down;
    }

    pub(super) fn bodies(&self) -> Vec<Value> {
        self.inbox.lock().unwrap().bodies.clone()
    }

    /// The `Authorization` header of the last request.
    pub(super) fn login(&self) -> Option<String> {
        self.inbox.lock().unwrap().login.clone()
    }
}

async fn accept(
    State(receiver): State<Receiver>,
    headers: HeaderMap,
    Json(body): Json<Value>,
) -> StatusCode {
    let mut inbox = receiver.inbox.lock().unwrap();
    if inbox.is_down {
        return StatusCode::SERVICE_UNAVAILABLE;
    }
    inbox.login = headers.get("authorization").map(|login| login.to_str().unwrap().into());
    inbox.bodies.push(body);
    StatusCode::OK
}
