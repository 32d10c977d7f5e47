//! Sends the outgoing request that the `courier` header describes in space-separated words, and reports the result.
//! Options that are not listed keep their defaults.
//!
//! | word | |
//! | --- | --- |
//! | `method=NAME` | uses this method |
//! | `forward` | forwards the request's body and trailers; otherwise there is no body |
//! | `length=N` | announces a body of `N` bytes |
//! | `trailer=NAME` | announces this trailer |
//! | `te` | asks for trailers |
//! | `tls` | uses `https` |
//! | `connect=N`, `first=N`, `between=N` | timeouts in milliseconds |
//! | `leave=N` | abandons the request after `N` milliseconds, without the response |
//! | `head` | abandons the request after the response head |

use crate::bindings::exports::wasi::http::incoming_handler::IncomingRequest;
use crate::bindings::wasi::clocks::monotonic_clock;
use crate::bindings::wasi::http::outgoing_handler;
use crate::bindings::wasi::http::types::{
    ErrorCode, Fields, FutureIncomingResponse, IncomingBody, IncomingResponse, Method,
    OutgoingBody, OutgoingRequest, RequestOptions, Scheme, http_error_code,
};
use crate::bindings::wasi::io::poll::poll;
use crate::bindings::wasi::io::streams::{InputStream, StreamError};

/// Nanoseconds in a millisecond.
const MILLISECOND: u64 = 1_000_000;

/// The header that describes an errand.
pub(crate) const HEADER: &str = "courier";

/// Headers whose values differ between responses.
const VOLATILE_HEADERS: [&str; 2] = ["date", "last-modified"];

/// Maximum number of body bytes in a report.
const MAX_REPORTED: usize = 400;

struct Words<'a>(&'a str);

impl Words<'_> {
    fn has(&self, word: &str) -> bool {
        self.0.split(' ').any(|found| found == word)
    }

    fn value(&self, name: &str) -> Option<&str> {
        let mut values = self.0.split(' ').filter_map(|word| word.split_once('='));
        values.find(|(found, _)| *found == name).map(|(_, value)| value)
    }

    fn duration(&self, name: &str) -> Option<u64> {
        self.value(name)?.parse::<u64>().ok().map(|number| number * MILLISECOND)
    }
}

/// Sends the request, and returns the report.
pub(crate) fn run(request: &IncomingRequest, host: &str, path: &str, words: &str) -> String {
    let words = Words(words);
    let mut report = String::new();
    if let Err(code) = ask(request, host, path, &words, &mut report) {
        report.push_str(&format!("error: {code:?}\n"));
    }
    report
}

fn ask(
    request: &IncomingRequest,
    host: &str,
    path: &str,
    words: &Words<'_>,
    report: &mut String,
) -> Result<(), ErrorCode> {
    let broken = || ErrorCode::InternalError(Some("the courier is wrong".to_owned()));
    let headers = Fields::new();
    let say = |name: &str, value: Option<&str>| match value {
        Some(value) => headers.append(name, value.as_bytes()).map_err(|_| broken()),
        None => Ok(()),
    };
    say("content-length", words.value("length"))?;
    say("trailer", words.value("trailer"))?;
    say("te", words.has("te").then_some("trailers"))?;
    let sent = OutgoingRequest::new(headers);
    let scheme = if words.has("tls") { Scheme::Https } else { Scheme::Http };
    let method = words.value("method").map(|name| Method::Other(name.to_owned()));
    sent.set_method(&method.unwrap_or_else(|| request.method())).map_err(|()| broken())?;
    sent.set_scheme(Some(&scheme)).map_err(|()| broken())?;
    sent.set_authority(Some(host)).map_err(|()| broken())?;
    sent.set_path_with_query(Some(path)).map_err(|()| broken())?;
    let options = RequestOptions::new();
    options.set_connect_timeout(words.duration("connect")).map_err(|()| broken())?;
    options.set_first_byte_timeout(words.duration("first")).map_err(|()| broken())?;
    options.set_between_bytes_timeout(words.duration("between")).map_err(|()| broken())?;
    let body = words.has("forward").then(|| sent.body()).transpose().map_err(|()| broken())?;
    let coming = outgoing_handler::handle(sent, Some(options))?;
    if let Some(body) = body {
        forward(request, body, report)?;
    }
    let Some(response) = wait(&coming, words.duration("leave")) else {
        report.push_str("left\n");
        return Ok(());
    };
    let response = response?;
    report.push_str(&format!("status: {}\n", response.status()));
    for (name, value) in sorted(&response.headers()) {
        if !VOLATILE_HEADERS.contains(&name.as_str()) {
            report.push_str(&format!("header: {name}: {value}\n"));
        }
    }
    if words.has("head") {
        report.push_str("left\n");
        return Ok(());
    }
    read(&response, report)
}

