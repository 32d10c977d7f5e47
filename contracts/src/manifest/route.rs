//! Parses and normalizes HTTP routes.

use std::net::Ipv6Addr;

use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};

use super::position::{ManifestError, Text};
use super::raw::RawRoute;
use super::spanned::Spanned;
use crate::id::LocalName;
use crate::record::HttpRoute;

/// The characters that browsers encode in a path (the path percent-encode set of the URL standard).
const ENCODED: &AsciiSet =
    &CONTROLS.add(b' ').add(b'"').add(b'<').add(b'>').add(b'^').add(b'`').add(b'{').add(b'}');

/// The spellings of a last segment that stands for all paths below.
const WILDCARDS: [&str; 3] = ["*", "**", "..."];

/// The route for the `path` or `pattern` of `raw`, at any host and gateway.
pub(super) fn paths(
    at: Text<'_>,
    raw: &RawRoute,
    component: LocalName,
) -> Result<HttpRoute, ManifestError> {
    let Some(pattern) = &raw.pattern else {
        let text = raw.path.as_ref().map_or(Ok("/".into()), |path| encoded(at, path))?;
        let below = WILDCARDS.iter().find_map(|any| text.strip_suffix(any)?.strip_suffix('/'));
        let path = below.map_or(&*text, |text| if text.is_empty() { "/" } else { text }).into();
        return Ok(HttpRoute {
            host: None,
            path,
            component,
            on: Default::default(),
            is_pattern: false,
            origins: Vec::new(),
        });
    };
    if raw.path.is_some() {
        return Err(at.error(pattern.span(), "a route has either `path` or `pattern`"));
    }
    let text = pattern.get_ref();
    let mut segments = text.strip_suffix("/...").unwrap_or(text).split('/');
    if segments.any(|one| WILDCARDS.contains(&one) || one == ":" || one.starts_with('{')) {
        let message =
            "expected `:name` for one segment, and `...` only at the end, as in \"/users/:id/...\"";
        return Err(at.error(pattern.span(), message));
    }
    Ok(HttpRoute::from_pattern(component, &encoded(at, pattern)?))
}

/// Checks a path, and encodes it as in requests.
fn encoded(at: Text<'_>, raw: &Spanned<String>) -> Result<String, ManifestError> {
    let text = raw.get_ref().as_str();
    if !text.starts_with('/') {
        return Err(at.error(raw.span(), "expected a path that starts with `/`"));
    }
    if let Some(end) = text.find(['?', '#']) {
        let path = text.get(..end).unwrap_or("/");
        let message =
            format!("a route matches any query and can't contain one: expected \"{path}\"");
        return Err(at.error(raw.span(), message));
    }
    Ok(utf8_percent_encode(text, ENCODED).to_string())
}

/// Normalizes the host of a route to the form in requests. Returns `None` for any host.
pub(super) fn host(at: Text<'_>, raw: &Spanned<String>) -> Result<Option<String>, ManifestError> {
    let text = raw.get_ref().as_str();
    if text == "*" {
        return Ok(None);
    }
    let (any, name) = match text.strip_prefix("*.") {
        Some(name) => ("*.", name),
        None => ("", text),
    };
    if name.is_empty() || name.contains(['/', ':', ' ', '*']) {
        let message = "expected a host name without port, such as \"shop.example\", or \
                       \"*.example\" for all subdomains";
        return Err(at.error(raw.span(), message));
    }
    let ascii = idna::domain_to_ascii(name.trim_end_matches('.'));
    let ascii = ascii.map_err(|_| at.error(raw.span(), "this is not a valid host name"))?;
    Ok(Some(format!("{any}{ascii}")))
}

/// The `origins` of a route, as browsers write them.
pub(super) fn origins(at: Text<'_>, raw: &RawRoute) -> Result<Vec<String>, ManifestError> {
    let Some(origins) = &raw.origins else { return Ok(Vec::new()) };
    if origins.get_ref().is_empty() {
        return Err(at.error(origins.span(), "name an origin, or remove `origins` to allow any"));
    }

    let message = "expected \"self\", or a scheme and a host without a path, such as \"https://shop.example\", \
                   \"https://*.shop.example\" or \"http://localhost:8080\"";
    let parse = |text: &Spanned<String>| {
        origin(text.get_ref()).ok_or_else(|| at.error(text.span(), message))
    };
    origins.get_ref().iter().map(parse).collect()
}

/// Normalizes an origin: lower case, Punycode, and no default port.
fn origin(text: &str) -> Option<String> {
    if text == HttpRoute::OWN_ORIGIN {
        return Some(text.into());
    }
    let is_made_of = |text: &str, signs: &str| {
        !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || signs.contains(c))
    };
    let (scheme, rest) = text.strip_suffix('/').unwrap_or(text).split_once("://")?;
    let scheme = is_made_of(scheme, "+-.").then(|| scheme.to_ascii_lowercase())?;
    let (host, port) = match rest.rsplit_once(':').filter(|_| !rest.ends_with(']')) {
        Some((host, port)) => (host, Some(port.parse::<u16>().ok()?)),
        None => (rest, None),
    };

    let host = if let Some(address) = host.strip_prefix('[') {
        format!("[{}]", address.strip_suffix(']')?.parse::<Ipv6Addr>().ok()?)
    } else {
        let (any, name) = host.strip_prefix("*.").map_or(("", host), |name| ("*.", name));
        let name = idna::domain_to_ascii(name).ok().filter(|name| is_made_of(name, "-._"))?;
        format!("{any}{name}")
    };
    // No page has these schemes, so the route would refuse every browser.
    let is_websocket = matches!(scheme.as_str(), "ws" | "wss");
    (!is_websocket).then(|| HttpRoute::format_origin(&scheme, &host, port))
}

