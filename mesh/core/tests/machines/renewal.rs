//! The renewal of node certificates.

use std::collections::BTreeSet;
use std::time::Duration;

use proptest::prelude::*;
use wattle_contracts::id::{MeshId, NodeId};
use wattle_contracts::trust::{DelegationBody, UnixMillis, ValidityPeriod};
use wattle_mesh_core::renewal::*;
use wattle_mesh_core::rights::GRACE_PERIOD;

const START: UnixMillis = UnixMillis(1_800_000_000_000);
const SECOND: Duration = Duration::from_secs(1);

fn node(number: u8) -> NodeId {
    NodeId::from_bytes([number; 32])
}

fn delegation(renewer: NodeId, certificate_lifetime: Duration) -> DelegationBody {
    let mesh = MeshId::from_bytes([1; 32]);
    DelegationBody {
        mesh,
        renewer,
        certificate_lifetime,
        issued: START,
        expires: START.plus(1_000_000 * SECOND),
    }
}

fn at(second: u32) -> UnixMillis {
    START.plus(second * SECOND)
}

fn member(number: u8, from: u32, until: u32) -> ExpiringMember {
    ExpiringMember {
        node: node(number),
        validity: ValidityPeriod { from: at(from), until: at(until) },
        lead: Duration::ZERO,
    }
}

#[test]
fn a_certificate_is_renewed_when_a_third_of_its_time_is_left_and_once() {
    let mut renewals = Renewals::new(node(1));
    let (by, alone) = (delegation(node(1), 900 * SECOND), [node(1)].into());
    let mut due = |second, until| renewals.due(at(second), &by, &alone, [member(2, 0, until)]);
    assert!(due(599, 900).is_empty());
    assert_eq!(due(600, 900), [node(2)]);
    // It is not renewed again at once, but later if the renewal had no effect.
    assert!(due(601, 900).is_empty() && due(629, 900).is_empty());
    assert_eq!(due(660, 900), [node(2)]);
    // A long certificate is renewed only when the new one is the longer one by far.
    assert!(due(8000, 9000).is_empty());
    assert_eq!(due(8700, 9000), [node(2)]);
}

#[test]
fn a_lead_makes_a_certificate_due_earlier_but_never_at_once() {
    let (by, alone) = (delegation(node(1), 900 * SECOND), [node(1)].into());
    let first_due = |lead: u32| {
        let member = ExpiringMember { lead: lead * SECOND, ..member(2, 0, 900) };
        let mut renewals = Renewals::new(node(1));
        (0..900).find(|second| !renewals.due(at(*second), &by, &alone, [member]).is_empty())
    };
    assert_eq!([100, 700, 5000].map(first_due), [Some(600), Some(200), Some(90)]);
}

#[test]
fn a_renewer_acts_only_while_valid_and_not_on_long_expired_certificates() {
    let mut renewals = Renewals::new(node(1));
    let alone = [node(1)].into();
    let mut by = delegation(node(1), 900 * SECOND);
    by.expires = at(650);
    assert_eq!(renewals.due(at(610), &by, &alone, [member(2, 0, 900)]), [node(2)]);
    assert!(renewals.due(at(700), &by, &alone, [member(2, 0, 900)]).is_empty());
    let end = at(900).plus(GRACE_PERIOD);
    by.expires = end.plus(1000 * SECOND);
    assert_eq!(renewals.due(end, &by, &alone, [member(3, 0, 900)]), [node(3)]);
    assert!(renewals.due(end.plus(SECOND), &by, &alone, [member(4, 0, 900)]).is_empty());
}

#[test]
fn many_certificates_are_renewed_in_batches_and_the_most_urgent_first() {
    let mut renewals = Renewals::new(node(1));
    let (by, alone) = (delegation(node(1), 900 * SECOND), [node(1)].into());
    let all: Vec<ExpiringMember> = (2..102).map(|n| member(n, 0, 1000 - u32::from(n))).collect();
    let mut seen = BTreeSet::new();
    for second in 0..7 {
        let due = renewals.due(at(900 + second), &by, &alone, all.iter().copied());
        assert!(due.len() <= MAX_AT_ONCE);
        assert!(second > 0 || due.contains(&node(101)));
        seen.extend(due);
    }
    assert_eq!(seen.len(), all.len());
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    /// A mesh in virtual time that is partitioned repeatedly, with a renewer on both sides.
    #[test]
    fn with_a_renewer_no_certificate_expires_and_each_is_renewed_about_once(
        certificates in 60u32..600,
        renewers in 2u8..7,
        members in 1u8..12,
        first in prop::collection::vec(0.3f64..1.0, 20),
        partitions in prop::collection::vec(any::<u64>(), 8),
        down in any::<prop::sample::Index>(),
    ) {
        let count = renewers + members;
        let mut deciders: Vec<Renewals> = (0..renewers).map(|n| Renewals::new(node(n))).collect();
        // Each node's view of every other node's certificate.
        let validities: Vec<ExpiringMember> = (0..count)
            .zip(first.iter().cycle())
            .map(|(n, part)| member(n, 0, (f64::from(certificates) * part) as u32 + 30))
            .collect();
        let mut known = vec![validities; usize::from(count)];
        let mut given = vec![0u32; usize::from(count)];
        let end = certificates * 4;
        for second in 0..end {
            let partition = partitions[(second * 8 / end) as usize];
            // The first two renewers are on two sides, forever; one of the others is down.
            let side = |n: u8| match n { 0 => 0, 1 => 1, _ => (partition >> n) & 1 };
            let is_down = |n: u8| n >= 2 && usize::from(n) == down.index(usize::from(renewers));
            for decider in (0..renewers).filter(|n| !is_down(*n)) {
                let near: Vec<u8> = (0..count).filter(|n| side(*n) == side(decider)).collect();
                let there = near.iter().filter(|n| **n < renewers && !is_down(**n));
                let there: BTreeSet<NodeId> = there.map(|n| node(*n)).collect();
                let here = known[usize::from(decider)].clone();
                let alive = near.iter().filter(|n| !is_down(**n)).map(|n| here[usize::from(*n)]);
                let by = delegation(node(decider), certificates * SECOND);
                let due = deciders[usize::from(decider)].due(at(second), &by, &there, alive);
                for renewed in due {
                    let n = usize::from(renewed.as_bytes()[0]);
                    let left = here[n].validity.left(at(second));
                    prop_assert!(left <= here[n].validity.length() / RENEWAL_FRACTION, "too early: {left:?}");
                    given[n] += 1;
                    for other in &near {
                        known[usize::from(*other)][n].validity = ValidityPeriod { from: at(second), until: at(second + certificates) };
                    }
                }
            }
            // All nodes on one side share their knowledge.
            for n in 0..count {
                for other in (0..count).filter(|other| side(*other) == side(n)) {
                    let theirs = known[usize::from(other)].clone();
                    for (mine, theirs) in known[usize::from(n)].iter_mut().zip(theirs) {
                        if theirs.validity.until > mine.validity.until {
                            *mine = theirs;
                        }
                    }
                }
            }
            for n in (0..count).filter(|n| !is_down(*n)) {
                let own = known[usize::from(n)][usize::from(n)].validity;
                prop_assert!(own.until > at(second), "{n} ran out in second {second}");
            }
        }
        // A certificate is renewed after two thirds of its lifetime at the earliest, and at most
        // once on each side.
        prop_assert!(given.iter().all(|given| *given <= 2 * (4 * 3 / 2 + 1)), "{given:?}");
    }
}
