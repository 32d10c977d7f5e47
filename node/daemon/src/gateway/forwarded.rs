//! Forwarding headers, which identify the client to components: `forwarded` (RFC 7239) and its predecessors. Values
//! sent by a client are removed. Values from a trusted proxy are kept, and the proxy is appended.

use std::net::{IpAddr, SocketAddr};

use http::header::{FORWARDED, HOST};
use http::uri::Scheme;
use http::{HeaderMap, HeaderName, HeaderValue, Request};
use ipnet::IpNet;
use wattle_contracts::http::DirectClient;
use wattle_node_providers::http::forwarding_headers::{FOR, FORWARDED_HOST, PROTO, put, quoted};

/// The headers that a client could forge.
const FIELDS: [HeaderName; 7] = [
    FORWARDED,
    FOR,
    FORWARDED_HOST,
    PROTO,
    HeaderName::from_static("x-forwarded-port"),
    HeaderName::from_static("x-forwarded-server"),
    HeaderName::from_static("x-real-ip"),
];

/// The networks of the trusted proxies.
#[derive(Debug)]
pub(super) struct Proxies(Vec<IpNet>);

impl Proxies {
    pub(super) fn new(networks: Vec<IpNet>) -> Self {
        Self(networks)
    }

    /// Whether an address was named as that of a proxy.
    pub(super) fn is_named(&self, address: IpAddr) -> bool {
        self.0.iter().any(|network| network.contains(&address.to_canonical()))
    }

    /// Whether `address` is a trusted proxy: a configured one, or one on this machine.
    pub(super) fn is_trusted_proxy(&self, address: IpAddr) -> bool {
        address.is_loopback() || self.is_named(address)
    }

    /// Sets the forwarding headers of a request that has come from `client`. Where no proxy has passed it on, it gets the
    /// client as an extension, and the node that handles it sets them. Returns whether a client on this machine has made
    /// the request itself, and not a proxy for another client.
    pub(super) fn set_forwarded_headers<B>(
        &self,
        request: &mut Request<B>,
        client: DirectClient,
    ) -> bool {
        let peer = client.address;
        if !request.headers().keys().any(|name| FIELDS.contains(name)) {
            request.extensions_mut().insert(client);
            return peer.is_loopback();
        }
        let headers = request.headers_mut();
        // A process on the same machine has other ways to reach the node anyway.
        if !self.is_trusted_proxy(peer) {
            FIELDS.iter().for_each(|name| _ = headers.remove(name));
        }
        let mut addresses = listed(headers, &FOR);
        let mut elements = listed(headers, &FORWARDED);
        // A proxy may use one kind of field or the other; a component reads either.
        let said = |name| elements.first().and_then(|element| parameter(element, name));
        let value = |name: HeaderName, parameter| {
            let said = || said(parameter)?.parse().ok();
            headers.get(&name).cloned().or_else(said)
        };
        let host = value(FORWARDED_HOST, "host").or_else(|| headers.get(HOST).cloned());
        let proto = value(PROTO, "proto").or_else(|| {
            let scheme = if client.is_https { "https" } else { "http" };
            Some(HeaderValue::from_static(scheme))
        });
        if addresses.is_empty() {
            let known = elements.iter().filter_map(|element| parameter(element, "for"));
            addresses = known.map(|address| bare(&address)).collect();
        }
        let element = |address: &String| format!("for={}", quoted(address));
        addresses.push(peer.to_string());
        if elements.is_empty() {
            elements = addresses.iter().map(element).collect();
            // These describe the client, so they belong in the first element.
            if let Some(client) = elements.first_mut() {
                for (name, value) in [("host", &host), ("proto", &proto)] {
                    let value = value.as_ref().and_then(|value| value.to_str().ok());
                    client.extend(value.map(|value| format!(";{name}={}", quoted(value))));
                }
            }
        } else {
            elements.push(element(&peer.to_string()));
        }
        put(headers, FORWARDED, elements.join(", ").parse().ok());
        put(headers, FOR, addresses.join(", ").parse().ok());
        put(headers, FORWARDED_HOST, host);
        put(headers, PROTO, proto);
        false
    }
}

/// The client's scheme, after [`Proxies::set_forwarded_headers`] has run.
pub(super) fn scheme<B>(request: &Request<B>) -> Scheme {
    if let Some(client) = request.extensions().get::<DirectClient>() {
        return if client.is_https { Scheme::HTTPS } else { Scheme::HTTP };
    }
    let proto = request.headers().get(&PROTO).and_then(|proto| proto.to_str().ok());
    // Some proxies append their own scheme to that of the previous hop.
    let first = proto.unwrap_or_default().split(',').next().unwrap_or_default();
    if first.trim().eq_ignore_ascii_case("https") { Scheme::HTTPS } else { Scheme::HTTP }
}

/// The elements of a field that may be there several times.
fn listed(headers: &HeaderMap, name: &HeaderName) -> Vec<String> {
    let values = headers.get_all(name).iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).map(|one| one.trim().to_owned()).collect()
}

/// A parameter of an element of `forwarded`, without its quotes.
fn parameter(element: &str, name: &str) -> Option<String> {
    element.split(';').find_map(|pair| {
        let (key, value) = pair.split_once('=')?;
        key.trim().eq_ignore_ascii_case(name).then(|| value.trim().trim_matches('"').to_owned())
    })
}

