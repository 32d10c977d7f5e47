//! Probes a component before it serves: each start instantiates it, and an update may send it a request.

use std::time::Duration;

use bytes::Bytes;
use http::header::HOST;
use http::{HeaderValue, Request, Response};
use http_body_util::BodyExt as _;
use tokio::time::{Instant, sleep, timeout};
use wattle_contracts::call::{ErrorKind, Source};
use wattle_mesh_core::rollout::{ProbeError, StartupProbe};
use wattle_runtime::{Actor, CallContext, HttpBody};

/// Timeout of the first bytes of a response that has failed the probe.
const BODY_TIMEOUT: Duration = Duration::from_secs(1);

/// Interval between two attempts to get an instance while none is free.
const FREE_INSTANCE_INTERVAL: Duration = Duration::from_millis(200);

/// Instantiates `actor` once, within `time` and the time limit of its calls. A lack of free instances proves nothing
/// either way, so it waits for one.
pub(super) async fn instantiate(actor: &Actor, time: Duration) -> Result<(), ProbeError> {
    loop {
        let context = CallContext::new(Source::Gateway, Instant::now() + time);
        match actor.instantiate(context).await {
            Err(error) if error.kind == ErrorKind::Overloaded => {}
            made => return StartupProbe::judge_instance(made),
        }
        sleep(FREE_INSTANCE_INTERVAL).await;
    }
}

/// Runs the startup probe against `actor`. The request looks like one from the gateway, and the component can use all
/// its links.
pub(super) async fn probe(probe: &StartupProbe, actor: &Actor) -> Result<(), ProbeError> {
    let context = CallContext::new(Source::Gateway, Instant::now() + StartupProbe::TIMEOUT);
    let asked = match probe {
        StartupProbe::Instantiate => return instantiate(actor, StartupProbe::TIMEOUT).await,
        StartupProbe::Request(asked) => asked,
    };
    let host = HeaderValue::from_str(&asked.host).map_err(|error| asked.failed(error))?;
    let request = Request::get(asked.uri())
        .header(HOST, host)
        .body(HttpBody::empty())
        .map_err(|error| asked.failed(format_args!("can't be sent: {error}")))?;
    let answered = actor.http(context, request).await;
    let judged = asked.judge(answered.as_ref().map(Response::status).map_err(Clone::clone));
    match (judged, answered) {
        (Err(error), Ok(response)) => {
            Err(error.with_body(&first_bytes(response.into_body()).await.unwrap_or_default()))
        }
        (judged, _) => judged,
    }
}

/// The start of `body`, if it comes soon.
async fn first_bytes(mut body: HttpBody) -> Option<Bytes> {
    timeout(BODY_TIMEOUT, body.frame()).await.ok()??.ok()?.into_data().ok()
}
