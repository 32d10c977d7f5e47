//! The state of one dial target, and the time of its next attempt.

use std::collections::BTreeMap;
use std::time::Duration;

use rand::Rng;
use wattle_contracts::id::NodeId;

use super::{Config, MAX_ADDRESS, MAX_ADDRESSES, jittered};
use crate::line::{self, Transport};
use crate::time::Time;

/// A target to dial.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum DialTarget {
    /// A node.
    Node(NodeId),
    /// The node that answers at this address. Kept forever, also after a node answered there:
    /// another may have moved in.
    Address(String),
}

/// The source of a hint, the most trustworthy first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum HintSource {
    /// An operator gave it at the start, or an invitation holds it.
    Flag,
    /// The directory of the nodes on this machine.
    HostDirectory,
    /// Multicast DNS.
    Mdns,
    /// It connected to this node.
    InboundHandshake,
    /// It was admitted in an earlier run of this node ([`super::Redial::to_remember`]).
    Remembered,
    /// Another node reported it.
    Told,
}

impl HintSource {
    /// Whether it shows that the target is up now, rather than that it once was.
    pub(super) fn is_first_hand(self) -> bool {
        matches!(self, HintSource::Flag | HintSource::HostDirectory | HintSource::Mdns)
    }

    /// Whether the target most likely has the same hint about this node.
    pub(super) fn is_mutual(self) -> bool {
        matches!(self, HintSource::HostDirectory | HintSource::Mdns | HintSource::Told)
    }
}

#[derive(Debug)]
struct Address {
    source: HintSource,
    heard: Time,
    /// When a connection was last made there.
    worked: Option<Time>,
}

/// One target.
#[derive(Debug)]
pub(super) struct Entry {
    addresses: BTreeMap<String, Address>,
    found_by: HintSource,
    source: HintSource,
    heard: Time,
    admitted: bool,
    /// The time at which it was first admitted, or last gained an address.
    learned: Time,
    failures: u32,
    next: Time,
    begun: Time,
    last_fresh: Option<Time>,
    led_to: Option<NodeId>,
    /// When the last connection to it was gone. [`Time::ZERO`] if there was none in this run.
    lost: Time,
}

impl Entry {
    pub(super) fn new(next: Time, source: HintSource, now: Time) -> Self {
        Self {
            addresses: BTreeMap::new(),
            found_by: source,
            source,
            heard: now,
            admitted: false,
            learned: now,
            failures: 0,
            next,
            begun: Time::ZERO,
            last_fresh: None,
            led_to: None,
            lost: Time::ZERO,
        }
    }

    pub(super) fn hinted(&mut self, now: Time, source: HintSource) {
        // Only admitted nodes are remembered.
        if source == HintSource::Remembered {
            self.belongs(now);
        }
        self.source = self.source.min(source);
        self.heard = now;
    }

    /// True if the address was not known.
    pub(super) fn add_address(&mut self, now: Time, address: String, source: HintSource) -> bool {
        if address.is_empty() || address.len() > MAX_ADDRESS {
            return false;
        }
        if let Some(known) = self.addresses.get_mut(&address) {
            known.source = known.source.min(source);
            known.heard = now;
            return false;
        }
        self.addresses.insert(address.clone(), Address { source, heard: now, worked: None });
        if self.addresses.len() > MAX_ADDRESSES {
            let mut alike = self.addresses();
            alike.retain(|other| Transport::of_address(other) == Transport::of_address(&address));
            for worst in alike.iter().skip(MAX_ADDRESSES) {
                self.addresses.remove(worst);
            }
        }
        let kept = self.addresses.contains_key(&address);
        if kept {
            self.learned = now;
        }
        kept
    }

