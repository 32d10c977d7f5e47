//! Connection counts, in total and by client address.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use wattle_mesh_net::rate_limit_prefix;

/// Counts connections, up to a limit for all and a limit for each address.
#[derive(Debug)]
pub(super) struct Clients {
    max_total: usize,
    max_per_address: usize,
    counts: Mutex<Counts>,
}

#[derive(Debug, Default)]
struct Counts {
    total: usize,
    by_address: HashMap<IpAddr, usize>,
}

/// One counted connection, until it is dropped.
#[derive(Debug)]
pub(super) struct Client {
    clients: Arc<Clients>,
    address: Option<IpAddr>,
}

/// The limit that one more connection would exceed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum OverLimit {
    Total,
    Address,
}

impl Clients {
    pub(super) fn new(max_total: usize, max_per_address: usize) -> Self {
        Self { max_total, max_per_address, counts: Mutex::default() }
    }

    /// Counts one more connection. Without an address, only the total is limited.
    pub(super) fn enter(self: &Arc<Self>, address: Option<IpAddr>) -> Result<Client, OverLimit> {
        let address = address.map(rate_limit_prefix);
        let mut counts = self.counts();
        if counts.total >= self.max_total {
            return Err(OverLimit::Total);
        }
        if let Some(address) = address {
            let count = counts.by_address.entry(address).or_default();
            if *count >= self.max_per_address {
                return Err(OverLimit::Address);
            }
            *count += 1;
        }
        counts.total += 1;
        Ok(Client { clients: Arc::clone(self), address })
    }

    fn counts(&self) -> MutexGuard<'_, Counts> {
        self.counts.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        let mut counts = self.clients.counts();
        counts.total -= 1;
        if let Some(address) = self.address
            && let Entry::Occupied(mut count) = counts.by_address.entry(address)
        {
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_address_gets_a_share_of_the_slots_and_releases_them() {
        let clients = Arc::new(Clients::new(12, 10));
        let [one, other] = ["192.0.2.1", "2001:db8::1"].map(|text| Some(text.parse().unwrap()));
        let mut held: Vec<_> = (0..10).map(|_| clients.enter(one).unwrap()).collect();
        assert_eq!(clients.enter(one).err(), Some(OverLimit::Address));
        let elsewhere = clients.enter(other).unwrap();
        held.pop();
        let again = clients.enter(one).unwrap();
        assert_eq!(clients.enter(one).err(), Some(OverLimit::Address));
        let proxy = clients.enter(None).unwrap();
        assert_eq!(clients.enter(other).err(), Some(OverLimit::Total));
        assert_eq!(clients.enter(None).err(), Some(OverLimit::Total));
        drop((held, again, elsewhere, proxy));
        let counts = clients.counts();
        assert!(counts.total == 0 && counts.by_address.is_empty(), "{counts:?}");
    }
}
