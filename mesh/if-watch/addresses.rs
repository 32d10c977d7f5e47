//! The set of local addresses, as reported by the kernel (rtnetlink(7)).

use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;

use ipnet::IpNet;
use rtnetlink::packet_route::address::{AddressAttribute, AddressMessage};

use crate::{FLOATING_LABEL, IfEvent};

/// The interface index of an address, and the peer address on a point-to-point link.
type AddressBinding = (u32, Option<IpAddr>);

/// This machine's addresses, and the changes that have not been reported yet.
#[derive(Debug, Default)]
pub(crate) struct Addresses {
    /// Several interfaces may share an address. It stays up until the last of them drops it.
    places: BTreeMap<IpAddr, Vec<AddressBinding>>,
    events: VecDeque<IfEvent>,
}

impl Addresses {
    pub(crate) fn next_event(&mut self) -> Option<IfEvent> {
        self.events.pop_front()
    }

    /// Handles a new address. The kernel repeats this message whenever the address's attributes change.
    pub(crate) fn add(&mut self, message: &AddressMessage) {
        let Some((network, place)) = read(message) else { return };
        let places = self.places.entry(network.addr()).or_default();
        if places.is_empty() {
            self.events.push_back(IfEvent::Up(network));
        }
        if !places.contains(&place) {
            places.push(place);
        }
    }

    /// Handles the removal of an address.
    pub(crate) fn remove(&mut self, message: &AddressMessage) {
        let Some((network, place)) = read(message) else { return };
        let Some(places) = self.places.get_mut(&network.addr()) else { return };
        places.retain(|other| *other != place);
        if places.is_empty() {
            self.places.remove(&network.addr());
            self.events.push_back(IfEvent::Down(network));
        }
    }
}

/// Extracts the local address. On a point-to-point link it is `Local`, and `Address` is the peer's.
/// IPv6 sets `Local` only on such links.
fn read(message: &AddressMessage) -> Option<(IpNet, AddressBinding)> {
    let attributes = || message.attributes.iter();
    if attributes()
        .any(|it| matches!(it, AddressAttribute::Label(label) if label == FLOATING_LABEL))
    {
        return None;
    }
    let address = attributes().find_map(|attribute| match attribute {
        AddressAttribute::Address(address) => Some(*address),
        _ => None,
    });
    let local = attributes().find_map(|attribute| match attribute {
        AddressAttribute::Local(address) => Some(*address),
        _ => None,
    });
    let own = local.or(address)?;
    let other_end = address.filter(|address| *address != own);
    let network = IpNet::new(own, message.header.prefix_len).ok()?;
    Some((network, (message.header.index, other_end)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(index: u32, attributes: &[AddressAttribute]) -> AddressMessage {
        let mut message = AddressMessage::default();
        (message.header.index, message.header.prefix_len) = (index, 32);
        message.attributes = attributes.to_vec();
        message
    }

    fn link(index: u32, own: &str, other_end: &str) -> AddressMessage {
        let [own, other_end] = [own, other_end].map(|address| address.parse().unwrap());
        message(index, &[AddressAttribute::Address(other_end), AddressAttribute::Local(own)])
    }

    fn up(address: &str) -> Option<IfEvent> {
        Some(IfEvent::Up(IpNet::new(address.parse().unwrap(), 32).unwrap()))
    }

    fn down(address: &str) -> Option<IfEvent> {
        Some(IfEvent::Down(IpNet::new(address.parse().unwrap(), 32).unwrap()))
    }

    #[test]
    fn the_peer_address_of_a_link_is_not_a_local_address() {
        let mut addresses = Addresses::default();
        addresses.add(&link(1, "10.0.0.1", "10.0.0.2"));
        addresses.add(&link(2, "fd00::1", "fd00::2"));
        addresses.add(&link(3, "192.0.2.1", "192.0.2.1"));
        // IPv6 addresses of ordinary interfaces are reported in this form.
        addresses.add(&message(3, &[AddressAttribute::Address("fd01::1".parse().unwrap())]));
        for own in ["10.0.0.1", "fd00::1", "192.0.2.1", "fd01::1"] {
            assert_eq!(addresses.next_event(), up(own));
        }
        assert_eq!(addresses.next_event(), None);
    }

    #[test]
    fn a_floating_address_is_not_reported() {
        let mut addresses = Addresses::default();
        let mut floating = link(1, "10.0.0.9", "10.0.0.9");
        floating.attributes.push(AddressAttribute::Label(FLOATING_LABEL.into()));
        addresses.add(&floating);
        assert_eq!(addresses.next_event(), None);
    }

    #[test]
    fn an_address_on_several_links_stays_until_the_last_link_is_gone() {
        let mut addresses = Addresses::default();
        let links = [
            link(1, "10.0.0.1", "10.0.0.2"),
            link(1, "10.0.0.1", "10.0.0.3"),
            link(2, "10.0.0.1", "10.0.0.2"),
        ];
        links.iter().chain(&links).for_each(|link| addresses.add(link));
        assert_eq!((addresses.next_event(), addresses.next_event()), (up("10.0.0.1"), None));
        let [first, second, last] = &links;
        [first, second, first].iter().for_each(|link| addresses.remove(link));
        assert_eq!(addresses.next_event(), None);
        addresses.remove(last);
        assert_eq!((addresses.next_event(), addresses.next_event()), (down("10.0.0.1"), None));
    }
}
