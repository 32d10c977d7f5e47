//! Authorization of sockets. They are opened on the component's own node, so there is no second check.
//!
//! A socket connects to an address, and links mostly grant names. An address therefore counts as each name that the
//! same instance has resolved to it.

use std::collections::VecDeque;
use std::net::{IpAddr, SocketAddr};
use std::sync::LazyLock;

use wattle_contracts::id::{ComponentId, ContractId, LabelCondition as _};
use wattle_contracts::record::{
    AccessRequest, Denial, ProviderKind, ProviderSpec, Rule, SocketProtocol, hosts_allow_socket,
    socket_matches,
};

use super::Granted;
use crate::desired_state::{DesiredState, Target};

/// The contract of socket links.
pub static SOCKETS: LazyLock<ContractId> =
    LazyLock::new(|| ContractId::fixed_package("wasi", "sockets"));

/// Maximum number of pairs of a name and an address that an instance remembers. The oldest is forgotten first.
const MAX_RESOLVED: usize = 256;

/// The socket links of one component that apply on this node, each with the `hosts` of its provider.
pub struct SocketLinks<'t>(Vec<(Granted<'t>, &'t [String])>);

/// Access to one host.
#[derive(Debug)]
pub struct SocketGrant<'t> {
    /// The link that grants it. Its rate limit is not checked yet.
    pub link: Granted<'t>,
    /// The name or address that the link matches.
    pub host: String,
    /// Whether the provider lists the host other than by `*`, which makes it a dependency of the app.
    pub is_listed: bool,
}

/// The results of one instance's name lookups.
#[derive(Debug, Default)]
pub struct ResolvedNames(VecDeque<(IpAddr, String)>);

impl ResolvedNames {
    /// Records that `name` has resolved to `address`, which has passed the SSRF guard.
    pub fn insert(&mut self, name: &str, address: IpAddr) {
        let pair = (address.to_canonical(), name.to_owned());
        self.0.retain(|other| *other != pair);
        self.0.truncate(MAX_RESOLVED - 1);
        self.0.push_front(pair);
    }
}

impl<'t> SocketLinks<'t> {
    /// The links of `source`.
    pub fn of(desired: &'t DesiredState, source: &ComponentId) -> Self {
        let import = desired.links().get(source, &SOCKETS).into_iter();
        let links =
            import.flat_map(|import| import.targets().iter().map(|link| (import.contract(), link)));
        let here = links.filter(|(_, link)| link.options.require.matches(desired.labels()));
        let provided = here.filter_map(|link| match desired.target(&link.1.to) {
            Ok(Target::Provider(ProviderSpec {
                kind: ProviderKind::Sockets { hosts }, ..
            })) => Some((link, hosts.as_slice())),
            _ => None,
        });
        Self(provided.collect())
    }

    /// Checks that a link grants sockets of `protocol`.
    pub fn allow_protocol(&self, protocol: SocketProtocol) -> Result<(), Denial> {
        first_granted(
            self.0.iter().map(|((_, link), _)| link.options.grant.allows_function(protocol.name())),
        )
    }

    /// Checks that a link grants a port of `name`. Other names are not looked up, since a query itself carries data.
    pub fn allow_lookup(&self, name: &str) -> Result<SocketGrant<'t>, Denial> {
        let protocols = [SocketProtocol::Tcp, SocketProtocol::Udp].into_iter();
        let granted = protocols.filter(|protocol| self.allow_protocol(*protocol).is_ok());
        first_granted(granted.map(|protocol| self.allow_host(protocol, name, None)))
    }

    /// Checks that a link grants `peer`, by its address or by one of its `names`.
    pub fn allow_peer(
        &self,
        protocol: SocketProtocol,
        peer: SocketAddr,
        names: &ResolvedNames,
    ) -> Result<SocketGrant<'t>, Denial> {
        let address = peer.ip().to_canonical();
        let literal = if address.is_ipv6() { format!("[{address}]") } else { address.to_string() };
        let names = names.0.iter().filter(|(other, _)| *other == address).map(|(_, name)| name);
        let hosts = names.chain([&literal]);
        first_granted(hosts.map(|host| self.allow_host(protocol, host, Some(peer.port()))))
    }

    fn allow_host(
        &self,
        protocol: SocketProtocol,
        host: &str,
        port: Option<u16>,
    ) -> Result<SocketGrant<'t>, Denial> {
        first_granted(self.0.iter().map(|&(link, hosts)| {
            hosts_allow_socket(hosts, host, port)?;
            link.1.options.grant.allows(
                protocol.name(),
                &AccessRequest::Socket { host, port },
                0,
            )?;
            let lists =
                |pattern: &String| !pattern.starts_with('*') && socket_matches(pattern, host, port);
            Ok(SocketGrant { link, host: host.to_owned(), is_listed: hosts.iter().any(lists) })
        }))
    }
}

/// The first success, or else the first denial.
fn first_granted<T>(checks: impl Iterator<Item = Result<T, Denial>>) -> Result<T, Denial> {
    let mut first = None;
    for check in checks {
        match check {
            Ok(granted) => return Ok(granted),
            Err(denial) => first = first.or(Some(denial)),
        }
    }
    let unlinked = "no link grants sockets on this node: declare a provider of `wasi:sockets` with `hosts`, and add it to the component's `uses`";
    Err(first.unwrap_or_else(|| Denial::new(Rule::Contract, unlinked)))
}