    /// The addresses, the most promising first: by the last successful connection, then by
    /// transport, then by the trustworthiness of the source, then the most recently named.
    pub(super) fn addresses(&self) -> Vec<String> {
        use std::cmp::Reverse;
        let mut sorted: Vec<_> = self.addresses.iter().collect();
        sorted.sort_by_key(|(text, address)| {
            let transport = Transport::of_address(text);
            (Reverse(address.worked), transport, address.source, Reverse(address.heard), *text)
        });
        sorted.into_iter().map(|(text, _)| text.clone()).collect()
    }

    pub(super) fn knows(&self, address: &str) -> bool {
        self.addresses.contains_key(address)
    }

    /// Whether one of its addresses is the join address `text`, in either form.
    pub(super) fn is_at(&self, text: &str) -> bool {
        self.addresses.keys().any(|address| line::names(text, address))
    }

    pub(super) fn has_failed(&self) -> bool {
        self.failures > 0
    }

    pub(super) fn has_addresses(&self) -> bool {
        !self.addresses.is_empty()
    }

    pub(super) fn admitted(&mut self, now: Time, address: Option<String>) {
        self.belongs(now);
        self.failures = 0;
        if let Some(address) = address {
            self.add_address(now, address.clone(), HintSource::Remembered);
            if let Some(known) = self.addresses.get_mut(&address) {
                known.worked = Some(now);
            }
        }
    }

    fn belongs(&mut self, now: Time) {
        if !self.admitted {
            self.learned = now;
        }
        self.admitted = true;
    }

    pub(super) fn answered_by(&mut self, node: NodeId) {
        self.led_to = Some(node);
        self.failures = 0;
    }

    /// Resets the backoff after evidence that the target is up. This is rate-limited, so that an
    /// endlessly repeated false alarm does not cause endless dialling.
    pub(super) fn start_afresh(&mut self, now: Time, first: Time, every: Duration) {
        if self.last_fresh.is_some_and(|last| now.since(last) < every) {
            return;
        }
        self.last_fresh = Some(now);
        self.failures = 0;
        self.next = self.next.min(first);
    }

    pub(super) fn need(&mut self, now: Time) {
        if self.failures == 0 {
            self.next = self.next.min(now);
        }
    }

    pub(super) fn hurry(&mut self, latest: Time) {
        self.next = self.next.min(latest);
    }

    pub(super) fn lost(&mut self, now: Time) {
        self.lost = now;
    }

    /// The time at which it was lost, if it is a member and attempts have failed since.
    pub(super) fn lost_and_failing(&self) -> Option<Time> {
        (self.admitted && self.failures > 0).then_some(self.lost)
    }

    pub(super) fn reset(&mut self, next: Time) {
        self.failures = 0;
        self.next = next;
    }

    pub(super) fn begin(&mut self, now: Time) -> Vec<String> {
        self.begun = now;
        self.addresses()
    }

    pub(super) fn failed(&mut self, now: Time, config: Config, rng: &mut impl Rng) {
        let doublings = self.failures.min(20);
        self.failures = self.failures.saturating_add(1);
        let wait = config.first.saturating_mul(1 << doublings).min(config.slowest);
        self.next = now.plus(jittered(wait, rng));
    }

    pub(super) fn next(&self) -> Time {
        self.next
    }

    pub(super) fn begun(&self) -> Time {
        self.begun
    }

    pub(super) fn source(&self) -> HintSource {
        self.source
    }

    pub(super) fn found_by(&self) -> HintSource {
        self.found_by
    }

    pub(super) fn heard(&self) -> Time {
        self.heard
    }

    pub(super) fn learned(&self) -> Time {
        self.learned
    }

    pub(super) fn was_admitted(&self) -> bool {
        self.admitted
    }

    /// Whether it is trusted, rather than a hint that anybody could forge.
    pub(super) fn is_trusted(&self) -> bool {
        self.admitted || matches!(self.source, HintSource::Flag | HintSource::HostDirectory)
    }

    pub(super) fn led_to(&self) -> Option<NodeId> {
        self.led_to
    }
}
