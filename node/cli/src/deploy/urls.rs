//! The URLs of an app, on every node that serves HTTP.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use wattle_contracts::id::{LabelCondition as _, NodeId};
use wattle_contracts::record::HttpRoute;
use wattle_node_api::{MemberStatus, NodeInfo};

/// A URL at which an app is served.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
pub(crate) struct Url {
    pub(crate) node: NodeId,
    pub(crate) url: String,
    /// The host that a request must name, if the route has one.
    pub(crate) host: Option<String>,
    /// Whether only programs on that machine reach it.
    pub(crate) local: bool,
}

/// The URLs of these routes on all live nodes.
pub(crate) fn urls(nodes: &[NodeInfo], routes: &[HttpRoute]) -> Vec<Url> {
    let nodes = nodes.iter().filter(|node| node.is_self || node.status == MemberStatus::Alive);
    let served = nodes.filter_map(|node| Some((node, served_at(node)?)));
    served
        .flat_map(|(node, (scheme, at))| {
            routes.iter().filter(|route| route.on.matches(&node.labels)).map(move |route| Url {
                node: node.id,
                url: format!("{scheme}://{at}{}", route.path),
                host: route.host.clone(),
                local: at.ip().is_loopback(),
            })
        })
        .collect()
}

/// The address of a node's HTTP server, as others reach it.
fn served_at(node: &NodeInfo) -> Option<(&'static str, SocketAddr)> {
    let http = node.http.as_deref()?;
    let (scheme, at) = match http.strip_prefix("https://") {
        Some(at) => ("https", at),
        None => ("http", http),
    };
    let mut at: SocketAddr = at.parse().ok()?;
    if at.ip().is_unspecified() {
        let is_alike = |ip: &IpAddr| ip.is_ipv4() || at.is_ipv6();
        let own = node.addresses.iter().filter_map(|address| ip_of(address)).filter(is_alike);
        at.set_ip(own.min_by_key(distance).unwrap_or(Ipv4Addr::LOCALHOST.into()));
    }
    Some((scheme, at))
}

/// The address in `/ip4/192.0.2.1/udp/4747/quic-v1`.
fn ip_of(address: &str) -> Option<IpAddr> {
    let mut parts = address.split('/').skip_while(|part| !matches!(*part, "ip4" | "ip6"));
    parts.nth(1)?.parse().ok()
}

/// The sort key of a node's addresses: IPv4 first, because it is easy to type, and loopback last.
fn distance(ip: &IpAddr) -> (bool, bool) {
    (ip.is_loopback(), ip.is_ipv6())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn node(number: u8, http: Option<&str>, addresses: &[&str]) -> NodeInfo {
        let node = serde_json::json!({
            "id": NodeId::from_bytes([number; 32]), "self": number == 1, "cell": "main", "told": false,
            "ambassador": false, "standing": "alive", "connected": true, "one_way": false,
            "sees": {}, "addresses": addresses, "found_by": "mdns",
            "labels": BTreeMap::<String, String>::new(), "version": "0.2.0", "http": http,
            "runs": [], "busy": 0, "memory_bytes": 0,
        });
        serde_json::from_value(node).unwrap()
    }

    fn route(host: Option<&str>, path: &str) -> HttpRoute {
        let component = "web".parse().unwrap();
        HttpRoute {
            host: host.map(Into::into),
            path: path.into(),
            component,
            on: Default::default(),
        }
    }

    #[test]
    fn every_http_node_is_listed_with_its_reachable_address() {
        let quic = |ip: &str| format!("{ip}/udp/4747/quic-v1");
        let addresses = [quic("/ip4/127.0.0.1"), quic("/ip6/2001:db8::1"), quic("/ip4/192.0.2.7")];
        let addresses = addresses.each_ref().map(String::as_str);
        let nodes = [
            node(1, Some("0.0.0.0:8080"), &addresses),
            node(2, None, &addresses),
            node(3, Some("127.0.0.1:8080"), &addresses),
            node(4, Some("https://192.0.2.9:8443"), &[]),
        ];
        let urls = urls(&nodes, &[route(None, "/"), route(Some("shop.example"), "/buy")]);
        let shown: Vec<_> =
            urls.iter().map(|url| (url.url.as_str(), url.host.as_deref(), url.local)).collect();
        assert_eq!(
            shown,
            [
                ("http://192.0.2.7:8080/", None, false),
                ("http://192.0.2.7:8080/buy", Some("shop.example"), false),
                ("http://127.0.0.1:8080/", None, true),
                ("http://127.0.0.1:8080/buy", Some("shop.example"), true),
                ("https://192.0.2.9:8443/", None, false),
                ("https://192.0.2.9:8443/buy", Some("shop.example"), false),
            ]
        );
    }
}
