//! The line to a peer: its transport, and the rule by which timeouts follow its round trip.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// Number of round trips that a timeout allows for: one for the exchange, and the others for lost
/// packets.
const ROUND_TRIPS: u32 = 4;

/// Maximum round trip that extends a timeout. A peer can't hold resources for longer by delaying
/// its packets.
pub const MAX_ROUND_TRIP: Duration = Duration::from_secs(15);

/// The protocol under a connection, the preferred one first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Transport {
    /// QUIC over UDP.
    Quic,
    /// TLS over TCP, directly or through an HTTP proxy.
    Tcp,
}

impl Transport {
    /// The transport of a multiaddress in text.
    pub fn of_address(address: &str) -> Self {
        if address.split('/').nth(3) == Some("tcp") { Self::Tcp } else { Self::Quic }
    }

    /// Whether an address can be dialled over this transport. `HOST:PORT` stands for both.
    pub fn is_offered_at(self, address: &str) -> bool {
        Self::of_address(address) == self || (address.contains(':') && !address.contains('/'))
    }

    /// The name used in output.
    pub fn name(self) -> &'static str {
        match self {
            Self::Quic => "quic",
            Self::Tcp => "tcp",
        }
    }
}

impl fmt::Display for Transport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The timeout of one exchange with a peer, which is `base` on a local network.
pub fn timeout(base: Duration, round_trip: Duration) -> Duration {
    base.saturating_add(round_trip.min(MAX_ROUND_TRIP) * ROUND_TRIPS)
}

/// Whether the join address `text` names the socket of `multiaddress`, in that form or as `HOST:PORT`.
pub(crate) fn names(text: &str, multiaddress: &str) -> bool {
    let mut parts = multiaddress.split('/').skip(2).step_by(2);
    let Some((host, port)) = parts.next().zip(parts.next()) else { return text == multiaddress };
    text.strip_prefix(multiaddress).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
        || text
            .rsplit_once(':')
            .is_some_and(|(named, at)| (named.trim_matches(['[', ']']), at) == (host, port))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_timeout_grows_with_the_round_trip_up_to_a_bound() {
        let seconds = Duration::from_secs;
        assert_eq!(timeout(seconds(5), Duration::ZERO), seconds(5));
        assert_eq!(timeout(seconds(5), seconds(5)), seconds(25));
        assert_eq!(timeout(seconds(5), Duration::MAX), seconds(65));
    }

    #[test]
    fn a_host_that_is_named_tcp_does_not_decide_the_transport() {
        assert_eq!(Transport::of_address("/dns/tcp/udp/4747/quic-v1"), Transport::Quic);
        assert_eq!(Transport::of_address("/dns/udp/tcp/443"), Transport::Tcp);
    }
}
