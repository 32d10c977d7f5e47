//! Connection limits, by operator and by source address.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;
use wattle_contracts::id::OperatorKey;
use wattle_mesh_core::rate_limiter::{Config, ConnectionRateLimiter, RateLimited};
use wattle_mesh_core::time::Time;
use wattle_mesh_net::rate_limit_prefix;
use wattle_node_base::lock;

/// Maximum number of unauthenticated connections. It is sixteen times the limit per address, so that it takes many
/// addresses to lock out other clients.
const MAX_UNAUTHENTICATED: usize = 256;

/// Maximum number of authenticated connections, in total and per operator. One operator can't lock out the others.
const MAX_AUTHENTICATED: usize = 64;
const OF_ONE_OPERATOR: usize = 16;

/// Rate limit of invalid tokens per address: the burst size, and the delay for each further token.
const MAX_BAD_TOKENS: u32 = 20;
const BAD_TOKEN_INTERVAL: Duration = Duration::from_secs(3);

/// Counts the open connections.
pub(in crate::api) struct ConnectionLimiter {
    started: Instant,
    by_address: Mutex<ConnectionRateLimiter<IpAddr>>,
    /// Counts tokens that were not valid.
    failed_tokens: Mutex<ConnectionRateLimiter<IpAddr>>,
    unauthenticated: Arc<Semaphore>,
    authenticated: Arc<Semaphore>,
    operators: Mutex<BTreeMap<OperatorKey, usize>>,
}

/// The slot of one connection.
pub(in crate::api) struct ConnectionSlot {
    limiter: Arc<ConnectionLimiter>,
    from: SocketAddr,
    held: Mutex<Held>,
}

enum Held {
    /// Held by an unauthenticated caller.
    Waiting { _permit: OwnedSemaphorePermit },
    /// Held by an operator.
    Inside { _permit: OwnedSemaphorePermit, operator: OperatorKey },
}

/// The reason why a connection gets no slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(in crate::api) enum NoSlot {
    /// Its address has too many connections, or connects too often.
    #[error(transparent)]
    RateLimited(#[from] RateLimited),
    /// All slots are taken.
    #[error("too many connections to the API at once")]
    Full,
    /// This operator has too many connections.
    #[error("this operator already has {OF_ONE_OPERATOR} connections to the API")]
    Operator,
}

impl ConnectionLimiter {
    pub(super) fn new() -> Self {
        let bad = Config {
            pending: usize::MAX,
            burst: MAX_BAD_TOKENS,
            every: BAD_TOKEN_INTERVAL,
            addresses: 4096,
        };
        Self {
            started: Instant::now(),
            by_address: Mutex::new(ConnectionRateLimiter::new(Config::default())),
            failed_tokens: Mutex::new(ConnectionRateLimiter::new(bad)),
            unauthenticated: Arc::new(Semaphore::new(MAX_UNAUTHENTICATED)),
            authenticated: Arc::new(Semaphore::new(MAX_AUTHENTICATED)),
            operators: Mutex::default(),
        }
    }

    /// Allocates a slot for a new connection.
    pub(super) fn check(self: &Arc<Self>, from: SocketAddr) -> Result<ConnectionSlot, NoSlot> {
        let mut by_address = lock(&self.by_address);
        let address = rate_limit_prefix(from.ip());
        by_address.check(self.now(), address)?;
        let Ok(_permit) = Arc::clone(&self.unauthenticated).try_acquire_owned() else {
            by_address.done(&address);
            return Err(NoSlot::Full);
        };
        let held = Mutex::new(Held::Waiting { _permit });
        Ok(ConnectionSlot { limiter: Arc::clone(self), from, held })
    }

    fn now(&self) -> Time {
        Time::since_start(self.started.elapsed())
    }
}

impl ConnectionSlot {
    /// The client's address.
    pub(in crate::api) fn from(&self) -> IpAddr {
        self.from.ip()
    }

    /// Whether the address is rate-limited because of invalid tokens. Authenticated connections from the same address
    /// are not affected.
    pub(in crate::api) fn is_limited(&self) -> bool {
        let waits = matches!(*lock(&self.held), Held::Waiting { .. });
        waits && lock(&self.limiter.failed_tokens).is_limited(self.limiter.now(), &self.address())
    }

    /// Counts an invalid token from this address.
    pub(in crate::api) fn count_invalid_token(&self) {
        // The limit is enforced when the next token arrives.
        let _ = lock(&self.limiter.failed_tokens).check(self.limiter.now(), self.address());
    }

