//! The headers in which Spin passes the matched route to a component. The routers of its SDKs read them.
//!
//! An adapter can't add them, because a component can't create an incoming request.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use http::{HeaderMap, HeaderName, HeaderValue, Request};
use wattle_contracts::call::Source;
use wattle_contracts::id::ConfigName;
use wattle_contracts::record::{PathPattern, internal_host_name};

/// The routes of a component, as Spin writes them: `/shop/:id/...`.
pub(in crate::actor) struct SpinRoutes(Vec<String>);

/// The result of matching a path against a route.
struct Matched<'a> {
    route: &'a str,
    /// The values of the `:name` segments.
    parameters: Vec<(&'a str, &'a str)>,
    /// The part that `/...` matched.
    rest: &'a str,
}

impl SpinRoutes {
    /// Reads the routes from a component's configuration. `None` if it was not built for Spin.
    pub(in crate::actor) fn of(config: &BTreeMap<String, String>) -> Option<Self> {
        let routes = config.get(ConfigName::SPIN_ROUTES)?.split_whitespace();
        let mut routes: Vec<String> = routes.map(Into::into).collect();
        routes.sort_by_cached_key(|route| Reverse(PathPattern::new(route).specificity()));
        Some(Self(routes))
    }

    /// Sets the headers on `request`, and removes every other `spin-*` header. Returns whether a route matches.
    pub(super) fn set_headers<B>(&self, source: &Source, request: &mut Request<B>) -> bool {
        let uri = request.uri().clone();
        // Another component that asks for this one by name bypasses the routes.
        let found = match (source, uri.host().and_then(internal_host_name)) {
            (Source::Component(_), Some(_)) => matched("/...", uri.path()),
            _ => self.0.iter().find_map(|route| matched(route, uri.path())),
        };
        let Some(matched) = found else {
            return false;
        };
        let headers = request.headers_mut();
        let sent = headers.keys().filter(|name| name.as_str().starts_with("spin-"));
        for name in sent.cloned().collect::<Vec<_>>() {
            headers.remove(name);
        }
        let client = client_address(source, headers);
        let mut set = |name: &str, value: &str| {
            if let (Ok(name), Ok(value)) =
                (HeaderName::try_from(name), HeaderValue::try_from(value))
            {
                headers.insert(name, value);
            }
        };
        let Matched { route, parameters, rest } = matched;
        set("spin-full-url", &uri.to_string());
        set("spin-client-addr", &client.to_string());
        set("spin-base-path", "/");
        set("spin-matched-route", route);
        set("spin-raw-component-route", route);
        set("spin-component-route", route.strip_suffix("/...").unwrap_or(route));
        set("spin-path-info", rest);
        for (name, value) in parameters {
            set(&format!("spin-path-match-{}", name.replace('_', "-")), value);
        }
        true
    }
}

/// The peer of the gateway's connection, whose port is not known here. A request from within the app has none, as in Spin.
fn client_address(source: &Source, headers: &HeaderMap) -> SocketAddr {
    // The gateway writes the last address. Those before it come from a proxy, which may have taken them from the client.
    let chain = headers.get("x-forwarded-for").filter(|_| matches!(source, Source::Gateway));
    let last = chain.and_then(|chain| chain.to_str().ok()?.rsplit(',').next()?.trim().parse().ok());
    SocketAddr::new(last.unwrap_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED)), 0)
}

fn matched<'a>(route: &'a str, path: &'a str) -> Option<Matched<'a>> {
    let mut parameters = Vec::new();
    let rest =
        PathPattern::new(route).capture(path, |name, value| parameters.push((name, value)))?;
    Some(Matched { route, parameters, rest })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn forged(url: &str) -> Request<()> {
        let names = ["client-addr", "path-info", "path-match-role", "unknown"].into_iter();
        let request = Request::get(url).header("x-forwarded-for", "10.0.0.1, 2001:db8::7");
        let with =
            |request: http::request::Builder, name| request.header(format!("spin-{name}"), "x");
        names.fold(request, with).body(()).unwrap()
    }

    fn told(routes: &str, url: &str) -> Option<BTreeMap<String, String>> {
        let config = BTreeMap::from([(ConfigName::SPIN_ROUTES.to_owned(), routes.to_owned())]);
        let (routes, mut request) = (SpinRoutes::of(&config).unwrap(), forged(url));
        routes.set_headers(&Source::Gateway, &mut request).then(|| {
            let all = request.headers().iter();
            all.map(|(name, value)| (name.to_string(), value.to_str().unwrap().into())).collect()
        })
    }

    #[test]
    fn a_request_has_the_headers_of_its_route_and_none_of_its_clients() {
        let url = "https://shop.example/carts/7/items/2?all=1";
        let expected = [
            ("spin-base-path", "/"),
            ("spin-client-addr", "[2001:db8::7]:0"),
            ("spin-component-route", "/carts/:cart_id"),
            ("spin-full-url", url),
            ("spin-matched-route", "/carts/:cart_id/..."),
            ("spin-path-info", "/items/2"),
            ("spin-path-match-cart-id", "7"),
            ("spin-raw-component-route", "/carts/:cart_id/..."),
            ("x-forwarded-for", "10.0.0.1, 2001:db8::7"),
        ];
        let expected = expected.map(|(name, value)| (name.to_owned(), value.to_owned()));
        assert_eq!(told("/carts/:cart_id/...", url), Some(expected.into()));
        assert!(SpinRoutes::of(&BTreeMap::new()).is_none());
    }

    #[test]
    fn a_component_can_not_pass_on_an_address_as_that_of_the_client() {
        let source = Source::Component("shop/web".parse().unwrap());
        assert_eq!(client_address(&source, forged("/").headers()).to_string(), "0.0.0.0:0");
    }

    #[test]
    fn the_narrowest_route_is_taken() {
        for (routes, path, expected) in [
            ("/... /a/... /a/:x /a/b", "/a/b", Some(("/a/b", ""))),
            ("/... /a/... /a/:x /a/b", "/a/c/", Some(("/a/:x", ""))),
            ("/... /a/... /a/:x /a/b", "/a/c/d", Some(("/a/...", "/c/d"))),
            ("/... /a/... /a/:x /a/b", "/a", Some(("/a/...", ""))),
            ("/... /a/... /a/:x /a/b", "/ab", Some(("/...", "/ab"))),
            ("/...", "/", Some(("/...", "/"))),
            ("/... /", "/", Some(("/", ""))),
            ("/a/:x", "/a/", None),
            ("/a", "/a/b", None),
        ] {
            let headers = told(routes, &format!("http://a{path}"));
            let found =
                headers.as_ref().map(|all| (&*all["spin-matched-route"], &*all["spin-path-info"]));
            assert_eq!(found, expected, "{path} by {routes}");
        }
    }
}
