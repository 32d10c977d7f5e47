//! Request heads: the requests that the gateway answers itself, and the normalization of the rest for components.

use http::header::{COOKIE, HOST};
use http::uri::{Authority, PathAndQuery, Scheme};
use http::{HeaderValue, Method, Request, StatusCode, Uri, Version};

/// A response from the gateway itself.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Answer {
    pub(super) status: StatusCode,
    pub(super) text: &'static str,
}

/// The answer to a request that no component could be given.
pub(super) fn answer<B>(request: &Request<B>) -> Option<Answer> {
    // An unimplemented method is 501 (RFC 9110, section 9.1).
    let no = |text| Some(Answer { status: StatusCode::NOT_IMPLEMENTED, text });
    let bad = |text| Some(Answer { status: StatusCode::BAD_REQUEST, text });
    if let Err(why) = check_host(request) {
        return bad(why);
    }
    let is_star = request.uri().path() == "*";
    match *request.method() {
        Method::CONNECT => no("CONNECT is not supported here: this is not a proxy"),
        // It asks about the server, and not about anything on it (RFC 9110, section 9.3.7).
        Method::OPTIONS if is_star => Some(Answer { status: StatusCode::OK, text: "" }),
        _ if is_star => bad("only OPTIONS has the target `*`"),
        _ => None,
    }
}

/// Checks that a request names exactly one valid host (RFC 9112, section 3.2).
fn check_host<B>(request: &Request<B>) -> Result<(), &'static str> {
    let mut hosts = request.headers().get_all(HOST).iter();
    let is_host = |host: &HeaderValue| {
        let host = host.to_str().ok().filter(|host| !host.contains('@'));
        host.is_some_and(|host| host.parse::<Authority>().is_ok())
    };
    let has_user = |target: &Authority| target.as_str().contains('@');
    match (hosts.next(), hosts.next()) {
        (Some(_), Some(_)) => Err("the request has several Host headers"),
        (Some(host), None) if !is_host(host) => Err("the request's Host header is malformed"),
        (None, _) if request.version() == Version::HTTP_11 => Err("the request has no Host header"),
        _ if request.uri().authority().is_some_and(has_user) => {
            Err("the request's target contains a user name")
        }
        _ => Ok(()),
    }
}

/// Gives every request the same form, whatever the version of HTTP and of its target: the host as a header, and one field
/// of cookies, which HTTP/2 may send apart (RFC 9113, section 8.2.3).
pub(super) fn normalize<B>(request: &mut Request<B>) {
    // A target that names its host takes precedence over the header (RFC 9112, section 3.2.2).
    let target = request.uri().authority().map(Authority::as_str);
    if let Some(Ok(host)) = target.map(HeaderValue::from_str) {
        request.headers_mut().insert(HOST, host);
    }
    let headers = request.headers_mut();
    let cookies: Vec<&[u8]> = headers.get_all(COOKIE).iter().map(HeaderValue::as_bytes).collect();
    if cookies.len() > 1
        && let Ok(joined) = HeaderValue::from_bytes(&cookies.join(&b"; "[..]))
    {
        headers.insert(COOKIE, joined);
    }
}

/// The absolute target URI that `wasi:http` needs. HTTP/1 sends the host separately.
pub(super) fn target<B>(request: &Request<B>, scheme: Scheme) -> Result<Uri, http::Error> {
    let host = request.headers().get(HOST).map_or(&b"localhost"[..], HeaderValue::as_bytes);
    let path = request.uri().path_and_query().map_or("/", PathAndQuery::as_str);
    Uri::builder().scheme(scheme).authority(host).path_and_query(path).build()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(method: &str, target: &str, headers: &[(&str, &str)]) -> Request<()> {
        let mut request = Request::builder().method(method).uri(target);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        request.body(()).unwrap()
    }

    #[test]
    fn a_request_is_for_one_host() {
        let check = |version, hosts: &[&str]| {
            let mut request = Request::builder().version(version);
            for host in hosts {
                request = request.header(HOST, *host);
            }
            check_host(&request.body(()).unwrap())
        };
        for host in ["shop.example", "shop.example:8080", "[::1]:80", "127.0.0.1"] {
            check(Version::HTTP_11, &[host]).unwrap();
        }
        for hosts in [&[][..], &["a", "b"], &["a", "a"], &["a b"], &["user@a"], &["a/b"], &[""]] {
            check(Version::HTTP_11, hosts).unwrap_err();
        }
        check(Version::HTTP_10, &[]).unwrap();
        check(Version::HTTP_2, &[]).unwrap();
        check_host(&request("GET", "http://user@a/", &[("host", "a")])).unwrap_err();
    }

    #[test]
    fn a_request_that_no_component_could_accept_is_answered_by_the_gateway() {
        let host = ("host", "a");
        for (method, target, headers, status) in [
            ("CONNECT", "a:443", &[host][..], Some(501)),
            ("OPTIONS", "*", &[host][..], Some(200)),
            ("GET", "*", &[host][..], Some(400)),
            ("OPTIONS", "/", &[host][..], None),
            ("GET", "/", &[][..], Some(400)),
        ] {
            let given = answer(&request(method, target, headers));
            let given = given.map(|answer| answer.status.as_u16());
            assert_eq!(given, status, "{method} {target} {headers:?}");
        }
    }

    #[test]
    fn a_component_reads_the_same_target_whatever_its_form() {
        for (target, host) in [
            ("/a?b", Some("shop.example:8080")),
            ("http://shop.example:8080/a?b", Some("other.example")),
            ("http://shop.example:8080/a?b", None),
        ] {
            let headers: Vec<_> = host.map(|host| ("host", host)).into_iter().collect();
            let mut request = request("GET", target, &headers);
            normalize(&mut request);
            assert_eq!(request.headers()[HOST], "shop.example:8080");
            let whole = super::target(&request, Scheme::HTTPS).unwrap();
            assert_eq!(whole, "https://shop.example:8080/a?b");
        }
        let old = request("GET", "/", &[]);
        assert_eq!(super::target(&old, Scheme::HTTP).unwrap(), "http://localhost/");
    }

    #[test]
    fn cookies_are_one_field() {
        let mut request = request("GET", "/", &[("cookie", "a=1"), ("cookie", "b=2")]);
        normalize(&mut request);
        assert_eq!(request.headers().get_all(COOKIE).iter().collect::<Vec<_>>(), ["a=1; b=2"]);
    }
}