/// Rejects a route that is shadowed by an earlier route to another component.
pub(super) fn check_reachable(
    at: Text<'_>,
    raw: &[RawRoute],
    routes: &[HttpRoute],
) -> Result<(), ManifestError> {
    for (raw, route) in raw.iter().zip(routes) {
        if let Some(first) = route.shadowed_by(routes) {
            let message = format!(
                "the route `{}{}` already leads to `{}`, so `{}` would get no request: give it \
                 another `path` or `host` (a path covers all paths below it), or an `on` that selects other gateways",
                route.host.as_deref().unwrap_or_default(),
                route.path,
                first.component,
                route.component,
            );
            let place = raw.path.as_ref().or(raw.pattern.as_ref()).unwrap_or(&raw.component);
            return Err(at.error(place.span(), message));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use crate::manifest::Manifest;

    /// Parses a route into its host and path, or returns the error message.
    fn route(line: &str) -> Result<(Option<String>, String), String> {
        let text = format!(
            "app = \"a\"\n[component.a]\nwasm = \"a\"\n[[http]]\ncomponent = \"a\"\n{line}\n"
        );
        let manifest = Manifest::parse("a.toml", &text).map_err(|error| error.to_string())?;
        let route = manifest.http[0].clone();
        Ok((route.host, route.path))
    }

    #[test]
    fn origins_are_normalized_or_refused() {
        for (written, normal) in [
            ("HTTPS://B\u{fc}cher.example:443/", "https://xn--bcher-kva.example"),
            ("http://*.example:443", "http://*.example:443"),
            ("http://[0::1]", "http://[::1]"),
        ] {
            assert_eq!(super::origin(written).unwrap(), normal);
        }
        for list in
            ["", "'*'", "'null'", "'a.example'", "'https://a/b'", "'https://*'", "'wss://a'"]
        {
            route(&format!("origins = [{list}]")).unwrap_err();
        }
    }

    proptest::proptest! {
        #[test]
        fn a_normalized_origin_stays_the_same(text in "(http|HTTPS)://[aB\u{fc}*.:/80]{0,8}") {
            if let Some(normal) = super::origin(&text) {
                assert_eq!(super::origin(&normal), Some(normal));
            }
        }
    }

    #[test]
    fn two_components_can_not_have_one_route() {
        let second = |line: &str| {
            route(&format!("path = \"/x\"\n[component.b]\nwasm = \"b\"\n[[http]]\n{line}"))
        };
        for path in ["/x", "/x/", "/x/..."] {
            let error = second(&format!("component = \"b\"\npath = \"{path}\"")).unwrap_err();
            assert!(
                error.starts_with("a.toml:11:8: ") && error.contains("leads to `a`"),
                "{error}"
            );
        }
        second("component = \"b\"\npath = \"/x/y\"").unwrap();
        second("component = \"b\"\npath = \"/x\"\nhost = \"b.example\"").unwrap();
        second("component = \"b\"\npattern = \"/x\"").unwrap();
        second("component = \"b\"\npattern = \"/x/...\"").unwrap_err();
        second("component = \"a\"\npath = \"/x\"").unwrap();
    }

    #[test]
    fn routes_are_accepted_in_common_spellings() {
        for (line, host, path) in [
            ("path = \"/x/*\"", None, "/x"),
            ("path = \"/x/...\"", None, "/x"),
            ("path = \"/*\"", None, "/"),
            ("path = \"/b\u{fc}cher x\"", None, "/b%C3%BCcher%20x"),
            ("path = \"/a%20b\"", None, "/a%20b"),
            ("host = \"*\"", None, "/"),
            ("host = \"*.Shop.example\"", Some("*.shop.example"), "/"),
            ("host = \"B\u{fc}cher.example.\"", Some("xn--bcher-kva.example"), "/"),
            ("host = \"localhost\"", Some("localhost"), "/"),
        ] {
            assert_eq!(route(line).unwrap(), (host.map(Into::into), path.into()), "{line}");
        }
        for (line, part) in [
            ("path = \"/x?y=1\"", "expected \"/x\""),
            ("path = \"x\"", "starts with `/`"),
            ("host = \"shop.example:80\"", "without port"),
            ("host = \"a.*.example\"", "*.example"),
            ("pattern = \"/a/*\"", "only at the end"),
            ("pattern = \"/.../a\"", "only at the end"),
            ("pattern = \"/a/{id}\"", "`:name`"),
            ("pattern = \"/a\"\npath = \"/a\"", "either"),
            ("host = \"\"", "host name"),
        ] {
            let error = route(line).unwrap_err();
            assert!(error.contains(part), "{error}");
        }
    }

    #[test]
    fn one_path_leads_to_different_components_only_on_different_gateways() {
        let both = |one: &str, other: &str| {
            route(&format!(
                "{one}\n[component.b]\nwasm = \"b\"\n[[http]]\ncomponent = \"b\"\n{other}"
            ))
        };
        let hq = r#"on = { cell = "hq" }"#;
        both(hq, r#"on = { cell = ["north", "south"] }"#).unwrap();
        both(hq, "").unwrap();
        both("", hq).unwrap();
        for other in [hq, r#"on = { cell = ["hq", "north"] }"#, r#"on = { role = "till" }"#] {
            assert!(both(hq, other).unwrap_err().contains("selects other gateways"), "{other}");
        }
    }
}
