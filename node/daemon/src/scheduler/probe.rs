//! Probes a new version of a component before it replaces the serving one.

use http::header::HOST;
use http::{HeaderValue, Request};
use tokio::time::Instant;
use wattle_contracts::call::Source;
use wattle_mesh_core::rollout::{ProbeError, StartupProbe};
use wattle_runtime::{Actor, CallContext, HttpBody};

/// Runs the startup probe against `actor`. The request looks like one from the gateway, and the component can use all
/// its links.
pub(super) async fn probe(probe: &StartupProbe, actor: &Actor) -> Result<(), ProbeError> {
    let context = CallContext::new(Source::Gateway, Instant::now() + StartupProbe::TIMEOUT);
    let asked = match probe {
        StartupProbe::Instantiate => {
            return StartupProbe::judge_instance(actor.instantiate(context).await);
        }
        StartupProbe::Request(asked) => asked,
    };
    let host = HeaderValue::from_str(&asked.host).map_err(|error| asked.failed(error))?;
    let request = Request::get(asked.uri())
        .header(HOST, host)
        .body(HttpBody::empty())
        .map_err(|error| asked.failed(format_args!("can't be sent: {error}")))?;
    let answered = actor.http(context, request).await;
    asked.judge(answered.map(|response| response.status()))
}
