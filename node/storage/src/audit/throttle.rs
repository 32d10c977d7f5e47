//! Throttles events that outsiders can trigger repeatedly: a few are written, and the rest are counted.

use std::collections::BTreeMap;
use std::time::Duration;

use wattle_contracts::audit::AuditEvent;

/// Maximum number of entries of one kind per [`PERIOD`].
const MAX_ENTRIES_PER_PERIOD: u64 = 5;

/// Length of the throttling window.
pub(super) const PERIOD: Duration = Duration::from_secs(60);

/// Maximum number of distinct kinds per event class, which is the first word of a kind's name. A flood of new names
/// counts as one kind, and can't hide events of another class.
const MAX_KINDS: usize = 256;

/// Counts externally triggered events.
#[derive(Debug, Default)]
pub(super) struct Throttle {
    kinds: BTreeMap<String, Kind>,
}

#[derive(Debug)]
struct Kind {
    /// The time of the first event, measured from the opening of the log.
    since: Duration,
    count: u64,
}

impl Throttle {
    /// Whether this one is written.
    pub(super) fn admits(&mut self, now: Duration, event: &AuditEvent) -> bool {
        let Some(mut name) = event.provoked_by() else { return true };
        if !self.kinds.contains_key(&name) {
            let class = format!("{} ", name.split(' ').next().unwrap_or_default());
            let same =
                self.kinds.range(class.clone()..).take_while(|(of, _)| of.starts_with(&class));
            if same.count() >= MAX_KINDS {
                name = format!("{class}others");
            }
        }
        let kind = self.kinds.entry(name).or_insert(Kind { since: now, count: 0 });
        kind.count = kind.count.saturating_add(1);
        kind.count <= MAX_ENTRIES_PER_PERIOD
    }

    /// Summaries of the suppressed events of the kinds whose window is over, or of all kinds if the log `ends`.
    pub(super) fn counted(&mut self, now: Duration, ends: bool) -> Vec<AuditEvent> {
        let over = |kind: &Kind| ends || now.saturating_sub(kind.since) >= PERIOD;
        let counted =
            self.kinds.iter().filter(|(_, kind)| over(kind) && kind.count > MAX_ENTRIES_PER_PERIOD);
        let counted = counted
            .map(|(of, kind)| AuditEvent::Repeated {
                of: of.clone(),
                times: kind.count - MAX_ENTRIES_PER_PERIOD,
            })
            .collect();
        self.kinds.retain(|_, kind| !over(kind));
        counted
    }
}

#[cfg(test)]
mod tests {
    use wattle_contracts::id::OperatorKey;

    use super::*;

    fn refused(peer: usize) -> AuditEvent {
        AuditEvent::Refused { peer: peer.to_string(), why: "no".into() }
    }

    #[test]
    fn a_flood_is_logged_as_a_few_entries_and_a_count() {
        let mut throttle = Throttle::default();
        let written = (0..1000).filter(|_| throttle.admits(Duration::ZERO, &refused(1))).count();
        assert_eq!(written as u64, MAX_ENTRIES_PER_PERIOD);
        assert!(throttle.counted(Duration::from_secs(59), false).is_empty());
        let counted = throttle.counted(PERIOD, false);
        assert_eq!(counted, [AuditEvent::Repeated { of: "refused 1".into(), times: 995 }]);
        assert!(throttle.counted(PERIOD * 9, true).is_empty());
        assert!(throttle.admits(PERIOD, &refused(1)));
    }

    #[test]
    fn a_flood_under_ever_new_names_is_bounded_too() {
        let mut throttle = Throttle::default();
        let written = (0..10_000).filter(|n| throttle.admits(Duration::ZERO, &refused(*n))).count();
        assert_eq!(written as u64, MAX_KINDS as u64 + MAX_ENTRIES_PER_PERIOD);
        assert_eq!(throttle.kinds.len(), MAX_KINDS + 1);
        let counted = throttle.counted(Duration::ZERO, true);
        assert!(matches!(&*counted, [AuditEvent::Repeated { of, .. }] if of == "refused others"));
        // Other events are still written.
        let written = (0..10_000).filter(|n| throttle.admits(Duration::ZERO, &refused(*n))).count();
        assert_eq!(written as u64, MAX_KINDS as u64 + MAX_ENTRIES_PER_PERIOD);
        let other = AuditEvent::RecordRefused { from: None, why: "no".into() };
        assert!(throttle.admits(Duration::ZERO, &other));
        assert!(throttle.kinds.contains_key("record-refused"));
    }

    #[test]
    fn api_calls_are_throttled_and_api_changes_are_always_logged() {
        let mut throttle = Throttle::default();
        let operator = OperatorKey::from_bytes([1; 32]);
        let mut written = |request: &str, status| {
            let used = |n: u64| AuditEvent::ApiUsed {
                operator,
                from: "192.0.2.1".into(),
                request: request.replace("{n}", &n.to_string()),
                status,
            };
            (0..100).filter(|n| throttle.admits(Duration::ZERO, &used(*n))).count() as u64
        };
        assert_eq!(written("POST /v1/calls", 200), MAX_ENTRIES_PER_PERIOD);
        assert_eq!(written("POST /v1/records", 200), 100);
        assert_eq!(written("POST /v1/leave", 200), 100);
        // Failed requests count as one kind, whatever their path.
        assert_eq!(written("GET /v1/history/secret/a/b/{n}", 403), MAX_ENTRIES_PER_PERIOD);
        assert_eq!(written("POST /v1/records", 400), MAX_ENTRIES_PER_PERIOD);
        let mut refused = |operator, request: &str| {
            let from = "192.0.2.1".into();
            let (request, why) = (request.into(), "no".into());
            throttle
                .admits(Duration::ZERO, &AuditEvent::ApiRefused { operator, from, request, why })
        };
        // Unknown peers by address; known ones by their key.
        assert_eq!(
            (0..100).filter(|n| refused(None, &n.to_string())).count() as u64,
            MAX_ENTRIES_PER_PERIOD
        );
        let looked = (0..100).filter(|n| refused(Some(operator), &format!("GET /v1/{n}"))).count();
        assert_eq!(looked as u64, MAX_ENTRIES_PER_PERIOD);
        assert!(refused(Some(operator), "POST /v1/leave"));
    }

    #[test]
    fn operator_actions_are_always_logged() {
        let mut throttle = Throttle::default();
        let stopped = AuditEvent::Stopped { by: "SIGTERM".into() };
        assert!((0..100).all(|_| throttle.admits(Duration::ZERO, &stopped)));
    }
}
