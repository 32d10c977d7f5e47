//! Applies a link's grant to outgoing HTTP requests.

use http::{Request, header};
use http_body_util::Limited;
use wattle_contracts::call::{CallError, ErrorKind};
use wattle_contracts::record::{AccessRequest, Grant};
use wattle_runtime::HttpBody;

use super::http_client::destination;

/// The access that a request needs.
pub fn asked(request: &Request<HttpBody>) -> Result<AccessRequest<'_>, CallError> {
    let nowhere = || CallError::new(ErrorKind::NotLinked, "the request names no host");
    let (host, port, usual) = destination(request.uri()).ok_or_else(nowhere)?;
    Ok(AccessRequest::Http { method: request.method().as_str(), host, port, usual })
}

/// The `Content-Length` of a request, or 0 if it has none.
pub fn announced(request: &Request<HttpBody>) -> u64 {
    let length = request.headers().get(header::CONTENT_LENGTH);
    length.and_then(|length| length.to_str().ok()?.parse().ok()).unwrap_or(0)
}

/// Makes the body of `request` fail once it exceeds the granted number of bytes.
pub fn limited(request: Request<HttpBody>, grant: &Grant) -> Request<HttpBody> {
    let Some(most) = grant.bytes_per_call else { return request };
    let most = usize::try_from(most).unwrap_or(usize::MAX);
    request.map(|body| HttpBody::new(Limited::new(body, most)))
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt as _;

    use super::*;

    #[tokio::test]
    async fn a_body_of_unknown_length_is_aborted_at_the_limit() {
        let grant = Grant { bytes_per_call: Some(4), ..Grant::ALL };
        let body = |text: &'static str| {
            let request = Request::post("http://a.example:81/x").body(HttpBody::full(text));
            limited(request.unwrap(), &grant).into_body().collect()
        };
        assert_eq!(body("four").await.unwrap().to_bytes(), "four");
        assert!(body("fives").await.is_err());
        let request = Request::post("https://a.example/x").header("content-length", "7");
        let request = request.body(HttpBody::empty()).unwrap();
        assert_eq!(announced(&request), 7);
        let AccessRequest::Http { method, host, port, usual } = asked(&request).unwrap() else {
            panic!("it is HTTP");
        };
        assert_eq!((method, host, port, usual), ("POST", "a.example", 443, 443));
    }
}
