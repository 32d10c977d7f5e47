//! Opens and closes the listeners of the site's endpoints, as apps declare them.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::{AbortHandle, abortable};
use futures::stream::FuturesUnordered;
use socket2::{Domain, Socket, Type};
use tokio::net::TcpListener;
use tokio::time::{Instant, sleep};
use wattle_mesh_core::gateways::Endpoint;
use wattle_mesh_net::WallClock;

use super::certificate::SiteTls;
use super::{Served, ServedEndpoint, SiteGateway};
use crate::gateway::Entrance;

/// Interval between two checks of a node that has endpoints.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The length of a listener's queue, as in the standard library.
const BACKLOG: i32 = 1024;

/// A listener of `--http` or `--https`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::gateway) struct OwnListener {
    pub(in crate::gateway) address: SocketAddr,
    pub(in crate::gateway) https: bool,
}

/// The listeners of the endpoints, and their certificate.
pub(in crate::gateway) struct Listeners {
    site: Arc<SiteGateway>,
    own: Vec<OwnListener>,
    open: BTreeMap<OwnListener, AbortHandle>,
    tls: SiteTls,
}

/// The reason why a gateway does not serve an endpoint.
#[derive(Debug, thiserror::Error)]
enum Unserved {
    #[error(
        "no node of this site is a gateway for other machines: start one with --http 0.0.0.0:8080"
    )]
    NoGateway,
    #[error("{address} is the own address of {node}: give the site a free address")]
    Taken { address: IpAddr, node: String },
    #[error("this node serves {} on port {}: give [gateway] another `port`", if .0.https { "HTTPS" } else { "HTTP" }, .0.address.port())]
    OtherScheme(OwnListener),
    #[error(
        "can't listen on {address}: {why}; give [gateway] another `port` (below 1024, only the system service and root may)"
    )]
    Listen { address: SocketAddr, why: io::Error },
}

/// The way in which an endpoint is served.
enum Way {
    /// By other nodes only.
    Elsewhere,
    /// By a listener of `--http` or `--https`, with the latter's certificate.
    Shared,
    /// By a listener of its own.
    Separate(OwnListener),
}

impl Listeners {
    pub(in crate::gateway) fn new(site: Arc<SiteGateway>, own: Vec<OwnListener>) -> Self {
        Self { site, own, open: BTreeMap::new(), tls: SiteTls::default() }
    }

    /// Follows the apps and accepts connections, for as long as it is polled.
    pub(in crate::gateway) async fn run(mut self, entrance: &Entrance) {
        let mut changes = self.site.state.watch_desired();
        let mut accepting = FuturesUnordered::new();
        loop {
            changes.mark_unchanged();
            let desired = self.site.state.desired();
            let (endpoints, conflicts) = Endpoint::all(desired.apps(), desired.labels());
            let is_idle = endpoints.is_empty();
            let mut problems: Vec<String> = conflicts.iter().map(ToString::to_string).collect();

            let mut ways = Vec::new();
            let takes_part = !desired.is_in_closed_site() && !self.site.state.is_shut_out();
            for endpoint in endpoints.into_iter().filter(|_| takes_part) {
                match self.way_of(&endpoint) {
                    Ok(Way::Elsewhere) => {}
                    Ok(Way::Shared) => ways.push((endpoint, None)),
                    Ok(Way::Separate(listener)) => ways.push((endpoint, Some(listener))),
                    Err(why) => problems.push(why.to_string()),
                }
            }

            // A listener that changes its scheme frees its port when it is polled next, and returns with the next check.
            self.open.retain(|open, handle| {
                let is_wanted = ways.iter().any(|(_, listener)| *listener == Some(*open));
                if !is_wanted {
                    handle.abort();
                }
                is_wanted
            });
            ways.retain(|(_, listener)| {
                let Some(wanted) = listener.filter(|it| !self.open.contains_key(it)) else {
                    return true;
                };
                let opened = listen(wanted.address).and_then(|socket| {
                    let tls = wanted.https.then(|| self.tls.acceptor()).transpose()?;
                    let (task, handle) = abortable(entrance.admit(socket, tls));
                    accepting.push(task);
                    self.open.insert(wanted, handle);
                    Ok(())
                });
                let failure =
                    opened.err().map(|why| Unserved::Listen { address: wanted.address, why });
                problems.extend(failure.as_ref().map(ToString::to_string));
                failure.is_none()
            });
            self.publish(ways, problems);

            let pause = async {
                if is_idle { std::future::pending().await } else { sleep(CHECK_INTERVAL).await }
            };
            let accept = async {
                while accepting.next().await.is_some() {}
                std::future::pending::<()>().await;
            };
            tokio::select! {
                () = accept => {}
                () = pause => {}
                changed = changes.changed() => if changed.is_err() { return },
            }
        }
    }

