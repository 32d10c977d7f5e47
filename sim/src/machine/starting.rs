//! New versions of real components, which are tried out before they serve. As in the scheduler of a real node.

use std::sync::Arc;
use std::time::Duration;

use http::Request;
use http::header::HOST;
use wattle_contracts::call::{CallError, ErrorKind, Source};
use wattle_contracts::id::{ComponentId, Digest};
use wattle_mesh_core::rollout::{ProbeRequest, StartupProbe};
use wattle_mesh_core::time::Time;

use super::guests::Ends;
use super::{Cx, Machine, Wake};
use crate::wasm::http::{pack_request, unpack_response};
use crate::wasm::{Input, Job, Output};

/// What failed for the first time is tried again after so long.
const FIRST_RETRY_DELAY: Duration = Duration::from_millis(500);
/// What failed again waits longer.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// Under which contract components answer requests.
const HTTP_HANDLER: &str = "wasi:http/incoming-handler";

/// A component that is being started.
#[derive(Debug)]
pub(super) struct Start {
    pub(super) version: Digest,
    /// When it is fetched and compiled.
    pub(super) ready: Time,
    /// What it is put to since then, under this number.
    pub(super) probe: Option<(u64, StartupProbe)>,
}

/// A version of a component that could not be started.
#[derive(Debug)]
pub(super) struct FailedStart {
    version: Digest,
    why: String,
    /// When it is tried again.
    again: Time,
}

impl FailedStart {
    /// Whether this version is left alone for a while.
    pub(super) fn waits(&self, version: Digest, now: Time) -> bool {
        self.version == version && now < self.again
    }
}

impl Machine {
    /// Puts a new version to what it has to do before it serves.
    pub(super) fn begin_probe(&mut self, id: &ComponentId, probe: StartupProbe, cx: &mut Cx<'_>) {
        let Some(spec) = self.spec_of(id, None).cloned() else { return };
        let Ok(contract) = HTTP_HANDLER.parse() else { return };
        let (function, input) = match &probe {
            StartupProbe::Instantiate => ("instantiate", Ok(Input::Instantiate)),
            StartupProbe::Request(asked) => ("handle", packed(asked).map(Input::Http)),
        };
        let Some(number) = self.share.probed(id, probe) else { return };
        if let Some(guests) = self.guests.as_mut() {
            guests.renew(id, spec.digest);
        }
        let input = match input {
            Ok(input) => input,
            Err(error) => return self.probe_ended(number, Err(error), cx),
        };
        let job = Job {
            source: Source::Gateway,
            contract: &contract,
            function,
            input: &input,
            time: StartupProbe::TIMEOUT,
        };
        self.begin_version(Ends::Probe(number), id, spec, &job, cx);
    }

    /// A new version has done what it was put to, or has failed.
    pub(super) fn probe_ended(
        &mut self,
        number: u64,
        result: Result<Output, CallError>,
        cx: &mut Cx<'_>,
    ) {
        // Perhaps it is to run here no more, or in another version.
        let Some((id, version, probe)) = self.share.end_probe(number) else { return };
        let judged = match probe {
            StartupProbe::Instantiate => StartupProbe::judge_instance(result.map(drop)),
            StartupProbe::Request(asked) => {
                let response = result.and_then(|bytes| unpack_response(&bytes));
                asked.judge(response.map(|response| response.status()))
            }
        };
        self.changed = true;
        if self.desired.digest(&id) != Some(version) {
            return;
        }
        let Err(why) = judged else { return self.serve_started(id, version, cx) };
        let is_repeated = |failed: &FailedStart| failed.version == version;
        let delay = match self.share.failed.get(&id).is_some_and(is_repeated) {
            true => RETRY_DELAY,
            false => FIRST_RETRY_DELAY,
        };
        let again = cx.now.plus(delay);
        cx.wake(again, Wake::Share);
        self.share.failed.insert(id, FailedStart { version, why: why.to_string(), again });
    }

    /// Why a version of a component does not run here, unless it is being tried again.
    pub(super) fn start_failure(&self, id: &ComponentId, version: Digest) -> Option<&str> {
        if self.share.starting.contains_key(id) {
            return None;
        }
        let failed = self.share.failed.get(id).filter(|failed| failed.version == version)?;
        Some(&failed.why)
    }
}

/// The request as it travels.
fn packed(asked: &ProbeRequest) -> Result<Arc<[u8]>, CallError> {
    let request = Request::get(asked.uri()).header(HOST, asked.host.as_str()).body(Vec::new());
    let failed = |error: http::Error| CallError::new(ErrorKind::Internal, error.to_string());
    pack_request(&request.map_err(failed)?)
}
