//! Certificates that have expired.

use super::*;

const LIFETIME_DAYS: u32 = 90;

fn day(number: u32) -> UnixMillis {
    NOW.plus(24 * number * HOUR)
}

fn issued(number: u8, on: u32) -> NodeCertificate {
    let expires = Some(day(on + LIFETIME_DAYS));
    NodeCertificate::issue(&key(AUTHORITY), node(number), day(on), expires).unwrap()
}

/// A mesh whose member `OTHER` joined on day 0, with a renewer or without.
fn rights_with(has_renewer: bool) -> Rights {
    let joined = MembershipRecord { first_certificate: issued(OTHER, 0) };
    let joined = RecordBody::Membership(Box::new(joined));
    let mut records = vec![write(NODE, 0, RecordKey::Membership(node(OTHER)), joined)];
    if has_renewer {
        let body = DelegationBody {
            mesh: mesh(),
            renewer: node(ADMIN),
            certificate_lifetime: 24 * LIFETIME_DAYS * HOUR,
            issued: NOW,
            expires: day(5000),
        };
        let body = RecordBody::Renewer(Box::new(Delegation::sign(&key(AUTHORITY), body).unwrap()));
        records.push(write(AUTHORITY, 0, RecordKey::Renewer(node(ADMIN)), body));
    }
    Rights::of(mesh(), KeyRotationChain::default(), &records)
}

/// Whether a node that was certified on day `own` accepts the day-0 certificate of `peer` on day `now`.
fn accepts(rights: &Rights, peer: u8, own: u32, reaches_renewer: bool, now: u32) -> bool {
    let verifier = Verifier { certificate: &issued(NODE, own), reaches_renewer };
    rights.check_expiry(&issued(peer, 0), day(now), verifier).is_ok()
}

#[test]
fn the_grace_period_runs_only_while_a_renewer_is_reached() {
    let rights = rights_with(true);
    assert!(accepts(&rights, OTHER, 60, true, 120));
    assert!(!accepts(&rights, OTHER, 60, true, 121));
    assert!(accepts(&rights, OTHER, 60, false, 121));
    assert!(accepts(&rights, OTHER, 60, false, 4000));
}

#[test]
fn a_partitioned_site_refuses_strangers_and_machines_that_were_lost_long_before() {
    let rights = rights_with(true);
    assert!(accepts(&rights, OPERATOR, 60, false, 89));
    assert!(!accepts(&rights, OPERATOR, 60, false, 91));
    assert!(!accepts(&rights, OTHER, 121, false, 130));
}

#[test]
fn without_renewers_only_a_node_that_is_overdue_itself_grants_grace() {
    let rights = rights_with(false);
    assert!(!accepts(&rights, OTHER, 60, false, 91));
    assert!(accepts(&rights, OTHER, 1, false, 91));
}

#[test]
fn a_clock_that_is_behind_refuses_no_certificate() {
    let verifier = Verifier { certificate: &issued(NODE, 0), reaches_renewer: false };
    rights_with(false).check_expiry(&issued(OTHER, 0), UnixMillis(0), verifier).unwrap();
}