/// The address in a parameter `for`, as `x-forwarded-for` has it.
fn bare(node: &str) -> String {
    match node.parse::<SocketAddr>() {
        Ok(address) => address.ip().to_string(),
        Err(_) => node.trim_matches(['[', ']']).to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use wattle_node_providers::http::http_message::for_component;

    /// A request with these fields as a component reads it, and whether a client on this machine has made it.
    fn told_by(proxies: &Proxies, headers: HeaderMap, client: DirectClient) -> (Request<()>, bool) {
        let mut request = Request::new(());
        *request.headers_mut() = headers;
        let is_own = proxies.set_forwarded_headers(&mut request, client);
        (for_component(request), is_own)
    }

    fn client(address: &str, is_https: bool) -> DirectClient {
        DirectClient { address: address.parse::<IpAddr>().unwrap().to_canonical(), is_https }
    }

    /// The forwarding headers that a component sees for a request with these fields from `peer`.
    fn told(peer: &str, fields: &[(&'static str, &str)]) -> [String; 4] {
        let proxies = Proxies::new(vec!["192.0.2.0/24".parse().unwrap()]);
        let mut headers = HeaderMap::new();
        headers.insert(HOST, HeaderValue::from_static("shop.example:8080"));
        for (name, value) in fields {
            headers.append(*name, value.parse().unwrap());
        }
        let (request, is_own) = told_by(&proxies, headers, client(peer, false));
        let headers = request.headers();
        assert_eq!(is_own, peer == "127.0.0.1" && fields.is_empty());
        assert!(headers.get("x-real-ip").is_none());
        [FORWARDED, FOR, FORWARDED_HOST, PROTO]
            .map(|name| headers.get(name).map_or("", |value| value.to_str().unwrap()).to_owned())
    }

    #[test]
    fn the_client_address_is_set_and_its_own_forwarding_headers_are_distrusted() {
        let made_up = [
            ("x-forwarded-for", "10.0.0.1"),
            ("forwarded", "for=10.0.0.1"),
            ("x-forwarded-proto", "https"),
            ("x-real-ip", "10.0.0.1"),
        ];
        for fields in [&made_up[..], &[]] {
            let host = "shop.example:8080";
            let forwarded = format!("for=198.51.100.7;host=\"{host}\";proto=http");
            assert_eq!(
                told("::ffff:198.51.100.7", fields),
                [&forwarded, "198.51.100.7", host, "http"]
            );
        }
        let [forwarded, address, ..] = told("2001:db8::7", &[]);
        assert!(forwarded.starts_with("for=\"[2001:db8::7]\";") && address == "2001:db8::7");
    }

    #[test]
    fn the_forwarding_headers_of_a_trusted_proxy_are_kept() {
        let fields = [
            ("x-forwarded-for", "198.51.100.7"),
            ("x-forwarded-proto", "https"),
            ("x-forwarded-host", "shop.example"),
        ];
        for proxy in ["192.0.2.9", "127.0.0.1"] {
            let forwarded = format!("for=198.51.100.7;host=shop.example;proto=https, for={proxy}");
            let addresses = format!("198.51.100.7, {proxy}");
            assert_eq!(told(proxy, &fields), [&forwarded, &addresses, "shop.example", "https"]);
        }
        let client = "for=\"[2001:db8::7]:4711\";proto=https;host=shop.example";
        let told = told("192.0.2.9", &[("forwarded", client)]);
        let forwarded = format!("{client}, for=192.0.2.9");
        assert_eq!(told, [&forwarded, "2001:db8::7, 192.0.2.9", "shop.example", "https"]);
    }

    #[test]
    fn each_request_of_a_connection_names_its_own_host() {
        for host in [Some("a.example"), Some("a.example"), Some("b.example"), None] {
            let mut headers = HeaderMap::new();
            headers.extend(host.map(|host| (HOST, HeaderValue::from_static(host))));
            let client = client("198.51.100.7", false);
            let (request, _) = told_by(&Proxies::new(vec![]), headers, client);
            let headers = request.headers();
            let told = host.map(|host| format!(";host={host}")).unwrap_or_default();
            assert_eq!(headers[FORWARDED], format!("for=198.51.100.7{told};proto=http"));
            assert_eq!(headers.get(FORWARDED_HOST), headers.get(HOST));
        }
    }

    #[test]
    fn a_component_learns_that_the_client_used_https() {
        let mut headers = HeaderMap::new();
        headers.insert(HOST, HeaderValue::from_static("shop.example"));
        let client = client("198.51.100.7", true);
        let (mut request, _) = told_by(&Proxies::new(vec![]), headers, client);
        assert_eq!(super::scheme(&request), Scheme::HTTPS);
        assert_eq!(request.headers()[PROTO], "https");
        let forwarded = "for=198.51.100.7;host=shop.example;proto=https";
        assert_eq!(request.headers()[FORWARDED], forwarded);
        request.extensions_mut().clear();
        for (proto, scheme) in
            [("https", Scheme::HTTPS), ("HTTPS, http", Scheme::HTTPS), ("http", Scheme::HTTP)]
        {
            request.headers_mut().insert(PROTO, HeaderValue::from_static(proto));
            assert_eq!(super::scheme(&request), scheme);
        }
    }
}
