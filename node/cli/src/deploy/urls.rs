//! The URLs of an app, on every node that serves HTTP.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use wattle_contracts::id::{LabelCondition as _, LabelSelector, LocalName, NodeId};
use wattle_contracts::manifest::Manifest;
use wattle_contracts::record::HttpRoute;
use wattle_mesh_core::sites::nodes_by_site;
use wattle_node_api::{AppInfo, MemberStatus, NodeInfo};

/// Maximum number of nodes whose URLs are listed, unless others serve further routes.
const MAX_LISTED_NODES: usize = 6;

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
fn urls(nodes: &[NodeInfo], routes: &[HttpRoute]) -> Vec<Url> {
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

/// The URLs of a manifest's routes.
pub(crate) fn of_manifest(nodes: &[NodeInfo], manifest: &Manifest) -> Vec<Url> {
    at_sites(nodes, &manifest.http, &|name| {
        let component = manifest.components.get(name)?;
        Some((component.per.as_ref()?, &component.on))
    })
}

/// The URLs of a declared app.
pub(crate) fn of_app(nodes: &[NodeInfo], app: &AppInfo) -> Vec<Url> {
    at_sites(nodes, &app.http, &|name| {
        let component = app.components.iter().find(|component| component.id.name == *name)?;
        Some((component.per.as_ref()?, &component.on))
    })
}

/// The `per` and the `on` of a per-site component.
type PerSite<'a> = Option<(&'a String, &'a LabelSelector)>;

/// The URLs of `routes`. A gateway serves a per-site component only if its site has a node for it.
fn at_sites<'a>(
    nodes: &[NodeInfo],
    routes: &[HttpRoute],
    per_site: &dyn Fn(&LocalName) -> PerSite<'a>,
) -> Vec<Url> {
    let sites = routes.iter().map(|route| {
        let (label, on) = per_site(&route.component)?;
        let all = nodes.iter().map(|node| ((), &node.labels));
        Some((label, nodes_by_site(label, on, all)))
    });
    let sites: Vec<_> = sites.collect();
    let of_node = |node: &NodeInfo| {
        let served = routes.iter().zip(&sites).filter(|(_, sites)| {
            sites.as_ref().is_none_or(|(label, sites)| {
                node.labels.get(*label).is_some_and(|site| sites.contains_key(site.as_str()))
            })
        });
        let routes: Vec<HttpRoute> = served.map(|(route, _)| route.clone()).collect();
        urls(std::slice::from_ref(node), &routes)
    };
    nodes.iter().flat_map(of_node).collect()
}

/// The URLs of the first few nodes and at least one of each route, and the number of nodes that are left out.
pub(crate) fn shortened(mut urls: Vec<Url>) -> (Vec<Url>, usize) {
    let all: BTreeSet<NodeId> = urls.iter().map(|url| url.node).collect();
    let (mut nodes, mut routes) = (BTreeSet::new(), BTreeSet::new());
    urls.retain(|url| {
        let path = url.url.splitn(4, '/').nth(3).map(str::to_owned);
        let is_new = routes.insert((url.host.clone(), path));
        let is_listed = is_new || nodes.len() < MAX_LISTED_NODES || nodes.contains(&url.node);
        nodes.extend(is_listed.then_some(url.node));
        is_listed
    });
    (urls, all.len() - nodes.len())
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
            is_pattern: false,
            origins: Vec::new(),
        }
    }

    #[test]
    fn many_sites_are_listed_briefly_and_a_gateway_without_an_instance_not_at_all() {
        let manifest = "app = 'chain'\n[component.till]\nwasm = 't.wasm'\nper = 'cell'\non = { role = 'till' }\n\
            [component.office]\nwasm = 'o.wasm'\n[[http]]\ncomponent = 'till'\n\
            [[http]]\ncomponent = 'office'\npath = '/office'\non = { role = 'office' }\n";
        let nodes = (1..=100).map(|number| {
            let role = if number == 100 { "office" } else { "till" };
            let labels = [("cell".into(), number.to_string()), ("role".into(), role.into())].into();
            NodeInfo { labels, ..node(number, Some(&format!("192.0.2.{number}:80")), &[]) }
        });
        let manifest = Manifest::parse("app.toml", manifest).unwrap();
        let (urls, more) = shortened(of_manifest(&nodes.collect::<Vec<_>>(), &manifest));
        assert_eq!((urls.len(), more), (MAX_LISTED_NODES + 1, 99 - MAX_LISTED_NODES));
        assert_eq!(urls.last().unwrap().url, "http://192.0.2.100:80/office");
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
