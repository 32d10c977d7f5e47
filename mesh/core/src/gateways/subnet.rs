//! The addresses that a machine may take. A wrong one could cut the site off, and with it every way to correct it.

use std::net::Ipv4Addr;

/// An IPv4 route of a machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Route {
    /// The network interface.
    pub interface: String,
    /// The network that it leads to.
    pub network: Ipv4Addr,
    /// The mask of that network.
    pub mask: Ipv4Addr,
    /// The router; `None` for a subnet of the machine itself.
    pub router: Option<Ipv4Addr>,
}

/// The reason why a machine does not take an address.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum UnfitAddress {
    /// No subnet of the machine has it.
    #[error(
        "{address} is outside of this machine's subnets ({subnets}): give the site a free address of its own network"
    )]
    OutsideSubnets {
        /// The address.
        address: Ipv4Addr,
        /// The subnets, as text.
        subnets: String,
    },
    /// It is the first or last address of the subnet.
    #[error("{0} is the network or broadcast address of its subnet: give the site a free address")]
    NotAHost(Ipv4Addr),
    /// A router has it.
    #[error("{0} is the address of this machine's router: give the site a free address")]
    Router(Ipv4Addr),
}

/// The interface on which a machine with these `routes` may hold `address`.
pub fn interface_for(address: Ipv4Addr, routes: &[Route]) -> Result<&str, UnfitAddress> {
    if routes.iter().any(|route| route.router == Some(address)) {
        return Err(UnfitAddress::Router(address));
    }

    // A default route without a router is that of a modem or a tunnel, and no subnet.
    let is_subnet = |route: &&Route| route.router.is_none() && prefix(route) >= 8;
    let subnets = || routes.iter().filter(is_subnet);
    // Of equal routes, the kernel uses the first.
    let own = subnets().filter(|route| address & route.mask == route.network).rev();
    let Some(own) = own.max_by_key(|route| prefix(route)) else {
        let all: Vec<_> = subnets().map(|it| format!("{}/{}", it.network, prefix(it))).collect();
        let subnets = if all.is_empty() { "none".into() } else { all.join(", ") };
        return Err(UnfitAddress::OutsideSubnets { address, subnets });
    };

    if address == own.network || address == own.network | !own.mask {
        return Err(UnfitAddress::NotAHost(address));
    }
    Ok(&own.interface)
}

fn prefix(route: &Route) -> u32 {
    route.mask.to_bits().leading_ones()
}
