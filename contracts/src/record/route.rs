//! The HTTP routes of an app.

use serde::{Deserialize, Serialize};

use super::PathPattern;
use crate::id::{LabelSelector, LocalName};

/// A route of the HTTP gateway.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HttpRoute {
    /// The host to match, without a port; `None` for any.
    pub host: Option<String>,
    /// The path prefix, matched by whole segments.
    pub path: String,
    /// The component that handles the requests.
    pub component: LocalName,
    /// The labels of the gateways that serve it. Needs Wattle 0.3.
    #[serde(default, skip_serializing_if = "LabelSelector::is_empty", with = "super::in_text")]
    pub on: LabelSelector,
    /// Whether `path` is a [`PathPattern`] instead of a prefix. Needs Wattle 0.3.
    #[serde(default, skip_serializing_if = "std::ops::Not::not", with = "super::in_text")]
    pub is_pattern: bool,
    /// The origins of the web pages that may open a WebSocket; empty for any. Needs Wattle 0.4.
    #[serde(default, skip_serializing_if = "Vec::is_empty", with = "super::in_text")]
    pub origins: Vec<String>,
}

impl HttpRoute {
    /// The entry of `origins` that stands for the scheme, host and port of the request itself.
    pub const OWN_ORIGIN: &str = "self";

    /// An origin as browsers write it, without a default port.
    pub fn format_origin(scheme: &str, host: &str, port: Option<u16>) -> String {
        match (scheme, port) {
            ("http", Some(80)) | ("https", Some(443)) | (_, None) => format!("{scheme}://{host}"),
            (_, Some(port)) => format!("{scheme}://{host}:{port}"),
        }
    }

    /// A route for any host and gateway. It is a plain prefix if that matches the same paths as `pattern`.
    pub fn from_pattern(component: LocalName, pattern: &str) -> Self {
        let prefix = PathPattern::new(pattern).as_prefix();
        let (path, is_pattern) = (prefix.unwrap_or(pattern).into(), prefix.is_none());
        Self {
            host: None,
            path,
            component,
            on: LabelSelector::new(),
            is_pattern,
            origins: Vec::new(),
        }
    }

    /// The paths that it serves.
    pub fn paths(&self) -> PathPattern<'_> {
        if self.is_pattern { PathPattern::new(&self.path) } else { PathPattern::prefix(&self.path) }
    }

    /// Whether a request for `path` at `host` is for this route.
    pub fn matches(&self, host: &str, path: &str) -> bool {
        self.host.as_deref().is_none_or(|wanted| is_host(wanted, host.trim_end_matches('.')))
            && self.paths().matches(path)
    }

    /// Whether a web page whose requests have this `Origin` header may open a WebSocket at the origin `own`.
    pub fn allows_origin(&self, origin: &str, own: &str) -> bool {
        let matches = |allowed: &String| match (allowed.split_once("://"), origin.split_once("://"))
        {
            _ if allowed == Self::OWN_ORIGIN => origin.eq_ignore_ascii_case(own),
            (Some((allowed_scheme, allowed_host)), Some((scheme, host))) => {
                allowed_scheme.eq_ignore_ascii_case(scheme) && is_host(allowed_host, host)
            }
            _ => false,
        };
        self.origins.is_empty() || self.origins.iter().any(matches)
    }

    /// The precedence among matching routes: an exact host first, then the longer wildcard host,
    /// then no host. Ties go to the more specific path.
    pub fn exactness(&self) -> impl Ord + use<> {
        let host = match self.host.as_deref() {
            None => 0,
            Some(host) if host.starts_with("*.") => host.len(),
            Some(_) => usize::MAX,
        };
        (host, self.paths().specificity())
    }

    /// The route in `routes` that shadows this one by sending its requests to another component. A route with `on`
    /// and one without don't compete: the first wins on its gateways.
    pub fn shadowed_by<'a>(&self, routes: &'a [Self]) -> Option<&'a Self> {
        let competes =
            |other: &&Self| other.is_same_as(self) && other.on.is_empty() == self.on.is_empty();
        let is_own = |other: &&Self| (&other.component, &other.on) == (&self.component, &self.on);
        let mut earlier = routes.iter().filter(competes).take_while(|other| !is_own(other));
        earlier.find(|other| other.component != self.component)
    }

    /// Whether some request matches both routes, on a gateway that could serve both.
    pub fn overlaps(&self, other: &Self) -> bool {
        let hosts = self.host.as_deref().zip(other.host.as_deref());
        hosts.is_none_or(|(own, theirs)| is_host(own, theirs) || is_host(theirs, own))
            && self.paths().overlaps(other.paths())
            && self.on.overlaps(&other.on)
    }

    /// Whether it is for the same requests as another one, on a gateway that could serve both.
    pub fn is_same_as(&self, other: &Self) -> bool {
        let host = |route: &Self| route.host.as_deref().map(str::to_ascii_lowercase);
        host(self) == host(other)
            && self.paths().is_equivalent(other.paths())
            && self.on.overlaps(&other.on)
    }
}

/// The component's name in a host of the form `NAME.spin.internal`.
pub fn internal_host_name(host: &str) -> Option<&str> {
    const SUFFIX: &str = ".spin.internal";
    let (name, suffix) = host.split_at_checked(host.len().checked_sub(SUFFIX.len())?)?;
    suffix.eq_ignore_ascii_case(SUFFIX).then_some(name)
}

/// Whether `host` equals `wanted`, or is a subdomain if `wanted` is `*.name`.
fn is_host(wanted: &str, host: &str) -> bool {
    let Some(parent) = wanted.strip_prefix('*') else { return wanted.eq_ignore_ascii_case(host) };
    let at = host.len().checked_sub(parent.len()).filter(|at| *at > 0);
    at.and_then(|at| host.get(at..)).is_some_and(|end| end.eq_ignore_ascii_case(parent))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_route_matches_whole_segments() {
        let route = |host: Option<&str>, path: &str| HttpRoute {
            host: host.map(Into::into),
            path: path.into(),
            component: "web".parse().unwrap(),
            on: Default::default(),
            is_pattern: false,
            origins: Vec::new(),
        };
        assert!(route(None, "/").matches("a", "/"));
        assert!(route(None, "/").matches("a", "/x/y"));
        assert!(route(None, "/api").matches("a", "/api"));
        assert!(route(None, "/api/").matches("a", "/api/x"));
        assert!(!route(None, "/api").matches("a", "/apix"));
        assert!(route(Some("Shop.example"), "/").matches("shop.example", "/"));
        assert!(!route(Some("shop.example"), "/").matches("other.example", "/"));
        assert!(route(Some("shop.example"), "/").matches("SHOP.example.", "/"));
        assert!(route(Some("*.example"), "/").matches("a.b.Example", "/"));
        assert!(!route(Some("*.example"), "/").matches("example", "/"));
        assert!(!route(Some("*.example"), "/").matches(".example", "/"));
        assert!(
            route(Some("a.example"), "/").exactness() > route(Some("*.example"), "/x").exactness()
        );
        assert!(
            route(Some("*.a.example"), "/").exactness() > route(Some("*.example"), "/").exactness()
        );
        assert!(route(Some("H"), "/x/").is_same_as(&route(Some("h"), "/x")));
        assert!(route(Some("h"), "/").exactness() > route(None, "/long").exactness());
        assert!(route(None, "/long").exactness() > route(None, "/").exactness());
    }
}