    /// Marks the connection as authenticated by `operator`.
    pub(in crate::api) fn mark_authenticated(&self, operator: OperatorKey) -> Result<(), NoSlot> {
        let mut held = lock(&self.held);
        if matches!(*held, Held::Inside { .. }) {
            return Ok(());
        }
        let mut operators = lock(&self.limiter.operators);
        let count = operators.get(&operator).copied().unwrap_or_default();
        if count >= OF_ONE_OPERATOR {
            return Err(NoSlot::Operator);
        }
        let permit = Arc::clone(&self.limiter.authenticated).try_acquire_owned();
        *held = Held::Inside { _permit: permit.map_err(|_| NoSlot::Full)?, operator };
        operators.insert(operator, count + 1);
        drop(operators);
        lock(&self.limiter.by_address).done(&self.address());
        Ok(())
    }

    fn address(&self) -> IpAddr {
        rate_limit_prefix(self.from.ip())
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        match &*lock(&self.held) {
            Held::Waiting { .. } => lock(&self.limiter.by_address).done(&self.address()),
            Held::Inside { operator, .. } => {
                let mut operators = lock(&self.limiter.operators);
                match operators.get_mut(operator) {
                    Some(count) if *count > 1 => *count -= 1,
                    _ => drop(operators.remove(operator)),
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ANN: OperatorKey = OperatorKey::from_bytes([1; 32]);
    const BOB: OperatorKey = OperatorKey::from_bytes([2; 32]);

    fn at(text: &str) -> SocketAddr {
        text.parse().unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn one_operator_cannot_take_all_slots() {
        let limiter = Arc::new(ConnectionLimiter::new());
        let come = |port: usize, who| {
            let slot = limiter.check(at(&format!("192.0.2.{port}:1"))).unwrap();
            slot.mark_authenticated(who).map(|()| slot)
        };
        let places: Vec<ConnectionSlot> =
            (0..OF_ONE_OPERATOR).map(|n| come(n, ANN).unwrap()).collect();
        assert_eq!(come(100, ANN).err(), Some(NoSlot::Operator));
        let other = come(101, BOB).unwrap();
        drop(places);
        come(102, ANN).unwrap();
        drop(other);
        assert!(lock(&limiter.operators).is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn strangers_get_limited_slots_and_do_not_displace_authenticated_clients() {
        let limiter = Arc::new(ConnectionLimiter::new());
        let known = limiter.check(at("192.0.2.9:1")).unwrap();
        known.mark_authenticated(BOB).unwrap();
        let mut by_address = Vec::new();
        let full = loop {
            match limiter.check(at("192.0.2.1:1")) {
                Ok(slot) => by_address.push(slot),
                Err(full) => break full,
            }
        };
        assert_eq!(full, NoSlot::RateLimited(RateLimited::TooManyPending));
        assert_eq!(by_address.len(), Config::default().pending);
        for other in 2..=MAX_UNAUTHENTICATED / Config::default().pending {
            while let Ok(slot) = limiter.check(at(&format!("192.0.2.{other}:1"))) {
                by_address.push(slot);
            }
        }
        assert_eq!(by_address.len(), MAX_UNAUTHENTICATED);
        assert_eq!(limiter.check(at("192.0.2.99:1")).err(), Some(NoSlot::Full));
        known.mark_authenticated(BOB).unwrap();
        // Each slot is released once, whether its client disconnects or authenticates.
        by_address[0].mark_authenticated(BOB).unwrap();
        drop(by_address);
        assert_eq!(limiter.unauthenticated.available_permits(), MAX_UNAUTHENTICATED);
        assert_eq!(limiter.authenticated.available_permits(), MAX_AUTHENTICATED - 1);
        let again: Vec<ConnectionSlot> =
            (0..16).map_while(|_| limiter.check(at("192.0.2.1:1")).ok()).collect();
        assert_eq!(again.len(), 16);
    }

    #[tokio::test(start_paused = true)]
    async fn only_clients_with_bad_tokens_are_throttled() {
        let limiter = Arc::new(ConnectionLimiter::new());
        let (liar, other) =
            (limiter.check(at("192.0.2.1:1")).unwrap(), limiter.check(at("192.0.2.2:1")).unwrap());
        for _ in 0..MAX_BAD_TOKENS {
            assert!(!liar.is_limited());
            liar.count_invalid_token();
        }
        assert!(liar.is_limited() && !other.is_limited());
        let authenticated = limiter.check(at("192.0.2.1:2")).unwrap();
        authenticated.mark_authenticated(BOB).unwrap();
        assert!(!authenticated.is_limited());
        tokio::time::advance(BAD_TOKEN_INTERVAL).await;
        assert!(!liar.is_limited());
    }
}