/// Waits for the response, and returns `None` on timeout.
fn wait(
    coming: &FutureIncomingResponse,
    patience: Option<u64>,
) -> Option<Result<IncomingResponse, ErrorCode>> {
    let ready = coming.subscribe();
    match patience {
        Some(patience) => {
            let late = monotonic_clock::subscribe_duration(patience);
            poll(&[&ready, &late]);
        }
        None => ready.block(),
    }
    coming.get()?.ok()
}

/// Forwards the request body as it arrives.
fn forward(
    request: &IncomingRequest,
    body: OutgoingBody,
    report: &mut String,
) -> Result<(), ErrorCode> {
    let broken = || ErrorCode::InternalError(Some("the courier is wrong".to_owned()));
    let incoming = request.consume().map_err(|()| broken())?;
    let (from, to) =
        (incoming.stream().map_err(|()| broken())?, body.write().map_err(|()| broken())?);
    while let Ok(piece) = from.blocking_read(4096) {
        if to.blocking_write_and_flush(&piece).is_err() {
            report.push_str("nobody reads the body\n");
            break;
        }
    }
    drop((from, to));
    let trailers = trailers(incoming)?;
    OutgoingBody::finish(body, trailers)
}

fn trailers(body: IncomingBody) -> Result<Option<Fields>, ErrorCode> {
    let coming = IncomingBody::finish(body);
    coming.subscribe().block();
    match coming.get() {
        // Clone the trailers: they belong to a parent resource, which is dropped here.
        Some(Ok(trailers)) => trailers.map(|trailers| trailers.map(|trailers| trailers.clone())),
        _ => Ok(None),
    }
}

fn read(response: &IncomingResponse, report: &mut String) -> Result<(), ErrorCode> {
    let broken = || ErrorCode::InternalError(Some("the courier is wrong".to_owned()));
    let body = response.consume().map_err(|()| broken())?;
    let stream = body.stream().map_err(|()| broken())?;
    let (bytes, outcome) = read_all(&stream);
    drop(stream);
    report.push_str(&format!("body: {} bytes: ", bytes.len()));
    report.push_str(&String::from_utf8_lossy(bytes.get(..MAX_REPORTED).unwrap_or(&bytes)));
    report.push('\n');
    outcome?;
    for (name, value) in trailers(body)?.iter().flat_map(sorted) {
        report.push_str(&format!("trailer: {name}: {value}\n"));
    }
    Ok(())
}

fn read_all(stream: &InputStream) -> (Vec<u8>, Result<(), ErrorCode>) {
    let mut bytes = Vec::new();
    loop {
        match stream.blocking_read(64 * 1024) {
            Ok(piece) => bytes.extend_from_slice(&piece),
            Err(StreamError::Closed) => return (bytes, Ok(())),
            Err(StreamError::LastOperationFailed(error)) => {
                let code = http_error_code(&error).unwrap_or(ErrorCode::InternalError(None));
                return (bytes, Err(code));
            }
        }
    }
}

fn sorted(fields: &Fields) -> Vec<(String, String)> {
    let text = |(name, value): (String, Vec<u8>)| {
        (name.to_lowercase(), String::from_utf8_lossy(&value).into_owned())
    };
    let mut fields: Vec<_> = fields.entries().into_iter().map(text).collect();
    fields.sort();
    fields
}
