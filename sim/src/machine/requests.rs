//! HTTP requests from external clients to a node's gateway, and from components to external hosts. Mirrors the
//! daemon (`gateway`, `outside`) and its client.

use std::sync::Arc;
use std::time::Duration;

use wattle_contracts::call::{CallHeader, ErrorKind};
use wattle_contracts::id::{Digest, LabelCondition as _, LabelSelector};
use wattle_contracts::record::hosts_allow;

use super::calls::Calling;
use super::{Cx, Machine, Wake};
use crate::simulated_mesh::event::SimEvent;
use crate::simulated_mesh::fabric::draw;
use crate::wasm::http::{destination, pack_response, unpack_request, unpack_response};
use crate::wasm::{CallResults, Input};

/// A request from an external client.
#[derive(Debug, Clone)]
pub(crate) struct Asking {
    /// Its number among the calls of this run.
    pub(crate) call: u64,
    pub(crate) host: String,
    pub(crate) path: String,
    /// The encoded request.
    pub(crate) packed: Arc<[u8]>,
    pub(crate) time: Duration,
}

/// A stub of a host outside the mesh.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OutsideHost {
    /// The status of each of its responses.
    pub status: u16,
    /// The body.
    pub body: String,
    /// Its response time, including the round trip.
    pub takes: Duration,
    /// The probability that it is unreachable, in millionths.
    pub fails_ppm: u32,
}

impl Machine {
    /// Handles a request at this node's gateway.
    pub(crate) fn request_from_outside(&mut self, asking: Asking, cx: &mut Cx<'_>) {
        let Asking { call, host, path, packed, time } = asking;
        let Ok(contract) = "wasi:http/incoming-handler".parse() else { return };
        let any_node =
            |on: &LabelSelector| self.node.everybody().any(|id| on.matches(self.node.labels(id)));
        let calling = Calling {
            call,
            from: None,
            to: self.desired.route(&host, &path, any_node).cloned(),
            contract,
            function: "handle".into(),
            bytes: packed.len(),
            time,
            input: Input::Http(packed),
            asked_by: None,
        };
        self.call(calling, cx);
    }

    /// Reports the gateway's response when real components run: the component's response, or the one for an error.
    pub(super) fn responded(
        &self,
        calling: &Calling,
        outcome: &Result<CallResults, ErrorKind>,
        cx: &mut Cx<'_>,
    ) {
        let is_asked_outside = calling.from.is_none() && matches!(calling.input, Input::Http(_));
        if !is_asked_outside || self.settings.code.is_none() {
            return;
        }
        let response = outcome.as_ref().map_err(|kind| *kind).map(|bytes| unpack_response(bytes));
        let (status, body) = match response {
            Ok(Ok(response)) => (response.status().as_u16(), Digest::of(response.body())),
            Ok(Err(error)) => (error.kind.http_status(), Digest::of(b"")),
            Err(kind) => (kind.http_status(), Digest::of(b"")),
        };
        cx.happens(SimEvent::Responded { call: calling.call, status, body });
    }

    /// Sends a component's request to an external host, if the provider allows it.
    pub(super) fn ask_outside(
        &mut self,
        serve: u64,
        hosts: &[String],
        header: &CallHeader,
        request: &[u8],
        cx: &mut Cx<'_>,
    ) {
        let Ok(request) = unpack_request(request) else {
            return self.executed_with(serve, Err(ErrorKind::Internal), cx);
        };
        let (host, port, usual) = destination(request.uri());
        if hosts_allow(hosts, host, port, usual).is_err() {
            return self.executed_with(serve, Err(ErrorKind::NotAllowed), cx);
        }
        // A simulation only ever reaches stub hosts.
        let Some(there) = self.settings.outside.get(&host.to_ascii_lowercase()) else {
            return self.executed_with(serve, Err(ErrorKind::Unreachable), cx);
        };
        let response = http::Response::builder().status(there.status);
        let response = response.body(there.body.clone().into_bytes());
        let response = response.map_err(|_| ErrorKind::Internal);
        let response = response.and_then(|whole| pack_response(&whole).map_err(|e| e.kind));
        let fails = draw(there.fails_ppm, cx.rng);
        let (takes, result) = if there.takes > header.time_left {
            (header.time_left, Err(ErrorKind::Deadline))
        } else if fails {
            (there.takes, Err(ErrorKind::Unreachable))
        } else {
            (there.takes, response)
        };
        self.set_result(serve, result);
        cx.wake(cx.now.plus(takes), Wake::Serve(serve));
    }
}
