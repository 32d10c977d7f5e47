//! HTTP requests from outside the mesh.

use std::sync::Arc;
use std::time::Duration;

use http::{Method, Request};
use wattle_contracts::call::CallError;

use super::SimulatedMesh;
use crate::machine::Asking;
use crate::wasm::http::pack_request;

/// A planned external request.
#[derive(Debug, Clone)]
pub struct RequestPlan {
    method: Method,
    host: String,
    path: String,
    packed: Arc<[u8]>,
    time: Duration,
}

impl RequestPlan {
    /// Creates a plan from a request and its timeout. The request's URI includes the host.
    pub fn new(request: &Request<Vec<u8>>, time: Duration) -> Result<Self, CallError> {
        let (uri, packed) = (request.uri(), pack_request(request)?);
        let host = uri.host().unwrap_or("").to_owned();
        Ok(Self {
            method: request.method().clone(),
            host,
            path: uri.path().to_owned(),
            packed,
            time,
        })
    }

    /// The HTTP method.
    pub fn method(&self) -> &Method {
        &self.method
    }

    /// The host that it is for.
    pub fn host(&self) -> &str {
        &self.host
    }

    /// The path, without the query.
    pub fn path(&self) -> &str {
        &self.path
    }

    /// The longest time until the response begins.
    pub fn timeout(&self) -> Duration {
        self.time
    }
}

impl SimulatedMesh {
    /// The number that events use for the next call or request from outside.
    pub(crate) fn next_call_number(&self) -> u64 {
        self.next_call + 1
    }

    /// Makes a request at the gateway of a node. False if it is down or stops.
    pub fn request(&mut self, number: usize, what: &RequestPlan) -> bool {
        self.next_call += 1;
        let asking = Asking {
            call: self.next_call,
            host: what.host.clone(),
            path: what.path.clone(),
            packed: Arc::clone(&what.packed),
            time: what.time,
        };
        self.accepts_requests(number)
            && self.with(number, |machine, cx| machine.request_from_outside(asking, cx))
    }
}
