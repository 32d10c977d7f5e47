//! The machine's IPv4 routes, from `/proc/net/route` (proc_net(5)).

use std::io;
use std::net::Ipv4Addr;

use wattle_mesh_core::gateways::Route;

/// The routes of the main table.
pub(super) fn read() -> io::Result<Vec<Route>> {
    let table = std::fs::read("/proc/net/route")?;
    Ok(String::from_utf8_lossy(&table).lines().filter_map(parse).collect())
}

/// The route in `line`, unless that is the heading, or the interface's name would not be one word to keepalived.
fn parse(line: &str) -> Option<Route> {
    let fields: Vec<&str> = line.split('\t').collect();
    let &[interface, network, router, _, _, _, _, mask, ..] = fields.as_slice() else {
        return None;
    };
    // The kernel prints the bytes of an address as a number of this machine.
    let address =
        |text| u32::from_str_radix(text, 16).ok().map(|it| Ipv4Addr::from(it.to_ne_bytes()));

    let is_plain =
        interface.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.'));
    is_plain.then_some(Route {
        interface: interface.into(),
        network: address(network)?,
        mask: address(mask)?,
        router: Some(address(router)?).filter(|router| !router.is_unspecified()),
    })
}