    fn way_of(&self, endpoint: &Endpoint) -> Result<Way, Unserved> {
        // A gateway on the loopback address is meant to be hidden from the network.
        let is_usable =
            |address: &SocketAddr| endpoint.address.is_none() || !address.ip().is_loopback();
        let Some(gateway) = self.own.iter().find(|own| is_usable(&own.address)) else {
            let (view, site) = (self.site.state.view().unwrap_or_default(), self.site.state.cell());
            let neighbours = view.nodes.values().filter(|node| node.cell == site);
            let announced = neighbours.filter_map(|node| node.about.http.as_deref());
            let mut addresses =
                announced.filter_map(|it| it.trim_start_matches("https://").parse().ok());
            return if addresses.any(|it| is_usable(&it)) {
                Ok(Way::Elsewhere)
            } else {
                Err(Unserved::NoGateway)
            };
        };

        if let Some(address) = endpoint.address
            && let Some(node) = self.site.owner_of(address)
        {
            return Err(Unserved::Taken { address: address.into(), node });
        }

        let ip = endpoint.address.map_or(gateway.address.ip(), IpAddr::from);
        let covers = |own: &&OwnListener| {
            own.address.port() == endpoint.port
                && (own.address.ip() == ip || own.address.ip().is_unspecified())
        };
        match self.own.iter().find(covers) {
            Some(own) if own.https == endpoint.https => Ok(Way::Shared),
            Some(own) => Err(Unserved::OtherScheme(*own)),
            None => {
                let address = SocketAddr::new(ip, endpoint.port);
                Ok(Way::Separate(OwnListener { address, https: endpoint.https }))
            }
        }
    }

    /// Renews the certificate if that is due, and records the state.
    fn publish(&mut self, ways: Vec<(Endpoint, Option<OwnListener>)>, problems: Vec<String>) {
        let needs_certificate =
            |listener: &Option<OwnListener>| listener.is_some_and(|it| it.https);
        let secure = ways.iter().filter(|(_, listener)| needs_certificate(listener));
        let hosts: BTreeSet<_> = secure.flat_map(|(it, _)| it.hosts.iter().cloned()).collect();
        let now = WallClock::default().now();
        let certificate_problem = self.tls.follow(&self.site, &hosts, now);

        let endpoints = ways.into_iter().map(|(endpoint, listener)| {
            let lacks_certificate =
                needs_certificate(&listener) && !self.tls.serves(&endpoint.hosts, now);
            ServedEndpoint { endpoint, lacks_certificate }
        });
        let next = Served {
            checked: Some(Instant::now()),
            endpoints: endpoints.collect(),
            certified_until: self.tls.expires(),
            address_problems: problems,
            certificate_problems: certificate_problem.into_iter().collect(),
        };

        let mut served = self.site.served();
        let all =
            |of: &Served| [of.address_problems.clone(), of.certificate_problems.clone()].concat();
        let known = all(&served);
        for problem in all(&next).iter().filter(|problem| !known.contains(problem)) {
            tracing::warn!("the site's URL needs attention: {problem}");
        }
        *served = next;
    }
}

/// Listens on `address`, which this machine need not have yet.
fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    socket.set_reuse_address(true)?;
    #[cfg(target_os = "linux")]
    if address.is_ipv4() {
        socket.set_freebind_v4(true)?;
    }
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    TcpListener::from_std(socket.into())
}
