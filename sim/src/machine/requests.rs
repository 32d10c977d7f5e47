//! HTTP requests from external clients to a node's gateway, and from components to external hosts. Mirrors the
//! daemon (`gateway`, `outside`) and its client.

use std::sync::Arc;
use std::time::Duration;

use wattle_contracts::call::{CallError, CallHeader, ErrorKind, Source};
use wattle_contracts::id::{Digest, LabelCondition as _, LabelSelector};
use wattle_contracts::record::hosts_allow;

use super::calls::Calling;
use super::{Cx, Machine, Wake};
use crate::outside::{Outage, Reply, unscripted_host, unscripted_request};
use crate::simulated_mesh::event::SimEvent;
use crate::simulated_mesh::fabric::draw;
use crate::simulated_mesh::observation::Observation;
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

    /// Reports the end of a call or request from outside. A request gets a status when real components run: the
    /// component's, or the one for an error.
    pub(super) fn responded(
        &self,
        calling: &Calling,
        outcome: &Result<CallResults, ErrorKind>,
        cx: &mut Cx<'_>,
    ) {
        let call = calling.call;
        let mut failure = outcome.as_ref().err().map(ToString::to_string);
        match (&calling.input, outcome) {
            (Input::Http(_), _) if calling.from.is_none() && self.settings.code.is_some() => {
                let response = outcome.as_ref().map(|bytes| unpack_response(bytes));
                let (status, body) = match response {
                    Ok(Ok(response)) => (response.status().as_u16(), Digest::of(response.body())),
                    Ok(Err(error)) => (error.kind.http_status(), Digest::of(b"")),
                    Err(kind) => (kind.http_status(), Digest::of(b"")),
                };
                cx.happens(SimEvent::Responded { call, status, body });
                // A stub has no response of its own.
                if status >= 400 && !outcome.as_ref().is_ok_and(|bytes| bytes.is_empty()) {
                    failure = Some(format!("status {status}"));
                }
            }
            (Input::Text(_) | Input::Nothing, Ok(results)) => {
                let text = String::from_utf8_lossy(results);
                if text == "err" || text.starts_with("err(") {
                    failure =
                        Some(format!("it returns {}", CallError::truncate(text.into_owned())));
                }
            }
            _ => {}
        }
        if calling.asked_by.is_none() {
            cx.observes(Observation::Call { call, failure });
        }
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
        let (takes, result) = self.scripted_response(&header.route.source, &request, cx);
        let (takes, result) = if takes > header.time_left {
            (header.time_left, Err(ErrorKind::Deadline))
        } else {
            (takes, result)
        };
        self.set_result(serve, result);
        cx.wake(cx.now.plus(takes), Wake::Serve(serve));
    }

    /// The response of the host's script to a request of `source`, and its time.
    fn scripted_response(
        &self,
        source: &Source,
        request: &http::Request<Vec<u8>>,
        cx: &mut Cx<'_>,
    ) -> (Duration, Result<CallResults, ErrorKind>) {
        let (host, port, _) = destination(request.uri());
        let host = host.trim_matches(['[', ']']).to_ascii_lowercase();
        let unscripted = |what: String, cx: &mut Cx<'_>| {
            if let Source::Component(component) = source {
                cx.lacks(component, what);
            }
            (Duration::ZERO, Err(ErrorKind::Unreachable))
        };
        let Some(script) = self.settings.outside.get(&host) else {
            return unscripted(unscripted_host(&host), cx);
        };

        let target = request.uri().path_and_query().map_or("/", |target| target.as_str());
        let mut text = format!("{} {target}", request.method()).into_bytes();
        if !request.body().is_empty() {
            text.push(b'\n');
            text.extend(request.body());
        }
        let fails = draw(script.fails_ppm, cx.rng).then_some(Outage::Refusal);
        let (takes, result) =
            match (script.outage(cx.caller).or(fails), script.reply(cx.caller, port, &text)) {
                (Some(Outage::Refusal), _) => (script.takes, Err(ErrorKind::Unreachable)),
                (Some(Outage::Silence), _) | (None, Some(Reply { is_silent: true, .. })) => {
                    (Duration::MAX, Err(ErrorKind::Deadline))
                }
                (None, Some(reply)) => {
                    let response = http::Response::builder().status(reply.status);
                    let response =
                        response.body(reply.body.fill(&text)).map_err(|_| ErrorKind::Internal);
                    (
                        reply.takes,
                        response.and_then(|whole| pack_response(&whole).map_err(|e| e.kind)),
                    )
                }
                (None, None) => unscripted(unscripted_request(&host, port, &text), cx),
            };

        let kind = format!("{} {}", request.method(), request.uri().path());
        cx.observes(Observation::exchange(&host, kind, request.body(), result.is_ok()));
        (takes, result)
    }
}
