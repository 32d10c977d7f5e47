//! The paths that the gateway answers itself: its readiness, and the mesh's HTTPS root.

use http::header::{CACHE_CONTROL, CONTENT_TYPE};
use http::{HeaderValue, Method, Request, Response, StatusCode};
use wattle_node_api::{READY_PATH, ROOT_PATH};
use wattle_runtime::HttpBody;

use super::SiteGateway;
use super::request::text_response;

/// The response to `request`, if it is for one of these paths. Only a client that `is_own` gets a reason.
pub(super) fn answer<B>(
    site: &SiteGateway,
    request: &Request<B>,
    is_own: bool,
) -> Option<Response<HttpBody>> {
    if !matches!(*request.method(), Method::GET | Method::HEAD) {
        return None;
    }
    let mut response = match request.uri().path() {
        READY_PATH => match site.check_ready() {
            Ok(()) => text_response(StatusCode::OK, "ready"),
            Err(why) if is_own => text_response(StatusCode::SERVICE_UNAVAILABLE, &why.to_string()),
            Err(_) => text_response(StatusCode::SERVICE_UNAVAILABLE, "not ready"),
        },
        ROOT_PATH => {
            let mut response = Response::new(HttpBody::full(site.root()?.certificate));
            // With this type, phones and tablets offer to install it.
            let kind = HeaderValue::from_static("application/x-x509-ca-cert");
            response.headers_mut().insert(CONTENT_TYPE, kind);
            response
        }
        _ => return None,
    };
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    Some(response)
}
