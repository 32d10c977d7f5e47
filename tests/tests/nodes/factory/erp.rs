//! A mock of the ERP system.

use std::net::{SocketAddr, TcpListener};
use std::sync::{Arc, Mutex};

use axum::http::StatusCode;
use axum::routing::post;
use axum::{Json, Router};
use serde::Deserialize;
use wattle_tests::network::Place;

/// An HTTP server that keeps the summaries that it receives.
pub(super) struct Erp {
    pub(super) address: SocketAddr,
    summaries: Arc<Mutex<Vec<Summary>>>,
}

#[derive(Debug, Clone, Deserialize)]
pub(super) struct Summary {
    pub(super) plant: String,
    pub(super) sensor: String,
    pub(super) shift: String,
    pub(super) readings: u16,
    pub(super) mean: f64,
}

impl Erp {
    pub(super) fn start(place: &Place) -> Self {
        let listener = place.enter(|| TcpListener::bind((place.address(), 0)).unwrap());
        listener.set_nonblocking(true).unwrap();
        let erp = Self { address: listener.local_addr().unwrap(), summaries: Arc::default() };

        let summaries = Arc::clone(&erp.summaries);
        let receive = move |Json(posted): Json<Vec<Summary>>| async move {
            summaries.lock().unwrap().extend(posted);
            StatusCode::CREATED
        };
        let routes = Router::new().route("/summaries", post(receive));
        let listener = tokio::net::TcpListener::from_std(listener).unwrap();
        tokio::spawn(axum::serve(listener, routes).into_future());
        erp
    }

    /// All summaries, in the order of arrival.
    pub(super) fn summaries(&self) -> Vec<Summary> {
        self.summaries.lock().unwrap().clone()
    }
}
