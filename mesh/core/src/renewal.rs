//! Decides which certificates a renewer renews, and when. A renewer is a node to which the
//! authority has delegated this.
//!
//! A certificate is due when a third of its lifetime is left, or a third of the lifetime that the
//! renewer grants if that is shorter. With several renewers, one starts and the others follow in
//! turn as long as no renewal appears. So a certificate is usually renewed once, and on each side
//! of a partition by a renewer on that side. The order differs for each certificate, and all
//! renewers compute the same one.
//!
//! Only live members are renewed. A node that was not seen by the end of its [`GRACE_PERIOD`] is no
//! longer a member, and needs the authority to rejoin. The nodes of offline sites count as live, and
//! are due earlier ([`EarlyRenewal`](crate::bundles::EarlyRenewal)).
//!
//! Bounds: [`MAX_AT_ONCE`] certificates at a time, and as many remembered as were issued within
//! [`RETRY_INTERVAL`].

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use wattle_contracts::id::{Digest, NodeId};
use wattle_contracts::trust::{DelegationBody, UnixMillis, ValidityPeriod};

use super::rights::GRACE_PERIOD;

/// A certificate is renewed when its lifetime divided by this number is left.
pub const RENEWAL_FRACTION: u32 = 3;

/// Maximum number of certificates renewed at a time.
pub const MAX_AT_ONCE: usize = 16;

/// Maximum time after which a renewal that has had no effect is repeated.
pub const RETRY_INTERVAL: Duration = Duration::from_secs(30);

/// Number of renewers that get a turn of their own. All others share the last turn.
const MAX_STAGGERED_RENEWERS: u32 = 5;

/// Maximum number of early renewals of one certificate within its lifetime.
const MAX_RENEWALS_PER_LIFETIME: u32 = 10;

/// A member whose certificate expires.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ExpiringMember {
    /// The node.
    pub node: NodeId,
    /// The validity period of its certificate.
    pub validity: ValidityPeriod,
    /// The time that a renewal may need to reach the nodes that check it; zero over a network.
    pub lead: Duration,
}

/// The recent renewals of one renewer.
#[derive(Debug)]
pub struct Renewals {
    me: NodeId,
    given: BTreeMap<NodeId, UnixMillis>,
}

impl Renewals {
    /// A renewer that has renewed nothing yet.
    pub fn new(me: NodeId) -> Self {
        Self { me, given: BTreeMap::new() }
    }

    /// The live members whose certificates this node renews now. `renewers` are the available
    /// renewers.
    pub fn due(
        &mut self,
        now: UnixMillis,
        delegation: &DelegationBody,
        renewers: &BTreeSet<NodeId>,
        members: impl IntoIterator<Item = ExpiringMember>,
    ) -> Vec<NodeId> {
        self.given.retain(|_, at| now.0.abs_diff(at.0) < millis(RETRY_INTERVAL));
        if now < delegation.issued || now > delegation.expires {
            return Vec::new();
        }
        let is_due = |member: &ExpiringMember| {
            let part = last_part(member.validity, delegation.certificate_lifetime);
            let turn = turn(self.me, member.node, renewers);
            // A lead that exceeds the lifetime must not make each renewal due at once.
            let lifetime = delegation.certificate_lifetime;
            let start = part.max(member.lead.min(lifetime - lifetime / MAX_RENEWALS_PER_LIFETIME));
            let left = start - part * turn / (2 * MAX_STAGGERED_RENEWERS);
            let from = member.validity.until.0.saturating_sub(millis(left));
            let until = member.validity.until.plus(GRACE_PERIOD);
            let pause = millis(part / MAX_STAGGERED_RENEWERS);
            let is_given =
                self.given.get(&member.node).is_some_and(|at| now.0.abs_diff(at.0) < pause);
            now.0 >= from && now <= until && !is_given
        };
        let mut due: Vec<ExpiringMember> = members.into_iter().filter(is_due).collect();
        due.sort_by_key(|member| (member.validity.until, member.node));
        due.truncate(MAX_AT_ONCE);
        self.given.extend(due.iter().map(|member| (member.node, now)));
        due.into_iter().map(|member| member.node).collect()
    }
}

/// The last part of a certificate's time, in which it is renewed.
fn last_part(validity: ValidityPeriod, certificate_lifetime: Duration) -> Duration {
    validity.length().min(certificate_lifetime) / RENEWAL_FRACTION
}

/// This renewer's position, from zero, in the order in which renewers renew the certificate of
/// `node`.
fn turn(me: NodeId, node: NodeId, renewers: &BTreeSet<NodeId>) -> u32 {
    let rank =
        |renewer: NodeId| Digest::of(&[node.as_bytes().as_slice(), renewer.as_bytes()].concat());
    let mine = rank(me);
    let before = renewers.iter().filter(|other| **other != me && rank(**other) < mine).count();
    u32::try_from(before).unwrap_or(MAX_STAGGERED_RENEWERS).min(MAX_STAGGERED_RENEWERS)
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
