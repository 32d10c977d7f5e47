//! Throttles the events that a member can trigger at will. A member chooses the names in its calls, and so can invent any
//! number of kinds. Each therefore has a [`Throttle`] and an allowance of its own, and its flood hides nobody else's events.

use std::collections::HashMap;
use std::mem::{Discriminant, discriminant};
use std::time::Instant;

use wattle_contracts::audit::AuditEvent;
use wattle_contracts::id::NodeId;

use super::throttle::{PERIOD, Throttle};

/// Number of entries of one class that a member may cause at once. It regains one in each [`PERIOD`].
const ALLOWANCE: u32 = 200;

/// Maximum number of members that are told apart. Further ones share an allowance.
const MAX_MEMBERS: usize = 16_384;

/// Maximum length of a reason, which may quote the member, in bytes.
const MAX_REASON_BYTES: usize = 1000;

/// The member that has triggered `event`, if it can repeat that at will.
pub(super) fn member_behind(event: &AuditEvent) -> Option<NodeId> {
    match event {
        AuditEvent::CallDenied { from, .. } | AuditEvent::RecordRefused { from, .. } => *from,
        AuditEvent::SecretHandedOver { to: node, .. } | AuditEvent::WitnessFailed { node, .. } => {
            Some(*node)
        }
        _ => None,
    }
}

/// Counts the events of each member.
#[derive(Debug, Default)]
pub(super) struct MemberThrottle {
    /// By member and class of event, so that a flood of refusals can't hide the secrets that the member fetches.
    members: HashMap<(Option<NodeId>, Discriminant<AuditEvent>), Account>,
}

#[derive(Debug)]
struct Account {
    /// The start of the current period.
    since: Instant,
    kinds: Throttle,
    spent: u32,
    /// The number of events beyond the allowance in this period.
    excess: u64,
}

impl MemberThrottle {
    /// Whether `event` is written. Shortens its reason.
    pub(super) fn admits(&mut self, now: Instant, member: NodeId, event: &mut AuditEvent) -> bool {
        let class = discriminant(event);
        let has_room =
            self.members.len() < MAX_MEMBERS || self.members.contains_key(&(Some(member), class));
        let account =
            self.members.entry((has_room.then_some(member), class)).or_insert_with(|| Account {
                since: now,
                kinds: Throttle::default(),
                spent: 0,
                excess: 0,
            });
        if account.spent >= ALLOWANCE {
            account.excess = account.excess.saturating_add(1);
            return false;
        }
        if !account.kinds.admits(now.saturating_duration_since(account.since), event) {
            return false;
        }

        account.spent += 1;
        if let AuditEvent::CallDenied { why, .. } | AuditEvent::RecordRefused { why, .. } = event {
            why.truncate(why.floor_char_boundary(MAX_REASON_BYTES));
        }
        true
    }

    /// Summaries of the suppressed events of the members whose period is over, or of all if the log `ends`.
    pub(super) fn counted(&mut self, now: Instant, ends: bool) -> Vec<AuditEvent> {
        let mut counted = Vec::new();
        self.members.retain(|(member, _), account| {
            if !ends && now.saturating_duration_since(account.since) < PERIOD {
                return true;
            }

            counted.extend(account.kinds.counted(PERIOD, true));
            let times = std::mem::take(&mut account.excess);
            if times > 0 {
                let name = member.map_or_else(|| "others".into(), |node| node.to_string());
                counted.push(AuditEvent::Repeated { of: format!("member {name}"), times });
            }

            account.since = now;
            account.spent = account.spent.saturating_sub(1);
            account.spent > 0
        });
        counted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn flood(throttle: &mut MemberThrottle, now: Instant, from: NodeId, calls: usize) -> usize {
        let is_written = |number: &usize| {
            let mut event = AuditEvent::CallDenied {
                caller: "operator".into(),
                from: Some(from),
                target: format!("app/{number}"),
                why: "no".into(),
            };
            throttle.admits(now, from, &mut event)
        };
        (0..calls).filter(is_written).count()
    }

    #[test]
    fn a_members_flood_under_ever_new_names_is_bounded_and_hides_no_other_member() {
        let [thief, other] = [1, 2].map(|byte| NodeId::from_bytes([byte; 32]));
        let mut throttle = MemberThrottle::default();
        let start = Instant::now();

        assert_eq!(flood(&mut throttle, start, thief, 1000), 200);
        assert_eq!(flood(&mut throttle, start, other, 1), 1);
        let mut rewritten = AuditEvent::WitnessFailed { node: thief, why: "shorter".into() };
        assert!(throttle.admits(start, thief, &mut rewritten));

        let summary = AuditEvent::Repeated { of: format!("member {thief}"), times: 800 };
        assert_eq!(throttle.counted(start + PERIOD, false), [summary]);
        assert_eq!(flood(&mut throttle, start + PERIOD, thief, 1000), 1);
        assert_eq!(throttle.members.len(), 1);
    }
}
