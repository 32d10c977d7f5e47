//! Plain-text HTTP.

use crate::bindings::wasi::http::types::{
    Fields, IncomingRequest, Method, OutgoingBody, OutgoingResponse, ResponseOutparam,
};

/// Maximum size of one `blocking-write-and-flush`, in bytes.
const CHUNK: usize = 4096;

/// Responds to a request with the result of `route`, which gets the method and the segments of the path. `None` is
/// a 404, and an error is a 503.
pub fn serve(
    request: &IncomingRequest,
    outparam: ResponseOutparam,
    route: impl Fn(&Method, &[&str]) -> Result<Option<String>, String>,
) {
    let target = request.path_with_query().unwrap_or_default();
    let path = target.split_once('?').map_or(target.as_str(), |(path, _)| path);
    let segments: Vec<&str> = path.split('/').filter(|segment| !segment.is_empty()).collect();
    let (status, text) = match route(&request.method(), &segments) {
        Ok(Some(text)) => (200, text),
        Ok(None) => (404, "not found\n".to_owned()),
        Err(error) => (503, error + "\n"),
    };
    // A failure means that the client has disconnected.
    let _ = send(status, &text, outparam);
}

fn send(status: u16, text: &str, outparam: ResponseOutparam) -> Option<()> {
    let headers = Fields::new();
    headers.append("content-type", b"text/plain; charset=utf-8").ok()?;
    headers.append("content-length", text.len().to_string().as_bytes()).ok()?;
    let response = OutgoingResponse::new(headers);
    response.set_status_code(status).ok()?;
    let body = response.body().ok()?;
    ResponseOutparam::set(outparam, Ok(response));
    let stream = body.write().ok()?;
    for chunk in text.as_bytes().chunks(CHUNK) {
        stream.blocking_write_and_flush(chunk).ok()?;
    }
    drop(stream);
    OutgoingBody::finish(body, None).ok()
}
